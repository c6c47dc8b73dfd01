// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool start`, `stop` and `restart`: the order of the daemons on all nodes.
//!
//! cmand starts first, on all nodes. fenced starts only when they are members, because it resets
//! the missing ones. A stop goes the other way, and only for nodes without lockspaces.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_rt::daemons::Daemon;
use cmand_config::Config;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::cluster::names;
use crate::facts::Facts;
use crate::live::check_idle;
use crate::plan::Plan;
use crate::request::Request;
use crate::verify::survey::Survey;

/// The daemons that need cmand, in the order in which they start.
const CLIENTS: [Daemon; 3] = [Daemon::Fenced, Daemon::DlmControld, Daemon::Groupd];

/// Starts these nodes, or all that can be reached.
pub fn start(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = Cluster::lock(session)?;
    cluster.check_without_corosync()?;
    let is_member = |machine: &Machine| {
        cluster
            .members()
            .is_ok_and(|all| all.iter().any(|it| it.0 == machine.id))
    };
    let targets = cluster.select_unless(nodes, |it| {
        it.reported.is_none() && !cluster.hears(it) && !is_member(it)
    })?;
    check_start(&cluster, &targets)?;
    let mut plan = Plan::new(session);
    plan.start(&cluster, &targets, false);
    plan.apply()
}

/// Stops these nodes, or all.
pub fn stop(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = Cluster::lock(session)?;
    cluster.check_without_corosync()?;
    let targets = cluster.select(nodes)?;
    cluster.check_latest()?;
    cluster.check_stop(&targets)?;
    let mut plan = Plan::new(session);
    plan.stop_clients(&targets);
    plan.stop_cmand(&targets);
    plan.apply()
}

/// Restarts these nodes or all, one at a time, until one is not ready for that.
pub fn restart(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = &Cluster::lock(session)?;
    cluster.check_without_corosync()?;
    let (mut targets, mut plan) = (cluster.select(nodes)?, Plan::new(session));
    // An interrupted run has left a node partly stopped, which goes first.
    targets.sort_by_key(|it| {
        it.facts()
            .ok()
            .map(|it| (it.runs(Daemon::Cmand), it.runs(Daemon::Fenced)))
    });
    for machine in targets {
        if machine.cmand().is_none() {
            check_start(cluster, &[machine])?;
        } else {
            plan.check(|| check_restart(&cluster.refresh()?, machine.name()));
            plan.stop_clients(&[machine]);
            plan.stop_cmand(&[machine]);
        }
        plan.start(cluster, &[machine], true);
    }
    plan.apply()
}

fn check_start(cluster: &Cluster<'_>, targets: &[&Machine]) -> Result<()> {
    cluster.check_latest()?;
    for machine in targets {
        let (name, facts) = (machine.name(), machine.facts()?);
        ensure!(
            facts.file.is_some(),
            "{name} has no configuration; run `cman_tool node add {name}`"
        );
        // A restored file from before the other nodes were added could found a second cluster.
        let is_stale =
            facts.config().is_some_and(|it| it.nodes.len() == 1) && cluster.machines.len() > 1;
        ensure!(
            !is_stale,
            "the configuration of {name} has no other node; run `cman_tool node add {name}`"
        );
    }
    cluster.check_window(&Vec::from_iter(
        targets.iter().copied().filter(|it| it.cmand().is_none()),
    ))?;
    cluster.check_startup_fencing(targets, None)
}

fn check_restart(cluster: &Cluster<'_>, name: &str) -> Result<()> {
    let machine = cluster.get(name)?;
    check_idle(machine)?;
    cluster.check_group_data(machine)?;
    cluster.check_window(&[machine])?;
    let has_others = cluster
        .quorate()
        .is_ok_and(|(_, it)| it.present().iter().any(|it| it.0 != machine.id));
    if cluster.needs_votes_of(&[machine]) || !has_others && cluster.machines.len() > 1 {
        cluster.session.refuse(&format!(
            "the other nodes would lose quorum without {name}; start any missing ones"
        ))?;
    }
    let mut survey = Survey::new(cluster);
    survey.check_restart(machine)?;
    survey.require(&format!("{name} was not restarted"))?;
    cluster.check_startup_fencing(&[machine], Some(machine.id))
}

/// Whether a node of this cluster should run a daemon.
fn needs(config: &Config, facts: &Facts, daemon: Daemon) -> bool {
    match daemon {
        Daemon::Cmand => true,
        Daemon::Fenced => config.fence.enabled,
        Daemon::DlmControld => {
            config.fence.enabled && facts.has(daemon) && facts.is_in_tree.is_some()
        }
        Daemon::Groupd => facts.is_enabled(daemon) || facts.runs(daemon),
        Daemon::FencedWatchdog => config.watchdog.is_some(),
    }
}

impl<'a> Plan<'a> {
    /// Runs `systemctl VERB` for a daemon on those machines for which it is due.
    fn control(
        &mut self,
        verb: &str,
        daemon: Daemon,
        machines: &[&Machine],
        is_due: impl Fn(&Facts) -> bool,
    ) {
        let mut machines = machines.to_vec();
        machines.retain(|it| it.facts().is_ok_and(&is_due));
        if !machines.is_empty() {
            let request = Request::Units {
                verb: verb.to_owned(),
                units: vec![daemon.name().to_owned()],
            };
            self.send(
                format!("{verb} {} on {}", daemon.name(), names(&machines)),
                &machines,
                request,
            );
        }
    }

    /// Starts the daemons that are not running; all of them if earlier steps `have_stopped` them.
    pub(super) fn start(
        &mut self,
        cluster: &Cluster<'a>,
        targets: &[&Machine],
        have_stopped: bool,
    ) {
        let Some(first) = targets.first() else { return };
        let is_due = |it: &Facts, daemon: Daemon| {
            needs(&cluster.config, it, daemon) && (have_stopped || !it.runs(daemon))
        };
        let ids = Vec::from_iter(targets.iter().map(|it| it.id));
        // A new fence domain would reset a running node that has not joined yet.
        let waiting = cluster.machines.iter().filter(|it| cluster.hears(it));
        let members = Vec::from_iter(waiting.map(|it| it.id).chain(ids.clone()));
        // The operator looks at this node next.
        let observer = cluster
            .home()
            .ok()
            .filter(|it| members.contains(&it.id))
            .unwrap_or(first);
        let wait = |fencing: Vec<u32>| {
            let (session, host, members) =
                (cluster.session, observer.host.clone(), members.clone());
            move || session.call::<()>(&host, &Request::Wait { members, fencing })
        };
        let held = self.hold_back_fencing(cluster, targets);
        // After `[watchdog]` was added, cmand cannot join without it at the next boot.
        let holder = Daemon::FencedWatchdog;
        self.control("enable", holder, targets, |it| {
            is_due(it, holder) && it.is_enabled(Daemon::Cmand) && !it.is_enabled(holder)
        });
        for daemon in [holder, Daemon::Cmand] {
            self.control("start", daemon, targets, |it| is_due(it, daemon));
        }
        let joined = wait(Vec::new());
        self.gate(|| joined().context("fenced was not started"));
        for daemon in CLIENTS {
            let was_held =
                |it: &Facts| it.runs(daemon) && held.iter().any(|held| held.facts() == Ok(it));
            let others = held.iter().filter(|it| !ids.contains(&it.id));
            let all = Vec::from_iter(targets.iter().chain(others).copied());
            self.control("start", daemon, &all, |it| {
                is_due(it, daemon) || was_held(it)
            });
        }
        if cluster.config.fence.enabled {
            self.gate(wait(ids));
        }
    }

    /// Stops the clients on the nodes that have booted alone, and returns those nodes. Their fenced
    /// would reset a late node as soon as the first ones give it quorum.
    fn hold_back_fencing<'c>(
        &mut self,
        cluster: &'c Cluster<'a>,
        targets: &[&Machine],
    ) -> Vec<&'c Machine> {
        if cluster.quorate().is_ok() || targets.iter().all(|it| it.cmand().is_some()) {
            return Vec::new();
        }
        let waits = |machine: &&Machine| {
            machine.cmand().is_some_and(|it| it.members.is_empty())
                && machine.facts().is_ok_and(|it| it.runs(Daemon::Fenced))
        };
        let (idle, busy): (Vec<_>, Vec<_>) = cluster
            .machines
            .iter()
            .filter(waits)
            .partition(|it| check_idle(it).is_ok());
        if !busy.is_empty() {
            let busy = names(&busy);
            let session = cluster.session;
            self.check(move || {
                session.refuse(&format!(
                    "a mount waits on {busy}, where fenced would reset a node that is late"
                ))
            });
        }
        self.stop_clients(&idle);
        idle
    }

    /// Has the daemons start at boot. Before all nodes have joined once, a reboot could fence one.
    pub(super) fn enable(&mut self, config: &Config, targets: &[&Machine]) {
        for daemon in Daemon::ALL {
            self.control("enable", daemon, targets, |it| {
                needs(config, it, daemon) && !it.is_enabled(daemon)
            });
        }
    }

    pub(super) fn disable(&mut self, target: &Machine) {
        for daemon in Daemon::ALL {
            self.control("disable", daemon, &[target], |it| it.is_enabled(daemon));
        }
    }

    pub(super) fn stop_clients(&mut self, targets: &[&Machine]) {
        for daemon in CLIENTS.into_iter().rev() {
            self.control("stop", daemon, targets, |it| it.runs(daemon));
        }
    }

    /// Stops one node at a time, so that each leave is agreed.
    pub(super) fn stop_cmand(&mut self, targets: &[&Machine]) {
        for target in targets.iter().rev() {
            self.control("stop", Daemon::Cmand, &[target], |it| {
                it.runs(Daemon::Cmand)
            });
        }
        // This can wait, whereas the last nodes' leases run out without quorum.
        self.control("stop", Daemon::FencedWatchdog, targets, |it| {
            it.runs(Daemon::FencedWatchdog)
        });
    }
}
