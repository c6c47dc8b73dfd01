// SPDX-License-Identifier: GPL-2.0-only
//! The distribution's `lvmlockd` on our lock manager and under our daemons: a volume group that
//! three nodes share, volumes that one or several of them use. A node dies while it holds one.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::cluster::Cluster;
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
    name: "lvmlockd",
    about: "the distribution's lvmlockd shares a volume group on our dlm.ko; a holder dies",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(420),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const DISK_MIB: u64 = 256;

/// The node that dies.
const VICTIM: u32 = 3;

/// There is no udev on the nodes: the tools make the devices themselves.
pub(super) const LVM_CONF: &str = "global { use_lvmlockd = 1\n locking_type = 1 }\n\
    devices { use_devicesfile = 0\n obtain_device_list_from_udev = 0\n scan = [ \"/dev\" ] }\n\
    activation { udev_sync = 0\n udev_rules = 0\n monitoring = 0 }\n";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3)
        .with_image()
        .with_shared_disk(DISK_MIB);
    let cluster = ctx.boot(&spec).await?;
    for node in cluster.nodes() {
        node.sh("umount /sys/kernel/config").await?.ok()?;
    }
    let stack = Stack::new(&cluster, |_| Module::Ours);
    ctx.timed("view", stack.start()).await?;
    for node in cluster.nodes() {
        // lvmlockd looks there before it has a lockspace.
        let name = "grep -q . /sys/kernel/config/dlm/cluster/cluster_name";
        node.wait_for_sh(name, STEP_LIMIT).await?;
    }
    for node in cluster.nodes() {
        start_lvmlockd(node).await?;
    }
    let first = cluster.node(1);
    ctx.timed("create", create(first)).await?;
    for node in cluster.nodes().iter().skip(1) {
        ctx.timed("lockstart", lvm(node, "vgchange --lockstart vg"))
            .await?;
    }
    ctx.timed("share", share(&cluster)).await?;
    ctx.timed("extend", extend(&cluster)).await?;
    ctx.timed("death", die_and_return(&cluster, &stack)).await?;
    ctx.timed("adopt", adopt(&cluster)).await?;
    ctx.timed("rename", rename_and_remove(&cluster)).await
}

async fn create(node: &Node) -> Result<()> {
    let disk = SHARED_DISKS[0];
    let create = format!(
        "vgcreate --shared --locktype dlm vg {disk} && \
         lvcreate -an -n one -L 32M vg && lvcreate -an -n both -L 32M vg"
    );
    lvm(node, &create).await
}

async fn start_lvmlockd(node: &Node) -> Result<()> {
    node.write_file("/etc/lvm/lvm.conf", LVM_CONF.as_bytes(), 0o644)
        .await?;
    node.sh("modprobe dm_mod; mkdir -p /run/lvm /run/lock/lvm")
        .await?
        .ok()?;
    node.spawn_argv("lvmlockd", &["lvmlockd", "-D", "-g", "dlm"])?;
    let answers = node.wait_for_sh("lvmlockctl --info", STEP_LIMIT).await;
    answers.map(drop)
}

async fn lvm(node: &Node, script: &str) -> Result<()> {
    let program = program_of(&["sh", "-c", script]);
    node.run(program, STEP_LIMIT).await?.ok().map(drop)
}

async fn refused(node: &Node, script: &str) -> Result<()> {
    let output = node
        .run(program_of(&["sh", "-c", script]), STEP_LIMIT)
        .await?;
    ensure!(!output.is_ok(), "{}: {script} was done", node.name());
    Ok(())
}

/// One volume has one user, the other has several, and who wants the one that is in use is refused.
async fn share(cluster: &Cluster) -> Result<()> {
    let [first, second, victim] = [1, 2, VICTIM].map(|id| cluster.node(id));
    lvm(
        victim,
        "lvchange -aey vg/one && dd if=/dev/urandom of=/dev/vg/one bs=1M count=8 conv=fsync",
    )
    .await?;
    refused(first, "lvchange -aey vg/one").await?;
    refused(second, "lvchange -asy vg/one").await?;
    for node in [first, second, victim] {
        lvm(node, "lvchange -asy vg/both").await?;
    }
    refused(first, "lvchange -an vg/both && lvchange -aey vg/both").await?;
    lvm(first, "lvchange -asy vg/both").await?;
    // Metadata is changed under a lock of all.
    let (one, two) = tokio::join!(
        lvm(first, "lvcreate -an -n new1 -L 4M vg"),
        lvm(second, "lvcreate -an -n new2 -L 4M vg")
    );
    one.and(two)?;
    lvm(victim, "lvs vg/new1 vg/new2").await
}

/// All nodes see the new size of a volume, although this lvmlockd asks for no refresh.
async fn extend(cluster: &Cluster) -> Result<()> {
    // Without the option, LVM extends a shared volume only under a mounted cluster file system.
    lvm(cluster.node(1), "lvextend --lockopt skiplv -L 80M vg/both").await?;
    let has_grown = "[ $(blockdev --getsize64 /dev/vg/both) = $((80 << 20)) ] && ! pidof lvm";
    for node in cluster.nodes() {
        node.wait_for_sh(has_grown, STEP_LIMIT).await?;
    }
    Ok(())
}

/// The node that holds a volume loses its power: others get the volume when it is fenced, with what
/// was written to it.
async fn die_and_return(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let victim = cluster.node(VICTIM);
    let sum = "sha256sum /dev/vg/one";
    let written = victim.sh(sum).await?.ok()?.text();
    let load = victim.spawn_argv("load", &["sh", "-c", "while lvs vg; do echo read; done"])?;
    load.wait_for_line(STEP_LIMIT, |line| line == "read")
        .await?;
    victim.power_off().await?;
    let first = cluster.node(1);
    first
        .wait_for_sh("lvchange -aey vg/one", STEP_LIMIT)
        .await
        .context("the volume of the dead node")?;
    let resets = cluster.power_log().events();
    ensure!(!resets.is_empty(), "before the node was fenced");
    ensure!(
        first.sh(sum).await?.ok()?.text() == written,
        "other content"
    );
    victim.wait_until_up().await?;
    stack.start_on(VICTIM).await?;
    stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await?;
    start_lvmlockd(victim).await?;
    lvm(victim, "vgchange --lockstart vg").await?;
    refused(victim, "lvchange -aey vg/one").await
}

/// A volume group is changed for all nodes only when no other node has it started. lvmlockd counts
/// the nodes in configfs.
async fn rename_and_remove(cluster: &Cluster) -> Result<()> {
    let first = cluster.node(1);
    for node in cluster.nodes() {
        lvm(node, "vgchange -an vg").await?;
    }
    lvm(first, "lvremove -y vg").await?;
    for node in cluster.nodes().iter().skip(1) {
        for change in ["vgrename vg other", "vgremove vg"] {
            let refused = first.run(program_of(&["sh", "-c", change]), STEP_LIMIT);
            let output = refused.await?;
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            // vgrename ends with 0 all the same.
            ensure!(
                said.contains("other hosts"),
                "{change} while {} has it: {output:?}",
                node.name()
            );
            lvm(first, "vgs vg").await?;
        }
        lvm(node, "vgchange --lockstop vg").await?;
        node.sh("lvmlockctl --quit").await?.ok()?;
        let gone = "! test -e /sys/kernel/dlm/lvm_vg && ! test -e /sys/kernel/dlm/lvm_global";
        node.wait_for_sh(gone, STEP_LIMIT).await?;
    }
    let alone = "test \"$(ls /sys/kernel/config/dlm/cluster/spaces/lvm_vg/nodes)\" = 1";
    first.wait_for_sh(alone, STEP_LIMIT).await?;
    lvm(first, "vgrename vg other && vgchange --lockstart other").await?;
    lvm(first, "vgremove other").await
}

/// lvmlockd of the first node is killed. Its locks stay as orphans, until the next one adopts them
/// and gives them up. The commands ask for that: `lvmlockd -A 1` of version 2.03.31 hangs, on any
/// lock manager.
async fn adopt(cluster: &Cluster) -> Result<()> {
    let [first, second] = [1, 2].map(|id| cluster.node(id));
    // Without its socket, which a new one takes for a daemon that runs.
    lvm(
        first,
        "kill -9 $(pidof lvmlockd) && rm /run/lvm/lvmlockd.socket",
    )
    .await?;
    refused(second, "lvchange -aey vg/one").await?;
    start_lvmlockd(first).await?;
    lvm(first, "vgchange --lockstart --lockopt adopt vg").await?;
    lvm(first, "lvchange -aey --lockopt adoptlv vg/one").await?;
    lvm(first, "lvchange -asy --lockopt adoptlv vg/both").await?;
    refused(second, "lvchange -aey vg/one").await?;
    lvm(first, "lvchange -an vg/one").await?;
    lvm(second, "lvchange -aey vg/one").await
}
