// SPDX-License-Identifier: GPL-2.0-only
//! The module alone, as it ships: its package on Debian 13's kernel, under Debian's
//! `corosync.service` and `dlm.service`. dlm_controld fences a frozen node with `fence_ipmilan`,
//! and that node mounts GFS2 again from `/etc/fstab`.

use std::time::Duration;

use anyhow::Result;

use super::installed::HAS_OUR_MODULE;
use super::installed::check_resets;
use super::shared_log::IS_MOUNTED;
use super::shared_log::SHARED;
use super::shared_log::SharedLog;
use super::walkthrough;
use super::walkthrough::RESTORE;
use super::walkthrough::SystemDisk;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::bmc;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::provider::corosync_conf;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "module-alone",
    about: "the module's package under Debian's corosync and dlm units: GFS2, IPMI, a frozen node",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PACKAGE: &str = "conclave-dlm-module-";

const DISK: &str = "/dev/disk/by-id/virtio-shared1";

/// The guide's options, and the dependency on [`QUORUM_UNIT`].
const MOUNT_OPTIONS: &str =
    "noatime,_netdev,nofail,x-systemd.mount-timeout=infinity,x-systemd.requires=quorum.service";

/// Delays the mount until the node is quorate, as Pacemaker would. If a node joins a lockspace
/// before corosync has found its peers, Debian's dlm_controld stops that lockspace on all nodes.
const QUORUM_UNIT: &str = "[Unit]
Requires=dlm.service
After=dlm.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'until corosync-quorumtool -s >/dev/null; do sleep 1; done'
";

async fn run(ctx: Ctx) -> Result<()> {
    // Emulated machines need a longer token timeout.
    let spec = walkthrough::spec(&ctx, Some("6.12")).tolerant();
    let cluster = ctx.boot(&spec).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    let installed = async {
        tokio::try_join!(
            install(&ctx, &cluster, n1),
            install(&ctx, &cluster, n2),
            install(&ctx, &cluster, n3)
        )
    };
    ctx.timed("install", installed).await?;
    ctx.timed("mount", start_and_mount(&cluster)).await?;
    let mut log = SharedLog::default();
    log.append_everywhere(&cluster).await?;
    walkthrough::run(&cluster, "all", HAS_OUR_MODULE).await?;

    let disk = SystemDisk::save(n3).await?;
    let reset = n3.next_boot();
    n3.pause().await?;
    ctx.timed("fenced", reset).await?;
    log.append(n1).await?;
    log.append(n2).await?;

    ctx.timed("back", boot_again(&ctx, &cluster, n3, &disk))
        .await?;
    log.append_everywhere(&cluster).await?;
    sh(n3, HAS_OUR_MODULE).await?;
    ctx.timed("withdraw", withdraw_without_reset(n1, n2))
        .await?;
    log.append_everywhere(&cluster).await?;
    check_resets(&cluster, &["n3"])
}

/// A second GFS2 withdraws on two nodes. The package's udev rule cancels the reset of one that has
/// a recent record, and makes a record on the other, whose operator has forbidden the reset.
async fn withdraw_without_reset(recorded: &Node, forbidden: &Node) -> Result<()> {
    let withdraw = async |node: &Node, preparation: &str| {
        let script = format!(
            "name={}; records=/var/lib/conclave-dlm
             modprobe loop; truncate -s 40M /run/disk; mkdir /run/other
             mkfs.gfs2 -O -p lock_dlm -t conclave:$name -j 1 -J 8 /run/disk
             mount -o loop /run/disk /run/other
             {preparation}
             echo 1 >/sys/fs/gfs2/conclave:$name/withdraw
             dmesg | grep \"$name: the reset was cancelled\"
             ls $records/*",
            node.name()
        );
        sh(node, &script).await
    };
    tokio::try_join!(
        withdraw(recorded, "mkdir $records; touch $records/earlier-boot"),
        withdraw(forbidden, "echo 0 >/sys/kernel/dlm/$name/may_reset")
    )
    .map(drop)
}

async fn install(ctx: &Ctx, cluster: &Cluster, node: &Node) -> Result<()> {
    bmc::connect(cluster, node).await?;
    walkthrough::copy_package(ctx, node, PACKAGE).await?;
    // Python's first run compiles its modules, which takes an emulated machine very long.
    walkthrough::start_systemd(node, "fence_ipmilan -o metadata >/dev/null").await?;
    walkthrough::follow_journal(node).await?;
    sh(node, &format!("apt-get install -y /root/{PACKAGE}*.deb")).await?;

    let corosync = corosync_conf(cluster, true);
    node.write_file("/etc/corosync/corosync.conf", corosync.as_bytes(), 0o644)
        .await?;
    node.write_file("/etc/corosync/authkey", &[7; 256], 0o400)
        .await?;
    node.write_file("/etc/dlm/dlm.conf", dlm_conf(cluster).as_bytes(), 0o600)
        .await?;
    let unit = "/etc/systemd/system/quorum.service";
    node.write_file(unit, QUORUM_UNIT.as_bytes(), 0o644).await?;
    let script = format!(
        "mkdir -p {SHARED}; echo '{DISK} {SHARED} gfs2 {MOUNT_OPTIONS}' >>/etc/fstab
         SYSTEMCTL_SKIP_SYSV=1 systemctl enable corosync dlm"
    );
    sh(node, &script).await.map(drop)
}

fn dlm_conf(cluster: &Cluster) -> String {
    let mut text = "protocol=tcp\n\ndevice ipmi /usr/sbin/fence_ipmilan action=reboot\n".to_owned();
    for node in cluster.nodes() {
        let options = bmc::agent_options(node);
        text += &format!("connect ipmi node={} {options}\n", node.id());
    }
    text
}

async fn start_and_mount(cluster: &Cluster) -> Result<()> {
    let make = format!("mkfs.gfs2 -O -p lock_dlm -t conclave:shared -j 3 -J 8 {DISK}");
    sh(cluster.node(1), &make).await?;
    walkthrough::run(cluster, "all", &format!("systemctl start {SHARED}")).await
}

/// Restores the system disk, which a test node loses at a reset. The units do the rest.
async fn boot_again(ctx: &Ctx, cluster: &Cluster, node: &Node, disk: &SystemDisk) -> Result<()> {
    bmc::connect(cluster, node).await?;
    walkthrough::copy_package(ctx, node, PACKAGE).await?;
    disk.insert(node).await?;
    let script = format!("dpkg -x /root/{PACKAGE}*.deb /; depmod\n{RESTORE}");
    walkthrough::start_systemd(node, &script).await?;
    walkthrough::follow_journal(node).await?;
    until(node, IS_MOUNTED).await
}
