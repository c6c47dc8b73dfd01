// SPDX-License-Identifier: GPL-2.0-only
//! The programs on this node, and their unread packets.
//!
//! A session lasts until its socket is closed and its departure is delivered. The limit on sessions
//! therefore also bounds the requests that wait for cmand.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use conclave_services::Departure;
use conclave_services::GroupError;
use conclave_services::Member;
use conclave_services::Output;
use conclave_services::protocol::BACKLOG_LIMIT;
use conclave_services::protocol::OVERHEAD;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::encode;

use crate::ClientId;
use crate::NodeId;

/// The connections of programs on one node.
pub const SESSION_LIMIT: usize = 512;

/// The last of them are for root.
const ROOT_RESERVE: usize = 64;

/// The unread packets of all sessions. Beyond this, the member with the most is removed.
const TOTAL_LIMIT: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    Calling,
    Departing,
    Departed,
}

#[derive(Debug)]
struct Session {
    member: Member,
    stage: Stage,
    /// One of its requests was delivered. Until then, an equal member in a snapshot belongs to the
    /// previous run of groupd.
    is_introduced: bool,
    is_closed: bool,
    backlog: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl Session {
    fn is_live(&self) -> bool {
        matches!(self.stage, Stage::Idle | Stage::Calling)
    }

    /// Returns the packet's cost.
    fn push(&mut self, packet: &ToProgram<'_>) -> usize {
        let packet = encode(packet);
        let cost = packet.len() + OVERHEAD;
        self.bytes += cost;
        self.backlog.push_back(packet);
        cost
    }
}

#[derive(Debug)]
pub(super) struct Sessions {
    node: u32,
    last_serial: u64,
    table: BTreeMap<u64, Session>,
    bytes: usize,
    departures: Vec<(Member, Departure)>,
    /// The sessions with new packets.
    ready: BTreeSet<ClientId>,
}

impl Sessions {
    pub(super) fn new(local: NodeId) -> Self {
        Self {
            node: local.0,
            last_serial: 0,
            table: BTreeMap::new(),
            bytes: 0,
            departures: Vec::new(),
            ready: BTreeSet::new(),
        }
    }

    pub(super) fn open(&mut self, pid: u32, is_root: bool) -> Result<ClientId, GroupError> {
        self.table
            .retain(|_, it| !it.is_closed || it.stage != Stage::Departed);
        if self.table.len() + usize::from(!is_root) * ROOT_RESERVE >= SESSION_LIMIT {
            let reason =
                "this node has too many group members; drop the handles that are not in use";
            return Err(GroupError::Full(reason.to_owned()));
        }
        self.last_serial += 1;
        let (node, serial) = (self.node, self.last_serial);
        let session = Session {
            member: Member { node, serial, pid },
            stage: Stage::Idle,
            is_introduced: false,
            is_closed: false,
            backlog: VecDeque::new(),
            bytes: 0,
        };
        self.table.insert(serial, session);
        Ok(ClientId(serial))
    }

    fn of(&mut self, member: Member) -> Option<&mut Session> {
        self.table
            .get_mut(&member.serial)
            .filter(|it| it.member == member)
    }

    /// `None` if the session may not send a request.
    pub(super) fn begin_call(&mut self, client: ClientId) -> Option<Member> {
        let session = self
            .table
            .get_mut(&client.0)
            .filter(|it| it.stage == Stage::Idle)?;
        session.stage = Stage::Calling;
        Some(session.member)
    }

    pub(super) fn end_call(&mut self, member: Member) {
        if let Some(session) = self.of(member).filter(|it| it.stage == Stage::Calling) {
            (session.stage, session.is_introduced) = (Stage::Idle, true);
        }
    }

    /// Ends a call that was not replicated.
    pub(super) fn answer_locally(&mut self, member: Member, packets: &[ToProgram<'_>]) {
        let Some(session) = self.of(member) else {
            return;
        };
        // A program that repeats the call without reading would grow its backlog without limit.
        if !session.backlog.is_empty() {
            let last = ToProgram::Closed(GroupError::Protocol);
            return self.end(ClientId(member.serial), Departure::Failed, &last);
        }
        session.stage = Stage::Idle;
        let cost: usize = packets.iter().map(|packet| session.push(packet)).sum();
        self.bytes += cost;
        self.ready.insert(ClientId(member.serial));
        self.shed(false);
    }

    /// Removes the member with the most unread packets, if a limit is exceeded.
    fn shed(&mut self, is_lagging: bool) {
        if (is_lagging || self.bytes > TOTAL_LIMIT)
            && let Some((serial, _)) = self.table.iter().max_by_key(|(_, it)| it.bytes)
        {
            let last = ToProgram::Closed(GroupError::Lagged);
            self.end(ClientId(*serial), Departure::Failed, &last);
        }
    }

    /// Ends a membership, and replaces its unread packets by a last one.
    pub(super) fn end(&mut self, client: ClientId, how: Departure, last: &ToProgram<'_>) {
        if let Some(session) = self.table.get_mut(&client.0).filter(|it| it.is_live()) {
            self.bytes -= session.bytes;
            (session.stage, session.backlog, session.bytes) =
                (Stage::Departing, VecDeque::new(), 0);
            self.bytes += session.push(last);
            self.ready.insert(client);
            self.departures.push((session.member, how));
        }
    }

    pub(super) fn end_all(&mut self) {
        let clients: Vec<_> = self.table.keys().copied().map(ClientId).collect();
        for client in clients {
            self.end(client, Departure::Failed, &ToProgram::Inquorate);
        }
    }

    pub(super) fn close(&mut self, client: ClientId) {
        self.end(
            client,
            Departure::Failed,
            &ToProgram::Closed(GroupError::Disconnected),
        );
        self.flush(client, |_| true);
        self.table
            .entry(client.0)
            .and_modify(|it| it.is_closed = true);
    }

    pub(super) fn take_departures(&mut self) -> Vec<(Member, Departure)> {
        std::mem::take(&mut self.departures)
    }

    pub(super) fn confirm_departure(&mut self, member: Member) {
        if let Some(session) = self.of(member).filter(|it| !it.is_live()) {
            session.stage = Stage::Departed;
        }
    }

    /// The other nodes fail all these members at once, so no departure needs to be sent.
    pub(super) fn forget_members(&mut self) {
        self.departures.clear();
        for session in self.table.values_mut() {
            session.stage = Stage::Departed;
        }
    }

    pub(super) fn next_ready(&mut self) -> Option<ClientId> {
        self.ready.pop_first()
    }

    pub(super) fn flush(&mut self, client: ClientId, mut write: impl FnMut(&[u8]) -> bool) {
        let Some(session) = self.table.get_mut(&client.0) else {
            return;
        };
        while let Some(packet) = session.backlog.pop_front_if(|packet| write(packet)) {
            session.bytes -= packet.len() + OVERHEAD;
            self.bytes -= packet.len() + OVERHEAD;
        }
        // No limit counts spare capacity.
        if session.backlog.len() < session.backlog.capacity() / 4 {
            session.backlog.shrink_to(16);
        }
    }
}

impl Output for Sessions {
    fn is_local(&self, member: Member) -> bool {
        member.node == self.node
    }

    fn send(&mut self, member: Member, packet: &ToProgram<'_>) {
        let Some(session) = self
            .of(member)
            .filter(|it| it.is_live() && it.is_introduced)
        else {
            return;
        };
        let (cost, is_lagging) = (session.push(packet), session.bytes > BACKLOG_LIMIT);
        self.bytes += cost;
        self.ready.insert(ClientId(member.serial));
        self.shed(is_lagging);
    }
}
