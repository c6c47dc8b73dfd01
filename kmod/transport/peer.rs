// SPDX-License-Identifier: GPL-2.0-only
//! One peer: the sockets and work items around its connections (`lockcore/connection.rs`), and
//! around the conversation in them (`lockcore/peer.rs`).
//!
//! Two work items see to the sockets, each never twice at once; a task that asks the peer something
//! also sends it itself, if nobody else is sending ([`PeerNode::flush`]). *Receive* reads from the
//! connections a peer has, feeds packets to the conversation and delivers what comes out of it, in
//! order. *Send* has the machine see to the connection, makes the one it wants, and pushes what the
//! conversation wants sent into it. Everything that is decided is decided by the machine, under the
//! mutex `state`; sockets are made and released without it.

mod pace;
mod receive;
mod send;
mod waker;

use kernel::{
    impl_has_hr_timer,
    impl_has_work,
    new_mutex,
    new_work,
    prelude::*,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        Arc,
        ArcBorrow,
        Mutex, //
    },
    time::{
        hrtimer::{
            ArcHrTimerHandle,
            HrTimer,
            HrTimerCallback,
            HrTimerCallbackContext,
            HrTimerHandle,
            HrTimerPointer,
            HrTimerRestart,
            RelativeMode, //
        },
        Delta,
        Monotonic, //
    },
    workqueue::{
        Work,
        WorkItem, //
    }, //
};

use super::{
    link,
    Flush,
    NodeConfig,
    Path,
    PeerInfo,
    Sent,
    Shared, //
};
use crate::ffi::completion::Latch;
use crate::ffi::crypto::{
    self,
    Library, //
};
use crate::ffi::memory::{
    NoReclaim,
    Reserves, //
};
use crate::ffi::task;
use crate::ffi::time::{
    self,
    recent_ms, //
};
use crate::ffi::trace;
use crate::lockcore::connection::{
    ConnectionEffects,
    ConnectionId,
    Connections,
    Ending,
    Seen,
    SocketState,
    Suspicion,
    CONNECTIONS_MAX, //
};
use crate::lockcore::cork::{
    Cork,
    Duty,
    Urgency, //
};
use crate::lockcore::members::NodeId;
use crate::lockcore::peer::{
    PeerEffects,
    PeerState, //
};
use crate::lockcore::secure::{
    Extensions,
    Key,
    NodeIncarnation,
    Session,
    Side,
    COMPRESSION, //
};
use crate::lockcore::wire::header::Header;
use crate::lockcore::wire::options;
use crate::quiet::Quiet;
use send::Outbox;

pub(super) use waker::Waker;

type Link = link::Link<Waker>;
type Links = link::Links<Waker>;

/// Pause before memory is asked for again.
const NO_MEMORY_MS: u32 = 10;

struct State {
    machine: Connections<Path>,
    /// The key of this incarnation and the peer's; `None`: the peer uses cleartext.
    key: Option<Key>,
    /// The way by which was sent last.
    last: Option<Path>,
    wires: Wires,
    /// Whether a task sleeps on [`PeerNode::acknowledged`].
    has_waiters: bool,
}

/// The connections and buffers that the machine controls.
struct Wires {
    /// Id of the peer in the cluster.
    node: NodeId,
    links: Links,
    /// The bytes to write to the sending connection.
    out: KVVec<u8>,
    /// Decides when `out` is sent: at once, or together with what follows.
    cork: Cork,
    /// The timer, while `out` waits for it. This keeps the peer, until it sends or is closed.
    pause: Option<ArcHrTimerHandle<PeerNode>>,
}

impl Wires {
    /// Whether `out` has nothing but receipts, which wait for more.
    fn holds_receipts(&mut self) -> bool {
        self.cork.holds(recent_ms(), self.out.len())
    }

    /// All of `out` was taken to be sent.
    fn uncork(&mut self) {
        if self.pause.take().is_some_and(|mut pause| !pause.cancel()) {
            self.cork.waited_in_vain();
        }
        self.cork.sent();
    }
}

/// One peer with its sockets, its buffers and the two work items that serve them.
#[pin_data]
pub(super) struct PeerNode {
    node: NodeId,
    /// Id and incarnation of this node.
    own: NodeIncarnation,
    shared: Arc<Shared>,
    /// Packets that no lockspace could read.
    unreadable: Atomic<u64>,
    /// The task that takes packets of the peer, 0: none. Its replies to the peer go out together
    /// when it has taken all those packets.
    corked_by: Atomic<u32>,
    /// Lines about connections that were refused.
    refusals: Quiet,
    #[pin]
    state: Mutex<State>,
    #[pin]
    outbox: Mutex<Outbox>,
    /// Opened after each batch of received packets. Opened and closed only under `state`.
    #[pin]
    acknowledged: Latch,
    #[pin]
    receive: Work<PeerNode, 0>,
    #[pin]
    send: Work<PeerNode, 1>,
    /// Ends a pause of the cork.
    #[pin]
    timer: HrTimer<PeerNode>,
}

impl_has_work! {
    impl HasWork<Self, 0> for PeerNode { self.receive }
}
impl_has_work! {
    impl HasWork<Self, 1> for PeerNode { self.send }
}

impl_has_hr_timer! {
    impl HasHrTimer<Self> for PeerNode { mode: RelativeMode<Monotonic>, field: self.timer }
}

impl HrTimerCallback for PeerNode {
    type Pointer<'a> = Arc<Self>;

    fn run(this: ArcBorrow<'_, Self>, _: HrTimerCallbackContext<'_, Self>) -> HrTimerRestart {
        // In an interrupt. The handle outlives this call, so no last reference is dropped here.
        Arc::<Self>::from(this).look();
        HrTimerRestart::NoRestart
    }
}

impl WorkItem<0> for PeerNode {
    type Pointer = Arc<PeerNode>;

    fn run(this: Arc<PeerNode>) {
        let _memory = NoReclaim::enter();
        this.receive_all();
    }
}

impl WorkItem<1> for PeerNode {
    type Pointer = Arc<PeerNode>;

    fn run(this: Arc<PeerNode>) {
        let _memory = NoReclaim::enter();
        this.transmit();
    }
}

/// Appends to a buffer, however long memory takes: what is appended was accepted. It is taken from
/// the reserves, so that this does not wait while the kernel has a page left.
fn append(buffer: &mut KVVec<u8>, bytes: &[u8]) {
    while buffer.extend_from_slice(bytes, GFP_NOWAIT).is_err() {
        time::sleep_ms(NO_MEMORY_MS);
    }
}

/// Whether much waits for a peer that may still take it: one that is down or shares no lockspace
/// any more keeps what it has until it comes back.
fn is_crowded(machine: &Connections<Path>, lockspace: u32) -> bool {
    let peer = machine.peer();
    machine.is_open() && peer.users() > 0 && peer.is_congested(lockspace)
}

/// The directions that have ended: bit 2 ours, bit 3 the peer's.
fn ended_bits(state: PeerState) -> u32 {
    const OURS: u32 = 1 << 2;
    const ITS: u32 = 1 << 3;
    match state {
        PeerState::Closed | PeerState::Established => 0,
        PeerState::FinWait1 | PeerState::FinWait2 => OURS,
        PeerState::CloseWait => ITS,
        PeerState::LastAck | PeerState::Closing => OURS | ITS,
    }
}

/// Takes what the machine wants done.
struct Fx<'a> {
    wires: &'a mut Wires,
    later: Later,
}

/// The work to do after the mutex is released.
#[must_use]
#[derive(Default)]
struct Later {
    /// Connections to be released.
    dropped: [Option<Arc<Link>>; CONNECTIONS_MAX],
    /// The connection to be made.
    connect: Option<ConnectionId>,
    /// There is a new connection to send on.
    is_connected: bool,
    /// The same, by another way than before.
    moved: Option<Path>,
    /// The suspicion to report to membership.
    suspicion: Option<Suspicion>,
    /// The conversation has ended.
    has_ended: bool,
}

impl Fx<'_> {
    /// Tells who watches of a sequenced packet; also when it is sent again.
    #[cold]
    fn show(&self, packet: &[u8]) {
        if let Some(envelope) = options::decode(packet) {
            trace::tell_sent(self.wires.node.0, envelope.seq, envelope.inner);
        }
    }
}

impl PeerEffects for Fx<'_> {
    fn transmit(&mut self, bytes: &[u8]) {
        if trace::send_message() || trace::send_rcom() {
            self.show(bytes);
        }
        append(&mut self.wires.out, bytes);
    }

    fn closed(&mut self) {
        self.later.has_ended = true;
    }
}

impl ConnectionEffects for Fx<'_> {
    fn connect(&mut self, id: ConnectionId) {
        self.later.connect = Some(id);
    }

    fn send_on(&mut self, _id: ConnectionId) {
        self.later.is_connected = true;
        self.wires.out.clear();
    }

    fn give_up(&mut self, id: ConnectionId, ending: Ending) {
        let Some(link) = self.wires.links.take(id) else {
            return;
        };
        match ending {
            Ending::Reset => {}
            Ending::InOrder => link.socket.end_in_order(),
        }
        // There are no more than it has room for.
        if let Some(place) = self.later.dropped.iter_mut().find(|place| place.is_none()) {
            *place = Some(link);
        }
    }

    fn suspect(&mut self, suspicion: Suspicion) {
        self.later.suspicion = Some(suspicion);
    }
}

impl State {
    /// Calls `f` with the machine. The packets that the machine keeps or sends can no longer be
    /// refused, and a task that needs the mutex must not wait for memory.
    fn call<R>(&mut self, f: impl FnOnce(&mut Connections<Path>, &mut Fx<'_>) -> R) -> (R, Later) {
        let _reserves = Reserves::enter();
        let mut fx = Fx {
            wires: &mut self.wires,
            later: Later::default(),
        };
        let result = f(&mut self.machine, &mut fx);
        let mut later = fx.later;
        if later.is_connected {
            let path = self.machine.address();
            let before = self.last.replace(path);
            later.moved = Some(path).filter(|_| before.is_some_and(|before| before != path));
        }
        (result, later)
    }

    /// A connection in use whose socket is there.
    fn link(&self, id: Option<ConnectionId>) -> Option<&Arc<Link>> {
        id.and_then(|id| self.wires.links.get(id))
    }

    /// How things are; `is_idle`: the outbox is known to be empty.
    fn seen(&self, is_running: bool, is_idle: bool) -> Seen {
        let sending = self.link(self.machine.sending());
        let receiving = self.link(self.machine.receiving());
        Seen {
            is_running,
            // Without a socket it is about to be made.
            sending: sending.map_or(SocketState::Connecting, |link| link.state()),
            receiving: receiving.map_or(SocketState::Closed, |link| link.state()),
            retransmits: sending.map_or(0, |link| link.socket.retransmits()),
            is_drained: is_idle && self.wires.out.is_empty(),
        }
    }
}

impl PeerNode {
    /// A peer that membership has named.
    pub(super) fn new(
        shared: Arc<Shared>,
        own: NodeIncarnation,
        node: NodeId,
        config: NodeConfig,
        key: Option<Key>,
    ) -> Result<Arc<Self>> {
        let state = State {
            machine: Connections::new(own.node, node, config),
            key,
            last: None,
            has_waiters: false,
            wires: Wires {
                node,
                links: Links::new(),
                out: KVVec::new(),
                cork: Cork::new(),
                pause: None,
            },
        };
        Arc::pin_init(
            pin_init!(Self {
                node,
                own,
                shared,
                unreadable: Atomic::new(0u64),
                corked_by: Atomic::new(0u32),
                refusals: Quiet::new(),
                state <- new_mutex!(state, "dlm_peer"),
                outbox <- new_mutex!(Outbox::new(), "dlm_outbox"),
                receive <- new_work!("dlm_receive"),
                send <- new_work!("dlm_send"),
                timer <- HrTimer::new(),
                acknowledged <- Latch::new(),
            }),
            GFP_KERNEL,
        )
    }

    /// Id of the peer in the cluster.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// As membership has it.
    pub(super) fn config(&self) -> NodeConfig {
        self.state.lock().machine.config()
    }

    /// Has the work item for receiving look. That it is queued already is fine.
    pub(super) fn receive_later(self: &Arc<Self>) {
        let _ = self.shared.queue.enqueue::<Arc<Self>, 0>(self.clone());
    }

    /// Has the work item for sending look. That it is queued already is fine.
    pub(super) fn look(self: &Arc<Self>) {
        let _ = self.shared.queue.enqueue::<Arc<Self>, 1>(self.clone());
    }

    /// How a connection with the present incarnation of the peer begins, if it proves itself, and
    /// what the peer was then: when membership has said something else since, the connection is
    /// none. The path is that of the connection that is being made.
    fn session(&self, side: Side) -> (NodeConfig, Path, Option<Session<Library>>) {
        let nonce = crypto::nonce();
        let state = self.state.lock();
        let config = state.machine.config();
        let peer = NodeIncarnation {
            node: self.node,
            incarnation: config.incarnation,
        };
        let key = state.key.clone();
        let extensions = match (self.shared.hooks.has_extensions)() {
            true => COMPRESSION,
            false => Extensions::NONE,
        };
        let session = key.map(|key| Session::new(side, self.own, peer, key, &nonce));
        let session = session.map(|session| session.announcing(extensions));
        (config, state.machine.address(), session)
    }

    /// Calls `f` with the machine, and does what it wants done.
    fn with<R>(self: &Arc<Self>, f: impl FnOnce(&mut Connections<Path>, &mut Fx<'_>) -> R) -> R {
        let (result, later) = self.state.lock().call(f);
        self.settle(later);
        result
    }

    /// Membership has something new about the peer.
    pub(super) fn configure(self: &Arc<Self>, config: NodeConfig, key: Option<Key>) {
        let ((), later) = {
            let mut state = self.state.lock();
            state.key = key;
            state.call(|machine, fx| machine.configure(config, fx))
        };
        self.settle(later);
        self.look();
        // It may have connected before it was known to be up.
        self.receive_later();
        // Nobody waits for the goodbye of a peer that is down.
        self.shared.ended.ring();
    }

    /// Ends it: no packet flows any more, and what waited is forgotten.
    pub(super) fn close(self: &Arc<Self>) {
        self.with(|machine, fx| {
            fx.wires.pause = None;
            machine.close(fx);
        });
        self.forget_outbox();
        self.shared.ended.ring();
    }

    /// No lockspace is left, and the time for goodbyes is over.
    pub(super) fn rest(self: &Arc<Self>) {
        self.with(|machine, fx| machine.rest(fx));
        self.forget_outbox();
    }

    /// Discards the data under way, which belongs to a connection that is gone.
    fn forget_outbox(&self) {
        let rest = core::mem::replace(&mut *self.outbox.lock(), Outbox::new());
        drop(rest);
    }

    /// The peer is a member of one lockspace more.
    pub(super) fn member_added(self: &Arc<Self>) {
        self.with(|machine, _fx| machine.member_added(recent_ms()));
        self.look();
    }

    /// The peer is a member of one lockspace less.
    pub(super) fn member_removed(self: &Arc<Self>) {
        self.with(|machine, fx| machine.member_removed(recent_ms(), fx));
        self.look();
    }

    /// This node leaves: ends the conversation in order.
    pub(super) fn say_goodbye(self: &Arc<Self>) {
        self.with(|machine, fx| machine.shutdown(recent_ms(), fx));
        self.look();
    }

    /// Whether a goodbye is under way with a peer that can answer it.
    pub(super) fn is_talking(&self) -> bool {
        self.state.lock().machine.is_talking()
    }

    /// Whether who makes packets for it should pause.
    pub(super) fn is_crowded(&self, lockspace: u32) -> bool {
        is_crowded(&self.state.lock().machine, lockspace)
    }

    /// Whether packets wait for somebody to send them.
    pub(super) fn has_unsent(&self) -> bool {
        !self.state.lock().wires.out.is_empty()
    }

    /// Another node has answered a message to this peer.
    pub(super) fn answered_for(&self) {
        self.state.lock().wires.cork.heard();
    }

    /// Gives a packet to the peer; see [`super::queue`].
    pub(super) fn send(self: &Arc<Self>, packet: &[u8], sequenced: bool, urgency: Urgency) -> Sent {
        self.with(|machine, fx| {
            let (now, before) = (recent_ms(), fx.wires.out.len());
            // Accepted, so it may take as long as it takes to get memory. No packet of ours is too
            // long or too short.
            while let Err(e) = machine.send(now, packet, sequenced, fx) {
                if e != ENOMEM {
                    pr_err!(
                        "node {}: internal error: dropped an outgoing packet of invalid length\n",
                        self.node.0
                    );
                    return Sent::default();
                }
                time::sleep_ms(NO_MEMORY_MS);
            }
            // The receiving task sends its answers when it has handled the whole batch.
            let Wires { out, cork, .. } = fx.wires;
            let duty = if self.corked_by.load(ordering::Relaxed) == task::pid() {
                cork.answer(out.len().saturating_sub(before), urgency);
                Duty::Nothing
            } else {
                cork.say(out.len(), urgency)
            };
            let is_up = machine.is_open() && machine.up().is_some();
            let duty = match duty {
                // Only the work item makes connections.
                Duty::Send | Duty::WakeAfter(_) if !is_up => Duty::Wake,
                duty => duty,
            };
            if let Duty::WakeAfter(us) = duty {
                // First, for dropping a handle stops the timer.
                fx.wires.pause = None;
                let pause = Delta::from_micros(i64::from(us));
                fx.wires.pause = Some(self.clone().start(pause));
            }
            Sent {
                is_crowded: Header::decode(packet)
                    .is_some_and(|header| is_crowded(machine, header.lockspace)),
                flush: match duty {
                    Duty::Send => Some(Flush::Now),
                    Duty::Wake => Some(Flush::Later),
                    Duty::Nothing | Duty::WakeAfter(_) => None,
                },
            }
        })
    }

    /// Sends the ready data once, if nobody else is sending. Another task is woken to send data
    /// that is left or comes meanwhile, or to make a connection.
    pub(super) fn flush(self: &Arc<Self>) {
        // The caller may be a file system that frees memory.
        let _memory = NoReclaim::enter();
        if self.transmit_once() {
            self.plan_next();
        } else {
            self.look();
        }
    }

    /// Returns the status of the peer, for tools.
    pub(super) fn info(&self) -> PeerInfo {
        let state = self.state.lock();
        let peer = state.machine.peer();
        let counts = peer.counts();
        let unreadable = self.unreadable.load(ordering::Relaxed);
        let refused = [counts.malformed, counts.duplicates, counts.gaps, unreadable];
        PeerInfo {
            node: self.node,
            config: state.machine.config(),
            address: state.machine.address().to,
            state: peer.state(),
            flags: ended_bits(peer.state()),
            version: peer.version().map_or(0, |version| version.to_raw()),
            suspicion: state.machine.suspicion(),
            sent: counts.sent,
            received: counts.received,
            resent: counts.resent,
            dropped: refused.into_iter().fold(0, u64::saturating_add),
            unacked: peer.unacked() as u64,
            acked_ms: match counts.acked_at {
                0 => None,
                at => Some(recent_ms().saturating_sub(at)),
            },
            stalled_ms: peer.stalled_ms(recent_ms()),
            duplicates: counts.duplicates,
            connections: state.machine.counts(),
        }
    }

    /// Does what the machine wanted done, without the mutex.
    fn settle(self: &Arc<Self>, later: Later) {
        let Later {
            dropped,
            connect,
            is_connected: _,
            moved,
            suspicion,
            has_ended,
        } = later;
        drop(dropped);
        if has_ended {
            self.shared.ended.ring();
        }
        if let Some(path) = moved {
            pr_info!(
                "node {}: DLM traffic switched to {}\n",
                self.node.0,
                path.to
            );
        }
        if let Some(suspicion) = suspicion {
            pr_info!(
                "node {}: connection suspicion: {}\n",
                self.node.0,
                suspicion.name()
            );
            (self.shared.hooks.suspicion_changed)(self.node, suspicion);
        }
        if let Some(id) = connect {
            self.connect(id);
        }
    }
}
