// SPDX-License-Identifier: GPL-2.0-only
//! The group memberships of local clients: turns requests into operations for the total order, and
//! delivered operations into effects.

use cmand_view::groups::LOCKS_PREFIX;
use cmand_view::groups::QUEUE_LIMIT;
use cmand_view::groups::STATELESS_RESERVE;
use std::collections::BTreeMap;
use std::mem::take;

use crate::Effect;
use crate::Event;
use crate::GROUP_NAME_LIMIT;
use crate::GroupView;
use crate::NodeId;
use crate::PAYLOAD_LIMIT;
use crate::RequestError;
use crate::effect::RequestResult;
use crate::env::Output;
use crate::groups::Change;
use crate::groups::GROUP_LIMIT;
use crate::groups::Operation;
use crate::membership::Delivery;
use crate::membership::Standing;
use crate::membership::State;
use crate::order::Order;
use crate::wire::Chunk;
use crate::wire::TELL_LIMIT;

/// Bounds the queue of a client that restarts in a loop while nothing is delivered.
const HIDDEN_LIMIT: u32 = 64;

/// A group from the request to join until the delivery of the leave.
#[derive(Debug)]
struct Joined {
    is_leaving: bool,
    /// The client holds nothing that would require a reset after an eviction.
    is_stateless: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LocalGroups {
    joined: BTreeMap<String, Joined>,
    /// Operations that the total order has not taken yet. They accumulate before the first view.
    queue: Vec<Chunk>,
    /// The undelivered departures that no client waits for, by group: those of [`Self::purge`], and
    /// those of replaced clients. Nothing of a group is reported until they are delivered.
    hidden: BTreeMap<String, u32>,
    /// The group table has changed since the last purge.
    is_table_new: bool,
}

impl LocalGroups {
    pub(crate) fn names(&self) -> Vec<String> {
        self.joined.keys().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.joined.is_empty()
    }

    pub(crate) fn are_stateless(&self) -> bool {
        self.joined.values().all(|group| group.is_stateless)
    }

    pub(crate) fn take_queue(&mut self) -> Vec<Chunk> {
        take(&mut self.queue)
    }

    pub(crate) fn enqueue(&mut self, operation: Operation) {
        self.queue.extend(operation.chunks());
    }

    pub(crate) fn join(&mut self, state: &State, group: &str, is_stateless: bool) -> RequestResult {
        if group.is_empty() || group.len() > GROUP_NAME_LIMIT {
            return Err(RequestError::GroupName);
        }
        // A client may replace one whose departure is undelivered. That can take until quorum
        // returns, which in a tie depends on the new client.
        let before = self.joined.get(group);
        if before.is_some_and(|it| !it.is_leaving || self.hidden.get(group) >= Some(&HIDDEN_LIMIT))
        {
            return Err(RequestError::AlreadyMember);
        }
        let has_room = state
            .view()
            .is_none_or(|it| it.groups().has_room_for(group));
        if !has_room || self.joined.len() >= GROUP_LIMIT {
            return Err(RequestError::TooManyGroups);
        }
        let joined = Joined {
            is_leaving: false,
            is_stateless: is_stateless && before.is_none_or(|it| it.is_stateless),
        };
        if self.joined.insert(group.to_owned(), joined).is_some() {
            *self.hidden.entry(group.to_owned()).or_default() += 1;
        }
        self.enqueue(Operation::Join(group));
        Ok(())
    }

    /// Once the table is half full, frees the entries that only record failed local clients. A join
    /// and a leave do that on members of every release.
    pub(crate) fn purge(&mut self, me: NodeId, state: &State) {
        let is_due = take(&mut self.is_table_new) && state.standing() == Standing::Member;
        let table = state.view().map(|view| view.groups());
        let table = table.filter(|it| is_due && it.count() > GROUP_LIMIT / 2);
        for group in table.iter().flat_map(|it| it.abandoned_by(me)) {
            if !group.starts_with(LOCKS_PREFIX)
                && !self.joined.contains_key(group)
                && !self.hidden.contains_key(group)
            {
                self.hidden.insert(group.clone(), 1);
                self.enqueue(Operation::Join(group));
                self.enqueue(Operation::Leave(group));
            }
        }
    }

    fn active(&mut self, group: &str) -> Result<&mut Joined, RequestError> {
        let joined = self.joined.get_mut(group).filter(|it| !it.is_leaving);
        joined.ok_or(RequestError::NotMember)
    }

    /// Ends a membership with a `Leave` or `Fail` operation.
    pub(crate) fn depart(&mut self, group: &str, operation: Operation) -> RequestResult {
        self.active(group)?.is_leaving = true;
        self.enqueue(operation);
        Ok(())
    }

    pub(crate) fn send(&mut self, state: &State, group: &str, payload: &[u8]) -> RequestResult {
        let reserve = usize::from(self.active(group)?.is_stateless) * STATELESS_RESERVE;
        if payload.len() > PAYLOAD_LIMIT {
            return Err(RequestError::PayloadLength);
        }
        let queued: usize = self.queue.iter().map(|chunk| chunk.bytes.len()).sum();
        let waiting = queued + state.order().map_or(0, Order::waiting);
        if waiting + payload.len() > QUEUE_LIMIT + reserve {
            return Err(RequestError::Full);
        }
        self.enqueue(Operation::Send(group, payload));
        Ok(())
    }

    pub(crate) fn broadcast(&mut self, payload: &[u8]) -> RequestResult {
        if payload.len() > TELL_LIMIT {
            return Err(RequestError::PayloadLength);
        }
        self.enqueue(Operation::Tell(payload));
        Ok(())
    }

    /// Handles an operation that was delivered in the view with this number.
    pub(crate) fn deliver(
        &mut self,
        me: NodeId,
        view: u64,
        (from, delivery): (NodeId, Delivery),
        out: &mut Output,
    ) {
        match delivery {
            Delivery::GroupChanged(change) => {
                if from == me && change.joined.is_empty() {
                    if self.end_hidden(&change.group) {
                        return;
                    }
                    self.joined.remove(&change.group);
                }
                self.announce(me, view, change, out);
            }
            Delivery::GroupMessage(group, _) if self.hidden.contains_key(&group) => {}
            // The departure that follows a refused join is not delivered.
            Delivery::GroupRefused(group) if from == me && !self.end_hidden(&group) => {
                self.joined.remove(&group);
                out.report(Event::TooManyGroups { group });
            }
            Delivery::GroupMessage(group, payload) => out.push(Effect::Message {
                group,
                from,
                payload,
            }),
            Delivery::Broadcast(payload) => out.push(Effect::Told { from, payload }),
            Delivery::GroupRefused(_) | Delivery::Leave | Delivery::Nothing => {}
        }
    }

    /// Counts the end of a local membership, and returns whether it was hidden.
    fn end_hidden(&mut self, group: &str) -> bool {
        let Some((group, count)) = self.hidden.remove_entry(group) else {
            return false;
        };
        self.hidden.extend((count > 1).then(|| (group, count - 1)));
        true
    }

    /// Reports a group's new view, if this node is a member or was one until now.
    pub(crate) fn announce(&mut self, me: NodeId, view: u64, change: Change, out: &mut Output) {
        self.is_table_new = true;
        if change.concerns(me) && !self.hidden.contains_key(&change.group) {
            out.push(Effect::Group(GroupView {
                group: change.group,
                number: change.number,
                view,
                members: change.members,
                joined: change.joined,
                departed: change.departed,
                lost: change.lost,
            }));
        }
    }
}
