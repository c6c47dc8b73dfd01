// SPDX-License-Identifier: MIT OR Apache-2.0
//! The interface between a service and the registry.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Result;
use crate::STATE_LIMIT;
use crate::error::require_room;
use crate::protocol::Kind;
use crate::protocol::ToProgram;
use crate::protocol::encode;

/// One membership of a process.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Member {
    /// The id of its node.
    pub node: u32,
    /// Distinguishes the memberships of a node. It starts again when groupd restarts.
    pub serial: u64,
    /// The process id, as groupd sees it.
    pub pid: u32,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} on node {}", self.pid, self.node)
    }
}

/// How a membership ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// The program dropped its handle.
    Left,
    /// The program, its groupd or its node failed, or groupd removed the member.
    Failed,
}

/// Takes the packets for programs. Every replica produces all of them, and delivers its own.
pub trait Output {
    /// Whether the member is connected to this replica.
    fn is_local(&self, member: Member) -> bool;
    /// Queues a packet, if the member is local.
    fn send(&mut self, member: Member, packet: &ToProgram<'_>);
}

/// What a service can see and do during one input.
pub struct Context<'a> {
    /// The member that joins, calls or departs.
    pub(crate) from: Member,
    /// The members after that join or departure.
    pub(crate) members: &'a BTreeSet<Member>,
    /// The bytes of all groups.
    pub(crate) stored: usize,
    pub(crate) output: &'a mut dyn Output,
}

impl Context<'_> {
    pub(crate) fn notify(&mut self, to: impl IntoIterator<Item = Member>, notice: &impl Serialize) {
        let mut bytes = None;
        for member in to {
            if self.output.is_local(member) {
                let bytes = bytes.get_or_insert_with(|| encode(notice));
                self.output.send(member, &ToProgram::Notice(bytes));
            }
        }
    }

    /// Must succeed before [`Service::size`] grows.
    pub(crate) fn reserve(&self) -> Result<()> {
        self.reserve_beyond(0)
    }

    pub(crate) fn reserve_beyond(&self, extra: usize) -> Result<()> {
        let reason = "the memory of the group services is full; `cman_tool groups` shows its users";
        require_room(self.stored < STATE_LIMIT + extra, reason)
    }
}

/// The state of one group. A method that returns an error has changed nothing.
pub trait Service: Default {
    /// Its name space.
    const KIND: Kind;
    /// The argument of a join.
    type Terms: Serialize + DeserializeOwned;
    /// A member's request.
    type Request: Serialize + DeserializeOwned;
    /// A message to a member.
    type Notice: DeserializeOwned;

    /// Validates a request's arguments. Both the library and the registry call this.
    fn check(_request: &Self::Request) -> Result<()> {
        Ok(())
    }

    /// A member joins.
    fn join(&mut self, _terms: Self::Terms, _cx: &mut Context<'_>) -> Result<()> {
        Ok(())
    }

    /// Carries out a request, and returns the number for its answer.
    fn apply(&mut self, request: Self::Request, cx: &mut Context<'_>) -> Result<u64>;

    /// A member is gone.
    fn depart(&mut self, _how: Departure, _cx: &mut Context<'_>) {}

    /// The bytes that requests have stored. A group without bytes and members is deleted.
    fn size(&self) -> usize {
        0
    }
}
