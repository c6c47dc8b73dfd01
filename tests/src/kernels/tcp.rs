// SPDX-License-Identifier: GPL-2.0-only
//! TCP between machines, as far as who uses it can tell.
//!
//! Bytes arrive in order and late, and are sent again while the other machine cannot be reached:
//! nothing is lost with a cut that heals. A reset takes what its sender had not brought out yet and
//! what its receiver had sent; what had arrived can still be read before the error. An orderly end
//! loses nothing, unless its sender had not read everything: then it is a reset. A machine that
//! loses power says nothing, and resets what still comes when it is back. Nobody is accepted who
//! does not listen, and a connection attempt without an answer is repeated until it is given up.

use std::collections::VecDeque;

use cmand_core::LinkId;
use dlm_core::lockcore::connection::{ConnectionId, Ending, SocketState};
use dlm_core::lockcore::incoming::Incoming;
use dlm_core::lockcore::outgoing::Outgoing;
use dlm_core::lockcore::secure::Side;

use super::Kernels;
use super::wire::Plain;
use crate::env::{Env, trace};
use crate::event::Event;
use crate::summary::Count;

/// Pause before a connection request without an answer is repeated, ms.
const SYN_MS: u64 = 1_000;

/// Pause before bytes without an answer are sent again for the first time, ms; it doubles.
const RESEND_MS: u64 = 200;

/// The longest pause, as lock managers have it.
const RESEND_MS_MAX: u64 = 1_000;

/// One end of a connection: its number and 0 for the connecting side, 1 for the accepting side.
pub(super) type Socket = (u64, usize);

/// A segment that one end sends to the other.
#[derive(Debug)]
enum Segment {
    /// The connection is made.
    Accepted,
    Bytes(Vec<u8>),
    /// The orderly end.
    End,
    Reset,
}

/// One end of a connection, on one machine.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) node: u32,
    /// The number of the machine's boot, from 1.
    pub(crate) boot: u32,
    /// The node's incarnation when this end was made.
    pub(crate) incarnation: u64,
    /// The peer of the node that it belongs to.
    pub(crate) with: u32,
    /// The kernel's id of the connection; `None`: the kernel no longer has it, or not yet.
    pub(super) name: Option<ConnectionId>,
    state: SocketState,
    /// On the way to this end, with times of arrival.
    coming: VecDeque<(u64, Segment)>,
    /// When the first of it is looked at.
    looked_at: Option<u64>,
    /// Bytes that have arrived and that the kernel has not read.
    unread: VecDeque<u8>,
    has_ended: bool,
    is_reset: bool,
    /// Bytes for it are lost: the reset that says so is repeated until it arrives, as the bytes
    /// would have been.
    has_lost: bool,
    /// How often in a row what this end has sent was repeated.
    retransmits: u32,
    /// This end's last attempt to send took nothing.
    is_blocked: bool,
}

impl End {
    fn new(node: u32, boot: u32, incarnation: u64, with: u32) -> Self {
        Self {
            node,
            boot,
            incarnation,
            with,
            name: None,
            state: SocketState::Closed,
            coming: VecDeque::new(),
            looked_at: None,
            unread: VecDeque::new(),
            has_ended: false,
            is_reset: false,
            has_lost: false,
            retransmits: 0,
            is_blocked: false,
        }
    }

    /// Bytes that were sent to this end and not read.
    fn pending(&self) -> usize {
        let coming = self.coming.iter().map(|(_, segment)| match segment {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::Accepted | Segment::End | Segment::Reset => 0,
        });
        coming.sum::<usize>() + self.unread.len()
    }

    /// Keeps the first `len` bytes of what is on the way, and what came before the last of them.
    fn cut(&mut self, mut len: usize) {
        self.has_lost = true;
        self.coming.retain_mut(|(_, segment)| match segment {
            Segment::Bytes(bytes) => {
                bytes.truncate(len);
                len -= bytes.len();
                !bytes.is_empty()
            }
            Segment::Accepted | Segment::Reset => true,
            Segment::End => false,
        });
    }

    fn close(&mut self) {
        self.name = None;
        self.state = SocketState::Closed;
        self.unread.clear();
    }
}

/// A connection between two machines, with both of its ends.
pub(crate) struct Tcp {
    /// The network that it goes over.
    link: LinkId,
    pub(super) ends: [End; 2],
    /// The input of each end, as the kernel there reads it; `None`: nobody has read it yet.
    pub(super) incoming: [Option<Incoming<Plain>>; 2],
    /// The stream that each end writes, once its peer is proven.
    pub(super) outgoing: [Option<Outgoing<Plain>>; 2],
    /// A forger made the connection, not a node.
    pub(super) is_forged: bool,
}

/// The result of a read.
pub(crate) enum Read {
    Bytes(Vec<u8>),
    /// There is nothing now.
    Nothing,
    Ended(Ending),
}

impl Kernels {
    fn end_of(&mut self, (id, side): Socket) -> Option<&mut End> {
        Some(&mut self.connections.get_mut(&id)?.ends[side])
    }

    /// State of a socket; of none at all, closed.
    pub(super) fn socket_state(&self, (id, side): Socket) -> SocketState {
        let connection = self.connections.get(&id);
        connection.map_or(SocketState::Closed, |c| c.ends[side].state)
    }

    /// How often in a row the oldest bytes were sent again.
    pub(super) fn retransmits(&self, (id, side): Socket) -> u32 {
        let connection = self.connections.get(&id);
        connection.map_or(0, |c| c.ends[side].retransmits)
    }

    fn identity(&self, env: &Env, node: u32) -> (u32, u64) {
        (env.machines[node].boot, self.nodes[node].incarnation)
    }

    /// Begins to connect on a link.
    pub(super) fn dial(
        &mut self,
        env: &mut Env,
        node: u32,
        to: u32,
        link: LinkId,
        name: ConnectionId,
    ) -> Socket {
        let id = self.next_connection;
        self.next_connection += 1;
        let (boot, incarnation) = self.identity(env, node);
        let mut own = End::new(node, boot, incarnation, to);
        own.name = Some(name);
        own.state = SocketState::Connecting;
        let ends = [own, End::new(to, 0, 0, node)];
        let connection = Tcp {
            link,
            ends,
            incoming: [Some(self.incoming(env, node, to, Side::Connector)), None],
            outgoing: [None, None],
            is_forged: false,
        };
        self.connections.insert(id, connection);
        let delay = env.random.within(0, env.plan.network.wire_ms);
        env.after(delay, Event::Dial { connection: id });
        (id, 0)
    }

    /// A program on a machine begins to connect from its address.
    pub(super) fn dial_forged(&mut self, env: &mut Env, node: u32, to: u32, name: ConnectionId) {
        let (id, _) = self.dial(env, node, to, LinkId(0), name);
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.is_forged = true;
        }
    }

    /// A request for a connection arrives, or does not.
    pub(crate) fn dialled(&mut self, env: &mut Env, id: u64) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        let (from, to) = (connection.ends[0].node, connection.ends[1].node);
        let link = connection.link;
        if connection.ends[0].name.is_none() {
            // Given up.
            self.connections.remove(&id);
            return;
        }
        if !is_reached(env, link, from, to) {
            env.after(SYN_MS, Event::Dial { connection: id });
            return;
        }
        if !self.listens(to) {
            return self.push(env, (id, 0), Segment::Reset);
        }
        let (boot, incarnation) = self.identity(env, to);
        self.push(env, (id, 0), Segment::Accepted);
        let name = self.link(to, from).map(|link| link.machine.name());
        let Some(end) = self.end_of((id, 1)) else {
            return;
        };
        (end.boot, end.incarnation) = (boot, incarnation);
        match name {
            Some(name) => {
                (end.name, end.state) = (Some(name), SocketState::Established);
                let incoming = self.incoming(env, to, from, Side::Acceptor);
                let Some(connection) = self.connections.get_mut(&id) else {
                    return;
                };
                connection.incoming[1] = Some(incoming);
                if connection.is_forged {
                    let words = self.forged_words(env, from, to);
                    self.push(env, (id, 1), Segment::Bytes(words));
                    if env.random.percent(50) {
                        self.push(env, (id, 1), Segment::Reset);
                    }
                }
                self.accepted(env, to, from, link, name, (id, 1));
            }
            // A stranger is accepted, and closed then.
            None => self.push(env, (id, 0), Segment::Reset),
        }
    }

    /// Sends something to this end, behind what was sent before.
    fn push(&mut self, env: &mut Env, to: Socket, segment: Segment) {
        let delay = env.random.within(0, env.plan.network.wire_ms);
        let now_ms = env.now_ms;
        let Some(end) = self.end_of(to) else {
            return;
        };
        if end.is_reset {
            // There is no connection any more at that end, and its sender is told so.
            if !matches!(segment, Segment::Reset) {
                self.push(env, (to.0, 1 - to.1), Segment::Reset);
            }
            return;
        }
        let at = now_ms + delay;
        match (end.coming.back_mut(), segment) {
            // Nothing follows a reset; later data is lost.
            (Some((_, Segment::Reset)), _) => {}
            (Some((last, Segment::Bytes(before))), Segment::Bytes(bytes)) if *last >= at => {
                before.extend(bytes);
            }
            (last, segment) => {
                let at = last.map_or(at, |(last, _)| at.max(*last));
                end.coming.push_back((at, segment));
            }
        }
        self.await_next(env, to);
    }

    /// Has what comes next looked at when it is there.
    fn await_next(&mut self, env: &mut Env, (id, side): Socket) {
        let now_ms = env.now_ms;
        let Some(end) = self.end_of((id, side)) else {
            return;
        };
        let Some((at, _)) = end.coming.front() else {
            return;
        };
        let at = (*at).max(now_ms);
        if end.looked_at.is_none_or(|looked_at| looked_at > at) {
            end.looked_at = Some(at);
            env.at(
                at,
                Event::Arrive {
                    connection: id,
                    side,
                },
            );
        }
    }

    /// Delivers the segments that are on the way to an end.
    pub(crate) fn arrive(&mut self, env: &mut Env, id: u64, side: usize) {
        let now_ms = env.now_ms;
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let end = &mut connection.ends[side];
        if end.looked_at.is_none_or(|at| at > now_ms) {
            // The arrival was postponed.
            return;
        }
        end.looked_at = None;
        while let Some(connection) = self.connections.get_mut(&id) {
            let link = connection.link;
            let end = &mut connection.ends[side];
            if end.coming.front().is_none_or(|(at, _)| *at > now_ms) {
                break;
            }
            let (from, to) = (end.with, end.node);
            if !is_reached(env, link, from, to) {
                return self.resend_later(env, id, side);
            }
            let Some(connection) = self.connections.get_mut(&id) else {
                return;
            };
            connection.ends[1 - side].retransmits = 0;
            let end = &mut connection.ends[side];
            match end.coming.pop_front() {
                Some((_, segment)) if end.name.is_some() => self.arrived(env, (id, side), segment),
                // There is no such connection any more.
                Some((_, Segment::Bytes(_) | Segment::End | Segment::Accepted)) => {
                    end.coming.clear();
                    self.push(env, (id, 1 - side), Segment::Reset);
                }
                Some((_, Segment::Reset)) | None => {}
            }
        }
        self.await_next(env, (id, side));
        self.tidy_up(id);
    }

    /// The other machine does not answer.
    fn resend_later(&mut self, env: &mut Env, id: u64, side: usize) {
        let now_ms = env.now_ms;
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let sender = &mut connection.ends[1 - side];
        let doubled = sender.retransmits.min(8);
        sender.retransmits += 1;
        let (node, boot) = (sender.node, sender.boot);
        let has_socket = sender.name.is_some();
        let at = now_ms + (RESEND_MS << doubled).min(RESEND_MS_MAX);
        if !env.is_current_boot(node, boot) {
            // Nobody is left who would.
            if let Some(end) = self.end_of((id, side)) {
                end.coming.clear();
            }
            return;
        }
        if let Some(end) = self.end_of((id, side)) {
            if !has_socket && !end.has_lost {
                // A reset is sent once.
                end.coming
                    .retain(|(_, segment)| !matches!(segment, Segment::Reset));
            }
            for (arrival, _) in &mut end.coming {
                *arrival = (*arrival).max(at);
            }
        }
        self.await_next(env, (id, side));
        self.tidy_up(id);
    }

    fn arrived(&mut self, env: &mut Env, socket: Socket, segment: Segment) {
        let Some(end) = self.end_of(socket) else {
            return;
        };
        let (node, with) = (end.node, end.with);
        match segment {
            Segment::Accepted => end.state = SocketState::Established,
            Segment::Bytes(bytes) => {
                end.unread.extend(bytes);
                return self.receive_later(env, node, with);
            }
            Segment::End => end.has_ended = true,
            Segment::Reset => {
                end.is_reset = true;
                end.state = SocketState::Closed;
                end.coming.clear();
                env.summary[Count::Cuts] += 1;
            }
        }
        self.receive_later(env, node, with);
        self.look_later(env, node, with);
    }

    /// Sends what there is room for; `None`: the connection is broken.
    pub(super) fn put(&mut self, env: &mut Env, (id, side): Socket, bytes: &[u8]) -> Option<usize> {
        let room = env.plan.network.send_buffer;
        let connection = self.connections.get_mut(&id)?;
        let end = &connection.ends[side];
        if end.state != SocketState::Established {
            return None;
        }
        let room = room.saturating_sub(connection.ends[1 - side].pending());
        let len = bytes.len().min(room);
        connection.ends[side].is_blocked = len == 0;
        if len > 0 {
            self.push(env, (id, 1 - side), Segment::Bytes(bytes[..len].to_vec()));
        }
        Some(len)
    }

    /// Reads at most `max` bytes.
    pub(super) fn take(&mut self, env: &mut Env, (id, side): Socket, max: usize) -> Read {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Read::Nothing;
        };
        let end = &mut connection.ends[side];
        if end.unread.is_empty() {
            return match (end.is_reset, end.has_ended) {
                (true, _) => Read::Ended(Ending::Reset),
                (false, true) => Read::Ended(Ending::InOrder),
                (false, false) => Read::Nothing,
            };
        }
        let len = end.unread.len().min(max);
        let bytes = end.unread.drain(..len).collect();
        let other = &mut connection.ends[1 - side];
        if std::mem::take(&mut other.is_blocked) {
            let (node, with) = (other.node, other.with);
            self.look_later(env, node, with);
        }
        Read::Bytes(bytes)
    }

    /// Gives a socket up.
    pub(super) fn hang_up(&mut self, env: &mut Env, (id, side): Socket, ending: Ending) {
        let percent = env.random.within(0, 100) as usize;
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let [own, other] = match side {
            0 => {
                let [own, other] = &mut connection.ends;
                [own, other]
            }
            _ => {
                let [other, own] = &mut connection.ends;
                [own, other]
            }
        };
        let in_order = ending == Ending::InOrder && own.unread.is_empty();
        let is_told = other.name.is_some() && !own.is_reset;
        own.close();
        if is_told && in_order {
            self.push(env, (id, 1 - side), Segment::End);
        } else if is_told {
            // Data that the closing end had not yet transmitted is lost.
            let len = other.pending() - other.unread.len();
            other.cut(len * percent / 100);
            self.push(env, (id, 1 - side), Segment::Reset);
        }
        self.tidy_up(id);
    }

    /// A connection that nobody has any more is over.
    fn tidy_up(&mut self, id: u64) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        if connection.ends.iter().all(|end| end.name.is_none()) {
            self.connections.remove(&id);
        }
    }

    /// Something between the machines resets a connection.
    pub(crate) fn cut_one(&mut self, env: &mut Env) {
        let ids: Vec<u64> = self.connections.keys().copied().collect();
        let Some(id) = env.random.pick(&ids) else {
            return;
        };
        trace!(env, "connection {id} breaks");
        env.summary[Count::Cuts] += 1;
        for side in 0..2 {
            let percent = env.random.within(0, 100) as usize;
            if let Some(end) = self.end_of((id, side)).filter(|end| end.name.is_some()) {
                let len = end.pending() - end.unread.len();
                end.cut(len * percent / 100);
                self.push(env, (id, side), Segment::Reset);
            }
        }
    }

    /// A machine is without power: it had sockets, and nobody is told.
    pub(crate) fn power_cut(&mut self, env: &mut Env, node: u32) {
        let ids: Vec<u64> = self.connections.keys().copied().collect();
        for id in ids {
            let percent = env.random.within(0, 100) as usize;
            let Some(connection) = self.connections.get_mut(&id) else {
                continue;
            };
            for side in 0..2 {
                if connection.ends[side].node == node {
                    connection.ends[side].close();
                    let other = &mut connection.ends[1 - side];
                    let len = other.pending() - other.unread.len();
                    other.cut(len * percent / 100);
                }
            }
            self.tidy_up(id);
        }
    }

    pub(crate) fn node_of(&self, (id, side): Socket) -> Option<u32> {
        Some(self.connections.get(&id)?.ends[side].node)
    }
}

/// TCP needs both directions of a link.
fn is_reached(env: &Env, link: LinkId, from: u32, to: u32) -> bool {
    env.network.passes(link.0, from, to)
        && env.network.passes(link.0, to, from)
        && env.machines[to].up
}
