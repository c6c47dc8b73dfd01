// SPDX-License-Identifier: GPL-2.0-only
//! The outages. When a function returns, the cluster needs no further help to recover.
//!
//! A fault of one node strikes the last one. Lengths in percent are those of corosync's token plus
//! consensus.

use std::process::Command;
use std::time::Duration;

use lab::Process;

use super::setup::Extra;
use super::setup::Shape;
use super::setup::Stack;
use super::site::Site;
use crate::rack::shell;

pub(super) struct Outage {
    pub(super) name: &'static str,
    pub(super) inject: fn(&mut Site),
    pub(super) extra: Option<Extra>,
    /// The shape in which Conclave is known to be worse. `docs/outages.md` says why.
    pub(super) exception: Option<Shape>,
}

impl Outage {
    const fn new(name: &'static str, inject: fn(&mut Site)) -> Self {
        Self {
            name,
            inject,
            extra: None,
            exception: None,
        }
    }

    /// Diskless sbd needs three nodes.
    pub(super) fn fits(&self, shape: Shape) -> bool {
        self.extra != Some(Extra::Sbd) || shape == Shape::Three
    }

    const fn except_with(self, shape: Shape) -> Self {
        Self {
            exception: Some(shape),
            ..self
        }
    }

    const fn with(self, extra: Extra) -> Self {
        Self {
            extra: Some(extra),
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
    Outage::new("one-link", break_first_link).with(Extra::SecondLink),
    Outage::new("flapping", flap),
    Outage::new("loss", lose_packets),
    Outage::new("late-boot", |site| boot_late(site, 15)),
    Outage::new("very-late-boot", |site| boot_late(site, 70)),
    Outage::new("late-boot-after-stop", stop_and_boot),
    Outage::new("no-boot", lose_one_for_good).except_with(Shape::Witness),
    Outage::new("stalled-disk", stall_disk).with(Extra::RealDisk),
    Outage::new("full-disk", fill_disk).with(Extra::RealDisk),
    Outage::new("hung-membership", |site| hang(site, membership_unit(site))),
    Outage::new("hung-client", |site| hang(site, client_unit(site))),
    Outage::new("sbd-membership-crash", |site| {
        crash(site, membership_unit(site))
    })
    .with(Extra::Sbd),
    Outage::new("sbd-client-crash", |site| crash(site, client_unit(site))).with(Extra::Sbd),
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

/// All machines lose power, and all but the last node boot.
fn lose_power(site: &mut Site) {
    for id in site.design.machines() {
        site.rack.power_off(id);
    }
    for id in site.design.machines() {
        if id != site.design.last_node() {
            site.rack.power_on(id);
        }
    }
}

fn lose_one_for_good(site: &mut Site) {
    lose_power(site);
    site.destroy(site.design.last_node());
}

fn boot_late(site: &mut Site, late_s: u64) {
    lose_power(site);
    site.boot_after(site.design.last_node(), Duration::from_secs(late_s));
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
    boot_late(site, 15);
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

fn membership_unit(site: &Site) -> &'static str {
    match site.design.stack {
        Stack::Stock => "corosync",
        Stack::UnderPacemaker | Stack::Alone => "cmand",
    }
}

/// The unit of fenced or groupd. On the stock stack, corosync does groupd's work.
fn client_unit(site: &Site) -> &'static str {
    match site.design.stack {
        Stack::Stock | Stack::UnderPacemaker => "corosync",
        Stack::Alone => "fenced",
    }
}

fn signal(site: &Site, unit: &str, signal: &str) {
    let command = format!("kill -{signal} $(systemctl show -P MainPID {unit})");
    site.rack.must_run(site.design.last_node(), &command);
}

/// The hang never ends by itself.
fn hang(site: &Site, unit: &str) {
    signal(site, unit, "STOP");
}

/// Pacemaker takes over after a fixed time, so sbd must have reset the node by then.
fn crash(site: &mut Site, unit: &str) {
    if site.design.stack != Stack::Alone {
        site.rack.must_run(1, "crm_resource --wait");
    }
    signal(site, unit, "KILL");
    site.wait(Duration::from_secs(18));
    let is_safe = site.design.stack == Stack::Alone || site.resets() == [site.design.last_node()];
    assert!(
        is_safe,
        "{}\n{:?}: reset {:?}",
        site.logs(),
        site.design,
        site.resets()
    );
}

/// Each cluster adds eight busy loops to the host. No daemon has real-time priority here.
fn saturate_processors(site: &mut Site) {
    let start = |_| Process::start(Command::new("sh").args(["-c", "while :; do :; done"]));
    let loops = Vec::from_iter((0..8).map(start));
    site.wait(LONG);
    drop(loops);
}
