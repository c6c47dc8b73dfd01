// SPDX-License-Identifier: GPL-2.0-only
//! One exclusive lock and a client on each of three nodes: our library and daemons, or etcd.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use guest_init::protocol::Run as Program;
use tokio::time::Instant;

use crate::bench::drive::all;
use crate::bench::sample::Size;
use crate::bench::stacks::StackSample;
use crate::cluster::Cluster;
use crate::disk_log;
use crate::disk_log::DiskLog;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::spec::ClusterSpec;
use crate::spec::SHARED_DISKS;
use crate::spec::Wiring;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

/// How long a holder works before it fails. This is half of the interval at which etcd's client
/// renews its lease, so the lease has its mean remaining time.
const HOLD: Duration = Duration::from_millis(1667);

pub(in crate::bench) fn spec(size: Size) -> ClusterSpec {
    ClusterSpec {
        cpus: 1,
        // etcd preallocates 128 MB for its log, which is in memory here.
        memory_mib: 768,
        wiring: Wiring::Cables,
        shared_disks_mib: vec![disk_log::DISK_MIB],
        ..ClusterSpec::new(size.kind(), 3).with_image()
    }
}

pub(in crate::bench) async fn measure(sample: &mut StackSample<'_>) -> Result<()> {
    let cluster = Arc::clone(&sample.cluster);
    let service = match sample.side {
        Module::Ours => start_stack(&cluster).await?,
        Module::InTree => start_etcd(&cluster).await?,
    };
    let bench = Bench { cluster, service };
    let millis = sample.size.pick(4000, 1000);
    let contended = bench.rate(3, "rate", millis).await?;
    sample.add("hand-overs (etcd)", contended)?;
    let best = match sample.side {
        Module::Ours => contended,
        Module::InTree => bench.rate(1, "rate", millis).await?,
    };
    sample.add("hand-overs (etcd uncontended)", best)?;
    sample.add(
        "hand-overs with tokens (etcd)",
        bench.rate(3, "token-rate", millis).await?,
    )?;
    sample.add("holder paused (etcd)", bench.pause().await? as f64)?;
    sample.add("holder dies (etcd)", bench.death().await?.as_secs_f64())
}

enum Service {
    Ours(Stack),
    Etcd(Vec<Running>),
}

async fn start_stack(cluster: &Arc<Cluster>) -> Result<Service> {
    let stack = Stack::new(cluster, |_| Module::Ours);
    stack.start().await?;
    all(cluster.nodes().iter().map(join)).await?;
    Ok(Service::Ours(stack))
}

async fn join(node: &Node) -> Result<()> {
    node.sh("dlm_tool join programs").await?.ok().map(drop)
}

async fn start_etcd(cluster: &Cluster) -> Result<Service> {
    let url = |node: &Node| format!("http://{}:2380", node.address());
    let nodes = cluster.nodes().iter();
    let members = nodes.clone().map(|it| format!("{}={}", it.name(), url(it)));
    let members = members.collect::<Vec<_>>().join(",");
    let servers = nodes.map(async |node| {
        let (name, url) = (node.name(), url(node));
        let script = format!(
            "exec /opt/conclave/peers/etcd --name {name} --data-dir /tmp/etcd \
             --listen-client-urls http://127.0.0.1:2379 --listen-peer-urls {url} \
             --advertise-client-urls http://127.0.0.1:2379 --initial-advertise-peer-urls {url} \
             --initial-cluster {members}"
        );
        let server = node.spawn_argv("etcd", &["sh", "-c", &script])?;
        expect(&server, "serving client traffic").await?;
        Ok(server)
    });
    Ok(Service::Etcd(all(servers).await?))
}

async fn expect(program: &Running, words: &str) -> Result<String> {
    let fits = |line: &str| line.contains(words);
    program.wait_for_line(STEP_LIMIT, fits).await
}

struct Bench {
    cluster: Arc<Cluster>,
    service: Service,
}

impl Bench {
    fn client(&self, node: &Node, command: &str, argument: &str) -> Result<Running> {
        let lock = match self.service {
            Service::Ours(_) => "dlm",
            Service::Etcd(_) => "etcd",
        };
        let program = Program {
            is_fed: true,
            ..program_of(&["lock-load", node.name(), lock, command, argument])
        };
        node.spawn(command, program)
    }

    /// Hand-overs a second while this many nodes compete.
    async fn rate(&self, nodes: usize, command: &str, millis: u32) -> Result<f64> {
        let nodes = self.cluster.nodes().iter().take(nodes);
        let clients = nodes.map(|node| self.client(node, command, &millis.to_string()));
        let clients = clients.collect::<Result<Vec<_>>>()?;
        all(clients.iter().map(|client| expect(client, "ready"))).await?;
        let counts = clients.iter().map(async |client| {
            client.send_line("go").await?;
            let line = expect(client, "hand-overs ").await?;
            let count: u32 = line.trim_start_matches("hand-overs ").parse()?;
            ensure!(count > 0, "a node never got the lock from another");
            Ok(f64::from(count))
        });
        Ok(all(counts).await?.iter().sum::<f64>() * 1e3 / f64::from(millis))
    }

    /// The node to fail. It is not etcd's leader, whose successor would extend every lease.
    fn victim(&self) -> Result<&Node> {
        let Service::Etcd(servers) = &self.service else {
            return Ok(self.cluster.node(3));
        };
        let is_follower = |server: &Running| {
            let is_role = |line: &String| line.contains(" became ") && line.contains(" at term ");
            let role = server.lines().into_iter().rfind(is_role);
            role.is_some_and(|line| line.contains("follower"))
        };
        let index = servers.iter().rposition(is_follower);
        Ok(&self.cluster.nodes()[index.context("etcd has no follower")?])
    }

    /// Starts a holder on the victim, and a client that waits for its lock on another node.
    async fn holder_and_waiter(&self, victim: &Node) -> Result<(Running, Running)> {
        let holder = self.client(victim, "hold", SHARED_DISKS[0])?;
        expect(&holder, "granted").await?;
        let waiter = self.client(self.cluster.node(1), "once", SHARED_DISKS[0])?;
        tokio::time::sleep(HOLD).await;
        ensure!(
            holder.end().is_none() && waiter.position() == 0,
            "the holder lost its lock before it failed"
        );
        Ok((holder, waiter))
    }

    /// Pauses a holder's node until the next holder has written, and counts its writes after that.
    async fn pause(&self) -> Result<usize> {
        let victim = self.victim()?;
        let (holder, waiter) = self.holder_and_waiter(victim).await?;
        victim.pause().await?;
        let end = waiter.wait(STEP_LIMIT).await?;
        ensure!(
            end.code == Some(0),
            "the next holder failed: {:?}",
            waiter.lines()
        );
        victim.resume().await?;
        // The holder exits, or has ended with its node.
        let end = holder.wait(STEP_LIMIT).await;
        ensure!(holder.end().is_some(), "the old holder still runs: {end:?}");
        if let Service::Ours(stack) = &self.service {
            victim.wait_until_up().await?;
            stack.start_on(victim.id()).await?;
            stack.wait_for_quorate(victim.id(), true).await?;
            join(victim).await?;
        }
        Ok(disk_log::late_writes(
            &DiskLog::new(&self.cluster, 0).read()?,
        ))
    }

    /// The time from a holder's loss of power until the next holder has the lock and its token.
    async fn death(&self) -> Result<Duration> {
        let victim = self.victim()?;
        let (_, waiter) = self.holder_and_waiter(victim).await?;
        let cut = Instant::now();
        victim.power_off().await?;
        expect(&waiter, "granted").await?;
        Ok(cut.elapsed())
    }
}
