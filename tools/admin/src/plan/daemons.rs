// SPDX-License-Identifier: GPL-2.0-only
//! The steps that start and stop the daemons, in their order.
//!
//! cmand starts first, on all nodes. fenced starts only when they are members, because it resets
//! the missing ones. A stop goes the other way. Both end with a gate that asks the daemons.

use cluster_cli::Advise;
use cluster_cli::Failure;
use cluster_rt::daemons::Daemon;
use cmand_client::NodeId;
use cmand_config::Config;

use super::Plan;
use super::gates;
use super::gates::Expected;
use super::gates::Join;
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::machine::Machine;
use crate::machine::hosts;
use crate::machine::ids;
use crate::machine::names;
use crate::request::Request;

/// The daemons that need cmand, in the order in which they start.
const CLIENTS: [Daemon; 3] = [Daemon::Fenced, Daemon::DlmControld, Daemon::Groupd];

/// A daemon that an earlier step has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stopped {
    node: NodeId,
    daemon: Daemon,
}

/// Whether a node of this cluster should run a daemon.
fn needs(config: &Config, facts: &Facts, daemon: Daemon) -> bool {
    let is_in_use =
        facts.is_enabled(daemon) || facts.is_started(daemon) || facts.has_crashed(daemon);
    match daemon {
        Daemon::Cmand => true,
        Daemon::Fenced => config.fence.enabled,
        Daemon::DlmControld => {
            let can_run = facts.has(daemon) && facts.is_in_tree.is_some();
            config.fence.enabled && (is_in_use || can_run)
        }
        Daemon::Groupd => is_in_use,
        Daemon::FencedWatchdog => config.watchdog.is_some(),
    }
}

fn those<'m>(machines: &[&'m Machine], condition: impl Fn(&Facts) -> bool) -> Vec<&'m Machine> {
    let machines = machines.iter().copied();
    machines.filter(|machine| machine.is(&condition)).collect()
}

impl<'a> Plan<'a> {
    /// Runs `systemctl VERB` for a daemon on these machines, if there are any.
    fn control(&mut self, verb: &str, daemon: Daemon, machines: &[&Machine]) {
        if machines.is_empty() {
            return;
        }
        let request = Request::Units {
            verb: verb.to_owned(),
            units: vec![daemon.name().to_owned()],
        };
        let what = format!("{verb} {} on {}", daemon.name(), names(machines));
        self.send(what, machines, request);
    }

    /// Mounts the cluster file systems of a node's `/etc/fstab`, which systemd may not have read.
    pub(crate) fn mount(&mut self, machine: &Machine) {
        let points = machine.facts().map_or(&[][..], |facts| &facts.mount_points);
        if points.is_empty() {
            return;
        }
        let what = format!("mount {} on {}", points.join(", "), machine.name());
        let (session, host, points) = (self.session, machine.host.clone(), points.to_vec());
        self.change(cluster_cli::one_line(&what), move || {
            let run = |verb: &str, units| {
                let verb = verb.to_owned();
                session.call(&host, &Request::Units { verb, units })
            };
            run("daemon-reload", Vec::new()).and_then(|()| run("start", points))
        });
    }

    fn has_stopped(&self, machine: &Machine, daemon: Daemon) -> bool {
        let node = machine.id;
        self.stopped.contains(&Stopped { node, daemon })
    }

    /// Records that an earlier step resets a machine.
    pub(crate) fn note_reset(&mut self, machine: &Machine) {
        let node = machine.id;
        self.stopped
            .extend(Daemon::ALL.map(|daemon| Stopped { node, daemon }));
    }

    /// Starts the daemons that these nodes need and do not run.
    pub(crate) fn start(&mut self, cluster: &Cluster<'a>, targets: &[&Machine]) {
        if targets.is_empty() {
            return;
        }
        let session = self.session;
        let config = &cluster.config;
        let mut with_held_back = self.hold_back_fencing(cluster, targets);
        with_held_back.extend(targets);
        with_held_back.sort_by_key(|machine| machine.id);
        with_held_back.dedup_by_key(|machine| machine.id);
        // After `[watchdog]` was added, cmand cannot join without it at the next boot.
        let holder = Daemon::FencedWatchdog;
        let lack_holder = those(targets, |facts| {
            needs(config, facts, holder)
                && facts.is_enabled(Daemon::Cmand)
                && !facts.is_enabled(holder)
        });
        self.control("enable", holder, &lack_holder);
        self.start_daemon(config, holder, targets);
        self.start_daemon(config, Daemon::Cmand, targets);

        let mut clients = &CLIENTS[..];
        if let Some((survivor, peer)) = cluster.lone_of_two(targets).filter(|_| session.force) {
            self.start_daemon(config, Daemon::Fenced, &with_held_back);
            clients = &CLIENTS[1..];
            self.start_without(survivor, peer);
        }
        let join = Join::new(cluster, targets);
        self.gate({
            let join = join.clone();
            move || join.wait(session, Vec::new())
        });
        for daemon in clients {
            self.start_daemon(config, *daemon, &with_held_back);
        }
        if config.fence.enabled {
            let fencing = ids(targets);
            self.gate(move || join.wait(session, fencing));
        }

        let expected = Vec::from_iter(targets.iter().map(|machine| {
            let is_needed = |daemon: &Daemon| machine.is(|facts| needs(config, facts, *daemon));
            Expected {
                host: machine.host.clone(),
                daemons: Daemon::ALL.into_iter().filter(is_needed).collect(),
            }
        }));
        self.gate(move || gates::check_running(session, &expected));
        self.started.extend(ids(targets));
    }

    /// Starts a daemon on the targets that lack it.
    fn start_daemon(&mut self, config: &Config, daemon: Daemon, targets: &[&Machine]) {
        let mut machines = those(targets, |facts| needs(config, facts, daemon));
        machines.retain(|machine| {
            self.has_stopped(machine, daemon) || !machine.is(|facts| facts.runs(daemon))
        });
        self.control("start", daemon, &machines);
    }

    /// One of two nodes becomes quorate only by fencing the other, so its fenced must run first.
    fn start_without(&mut self, survivor: &Machine, peer: &Machine) {
        let machines = self.session.machines;
        let host = survivor.host.clone();
        let request = Request::StartWithout { peer: peer.id };
        let advice = format!(
            "power {0} off yourself, run `fence_tool ack {0}` on {1}, and repeat the command",
            peer.name(),
            survivor.name()
        );
        self.change(format!("fence {}", peer.name()), move || {
            let reply = machines.call(&host, &request);
            reply.map(drop).on_node(&host.name).advise(advice)
        });
    }

    /// Stops the clients on the nodes that have booted alone, and returns those nodes. Their fenced
    /// would reset a late node as soon as the first ones give it quorum.
    fn hold_back_fencing<'c>(
        &mut self,
        cluster: &'c Cluster<'a>,
        targets: &[&Machine],
    ) -> Vec<&'c Machine> {
        let starts_no_cmand = targets.iter().all(|machine| machine.cmand().is_some());
        if cluster.quorate().is_ok() || starts_no_cmand {
            return Vec::new();
        }
        let waiting = cluster.those(|machine| {
            let has_no_view = machine.cmand().is_some_and(|view| view.members.is_empty());
            has_no_view && machine.is(|facts| facts.is_started(Daemon::Fenced))
        });
        let (idle, busy): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|machine| machine.require_idle(cluster.session).is_ok());
        if !busy.is_empty() {
            let session = self.session;
            let danger = Failure::new(format!(
                "a mount waits on {}, where fenced would reset a node that is late",
                names(&busy)
            ));
            self.check(move || session.refuse(danger.next("cancel that mount")));
        }
        self.stop_clients(&idle);
        idle
    }

    /// Has the daemons start at boot. Before all nodes have joined once, a reboot could fence one.
    pub(crate) fn enable(&mut self, config: &Config, targets: &[&Machine]) {
        for daemon in Daemon::ALL {
            let machines = those(targets, |facts| {
                needs(config, facts, daemon) && !facts.is_enabled(daemon)
            });
            self.control("enable", daemon, &machines);
        }
    }

    pub(crate) fn disable(&mut self, targets: &[&Machine]) {
        for daemon in Daemon::ALL {
            let machines = those(targets, |facts| facts.is_enabled(daemon));
            self.control("disable", daemon, &machines);
        }
    }

    /// Stops all daemons of these nodes.
    pub(crate) fn stop(&mut self, targets: &[&Machine]) {
        self.stop_clients(targets);
        self.stop_cmand(targets);
    }

    pub(crate) fn stop_clients(&mut self, targets: &[&Machine]) {
        let before = self.steps.len();
        for daemon in CLIENTS.into_iter().rev() {
            self.stop_daemon(daemon, targets);
        }
        if self.steps.len() > before {
            self.check_stopped(targets, &CLIENTS);
        }
    }

    /// Stops one node at a time, so that each leave is agreed.
    pub(crate) fn stop_cmand(&mut self, targets: &[&Machine]) {
        let before = self.steps.len();
        for target in targets.iter().rev() {
            self.stop_daemon(Daemon::Cmand, &[target]);
        }
        // This can wait, whereas the last nodes' leases run out without quorum.
        self.stop_daemon(Daemon::FencedWatchdog, targets);
        if self.steps.len() > before {
            self.check_stopped(targets, &Daemon::ALL);
        }
    }

    fn stop_daemon(&mut self, daemon: Daemon, targets: &[&Machine]) {
        let machines = those(targets, |facts| facts.is_started(daemon));
        self.control("stop", daemon, &machines);
        let stopped = ids(&machines).into_iter();
        self.stopped
            .extend(stopped.map(|node| Stopped { node, daemon }));
    }

    fn check_stopped(&mut self, targets: &[&Machine], daemons: &'static [Daemon]) {
        let session = self.session;
        let hosts = hosts(targets);
        self.gate(move || gates::check_stopped(session, &hosts, daemons));
    }
}
