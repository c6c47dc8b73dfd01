// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool drill`: really fences one idle node at a time, and records the proof.
//!
//! The proof is that fenced reports success, the node returns in a new boot, and all other nodes
//! keep theirs.

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cluster_observe::health::Check;
use fence_device::Proof;
use fence_device::describe;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::cluster::inspect;
use crate::cluster::names;
use crate::live::check_idle;
use crate::plan::Plan;
use crate::report::Means;
use crate::request::File;
use crate::request::Request;
use crate::verify::Verification;
use crate::verify::table::Evidence;

/// The options of `drill`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Names or ids of the nodes; the default is all other nodes without a proof
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Time that a node may take to boot
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    wait: u32,
}

/// Runs the drill.
pub fn run(session: Session<'_>, arguments: &Arguments) -> Result<Progress> {
    let (cluster, _locks) = &Cluster::lock(session)?;
    ensure!(
        cluster.config.fence.enabled,
        "this cluster runs no fenced; test the software that fences it"
    );
    check_complete(cluster)?;
    let (home, verification) = (cluster.home()?, Verification::of(cluster, false));
    if let Some(error) = verification
        .problems
        .iter()
        .find(|it| it.is_error && it.finding.check != Check::FENCE_UNPROVED)
    {
        session.refuse(&format!("`cman_tool verify` fails: {error}"))?;
    }
    let (mut targets, mut plan) = (cluster.select(&arguments.nodes)?, Plan::new(session));
    if arguments.nodes.is_empty() {
        targets.retain(|it| {
            verification
                .row_of(it.id)
                .is_none_or(|it| it.evidence != Some(Evidence::ResetProved))
        });
    }
    if targets.iter().any(|it| it.id == home.id) {
        let note = format!(
            "{0} cannot watch its own reset; run `cman_tool drill {0}` on another node",
            home.name()
        );
        ensure!(arguments.nodes.is_empty(), note);
        plan.notes.push(note);
        targets.retain(|it| it.id != home.id);
    }
    for target in &targets {
        let (name, node) = (target.name(), cluster.node(target));
        check_target(cluster, name)?;
        let (method, is_fabric) = expected_method(cluster, &verification, target)?;
        describe(&cluster.config, node)
            .iter()
            .for_each(|it| session.operator.tell(it));
        let record = |has_passed: bool| {
            let proof = Proof::new(
                &cluster.config,
                node,
                method.clone(),
                session.machines.time_s(),
                has_passed,
            );
            serde_json::to_vec(&proof).map(|it| File::private(Proof::PATH, it))
        };
        // The drill counts as failed until it has passed, because it may reset this node.
        let begun = File {
            replaces: target.facts()?.proof.clone(),
            ..record(false)?
        };
        let passed = File {
            replaces: Some(begun.content.clone()),
            ..record(true)?
        };
        plan.install(
            format!("record the start of the drill on {name}"),
            target,
            vec![begun],
        );
        plan.change(
            format!("fence {name}, and wait for its new boot"),
            move || {
                reset(
                    &cluster.refresh()?,
                    name,
                    (&method, is_fabric),
                    arguments.wait,
                )
            },
        );

        plan.install(format!("record the proof on {name}"), target, vec![passed]);
        if cluster.has_corosync() {
            let request = Request::Wait {
                members: vec![target.id],
                fencing: vec![target.id],
            };
            plan.gate(move || {
                session
                    .call(&home.host, &request)
                    .context("start the cluster on that node")
            });
        } else {
            plan.start(cluster, &[target], true);
        }
    }
    confirm(cluster, &targets, arguments.yes)?;
    plan.apply_and_verify(cluster)
}

fn confirm(cluster: &Cluster<'_>, targets: &[&Machine], is_confirmed: bool) -> Result<()> {
    let session = cluster.session;
    if targets.is_empty() {
        return Ok(());
    }
    if cluster.has_corosync() {
        session.refuse("Pacemaker may run resources there; put the nodes into standby first")?;
    }
    session.warn(&format!(
        "this resets {} without a shutdown. A wrongly wired device resets another machine instead, \
         possibly this one. Run the drill before there is data",
        names(targets)
    ));
    ensure!(
        session.dry_run || is_confirmed || session.operator.confirm() == Some(true),
        "nothing was fenced; confirm on a terminal, or with --yes"
    );
    Ok(())
}

/// The method that should fence a node, and whether it only cuts the node off.
fn expected_method(
    cluster: &Cluster<'_>,
    verification: &Verification,
    target: &Machine,
) -> Result<(String, bool)> {
    let name = target.name();
    let row = verification
        .row_of(target.id)
        .with_context(|| format!("{name} could not be checked"))?;
    ensure!(
        row.means != Some(Means::Fabric) || cluster.config.storage.self_reboot,
        "the fencing of {name} leaves it running, so a drill cannot see its effect"
    );
    let method = row
        .method
        .clone()
        .with_context(|| format!("if {name} fails, {}", row.effect))?;
    Ok((method, row.means == Some(Means::Fabric)))
}

/// Fails unless all nodes are members. A device could hit a missing one unnoticed.
fn check_complete(cluster: &Cluster<'_>) -> Result<()> {
    let present = cluster.quorate()?.1.present();
    for machine in &cluster.machines {
        machine.check_version()?;
        ensure!(
            present.iter().any(|it| it.0 == machine.id),
            "{} is not a member; start it first",
            machine.name()
        );
    }
    Ok(())
}

fn check_target(cluster: &Cluster<'_>, name: &str) -> Result<()> {
    let target = cluster.get(name)?;
    check_idle(target)?;
    cluster.check_group_data(target)?;
    cluster.check_window(&[target])
}

fn reset(
    cluster: &Cluster<'_>,
    name: &str,
    (expected, is_fabric): (&str, bool),
    wait_s: u32,
) -> Result<()> {
    check_complete(cluster)?;
    check_target(cluster, name)?;
    let (session, target) = (cluster.session, cluster.get(name)?);
    let fenced = session.call::<String>(&cluster.home()?.host, &Request::Fence { node: target.id });
    let mut is_back = has_returned(cluster, target)?;
    let method = fenced.with_context(|| {
        format!(
            "fenced repeats its calls while `fence_tool why {name}` shows a victim; to end that, \
             reboot {name}"
        )
    })?;
    ensure!(
        method == expected,
        "its method {expected} did not work, and {method} fenced it; see the log of fenced"
    );
    let deadline = session.machines.time_s() + u64::from(wait_s);
    while is_back != Some(true) {
        ensure!(
            is_back.is_none() || is_fabric,
            "it still runs, although its device has reported success"
        );
        ensure!(
            session.machines.time_s() < deadline,
            "it has not booted within {wait_s} s; switch it on, or raise --wait"
        );
        session.machines.pause();
        is_back = has_returned(cluster, target)?;
    }
    Ok(())
}

/// Whether the target has a new boot; `None` if it is down. Fails if another node has gone down.
fn has_returned(before: &Cluster<'_>, target: &Machine) -> Result<Option<bool>> {
    let (hosts, mut is_back) = (
        Vec::from_iter(before.machines.iter().map(|it| it.host.clone())),
        None,
    );
    for (machine, now) in before.machines.iter().zip(inspect(before.session, &hosts)) {
        let boot = &machine.facts()?.boot;
        let symptom = match now.map(|it| it.boot != *boot) {
            is_new if machine.id == target.id => {
                is_back = is_new.ok();
                continue;
            }
            Ok(false) => continue,
            Ok(true) => "has rebooted".to_owned(),
            Err(error) => format!("is gone ({error:#})"),
        };
        bail!(
            "{} {symptom}, so the fence device of {} may be wired to it; correct that at once",
            machine.name(),
            target.name()
        );
    }
    Ok(is_back)
}
