// SPDX-License-Identifier: GPL-2.0-only
//! A cpg client that numbers its messages, and checks every event against its earlier ones.

use std::collections::BTreeMap;

use groupd_core::ipc::Message;

use super::require;
use crate::Violation;

pub(super) const RING_EVENT: u8 = 13;
const CONFCHG_EVENT: u8 = 4;

#[derive(Debug)]
pub(super) struct Client {
    /// Its node and pid.
    own: (u32, u32),
    pub(super) sent: u32,
    ring: u32,
    /// The members, each with the number of its last message since it joined.
    members: BTreeMap<(u32, u32), Option<u32>>,
}

impl Client {
    pub(super) fn new(node: u32, pid: u32) -> Self {
        Self {
            own: (node, pid),
            sent: 0,
            ring: 0,
            members: BTreeMap::new(),
        }
    }

    pub(super) fn members(&self) -> Vec<(u32, u32)> {
        self.members.keys().copied().collect()
    }

    pub(super) fn has_own_messages(&self) -> bool {
        self.members.get(&self.own) == Some(&Some(self.sent))
    }

    /// The next message: its number, repeated.
    pub(super) fn payload(&self, words: usize) -> Vec<u8> {
        (self.sent + 1).to_le_bytes().repeat(words)
    }

    pub(super) fn check(&mut self, event: &[u8]) -> Result<(), Violation> {
        let word = |at| Message(event).u32(at).expect("an event is complete");
        if event[0] == RING_EVENT {
            return require(
                std::mem::replace(&mut self.ring, word(32)) < word(32),
                "ring numbers increase",
            );
        }
        if event[0] == CONFCHG_EVENT {
            let all: Vec<_> = (184..event.len())
                .step_by(24)
                .map(|at| (word(at), word(at + 8)))
                .collect();
            let (members, rest) = all.split_at(word(160) as usize);
            let (left, joined) = rest.split_at(word(176) as usize);
            return self.change(members, left, joined);
        }
        let (number, payload) = (word(184), &event[184..]);
        require(
            payload[4..] == payload[..payload.len() - 4],
            "messages arrive intact",
        )?;
        let last = self.members.insert((word(168), word(176)), Some(number));
        require(last.is_some(), "only members send")?;
        require(
            last.flatten().is_none_or(|last| last + 1 == number),
            "no message is lost or repeated",
        )
    }

    fn change(
        &mut self,
        members: &[(u32, u32)],
        left: &[(u32, u32)],
        joined: &[(u32, u32)],
    ) -> Result<(), Violation> {
        if self.members.is_empty() {
            self.members = members
                .iter()
                .map(|member| (*member, (*member == self.own).then_some(0)))
                .collect();
            return require(
                joined == [self.own],
                "a client's first event is its own join",
            );
        }
        for member in left {
            require(self.members.remove(member).is_some(), "only members leave")?;
        }
        for member in joined {
            require(
                self.members.insert(*member, None).is_none(),
                "members do not join twice",
            )?;
        }
        require(
            self.members() == members,
            "the member list follows from the changes",
        )
    }
}
