// SPDX-License-Identifier: GPL-2.0-only
//! A running cluster, the faults that can be done to it, and its power switch.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use super::setup::Design;
use super::setup::Extra;
use crate::rack::Rack;
use crate::rack::shell;

/// From a reset to the start of systemd.
const BOOT_TIME: Duration = Duration::from_secs(10);

/// A cluster has returned when it has been in service for this long. That is more than any timeout
/// of a reset that is still to come.
const STEADY: Duration = Duration::from_secs(20);

/// A cluster that has not returned after this long stays down.
const RETURN_LIMIT: Duration = Duration::from_secs(150);

const STATUS_POLL: Duration = Duration::from_secs(5);
const POWER_POLL: Duration = Duration::from_millis(50);

pub(super) struct Site {
    pub(super) design: Design,
    pub(super) rack: Rack,
    /// The nodes whose firmware is still starting, and when each will run systemd.
    booting: BTreeMap<u8, Instant>,
    /// The nodes that are not broken for good.
    healthy: Vec<u8>,
    resets: Vec<u8>,
    is_disk_frozen: bool,
}

impl Site {
    /// Returns when the cluster is in service.
    pub(super) fn start(name: &str, root: &Path, design: Design) -> Self {
        let mut site = Self {
            design,
            rack: Rack::new(name, root),
            booting: BTreeMap::new(),
            healthy: design.nodes().collect(),
            resets: Vec::new(),
            is_disk_frozen: false,
        };
        if design.extra == Some(Extra::RealDisk) {
            let disk = site.disk().display().to_string();
            shell(&format!(
                "truncate -s 64M {disk}.img; mkfs.ext4 -q {disk}.img
                 mount -o loop {disk}.img {disk}; mkdir {disk}/files {disk}/corosync"
            ));
        }
        design.install(&mut site.rack);
        let is_running = site.await_service(Duration::ZERO) && site.resets.is_empty();
        assert!(is_running, "{}\n{design:?} does not start", site.logs());
        site
    }

    pub(super) fn resets(&self) -> &[u8] {
        &self.resets
    }

    /// The directory of the last node's disk.
    pub(super) fn disk(&self) -> PathBuf {
        let name = format!("disk/n{}", self.design.last_node());
        self.rack.home().file(&name)
    }

    /// Lets time pass, in which nodes can be reset and boot.
    pub(super) fn wait(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.operate_power();
            std::thread::sleep(POWER_POLL.min(end.saturating_duration_since(Instant::now())));
        }
    }

    fn operate_power(&mut self) {
        for id in self.design.nodes() {
            let request = self.rack.home().file(&format!("power/n{id}"));
            if request.exists() {
                self.reset(id);
                std::fs::remove_file(request).expect("only this thread removes requests");
            }
            if self
                .booting
                .get(&id)
                .is_some_and(|at| *at <= Instant::now())
            {
                self.booting.remove(&id);
                self.rack.power_on(id);
            }
        }
    }

    /// The reset of a node that is still booting counts too.
    fn reset(&mut self, id: u8) {
        if !self.healthy.contains(&id) {
            return;
        }
        self.resets.push(id);
        if self.rack.has_power(id) {
            // A process that waits for a frozen disk cannot be killed.
            self.rack.set_paused(id, true);
            if id == self.design.last_node() {
                self.set_disk_frozen(false);
            }
            self.rack.power_off(id);
        }
        self.boot_after(id, BOOT_TIME);
    }

    /// Keeps a node that is off from ever booting again.
    pub(super) fn destroy(&mut self, id: u8) {
        self.healthy.retain(|node| *node != id);
    }

    /// Has a node that is off run systemd after this time.
    pub(super) fn boot_after(&mut self, id: u8, time: Duration) {
        self.booting.insert(id, Instant::now() + time);
    }

    /// Blocks a switch port, which keeps its carrier, or lets it forward again.
    pub(super) fn set_blocked(&self, id: u8, is_blocked: bool) {
        let port = self.rack.port(id);
        if is_blocked {
            shell(&format!("ip link set {port} nomaster"));
        } else if self.rack.has_power(id) {
            shell(&format!("ip link set {port} master {}", self.rack.name()));
        }
    }

    pub(super) fn set_carrier(&self, id: u8, has_carrier: bool) {
        let state = if has_carrier { "up" } else { "down" };
        shell(&format!("ip link set {} {state}", self.rack.port(id)));
    }

    /// Breaks or repairs link 0 between all nodes. A wrong hardware address drops the packets
    /// without an error for the sender.
    pub(super) fn set_first_link_broken(&self, is_broken: bool) {
        for from in self.design.nodes() {
            for to in self.design.nodes().filter(|to| *to != from) {
                let change = match is_broken {
                    true => format!("replace 10.0.0.{to} lladdr 2:0:0:0:0:1"),
                    false => format!("delete 10.0.0.{to}"),
                };
                shell(&format!(
                    "ip -n {} neighbour {change} dev eth0",
                    self.rack.port(from)
                ));
            }
        }
    }

    /// Makes all writes to the last node's disk wait, or lets them proceed.
    pub(super) fn set_disk_frozen(&mut self, is_frozen: bool) {
        if self.is_disk_frozen != is_frozen {
            let option = if is_frozen { "--freeze" } else { "--unfreeze" };
            shell(&format!("fsfreeze {option} {}", self.disk().display()));
            self.is_disk_frozen = is_frozen;
        }
    }

    /// Whether the cluster returns to service, and stays there.
    pub(super) fn await_return(&mut self) -> bool {
        self.await_service(STEADY)
    }

    fn await_service(&mut self, steady: Duration) -> bool {
        let deadline = Instant::now() + RETURN_LIMIT;
        let mut in_service_since = None;
        loop {
            if self.design.is_in_service(&self.rack, &self.healthy) {
                if in_service_since.get_or_insert_with(Instant::now).elapsed() >= steady {
                    return true;
                }
            } else if Instant::now() < deadline {
                in_service_since = None;
            } else {
                return false;
            }
            self.wait(STATUS_POLL);
        }
    }

    pub(super) fn logs(&self) -> String {
        let command = "journalctl -q -n 60 -o short-precise -u corosync -u cmand -u cmand-prepare \
                       -u fenced -u corosync-qdevice -u sbd; journalctl -q -n 25 -u pacemaker";
        let logs = self.design.nodes().map(|id| self.rack.run(id, command).1);
        logs.collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.set_disk_frozen(false);
    }
}
