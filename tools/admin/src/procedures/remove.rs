// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool node remove`: stops a node, removes it, and sets its files aside.

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_cli::Failure;
use cluster_observe::health::Check;
use cmand_client::NodeId;
use cmand_config::Edit;

use super::add::check_is_ours;
use super::add::with_nodes;
use crate::Host;
use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Reach;
use crate::identity::check_host_name;
use crate::machine::Machine;
use crate::plan::Plan;
use crate::request::Request;
use crate::verify::checker::Checker;

/// Removes the node with this name.
pub fn run(session: Session<'_>, name: &str) -> Result<Progress> {
    let named = [name.to_owned()];
    let (cluster, _locks) = &Cluster::lock_even_if_removed(session, Reach::RunningAnd(&named))?;
    cluster.check_without_corosync()?;
    let Some(machine) = cluster.find(name)? else {
        return clean_up(cluster, name);
    };
    cluster.home()?;
    let id = machine.id;
    let mut members = cluster.members()?;
    let is_member = members.contains(&id);
    members.retain(|member| *member != id);
    let stays = |other: &&Machine| members.contains(&other.id) && other.cmand().is_some();
    let Some(staying) = cluster.machines.iter().find(stays) else {
        let next = "start another node, or end the cluster with `cman_tool destroy`";
        bail!(Failure::new(format!("no member but {name} is running")).next(next));
    };
    // One of two nodes must give up its vote while both can agree to that.
    let drops_votes = is_member && cluster.config.quorum_rule().voters().count() == 2;
    ensure!(
        !drops_votes || cluster.config.quorum.witness.is_none(),
        Failure::new("a single node cannot have a witness").next(
            "run `cman_tool witness remove` first, and set two_node with `cman_tool config edit`"
        )
    );
    let text = without_node(cluster, id)?;
    if !drops_votes {
        ensure!(
            !cluster.needs_votes_of(&[machine]),
            Failure::new(format!("the other nodes would lose quorum without {name}"))
                .next("see `cman_tool quorum what-if`")
        );
        cluster.push_request(staying, &text, &members)?;
    }
    check_remaining(cluster, staying, text)?;

    let mut plan = Plan::new(session);
    if is_member {
        cluster.check_change_of_members(&[machine])?;
    }
    if is_member || machine.facts().is_ok() {
        cluster.check_group_data(machine)?;
        machine.require_idle(cluster.session)?;
        plan.stop_clients(&[machine]);
        if drops_votes {
            let what = format!("stop counting the vote of {name}");
            plan.send(what, &[machine], Request::DropVotes);
        }
        plan.stop_cmand(&[machine]);
        plan.disable(&[machine]);
    }
    let what = format!("remove {name} from the configuration");
    plan.push(what, staying, move || {
        let now = cluster.refresh()?;
        now.push_request(now.get(staying.name())?, &without_node(&now, id)?, &members)
    });
    match machine.facts() {
        Ok(_) => plan.forget(machine),
        Err(failure) => {
            let cause = failure.cause;
            session.warn(&format!("the files of {name} stay as they are: {cause}"));
            plan.next = Some(format!(
                "if {name} ever boots again, run `cman_tool node remove {name}` to clean it up"
            ));
        }
    }
    plan.result = Some(format!("{name} is removed."));
    plan.apply()
}

fn without_node(cluster: &Cluster<'_>, id: NodeId) -> Result<String> {
    let edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    with_nodes(edit, &cluster.config, |nodes| drop(nodes.remove(&id.0)))
}

/// The members would refuse a wrong file too, but only after the node has stopped.
fn check_remaining(cluster: &Cluster<'_>, staying: &Machine, text: String) -> Result<()> {
    let mut checker = Checker::new(cluster);
    checker.ask(staying, &Request::CheckStart { text });
    // A check that only the other release knows counts as the last of these.
    let refusing = [Check::FENCE_CONFIG, Check::UNCHECKED, Check::OTHER_WARNING];
    checker
        .problems
        .retain(|problem| refusing.contains(&problem.finding.check));
    checker.require(Failure::new(
        "the remaining nodes would refuse the new configuration",
    ))
}

/// Stops a machine that is no longer a node, and sets its files aside if they are this cluster's.
fn clean_up(cluster: &Cluster<'_>, name: &str) -> Result<Progress> {
    let session = cluster.session;
    let host = Host {
        name: name.to_owned(),
        address: None,
    };
    let facts = session
        .inspect_one(&host)
        .with_context(|| format!("{name} is not a node"))?;
    check_host_name(name, &facts)?;
    let mut plan = Plan::new(session);
    if facts.file.is_none() {
        return plan.apply();
    }
    cluster.quorate()?;
    check_is_ours(cluster, name, &facts)
        .with_context(|| format!("{name} is not a node, and is left as it is"))?;
    let machine = Machine {
        id: NodeId(0),
        host,
        reported: Some(facts),
        rejection: None,
    };
    machine.require_idle(cluster.session)?;
    plan.stop(&[&machine]);
    plan.disable(&[&machine]);
    plan.forget(&machine);
    plan.result = Some(format!("{name} was no longer a node, and is cleaned up."));
    plan.apply()
}
