// SPDX-License-Identifier: GPL-2.0-only
//! The values that events carry.

use std::fmt;
use std::net::IpAddr;
use std::net::SocketAddr;

use crate::Departure;
use crate::Incarnation;
use crate::NodeId;
use crate::Ties;
use crate::View;

/// A node that messages refer to by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// The node's id.
    pub id: NodeId,
    /// Its name in the configuration.
    pub name: String,
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Node ids, displayed as `1,2,3` or `none`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeList(pub Vec<NodeId>);

impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, rest)) = self.0.split_first() else {
            return f.write_str("none");
        };
        write!(f, "{first}")?;
        rest.iter().try_for_each(|node| write!(f, ",{node}"))
    }
}

/// A view, displayed as the fields of a log line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewSummary(pub View);

impl fmt::Display for ViewSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(view) = self;
        let departed = |why| {
            let gone = view.departed.iter().filter(|gone| gone.why == why);
            NodeList(gone.map(|gone| gone.member.node).collect())
        };
        write!(
            f,
            "view={} members={} joined={} left={} failed={} quorate={}",
            view.number,
            NodeList(view.members.iter().map(|member| member.node).collect()),
            NodeList(view.joined.clone()),
            departed(Departure::Left),
            departed(Departure::NodeFailed),
            if view.quorate { "yes" } else { "no" },
        )
    }
}

/// A live node that has the cluster's key and a different configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The id in its packets.
    pub node: NodeId,
    /// Its address.
    pub address: IpAddr,
    /// Its name, if the local configuration lists it at that address.
    pub name: Option<String>,
    /// The first difference, once it has sent a summary of its configuration.
    pub difference: Option<Box<Difference>>,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{name} has a different configuration")?,
            None => write!(
                f,
                "node {} at {} belongs to this cluster but is not in the local configuration",
                self.node, self.address
            )?,
        }
        self.difference
            .iter()
            .try_for_each(|it| write!(f, ": {it}"))
    }
}

messages! {
    /// A difference between another node's configuration and the local one.
    pub enum Difference {
        OwnId { there: NodeId, here: NodeId } =>
            "this node's address belongs to node {there} there, and to node {here} here";
        OnlyHere { node: NodeId } => "node {node} is configured here but not there";
        OnlyThere { node: NodeId } => "node {node} is configured there but not here";
        Votes { node: NodeId, there: u32, here: u32 } =>
            "node {node} has {there} votes there, {here} here";
        Setting { key: &'static str, there: String, here: String } =>
            "{key} is {there} there, {here} here";
        TieRule { there: Ties, here: Ties } => "{there} there, {here} here";
        Addresses => "the node addresses differ";
    }
}

messages! {
    /// Why this node must not help to form the first view of a cluster.
    pub enum BootstrapBlocker {
        ConfigChanged =>
            "this node's configuration differs from that of its last quorate view, so it waits to \
             join a running cluster; only if no other node can be quorate, install the \
             configuration with the highest config_version of all nodes here and run `cman_tool \
             config accept`";
        StateUnreadable =>
            "the state file cmand.view is unusable, so this node waits to join a running cluster; \
             if no other node is quorate, check that this node has the latest configuration and \
             run `cman_tool config accept`";
        QuorateMismatch { mismatch: Mismatch } =>
            "{mismatch}, and it is quorate: copy its configuration to this node, and restart cmand";
        InquorateMismatch { mismatch: Mismatch } =>
            "{mismatch}; a new cluster cannot form until the configurations match. If that node is \
             powered off and stays off, run `cman_tool config accept`";
        UnlistedSender =>
            "receiving packets for this cluster from a node that is not in the local configuration";
    }
}

messages! {
    /// Why a joining node cannot have the id that it claims.
    pub enum IdConflict {
        Duplicate { node: NodeId, holder: IdHolder, from: SocketAddr } =>
            "node id {node} is {holder}, but the joining node sends from {from}: give it a unique \
             id, or stop the other machine that uses this id and address";
        WrongAddress { node: NodeId, holder: IdHolder, from: SocketAddr } =>
            "node id {node} is {holder}, but the joining node sends from {from}: give it a unique \
             id, or use the configured address";
    }
}

messages! {
    /// The rightful holder of a node id.
    pub enum IdHolder {
        Running { address: SocketAddr, incarnation: Incarnation } =>
            "in use by {address} (incarnation {incarnation})";
        Configured { address: SocketAddr } => "configured for {address}";
    }
}

messages! {
    /// How this node learned that the cluster continued without it.
    pub(crate) enum Eviction {
        Revoked { node: Named } => "{node} has revoked this node's watchdog lease";
        Omitted { view: u64 } => "view {view} was decided without this node";
        Superseded { view: u64 } => "view {view} admits this node, which has accepted a later one";
        Diverged { view: u64 } => "the group table of view {view} differs from this node's";
        Overtaken { node: Named, theirs: u64, own: u64 } =>
            "{node} is in view {theirs} without this node, which is in view {own}";
        Outdated { node: Named, theirs: u64, own: u64 } =>
            "{node} was in view {theirs} before it restarted, but this node is in view {own}";
        Stalemate { own: u64 } => "the reachable majority cannot continue view {own}";
        Undecidable { node: Named, own: u64 } =>
            "{node} voted to continue after view {own} without this node, and all that could know \
             the result have restarted";
    }
}
