// SPDX-License-Identifier: GPL-2.0-only
//! One incarnation of one node: takes inputs, and passes them to the part they are for.
//!
//! Every input ends in [`Core::settle`], which carries out what follows from the changed state:
//! deliveries, proposals, quorum. Parts: `hear` (packets and heartbeats), `quorum` (who may decide
//! and who may act), `plan` (which view there should be), `propose` and `accept` (the two sides of
//! a ballot), `install` (views), `step` (when heartbeats go), `tie` (two nodes of which one is
//! silent), `strangers` (nodes with another file), `links` (what goes on which of several),
//! `change` (another configuration while it runs), `recount` (one with other nodes or votes),
//! `offer` (the cluster's file for who has an old one), `absent` (whose votes count while nodes are
//! away), `ring` (another key), `last_word` (daemons that ended), `evidence` and `verdict` (daemons
//! and lock wires that are dead), `local` (clients), `detector` (who is heard), `timer`, `versions`
//! (nodes of other releases), `troubles` and `status`.

mod absent;
mod accept;
mod admission;
mod change;
mod contest;
mod detector;
mod dropped;
mod evidence;
mod hear;
mod install;
mod kept_out;
mod last_word;
mod links;
mod local;
mod moves;
mod offer;
mod plan;
mod probe;
mod propose;
mod quorum;
mod recount;
mod returned;
mod ring;
mod status;
mod step;
mod storage;
mod strangers;
#[cfg(test)]
mod tests;
mod tie;
mod timer;
mod troubles;
mod verdict;
mod versions;
mod victims;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use crate::Config;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Level;
use crate::LinkId;
use crate::Member;
use crate::NodeId;
use crate::RememberedConfig;
use crate::Sink;
use crate::ViewId;
use crate::file_parts::FileParts;
use crate::groups::Groups;
use crate::order::Order;
use crate::order::Out;
use crate::peer::Peer;
use crate::seal::DATAGRAM_LIMIT;
use crate::seal::Drop;
use crate::seal::HEADER;
use crate::seal::Header;
use crate::seal::Key;
use crate::seal::Keys;
use crate::seal::TAG;
use crate::sizes::SMALLEST;
use crate::wire::Ballot;
use crate::wire::Chunk;
use crate::wire::Entry;
use crate::wire::Message;
use crate::wire::NUMBER_LIMIT;
use crate::wire::PREFIX;
use crate::wire::Value;
use crate::wire::entries_of_run;
use crate::wire::pack;
use crate::wire::pieces;

pub use change::LiveConfig;
pub use evidence::DeadWire;
pub use links::LinkState;
pub use links::LinkStatus;
pub use moves::member_cannot_move;
pub use ring::KeyNews;
pub(crate) use ring::Unopened;
pub use status::PeerStatus;
pub use status::Status;
pub use versions::PROTOCOL;

use absent::Attendance;
use dropped::Dropped;
use evidence::Evidence;
use kept_out::KeptOut;
use local::LocalGroup;
use probe::Probe;
use propose::Proposer;
use returned::Fenced;
use ring::Ring;
use storage::Storage;
use strangers::Strangers;
use tie::Outlived;
use tie::Standoff;
use troubles::Trouble;
use victims::Victims;

/// How far this node is with joining or leaving the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// In no view yet; looks for nodes to form one with, or for one to join.
    Joining,
    /// In a view.
    Member,
    /// In a view, and asked to leave; the others have not agreed yet.
    Leaving,
    /// Its leave is agreed; it waits until the others went on.
    Going {
        /// When the leave was agreed. The core ends a detection time later at the latest.
        since: Instant,
    },
    /// This node has left cleanly, and does nothing more.
    Left,
    /// The others went on without it; it does nothing more.
    Expelled,
    /// The cluster does not take it; it does nothing more.
    Refused,
}

impl Standing {
    /// Whether this incarnation takes no part any more.
    #[must_use]
    pub fn is_end(self) -> bool {
        match self {
            Self::Joining | Self::Member | Self::Leaving | Self::Going { .. } => false,
            Self::Left | Self::Expelled | Self::Refused => true,
        }
    }
}

/// The view in force.
#[derive(Debug)]
struct Installed {
    value: Value,
    order: Order,
    groups: Groups,
    /// Members whose clean leave was delivered.
    leaving: BTreeSet<NodeId>,
    /// Number of the view each member joined in, as far as this node knows.
    joined_in: BTreeMap<NodeId, u64>,
    /// Other members told to be up.
    up: BTreeMap<NodeId, Incarnation>,
    /// The highest protocol that all members are known to have.
    protocol: u16,
}

/// The state that this node must remember as an acceptor of ballots.
#[derive(Debug, Default)]
struct Acceptor {
    promised: Ballot,
    /// When something of the promised ballot was last seen.
    promised_at: Instant,
    /// Promised for a successor of the present view that is not installed yet.
    blocked: bool,
    /// Accepted and not known to be decided.
    pending: Option<(Ballot, Value)>,
    /// The acknowledgement that waits for the disk: proposer, ballot and view number.
    owed: Option<(NodeId, Ballot, u64)>,
}

/// One incarnation of one node. See the crate's head.
#[derive(Debug)]
pub struct Core {
    config: Config,
    digest: u64,
    /// See [`Config::majorities`].
    majorities: u64,
    others: change::Others,
    recount: Option<recount::Recount>,
    ring: Ring,
    /// Seals what this incarnation sends.
    key: Key,
    packets: u64,
    messages: u32,
    peers: BTreeMap<NodeId, Peer>,
    /// When a link was last left because it failed with some node.
    doubted: BTreeMap<LinkId, Instant>,
    standing: Standing,
    view: Option<Installed>,
    /// Entries of the view before, for members that lack some.
    previous: Option<(ViewId, BTreeMap<u64, Entry>)>,
    acceptor: Acceptor,
    proposer: Proposer,
    /// Largest number of a view this node accepted, in this or an earlier incarnation.
    floor: u64,
    storage: Storage,
    /// The file of the last quorate view.
    remembered: RememberedConfig,
    strangers: Strangers,
    born: Instant,
    /// Largest round seen.
    round: u64,
    /// Heartbeats sent, each to all.
    beats: u64,
    /// Nodes that did not answer a proposal; not proposed again before this time.
    avoided: BTreeMap<NodeId, Instant>,
    /// The set of members that would be proposed, and since when it is that.
    settling: Option<(Vec<Member>, Instant)>,
    /// The period in which this node could not act while others in another view could.
    outvoted_since: Option<accept::Outvoted>,
    local: BTreeMap<String, LocalGroup>,
    /// Own chunks while there is no view.
    waiting: VecDeque<Chunk>,
    /// Messages to this node itself.
    loopback: VecDeque<Message>,
    /// Messages of groups to others, until all that has come is taken: see [`Self::next_timeout`].
    outbox: BTreeMap<NodeId, Vec<Message>>,
    /// When the next heartbeat is due, and when the last one was sent to all.
    beat_at: Instant,
    beaten_at: Instant,
    look_at: Option<Instant>,
    input_at: Instant,
    /// When the last pause of this node ended.
    resumed_at: Option<Instant>,
    /// The longest a heartbeat of this node was late.
    longest_pause_ms: u64,
    told_quorate: Option<bool>,
    /// When the quorum state was last told.
    quorate_at: Instant,
    random: u64,
    counters: BTreeMap<&'static str, u64>,
    /// Something changed that may call for another view, or change who can be trusted.
    changed: bool,
    /// How often it was worked out which view there should be.
    #[cfg(test)]
    plans: u64,
    dropped: Dropped,
    /// Questions whether a node lives.
    probes: Vec<Probe>,
    fenced: Fenced,
    kept_out: KeptOut,
    victims: Victims,
    /// The parts of files that were offered to this node while it waits to join.
    offered: FileParts,
    attendance: Attendance,
    evidence: Evidence,
    /// The troubles that have been logged.
    told_troubles: BTreeSet<Trouble>,
    standoff: Standoff,
    /// The other of two voting nodes, while this node goes on because it was fenced.
    outlived: Option<Outlived>,
    /// A cluster may begin without nodes that were never seen: an operator said so.
    waives: bool,
    /// The kernel's own lock manager is loaded although the file names ours.
    lacks_module: bool,
    /// The highest protocol that this node announces: [`PROTOCOL`], or an earlier one in tests.
    own_protocol: u16,
}

impl Core {
    /// Begins an incarnation. The first heartbeat is due at once.
    ///
    /// # Panics
    /// If the configuration does not contain this node, or another one that shares no link with it.
    #[must_use]
    pub fn new(config: Config, now: Instant) -> Self {
        assert!(
            config.nodes.contains_key(&config.node),
            "the configuration contains this node"
        );
        assert!(
            config.view_floor <= NUMBER_LIMIT,
            "a view number from disk is checked before"
        );
        let keys = Keys::new(&config.cluster, &config.key);
        let key = keys.key(config.node, config.incarnation);
        let own = &config.nodes[&config.node].addresses;
        let others = config.nodes.iter().filter(|(id, _)| **id != config.node);
        let peers = others
            .map(|(id, node)| {
                let mut shared = node.addresses.clone();
                shared.retain(|link, _| own.contains_key(link));
                (*id, Peer::new(shared))
            })
            .collect();
        Self {
            digest: config.digest(),
            majorities: config.majorities(),
            others: change::Others::default(),
            recount: None,
            floor: config.view_floor,
            storage: Storage::default(),
            remembered: config.remembered,
            strangers: Strangers::default(),
            born: now,
            random: config.seed,
            ring: Ring::new(keys),
            key,
            packets: 0,
            messages: 0,
            peers,
            doubted: BTreeMap::new(),
            standing: Standing::Joining,
            view: None,
            previous: None,
            acceptor: Acceptor::default(),
            proposer: Proposer::Idle { not_before: now },
            round: 0,
            beats: 0,
            avoided: BTreeMap::new(),
            settling: None,
            outvoted_since: None,
            local: BTreeMap::new(),
            waiting: VecDeque::new(),
            loopback: VecDeque::new(),
            outbox: BTreeMap::new(),
            beat_at: now,
            beaten_at: Instant::default(),
            look_at: None,
            input_at: now,
            resumed_at: None,
            longest_pause_ms: 0,
            told_quorate: None,
            quorate_at: now,
            counters: BTreeMap::new(),
            changed: true,
            #[cfg(test)]
            plans: 0,
            dropped: Dropped::default(),
            probes: Vec::new(),
            fenced: Fenced::default(),
            kept_out: KeptOut::default(),
            victims: Victims::default(),
            offered: FileParts::default(),
            attendance: Attendance::default(),
            evidence: Evidence::new(now),
            told_troubles: BTreeSet::new(),
            standoff: Standoff::default(),
            outlived: None,
            waives: false,
            lacks_module: false,
            own_protocol: PROTOCOL,
            config,
        }
    }

    /// A datagram came to this node's address on a link.
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        from: Endpoint,
        datagram: &[u8],
        fx: &mut dyn Sink,
    ) {
        if self.standing.is_end() {
            return;
        }
        self.notice_pause(now, fx);
        self.count("packets_in");
        match self.open(now, from, datagram, fx) {
            Ok(Some((sender, Message::Heartbeat(beat)))) => {
                self.handle_heartbeat(now, (sender, from), beat, fx);
            }
            Ok(Some((sender, message))) => {
                self.note_message(sender, from.link, &message);
                self.handle_message(now, sender, message, fx);
            }
            Ok(None) => {}
            Err(reason) => self.drop_packet(now, reason, from, fx),
        }
        self.settle(now, fx);
    }

    fn handle_message(&mut self, now: Instant, from: NodeId, message: Message, fx: &mut dyn Sink) {
        self.changed |= message.is_about_views();
        match message {
            // Heartbeats come only from other nodes, and are handled where their link is known.
            Message::Heartbeat(_) => {}
            Message::Propose {
                ballot,
                base,
                members,
            } => self.handle_propose(now, from, ballot, base, &members, fx),
            Message::Promise {
                ballot,
                base,
                received,
                floor,
                pending,
            } => self.handle_promise(now, from, ballot, base, received, floor, pending, fx),
            Message::Reject { ballot, promised } => {
                self.handle_reject(now, ballot, promised, fx);
            }
            Message::Accept { ballot, value } => self.handle_accept(now, from, ballot, value, fx),
            Message::Accepted { ballot } => self.handle_accepted(now, from, ballot, fx),
            Message::Commit { id } => self.handle_decided(now, from, id, fx),
            Message::FetchView { id } => self.handle_fetch_view(from, id, fx),
            Message::Install { value } => self.handle_install(now, from, value, fx),
            Message::Fetch { view, first, last } => {
                self.handle_fetch(from, view, first, last, fx);
            }
            Message::Fill { view, entry } => self.handle_fill(now, from, view, entry, fx),
            // Looked at when they came: see `strangers` and `offer`.
            Message::File { .. } | Message::Offer { .. } => {}
            Message::Refuse { incarnation, text } => {
                self.handle_refuse(from, incarnation, &text, fx);
            }
            Message::Submit {
                view,
                number,
                chunks,
                received,
                highest,
            } => self.ordering(view, fx, |order, out| {
                order.take_ack(from, received, highest, now, out);
                order.take_submit(from, number, chunks, out);
            }),
            Message::Order {
                view,
                entries,
                stable,
            } => self.ordering(view, fx, |order, out| {
                order.take_order(from, entries, stable, out);
            }),
            Message::Run {
                view,
                sequence,
                sender,
                number,
                chunks,
                stable,
            } => self.ordering(view, fx, |order, out| {
                let entries = entries_of_run(sequence, sender, number, chunks);
                order.take_order(from, entries, stable, out);
            }),
            Message::Ack {
                view,
                received,
                highest,
            } => self.ordering(view, fx, |order, out| {
                order.take_ack(from, received, highest, now, out);
            }),
            Message::Stable { view, stable } => {
                self.ordering(view, fx, |order, _| order.take_stable(from, stable));
            }
        }
    }

    /// Does something to the order of the present view. Messages of another view
    /// are late, or early: then their sender sends them again.
    fn ordering(
        &mut self,
        view: ViewId,
        fx: &mut dyn Sink,
        action: impl FnOnce(&mut Order, &mut Out),
    ) {
        if let Some(installed) = &mut self.view
            && installed.value.id == view
        {
            let mut out = Out::new();
            action(&mut installed.order, &mut out);
            self.post_all(out, fx);
        }
    }

    /// Carries out the consequences of a state change until none is left. Steps that cost work for
    /// each node are skipped if their inputs have not changed: most packets only carry messages.
    fn settle(&mut self, now: Instant, fx: &mut dyn Sink) {
        let mut changed = false;
        loop {
            self.deliver(now, fx);
            if std::mem::take(&mut self.changed) {
                changed = true;
                self.consider(now, fx);
            }
            let Some(message) = self.loopback.pop_front() else {
                break;
            };
            let me = self.config.node;
            self.handle_message(now, me, message, fx);
            if self.standing.is_end() {
                return;
            }
        }
        if changed {
            self.note_protocol();
            self.tell_peers(now, fx);
            self.tell_quorum(now, fx);
            self.look_after_tie(now, fx);
        }
        if self.look_at.is_none() && self.is_busy() {
            self.look_at = Some(now.after(self.config.resend_ms()));
        }
    }

    /// Whether something must be looked after before the next heartbeat.
    fn is_busy(&self) -> bool {
        self.proposer.is_active()
            || self.settling.is_some()
            || self.view.as_ref().is_some_and(|view| view.order.is_busy())
    }

    /// Looks after what may have been lost.
    fn look(&mut self, now: Instant, fx: &mut dyn Sink) {
        let (mut out, mut lossy) = (Vec::new(), Vec::new());
        if let Some(installed) = &mut self.view {
            lossy = installed.order.look(&mut out);
        }
        self.doubt_links(now, &lossy, fx);
        let mut again: BTreeMap<NodeId, Vec<Message>> = BTreeMap::new();
        for (to, message) in out {
            again.entry(to).or_default().push(message);
        }
        for (to, messages) in again {
            for at in self.endpoints(to) {
                // The link may have ceased to carry long datagrams.
                self.post_packed((to, at), messages.clone(), SMALLEST, fx);
            }
        }
        self.look_after_proposal(now, fx);
    }

    fn post_all(&mut self, out: Vec<(NodeId, Message)>, fx: &mut dyn Sink) {
        for (to, message) in out {
            if message.is_of_a_group() && to != self.config.node {
                self.outbox.entry(to).or_default().push(message);
            } else {
                self.post(to, &message, fx);
            }
        }
    }

    /// Sends a message at once to a configured node, this one included.
    fn post(&mut self, to: NodeId, message: &Message, fx: &mut dyn Sink) {
        if to == self.config.node {
            self.loopback.push_back(message.clone());
        } else {
            self.post_everywhere(to, message, fx);
        }
    }

    /// Sends the messages of groups that have come together, in as few packets as they fit.
    fn empty_outbox(&mut self, fx: &mut dyn Sink) {
        for (to, messages) in std::mem::take(&mut self.outbox) {
            let Some(peer) = self.peers.get(&to) else {
                continue;
            };
            let used = peer.used;
            if self.is_in_doubt(peer) {
                let others = peer.endpoints().filter(|at| *at != used);
                for at in others.collect::<Vec<Endpoint>>() {
                    self.post_packed((to, at), messages.clone(), self.group_room(to, at), fx);
                }
            }
            self.post_packed((to, used), messages, self.group_room(to, used), fx);
        }
    }

    /// Sends messages of groups in datagrams no longer than `room`.
    fn post_packed(
        &mut self,
        to: (NodeId, Endpoint),
        messages: Vec<Message>,
        room: usize,
        fx: &mut dyn Sink,
    ) {
        let key = self.key.clone();
        let protocol = self.view.as_ref().map_or(1, |view| view.protocol);
        for message in pack(messages, room - HEADER - TAG - PREFIX, protocol) {
            self.seal_and_send(&key, to, &message, room, fx);
        }
    }

    /// Sends a message to another node on all links.
    fn post_everywhere(&mut self, to: NodeId, message: &Message, fx: &mut dyn Sink) {
        for at in self.endpoints(to) {
            self.post_to(to, at, message, fx);
        }
    }

    fn endpoints(&self, node: NodeId) -> Vec<Endpoint> {
        let peer = self.peers.get(&node);
        peer.iter().flat_map(|peer| peer.endpoints()).collect()
    }

    fn post_to(&mut self, to: NodeId, at: Endpoint, message: &Message, fx: &mut dyn Sink) {
        let key = self.key.clone();
        self.post_under(&key, to, at, message, fx);
    }

    /// The same under another key of this incarnation: each packet has a counter of its own,
    /// whichever key it is sealed with.
    fn post_under(
        &mut self,
        key: &Key,
        to: NodeId,
        at: Endpoint,
        message: &Message,
        fx: &mut dyn Sink,
    ) {
        // Messages about views go out after the messages sent within those views.
        self.empty_outbox(fx);
        // A heartbeat is padded on purpose. Whatever a view depends on must not depend on what a
        // link may have ceased to carry.
        let is_heartbeat = matches!(message, Message::Heartbeat(_));
        let room = if is_heartbeat {
            DATAGRAM_LIMIT
        } else {
            SMALLEST
        };
        self.seal_and_send(key, (to, at), message, room, fx);
    }

    /// Sends a message in as many datagrams of at most `room` bytes as it takes.
    fn seal_and_send(
        &mut self,
        key: &Key,
        (to, at): (NodeId, Endpoint),
        message: &Message,
        room: usize,
        fx: &mut dyn Sink,
    ) {
        self.messages = self.messages.wrapping_add(1);
        for body in pieces(self.messages, &message.encode(), room - HEADER - TAG) {
            self.packets += 1;
            self.count("packets_out");
            let header = Header {
                from: self.config.node,
                to,
                incarnation: self.config.incarnation,
                counter: self.packets,
                link: at.link,
            };
            let bytes = self.ring.present().seal(key, &header, &body);
            fx.push(Effect::Send { to: at, bytes });
        }
    }

    /// The longest datagram that gets to a node on a link.
    fn group_room(&self, to: NodeId, at: Endpoint) -> usize {
        let remote = self.peers.get(&to).and_then(|peer| peer.remote.as_ref());
        let link = remote.and_then(|remote| remote.links.get(&at.link));
        link.map_or(SMALLEST, |link| link.sizes.room())
    }

    fn count(&mut self, name: &'static str) {
        *self.counters.entry(name).or_default() += 1;
    }

    fn drop_packet(&mut self, now: Instant, reason: Drop, from: Endpoint, fx: &mut dyn Sink) {
        self.count(reason.name());
        let known = self.peers.values().any(|peer| peer.is_at(from));
        let from = from.address;
        self.dropped
            .note(now, reason, known.then_some(from), from, fx);
    }

    /// The next random number (splitmix64): for tags and back-off, never for keys.
    fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn view_id(&self) -> Option<ViewId> {
        self.view.as_ref().map(|installed| installed.value.id)
    }

    fn me(&self) -> Member {
        Member {
            node: self.config.node,
            incarnation: self.config.incarnation,
            boot: self.config.boot,
        }
    }
}

fn log(fx: &mut dyn Sink, level: Level, text: String) {
    fx.push(Effect::Log { level, text });
}
