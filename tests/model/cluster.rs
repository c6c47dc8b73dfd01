// SPDX-License-Identifier: GPL-2.0-only
//! The state of the model. Nodes are indices, and sets of nodes are bit masks.

use cmand_quorum::NodeId;
use cmand_quorum::Rule;

pub(crate) const NODES: usize = 4;
pub(crate) const BALLOTS: u8 = 4;

/// A view is named after the ballot that first proposed it. The initial view is 0.
pub(crate) type ViewId = u8;
pub(crate) type Set = u8;

pub(crate) fn each(set: Set) -> impl Iterator<Item = usize> + Clone {
    (0..NODES).filter(move |node| set >> node & 1 == 1)
}

pub(crate) fn set_of(has: impl Fn(usize) -> bool) -> Set {
    (0..NODES)
        .filter(|node| has(*node))
        .map(|node| 1 << node)
        .sum()
}

pub(crate) fn subsets(set: Set) -> impl Iterator<Item = Set> {
    (0..=set).filter(move |subset| subset & !set == 0)
}

pub(crate) fn ids(set: Set) -> impl Iterator<Item = NodeId> {
    each(set).map(|node| NodeId(node as u32 + 1))
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) view: Option<ViewId>,
    pub(crate) promised: u8,
    pub(crate) accepted: Option<(u8, ViewId)>,
    pub(crate) is_frozen: bool,
    pub(crate) floor: u8,
    /// The view number and the rule in the state file.
    pub(crate) stored: (u8, u8),
    /// The node has lost its state file, and has installed no quorate view since.
    pub(crate) is_blank: bool,
    /// The voters that the state file marks as the last quorate half, or 0.
    pub(crate) half: Set,
    /// The open vote in the state file: the number before it, and the nodes of all its ballots.
    pub(crate) open: Option<(u8, Set)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct View {
    pub(crate) base: Option<ViewId>,
    pub(crate) number: u8,
    pub(crate) rule: u8,
    pub(crate) members: Set,
    /// The members that still run in the incarnation that the view names.
    pub(crate) alive: Set,
    /// The members that have installed it. Recorded only where state files can be lost.
    pub(crate) installed: Set,
    /// The members that have left after one and after two leaves of the total order.
    pub(crate) left: [Set; 2],
    pub(crate) is_quorate: bool,
    pub(crate) is_decided: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) nodes: [Node; NODES],
    pub(crate) views: [View; BALLOTS as usize + 1],
    /// The record of each rule's witness.
    pub(crate) grants: [Option<(ViewId, Set)>; 2],
    /// The ballot numbers that are used, as a bit mask.
    pub(crate) ballots: u8,
    /// The restarts and leaves so far.
    pub(crate) events: u8,
    /// A node has lost its state file.
    pub(crate) has_loss: bool,
}

impl Cluster {
    /// These nodes have installed the initial view, and the others want to join.
    pub(crate) fn new(members: Set) -> Self {
        let mut cluster = Self::default();
        cluster.views[0] = View {
            number: 1,
            members,
            alive: members,
            is_quorate: true,
            is_decided: true,
            ..View::default()
        };
        each(members).for_each(|node| cluster.install(node, 0));
        cluster
    }

    pub(crate) fn view(&self, id: ViewId) -> View {
        self.views[usize::from(id)]
    }

    /// The number of the last view up to this one that is quorate or includes the node.
    pub(crate) fn known_to(&self, id: ViewId, node: usize) -> u8 {
        let view = self.view(id);
        let earlier = view
            .base
            .filter(|_| !view.is_quorate && view.members >> node & 1 == 0);
        earlier.map_or(view.number, |base| self.known_to(base, node))
    }

    /// The nodes whose installed view is this one.
    pub(crate) fn nodes_in(&self, view: Option<ViewId>) -> Set {
        set_of(|node| self.nodes[node].view == view)
    }

    pub(crate) fn raise_floor(&mut self, node: usize, number: u8) {
        let node = &mut self.nodes[node];
        node.floor = node.floor.max(number);
        node.stored.0 = node.stored.0.max(number);
    }

    pub(crate) fn install(&mut self, node: usize, id: ViewId) {
        let view = self.view(id);
        self.raise_floor(node, view.number);
        let node = &mut self.nodes[node];
        (node.view, node.accepted, node.is_frozen) = (Some(id), None, false);
        node.stored.1 = view.rule;
        node.open = None;
        node.is_blank &= !view.is_quorate;
    }

    pub(crate) fn restart(&mut self, node: usize) {
        let Node {
            stored,
            is_blank,
            half,
            open,
            ..
        } = self.nodes[node];
        self.nodes[node] = Node {
            floor: stored.0,
            stored,
            is_blank,
            half,
            open,
            ..Node::default()
        };
        for view in &mut self.views {
            view.alive &= !(1 << node);
        }
    }

    /// The node restarts without its state file, and keeps its configuration.
    pub(crate) fn lose_state(&mut self, node: usize) {
        self.nodes[node].open = None;
        (self.has_loss, self.nodes[node].half) = (true, 0);
        (self.nodes[node].stored.0, self.nodes[node].is_blank) = (0, true);
        self.restart(node);
    }

    /// Those of these nodes that have history.
    pub(crate) fn informed(&self, nodes: Set) -> Vec<NodeId> {
        ids(nodes & set_of(|node| !self.nodes[node].is_blank)).collect()
    }

    /// Whether two views that can have issued tokens have one number. That needs all their members,
    /// and is allowed once a node has started alone.
    pub(crate) fn repeats_number(&self, rules: &[Rule]) -> bool {
        let views = || self.quorate_views().map(|(_, view)| view);
        let is_alone = |view: &View| {
            view.base.is_none() && !rules[usize::from(view.rule)].is_majority(ids(view.members))
        };
        let used = || views().filter(|view| view.installed == view.members);
        used().any(|view| used().filter(|it| it.number == view.number).count() > 1)
            && !views().skip(1).any(is_alone)
    }

    fn quorate_views(&self) -> impl Iterator<Item = (ViewId, &View)> {
        (0..)
            .zip(&self.views)
            .filter(|(_, it)| it.is_decided && it.is_quorate)
    }

    pub(crate) fn has_two_successors(&self) -> bool {
        let bases = || self.quorate_views().filter_map(|(_, view)| view.base);
        bases().any(|base| bases().filter(|other| *other == base).count() > 1)
    }

    /// Whether the nodes of two views would each be quorate after a partition between them. A half
    /// does not count while a ballot freezes it: it may have admitted the other half.
    pub(crate) fn has_split_brain(&self, rules: &[Rule]) -> bool {
        let has_quorum = |(id, view): &(ViewId, &View)| {
            let rule = &rules[usize::from(view.rule)];
            let nodes = self.nodes_in(Some(*id));
            let running = nodes & set_of(|node| !self.nodes[node].is_frozen);
            rule.is_majority(ids(nodes))
                || rule.votes(ids(running)) >= rule.votes_to_act(ids(view.members))
        };
        self.quorate_views().filter(has_quorum).count() > 1
    }
}
