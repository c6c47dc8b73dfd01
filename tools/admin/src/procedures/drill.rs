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
use cluster_cli::Advise;
use cluster_cli::Failure;
use cluster_observe::health::Check;
use fence_device::Proof;
use fence_device::describe;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Reach;
use crate::machine::Machine;
use crate::machine::hosts;
use crate::machine::names;
use crate::plan::Plan;
use crate::report::FenceKind;
use crate::report::NodeProblem;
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

/// The method that should fence a node.
struct ExpectedMethod {
    name: String,
    steps: Vec<String>,
    /// It only cuts the node off from storage, and the node then reboots itself.
    is_fabric: bool,
}

/// The state of the drilled node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    StillRunning,
    Down,
    Rebooted,
}

/// Runs the drill.
pub fn run(session: Session<'_>, arguments: &Arguments) -> Result<Progress> {
    let (cluster, _locks) = &Cluster::lock(session, Reach::RUNNING)?;
    ensure!(
        cluster.config.fence.enabled,
        Failure::new("this cluster runs no fenced").next("test the software that fences it")
    );
    check_complete(cluster)?;
    let verification = Verification::of(cluster, false);
    let is_obstacle =
        |problem: &&NodeProblem| problem.is_error && problem.finding.check != Check::FENCE_UNPROVED;
    if let Some(problem) = verification.problems.iter().find(is_obstacle) {
        let danger = Failure::new(&problem.finding.message).on(&problem.node);
        session.refuse(danger.next("correct what `cman_tool verify` reports"))?;
    }
    let mut plan = Plan::new(session);
    let mut targets = cluster.select(&arguments.nodes)?;
    if arguments.nodes.is_empty() {
        targets.retain(|machine| {
            let row = verification.row_of(machine.id);
            row.is_none_or(|row| row.evidence != Some(Evidence::ResetProved))
        });
    }
    let home = cluster.home()?;
    if targets.iter().any(|machine| machine.id == home.id) {
        let failure = Failure::new(format!("{} cannot watch its own reset", home.name())).next(
            format!("run `cman_tool drill {}` on another node", home.name()),
        );
        ensure!(arguments.nodes.is_empty(), failure);
        plan.next = Some(failure.to_string());
        targets.retain(|machine| machine.id != home.id);
    }
    for target in &targets {
        check_target(cluster, target.name())?;
        let method = expected_method(cluster, &verification, target)?;
        for line in describe(&cluster.config, cluster.node(target)) {
            session.operator.tell(&line);
        }
        add_reset(&mut plan, cluster, target, method, arguments.wait)?;
        add_start(&mut plan, cluster, target)?;
    }
    confirm(cluster, &targets, arguments.yes)?;
    plan.apply_and_verify(cluster)
}

fn add_reset<'a>(
    plan: &mut Plan<'a>,
    cluster: &'a Cluster<'a>,
    target: &'a Machine,
    method: ExpectedMethod,
    wait_s: u32,
) -> Result<()> {
    let name = target.name();
    let record = |has_passed: bool| {
        let now_s = cluster.session.machines.time_s();
        let node = cluster.node(target);
        let proof = Proof::new(
            &cluster.config,
            node,
            method.name.clone(),
            method.steps.clone(),
            now_s,
            has_passed,
        );
        serde_json::to_vec(&proof).map(|bytes| File::private(Proof::PATH, bytes))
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
    let what = format!("record the start of the drill on {name}");
    plan.install(what, target, vec![begun]);
    let what = format!("fence {name}, and wait for its new boot");
    plan.change(what, move || {
        reset(&cluster.refresh()?, name, &method, wait_s)
    });
    plan.note_reset(target);
    plan.install(format!("record the proof on {name}"), target, vec![passed]);
    Ok(())
}

fn add_start<'a>(plan: &mut Plan<'a>, cluster: &'a Cluster<'a>, target: &Machine) -> Result<()> {
    if !cluster.has_corosync() {
        plan.start(cluster, &[target]);
        return Ok(());
    }
    let home = cluster.home()?;
    let request = Request::Wait {
        members: vec![target.id],
        fencing: vec![target.id],
        limit_s: None,
    };
    let advice = format!("start the cluster on {}", target.name());
    plan.gate(move || cluster.session.call(&home.host, &request).advise(advice));
    Ok(())
}

fn confirm(cluster: &Cluster<'_>, targets: &[&Machine], is_confirmed: bool) -> Result<()> {
    let session = cluster.session;
    if targets.is_empty() {
        return Ok(());
    }
    if cluster.has_corosync() {
        let danger = Failure::new("Pacemaker may run resources there");
        session.refuse(danger.next("put the nodes into standby first"))?;
    }
    let cost = format!(
        "this resets {} without a shutdown. A wrongly wired device resets another machine instead, \
         possibly this one. Run the drill before there is data",
        names(targets)
    );
    session.require_consent(&cost, is_confirmed)
}

fn expected_method(
    cluster: &Cluster<'_>,
    verification: &Verification,
    target: &Machine,
) -> Result<ExpectedMethod> {
    let name = target.name();
    let row = verification
        .row_of(target.id)
        .with_context(|| format!("{name} could not be checked"))?;
    let is_fabric = row.fence_kind == Some(FenceKind::Fabric);
    ensure!(
        !is_fabric || cluster.config.storage.self_reboot,
        "the fencing of {name} leaves it running, so a drill cannot see its effect"
    );
    let Some(method) = row.method.clone() else {
        bail!("if {name} fails, {}", row.effect);
    };
    Ok(ExpectedMethod {
        name: method,
        steps: row.steps.clone(),
        is_fabric,
    })
}

/// Fails unless all nodes are members. A device could hit a missing one unnoticed.
fn check_complete(cluster: &Cluster<'_>) -> Result<()> {
    let present = cluster.quorate()?.view.present();
    for machine in &cluster.machines {
        let name = machine.name();
        ensure!(
            present.contains(&machine.id),
            Failure::new(format!("{name} is not a member")).next("start it first")
        );
    }
    Ok(())
}

fn check_target(cluster: &Cluster<'_>, name: &str) -> Result<()> {
    let target = cluster.get(name)?;
    target.require_idle(cluster.session)?;
    cluster.check_group_data(target)?;
    cluster.check_change_of_members(&[target])
}

fn reset(cluster: &Cluster<'_>, name: &str, expected: &ExpectedMethod, wait_s: u32) -> Result<()> {
    check_complete(cluster)?;
    check_target(cluster, name)?;
    let session = cluster.session;
    let target = cluster.get(name)?;
    let request = Request::Fence { node: target.id };
    let fenced = session.call::<String>(&cluster.home()?.host, &request);
    // A reset of the wrong machine matters more than the error of the agent.
    let mut state = observe(cluster, target)?;
    let method = fenced.advise(format!(
        "fenced repeats its calls while `fence_tool why {name}` shows a victim; to end that, \
         reboot {name}"
    ))?;
    ensure!(
        method == expected.name,
        Failure::new(format!(
            "its method {} did not work, and {method} fenced it",
            expected.name
        ))
        .next("run `journalctl -u fenced`")
    );
    let deadline = session.machines.time_s() + u64::from(wait_s);
    if state != Target::Rebooted {
        let notice = format!("waiting up to {wait_s} s for {name} to boot");
        session.operator.tell(&notice);
    }
    while state != Target::Rebooted {
        ensure!(
            state == Target::Down || expected.is_fabric,
            Failure::new("it still runs, although its device has reported success")
                .next("correct its plug with `cman_tool config edit`")
        );
        ensure!(
            session.machines.time_s() < deadline,
            Failure::new(format!("it has not booted within {wait_s} s"))
                .next("switch it on, and repeat the drill with a longer --wait")
        );
        session.machines.pause();
        state = observe(cluster, target)?;
    }
    Ok(())
}

/// Compares the boots of all nodes with those `before`. Fails if another node has gone down.
fn observe(before: &Cluster<'_>, target: &Machine) -> Result<Target> {
    let machines = Vec::from_iter(&before.machines);
    let mut state = Target::Down;
    for (machine, now) in machines
        .iter()
        .zip(before.session.inspect(&hosts(&machines)))
    {
        let old_boot = &machine.facts()?.boot;
        let has_rebooted = now.map(|facts| facts.boot != *old_boot);
        if machine.id == target.id {
            state = match has_rebooted {
                Ok(true) => Target::Rebooted,
                Ok(false) => Target::StillRunning,
                Err(_) => Target::Down,
            };
            continue;
        }
        let symptom = match has_rebooted {
            Ok(false) => continue,
            Ok(true) => "has rebooted".to_owned(),
            Err(error) => format!("is gone ({})", Failure::of(&error).cause),
        };
        let cause = format!(
            "{} {symptom}, so the fence device of {} may be wired to it",
            machine.name(),
            target.name()
        );
        bail!(Failure::new(cause).next("correct that at once, with `cman_tool config edit`"));
    }
    Ok(state)
}
