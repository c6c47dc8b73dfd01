// SPDX-License-Identifier: GPL-2.0-only
//! GFS2 while the kernel has no memory for locks, and while dlm_controld loses its notifications.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;

use super::Mounted;
use crate::any_stack::AnyStack;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::lock_client::Client;
use crate::scenarios::short_memory;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(in crate::scenarios) const GFS2_FAULTS: Scenario = Scenario {
    name: "gfs2-faults",
    about: "GFS2 survives lack of memory; a withdrawal is recovered although its event is lost",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node with Conclave's module that gets the faults.
const OURS: u32 = 2;

/// The node with the in-tree module.
const IN_TREE: u32 = 3;

/// Succeeds if a netlink socket has dropped messages.
const HAS_DROPPED: &str = "awk 'NR > 1 && $9 > 0 { f = 1 } END { exit !f }' /proc/net/netlink";

/// Multicasts large datagrams that pass dlm_controld's filter for uevents. It ignores them, because
/// they are not from the kernel.
const FILL_UEVENTS: &str = "python3 -c 'from socket import *
s = socket(AF_NETLINK, SOCK_DGRAM, 15)
for _ in range(100): s.sendto(b\"online@/kernel/dlm/shared\" + bytes(60000), (0, 1))'";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    // GFS2 is unloaded; see `file_system::run`.
    spec.append = "slab_merge".to_owned();
    let cluster = ctx.boot(&spec.with_shared_disk(DISK_MIB)).await?;
    let module = |id| match id {
        IN_TREE => Module::InTree,
        _ => Module::Ours,
    };
    let all = Mounted {
        ctx: ctx.clone(),
        control: AnyStack::Ours(Stack::new(&cluster, module).with_cluster("answer_ms = 120000")),
        cluster,
        file_system: &GFS2_TOOLS,
    };
    let AnyStack::Ours(stack) = &all.control else {
        unreachable!("made above");
    };
    ctx.timed("view", stack.start()).await?;
    shrink_event_buffer(stack, OURS).await?;
    GFS2_TOOLS.make_on(stack.node(1)).await?;
    ctx.timed("mount", all.mount_all()).await?;
    // Debian's kernel has no fault injection.
    if ctx.kind().is_uml() {
        ctx.timed("memory", create_files(stack.node(OURS))).await?;
    }
    ctx.timed("netlink", withdraw_unheard(&all, stack, OURS))
        .await?;
    ctx.timed("uevent", withdraw_unheard(&all, stack, IN_TREE))
        .await?;
    all.write_and_compare("after").await?;
    ensure!(all.resets() == 0, "somebody was fenced");
    all.unmount_all().await?;
    all.check().await?;
    // A withdrawal must leave nothing in the module that prevents or spoils its unloading.
    stack.stop().await
}

/// Restarts dlm_controld with the smallest receive buffer.
async fn shrink_event_buffer(stack: &Stack, id: u32) -> Result<()> {
    const LIMIT: &str = "/proc/sys/net/core/rmem_max";
    let (node, daemon) = (stack.node(id), stack.daemons(id)?.dlm_controld);
    daemon.kill(Signal::SIGTERM as i32).await?;
    daemon.wait(STEP_LIMIT).await?;
    let before = node.read_text(LIMIT).await?;
    step(node, &format!("echo 4096 >{LIMIT}")).await?;
    stack.start_dlm_controld(id).await?;
    step(node, &format!("echo {} >{LIMIT}", before.trim())).await
}

/// Creates files, and so new glocks, until all injected failures have happened.
async fn create_files(node: &Node) -> Result<()> {
    short_memory::starve(node).await?;
    let script = format!(
        "mkdir {MOUNT}/new && i=0 && until {}; do i=$((i+1)); echo $i >{MOUNT}/new/$i || exit; \
         done && rm -r {MOUNT}/new",
        short_memory::IS_FED
    );
    step(node, &script).await
}

/// A node's GFS2 withdraws while its dlm_controld is stopped and that daemon's socket is full.
async fn withdraw_unheard(all: &Mounted, stack: &Stack, id: u32) -> Result<()> {
    let (node, daemon) = (stack.node(id), stack.daemons(id)?.dlm_controld);
    all.forget_journals(id).await?;
    // A withdrawn GFS2 never releases a pending quota change, and `umount` waits a minute for it.
    step(node, "echo 1 >/sys/fs/gfs2/conclave:shared/quota_sync").await?;
    daemon.kill(Signal::SIGSTOP as i32).await?;
    let mut rounds = 0;
    while !node.sh(HAS_DROPPED).await?.is_ok() {
        rounds += 1;
        ensure!(rounds < 100, "the socket does not overflow");
        match id {
            IN_TREE => step(node, FILL_UEVENTS).await?,
            _ => abandon_join(node, &format!("filler{rounds}")).await?,
        }
    }
    let withdraw = "echo 1 >/sys/fs/gfs2/conclave:shared/withdraw";
    let withdraw = node.spawn_argv("withdraw", &["sh", "-c", withdraw])?;
    let asks = "dmesg | grep -q 'dlm: shared: leaving the lockspace group'";
    node.wait_for_sh(asks, STEP_LIMIT).await?;
    daemon.kill(Signal::SIGCONT as i32).await?;
    all.is_replayed(id).await?;
    withdraw.wait(STEP_LIMIT).await?;
    node.wait_for_sh(&format!("umount {MOUNT}"), STEP_LIMIT)
        .await?;
    all.mount(id).await
}

/// Causes two notifications: a program asks to join a lockspace, and is killed.
async fn abandon_join(node: &Node, name: &str) -> Result<()> {
    let client = Client::start(node)?;
    client.say(&format!("create {name}")).await?;
    let asks = format!("dmesg | grep -q 'dlm: {name}: joining'");
    node.wait_for_sh(&asks, STEP_LIMIT).await?;
    client.kill().await
}
