// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool destroy`: stops and disables all nodes, and sets their files aside.

use anyhow::Result;
use anyhow::ensure;
use clap::Args;
use cluster_cli::Failure;
use cmand_quorum::Survival;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Reach;
use crate::machine::Machine;
use crate::machine::ids;
use crate::machine::names;
use crate::plan::Plan;

/// The options of `destroy`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the cluster, as a guard against the wrong terminal
    name: String,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
}

/// Destroys the cluster of this node. It changes no shared disk.
pub fn run(session: Session<'_>, arguments: &Arguments) -> Result<Progress> {
    let (cluster, _locks) = Cluster::lock(session, Reach::All)?;
    cluster.check_without_corosync()?;
    let name = &cluster.config.cluster.name;
    let home = cluster.home()?;
    ensure!(
        arguments.name == *name,
        Failure::new(format!(
            "{} is a node of the cluster {name}, and not of {}",
            home.name(),
            arguments.name
        ))
        .next("check that you are on the right machine")
    );
    cluster.check_latest()?;
    let mut targets = Vec::new();
    for machine in &cluster.machines {
        let Err(mut failure) = machine.facts() else {
            machine.require_idle(cluster.session)?;
            targets.push(machine);
            continue;
        };
        // --force is for a machine that is dead, or no longer belongs with this one.
        ensure!(!cluster.runs_cmand(machine), failure);
        failure.cause += &format!(". {} would keep its files", machine.name());
        session.refuse(failure)?;
    }
    let left_out = cluster.those(|machine| machine.facts().is_err());
    check_cannot_form(&cluster, &left_out, &targets)?;
    session.require_consent(
        &format!(
            "this stops the cluster {name} for good on {}, deletes its key and fence passwords, \
             and renames its configuration and state to *.former",
            names(&targets)
        ),
        arguments.yes,
    )?;

    let mut plan = Plan::new(session);
    plan.stop(&targets);
    plan.disable(&targets);
    // This node goes last, so that an interrupted command can be repeated here.
    targets.sort_by_key(|machine| machine.id == home.id);
    for machine in &targets {
        if machine.is(|facts| facts.file.is_some() || facts.key.is_some()) {
            plan.forget(machine);
        }
    }
    plan.result = Some(if left_out.is_empty() {
        format!("The cluster {name} is destroyed.")
    } else {
        format!(
            "The cluster {name} is removed from {}, but not from {}.",
            names(&targets),
            names(&left_out)
        )
    });
    plan.next = Some(
        "remove its file systems from /etc/fstab; /etc/cluster still has its secrets".to_owned(),
    );
    plan.apply()
}

/// Fails if the nodes that are left out could boot and become quorate. They would then fence the
/// `destroyed` ones, whatever runs there by that time.
fn check_cannot_form(
    cluster: &Cluster<'_>,
    left_out: &[&Machine],
    destroyed: &[&Machine],
) -> Result<()> {
    let all = ids(&cluster.those(|_| true));
    let survival = cluster
        .config
        .quorum_rule()
        .survival(&all, &ids(destroyed), true);
    let can_form = matches!(survival, Some(Survival::AtOnce | Survival::WithWitness));
    ensure!(
        left_out.is_empty() || !can_form,
        Failure::new(format!(
            "{} could form the cluster again, and then reset {}",
            names(left_out),
            names(destroyed)
        ))
        .next(
            "switch the missing nodes on, and repeat the command; if they are gone for good, \
             first remove them as /usr/share/doc/conclave/lost-quorum.md describes"
        )
    );
    Ok(())
}
