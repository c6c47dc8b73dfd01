// SPDX-License-Identifier: GPL-2.0-only
//! sbd in a cluster without fenced: a node is reset before the others take over its service.
//! Stopping the service hangs there, so only the reset can take its address down.
//!
//! sbd and Pacemaker lack the capability to reboot, so the watchdog has to expire. softdog only
//! reports that, and the scenario resets the machine.

use std::time::Duration;

use anyhow::Result;

use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::spec;
use crate::pacemaker::wait_for_status;
use crate::provider::Provider;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK as SHARED;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "sbd",
    about: "diskless sbd resets a node that is partitioned off, returns at once, or has stalled",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, false)),
};

pub(super) const DISK: Scenario = Scenario {
    name: "sbd-disk",
    about: "the same with a shared disk, on which Pacemaker writes the poison pill",
    run: |ctx| Box::pin(run(ctx, true)),
    ..SCENARIO
};

const DETECTION_S: u32 = 5;
const WATCHDOG_S: u32 = 10;

/// After a stop that fails, Pacemaker would request the reset before sbd has noticed anything.
const HANG_ON_STOP: &str = "sed -i '/^stop)/a sleep infinity' /usr/lib/ocf/resource.d/test/web";

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Partition,
    /// The partition ends as soon as the others have evicted the node.
    ShortPartition,
    Stall,
}

async fn run(ctx: Ctx, has_disk: bool) -> Result<()> {
    let cluster = ctx.boot(&spec(ctx.kind(), 3).with_shared_disk(8)).await?;
    let provider = Provider::unfenced(&cluster, &format!("detection_ms = {DETECTION_S}000"));
    let (fencing, device) = if has_disk {
        let wait_s = 2 * WATCHDOG_S;
        let create = format!("sbd -d {SHARED} -1 {WATCHDOG_S} -4 {wait_s} create");
        step(cluster.node(1), &create).await?;
        (Fencing::Pill, format!("SBD_DEVICE={SHARED}"))
    } else {
        let timeout_s = 2 * WATCHDOG_S;
        (Fencing::Watchdog { timeout_s }, String::new())
    };
    let mut pacemaker = Pacemaker::new(&ctx.host().assets, &cluster, fencing, false)?;
    provider.start(&cluster).await?;
    for node in cluster.nodes() {
        start_on(&pacemaker, node, &device).await?;
    }
    for fault in [Fault::Partition, Fault::ShortPartition, Fault::Stall] {
        let victim = cluster.node(ctx.timed("start", pacemaker.settle()).await?);
        let kernel = victim.spawn_argv("dmesg", &["dmesg", "--follow"])?;
        step(victim, HANG_ON_STOP).await?;
        let survivor = cluster.node(victim.id() % 3 + 1);
        match fault {
            Fault::Partition | Fault::ShortPartition => victim.isolate(),
            Fault::Stall => step(victim, "kill -STOP $(pidof cmand)").await?,
        }
        if fault == Fault::ShortPartition {
            wait_for_status(survivor, &format!("{}: UNCLEAN", victim.name())).await?;
            victim.rejoin();
        }
        let expiry = kernel.wait_for_line(STEP_LIMIT, |line| line.contains("softdog: Triggered"));
        ctx.timed("watchdog", expiry).await?;
        if has_disk {
            let pill = format!("sbd -d {SHARED} list | grep '{}.reset'", victim.name());
            step(survivor, &pill).await?;
        }
        victim.reset().await?;
        ctx.timed("takeover", pacemaker.fails_over()).await?;
        if fault != Fault::Stall {
            victim.wait_until_up().await?;
            victim.rejoin();
            provider.start_on(victim).await?;
            start_on(&pacemaker, victim, &device).await?;
        }
    }
    for node in cluster.nodes() {
        node.wait_until_up().await?;
        step(node, "! dmesg | grep 'softdog: Triggered'").await?;
    }
    pacemaker.check().await.map(drop)
}

async fn start_on(pacemaker: &Pacemaker, node: &Node, device: &str) -> Result<()> {
    pacemaker.prepare(node).await?;
    let script = format!(
        "set -ae; . /etc/default/sbd; SBD_WATCHDOG_TIMEOUT={WATCHDOG_S}; {device}
         modprobe softdog soft_noboot=1
         setpriv --bounding-set -sys_boot sh -ec 'sbd -p /run/sbd.pid watch; exec pacemakerd'"
    );
    node.spawn_argv("sbd", &["sh", "-c", &script]).map(drop)
}
