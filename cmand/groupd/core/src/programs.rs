// SPDX-License-Identifier: GPL-2.0-only
//! Replicates the group services of programs. It shares no state with corosync's services.
//!
//! Each request of a program is one message in the cmand group [`GROUP`], and every node applies it
//! to its [`Registry`]. A joining node gets a snapshot through `group-transfer`. Nothing ever loops
//! back locally: a node that loses quorum disconnects its programs.

mod sender;
mod sessions;

use cmand_view::GroupView;
use conclave_services::Departure;
use conclave_services::GroupError;
use conclave_services::Member;
use conclave_services::Registry;
use conclave_services::STATE_LIMIT;
use conclave_services::protocol::PACKET_LIMIT;
use conclave_services::protocol::ToDaemon;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::as_bytes;
use conclave_services::protocol::decode;
use conclave_services::protocol::encode;
use group_transfer::Begin;
use group_transfer::Hearing;
use group_transfer::Limits;
use group_transfer::Mark;
use group_transfer::Part;
use group_transfer::Transfer;
use serde::Deserialize;
use serde::Serialize;

use crate::ClientId;
use crate::NodeId;
use sender::Sender;
pub use sessions::SESSION_LIMIT;
use sessions::Sessions;

/// The cmand group that carries the group services. cmand's watchdog leases know this name.
pub const GROUP: &str = cmand_view::groups::UNGUARDED;

/// These are out of reach: requests pause during a transfer, and the registry limits its size.
const LIMITS: Limits = Limits {
    heard: 1 << 20,
    heard_bytes: STATE_LIMIT,
    parts: 4096,
    snapshot_bytes: 4 * STATE_LIMIT,
};

/// The most groups in a listing, so that it fits a program's backlog.
const LIST_LIMIT: usize = 16_384;

/// A message in [`GROUP`], encoded with postcard. Unknown variants are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// A program's packet.
    Request(Member, #[serde(serialize_with = "as_bytes")] &'a [u8]),
    /// The end of a program's connection.
    Depart(Member, Departure),
    /// A part of an encoded [`Registry`].
    Snapshot {
        /// The group view at whose start the snapshot was taken.
        view: u64,
        /// The position of this part, from 0.
        index: u32,
        /// The number of parts.
        count: u32,
        /// The bytes.
        #[serde(serialize_with = "as_bytes")]
        content: &'a [u8],
    },
    /// The sender has processed another MiB in this group view.
    Receipt(u64),
}

/// A change to the registry.
#[derive(Debug)]
enum Input {
    Request(Member, Vec<u8>),
    Depart(Member, Departure),
    Survivors(Vec<u32>),
}

/// The state transfer has failed. The caller must close its connection to cmand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferFailed;

/// One node's replica of the group services, and its programs.
#[derive(Debug)]
pub struct Programs {
    local: NodeId,
    is_quorate: bool,
    registry: Registry,
    transfer: Transfer<Input, Vec<u8>>,
    sender: Sender,
    sessions: Sessions,
}

impl Programs {
    /// Starts without quorum or state.
    #[must_use]
    pub fn new(local: NodeId) -> Self {
        Self {
            local,
            is_quorate: false,
            registry: Registry::default(),
            transfer: Transfer::new(local, LIMITS),
            sender: Sender::default(),
            sessions: Sessions::new(local),
        }
    }

    /// The replicated state, once this node has it.
    #[must_use]
    pub fn registry(&self) -> Option<&Registry> {
        self.transfer.is_known().then_some(&self.registry)
    }

    /// Whether this node has the state and another still waits for it.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.transfer.is_known() && self.transfer.knowing().count() < self.transfer.members().len()
    }

    /// Whether this node waits for a state that another may have.
    #[must_use]
    pub fn awaits_state(&self) -> bool {
        self.is_quorate && !self.transfer.is_known()
    }

    /// A warning if the groups use three quarters of their memory.
    #[must_use]
    pub fn memory_warning(&self) -> Option<String> {
        let registry = self.registry()?;
        let percent = registry.bytes() / (STATE_LIMIT / 100);
        let summaries = (percent >= 75).then(|| registry.summaries())?;
        let largest = summaries.iter().take(3);
        let largest: Vec<_> = largest
            .map(|it| format!("{} {:?}", it.kind.name(), it.name))
            .collect();
        Some(format!(
            "the group services use {percent} % of their memory; the largest users are {}",
            largest.join(", ")
        ))
    }

    /// Admits a program's connection.
    ///
    /// # Errors
    /// The packet with which to refuse it.
    pub fn connect(&mut self, pid: u32, is_root: bool) -> Result<ClientId, ToProgram<'static>> {
        if !self.is_quorate {
            return Err(ToProgram::Inquorate);
        }
        self.sessions.open(pid, is_root).map_err(ToProgram::Closed)
    }

    /// Handles a program's packet.
    pub fn handle_packet(&mut self, client: ClientId, packet: &[u8]) {
        if decode(packet) == Ok(ToDaemon::Leave) {
            self.sessions.end(
                client,
                Departure::Left,
                &ToProgram::Closed(GroupError::Disconnected),
            );
        } else if decode(packet) == Ok(ToDaemon::List)
            && let Some(member) = self.sessions.begin_call(client)
        {
            self.list(member);
        } else if packet.len() <= PACKET_LIMIT
            && let Some(member) = self.sessions.begin_call(client)
        {
            self.queue_departures();
            self.sender.push(&Message::Request(member, packet));
        } else {
            self.sessions.end(
                client,
                Departure::Failed,
                &ToProgram::Closed(GroupError::Protocol),
            );
        }
    }

    /// A program's connection is closed.
    pub fn disconnect(&mut self, client: ClientId) {
        self.sessions.close(client);
    }

    /// The next program that has new packets.
    pub fn next_ready(&mut self) -> Option<ClientId> {
        self.sessions.next_ready()
    }

    /// Offers a program's packets to `write` until it returns false.
    pub fn flush(&mut self, client: ClientId, write: impl FnMut(&[u8]) -> bool) {
        self.sessions.flush(client, write);
    }

    /// The next message for cmand.
    pub fn next_message(&mut self) -> Option<Vec<u8>> {
        self.queue_departures();
        self.sender.next()
    }

    /// cmand's quorum state has changed.
    pub fn handle_quorum(&mut self, is_quorate: bool) {
        self.is_quorate = is_quorate;
        if !is_quorate {
            self.sessions.end_all();
        }
    }

    /// The connection to cmand is lost, or this node is expelled. The replica is discarded.
    pub fn handle_disconnect(&mut self) {
        self.handle_quorum(false);
        self.sessions.forget_members();
        self.registry = Registry::default();
        self.transfer = Transfer::new(self.local, LIMITS);
        self.sender = Sender::default();
    }

    /// The members of [`GROUP`] have changed.
    ///
    /// # Errors
    /// See [`TransferFailed`].
    pub fn handle_group(&mut self, group: &GroupView) -> Result<(), TransferFailed> {
        self.sender.start_view(group);
        let turn = self.transfer.handle_group(group);
        self.follow_transfer(turn.begin)?;
        if let Some(mark) = turn.offer {
            let snapshot = encode(&self.registry);
            let parts = snapshot
                .chunks(PACKET_LIMIT)
                .map(|it| (it.to_vec(), it.len()));
            let parts = self.transfer.cut(mark, parts.collect());
            self.sender.offer(parts.map_err(|_| TransferFailed)?);
        }
        let survivors = group
            .members
            .iter()
            .filter(|node| !group.joined.contains(node));
        self.hear(Input::Survivors(survivors.map(|node| node.0).collect()), 0)
    }

    /// cmand has delivered a message of [`GROUP`].
    ///
    /// # Errors
    /// See [`TransferFailed`].
    pub fn handle_message(&mut self, from: NodeId, bytes: &[u8]) -> Result<(), TransferFailed> {
        self.sender.count_delivery(from == self.local, bytes);
        match decode(bytes) {
            Ok(Message::Request(member, packet)) => {
                self.hear(Input::Request(member, packet.to_vec()), bytes.len())?
            }
            Ok(Message::Depart(member, how)) => {
                self.hear(Input::Depart(member, how), bytes.len())?
            }
            Ok(Message::Snapshot {
                view,
                index,
                count,
                content,
            }) => {
                let as_of = Mark {
                    group_view: view,
                    asks: 0,
                };
                let part = Part {
                    as_of,
                    index,
                    count,
                    content: content.to_vec(),
                };
                let begin = self.transfer.take(from, part, content.len());
                self.follow_transfer(begin)?;
            }
            Ok(Message::Receipt(view)) => self.sender.confirm(from, view),
            Err(_) => {}
        }
        Ok(())
    }

    /// Answers a request for the list of groups.
    fn list(&mut self, member: Member) {
        let Some(summaries) = self.registry().map(Registry::summaries) else {
            let reason = "groupd is still fetching the state; try again later".to_owned();
            let refusal = ToProgram::Refused(GroupError::Full(reason));
            return self.sessions.answer_locally(member, &[refusal]);
        };
        let notices: Vec<_> = summaries.iter().take(LIST_LIMIT).map(encode).collect();
        let notices = notices.iter().map(|notice| ToProgram::Notice(notice));
        let packets: Vec<_> = notices.chain([ToProgram::Done(0)]).collect();
        self.sessions.answer_locally(member, &packets);
    }

    /// Departures precede later requests, so that a restarted program does not meet its old self.
    fn queue_departures(&mut self) {
        for (member, how) in self.sessions.take_departures() {
            self.sender.push(&Message::Depart(member, how));
        }
    }

    fn follow_transfer(
        &mut self,
        begin: Option<Begin<Input, Vec<u8>>>,
    ) -> Result<(), TransferFailed> {
        // A founder drops what it has buffered. Those requests come from nodes that are gone, and
        // would have other results on an empty state than their programs have seen.
        if let Some(Begin::Adopted { parts, heard }) = begin {
            self.registry = decode(&parts.concat()).map_err(|_| TransferFailed)?;
            heard.into_iter().for_each(|input| self.apply(input));
        }
        self.sender
            .allow_requests(self.transfer.is_known() && !self.is_needed());
        Ok(())
    }

    fn hear(&mut self, input: Input, bytes: usize) -> Result<(), TransferFailed> {
        match self.transfer.hear(input, bytes) {
            Hearing::Apply(input) => self.apply(input),
            Hearing::Kept | Hearing::Missed => {}
            Hearing::GaveUp { .. } => return Err(TransferFailed),
        }
        Ok(())
    }

    fn apply(&mut self, input: Input) {
        let sessions = &mut self.sessions;
        match input {
            Input::Request(member, packet) => {
                sessions.end_call(member);
                self.registry.apply(member, &packet, sessions);
            }
            Input::Depart(member, how) => {
                sessions.confirm_departure(member);
                self.registry.depart(member, how, sessions);
            }
            Input::Survivors(nodes) => self.registry.retain_nodes(&nodes, sessions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

    fn founder() -> Programs {
        let (mut core, (group, departed, lost)) = (Programs::new(NODES[0]), Default::default());
        let view = GroupView {
            group,
            number: 7,
            view: 1,
            members: NODES.into(),
            joined: NODES.into(),
            departed,
            lost,
        };
        core.handle_quorum(true);
        core.handle_group(&view).unwrap();
        core
    }

    /// Programs send one large packet each and exit, until no more are admitted.
    fn fill(core: &mut Programs, is_root: bool) -> usize {
        let send = |_| {
            let client = core.connect(u32::MAX, is_root).ok()?;
            core.handle_packet(client, &[9; PACKET_LIMIT]);
            core.disconnect(client);
            Some(())
        };
        (0..2 * SESSION_LIMIT).map_while(send).count()
    }

    /// Delivers this node's messages, and returns their size in MiB.
    fn deliver(core: &mut Programs) -> usize {
        let mut bytes = 0;
        while let Some(message) = core.next_message() {
            assert!(message.len() <= cmand_view::PAYLOAD_LIMIT);
            core.handle_message(NODES[0], &message).unwrap();
            bytes += message.len();
        }
        (bytes + (1 << 19)) >> 20
    }

    #[test]
    fn queues_are_bounded_while_cmand_delivers_nothing() {
        let mut core = founder();
        assert_eq!([fill(&mut core, false), fill(&mut core, true)], [448, 64]);
        assert_eq!(std::iter::from_fn(|| core.next_message()).count(), 3);
    }

    #[test]
    fn a_sender_waits_for_the_receipts_of_the_slowest_node() {
        let mut core = founder();
        fill(&mut core, true);
        assert_eq!(deliver(&mut core), 4);
        for (view, mebibytes) in [(6, 0), (7, 1)] {
            core.handle_message(NODES[1], &encode(&Message::Receipt(view)))
                .unwrap();
            assert_eq!(deliver(&mut core), mebibytes);
        }
    }
}
