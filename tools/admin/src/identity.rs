// SPDX-License-Identifier: GPL-2.0-only
//! Whether the machine that a name leads to is that node of this cluster.
//!
//! A name proves nothing: a test copy has the original's names. A running member is known by its
//! incarnation, and any machine by the cluster's key and the node's address.

use cluster_cli::Failure;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;
use cmand_config::host_name::best_matches;

use crate::facts::Facts;
use crate::facts::Running;
use crate::machine::failure;

/// What a command takes for its cluster.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    /// The node on which the command runs.
    pub(crate) home: String,
    /// The fingerprint of that node's key.
    pub(crate) key: Option<String>,
}

/// Fails unless a machine has this host name.
pub(crate) fn check_host_name(name: &str, facts: &Facts) -> Result<(), Failure> {
    match wrong_host_name(name, facts) {
        Some(finding) => Err(failure(&finding)),
        None => Ok(()),
    }
}

fn wrong_host_name(name: &str, facts: &Facts) -> Option<Finding> {
    let own = cluster_cli::one_line(&facts.host_name);
    if !best_matches(&[name], &own).is_empty() {
        return None;
    }
    let finding = foreign(name, &format!("leads to the machine {own}"));
    Some(finding.with_remedy("give each node the name that is its host name"))
}

fn foreign(name: &str, predicate: &str) -> Finding {
    Check::FOREIGN_NODE
        .fails(format!("{name} {predicate}"))
        .about_node(name)
}

impl Identity {
    /// Whether a machine has this cluster's key.
    pub(crate) fn is_key_of(&self, facts: &Facts) -> bool {
        self.key.is_some() && facts.fingerprint() == self.key
    }

    /// Why a machine is not this node, by its files. `KEY_MISMATCH` means that it may have missed
    /// a rotation.
    pub(crate) fn rejection(&self, config: &Config, node: &Node, facts: &Facts) -> Option<Finding> {
        let name = &node.name;
        if let Some(finding) = wrong_host_name(name, facts) {
            return Some(finding);
        }
        let theirs = facts.config();
        let has_key = self.is_key_of(facts);
        // An interrupted change of the cluster's name leaves stopped nodes with both names.
        let may_be_renamed = has_key && facts.cmand.is_none();
        if let Some(cluster) = theirs.as_ref().map(|theirs| &theirs.cluster.name)
            && *cluster != config.cluster.name
            && !may_be_renamed
        {
            return Some(foreign(
                name,
                &format!("is a node of the cluster {cluster}"),
            ));
        }
        let is_listed = |node: &Node| {
            let mut listed = theirs.iter().flat_map(|theirs| &theirs.nodes);
            listed.any(|listed| listed.name == node.name && listed.address == node.address)
        };
        if !facts.is_at(node) && !is_listed(node) {
            let predicate = format!("leads to a machine without the address {}", node.address);
            return Some(foreign(name, &predicate));
        }
        if has_key || facts.fingerprint().is_none() {
            return None;
        }
        let mut others = config.nodes.iter().filter(|other| other.id != node.id);
        if theirs.is_some() && !others.any(is_listed) {
            return Some(foreign(
                name,
                "is a node of another cluster with the same name",
            ));
        }
        Some(self.other_key(name, facts))
    }

    /// The quorate side has the right key.
    fn other_key(&self, name: &str, facts: &Facts) -> Finding {
        let home = &self.home;
        let remedy = if facts.is_quorate() {
            format!(
                "if {home} has missed a key rotation, run `cman_tool node add {home}` on {name}"
            )
        } else {
            format!(
                "if {name} has missed a key rotation, run `cman_tool node add {name}` on a node \
                 that has not"
            )
        };
        Check::KEY_MISMATCH
            .fails(format!("{name} has another key than {home}"))
            .about_node(name)
            .with_remedy(remedy)
    }
}

/// Why a machine is not this node, by the `view` of the quorate node `member`.
pub(crate) fn rejection_by_view(
    config: &Config,
    member: NodeId,
    view: &Running,
    node: &Node,
    facts: &Facts,
) -> Option<Finding> {
    let name = &node.name;
    let id = NodeId(node.id);
    if let Some(own) = &facts.cmand
        && (agree_on(id, own, view) || agree_on(member, own, view))
    {
        return None;
    }
    let cluster = &config.cluster.name;
    let has_name = facts
        .config()
        .is_some_and(|theirs| theirs.cluster.name == *cluster);
    if has_name && facts.is_quorate() {
        let text = format!("{name} is quorate in a second cluster called {cluster}");
        return Some(Check::SECOND_CLUSTER.fails(text).about_node(name));
    }
    if view.incarnation(id).is_some() {
        return Some(foreign(
            name,
            "is not the running member of that name; it is a copy, or has just started or stopped",
        ));
    }
    None
}

/// Whether two views have a node as a member in the same incarnation.
fn agree_on(id: NodeId, one: &Running, other: &Running) -> bool {
    one.incarnation(id).is_some() && one.incarnation(id) == other.incarnation(id)
}
