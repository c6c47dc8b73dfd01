// SPDX-License-Identifier: GPL-2.0-only
//! The invariants, numbered as at the top of the crate.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Departure;
use crate::Effect;
use crate::GroupView;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::NodeId;
use crate::View;

use super::cluster::DETECTION_MS;
use super::cluster::Node;

pub(super) type NodeIncarnation = (NodeId, Incarnation);

/// An event that one incarnation saw in one view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Seen {
    Group(GroupView),
    Message(NodeId, Payload),
}

impl Seen {
    /// Whether it is the end of a node's membership.
    fn ends(&self, node: NodeId) -> bool {
        match self {
            Self::Group(view) => !view.members.contains(&node),
            Self::Message(..) => false,
        }
    }

    /// Unique in a run: a number of group views, or a payload.
    fn key(&self) -> (u64, u64) {
        match self {
            Self::Group(view) => (0, view.number),
            Self::Message(_, payload) => (1, payload.0),
        }
    }
}

/// Number and length of a payload: the rest is zeroes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Payload(pub(super) u64, pub(super) usize);

impl Payload {
    pub(super) fn bytes(self) -> Vec<u8> {
        let mut bytes = self.0.to_le_bytes().to_vec();
        bytes.resize(self.1.max(8), 0);
        bytes
    }

    fn of(bytes: &[u8]) -> Self {
        let number = u64::from_le_bytes(*bytes.first_chunk().unwrap());
        let payload = Self(number, bytes.len());
        assert_eq!(payload.bytes(), bytes, "a payload changed on the way");
        payload
    }
}

#[derive(Debug, Default)]
struct Record {
    /// Views in order, each with what was seen in it.
    views: Vec<(View, Vec<Seen>)>,
    sent: Vec<Payload>,
    delivered: BTreeSet<Payload>,
    own_delivered: usize,
    ended: bool,
}

/// Whether an incarnation went on to another view as a member of the group, and what it
/// saw before.
type Part<'a> = (bool, &'a Vec<Seen>);

#[derive(Debug)]
pub(super) struct History {
    /// Nodes go by files of their own: two views at once, and quorums of other sizes, are right.
    pub(super) files_differ: bool,
    /// Half of the votes may be enough: the tests of ties say when.
    pub(super) has_ties: bool,
    log: BTreeMap<NodeId, Vec<String>>,
    /// The payloads that each node received from members.
    pub(super) told: BTreeMap<NodeId, Vec<Vec<u8>>>,
    /// Answers to questions whether a node lives.
    pub(super) probed: Vec<(u64, bool)>,
    /// The last list of late members that each node has given to its fenced.
    pub(super) late: BTreeMap<NodeId, Vec<NodeId>>,
    /// Pairs of a reporting node and the node that it reported as returned.
    pub(super) returned: Vec<(NodeId, NodeId)>,
    /// Nodes that were heard with an earlier view, and its number.
    pub(super) stale: Vec<(NodeId, u64)>,
    quorum: usize,
    records: BTreeMap<NodeIncarnation, Record>,
    present: BTreeMap<NodeId, Incarnation>,
    views: BTreeMap<(u64, u64), View>,
    /// Tags of quorate views by number.
    quorate: BTreeMap<u64, u64>,
    /// The predecessor of each view.
    before: BTreeMap<(u64, u64), (u64, u64)>,
    /// The successors of each view: one quorate and one not.
    after: BTreeMap<((u64, u64), bool), (u64, u64)>,
    split_since: Option<Instant>,
    unknown_since: Option<Instant>,
    /// Links that a node was told as the best to another one, in order.
    pub(super) best_links: BTreeMap<(NodeId, NodeId), Vec<LinkId>>,
    pub(super) expelled: Vec<NodeId>,
    pub(super) refused: Vec<String>,
    /// The nodes that are up, as each node's kernel was told.
    up: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Nodes that left or were expelled, and did not start again.
    over: BTreeSet<NodeId>,
}

impl History {
    pub(super) fn new(count: u32) -> Self {
        Self {
            files_differ: false,
            has_ties: false,
            log: BTreeMap::new(),
            told: BTreeMap::new(),
            probed: Vec::new(),
            late: BTreeMap::new(),
            returned: Vec::new(),
            stale: Vec::new(),
            quorum: count as usize / 2 + 1,
            records: BTreeMap::new(),
            present: BTreeMap::new(),
            views: BTreeMap::new(),
            quorate: BTreeMap::new(),
            before: BTreeMap::new(),
            after: BTreeMap::new(),
            split_since: None,
            unknown_since: None,
            best_links: BTreeMap::new(),
            expelled: Vec::new(),
            refused: Vec::new(),
            up: BTreeMap::new(),
            over: BTreeSet::new(),
        }
    }

    /// The lines that a node wrote to its log, in all its incarnations.
    pub(super) fn logged(&self, node: u32) -> &[String] {
        self.log.get(&NodeId(node)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn begin(&mut self, node: NodeId, incarnation: Incarnation) {
        self.end(node);
        self.up.remove(&node);
        self.over.remove(&node);
        self.present.insert(node, incarnation);
        self.records.insert((node, incarnation), Record::default());
    }

    pub(super) fn end(&mut self, node: NodeId) {
        if let Some(incarnation) = self.present.remove(&node) {
            self.records.get_mut(&(node, incarnation)).unwrap().ended = true;
        }
    }

    /// All incarnations that go on.
    pub(super) fn present(&self) -> impl Iterator<Item = NodeIncarnation> {
        self.present
            .iter()
            .map(|(node, incarnation)| (*node, *incarnation))
    }

    fn record(&mut self, node: NodeId) -> &mut Record {
        let key = (node, self.present[&node]);
        self.records.get_mut(&key).unwrap()
    }

    pub(super) fn sent(&mut self, node: NodeId, payload: Payload) {
        self.record(node).sent.push(payload);
    }

    pub(super) fn unsend(&mut self, node: NodeId) {
        self.record(node).sent.pop();
    }

    pub(super) fn note(&mut self, _now: Instant, node: NodeId, effect: Effect) {
        match effect {
            Effect::View(view) => self.note_view(node, view),
            Effect::Group(view) => self.see(node, Seen::Group(view)),
            Effect::Message { from, payload, .. } => {
                self.note_message(node, from, Payload::of(&payload))
            }
            Effect::Told { payload, .. } => self.told.entry(node).or_default().push(payload),
            Effect::Expelled { .. } => {
                self.end(node);
                self.expelled.push(node);
                self.over.insert(node);
            }
            Effect::Left => drop(self.over.insert(node)),
            Effect::Peer {
                node: other, up, ..
            } => {
                let all = self.up.entry(node).or_default();
                let _ = if up {
                    all.insert(other)
                } else {
                    all.remove(&other)
                };
            }
            Effect::Refused { reason } => self.refused.push(reason),
            Effect::Send { .. }
            | Effect::Quorum { .. }
            | Effect::Rejoining { .. }
            | Effect::Tie(_)
            | Effect::Petition(_)
            | Effect::Reconfigured
            | Effect::Lease(_)
            | Effect::LastLease(_)
            | Effect::Count { .. }
            | Effect::Key(_)
            | Effect::Behind { .. }
            | Effect::Offered { .. }
            | Effect::PeerExpelled(..)
            | Effect::Remember(_) => {}
            Effect::BestLink { node: other, link } => {
                self.best_links.entry((node, other)).or_default().push(link);
            }
            Effect::Late(nodes) => drop(self.late.insert(node, nodes)),
            Effect::Probed { token, alive } => self.probed.push((token, alive)),
            Effect::Returned {
                node: other,
                stale_view,
                ..
            } => match stale_view {
                None => self.returned.push((node, other)),
                Some(view) => self.stale.push((other, view)),
            },
            Effect::Event(event) => self.log.entry(node).or_default().push(event.to_string()),
        }
        let up = self.up.get(&node).filter(|_| self.over.contains(&node));
        assert!(
            up.is_none_or(BTreeSet::is_empty),
            "n{node} is over, and its kernel is told that {up:?} are up"
        );
    }

    fn see(&mut self, node: NodeId, seen: Seen) {
        let last = self.record(node).views.last_mut();
        last.expect("nothing is seen before the first view")
            .1
            .push(seen);
    }

    fn note_message(&mut self, node: NodeId, from: NodeId, payload: Payload) {
        let record = self.record(node);
        assert!(record.delivered.insert(payload), "rule 3: twice at n{node}");
        if from == node {
            let next = record.sent.get(record.own_delivered);
            assert_eq!(
                next,
                Some(&payload),
                "rule 5: order of n{node}'s own messages"
            );
            record.own_delivered += 1;
        }
        self.see(node, Seen::Message(from, payload));
    }

    /// Lets the views so far have second successors, as after a false fencing success.
    pub(super) fn allow_split_brain(&mut self) {
        self.files_differ = true;
        self.after.clear();
    }

    fn note_view(&mut self, node: NodeId, view: View) {
        // The same number, the same view (rule 1); what joined is the same too.
        let id = (view.number, view.tag);
        let known = self.views.entry(id).or_insert_with(|| view.clone());
        assert_eq!(*known, view, "rule 1: two views of one identity");
        if view.quorate && !self.files_differ {
            let tag = *self.quorate.entry(view.number).or_insert(view.tag);
            assert_eq!(tag, view.tag, "rule 1: two quorate views of one number");
        }
        let only_left = view.departed.iter().all(|gone| gone.why == Departure::Left);
        let enough = view.members.len() >= self.quorum;
        if !self.files_differ && !self.has_ties {
            assert!(enough || only_left, "rule 2: illegal {view:?}");
            assert_eq!(
                view.quorate, enough,
                "rule 2: says wrongly whether it is quorate"
            );
        }
        let incarnation = self.present[&node];
        let me = |member: &&crate::Member| (member.node, member.incarnation) == (node, incarnation);
        assert!(
            view.members.iter().any(|member| me(&member)),
            "in a view without it"
        );
        let record = self.record(node);
        if let Some((last, _)) = record.views.last() {
            let last = (last.number, last.tag);
            assert!(last.0 < view.number, "rule 1: numbers grow");
            assert!(!view.joined.contains(&node), "joined a view it came from");
            let before = *self.before.entry(id).or_insert(last);
            assert_eq!(before, last, "rule 1: view {id:?} has two predecessors");
            let after = *self.after.entry((last, view.quorate)).or_insert(id);
            assert_eq!(after, id, "rule 1: view {last:?} has two successors");
        } else {
            assert!(
                view.joined.contains(&node),
                "entered a view without joining"
            );
        }
        self.record(node).views.push((view, Vec::new()));
    }

    /// Two parts of the cluster do not act for long in different views.
    pub(super) fn watch(&mut self, now: Instant, nodes: &BTreeMap<NodeId, Node>) {
        let acting = nodes.values().filter(|node| node.paused_until.is_none());
        let acting = acting.filter_map(|node| node.core.as_ref());
        let views: BTreeSet<u64> = acting
            .filter(|core| core.is_quorate(now))
            .filter_map(|core| core.state().view_id())
            .filter(|view| !view.is_provisional())
            .map(|view| view.number)
            .collect();
        if views.len() < 2 {
            self.split_since = None;
        } else {
            let since = *self.split_since.get_or_insert(now);
            assert!(
                now.since(since) < 2 * DETECTION_MS,
                "split: quorate in {views:?}"
            );
        }
        self.watch_unknown(now, nodes);
    }

    /// A node that may act lists every member of any view in its file: unlisted nodes would never
    /// be fenced.
    fn watch_unknown(&mut self, now: Instant, nodes: &BTreeMap<NodeId, Node>) {
        let cores = nodes.values().filter_map(|node| node.core.as_ref());
        let cores = || cores.clone().filter(|core| core.next_timeout().is_some());
        let in_view = cores().filter(|core| core.state().view_id().is_some());
        let in_view: Vec<NodeId> = in_view.map(|core| core.config.node).collect();
        let mut acting = cores().filter(|core| core.is_quorate(now));
        let knows_all = acting.all(|core| {
            let mut others = in_view.iter();
            others.all(|node| core.config.nodes.contains_key(node))
        });
        if knows_all || self.files_differ {
            self.unknown_since = None;
        } else {
            let since = *self.unknown_since.get_or_insert(now);
            let is_short = now.since(since) < 2 * DETECTION_MS;
            assert!(
                is_short,
                "somebody acts beside a node that it does not know"
            );
        }
    }

    /// Whether everything that the present incarnations sent was delivered (rule 5).
    pub(super) fn all_delivered(&self) -> bool {
        let present = self
            .present
            .iter()
            .map(|(node, incarnation)| &self.records[&(*node, *incarnation)]);
        present
            .clone()
            .all(|record| record.own_delivered == record.sent.len())
    }

    /// Rule 3 and 4: what incarnations saw in one view is one sequence. An incarnation may have
    /// joined the group late (it misses the beginning) or have ended early (it
    /// misses the end); those that went on saw it up to the same end.
    pub(super) fn check_sequences(&self) {
        let mut by_view: BTreeMap<(u64, u64), Vec<Part<'_>>> = BTreeMap::new();
        for ((node, _), record) in &self.records {
            for (index, (view, seen)) in record.views.iter().enumerate() {
                let stays = seen.last().is_some_and(|last| !last.ends(*node));
                let went_on = index + 1 < record.views.len() && stays;
                by_view
                    .entry((view.number, view.tag))
                    .or_default()
                    .push((went_on, seen));
            }
        }
        for ((view, _), parts) in by_view {
            check_order(view, &parts);
            for (_, went_on) in parts.iter().filter(|(went_on, _)| *went_on) {
                for (_, other) in &parts {
                    check_end(view, went_on, other);
                }
            }
        }
    }

    /// The views of its present incarnation.
    pub(super) fn views(&self, node: u32) -> Vec<&View> {
        let node = NodeId(node);
        let record = &self.records[&(node, self.present[&node])];
        record.views.iter().map(|(view, _)| view).collect()
    }

    pub(super) fn last_view(&self, node: u32) -> &View {
        self.views(node).last().expect("a view")
    }

    pub(super) fn messages(&self, node: u32) -> Vec<(NodeId, Payload)> {
        let node = NodeId(node);
        let record = &self.records[&(node, self.present[&node])];
        let seen = record.views.iter().flat_map(|(_, seen)| seen);
        seen.filter_map(|seen| match seen {
            Seen::Message(from, payload) => Some((*from, *payload)),
            Seen::Group(_) => None,
        })
        .collect()
    }

    pub(super) fn groups(&self, node: u32) -> Vec<GroupView> {
        let node = NodeId(node);
        let record = &self.records[&(node, self.present[&node])];
        let seen = record.views.iter().flat_map(|(_, seen)| seen);
        seen.filter_map(|seen| match seen {
            Seen::Group(view) => Some(view.clone()),
            Seen::Message(..) => None,
        })
        .collect()
    }
}

/// Each entry has one that follows it, at all incarnations the same.
fn check_order(view: u64, parts: &[Part<'_>]) {
    let mut after = BTreeMap::new();
    let mut before = BTreeMap::new();
    for pair in parts.iter().flat_map(|(_, seen)| seen.windows(2)) {
        let next = *after.entry(pair[0].key()).or_insert(&pair[1]);
        assert_eq!(next, &pair[1], "rule 3: view {view}: two orders");
        let last = *before.entry(pair[1].key()).or_insert(&pair[0]);
        assert_eq!(last, &pair[0], "rule 3: view {view}: two orders");
    }
}

/// An incarnation that went on saw everything another incarnation saw, except before it joined.
fn check_end(view: u64, went_on: &[Seen], other: &[Seen]) {
    let Some(last) = other.last() else {
        return;
    };
    let keys: BTreeSet<_> = went_on.iter().map(Seen::key).collect();
    let meet = other.iter().any(|seen| keys.contains(&seen.key()));
    let late = matches!(&went_on[0], Seen::Group(view) if !view.joined.is_empty());
    assert!(
        keys.contains(&last.key()) || (!meet && late),
        "rule 4: view {view}: {last:?} was delivered, but not to an incarnation that went on"
    );
}
