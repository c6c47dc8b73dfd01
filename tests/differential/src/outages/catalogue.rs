// SPDX-License-Identifier: GPL-2.0-only
//! The outages. Each function returns when its fault has ended.
//!
//! A fault of one node strikes the last one. Lengths in percent are those of corosync's token plus
//! consensus.

use std::process::Command;
use std::time::Duration;

use lab::Process;

use super::setup::Stack;
use super::site::Site;
use crate::rack::shell;

pub(super) struct Outage {
    pub(super) name: &'static str,
    pub(super) inject: fn(&mut Site),
    pub(super) links: u8,
    pub(super) needs_real_disk: bool,
}

impl Outage {
    const fn new(name: &'static str, inject: fn(&mut Site)) -> Self {
        Self {
            name,
            inject,
            links: 1,
            needs_real_disk: false,
        }
    }

    const fn with_two_links(self) -> Self {
        Self { links: 2, ..self }
    }

    const fn with_real_disk(self) -> Self {
        Self {
            needs_real_disk: true,
            ..self
        }
    }
}

pub(super) const CATALOGUE: &[Outage] = &[
    Outage::new("short-block", |site| block_port(site, 75)),
    Outage::new("long-block", |site| block_port(site, 250)),
    Outage::new("short-pause", |site| pause_one(site, 80)),
    Outage::new("long-pause", |site| pause_one(site, 250)),
    Outage::new("all-paused", pause_all),
    Outage::new("switch-reboot", reboot_switch),
    Outage::new("one-link", break_first_link).with_two_links(),
    Outage::new("flapping", flap),
    Outage::new("loss", lose_packets),
    Outage::new("late-boot", |site| lose_power(site, 15)),
    Outage::new("very-late-boot", |site| lose_power(site, 70)),
    Outage::new("late-boot-after-stop", stop_and_boot),
    Outage::new("stalled-disk", stall_disk).with_real_disk(),
    Outage::new("full-disk", fill_disk).with_real_disk(),
    Outage::new("hung-membership", hang_membership),
    Outage::new("hung-client", hang_client),
    Outage::new("saturated", saturate_processors),
];

/// The length of a fault that does not depend on the timeout.
const LONG: Duration = Duration::from_secs(40);

fn share_of_timeout(site: &Site, percent: u32) -> Duration {
    Duration::from_millis(site.design.timeout_ms().into()) * percent / 100
}

fn block_port(site: &mut Site, percent: u32) {
    let node = site.design.last_node();
    site.set_blocked(node, true);
    site.wait(share_of_timeout(site, percent));
    site.set_blocked(node, false);
}

fn pause_one(site: &mut Site, percent: u32) {
    let node = site.design.last_node();
    site.rack.set_paused(node, true);
    site.wait(share_of_timeout(site, percent));
    site.rack.set_paused(node, false);
}

/// The host of all nodes stalls, and their clocks then catch up. The witness runs elsewhere.
fn pause_all(site: &mut Site) {
    for node in site.design.nodes() {
        site.rack.set_paused(node, true);
    }
    site.wait(LONG);
    for node in site.design.nodes() {
        site.rack.set_paused(node, false);
    }
}

/// All ports lose their carrier. That of n1 returns 3.5 s after the others.
fn reboot_switch(site: &mut Site) {
    let machines = site.design.machines();
    for id in &machines {
        site.set_carrier(*id, false);
    }
    site.wait(Duration::from_secs(20));
    for id in &machines[1..] {
        site.set_carrier(*id, true);
    }
    site.wait(Duration::from_millis(3500));
    site.set_carrier(machines[0], true);
}

fn break_first_link(site: &mut Site) {
    site.set_first_link_broken(true);
    site.wait(LONG);
    site.set_first_link_broken(false);
}

/// A port loses its carrier for two of every four seconds.
fn flap(site: &mut Site) {
    let node = site.design.last_node();
    for has_carrier in [false, true].repeat(10) {
        site.set_carrier(node, has_carrier);
        site.wait(Duration::from_secs(2));
    }
}

/// A port drops everything in a quarter of all slots of 100 ms. The kernel may have no netem.
fn lose_packets(site: &mut Site) {
    const SLOT: Duration = Duration::from_millis(100);
    let node = site.design.last_node();
    let mut random = fastrand::Rng::with_seed(1);
    let mut is_blocked = false;
    for _ in 0..LONG.as_millis() / SLOT.as_millis() {
        if is_blocked != (random.u8(..4) == 0) {
            is_blocked = !is_blocked;
            site.set_blocked(node, is_blocked);
        }
        site.wait(SLOT);
    }
    site.set_blocked(node, false);
}

/// All machines lose power, and one node boots later than the others.
fn lose_power(site: &mut Site, late_s: u64) {
    let late_node = site.design.last_node();
    for id in site.design.machines() {
        site.rack.power_off(id);
    }
    for id in site.design.machines() {
        if id != late_node {
            site.power_on(id);
        }
    }
    site.wait(Duration::from_secs(late_s));
    site.power_on(late_node);
}

/// The same after a clean stop of all nodes at once.
fn stop_and_boot(site: &mut Site) {
    for unit in site.design.units().rsplit(' ') {
        let rack = &site.rack;
        std::thread::scope(|scope| {
            for node in site.design.nodes() {
                scope.spawn(move || rack.must_run(node, &format!("systemctl stop {unit}")));
            }
        });
    }
    lose_power(site, 15);
}

fn stall_disk(site: &mut Site) {
    site.set_disk_frozen(true);
    site.wait(LONG);
    site.set_disk_frozen(false);
}

/// While one node's disk is full, n1 restarts its daemons, so the others must store a membership.
fn fill_disk(site: &mut Site) {
    let filler = site.disk().join("filler");
    shell(&format!(
        "! cat /dev/zero 2>/dev/null >{}",
        filler.display()
    ));
    let units = site.design.units();
    site.rack
        .must_run(1, &format!("systemctl restart --no-block {units}"));
    site.wait(LONG);
    std::fs::remove_file(filler).expect("the filler exists");
}

/// The hang never ends by itself.
fn hang(site: &Site, unit: &str) {
    let stop = format!("kill -STOP $(systemctl show -P MainPID {unit})");
    site.rack.must_run(site.design.last_node(), &stop);
}

fn hang_membership(site: &mut Site) {
    let is_stock = site.design.stack == Stack::Stock;
    hang(site, if is_stock { "corosync" } else { "cmand" });
}

/// fenced or groupd hangs. Their stock counterpart in `corosync.service` is corosync itself.
fn hang_client(site: &mut Site) {
    let is_alone = site.design.stack == Stack::Alone;
    hang(site, if is_alone { "fenced" } else { "corosync" });
}

/// Each cluster adds eight busy loops to the host. No daemon has real-time priority here.
fn saturate_processors(site: &mut Site) {
    let start = |_| Process::start(Command::new("sh").args(["-c", "while :; do :; done"]));
    let loops = Vec::from_iter((0..8).map(start));
    site.wait(LONG);
    drop(loops);
}
