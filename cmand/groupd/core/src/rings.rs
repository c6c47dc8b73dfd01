// SPDX-License-Identifier: GPL-2.0-only
//! Decides which ring the clients see, and whether it is quorate.
//!
//! In the primary component, a ring has the members of cmand's view that run groupd. Every view,
//! group view and withdrawal starts a new epoch, in which each groupd sends a hello; the last hello
//! installs the ring. Outside the primary component cmand delivers nothing, so after a hold time
//! this node forms a *singleton ring*, in which its messages loop back.
//!
//! ```text
//!              cmand is usable          all hellos
//!   Silent ------------------> Greeted ------------> Active
//!     ^                           |   hold expired     |
//!     | new epoch (any stage)     +---> Withdrawn <----+
//! ```

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::GroupView;
use cmand_view::Member;
use cmand_view::View;
use cmand_view::heartbeats::interval_ms;
use cmand_view::protocols;

use crate::Cluster;
use crate::Host;
use crate::Instant;
use crate::NodeId;
use crate::Reachability;
use crate::forced::Cause;
use crate::forced::Forced;
use crate::turnout::Turnout;
use crate::wire::Epoch;
use crate::wire::Hello;
use crate::wire::LIST_LIMIT;
use crate::wire::Packet;

/// The hold time while fenced decides a tie. Pacemaker's CIB requests time out after 30 s.
pub const TIE_HOLD_MS: u32 = 25_000;

/// A membership as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ring {
    /// Increases with each ring. It is odd for singleton rings, so they share no id with others.
    pub number: u64,
    /// The nodes in ascending order, including this one.
    pub members: Vec<NodeId>,
    /// The quorum state that clients see.
    pub is_quorate: bool,
}

/// The difference between a ring and the previous one.
#[derive(Debug, Default)]
pub(crate) struct Transition {
    /// A node that was away in between is in both `left` and `joined`.
    pub(crate) left: Vec<NodeId>,
    pub(crate) joined: Vec<NodeId>,
    /// The state of each node that runs groupd.
    pub(crate) hellos: BTreeMap<NodeId, Hello>,
}

/// This node's part in the current epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Silent,
    Greeted,
    Active,
    Withdrawn,
}

/// What is known over one connection to cmand.
#[derive(Debug, Default)]
struct Session {
    view: Option<View>,
    is_quorate: bool,
    /// cmand has enough votes, but has stopped because it suspects a split brain.
    is_blocked: bool,
    /// cmand reaches nodes with another configuration, which `reachable` does not list.
    has_mismatches: bool,
    /// When the last answered poll was sent.
    polled_at: Option<Instant>,
    reachable: Reachability,
    /// The members that the last maintenance window covers, and when it ends or has ended.
    window: (Vec<NodeId>, Instant),
    /// The nodes that run groupd.
    peers: Vec<NodeId>,
    epoch: Epoch,
    stage: Stage,
    /// No hello is sent before this time; see [`Rings::wait_for_minority`].
    silent_until: Instant,
    hellos: BTreeMap<NodeId, Hello>,
    /// The group members that did not fit those hellos.
    surplus: BTreeMap<NodeId, Vec<(u32, Vec<u8>)>>,
}

/// The state of cmand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    /// It delivers messages, although clean leaves may have made the view inquorate.
    Usable,
    /// It has lost the other voter of a two-node cluster.
    Tie,
    /// It has lost quorum in another way.
    Minority,
    /// It has not answered within the detection time.
    Unresponsive,
    /// It is gone, expelled, blocked or without a view.
    Absent,
}

#[derive(Debug)]
pub(crate) struct Rings {
    local: NodeId,
    cmand: Session,
    ring: Ring,
    /// The epoch in which `ring` was formed; `None` for a singleton ring.
    formed_in: Option<Epoch>,
    /// The nodes whose groupd took part in `ring`.
    participants: BTreeSet<NodeId>,
    turnout: Turnout,
    /// The ring's quorum state without `forced`.
    has_quorum: bool,
    forced: Option<Forced>,
    /// Until when an overridden quorum outlasts the incarnation of cmand, which a reload can end.
    bridge_until: Option<Instant>,
    has_been_quorate: bool,
    /// Nodes that have departed from a view since `ring` was formed.
    departed: BTreeSet<NodeId>,
    holding_since: Option<Instant>,
    /// As of the last update of the quorum state.
    health: Health,
    /// `tie_is_quorate` applies to the present tie, also after a stall of cmand.
    is_in_quorate_tie: bool,
}

impl Rings {
    pub(crate) fn new(local: NodeId) -> Self {
        Self {
            local,
            cmand: Session::default(),
            ring: Ring {
                number: 1,
                members: vec![local],
                is_quorate: false,
            },
            formed_in: None,
            participants: BTreeSet::new(),
            turnout: Turnout::default(),
            has_quorum: false,
            forced: None,
            bridge_until: None,
            has_been_quorate: false,
            departed: BTreeSet::new(),
            holding_since: None,
            health: Health::Absent,
            is_in_quorate_tie: false,
        }
    }

    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    pub(crate) fn reachable(&self) -> &Reachability {
        &self.cmand.reachable
    }

    /// A node of the ring, in the incarnation that clients know.
    pub(crate) fn member(&self, node: NodeId) -> Option<Member> {
        let is_shown = self.ring.members.contains(&node) && !self.departed.contains(&node);
        self.cmand
            .view
            .as_ref()?
            .member(node)
            .copied()
            .filter(|_| is_shown)
    }

    /// The other members of cmand's view.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        let all = self.cmand.view.iter().flat_map(|view| &view.members);
        all.filter(|it| it.node != self.local).copied().collect()
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.has_quorum
    }

    /// Whether cmand answers, and waits for all nodes before it forms its first view.
    pub(crate) fn waits_for_all(&self, cluster: &Cluster) -> bool {
        (cluster.wait_for_all || cluster.two_node)
            && self.cmand.polled_at.is_some()
            && self.cmand.view.is_none()
            && !self.cmand.has_mismatches
    }

    /// Whether cmand has reported that it reaches no other node, and the ring has none.
    pub(crate) fn is_alone(&self) -> bool {
        let is_local = |node: &NodeId| *node == self.local;
        self.cmand.polled_at.is_some()
            && !self.cmand.has_mismatches
            && self.cmand.reachable.keys().all(is_local)
            && self.ring.members.iter().all(is_local)
    }

    pub(crate) fn reaches_minority(&self, cluster: &Cluster) -> bool {
        let votes = cluster.votes(&Vec::from_iter(self.cmand.reachable.keys().copied()));
        self.cmand.polled_at.is_some()
            && !self.cmand.is_quorate
            && !self.cmand.has_mismatches
            && votes < cmand_quorum::majority(cluster.expected_votes)
    }

    pub(crate) fn force(&mut self, cause: Cause) {
        self.forced = Some(Forced::new(cause));
    }

    /// The expected votes of a forced quorum.
    pub(crate) fn forced_votes(&self) -> Option<u32> {
        Some(self.forced.as_ref()?.cause.expected_votes())
    }

    /// Whether the quorum is forced in a way that the DLM must not rely on.
    pub(crate) fn excludes_dlm(&self) -> bool {
        self.forced
            .as_ref()
            .is_some_and(|forced| forced.cause.excludes_dlm())
    }

    /// The members of a quorate view for whose groupd the ring's quorum waits.
    pub(crate) fn awaited(&self) -> &[NodeId] {
        let is_short = self.is_cmand_usable() && self.cmand.is_quorate && !self.has_quorum;
        if is_short { &self.turnout.absent } else { &[] }
    }

    pub(crate) fn is_cmand_usable(&self) -> bool {
        self.health == Health::Usable
    }

    pub(crate) fn is_cmand_hung(&self) -> bool {
        self.health == Health::Unresponsive
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.cmand.epoch
    }

    /// Whether records travel through cmand.
    pub(crate) fn is_active(&self) -> bool {
        self.cmand.stage == Stage::Active
    }

    /// Whether records loop back. After a hello they wait, or the hello would be out of date.
    pub(crate) fn is_looping(&self) -> bool {
        self.formed_in.is_none() && self.cmand.stage != Stage::Greeted
    }

    /// Postpones the next ring until the nodes that this view evicts have shown their loss of
    /// quorum, as they would have on corosync. Pacemaker's wait for sbd's watchdog begins with that
    /// ring, and its usual value has only a second to spare.
    ///
    /// A minority notices a failure up to one heartbeat interval late, and then holds. If this
    /// node's own hold has expired, so has theirs, and its own watchdog is running out.
    pub(crate) fn wait_for_minority(&mut self, now: Instant, view: &View, cluster: &Cluster) {
        let is_shown = |member: &Member| self.ring.members.contains(&member.node);
        if view.failed().any(is_shown) {
            let late_ms = interval_ms(cluster.detection_ms.into(), cluster.nodes.len());
            self.cmand.silent_until = now.after(late_ms + u64::from(cluster.hold_ms));
        }
    }

    pub(crate) fn handle_view(&mut self, view: View) {
        self.departed
            .extend(view.departed.iter().map(|gone| gone.member.node));
        // cmand's quorum event follows; until then the state of the previous view would mislead.
        self.cmand.is_quorate = view.quorate;
        self.start_epoch(view.number, self.epoch().group, 0);
        self.cmand.view = Some(view);
    }

    pub(crate) fn handle_group(&mut self, group: GroupView) {
        self.start_epoch(self.epoch().view, group.number, 0);
        self.cmand.peers = group.members;
    }

    pub(crate) fn handle_withdrawal(&mut self) {
        let epoch = self.epoch();
        self.start_epoch(epoch.view, epoch.group, epoch.withdrawals + 1);
    }

    fn start_epoch(&mut self, view: u64, group: u64, withdrawals: u64) {
        self.cmand.epoch = Epoch {
            view,
            group,
            withdrawals,
        };
        self.cmand.stage = Stage::Silent;
        self.cmand.hellos.clear();
        self.cmand.surplus.clear();
    }

    pub(crate) fn handle_quorum(&mut self, is_quorate: bool) {
        self.cmand.is_quorate = is_quorate;
        self.cmand.is_blocked &= !is_quorate;
    }

    pub(crate) fn handle_blocked(&mut self, is_blocked: bool) {
        self.cmand.is_blocked = is_blocked;
    }

    pub(crate) fn handle_mismatches(&mut self, has_mismatches: bool) {
        self.cmand.has_mismatches = has_mismatches;
    }

    pub(crate) fn handle_window(&mut self, now: Instant, open: Option<(Vec<NodeId>, u64)>) {
        match open {
            Some((nodes, left_ms)) => self.cmand.window = (nodes, now.after(left_ms)),
            None => self.cmand.window.1 = self.cmand.window.1.min(now),
        }
    }

    pub(crate) fn handle_poll(&mut self, sent_at: Instant, reachable: Reachability) {
        self.cmand.polled_at = Some(sent_at);
        self.cmand.reachable = reachable;
    }

    /// Whether the clients see a quorum that cmand does not have, by the operator's choice.
    pub(crate) fn is_overridden(&self) -> bool {
        self.ring.is_quorate && (self.forced.is_some() || self.is_in_quorate_tie)
    }

    pub(crate) fn handle_disconnect(&mut self, now: Instant, cluster: &Cluster) {
        let is_bridged = cluster.is_permissive && self.is_overridden();
        self.bridge_until = is_bridged.then(|| now.after(2 * u64::from(cluster.detection_ms)));
        self.cmand = Session::default();
        self.forced = None;
    }

    pub(crate) fn handle_members(&mut self, from: NodeId, processes: Vec<(u32, Vec<u8>)>) {
        self.cmand
            .surplus
            .entry(from)
            .or_default()
            .extend(processes);
    }

    /// Installs the epoch's ring if this hello is the last one.
    pub(crate) fn handle_hello(&mut self, from: NodeId, hello: Hello) -> Option<Transition> {
        let cmand = &mut self.cmand;
        cmand.hellos.insert(from, hello);
        if cmand.stage != Stage::Greeted || !cmand.hellos.keys().eq(&cmand.peers) {
            return None;
        }
        let nodes = cmand.view.as_ref()?.members.iter().map(|it| it.node);
        let (members, absent) = nodes.partition(|it| cmand.peers.contains(it));
        let highest = cmand.hellos.values().map(|hello| hello.ring).max()?;
        cmand.stage = Stage::Active;
        self.turnout = Turnout {
            absent,
            is_established: cmand.hellos.values().any(|hello| hello.has_been_quorate),
        };
        let mut hellos = std::mem::take(&mut cmand.hellos);
        let mut surplus = std::mem::take(&mut cmand.surplus);
        for (node, hello) in &mut hellos {
            hello
                .processes
                .extend(surplus.remove(node).unwrap_or_default());
        }
        Some(self.install((highest | 1).wrapping_add(1), members, hellos))
    }

    fn install(
        &mut self,
        number: u64,
        members: Vec<NodeId>,
        hellos: BTreeMap<NodeId, Hello>,
    ) -> Transition {
        let was_away = |node: &NodeId| {
            let is_elsewhere = |hello: &Hello| hello.previous != self.formed_in;
            self.departed.contains(node)
                || (self.participants.contains(node) && hellos.get(node).is_some_and(is_elsewhere))
        };
        let changed = |nodes: &[NodeId], others: &[NodeId]| {
            let nodes = nodes.iter().copied().filter(|node| *node != self.local);
            nodes
                .filter(|node| !others.contains(node) || was_away(node))
                .collect()
        };
        let left = changed(&self.ring.members, &members);
        let joined = changed(&members, &self.ring.members);
        (self.ring.number, self.ring.members) = (number, members);
        self.formed_in = self.is_active().then_some(self.epoch());
        self.participants = hellos.keys().copied().collect();
        self.departed.clear();
        Transition {
            left,
            joined,
            hellos,
        }
    }

    /// Sends a hello if one is due, or forms a singleton ring if the hold time is over.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        processes: impl FnOnce() -> Vec<(u32, Vec<u8>)>,
        host: &mut dyn Host,
    ) -> Option<Transition> {
        let health = self.health(now, cluster);
        let (ring, previous) = (self.ring.number, self.formed_in);
        let has_been_quorate = self.has_been_quorate;
        let hello = || Hello {
            protocol: protocols::GROUPD.max as u8,
            ring,
            previous,
            processes: processes(),
            has_been_quorate,
        };
        if health == Health::Usable {
            self.holding_since = None;
            let is_due = self.cmand.stage == Stage::Silent && now >= self.cmand.silent_until;
            if is_due && self.cmand.peers.contains(&self.local) {
                let mut hello = hello();
                let surplus = hello
                    .processes
                    .split_off(hello.processes.len().min(LIST_LIMIT));
                for list in surplus.chunks(LIST_LIMIT) {
                    host.multicast(&Packet::Members(list.to_vec()).encode(self.epoch()));
                }
                host.multicast(&Packet::Hello(hello).encode(self.epoch()));
                self.cmand.stage = Stage::Greeted;
            }
            return None;
        }
        self.holding_since.get_or_insert(now);
        if Some(now) < self.ring_until(health, cluster) {
            return None;
        }
        if matches!(self.cmand.stage, Stage::Greeted | Stage::Active) {
            host.multicast(&Packet::Withdraw.encode(self.epoch()));
            self.cmand.stage = Stage::Withdrawn;
        }
        self.turnout = Turnout::default();
        previous.map(|_| self.install(ring | 1, vec![self.local], [(self.local, hello())].into()))
    }

    /// Updates the ring's quorum state, and returns whether it has changed. Quorum is gained only
    /// in an active ring, so a tie never confers it on a node that has just started.
    pub(crate) fn update_quorum(&mut self, now: Instant, cluster: &Cluster) -> bool {
        let (had_quorum, was_shown) = (self.has_quorum, self.ring.is_quorate);
        self.health = self.health(now, cluster);
        let is_holding = self.formed_in.is_some()
            && self
                .quorum_until(self.health, cluster)
                .is_none_or(|end| now < end);
        self.is_in_quorate_tie = match self.health {
            Health::Tie => cluster.tie_is_quorate && (had_quorum || self.is_in_quorate_tie),
            Health::Unresponsive => self.is_in_quorate_tie,
            Health::Usable | Health::Minority | Health::Absent => false,
        };
        self.has_quorum = match self.health {
            Health::Usable => {
                self.cmand.is_quorate
                    && (had_quorum || self.is_active())
                    && self.turnout.suffices(&self.ring.members, cluster)
            }
            Health::Tie if self.is_in_quorate_tie => true,
            Health::Tie | Health::Minority => had_quorum && is_holding,
            Health::Unresponsive | Health::Absent => false,
        };
        self.has_been_quorate |= self.has_quorum;
        let (has_merged, is_alone) = (
            self.has_quorum || self.ring.members.len() > 1,
            self.is_alone(),
        );
        self.forced
            .take_if(|forced| has_merged || !forced.holds(now, !is_alone));
        let is_forced = self.forced.is_some() && self.lease(cluster).is_some_and(|end| now < end);
        self.bridge_until.take_if(|end| has_merged || *end <= now);
        self.ring.is_quorate = self.has_quorum || is_forced || self.bridge_until.is_some();
        self.ring.is_quorate != was_shown
    }

    pub(crate) fn next_timeout(&self, now: Instant, cluster: &Cluster) -> Option<Instant> {
        let health = self.health(now, cluster);
        let deadlines = [
            self.bridge_until,
            Some(self.cmand.silent_until),
            self.lease(cluster),
            self.quorum_until(health, cluster),
            self.ring_until(health, cluster),
        ];
        deadlines.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Until when a loss of quorum is hidden from the clients.
    fn quorum_until(&self, health: Health, cluster: &Cluster) -> Option<Instant> {
        Some(self.holding_since?.after(hold_ms(health, cluster)))
    }

    /// Until when they keep their ring. While a maintenance window keeps cmand's view, they must
    /// not see a node fail and return. cmand waits for one more detection time after its end.
    fn ring_until(&self, health: Health, cluster: &Cluster) -> Option<Instant> {
        let (covered, end) = &self.cmand.window;
        let is_excused =
            |it| covered.contains(it) || *it == self.local || self.cmand.reachable.contains_key(it);
        let applies = health != Health::Absent
            && !covered.is_empty()
            && (covered.contains(&self.local) || self.ring.members.iter().all(is_excused));
        let end = end.after(u64::from(cluster.detection_ms) + hold_ms(health, cluster));
        self.quorum_until(health, cluster)
            .max(applies.then_some(end))
    }

    /// When cmand counts as unresponsive.
    fn lease(&self, cluster: &Cluster) -> Option<Instant> {
        Some(self.cmand.polled_at?.after(cluster.detection_ms.into()))
    }

    fn health(&self, now: Instant, cluster: &Cluster) -> Health {
        let Some(view) = self.cmand.view.as_ref().filter(|_| !self.cmand.is_blocked) else {
            return Health::Absent;
        };
        let mut members = view.members.iter().map(|member| member.node);
        let is_reachable = |node| node == self.local || self.cmand.reachable.contains_key(&node);
        let votes = |node: &NodeId| cluster.nodes.get(node).is_some_and(|node| node.votes > 0);
        if self.lease(cluster).is_none_or(|end| end <= now) {
            Health::Unresponsive
        } else if self.cmand.is_quorate {
            Health::Usable
        } else if !view.quorate {
            if members.all(is_reachable) {
                Health::Usable
            } else {
                Health::Minority
            }
        } else if cluster.two_node && votes(&self.local) && members.filter(votes).count() == 2 {
            Health::Tie
        } else {
            Health::Minority
        }
    }
}

fn hold_ms(health: Health, cluster: &Cluster) -> u64 {
    match health {
        Health::Tie if cluster.has_fenced && !cluster.tie_is_quorate => TIE_HOLD_MS.into(),
        Health::Tie | Health::Minority | Health::Unresponsive => cluster.hold_ms.into(),
        Health::Usable | Health::Absent => 0,
    }
}
