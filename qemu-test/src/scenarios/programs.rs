// SPDX-License-Identifier: GPL-2.0-only
//! Programs keep mutual exclusion and growing tokens through every kind of failure.
//!
//! On each node, a user of the library and a script with `dlm_tool lock` compete for one lock, and
//! write to the first shared disk. The election example runs too, and each leader's token goes to
//! the second disk. [`disk_log`] checks both disks after each failure.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::bench::drive::all;
use crate::cluster::Cluster;
use crate::disk_log;
use crate::disk_log::DISK_MIB;
use crate::disk_log::DiskLog;
use crate::node::Node;
use crate::node::Running;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "programs",
    about: "locks, tokens and elections of programs through kills, partitions and power losses",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const LOCK_DISK: &str = SHARED_DISKS[0];
const LEADER_DISK: &str = SHARED_DISKS[1];

/// The records that `lock-load once` writes.
const RECORDS_PER_TERM: usize = 3;

const SIGKILL: i32 = nix::libc::SIGKILL;

async fn run(ctx: Ctx) -> Result<()> {
    let mut three = Programs::boot(&ctx, 3, "").await?;
    ctx.timed("start", three.start_all()).await?;
    ctx.timed("kills", three.kill_processes()).await?;
    ctx.timed("death", three.kill_node()).await?;
    ctx.timed("partition", three.isolate_node()).await?;
    ctx.timed("no-quorum", three.isolate_all()).await?;
    ctx.timed("blackout", three.restart_all()).await?;
    three.cluster.shutdown().await?;
    let mut two = Programs::boot(&ctx, 2, "[quorum]\ntwo_node = true\n").await?;
    ctx.timed("start", two.start_all()).await?;
    ctx.timed("alone", two.start_stale_node_alone()).await
}

fn with_library(writer: &str, command: &str) -> String {
    format!("lock-load {writer} dlm {command} {LOCK_DISK}")
}

fn with_tool(writer: &str, command: &str) -> String {
    let command = format!("exec lock-load {writer} $CONCLAVE_TOKEN {command} {LOCK_DISK}");
    format!("dlm_tool lock --grace 0 programs disk -- sh -c '{command}'")
}

fn candidate(name: &str) -> String {
    format!(
        "{{ /opt/conclave/examples/election programs leader {name} 0 & echo $! >/run/election.pid
         }} | while read -r line; do lock-load {name} ${{line##* }} once {LEADER_DISK}; done"
    )
}

struct Programs {
    cluster: Arc<Cluster>,
    stack: Stack,
    locks: DiskLog,
    leaders: DiskLog,
    /// How many leaders there must have been. A second leader at one time would be one too many.
    terms: usize,
}

impl Programs {
    async fn boot(ctx: &Ctx, nodes: u32, sections: &str) -> Result<Self> {
        let spec = ClusterSpec {
            cpus: 1,
            shared_disks_mib: vec![DISK_MIB; 2],
            ..ClusterSpec::new(ctx.kind(), nodes).with_image()
        };
        let cluster = ctx.boot(&spec).await?;
        Ok(Self {
            stack: Stack::new(&cluster, |_| Module::Ours).with_sections(sections),
            locks: DiskLog::new(&cluster, 0),
            leaders: DiskLog::new(&cluster, 1),
            terms: 0,
            cluster,
        })
    }

    /// Starts the daemons, with their state in a host directory that outlives the node's power.
    async fn start_daemons(&self, node: &Node) -> Result<()> {
        node.power_on().await?;
        node.wait_until_up().await?;
        let state = self.cluster.dir().join(format!("{}.state", node.name()));
        std::fs::create_dir_all(&state)?;
        let mount = format!(
            "mkdir -p /var/lib/cluster && mount -t hostfs -o 'hostfs={}' none /var/lib/cluster",
            state.display()
        );
        step(node, &mount).await?;
        self.stack.start_on(node.id()).await.map(drop)
    }

    /// Starts the programs, which are restarted whenever they exit, as under a service manager.
    async fn start_programs(&self, node: &Node) -> Result<()> {
        self.stack.wait_for_quorate(node.id(), true).await?;
        step(node, "dlm_tool join programs").await?;
        let [library, tool] = writers(node);
        for (name, command) in [
            ("library", with_library(&library, "repeat")),
            ("tool", with_tool(&tool, "once")),
            ("election", candidate(node.name())),
        ] {
            let script = format!("while :; do {command}; sleep 0.3; done");
            node.spawn_argv(name, &["sh", "-c", &script])?;
        }
        Ok(())
    }

    /// The last node becomes the leader.
    async fn start_all(&mut self) -> Result<()> {
        let nodes = self.cluster.nodes().to_vec();
        let starts: Vec<_> = nodes.iter().map(|it| self.start_daemons(it)).collect();
        all(starts).await?;
        let (last, others) = nodes.split_last().context("there are no nodes")?;
        self.start_programs(last).await?;
        self.expect_new_leader().await?;
        for node in others {
            self.start_programs(node).await?;
        }
        self.check(&nodes).await
    }

    async fn expect_new_leader(&mut self) -> Result<()> {
        self.terms += 1;
        let wanted = self.terms * RECORDS_PER_TERM;
        let written = self.leaders.wait(0, |records| records.len() >= wanted);
        written.await.context("waiting for a new leader")
    }

    fn leader(&self) -> Result<Node> {
        let record = self.leaders.read()?.pop().context("there is no leader")?;
        self.cluster.node_named(&record.writer).cloned()
    }

    /// Waits until all programs of these nodes have had the lock again, and checks the disks.
    async fn check(&self, nodes: &[Node]) -> Result<()> {
        let writers: Vec<String> = nodes.iter().flat_map(writers).collect();
        let progress = self.locks.wait_for_writes(&writers, 1).await;
        disk_log::check(&self.locks.read()?)?;
        let leaders = self.leaders.read()?;
        disk_log::check(&leaders)?;
        ensure!(
            leaders.len() == self.terms * RECORDS_PER_TERM,
            "a leader was elected while another was healthy: {leaders:?}"
        );
        progress
    }

    /// Starts a program that keeps the lock, and writes until something stops it.
    async fn hold(&self, node: &Node, with: fn(&str, &str) -> String) -> Result<Running> {
        let script = with("holder", "hold-blindly");
        // The shell stays, so that its group can still be killed after the program has exited.
        let script = format!("{script} & echo $! >/run/holder.pid; sleep inf");
        let holder = node.spawn_argv("holder", &["sh", "-c", &script])?;
        self.holder_writes().await?;
        Ok(holder)
    }

    async fn holder_writes(&self) -> Result<()> {
        self.locks.wait_for_writes(&["holder".to_owned()], 20).await
    }

    async fn kill_processes(&mut self) -> Result<()> {
        let node = &self.leader()?;
        self.hold(node, with_library).await?.kill(SIGKILL).await?;
        self.check(self.cluster.nodes()).await?;
        // The command keeps the lock when only dlm_tool is killed.
        let command = self.hold(node, with_tool).await?;
        step(node, "kill -KILL $(cat /run/holder.pid)").await?;
        self.holder_writes().await?;
        command.kill(SIGKILL).await?;
        step(node, "kill -KILL $(cat /run/election.pid)").await?;
        self.expect_new_leader().await?;
        self.check(self.cluster.nodes()).await
    }

    async fn kill_node(&mut self) -> Result<()> {
        let node = &self.leader()?;
        self.hold(node, with_tool).await?;
        node.power_off().await?;
        self.recover(node).await
    }

    /// The holder still reaches the disk, and writes until its node is fenced.
    async fn isolate_node(&mut self) -> Result<()> {
        let node = &self.leader()?;
        self.hold(node, with_library).await?;
        node.isolate();
        self.recover(node).await
    }

    /// Checks that the others take over from the leader's node, and then brings it back.
    async fn recover(&mut self, failed: &Node) -> Result<()> {
        self.expect_new_leader().await?;
        let mut survivors = self.cluster.nodes().to_vec();
        survivors.retain(|node| node.id() != failed.id());
        self.check(&survivors).await?;
        failed.rejoin();
        self.start_daemons(failed).await?;
        self.start_programs(failed).await?;
        self.check(self.cluster.nodes()).await
    }

    /// No partition has quorum, so none fences. The leader steps down, and `dlm_tool` ends its
    /// command.
    async fn isolate_all(&mut self) -> Result<()> {
        let node = &self.leader()?;
        self.hold(node, with_tool).await?;
        self.cluster.nodes().iter().for_each(Node::isolate);
        for id in 1..=3 {
            self.stack.wait_for_quorate(id, false).await?;
        }
        node.wait_for_sh("! pgrep -f '^lock-load holder'", STEP_LIMIT)
            .await?;
        self.cluster.switch().heal_all();
        self.expect_new_leader().await?;
        self.check(self.cluster.nodes()).await
    }

    async fn power_off_all(&self) -> Result<()> {
        let cuts: Vec<_> = self.cluster.nodes().iter().map(Node::power_off).collect();
        all(cuts).await.map(drop)
    }

    async fn restart_all(&mut self) -> Result<()> {
        self.power_off_all().await?;
        self.start_all().await
    }

    /// n2 fails, and n1 issues tokens in a view that n2 never sees. Then both lose power, and an
    /// operator starts n2 alone.
    async fn start_stale_node_alone(&mut self) -> Result<()> {
        let [other, stale] = [1, 2].map(|id| self.cluster.node(id).clone());
        stale.power_off().await?;
        self.expect_new_leader().await?;
        self.check(&[other]).await?;
        self.power_off_all().await?;
        self.start_daemons(&stale).await?;
        stale
            .wait_for_sh("fence_tool ls | grep operator", STEP_LIMIT)
            .await?;
        step(&stale, "fence_tool fence 1 --yes").await?;
        self.start_programs(&stale).await?;
        self.expect_new_leader().await?;
        self.check(&[stale]).await
    }
}

fn writers(node: &Node) -> [String; 2] {
    ["library", "tool"].map(|program| format!("{program}@{}", node.name()))
}
