// SPDX-License-Identifier: GPL-2.0-only
//! Fencing by Intel's TCO watchdog, which resets at its second expiry, on QEMU's q35 machine.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::late_write::Writers;
use super::watchdog;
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
use crate::stack::json;
use crate::stack::start_watchdog;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "watchdog-tco",
    about: "a TCO watchdog resets its node before it counts as fenced, also if its holder dies late",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const TIMES: &str = "identity = 'iTCO_wdt'\nlease_ms = 10000\ntimeout_s = 20\n";

/// The fencing wait of 146 s, and time for a loaded host.
const FENCING_LIMIT: Duration = Duration::from_secs(300);

/// Feeding ends after 10 s, so the device would reset after 50 s. The holder's death feeds it once
/// more, and the node runs for 84 s. A wait for three nominal timeouts would end after 78 s.
const LATE_DEATH: &str = "holder=$(pidof fenced-watchdog); kill -STOP $(pidof cmand)
    sleep 44; kill -KILL $holder; echo done";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec {
        has_tco: true,
        ..ClusterSpec::new(Kind::Qemu, 3)
            .tolerant()
            .with_shared_disk(16)
    };
    let cluster = ctx.boot(&spec).await?;
    let victim = cluster.node(3);
    ctx.timed("default timeout", test_default(victim)).await?;

    for node in cluster.nodes() {
        load_driver(node).await?;
    }
    let stack = Stack::new(&cluster, |_| Module::Ours).fenced_by_watchdog(TIMES);
    stack.start().await?;
    let status = json(victim, "cman_tool status --json").await?;
    ensure!(status["watchdog"]["identity"] == "iTCO_wdt", "{status}");
    ctx.timed("late death", fence(&stack, LATE_DEATH)).await?;

    load_driver(victim).await?;
    watchdog::rejoin(&stack).await?;
    let stall = "kill -STOP $(pidof cmand fenced-watchdog); echo done";
    ctx.timed("stalled holder", fence(&stack, stall)).await
}

async fn load_driver(node: &Node) -> Result<()> {
    step(
        node,
        "modprobe -a lpc_ich iTCO_wdt && test -e /dev/watchdog0",
    )
    .await
}

/// The driver refuses the default timeout. The test must raise it, and outlast both stages.
async fn test_default(node: &Node) -> Result<()> {
    load_driver(node).await?;
    start_watchdog(node).await?;
    let rebooted = node.next_boot();
    let test = [&format!("{BIN}/fence_tool"), "watchdog", "test", "--yes"];
    let test = node.spawn_argv("test", &test)?;
    for text in ["timeout 3000 ms, resets within 6600 ms", "feeding ends"] {
        test.wait_for_line(STEP_LIMIT, |line| line.contains(text))
            .await?;
    }
    rebooted.await
}

/// Runs `fault` on n3, which must stop writing before n1 is granted its lock.
async fn fence(stack: &Stack, fault: &str) -> Result<()> {
    let (heir, victim) = (stack.node(1), stack.node(3));
    let writers = Writers::start(victim, heir, DISK).await?;
    let rebooted = victim.next_boot();
    let fault = victim.spawn_argv("fault", &["sh", "-c", fault])?;
    let done = fault.wait_for_line(FENCING_LIMIT, |line| line == "done");
    done.await?;
    tokio::try_join!(writers.taken_over_within(FENCING_LIMIT), rebooted)?;
    writers.check().await
}
