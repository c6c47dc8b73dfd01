// SPDX-License-Identifier: GPL-2.0-only
//! Clustered RAID: two nodes have one mirror of two disks, on our lock manager. One of them dies
//! while it resyncs, the other one goes on with that; later a disk is added, which each node has to
//! know. mdadm learns the cluster's name from corosync or groupd.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::any_stack::AnyStack;
use crate::cluster::Cluster;
use crate::distribution::Distribution;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "md-cluster",
    about: "stock clustered RAID1 on our dlm.ko: a node dies in a resync, a disk is added",
    // Not where lockdep is: md's threads give back each other's mutexes.
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, false)),
};

pub(super) const GROUPD: Scenario = Scenario {
    name: "md-cluster-groupd",
    about: "stock clustered RAID1 on our daemons, with groupd in place of corosync",
    run: |ctx| Box::pin(run(ctx, true)),
    ..SCENARIO
};

const DISK_MIB: u64 = 128;

const ONE: &str = SHARED_DISKS[0];
const TWO: &str = SHARED_DISKS[1];
const THREE: &str = SHARED_DISKS[2];

/// The checksum of what is written before the failure.
const SUM: &str = "dd if=/dev/md0 bs=1M count=8 skip=100 iflag=direct status=none | sha256sum";

async fn run(ctx: Ctx, has_groupd: bool) -> Result<()> {
    // The third one is there for a majority.
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let disks = [DISK_MIB; 3].into_iter();
    let spec = disks.fold(spec, ClusterSpec::with_shared_disk);
    let cluster = ctx.boot(&spec).await?;
    let stack = match has_groupd {
        true => AnyStack::Ours(Stack::new(&cluster, |_| Module::Ours).with_groupd()),
        false => AnyStack::Distribution(Distribution::new(&cluster, |_| Module::Ours)),
    };
    ctx.timed("quorate", stack.start()).await?;
    let (first, second) = (cluster.node(1), cluster.node(2));
    for node in [first, second] {
        step(node, "modprobe -a raid1 md_cluster").await?;
    }
    let create = format!(
        "echo 1000 >/proc/sys/dev/raid/speed_limit_max
         mdadm --create /dev/md0 --run --level=1 --raid-devices=2 --bitmap=clustered --nodes=3 \\
         --bitmap-chunk=1M {ONE} {TWO}"
    );
    ctx.timed("create", step(first, &create)).await?;
    let assemble = format!("mdadm --assemble /dev/md0 {ONE} {TWO} && mdadm --readwrite /dev/md0");
    ctx.timed("assemble", step(second, &assemble)).await?;
    let sum = ctx.timed("death", dies_in_a_resync(&cluster)).await?;
    ctx.timed("check", matches(second)).await?;
    first.wait_until_up().await?;
    stack.start_on(1).await?;
    step(
        first,
        &format!("modprobe -a raid1 md_cluster && {assemble}"),
    )
    .await?;
    ctx.timed("add", add_a_disk(first, second)).await?;
    for node in [first, second] {
        ensure!(
            node.sh(SUM).await?.ok()?.text() == sum,
            "{} reads other data",
            node.name()
        );
        step(node, "mdadm --stop /dev/md0").await?;
        step(node, "rmmod md_cluster").await?;
    }
    stack.stop().await
}

async fn step(node: &Node, script: &str) -> Result<()> {
    let program = program_of(&["sh", "-c", script]);
    node.run(program, STEP_LIMIT).await?.ok().map(drop)
}

/// The node that copies one disk to the other loses its power; the other one has written meanwhile,
/// and copies the rest. Returns the checksum of what it wrote before.
async fn dies_in_a_resync(cluster: &Cluster) -> Result<String> {
    let (first, second) = (cluster.node(1), cluster.node(2));
    first
        .wait_for_sh("grep -q 'resync = *[0-9]*[1-9]' /proc/mdstat", STEP_LIMIT)
        .await
        .context("no resync")?;
    let write = "dd if=/dev/urandom of=/dev/md0 bs=1M count=8 seek=100 conv=fsync status=none";
    step(second, write).await?;
    let sum = second.sh(SUM).await?.ok()?.text();
    let load = "dd if=/dev/urandom of=/dev/md0 bs=64k count=1 seek=1800 oflag=direct status=none";
    let load = format!("until test -e /tmp/end; do {load} || exit; echo wrote; done");
    let load = second.spawn_argv("load", &["sh", "-c", &load])?;
    load.wait_for_line(STEP_LIMIT, |line| line == "wrote")
        .await?;
    first.power_off().await?;
    step(second, "echo 200000 >/proc/sys/dev/raid/speed_limit_max").await?;
    let done = "grep -q 'md0 : active' /proc/mdstat && grep -q '\\[UU\\]' /proc/mdstat && \
                ! grep -q -e resync -e REMOTE -e PENDING /proc/mdstat";
    let waited = second.wait_for_sh(done, 2 * STEP_LIMIT).await;
    waited.context("the survivor does not end the resync")?;
    let events = cluster.power_log().events();
    let resets = events
        .iter()
        .filter(|event| event.request.action.cuts_power());
    ensure!(resets.count() == 1, "fenced exactly once: {events:?}");
    step(second, "touch /tmp/end").await?;
    ensure!(
        load.wait(STEP_LIMIT).await?.code == Some(0),
        "a write failed"
    );
    Ok(sum)
}

/// Both disks have the same content.
async fn matches(node: &Node) -> Result<()> {
    step(node, "echo check >/sys/block/md0/md/sync_action").await?;
    let idle = "grep -q idle /sys/block/md0/md/sync_action";
    node.wait_for_sh(idle, STEP_LIMIT).await?;
    // The array would also be idle, and the count 0, if nothing had been compared.
    step(node, "grep -q check /sys/block/md0/md/last_sync_action").await?;
    let differences = node.sh("cat /sys/block/md0/md/mismatch_cnt").await?.ok()?;
    let differences = differences.text();
    ensure!(differences == "0", "{differences} sectors differ");
    Ok(())
}

/// The other node confirms the disk when its kernel asks, as its udev rule would. An earlier
/// `--cluster-confirm` would erase the superblock that the first node is about to import.
async fn add_a_disk(first: &Node, second: &Node) -> Result<()> {
    let monitor = ["udevadm", "monitor", "--kernel", "--property"];
    let uevents = second.spawn_argv("uevents", &monitor)?;
    let is_listening = |line: &str| line.starts_with("KERNEL - ");
    uevents.wait_for_line(STEP_LIMIT, is_listening).await?;
    let add = format!("mdadm --manage /dev/md0 --add {THREE}");
    let confirm = async {
        let is_request = |line: &str| line == "EVENT=ADD_DEVICE";
        uevents.wait_for_line(STEP_LIMIT, is_request).await?;
        let confirm = format!("mdadm --manage /dev/md0 --cluster-confirm 2:{THREE}");
        step(second, &confirm).await
    };
    tokio::try_join!(step(first, &add), confirm)?;
    for node in [first, second] {
        let has = "mdadm --detail /dev/md0 | grep -q 'Total Devices : 3'";
        let waited = node.wait_for_sh(has, STEP_LIMIT).await;
        waited.with_context(|| format!("{} has no third disk", node.name()))?;
    }
    Ok(())
}
