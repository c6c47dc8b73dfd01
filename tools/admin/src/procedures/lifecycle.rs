// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool start`, `stop` and `restart`: when they are safe. `plan::daemons` has their steps.

use anyhow::Result;
use anyhow::ensure;
use cluster_cli::Failure;
use cluster_rt::daemons::Daemon;
use cmand_config::Config;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Reach;
use crate::machine::Machine;
use crate::machine::failure;
use crate::machine::names;
use crate::plan::Plan;
use crate::request::Request;
use crate::verify::checker::Checker;
use crate::verify::files;

/// Starts these nodes, or all that can be reached.
pub fn start(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = Cluster::lock(session, Reach::of(nodes))?;
    cluster.check_without_corosync()?;
    let members = cluster.members().unwrap_or_default();
    let is_dead = |machine: &Machine| {
        machine.reported.is_none() && !cluster.runs_cmand(machine) && !members.contains(&machine.id)
    };
    let targets = cluster.select_unless(nodes, is_dead)?;
    check_start(&cluster, &targets)?;
    let mut plan = Plan::new(session);
    plan.start(&cluster, &targets);
    plan.result = Some(format!("The daemons run on {}.", names(&targets)));
    plan.apply()
}

/// Stops these nodes, or all.
pub fn stop(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = Cluster::lock(session, Reach::of(nodes))?;
    cluster.check_without_corosync()?;
    let targets = cluster.select(nodes)?;
    cluster.check_latest()?;
    check_stop(&cluster, &targets)?;
    cluster.check_quorum_without(&targets)?;
    check_last_stop(&cluster, &targets)?;
    let mut plan = Plan::new(session);
    plan.stop(&targets);
    plan.result = Some(format!("The daemons have stopped on {}.", names(&targets)));
    plan.apply()
}

/// Restarts these nodes or all, one at a time, until one is not ready for that.
pub fn restart(session: Session<'_>, nodes: &[String]) -> Result<Progress> {
    let (cluster, _locks) = &Cluster::lock(session, Reach::of(nodes))?;
    cluster.check_without_corosync()?;
    let mut targets = cluster.select(nodes)?;
    let mut plan = Plan::new(session);
    plan.result = Some(format!(
        "The daemons have restarted on {}.",
        names(&targets)
    ));
    // An interrupted run has left a node partly stopped, which goes first.
    targets.sort_by_key(|machine| {
        [Daemon::Cmand, Daemon::Fenced].map(|daemon| machine.is(|facts| facts.runs(daemon)))
    });
    for machine in targets {
        if machine.cmand().is_none() {
            check_start(cluster, &[machine])?;
        } else {
            plan.check(|| check_restart(&cluster.refresh()?, machine.name()));
        }
        plan.stop(&[machine]);
        plan.start(cluster, &[machine]);
        plan.mount(machine);
    }
    plan.apply()
}

fn check_start(cluster: &Cluster<'_>, targets: &[&Machine]) -> Result<()> {
    cluster.check_latest()?;
    for machine in targets {
        let name = machine.name();
        let facts = machine.facts()?;
        let repair = format!("run `cman_tool node add {name}`");
        ensure!(
            facts.file.is_some(),
            Failure::new(format!("{name} has no configuration")).next(&repair)
        );
        // A node adopts the cluster's later file, but only if it can reach the others.
        let port = cluster.config.cluster.port;
        ensure!(
            facts.config().is_none_or(|own| own.cluster.port == port),
            Failure::new(format!("{name} has another port than {port}")).next(&repair)
        );
        // A restored file from before the other nodes were added could form a second cluster.
        let lists_only_itself = facts.config().is_some_and(|own| own.nodes.len() == 1);
        ensure!(
            !lists_only_itself || cluster.machines.len() == 1,
            Failure::new(format!("the configuration of {name} has no other node")).next(repair)
        );
    }
    let mut joining = targets.to_vec();
    joining.retain(|machine| machine.cmand().is_none());
    cluster.check_change_of_members(&joining)?;
    cluster.check_startup_fencing(targets, None)
}

/// Checks that these nodes can leave cleanly, and could come back with their files.
fn check_stop(cluster: &Cluster<'_>, targets: &[&Machine]) -> Result<()> {
    for machine in targets {
        machine.require_idle(cluster.session)?;
    }
    let mut leaving = targets.to_vec();
    leaving.retain(|machine| machine.cmand().is_some());
    cluster.check_change_of_members(&leaving)?;
    let next_config = config_after_stop(cluster, targets);
    for machine in leaving {
        for obstacle in files::obstacles_to_return(cluster, machine, &next_config)? {
            let mut danger = failure(&obstacle);
            danger.cause = format!("{} could not come back: {}", machine.name(), danger.cause);
            cluster.session.refuse(danger)?;
        }
    }
    Ok(())
}

/// The configuration that these nodes must have to come back. If all nodes stop, and have the same
/// file, that is the one.
fn config_after_stop(cluster: &Cluster<'_>, targets: &[&Machine]) -> Config {
    let stored = |machine: &Machine| machine.facts().ok()?.file.clone();
    let first = stored(&cluster.machines[0]);
    let is_common = cluster.machines.iter().all(|other| stored(other) == first);
    let all_stop = targets.len() == cluster.machines.len();
    let common = first.filter(|_| is_common && all_stop);
    let common = common.and_then(|text| cmand_config::parse(&text).ok());
    common.unwrap_or_else(|| cluster.config.clone())
}

/// Asks before the last members stop while other nodes are dead. A start needs all nodes.
fn check_last_stop(cluster: &Cluster<'_>, targets: &[&Machine]) -> Result<()> {
    let dead = cluster.those(|machine| machine.reported.is_none() && cluster.is_down(machine));
    if dead.is_empty() || cluster.quorate().is_err() || !cluster.ends_without(targets) {
        return Ok(());
    }
    cluster.session.question(&format!(
        "the cluster cannot start again by itself without {0}. `cman_tool start --force` would \
         have to fence {0} first",
        names(&dead)
    ))
}

fn check_restart(cluster: &Cluster<'_>, name: &str) -> Result<()> {
    let machine = cluster.get(name)?;
    check_stop(cluster, &[machine])?;
    cluster.check_group_data(machine)?;
    let is_last_member = cluster.machines.len() > 1 && cluster.ends_without(&[machine]);
    if is_last_member || cluster.needs_votes_of(&[machine]) {
        let danger = Failure::new(format!("the cluster would lose quorum without {name}"));
        let next = "bring the missing nodes back first; `cman_tool status` names them";
        cluster.session.refuse(danger.next(next))?;
    }
    let mut checker = Checker::new(cluster);
    let text = machine.facts()?.file.clone().unwrap_or_default();
    checker.ask(machine, &Request::CheckStart { text });
    checker.require(Failure::new(format!("{name} was not restarted")))?;
    cluster.check_startup_fencing(&[machine], Some(machine.id))
}
