// SPDX-License-Identifier: GPL-2.0-only
//! Whether the machine that a name leads to is that node of this cluster.
//!
//! A name proves nothing: a test copy has the original's names. A running member is known by its
//! incarnation, and any machine by the cluster's key and the node's address.

use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_config::Config;
use cmand_config::Node;
use cmand_config::host_name::best_matches;

use crate::facts::Facts;
use crate::facts::Running;

/// What a command takes for its cluster.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    /// The node on which the command runs.
    pub(crate) home: String,
    /// The fingerprint of that node's key.
    pub(crate) key: Option<String>,
}

pub(crate) fn check_host_name(name: &str, facts: &Facts) -> Result<(), Finding> {
    let own = &cluster_cli::one_line(&facts.host_name);
    match best_matches(&[name], own).is_empty() {
        true => Err(foreign(
            name,
            &format!("leads to the machine {own}; a node must have its host name"),
        )),
        false => Ok(()),
    }
}

fn foreign(name: &str, predicate: &str) -> Finding {
    Check::FOREIGN_NODE
        .fails(format!("{name} {predicate}"))
        .about_node(name)
}

impl Identity {
    /// Judges a machine by its files. `KEY_MISMATCH` means that it may have missed a rotation.
    pub(crate) fn check(&self, config: &Config, node: &Node, facts: &Facts) -> Result<(), Finding> {
        let (name, key, theirs) = (&node.name, facts.fingerprint(), facts.config());
        check_host_name(name, facts)?;
        let has_key = key.is_some() && key == self.key;
        // An interrupted change of the cluster's name leaves stopped nodes with both names.
        let other = theirs
            .as_ref()
            .map(|it| &it.cluster.name)
            .filter(|it| **it != config.cluster.name);
        if let Some(other) = other.filter(|_| !has_key || facts.cmand.is_some()) {
            return Err(foreign(name, &format!("is a node of the cluster {other}")));
        }
        let is_listed = |node: &Node| {
            theirs
                .iter()
                .flat_map(|it| &it.nodes)
                .any(|it| (&it.name, it.address) == (&node.name, node.address))
        };
        if !facts.is_at(node) && !is_listed(node) {
            return Err(foreign(
                name,
                &format!("leads to a machine without the address {}", node.address),
            ));
        }
        if has_key || key.is_none() {
            return Ok(());
        }
        if theirs.is_some()
            && !config
                .nodes
                .iter()
                .any(|it| it.id != node.id && is_listed(it))
        {
            return Err(foreign(
                name,
                "is a node of another cluster with the same name",
            ));
        }
        let text = format!(
            "{name} has another key than {}; if one of them has missed a rotation, copy the key \
             file, or run `cman_tool node add` for it on a member",
            self.home
        );
        Err(Check::KEY_MISMATCH.fails(text).about_node(name))
    }
}

/// Judges a machine by the view of the quorate node `member`.
pub(crate) fn check_membership(
    config: &Config,
    (member, view): (u32, &Running),
    node: &Node,
    facts: &Facts,
) -> Result<(), Finding> {
    let name = &node.name;
    let shares = |id: u32| {
        facts
            .cmand
            .as_ref()
            .is_some_and(|own| match (&own.peers, &view.peers) {
                (Some(_), Some(_)) => own
                    .incarnation(id)
                    .is_some_and(|it| Some(it) == view.incarnation(id)),
                _ => own.members.contains(&id) && view.members.contains(&id),
            })
    };
    if shares(node.id) || shares(member) {
        return Ok(());
    }
    let has_name = facts
        .config()
        .is_some_and(|it| it.cluster.name == config.cluster.name);
    if has_name && facts.cmand.as_ref().is_some_and(|it| it.is_quorate) {
        let text = format!(
            "{name} is quorate in a second cluster called {}; stop one of them before they share storage",
            config.cluster.name
        );
        return Err(Check::SECOND_CLUSTER.fails(text).about_node(name));
    }
    match view.incarnation(node.id) {
        Some(_) => Err(foreign(
            name,
            "is not the running member of that name; it is a copy, or has just started or stopped",
        )),
        None => Ok(()),
    }
}
