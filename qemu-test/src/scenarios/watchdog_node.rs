// SPDX-License-Identifier: GPL-2.0-only
//! fenced-watchdog on one node: with real drivers, and inside the sandbox of its unit.

use std::time::Duration;

use anyhow::Result;

use super::systemd;
use super::watchdog;
use super::watchdog::refused;
use crate::node::BOOT_LIMIT;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;
use crate::stack::start_watchdog;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "watchdog-node",
    about: "fence_tool tests watchdog devices; under systemd a node arms, disarms and takes a pill",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const UNIT: &[u8] = include_bytes!("../../../fenced/watchdog/systemd/fenced-watchdog.service");

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = watchdog::spec(1);
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    ctx.timed("devices", test_devices(cluster.node(1))).await?;
    ctx.timed("unit", test_unit(Stack::new(&cluster, |_| Module::Ours)))
        .await
}

/// `fence_tool watchdog test` with a missing device, a busy one, one that never resets and cannot
/// be stopped, and one that works.
async fn test_devices(node: &Node) -> Result<()> {
    let test = "fence_tool watchdog test --yes --seconds 4";
    let second = format!("{test} --device /dev/watchdog1");
    let daemon = start_watchdog(node).await?;
    refused(node, &second, "no such device").await?;
    step(node, "modprobe softdog soft_noboot=1 nowayout=1").await?;
    refused(node, &format!("{second} 3>/dev/watchdog1"), "in use").await?;
    refused(node, &second, "did not reset").await?;
    daemon.kill(15).await?;
    daemon
        .wait_for_line(STEP_LIMIT, |line| line.contains("nowayout"))
        .await?;
    daemon.kill(9).await?;
    daemon.wait(STEP_LIMIT).await?;

    start_watchdog(node).await?;
    let rebooted = node.next_boot();
    node.spawn_argv("test", &["sh", "-c", &format!("{BIN}/{test}")])?;
    rebooted.await
}

/// The timeout is so long that only the pill can reset the node in time.
async fn test_unit(stack: Stack) -> Result<()> {
    let node = &stack.node(1).clone();
    let create = format!("fence_tool disk create {DISK} n1 --msgwait 3600 --json");
    let uuid = &json(node, &create).await?["uuid"];
    let settings = format!("timeout_s = 600\ndisks = [{{ path = {DISK:?}, uuid = {uuid} }}]\n");
    let path = "/usr/lib/systemd/system/fenced-watchdog.service";
    node.write_file(path, UNIT, 0o644).await?;
    // `begin` removes the links that `systemctl enable` makes.
    let wants = "/usr/lib/systemd/system/cmand.service.wants";
    step(
        node,
        &format!("modprobe i6300esb && mkdir {wants} && ln -s {path} {wants}"),
    )
    .await?;
    systemd::begin(node, &stack.fenced_by_watchdog(&settings)).await?;

    let is_leased = "fence_tool watchdog status | grep 'under a lease'";
    node.wait_for_sh(is_leased, BOOT_LIMIT).await?;
    step(
        node,
        "systemctl start dlm_controld && systemctl stop cmand fenced-watchdog",
    )
    .await?;
    step(node, "grep -x inactive /sys/class/watchdog/watchdog0/state").await?;
    step(node, "systemctl start cmand").await?;
    node.wait_for_sh(is_leased, STEP_LIMIT).await?;
    let rebooted = node.next_boot();
    node.spawn_argv("sbd", &["sbd", "-R", "-d", DISK, "message", "n1", "reset"])?;
    rebooted.await
}
