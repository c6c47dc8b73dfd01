// SPDX-License-Identifier: GPL-2.0-only
//! Fencing by QEMU's i6300esb watchdog alone, after a kernel hang, a stopped cmand and a partition.
//! The victim writes to a shared disk until it is reset.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::late_write::Writers;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::daemon_with;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "watchdog",
    about: "the watchdog resets a hung, stalled or partitioned node before its lock is granted",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Times for a loaded host. The lease outlasts the detection by seconds, so a takeover without the
/// wait would meet a victim that still writes.
pub(super) const TIMES: &str = "lease_ms = 10000\ntimeout_s = 4\ndrift_percent = 10\n";

pub(super) fn spec(nodes: u32) -> ClusterSpec {
    ClusterSpec {
        has_watchdog: true,
        ..ClusterSpec::new(Kind::Qemu, nodes)
            .tolerant()
            .with_shared_disk(16)
    }
}

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx.boot(&spec(3)).await?;
    let victim = cluster.node(3);
    let stack = Stack::new(&cluster, |_| Module::Ours).fenced_by_watchdog(TIMES);
    stack.start().await?;
    refused(victim, "fence_tool watchdog test --yes", "in use").await?;
    ctx.watchdog().allow("sysrq triggered crash");
    for (name, fault) in [
        (
            "hung kernel",
            "echo 0 >/proc/sys/kernel/panic; echo c >/proc/sysrq-trigger",
        ),
        ("stopped cmand", "kill -STOP $(pidof cmand)"),
        ("partition", "ip link set eth0 down"),
    ] {
        fence(&ctx, &stack, name, fault).await?;
        rejoin(&stack).await?;
    }
    stop_groupd_under_a_client(&stack).await?;
    for node in [1, 2].map(|id| cluster.node(id)) {
        stack.stop_on(node.id()).await?;
        step(node, "grep -x inactive /sys/class/watchdog/watchdog0/state").await?;
    }
    Ok(())
}

/// The client may have left resources running, so n3 must not leave and disarm.
async fn stop_groupd_under_a_client(stack: &Stack) -> Result<()> {
    let (node, daemons) = (stack.node(3), stack.daemons(3)?);
    let groupd = daemon_with(node, "groupd", &[]).await?;
    let has_joined = format!("{BIN}/cman_tool status --json | grep -q '^ *\"groupd\",*$'");
    node.wait_for_sh(&has_joined, STEP_LIMIT).await?;
    let client = node.spawn_argv("watch", &["corotest", "watch"])?;
    client
        .wait_for_line(STEP_LIMIT, |line| line.contains("cpg change"))
        .await?;
    for daemon in [&groupd, &daemons.dlm_controld, &daemons.fenced] {
        daemon.stop(STEP_LIMIT).await?;
    }
    refused(
        node,
        "cman_tool leave force",
        "group \"groupd\" has not left",
    )
    .await
}

/// Runs a tool that must fail with these words.
pub(super) async fn refused(node: &Node, command: &str, words: &str) -> Result<()> {
    let output = node.sh(&format!("{BIN}/{command} 2>&1")).await?;
    let text = output.text();
    ensure!(!output.is_ok() && text.contains(words), "{command}: {text}");
    Ok(())
}

/// Runs `fault` on n3, which must reset itself before n1 is granted its lock.
pub(super) async fn fence(ctx: &Ctx, stack: &Stack, name: &str, fault: &str) -> Result<()> {
    let victim = stack.node(3);
    let writers = Writers::start(victim, stack.node(1), DISK).await?;
    let rebooted = victim.next_boot();
    victim.spawn_argv("fault", &["sh", "-c", fault])?;
    ctx.timed(name, writers.taken_over()).await?;
    rebooted.await?;
    writers.check().await
}

/// Starts n3 after its reset. This fails if another node was reset too.
pub(super) async fn rejoin(stack: &Stack) -> Result<()> {
    stack.start_on(3).await?;
    for id in 1..=3 {
        stack.wait_for_view(id, &[1, 2, 3], STEP_LIMIT).await?;
        stack.wait_for_no_victims(id).await?;
    }
    Ok(())
}
