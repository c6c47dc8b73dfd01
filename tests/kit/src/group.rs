// SPDX-License-Identifier: GPL-2.0-only
//! A model of one of cmand's groups, for tests of its clients.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use cmand_view::Departure;
use cmand_view::GroupView;
use cmand_view::NodeId;

/// The members of a group, and the numbering of its views.
#[derive(Debug, Default)]
pub struct Group {
    name: String,
    number: u64,
    members: BTreeSet<NodeId>,
}

impl Group {
    /// A group without members.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// The members in the latest view.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// The number of the latest view.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Makes the next view of the group, within this view of the cluster.
    pub fn change(
        &mut self,
        view: u64,
        joined: &[NodeId],
        departed: &[(NodeId, Departure)],
    ) -> GroupView {
        self.number += 1;
        self.members.extend(joined);
        for (node, _) in departed {
            self.members.remove(node);
        }
        GroupView {
            group: self.name.clone(),
            number: self.number,
            view,
            members: self.members.iter().copied().collect(),
            joined: joined.to_vec(),
            departed: departed.to_vec(),
            lost: Vec::new(),
        }
    }
}

/// An entry of the total order.
#[derive(Debug, Clone)]
pub enum Delivery<M> {
    /// A view of the group.
    View(GroupView),
    /// A message, and its sender.
    Message(NodeId, M),
}

#[derive(Debug)]
struct Member<M> {
    position: usize,
    unordered: VecDeque<M>,
}

/// A group's total order, which each member follows at its own pace.
#[derive(Debug)]
pub struct Order<M> {
    group: Group,
    log: Vec<Delivery<M>>,
    members: BTreeMap<NodeId, Member<M>>,
}

impl<M: Clone> Order<M> {
    /// The order of a group without members.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            group: Group::new(name),
            log: Vec::new(),
            members: BTreeMap::new(),
        }
    }

    /// The group at the end of the order.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The position of the next entry.
    #[must_use]
    pub fn end(&self) -> usize {
        self.log.len()
    }

    /// The position of a member's next delivery.
    #[must_use]
    pub fn position(&self, node: NodeId) -> usize {
        self.members[&node].position
    }

    /// Adds a member, whose first delivery is its own join.
    pub fn join(&mut self, node: NodeId) {
        self.members.insert(
            node,
            Member {
                position: self.end(),
                unordered: VecDeque::new(),
            },
        );
        self.log
            .push(Delivery::View(self.group.change(1, &[node], &[])));
    }

    /// Removes a member. Its unordered messages are lost.
    pub fn depart(&mut self, node: NodeId, why: Departure) {
        self.members.remove(&node);
        self.log
            .push(Delivery::View(self.group.change(1, &[], &[(node, why)])));
    }

    /// Queues a member's message.
    pub fn send(&mut self, from: NodeId, message: M) {
        self.members
            .get_mut(&from)
            .expect("only members send")
            .unordered
            .push_back(message);
    }

    /// Gives a member's oldest queued message its place in the order, and returns it.
    pub fn sequence(&mut self, from: NodeId) -> Option<M> {
        let message = self.members.get_mut(&from)?.unordered.pop_front()?;
        self.log.push(Delivery::Message(from, message.clone()));
        Some(message)
    }

    /// Takes a member's next delivery.
    pub fn deliver(&mut self, to: NodeId) -> Option<Delivery<M>> {
        let member = self.members.get_mut(&to)?;
        let delivery = self.log.get(member.position)?;
        member.position += 1;
        Some(delivery.clone())
    }

    /// Whether all members have received everything that was sent.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.members
            .values()
            .all(|it| it.unordered.is_empty() && it.position == self.end())
    }
}
