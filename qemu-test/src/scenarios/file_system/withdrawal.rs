// SPDX-License-Identifier: GPL-2.0-only
//! A GFS2 withdraws with synced files in its journal, beside each kernel, module and daemon.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::IDLE_QUOTAD;
use super::Mounted;
use super::WITHDRAW;
use crate::any_stack::AnyStack;
use crate::distribution::Distribution;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(in crate::scenarios) const WITHDRAWAL: Scenario = Scenario {
    name: "gfs2-withdrawal",
    about: "each of three kernels withdraws beside each other one; no synced file is lost",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(kernels(ctx, Daemons::Ours)),
};

pub(in crate::scenarios) const WITHDRAWAL_STOCK_CONTROL: Scenario = Scenario {
    name: "gfs2-withdrawal-stock-control",
    about: "the same under the distribution's daemons",
    run: |ctx| Box::pin(kernels(ctx, Daemons::Stock)),
    ..WITHDRAWAL
};

pub(in crate::scenarios) const WITHDRAWAL_IN_TREE: Scenario = Scenario {
    name: "gfs2-withdrawal-intree",
    about: "under the distribution's daemons, either module withdraws beside the other one",
    run: |ctx| Box::pin(in_tree(ctx)),
    ..WITHDRAWAL
};

pub(in crate::scenarios) const WITHDRAWAL_OTHER_MOUNT: Scenario = Scenario {
    name: "gfs2-withdrawal-other-mount",
    about: "on Linux 6.12, a node resets if a GFS2 withdraws while another one is mounted",
    run: |ctx| Box::pin(other_mount(ctx)),
    ..WITHDRAWAL
};

pub(in crate::scenarios) const FAILED_UNMOUNT: Scenario = Scenario {
    name: "gfs2-failed-unmount",
    about: "a disk fails during an unmount, and the other node gets the synced file",
    rungs: &[Kind::Uml],
    run: |ctx| Box::pin(failed_unmount(ctx)),
    ..WITHDRAWAL
};

/// The kernels of n1 and n2. n3 has the usual one, whose GFS2 withdraws in the newer way.
const OLDER_SERIES: [&str; 2] = ["6.1", "6.12"];

/// An older GFS2 is read from as soon as it withdraws. A newer one would crash then; see the
/// known issues.
const MAY_READ: &str = "cd /sys/fs/gfs2/conclave:shared && grep -x 1 withdraw &&
    if test -e tune/withdraw_helper_timeout
    then dmesg | grep -e 'file system withdrawn' -e 'resetting this node'; fi";

const FILES: u32 = 50;

#[derive(Clone, Copy)]
enum Daemons {
    Ours,
    Stock,
}

async fn start(
    ctx: &Ctx,
    node_series: &'static [&'static str],
    daemons: Daemons,
    module: fn(u32) -> Module,
) -> Result<Mounted> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image().tolerant();
    let spec = ClusterSpec {
        node_series,
        ..spec.with_shared_disk(DISK_MIB).with_shared_disk(DISK_MIB)
    };
    let cluster = ctx.boot(&spec).await?;
    let control = match daemons {
        Daemons::Ours => AnyStack::Ours(Stack::new(&cluster, module)),
        Daemons::Stock => AnyStack::Distribution(Distribution::new(&cluster, module)),
    };
    ctx.timed("view", control.start()).await?;
    GFS2_TOOLS.make_on(cluster.node(1)).await?;
    Ok(Mounted {
        ctx: ctx.clone(),
        cluster,
        control,
        file_system: &GFS2_TOOLS,
    })
}

async fn kernels(ctx: Ctx, daemons: Daemons) -> Result<()> {
    let all = start(&ctx, &OLDER_SERIES, daemons, |_| Module::Ours).await?;
    for (id, survivor) in [(2, 3), (1, 3), (3, 2), (3, 1), (1, 2), (2, 1)] {
        let name = format!("{id}-beside-{survivor}");
        ctx.timed(&name, all.withdraw_beside(id, survivor)).await?;
        let node = all.cluster.node(id);
        node.wait_for_sh(&format!("umount {MOUNT}"), STEP_LIMIT)
            .await?;
        step(all.cluster.node(survivor), &format!("umount {MOUNT}")).await?;
        if id as usize <= OLDER_SERIES.len() {
            let refusal = format!("! mount {DISK} {MOUNT} && dmesg | grep 'reboot first'");
            step(node, &refusal).await?;
            all.control.stop_daemons(id).await?;
            node.reset().await?;
            node.wait_until_up().await?;
            all.control.start_on(id).await?;
        }
    }
    ensure!(all.resets() == 0, "somebody was fenced");
    Ok(())
}

async fn in_tree(ctx: Ctx) -> Result<()> {
    let module = |id| match id {
        3 => Module::InTree,
        _ => Module::Ours,
    };
    let all = start(&ctx, &[], Daemons::Stock, module).await?;
    ctx.timed("in-tree", all.withdraw_beside(3, 1)).await?;
    for id in [3, 1] {
        let node = all.cluster.node(id);
        node.wait_for_sh(&format!("umount {MOUNT}"), STEP_LIMIT)
            .await?;
    }
    ensure!(all.resets() == 0, "somebody was fenced");
    ctx.timed("ours", all.withdraw_beside(2, 3)).await?;
    has_logged(all.cluster.node(2), "node 3 has the in-tree module")
}

async fn other_mount(ctx: Ctx) -> Result<()> {
    let all = start(&ctx, &["6.12"], Daemons::Ours, |_| Module::Ours).await?;
    let node = all.cluster.node(1);
    let disk = SHARED_DISKS[1];
    let mount = format!(
        "mkfs.gfs2 -O -p lock_dlm -t conclave:other -j 1 -J 8 {disk} &&
         mkdir -p /mnt/other && mount {disk} /mnt/other"
    );
    step(node, &mount).await?;
    ctx.timed("withdraw", all.withdraw_beside(1, 2)).await?;
    has_logged(node, "its other GFS2 mounts could lose data")
}

async fn failed_unmount(ctx: Ctx) -> Result<()> {
    ctx.watchdog().allow("fs/gfs2/");
    let all = start(&ctx, &[], Daemons::Ours, |_| Module::Ours).await?;
    all.mount(1).await?;
    // The journal is flushed, so the unmount gets its first error from a write in place.
    let script = format!(
        "set -e; modprobe -a dm-mod gfs2; mkdir -p {MOUNT}; size=$(blockdev --getsz {DISK})
         dmsetup --noudevsync create disk --table \"0 $size linear {DISK} 0\"; dmsetup mknodes
         mount -t gfs2 /dev/mapper/disk {MOUNT}; umount {MOUNT}
         mount -t gfs2 /dev/mapper/disk {MOUNT}; echo synced >{MOUNT}/file; sync {MOUNT}/file
         dmsetup load disk --table \"0 $size error\"
         dmsetup --noudevsync --nolockfs resume disk"
    );
    step(all.cluster.node(2), &script).await?;
    let unmount = ["umount", MOUNT];
    let _unmount = all.cluster.node(2).spawn_argv("umount", &unmount)?;
    let survivor = all.cluster.node(1);
    let is_alone = "dlm_tool ls shared | grep -x 'members *1 *'";
    survivor.wait_for_sh(is_alone, STEP_LIMIT).await?;
    step(survivor, &format!("grep synced {MOUNT}/file")).await
}

fn has_logged(node: &Node, words: &str) -> Result<()> {
    let console = std::fs::read(node.console_log())?;
    let has_logged = String::from_utf8_lossy(&console).contains(words);
    ensure!(has_logged, "{} has not logged {words:?}", node.name());
    Ok(())
}

impl Mounted {
    /// Mounts on two nodes. One syncs new files and withdraws, and the other reads them.
    async fn withdraw_beside(&self, id: u32, survivor: u32) -> Result<()> {
        self.mount(survivor).await?;
        self.mount(id).await?;
        let node = self.cluster.node(id);
        let directory = format!("{MOUNT}/{id}-{survivor}");
        step(node, "dmesg --clear").await?;
        step(node, IDLE_QUOTAD).await?;
        let write = format!(
            "mkdir {directory} && cd {directory} &&
             for i in $(seq {FILES}); do echo $i >$i; done && sync *"
        );
        step(node, &write).await?;
        let _withdrawal = node.spawn_argv("withdraw", &["sh", "-c", WITHDRAW])?;
        node.wait_for_sh(MAY_READ, STEP_LIMIT).await?;
        let read = format!("test $(cat {directory}/* | wc -l) = {FILES}");
        let reader = self.cluster.node(survivor);
        step(reader, &read).await.context("synced files are lost")
    }
}
