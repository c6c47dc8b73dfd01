// SPDX-License-Identifier: GPL-2.0-only
//! A first lock in three messages: the directory node passes a LOOKUP on to the master.
//!
//! ```text
//!   3.2        asker ─LOOKUP─► directory ─LOOKUP_REPLY─► asker ─REQUEST─► master ─reply─► asker
//!   forwarded  asker ─LOOKUP─► directory ─FORWARD──────────────────────► master ─reply─► asker
//! ```
//!
//! The directory node alone decides, by what the other two have announced to it. If they checked
//! that too, a difference in what they had heard would lose the request.
//!
//! The asker does not know which way its LOOKUP goes, and
//! sends it again after any recovery if it has no answer by then. That never makes two locks:
//!
//! - A master that took the FORWARD before it stopped has answered before it told its NAMES. So the
//!   answer is among the asker's saved messages, which are handled before anything is sent again.
//! - A FORWARD that comes after the stop comes before the NAMES of the directory node, and is
//!   dropped with the saved LOOKUPs.

use super::guess::is_guess;
use super::receive::same_kind;
use super::send::send_lookup_reply;
use super::{Effects, Received, Shard};
use crate::lockcore::hash::name_hash;
use crate::lockcore::lkb::{LockId, Waiting};
use crate::lockcore::members::NodeId;
use crate::lockcore::wire::message::{Message, MessageKind};

impl<O> Shard<O> {
    /// The directory node has found the master for a LOOKUP.
    pub(super) fn answer_lookup<F: Effects<Owner = O>>(
        &self,
        asker: NodeId,
        lookup: &Message<'_>,
        master: NodeId,
        fx: &mut F,
    ) {
        let both_forward = self.members.forwards(asker) && self.members.forwards(master);
        if master == asker || !both_forward || is_guess(lookup) {
            return send_lookup_reply(asker, lookup, Some(master), fx);
        }
        let forward = Message {
            kind: MessageKind::Forward,
            nodeid: asker.0 as i32,
            ..*lookup
        };
        fx.send(master, &forward);
    }

    /// The master takes it as a request of the asker. Only the directory node of a name may speak
    /// for another node.
    pub(super) fn receive_forward<F: Effects<Owner = O>>(
        &mut self,
        from: NodeId,
        m: &Message<'_>,
        fx: &mut F,
    ) -> Received {
        let (asker, members) = (NodeId(m.nodeid as u32), &self.members);
        let is_directory =
            members.has_directory() && members.directory_node(name_hash(m.extra)) == from;
        if !is_directory || [from, self.own()].contains(&asker) || !members.contains(asker) {
            return Received::Dropped;
        }
        self.receive_request(asker, m, MessageKind::ForwardReply, fx)
    }

    /// The asker learns where its LOOKUP went, and what became of it there.
    pub(super) fn receive_forward_reply<F: Effects<Owner = O>>(
        &mut self,
        from: NodeId,
        m: &Message<'_>,
        fx: &mut F,
    ) -> Received {
        let i = self.index_of(LockId::from_raw(m.remid));
        let lock = i.and_then(|i| self.locks.find_mut(i));
        let lock = lock.filter(|lock| lock.waiting == Waiting::Lookup && same_kind(lock, m));
        let Some(lock) = lock.filter(|lock| self.resources.get(lock.resource).hash == m.hash)
        else {
            return Received::Dropped;
        };
        fx.answered_for(core::mem::replace(&mut lock.peer, from));
        self.receive_request_reply(from, m, fx)
    }
}
