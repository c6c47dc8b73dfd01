// SPDX-License-Identifier: GPL-2.0-only
//! A `fence_scsi` device, without corosync, on a disk with persistent reservations: one node
//! exports it by iSCSI, and all three use it over a second network.
//!
//! Each node registers its key when it joins. One that the others do not hear any more loses it,
//! runs on, and can write no longer; after a reset it is let in again without an operator.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "unfence",
    about: "fence_scsi on an iSCSI disk: who is cut off cannot write, until its next boot",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node that is cut off.
const CUT: u32 = 3;

/// Exports a file by iSCSI, through the files that steer the kernel's target.
pub(super) const EXPORT: &str = r#"set -e
# The kernel's own iSCSI target takes two locks in either order when a session times out.
[ ! -e /proc/sys/kernel/prove_locking ] || echo 0 >/proc/sys/kernel/prove_locking
modprobe target_core_file
modprobe iscsi_target_mod
truncate -s 64M /run/disk
cd /sys/kernel/config/target
mkdir -p core/fileio_1/disk iscsi
echo fd_dev_name=/run/disk,fd_dev_size=67108864 >core/fileio_1/disk/control
echo 1 >core/fileio_1/disk/enable
group=iscsi/iqn.2026-01.org.conclave:disk/tpgt_1
mkdir -p $group/np/0.0.0.0:3260 $group/lun/lun_0
ln -s /sys/kernel/config/target/core/fileio_1/disk $group/lun/lun_0/disk
echo 0 >$group/attrib/authentication
echo 1 >$group/attrib/generate_node_acls
echo 0 >$group/attrib/demo_mode_write_protect
echo 1 >$group/enable
"#;

/// Logs in to the target at `$1` as the node `$2`, and waits for the disk.
const LOGIN: &str = r#"set -e
modprobe sd_mod
modprobe iscsi_tcp
mkdir -p /run/lock/iscsi
echo "InitiatorName=iqn.2026-01.org.conclave:$2" >/etc/iscsi/initiatorname.iscsi
iscsid
iscsiadm -m discovery -t sendtargets -p $1
iscsiadm -m node --login
until test -b /dev/sda; do sleep 0.1; done
"#;

/// The settings that make the disk a fence device; the agent's metadata say the rest.
pub(super) const DEVICE: &str = "agent = \"fence_scsi\"\noptions = { devices = \"/dev/sda\" }\n";

/// Writes through every cache.
const WRITE: &str = "dd if=/dev/zero of=/dev/sda bs=4096 count=1 oflag=direct";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec.with_second_network()).await?;
    cluster.node(1).sh(EXPORT).await?.ok()?;
    ctx.timed("disk", async {
        for node in cluster.nodes() {
            login(cluster.node(1), node).await?;
        }
        Ok(())
    })
    .await?;
    // The disk is reached over the other one.
    let stack = Stack::new(&cluster, |_| Module::Ours)
        .with_one_network()
        .fenced_by(DEVICE);
    ctx.timed("view", stack.start()).await?;
    have_keys(&cluster, &[1, 2, 3]).await?;
    for node in cluster.nodes() {
        node.sh(WRITE).await?.ok()?;
    }
    ctx.timed("cut", cut_off(&cluster, &stack)).await?;
    ctx.timed("back", come_back(&cluster, &stack)).await
}

pub(super) async fn login(target: &Node, node: &Node) -> Result<()> {
    let target = target.second_address();
    let target = target.map(|address| address.to_string());
    let words = [
        "sh",
        "-c",
        LOGIN,
        "login",
        &target.unwrap_or_default(),
        node.name(),
    ];
    node.exec(&words).await?.ok().map(drop)
}

/// Waits until exactly these nodes have a key on the disk, that of their id.
async fn have_keys(cluster: &Cluster, ids: &[u32]) -> Result<()> {
    let keys = ids.iter().map(|id| format!("0xc0de{id:08x}\n"));
    let keys = keys.collect::<String>();
    let look = format!(
        "sg_persist -n -i -k -d /dev/sda | grep -o '0xc0de.*' | sort -u >/run/keys\n\
         echo '{}' | cmp - /run/keys",
        keys.trim_end()
    );
    let waited = cluster.node(1).wait_for_sh(&look, STEP_LIMIT).await;
    waited.map(drop)
}

/// The others do not hear it any more, and it has the disk as before.
async fn cut_off(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    for peer in [1, 2] {
        cluster.switch().cut(CUT, peer);
    }
    let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
    fenced
        .wait_for_line_after(since, STEP_LIMIT, cleared)
        .await?;
    have_keys(cluster, &[1, 2]).await?;
    let node = cluster.node(CUT);
    let refused = node.sh(WRITE).await?;
    ensure!(!refused.is_ok(), "it still writes: {refused:?}");
    node.sh("dmesg | grep -i 'reservation conflict'")
        .await?
        .ok()?;
    for id in [1, 2] {
        cluster.node(id).sh(WRITE).await?.ok()?;
    }
    // When the partition heals, it is barred from rejoining, and registers no key.
    let cmand = stack.daemons(1)?.cmand;
    let since = cmand.position();
    cluster.switch().heal_all();
    let is_kept_out = |line: &str| line.contains("fabric-fenced node is barred");
    cmand
        .wait_for_line_after(since, STEP_LIMIT, is_kept_out)
        .await?;
    have_keys(cluster, &[1, 2]).await
}

async fn come_back(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(CUT);
    node.reset().await?;
    node.wait_until_up().await?;
    login(cluster.node(1), node).await?;
    stack.start_on(CUT).await?;
    for id in 1..=3 {
        stack.wait_for_view(id, &[1, 2, 3], STEP_LIMIT).await?;
    }
    have_keys(cluster, &[1, 2, 3]).await?;
    node.sh(WRITE).await?.ok()?;
    // The old fencing is no reason to take its key when it leaves.
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    stack.stop_on(CUT).await?;
    stack.wait_for_view(1, &[1, 2], STEP_LIMIT).await?;
    stack.tool(1, "dlm_tool join barrier").await?.ok()?;
    let log = fenced.lines()[since..].join("\n");
    ensure!(!log.contains("preempting"), "{log}");
    node.sh(WRITE).await?.ok()?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "{events:?}");
    Ok(())
}
