// SPDX-License-Identifier: GPL-2.0-only
//! A rolling upgrade from the last release, of two nodes with groupd, a witness and a pill disk.
//!
//! The release enrols the cluster and formats the disk. While the versions are mixed, each node
//! breaks a tie with the witness and fences the other, which writes until its watchdog resets it.
//! A GFS2 stays mounted, and a checkpoint of the group services lives only in the memory of groupd.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::LOAD;
use super::end_all;
use super::goes_on;
use crate::node::Node;
use crate::node::Running;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::late_write::Writers;
use crate::scenarios::release::CURRENT;
use crate::scenarios::release::RELEASED;
use crate::scenarios::release::Version;
use crate::scenarios::watchdog::TIMES;
use crate::shared_fs::DISK;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::configure;
use crate::stack::json;

pub(in crate::scenarios) const UPGRADE_PAIR: Scenario = Scenario {
    name: "upgrade-0.5.0",
    about: "release 0.5.0 with groupd, a witness and a watchdog is upgraded; each version is fenced",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const BOTH: [u32; 2] = [1, 2];
const WITNESS: u32 = 3;
const RECORDS: &str = "/run/witness";
const PILLS: &str = SHARED_DISKS[1];

/// The reason of softdog's panic.
const EXPIRY: &str = "Software Watchdog Timer expired";

/// The disk that [`Writers`] write to.
const RAW: &str = SHARED_DISKS[2];

/// How a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Partition,
    PowerLoss,
}

async fn run(ctx: Ctx) -> Result<()> {
    // With equal versions, both nodes would run the current software throughout.
    ensure!(RELEASED != CURRENT, "raise the version in Cargo.toml");
    ctx.watchdog().allow(EXPIRY);
    let spec = RELEASED.spec(&ctx)?.tolerant();
    let cluster = ctx
        .boot(&spec.with_shared_disk(4).with_shared_disk(4))
        .await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).without_node(WITNESS);
    let mut pair = ctx.timed("start", Pair::start(stack)).await?;

    ctx.timed("n2", pair.replace(2, CURRENT)).await?;
    let new_victim = pair.fail(2, CURRENT, Fault::Partition);
    ctx.timed("new victim", new_victim).await?;
    let dead_victim = pair.fail(1, RELEASED, Fault::PowerLoss);
    ctx.timed("dead victim", dead_victim).await?;
    pair.upgrade_witness().await?;
    let old_victim = pair.fail(1, RELEASED, Fault::Partition);
    ctx.timed("old victim", old_victim).await?;
    ctx.timed("n1", pair.replace(1, CURRENT)).await?;
    // The release now starts on the state files and the disk that the current version has written.
    ctx.timed("rollback", pair.replace(2, RELEASED)).await?;

    for id in BOTH {
        step(pair.stack.node(id), &format!("umount {MOUNT}")).await?;
    }
    step(pair.stack.node(1), &format!("{} {DISK}", GFS2_TOOLS.check)).await?;
    for id in BOTH {
        pair.stop(id).await?;
    }
    Ok(())
}

/// Two nodes with a mounted GFS2 and their witness, each of either version.
struct Pair {
    stack: Stack,
    witness: Running,
    /// How often the nodes have formed a full cluster. The checkpoint and GFS2 record each time.
    rounds: u32,
}

impl Pair {
    /// Sets everything up with the tools of the release.
    async fn start(stack: Stack) -> Result<Self> {
        let (n1, third) = (stack.node(1).clone(), stack.node(WITNESS).clone());
        RELEASED.install(&n1).await?;
        let create = format!("fence_tool disk create --json --msgwait 120 {PILLS} n1 n2");
        let uuid = &json(&n1, &create).await?["uuid"];
        let disks = format!("disks = [{{ path = {PILLS:?}, uuid = {uuid} }}]");
        let stack = stack.fenced_by_watchdog(&format!("{TIMES}{disks}\n"));

        let witness = serve(&third, RELEASED).await?;
        let enrol = format!("witnessd --state {RECORDS} enrol conclave");
        let token = stack.tool(WITNESS, &enrol).await?.ok()?.text();
        configure(&n1, stack.config()).await?;
        let (file, address) = ("/etc/cluster/cluster.toml", third.address());
        let add = format!("echo '{token}' | cman_tool witness add --file {file} {address}");
        stack.tool(1, &add).await?.ok()?;
        let config = n1.read_text(file).await?;
        let (_, section) = config.split_once("[witness]").context("no [witness]")?;
        let section = section.split("\n[").next().unwrap_or(section);
        let stack = stack.with_sections(&format!("[witness]{section}\n"));

        let mut pair = Self {
            stack: stack.with_groupd(),
            witness,
            rounds: 0,
        };
        for id in BOTH {
            pair.boot(id, RELEASED).await?;
        }
        // Any earlier, this would load the in-tree module.
        GFS2_TOOLS.make_on(&n1).await?;
        pair.join(&BOTH).await?;
        Ok(pair)
    }

    async fn boot(&self, id: u32, version: Version) -> Result<()> {
        // softdog expires in an interrupt, where User Mode Linux can panic but not restart.
        step(self.stack.node(id), "modprobe softdog soft_panic=1").await?;
        version.start(&self.stack, id).await
    }

    async fn stop(&self, id: u32) -> Result<()> {
        self.stack.stop_on(id).await?;
        let stop = "grep -x inactive /sys/class/watchdog/watchdog0/state &&
            kill $(pidof fenced-watchdog) && while pidof fenced-watchdog; do sleep 0.1; done";
        step(self.stack.node(id), stop).await
    }

    /// Mounts on the nodes that have started, and checks that both have all that was stored.
    async fn join(&mut self, started: &[u32]) -> Result<()> {
        for id in BOTH {
            self.stack.wait_for_view(id, &BOTH, STEP_LIMIT).await?;
            self.stack.wait_for_no_victims(id).await?;
        }
        self.wait_for_witness().await?;
        for id in started {
            GFS2_TOOLS.mount_on(self.stack.node(*id)).await?;
        }
        self.rounds += 1;
        let (round, checkpoint) = (self.rounds, "/opt/conclave/examples/checkpoint rounds");
        for id in BOTH {
            let node = self.stack.node(id);
            let ring = "corosync-quorumtool -s | grep -z 'Nodes: *2.*Quorate: *Yes'";
            node.wait_for_sh(&format!("{ring} && {checkpoint}"), STEP_LIMIT)
                .await?;
            let entry = format!("n{id}.{round}=1");
            step(
                node,
                &format!(
                    "{checkpoint} {entry} && echo {entry} >>{MOUNT}/rounds && sync -f {MOUNT}"
                ),
            )
            .await?;
        }
        let compare = format!(
            "set -e; {checkpoint} | sort >/tmp/rounds; sort {MOUNT}/rounds | cmp - /tmp/rounds
             test $(wc -l </tmp/rounds) = {}",
            2 * round
        );
        for id in BOTH {
            step(self.stack.node(id), &compare).await?;
            let status = self.stack.status(id).await?;
            ensure!(
                status["counters"]["dropped_malformed"] == 0,
                "n{id}: {status}"
            );
        }
        Ok(())
    }

    async fn wait_for_witness(&self) -> Result<()> {
        let are_ready = || async {
            let (n1, n2) = (self.stack.status(1).await?, self.stack.status(2).await?);
            Ok([n1, n2]
                .iter()
                .all(|status| status["witness"]["state"] == "ready"))
        };
        self.stack.wait("the witness", STEP_LIMIT, are_ready).await
    }

    /// The current witnessd continues on the release's record, with its latest grant.
    async fn upgrade_witness(&mut self) -> Result<()> {
        let third = self.stack.node(WITNESS);
        let list = format!("witnessd --state {RECORDS} list --json");
        let grant = &json(third, &list).await?[0]["grant"];
        self.witness.stop(STEP_LIMIT).await?;
        self.witness = serve(third, CURRENT).await?;
        let records = json(third, &list).await?;
        ensure!(
            !grant.is_null() && records[0]["grant"] == *grant,
            "{grant} became {records}"
        );
        Ok(())
    }

    /// Replaces everything on a node while the other one writes.
    async fn replace(&mut self, id: u32, version: Version) -> Result<()> {
        let other = self.stack.node(3 - id);
        let writer = other.spawn_argv("load", &["sh", "-c", LOAD])?;
        goes_on(&writer).await?;
        step(self.stack.node(id), &format!("umount {MOUNT}")).await?;
        self.stop(id).await?;
        self.boot(id, version).await?;
        self.join(&[id]).await?;
        goes_on(&writer).await?;
        end_all(vec![writer]).await
    }

    /// A node fails and is fenced with a pill. It returns with the version that it had.
    async fn fail(&mut self, id: u32, version: Version, fault: Fault) -> Result<()> {
        let (victim, heir) = (self.stack.node(id), self.stack.node(3 - id));
        let writers = Writers::start(victim, heir, RAW).await?;
        let before = expiries(victim)?;
        match fault {
            Fault::Partition => victim.isolate(),
            Fault::PowerLoss => victim.power_off().await?,
        }
        writers.taken_over_within(2 * STEP_LIMIT).await?;
        let is_down = fault == Fault::PowerLoss || expiries(victim)? > before;
        ensure!(is_down, "n{id} lost its lock before its watchdog expired");
        victim.reset().await?;
        victim.wait_until_up().await?;
        writers.check().await?;
        victim.rejoin();
        self.boot(id, version).await?;
        self.join(&[id]).await
    }
}

/// How often the watchdog has stopped this node.
fn expiries(node: &Node) -> Result<usize> {
    let console = std::fs::read(node.console_log()).context("reading the console's log")?;
    Ok(String::from_utf8_lossy(&console)
        .matches("softdog: Initiating panic")
        .count())
}

async fn serve(node: &Node, version: Version) -> Result<Running> {
    version.install(node).await?;
    let argv = [&format!("{BIN}/witnessd"), "--state", RECORDS, "serve"];
    let witness = node.spawn_argv("witnessd", &argv)?;
    let is_ready = |line: &str| line.contains("listening");
    witness.wait_for_line(STEP_LIMIT, is_ready).await?;
    Ok(witness)
}
