// SPDX-License-Identifier: GPL-2.0-only
//! The installed view, with its total order and the state that all members replicate through it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::context::Decided;
use crate::Departed;
use crate::Departure;
use crate::Instant;
use crate::NodeId;
use crate::View;
use crate::ViewId;
use crate::groups::Change;
use crate::groups::Groups;
use crate::groups::Operation;
use crate::order::Order;
use crate::order::Out;
use crate::order::last_fetched;
use crate::wire::Entry;
use crate::wire::Message;
use crate::wire::Value;
use crate::wire::entries_of_run;

/// The result of an ordered operation.
#[derive(Debug)]
pub(crate) enum Delivery {
    GroupChanged(Change),
    /// A join or leave of this group had no effect, because the join exceeded the group limit.
    GroupRefused(String),
    /// A message to a group that includes this node.
    GroupMessage(String, Vec<u8>),
    /// A message to all members.
    Broadcast(Vec<u8>),
    /// The sender leaves the cluster.
    Leave,
    Nothing,
}

/// The state that is identical on all members at the same sequence number.
#[derive(Debug, Clone, Default)]
pub(super) struct Replicated {
    pub(super) groups: Groups,
    /// The members whose clean leave has been delivered.
    pub(super) leaving: BTreeSet<NodeId>,
}

impl Replicated {
    /// Applies an operation. Group messages are returned only if `reader` is in the group.
    fn apply(&mut self, from: NodeId, bytes: &[u8], reader: Option<NodeId>) -> Delivery {
        let groups = &mut self.groups;
        let (group, change) = match Operation::decode(bytes) {
            Ok(Operation::Join(name)) => (name, groups.join(name, from)),
            Ok(Operation::Leave(name)) => (name, groups.depart(name, from, Departure::Left)),
            Ok(Operation::Fail(name)) => {
                (name, groups.depart(name, from, Departure::ProcessFailed))
            }
            Ok(Operation::Send(name, payload))
                if groups.has(name, from) && reader.is_some_and(|me| groups.has(name, me)) =>
            {
                return Delivery::GroupMessage(name.to_owned(), payload.to_vec());
            }
            Ok(Operation::LeaveCluster) => {
                self.leaving.insert(from);
                return Delivery::Leave;
            }
            Ok(Operation::Tell(payload)) => return Delivery::Broadcast(payload.to_vec()),
            // All members ignore a malformed operation, or a message whose sender has left.
            Ok(Operation::Send(..)) | Err(_) => return Delivery::Nothing,
        };
        let refused = || Delivery::GroupRefused(group.to_owned());
        change.map_or_else(refused, Delivery::GroupChanged)
    }
}

#[derive(Debug)]
pub(crate) struct Installed {
    value: Value,
    order: Order,
    replicated: Replicated,
    /// The view in which each member joined, as far as this node knows.
    joined_in: BTreeMap<NodeId, u64>,
    /// The log of the previous view, for members that have not completed its flush.
    previous_log: BTreeMap<u64, Entry>,
}

impl Installed {
    /// Builds the successor of `old`. Also returns the group changes, unless this node is joining.
    pub(super) fn new(me: NodeId, decided: Decided, old: Option<Self>) -> (Self, Vec<Change>) {
        let Decided { value, mut groups } = decided;
        let joined = public(&value).joined;
        let gone = value.departed.iter();
        let gone = gone.map(|(member, fate)| (member.node, fate.departure()));
        let mut changes = groups.change_view(&gone.collect(), &joined);
        let mut joined_in = BTreeMap::from_iter(value.nodes().map(|node| (node, value.id.number)));
        let mut leaving = BTreeSet::new();
        let (undelivered, previous_log) = if let Some(old) = old {
            assert!(
                old.order.delivered() >= value.flush,
                "a member delivers all messages of a view before it installs the next"
            );
            assert_eq!(
                old.replicated.groups.encode(),
                value.groups,
                "delivery produces the same group table as the preview"
            );
            let stays = |node: &NodeId| value.member(*node).is_some() && !joined.contains(node);
            joined_in.extend(old.joined_in.into_iter().filter(|(node, _)| stays(node)));
            leaving.extend(old.replicated.leaving.into_iter().filter(stays));
            old.order.end()
        } else {
            changes.clear();
            Default::default()
        };
        let installed = Self {
            order: Order::new(value.id, me, &Vec::from_iter(value.nodes()), undelivered),
            value,
            replicated: Replicated { groups, leaving },
            joined_in,
            previous_log,
        };
        (installed, changes)
    }

    pub(super) fn value(&self) -> &Value {
        &self.value
    }

    pub(super) fn order(&self) -> &Order {
        &self.order
    }

    pub(super) fn order_mut(&mut self) -> &mut Order {
        &mut self.order
    }

    pub(super) fn leaving(&self) -> &BTreeSet<NodeId> {
        &self.replicated.leaving
    }

    pub(crate) fn groups(&self) -> &Groups {
        &self.replicated.groups
    }

    pub(crate) fn joined_in(&self, node: NodeId) -> Option<u64> {
        self.joined_in.get(&node).copied()
    }

    pub(super) fn deliver(&mut self, me: NodeId, flush: Option<u64>) -> Option<(NodeId, Delivery)> {
        let (from, bytes) = match flush {
            Some(flush) => self.order.next_up_to(flush)?,
            None => self.order.next_stable()?,
        };
        Some((from, self.replicated.apply(from, &bytes, Some(me))))
    }

    /// The replicated state as it will be after delivery up to `flush`.
    pub(super) fn preview(&self, flush: u64) -> Replicated {
        let mut state = self.replicated.clone();
        for (from, bytes) in self.order.preview(flush) {
            state.apply(from, &bytes, None);
        }
        state
    }

    /// Visits the group table after each change that is received and not yet delivered.
    pub(super) fn preview_groups(&self, mut visit: impl FnMut(&Groups)) {
        let mut state = self.replicated.clone();
        for (from, bytes) in self.order.preview(self.order.received()) {
            if let Delivery::GroupChanged(_) = state.apply(from, &bytes, None) {
                visit(&state.groups);
            }
        }
    }

    /// Handles a message of the total order, or a request from a node that is catching up.
    /// Messages for other views are ignored: they are late, or will be retransmitted.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the caller selects the kinds"
    )]
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: Message,
        replies: &mut Out,
    ) {
        let (own, order) = (self.value.id, &mut self.order);
        match message {
            Message::Submit {
                view,
                number,
                chunks,
                received,
                highest,
            } if view == own => {
                order.take_ack(from, received, highest, now, replies);
                order.take_submit(from, number, chunks, replies);
            }
            Message::Order {
                view,
                entries,
                stable,
            } if view == own => order.take_order(from, entries, stable, replies),
            Message::Run {
                view,
                sequence,
                sender,
                number,
                chunks,
                stable,
            } if view == own => {
                let entries = entries_of_run(sequence, sender, number, chunks);
                order.take_order(from, entries, stable, replies);
            }
            Message::Ack {
                view,
                received,
                highest,
            } if view == own => order.take_ack(from, received, highest, now, replies),
            Message::Stable { view, stable } if view == own => order.take_stable(from, stable),
            Message::Fetch { view, first, last } => {
                let entries = self.entries(view, first, last).into_iter();
                replies.extend(entries.map(|entry| (from, Message::Fill { view, entry })));
            }
            Message::FetchView { id } if id == own && self.concerns(from) => {
                let value = self.value.clone();
                replies.push((from, Message::Install { value }));
            }
            _ => {}
        }
    }

    fn concerns(&self, node: NodeId) -> bool {
        let mut departed = self.value.departed.iter();
        self.value.member(node).is_some() || departed.any(|(gone, _)| gone.node == node)
    }

    fn entries(&self, view: ViewId, first: u64, last: u64) -> Vec<Entry> {
        if view == self.value.id {
            return self.order.entries(first, last);
        }
        let range = first..=last_fetched(first, last);
        let is_wanted = |it: &&Entry| self.value.base == Some(view) && range.contains(&it.sequence);
        Vec::from_iter(self.previous_log.values().filter(is_wanted).cloned())
    }
}

/// A view as clients see it.
pub(super) fn public(value: &Value) -> View {
    let joined = value.members.iter().filter(|(_, joined)| *joined);
    let departed = value.departed.iter().map(|(member, fate)| Departed {
        member: *member,
        why: fate.departure(),
        fenced: fate.fencing(),
    });
    View {
        number: value.id.number,
        tag: value.id.tag,
        members: value.incarnations().collect(),
        joined: joined.map(|(member, _)| member.node).collect(),
        departed: departed.collect(),
        quorate: value.quorate,
    }
}
