// SPDX-License-Identifier: GPL-2.0-only
//! The work item that receives and delivers.

use kernel::{
    prelude::*,
    sync::{
        atomic::ordering,
        Arc, //
    }, //
};

use super::{
    Link,
    PeerNode, //
};
use crate::ffi::crypto::Library;
use crate::ffi::memory;
use crate::ffi::task;
use crate::ffi::time::recent_ms;
use crate::ffi::trace;
use crate::lockcore::connection::{
    Ending,
    SocketState, //
};
use crate::lockcore::cork::Urgency;
use crate::lockcore::incoming::{
    Ended,
    Greeted,
    Incoming, //
};
use crate::lockcore::secure::{
    Refusal,
    PREFACE_MAX, //
};
use crate::lockcore::wire::header::Header;
use crate::lockcore::wire::options;
use crate::lockcore::wire::rcom::{
    Config,
    Rcom,
    RcomKind,
    NOT_READY, //
};
use crate::transport::Delivered;

/// Reads of one connection before others get a turn.
const READS_MAX: u32 = 64;

/// What reading a connection came to.
enum Read {
    /// There is nothing more now.
    Empty,
    /// There may be more.
    More,
    /// The connection has ended.
    Ended(Ending),
    /// The other end is not the peer.
    Refused(Refusal),
}

impl From<Ended> for Read {
    fn from(ended: Ended) -> Self {
        match ended {
            Ended::Refused(refusal) => Read::Refused(refusal),
            // The peer tries again.
            Ended::Malformed | Ended::NoMemory => Read::Ended(Ending::Reset),
        }
    }
}

impl PeerNode {
    /// Reads what there is on both connections.
    pub(super) fn receive_all(self: &Arc<Self>) {
        let links = {
            let state = self.state.lock();
            let ids = state.machine.readable();
            ids.map(|id| state.link(id).cloned())
        };
        for link in links.into_iter().flatten() {
            match self.read(&link) {
                Read::Empty => {}
                Read::More => self.receive_later(),
                Read::Ended(ending) => self.broken(&link, ending),
                Read::Refused(refusal) => self.refused(&link, refusal),
            }
        }
    }

    fn read(self: &Arc<Self>, link: &Arc<Link>) -> Read {
        if link.state() == SocketState::Connecting {
            return Read::Empty;
        }
        let mut incoming = link.incoming.lock();
        let mut out = [0; PREFACE_MAX];
        let len = incoming.preface(&mut out);
        if !say(link, out.get(..len)) {
            return Read::Ended(Ending::Reset);
        }
        for _ in 0..READS_MAX {
            let space = incoming.space();
            let room = space.len();
            let received = link.socket.receive(space);
            if trace::recv() {
                trace::tell_recv(self.node.0, received);
            }
            match received {
                Ok(0) => return Read::Ended(Ending::InOrder),
                Ok(len) => incoming.filled(len),
                Err(e) if e == EAGAIN => return Read::Empty,
                Err(_) => return Read::Ended(Ending::Reset),
            }
            let taken = self
                .greet(link, &mut incoming)
                .and_then(|()| self.take_packets(link, &mut incoming));
            if let Err(ended) = taken {
                return ended.into();
            }
            // A short read took all data, and new data queues this work again. The end of the
            // connection may have been signalled together with the data.
            if received != Ok(room) && link.socket.is_open_both_ways() {
                return Read::Empty;
            }
        }
        Read::More
    }

    /// Goes on with the greeting, if it is not over.
    fn greet(
        self: &Arc<Self>,
        link: &Arc<Link>,
        incoming: &mut Incoming<Library>,
    ) -> Result<(), Ended> {
        if !incoming.is_greeting() {
            return Ok(());
        }
        let mut out = [0; PREFACE_MAX];
        let (greeted, len) = incoming.greet(&mut out)?;
        // Before anything is sealed for it: nobody else sends on this connection yet.
        if !say(link, out.get(..len)) {
            return Err(Ended::NoMemory);
        }
        match greeted {
            Greeted::NotYet => return Ok(()),
            Greeted::Proven(outgoing) => *link.outgoing.lock() = Some(outgoing),
            Greeted::Believed => {}
        }
        self.with(|machine, fx| machine.proven(recent_ms(), link.id, fx));
        self.look();
        Ok(())
    }

    /// Takes the packets that have come, and then sends in one go what this task said to the peer
    /// because of them: no other one is woken for it.
    fn take_packets(
        self: &Arc<Self>,
        link: &Arc<Link>,
        incoming: &mut Incoming<Library>,
    ) -> Result<(), Ended> {
        self.corked_by.store(task::pid(), ordering::Relaxed);
        let taken = self.take_each(link, incoming);
        self.corked_by.store(0, ordering::Relaxed);
        let is_held = {
            let mut state = self.state.lock();
            if core::mem::take(&mut state.has_waiters) {
                self.acknowledged.open();
            }
            state.wires.holds_receipts()
        };
        if is_held {
            self.plan_next();
        } else {
            self.transmit_now();
        }
        taken
    }

    fn take_each(
        self: &Arc<Self>,
        link: &Arc<Link>,
        incoming: &mut Incoming<Library>,
    ) -> Result<(), Ended> {
        loop {
            match incoming.next_packet() {
                Ok(Some(packet)) => self.packet(link, packet),
                Ok(None) => return Ok(()),
                Err(ended) => {
                    if ended == Ended::Malformed {
                        self.count_unreadable();
                        pr_warn!(
                            "node {}: malformed packet, connection closed\n",
                            self.node.0
                        );
                    }
                    return Err(ended);
                }
            }
        }
    }

    /// What came on a connection is refused.
    fn refused(self: &Arc<Self>, link: &Arc<Link>, refusal: Refusal) {
        if let Some(unsaid) = self.refusals.may_say() {
            pr_warn!(
                "node {}: connection refused: {} ({} similar messages suppressed)\n",
                self.node.0,
                refusal.sentence(),
                unsaid
            );
        }
        self.with(|machine, fx| machine.refused(recent_ms(), link.id, refusal, fx));
        self.look();
    }

    fn count_unreadable(&self) {
        self.unreadable.fetch_add(1, ordering::Relaxed);
    }

    /// One packet of the stream.
    fn packet(self: &Arc<Self>, link: &Arc<Link>, packet: &[u8]) {
        let (delivered, incarnation) = self.with(|machine, fx| {
            fx.wires.cork.heard();
            let delivered = machine.receive(recent_ms(), link.id, packet, fx);
            (delivered, machine.config().incarnation)
        });
        if let Some(inner) = delivered {
            if trace::recv_message() || trace::recv_rcom() {
                self.show(packet);
            }
            self.deliver(inner, incarnation);
        }
    }

    /// Tells who watches of a sequenced packet that is delivered.
    #[cold]
    fn show(&self, packet: &[u8]) {
        if let Some(envelope) = options::decode(packet) {
            trace::tell_received(self.own.node.0, envelope.seq, envelope.inner);
        }
    }

    /// Hands a packet of this incarnation to its lockspace; it is the next one in order until that
    /// has taken it, for the peer may never send it again.
    fn deliver(self: &Arc<Self>, inner: &[u8], incarnation: u64) {
        loop {
            match (self.shared.hooks.deliver)(self.node, inner) {
                Delivered::Done => return,
                Delivered::UnknownLockspace => return self.answer_not_ready(inner),
                Delivered::Malformed => return self.count_unreadable(),
                Delivered::NoMemory if self.is_over(incarnation) => return,
                Delivered::NoMemory => {
                    // Memory may come of what was said before.
                    self.look();
                    memory::wait_for_some();
                }
            }
        }
    }

    /// Whether nothing of this incarnation counts any more. It may be down and come up again.
    fn is_over(&self, incarnation: u64) -> bool {
        self.state.lock().machine.is_over(incarnation)
    }

    /// A peer that asks for the status of a lockspace that is not here is told so; anything else
    /// about it is late.
    fn answer_not_ready(self: &Arc<Self>, inner: &[u8]) {
        let header = Header::decode(inner);
        let question = Rcom::decode(inner).filter(|rcom| rcom.kind == RcomKind::Status);
        let (Some(header), Some(question)) = (header, question) else {
            return self.count_unreadable();
        };
        let config = Config::NOT_READY.encode();
        let answer = Rcom {
            kind: RcomKind::StatusReply,
            result: NOT_READY,
            id: question.id,
            seq: 0,
            seq_reply: question.seq,
            payload: &config,
        };
        // Outside the sequence: the peer may still count from before this node left, and must not
        // take the first number of the new sequence for one of the old. It asks again if this gets
        // lost, or if there is no memory.
        if let Ok(packet) = answer.encode(header.lockspace, self.own.node) {
            // This task is taking packets, and sends at the end.
            let _ = self.send(&packet, false, Urgency::Statement);
        }
    }
}

/// Sends a few bytes as the first of a connection, which always has room for them; false: it is
/// broken.
fn say(link: &Link, bytes: Option<&[u8]>) -> bool {
    let bytes = bytes.unwrap_or(&[]);
    bytes.is_empty() || link.socket.send(bytes) == Ok(bytes.len())
}
