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
    about: "fence_tool tests watchdog devices; under systemd a node arms late, and takes a pill",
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

/// `fence_tool watchdog test` with a missing device, one that never resets and cannot be stopped, a
/// busy one, and one that works.
async fn test_devices(node: &Node) -> Result<()> {
    let test = "fence_tool watchdog test --yes --seconds 4";
    let second = format!("{test} --device /dev/watchdog1");
    let daemon = start_watchdog(node).await?;
    refused(node, &second, "no such device").await?;
    step(node, "modprobe softdog soft_noboot=1 nowayout=1").await?;
    refused(node, &second, "soft_noboot=1").await?;
    // Without the kernel log, only the trial shows that mode.
    step(node, "mount --bind /dev/null /dev/kmsg").await?;
    refused(node, &format!("{second} 3>/dev/watchdog1"), "in use").await?;
    step(node, "wdctl --setpretimeout 9 /dev/watchdog1").await?;
    let pretimeout = "/sys/class/watchdog/watchdog1/pretimeout";
    step(node, &format!("grep -x 9 {pretimeout}")).await?;
    let longer = second.replace("--seconds 4", "--seconds 10");
    refused(node, &longer, "did not reset").await?;
    step(node, &format!("grep -x 0 {pretimeout}")).await?;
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
    let settings = format!(
        "identity = 'i6300ESB timer'\ntimeout_s = 600\n\
         disks = [{{ path = '/dev/late', uuid = {uuid} }}]\n"
    );
    let path = "/usr/lib/systemd/system/fenced-watchdog.service";
    node.write_file(path, UNIT, 0o644).await?;
    // `begin` removes the links that `systemctl enable` makes.
    let wants = "/usr/lib/systemd/system/cmand.service.wants";
    step(
        node,
        &format!("modprobe softdog soft_noboot=1 && mkdir {wants} && ln -s {path} {wants}"),
    )
    .await?;
    systemd::begin(node, &stack.fenced_by_watchdog(&settings)).await?;
    appear_late(node).await?;

    let is_leased = "fence_tool watchdog status | grep 'under a lease'";
    node.wait_for_sh(is_leased, BOOT_LIMIT).await?;
    let has_joined = "fence_tool ls | grep 'member count *1' && dlm_tool ls";
    node.wait_for_sh(has_joined, STEP_LIMIT).await?;
    step(node, "systemctl stop cmand fenced-watchdog").await?;
    step(node, "grep -x inactive /sys/class/watchdog/watchdog1/state").await?;
    step(node, "systemctl start cmand").await?;
    node.wait_for_sh(is_leased, STEP_LIMIT).await?;
    let rebooted = node.next_boot();
    node.spawn_argv("sbd", &["sbd", "-R", "-d", DISK, "message", "n1", "reset"])?;
    rebooted.await
}

/// All units start without the driver and the disk. cmand waits for both, and ignores softdog.
async fn appear_late(node: &Node) -> Result<()> {
    let waits_for = |text| format!("cman_tool health | grep 'cannot arm the watchdog.*{text}'");
    node.wait_for_sh(&waits_for("no such device"), BOOT_LIMIT)
        .await?;
    for unit in ["cmand", "fenced", "dlm_controld"] {
        let is_active = format!("systemctl is-active {unit}");
        node.wait_for_sh(&is_active, BOOT_LIMIT).await?;
    }
    // The sandbox of the unit must allow reading the kernel log.
    refused(node, "fence_tool watchdog test --yes", "soft_noboot=1").await?;
    let copy =
        "sed /^identity/d /etc/cluster/cluster.toml >/run/soft.toml && chmod 600 /run/soft.toml";
    step(node, copy).await?;
    refused(
        node,
        "cman_tool config check /run/soft.toml",
        "soft_noboot=1",
    )
    .await?;
    step(node, "modprobe i6300esb").await?;
    node.wait_for_sh(&waits_for("/dev/late"), STEP_LIMIT)
        .await?;
    step(node, &format!("ln -s {DISK} /dev/late")).await
}
