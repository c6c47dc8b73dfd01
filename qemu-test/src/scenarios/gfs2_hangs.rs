// SPDX-License-Identifier: GPL-2.0-only
//! Mounts that are refused, wait or are interrupted, and a withdrawal under a waiting fcntl lock.
//! Each must end or name its cause, and none may cost a node.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::plock_client::PlockClient;
use crate::cluster::Cluster;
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
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "gfs2-hangs",
    about: "refused, blocked and interrupted mounts and a withdrawal end, or name their cause",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node that keeps the file system mounted. Its id is neither the lowest nor the highest.
const USER: u32 = 2;

/// Interrupts the mount in its arguments during the journal check. Fails if that was too late.
const INTERRUPT: &str = "python3 -c 'import os, subprocess, sys
log = os.open(\"/dev/kmsg\", os.O_RDONLY)
os.lseek(log, 0, os.SEEK_END)
mount = subprocess.Popen(sys.argv[1:])
while b\"Looking at journal\" not in os.read(log, 2048): pass
mount.terminate()
mount.wait()
sys.exit(os.path.ismount(sys.argv[-1]))'";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec.with_shared_disk(DISK_MIB)).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).with_cluster("answer_ms = 20000");
    ctx.timed("refusals", start_with_refusals(&stack)).await?;
    GFS2_TOOLS.mount_on(stack.node(USER)).await?;
    for id in [1, 3] {
        ctx.timed("firewall", mount_behind_firewall(&stack, id))
            .await?;
    }
    ctx.timed("interrupt", interrupt_mounts(stack.node(1)))
        .await?;
    ctx.timed("quorum", mount_without_quorum(&cluster, &stack))
        .await?;
    ctx.timed("withdraw", withdraw_with_waiter(&stack)).await?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "a node was fenced: {events:?}");
    Ok(())
}

fn mount(options: &str) -> String {
    format!("mount -t gfs2 {options} {DISK} {MOUNT}")
}

/// A mount fails, and the kernel log has one line with this reason.
async fn is_refused(node: &Node, options: &str, reason: &str) -> Result<()> {
    let count = format!("dmesg | grep -c 'dlm: shared: cannot join: .*{reason}'");
    step(
        node,
        &format!("! {} && test $({count}) = 1", mount(options)),
    )
    .await
}

async fn start_with_refusals(stack: &Stack) -> Result<()> {
    for id in 1..=3 {
        stack.prepare(id).await?;
        step(stack.node(id), &format!("modprobe gfs2; mkdir -p {MOUNT}")).await?;
    }
    let node = stack.node(1);
    GFS2_TOOLS.make_on(node).await?;
    is_refused(node, "", "not in a cluster").await?;
    for id in 1..=3 {
        stack.start_daemons(id).await?;
    }
    stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await?;
    is_refused(node, "-o locktable=beta:shared", "beta.*conclave").await?;
    stack.daemons(1)?.dlm_controld.stop(STEP_LIMIT).await?;
    is_refused(node, "", "dlm_controld is not running").await?;
    stack.start_dlm_controld(1).await
}

async fn mount_behind_firewall(stack: &Stack, id: u32) -> Result<()> {
    let node = stack.node(id);
    let rules = |verb: &str| {
        format!(
            "for port in dport sport; do ip rule {verb} ipproto tcp $port 21064 blackhole; done"
        )
    };
    step(node, &rules("add")).await?;
    is_refused(node, "", "TCP port 21064").await?;
    step(stack.node(USER), &format!("touch {MOUNT}/{id}; sync")).await?;
    step(node, &rules("del")).await?;
    step(
        node,
        &format!("{} && rm {MOUNT}/{id} && umount {MOUNT}", mount("")),
    )
    .await
}

async fn interrupt_mounts(node: &Node) -> Result<()> {
    let mut interrupted = 0;
    for _ in 0..8 {
        if node
            .sh(&format!("{INTERRUPT} {}", mount("")))
            .await?
            .is_ok()
        {
            interrupted += 1;
            step(node, &mount("")).await?;
        }
        step(node, &format!("umount {MOUNT}")).await?;
    }
    ensure!(interrupted > 0, "no mount was interrupted");
    Ok(())
}

/// Leaves the file system mounted on node 1.
async fn mount_without_quorum(cluster: &Cluster, stack: &Stack) -> Result<()> {
    cluster.nodes().iter().for_each(Node::isolate);
    for id in 1..=3 {
        stack.wait_for_quorate(id, false).await?;
    }
    let node = stack.node(1);
    let waiting = node.spawn_argv("mount", &["sh", "-c", &mount("")])?;
    let is_logged = "dmesg | grep 'dlm: shared: the join waits for quorum'";
    node.wait_for_sh(is_logged, STEP_LIMIT).await?;
    let all_agree = "set -ex
        for tool in dlm_tool /usr/sbin/dlm_tool; do
            $tool ls | grep -z 'kern_stop.*wait quorum'
        done
        dlm_tool status | grep 'lockspace shared wait quorum'
        dlm_tool blockers | grep quorum
        cman_tool health | grep LOCKSPACE_BLOCKED";
    tokio::try_join!(step(node, all_agree), step(stack.node(USER), all_agree))?;
    step(
        node,
        "until cman_tool health | grep MOUNT_WAITING; do sleep 1; done",
    )
    .await?;
    cluster.switch().heal_all();
    waiting.wait(STEP_LIMIT).await?;
    step(node, &format!("mountpoint {MOUNT}")).await
}

async fn withdraw_with_waiter(stack: &Stack) -> Result<()> {
    let (node, file) = (stack.node(1), format!("{MOUNT}/locked"));
    let peer = PlockClient::start(stack.node(USER), &file).await?;
    let holder = PlockClient::start(node, &file).await?;
    let waiter = PlockClient::start(node, &file).await?;
    holder.expect("lock wr 0 0", "locked 0").await?;
    waiter.expect("wait wr 0 0", "waiting 0").await?;
    node.wait_for_sh("dlm_tool plocks shared | grep WAITING", STEP_LIMIT)
        .await?;
    peer.expect("wait wr 0 0", "waiting 0").await?;
    step(node, "echo 1 >/sys/fs/gfs2/conclave:shared/withdraw").await?;
    peer.comes("locked 0").await?;
    ensure!(!waiter.has("locked 0"), "the withdrawn node got the lock");
    step(node, "cman_tool health | grep FS_WITHDRAWN").await?;
    step(stack.node(USER), "dlm_tool dump | grep 'has withdrawn'").await
}
