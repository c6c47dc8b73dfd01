// SPDX-License-Identifier: GPL-2.0-only
//! The work item that makes connections and sends.

use kernel::{
    prelude::*,
    sync::Arc, //
};

use super::{
    Fx,
    Link,
    Path,
    PeerNode,
    Waker,
    NO_MEMORY_MS, //
};
use crate::ffi::crypto::Library;
use crate::ffi::memory::Reserves;
use crate::ffi::socket::{
    Socket,
    Watched, //
};
use crate::ffi::time::{
    self,
    recent_ms, //
};
use crate::ffi::trace;
use crate::lockcore::connection::{
    ConnectionId,
    Connections,
    Ending,
    Port,
    Proof, //
};
use crate::lockcore::outgoing::Outgoing;
use crate::lockcore::secure::Side;

/// Buffers larger than this are given back when they are empty.
const BUFFER_KEPT: usize = 256 * 1024;

/// What is in the middle of being sent, and on which connection.
pub(super) struct Outbox {
    link: Option<Arc<Link>>,
    /// As the conversation wants it.
    plain: KVVec<u8>,
    /// The same in records, if the connection is sealed; longer than what is in it now.
    sealed: KVVec<u8>,
    /// Bytes of the one of the two that goes out.
    len: usize,
    /// Of these, those that have gone.
    done: usize,
}

impl Outbox {
    /// An outbox with nothing to send.
    pub(super) const fn new() -> Self {
        Self {
            link: None,
            plain: KVVec::new(),
            sealed: KVVec::new(),
            len: 0,
            done: 0,
        }
    }

    fn rest(&self) -> &[u8] {
        let is_sealed = self.link.as_ref().is_some_and(|link| link.is_sealed);
        let bytes = match is_sealed {
            true => &self.sealed,
            false => &self.plain,
        };
        bytes.get(self.done..self.len).unwrap_or(&[])
    }

    /// What was just put into `plain` goes out next. False: the connection seals nothing any more.
    fn seal(&mut self) -> bool {
        let Some(link) = self.link.as_ref().filter(|link| link.is_sealed) else {
            self.len = self.plain.len();
            return true;
        };
        let room = Outgoing::<Library>::room_for(self.plain.len());
        if self.sealed.len() < room {
            grow(&mut self.sealed, room);
        }
        let mut outgoing = link.outgoing.lock();
        let written = Option::as_mut(&mut outgoing)
            .and_then(|outgoing| outgoing.write(&mut self.plain, &mut self.sealed));
        self.len = written.unwrap_or(0);
        written.is_some()
    }

    /// Goes on with `link`. What is left of another one is repeated by the conversation.
    fn turn_to(&mut self, link: &Arc<Link>) {
        if !self.link.as_ref().is_some_and(|old| Arc::ptr_eq(old, link)) {
            self.link = Some(link.clone());
            self.clear();
        }
    }

    fn clear(&mut self) {
        self.done = 0;
        self.len = 0;
        self.plain.clear();
        for buffer in [&mut self.plain, &mut self.sealed] {
            if buffer.capacity() > BUFFER_KEPT {
                *buffer = KVVec::new();
            }
        }
    }
}

/// Makes a buffer so long, however long memory takes: what goes into it was accepted. It is taken
/// from the reserves, as in [`super::append`].
fn grow(buffer: &mut KVVec<u8>, len: usize) {
    let _reserves = Reserves::enter();
    while buffer.resize(len, 0, GFP_NOWAIT).is_err() {
        time::sleep_ms(NO_MEMORY_MS);
    }
}

impl PeerNode {
    /// When the work item has to look without being asked.
    pub(in crate::transport) fn next_due(&self) -> u64 {
        let is_running = self.shared.is_running();
        let state = self.state.lock();
        let due = state.machine.next_due(&state.seen(is_running, false));
        due.min(state.wires.cork.held_until_ms().unwrap_or(u64::MAX))
    }

    /// Sees to the connection and sends what there is to send.
    pub(super) fn transmit(self: &Arc<Self>) {
        self.transmit_from(&mut self.outbox.lock());
    }

    /// The same without waiting: who is in the middle of sending looks again.
    pub(super) fn transmit_now(self: &Arc<Self>) {
        match self.outbox.try_lock() {
            Some(mut outbox) => self.transmit_from(&mut outbox),
            None => self.look(),
        }
    }

    fn transmit_from(self: &Arc<Self>, outbox: &mut Outbox) {
        loop {
            let Some(link) = self.next(outbox) else {
                // What was under way belongs to a connection that is no more.
                *outbox = Outbox::new();
                break;
            };
            if !self.send_on(&link, outbox) {
                break;
            }
        }
        self.plan_next();
    }

    /// Has the clock look when the machine next has something to do: whether what was sent gets
    /// through, for one.
    pub(super) fn plan_next(&self) {
        let due = self.next_due();
        if due != u64::MAX {
            self.shared.plan(due);
        }
    }

    /// Sends on this connection what is under way, or else what there is now. False if there is
    /// nothing more to do until something happens.
    fn send_on(self: &Arc<Self>, link: &Arc<Link>, outbox: &mut Outbox) -> bool {
        outbox.turn_to(link);
        if outbox.rest().is_empty() {
            outbox.clear();
            {
                let mut state = self.state.lock();
                if state.machine.sending() != Some(link.id) {
                    // What is there is for another connection that was made meanwhile.
                    return true;
                }
                core::mem::swap(&mut outbox.plain, &mut state.wires.out);
                state.wires.uncork();
            }
            if !outbox.seal() {
                self.broken(link, Ending::Reset);
                return true;
            }
        }
        !outbox.rest().is_empty() && self.push(link, outbox)
    }

    /// Sends once, if a connection is up and nobody else is sending. Returns whether nothing is
    /// left to send.
    pub(super) fn transmit_once(self: &Arc<Self>) -> bool {
        let Some(mut outbox) = self.outbox.try_lock() else {
            return false;
        };
        let link = {
            let state = self.state.lock();
            state.link(state.machine.up()).cloned()
        };
        let Some(link) = link else {
            return false;
        };
        self.send_on(&link, &mut outbox);
        outbox.rest().is_empty() && self.state.lock().wires.out.is_empty()
    }

    /// Runs what is due. Returns the connection to send on, if there is one.
    fn next(self: &Arc<Self>, outbox: &Outbox) -> Option<Arc<Link>> {
        let is_running = self.shared.is_running();
        let (link, later) = {
            let mut state = self.state.lock();
            state.wires.cork.release();
            let seen = state.seen(is_running, outbox.rest().is_empty());
            let (id, later) = state.call(|machine, fx| machine.step(recent_ms(), &seen, fx));
            let link = state.link(id);
            if let Some(link) = link.filter(|_| seen.retransmits > 0) {
                link.socket.limit_backoff();
            }
            (link.cloned(), later)
        };
        self.settle(later);
        link
    }

    /// Sends once; false if there is nothing more to do until something happens.
    fn push(self: &Arc<Self>, link: &Arc<Link>, outbox: &mut Outbox) -> bool {
        let sent = link.socket.send(outbox.rest());
        if trace::send() {
            trace::tell_send(self.node.0, sent);
        }
        match sent {
            Ok(sent) => {
                outbox.done += sent;
                self.with(|machine, _fx| machine.has_sent(recent_ms(), link.id));
                true
            }
            Err(e) if e == EAGAIN => {
                self.with(|machine, _fx| machine.blocked(recent_ms(), link.id));
                false
            }
            Err(_) => {
                self.broken(link, Ending::Reset);
                true
            }
        }
    }

    /// Makes the connection that the machine wants.
    pub(super) fn connect(self: &Arc<Self>, id: ConnectionId) {
        let Ok(link) = self.make(id) else {
            self.with(|machine, fx| machine.not_begun(recent_ms(), id, fx));
            return self.look();
        };
        let unused = {
            let mut state = self.state.lock();
            match state.machine.keeps(id) {
                true => state.wires.links.add(link),
                // Membership has said something meanwhile.
                false => Some(link),
            }
        };
        drop(unused);
        // It may be done already, and the peer's first words here.
        self.look();
        self.receive_later();
    }

    fn make(self: &Arc<Self>, id: ConnectionId) -> Result<Arc<Link>> {
        let waker = Waker::new(self.clone())?;
        let (config, path, session) = self.session(Side::Connector);
        // Where nobody proves anything, this at least no user of this node can do.
        let is_reserved = config.proof == Proof::None;
        let (port, mark) = (self.shared.port(), self.shared.mark(&path));
        let socket = Socket::connect(&path.from, &path.to, port, is_reserved, mark)?;
        Link::new(id, Watched::new(socket, waker), session)
    }

    /// A connection has ended.
    pub(super) fn broken(self: &Arc<Self>, link: &Arc<Link>, ending: Ending) {
        self.with(|machine, fx| machine.broken(recent_ms(), link.id, ending, fx));
        self.look();
    }

    /// The peer has made a connection, on this way and from this port.
    pub(in crate::transport) fn accepted(
        self: &Arc<Self>,
        socket: Watched<Waker>,
        path: Path,
        port: Port,
    ) {
        let id = self.state.lock().machine.name();
        let (config, _, session) = self.session(Side::Acceptor);
        let Ok(link) = Link::new(id, socket, session) else {
            // The peer tries again.
            return;
        };
        let (unused, later) = {
            let mut state = self.state.lock();
            if state.machine.config() != config {
                // An earlier incarnation would prove itself for this one. The peer tries again.
                drop(state);
                return drop(link);
            }
            let accept = |machine: &mut Connections<_>, fx: &mut Fx<'_>| {
                machine.accepted_from(recent_ms(), id, path, port, fx);
            };
            let ((), later) = state.call(accept);
            let unused = match state.machine.keeps(id) {
                true => state.wires.links.add(link),
                false => Some(link),
            };
            (unused, later)
        };
        drop(unused);
        self.settle(later);
        self.receive_later();
        self.look();
    }
}
