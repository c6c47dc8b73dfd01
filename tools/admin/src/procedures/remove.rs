// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool node remove`: stops a node, removes it, and sets its files aside.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_observe::health::Check;
use cmand_client::NodeId;
use cmand_config::Edit;

use super::add::with_nodes;
use crate::Host;
use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::facts::Facts;
use crate::identity::check_host_name;
use crate::live::check_idle;
use crate::plan::Plan;
use crate::request::Request;
use crate::verify::survey::Survey;

/// Removes the node with this name.
pub fn run(session: Session<'_>, name: &str) -> Result<Progress> {
    let (cluster, _locks) = &Cluster::lock_even_if_removed(session)?;
    cluster.check_without_corosync()?;
    let Some(machine) = cluster.find(name)? else {
        return clean_up(cluster, name);
    };
    cluster.home()?;
    let (id, mut members) = (NodeId(machine.id), cluster.members()?);
    let is_member = members.contains(&id);
    members.retain(|it| *it != id);
    let staying = cluster
        .machines
        .iter()
        .find(|it| members.contains(&NodeId(it.id)) && it.cmand().is_some());
    let staying = staying.with_context(|| format!("no member but {name} is running"))?;
    // One of two nodes must give up its vote while both can agree to that.
    let drops_votes = is_member && cluster.config.quorum_rule().voters().count() == 2;
    ensure!(
        !drops_votes || cluster.config.quorum.witness.is_none(),
        "run `cman_tool witness remove` first, and set two_node with `cman_tool config edit`"
    );
    let text = without_node(cluster, id)?;
    if !drops_votes {
        ensure!(
            !cluster.needs_votes_of(&[machine]),
            "the other nodes would lose quorum without {name}; see `cman_tool quorum what-if`"
        );
        cluster.push_request(staying, &text, &members)?;
    }
    // The members would refuse such a file too, but only after the node has stopped.
    let mut survey = Survey::new(cluster);
    survey.ask(staying, &Request::CheckStart { text });
    survey.problems.retain(|it| {
        [Check::FENCE_CONFIG, Check::UNCHECKED, Check::OTHER_WARNING].contains(&it.finding.check)
    });
    survey.require("the remaining nodes would refuse the new configuration")?;

    let mut plan = Plan::new(session);
    if is_member {
        cluster.check_window(&[machine])?;
    }
    if is_member || machine.facts().is_ok() {
        cluster.check_group_data(machine)?;
        check_idle(machine)?;
        plan.stop_clients(&[machine]);
        if drops_votes {
            plan.send(
                format!("stop counting the vote of {name}"),
                &[machine],
                Request::DropVotes,
            );
        }
        plan.stop_cmand(&[machine]);
        plan.disable(machine);
    }
    plan.change(format!("remove {name} from the configuration"), move || {
        let now = cluster.refresh()?;
        let request =
            now.push_request(now.get(staying.name())?, &without_node(&now, id)?, &members)?;
        session.call(&staying.host, &request)
    });
    match machine.facts() {
        Ok(_) => forget(&mut plan, machine),
        Err(doubt) => session.warn(&format!("the files of {name} stay as they are: {doubt}")),
    }
    plan.apply()
}

fn without_node(cluster: &Cluster<'_>, id: NodeId) -> Result<String> {
    let edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    with_nodes(edit, &cluster.config, |nodes| drop(nodes.remove(&id.0)))
}

fn forget(plan: &mut Plan<'_>, machine: &Machine) {
    plan.send(
        format!("set the configuration of {} aside", machine.name()),
        &[machine],
        Request::Forget,
    );
}

/// Sets aside the files of a machine that is no node any more, if they are this cluster's.
fn clean_up(cluster: &Cluster<'_>, name: &str) -> Result<Progress> {
    let (host, mut plan) = (
        Host {
            name: name.to_owned(),
            address: None,
        },
        Plan::new(cluster.session),
    );
    let facts: Facts = cluster
        .session
        .call(&host, &Request::Inspect)
        .with_context(|| format!("{name} is not a node"))?;
    check_host_name(name, &facts)?;
    if facts.file.is_some() {
        cluster.quorate()?;
        let ours = &cluster.config;
        let is_former = facts.config().is_some_and(|theirs| {
            let has_peer = theirs.nodes.iter().any(|it| {
                ours.node(it.id)
                    .is_some_and(|node| node.address == it.address)
            });
            has_peer
                && theirs.cluster.name == ours.cluster.name
                && theirs.cluster.config_version < ours.cluster.config_version
        });
        let has_key = facts.key.is_none() || facts.fingerprint() == cluster.identity.key;
        ensure!(
            is_former && has_key && facts.cmand.is_none(),
            "{name} is not a node, and is left as it is"
        );
        let machine = Machine {
            id: 0,
            host,
            reported: Some(facts),
            doubt: None,
        };
        plan.stop_clients(&[&machine]);
        plan.stop_cmand(&[&machine]);
        plan.disable(&machine);
        forget(&mut plan, &machine);
    }
    plan.apply()
}
