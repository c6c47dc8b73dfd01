// SPDX-License-Identifier: GPL-2.0-only
//! What this node knows about its membership, and what follows from that for quorum.
//!
//! [`cmand_quorum`] has the rule and its safety argument. This module applies the rule to views.

use std::collections::BTreeSet;
use std::mem::take;

use cmand_quorum::Ground;
use cmand_quorum::Proposal;
use cmand_quorum::Role;
use cmand_view::groups::SERVING;
use cmand_view::protocols;

use super::announced::Announced;
use super::barred::Barred;
use super::context::Context;
use super::evidence::Evidence;
use super::history::History;
use super::mismatch::Mismatches;
use super::preference::Preference;
use super::recount::Recount;
use super::storage::Storage;
use super::tie::TieState;
use super::view::Installed;
use super::window::Window;
use super::witness::Petitioner;
use crate::Config;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::Petition;
use crate::RememberedConfig;
use crate::Tie;
use crate::Ties;
use crate::ViewId;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::env::Env;
use crate::event::BootstrapBlocker;
use crate::order::Order;
use crate::wire::Disk;
use crate::wire::Fate;
use crate::wire::Heartbeat;
use crate::wire::NUMBER_JUMP;
use crate::wire::Value;

/// How long a vote can hold up joins. It is longer than an operator waits for the vote, and finite
/// because a member may never learn the outcome.
const JOIN_HOLD_MS: u64 = 5000;

/// This node's progress in joining or leaving the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// In no view yet.
    Joining,
    /// In a view.
    Member,
    /// In a view, with a leave request that has not been delivered yet.
    Leaving,
    /// Its leave was delivered, and it waits for the others to form the next view.
    Going {
        /// The time of delivery. The core stops at most a detection time later.
        since: Instant,
    },
    /// Stopped after a clean leave.
    Left,
    /// Stopped because the cluster continued without it.
    Expelled,
    /// Stopped because the cluster rejected its join.
    Refused,
}

impl Standing {
    /// Whether this incarnation has stopped.
    #[must_use]
    pub fn is_end(self) -> bool {
        match self {
            Self::Joining | Self::Member | Self::Leaving | Self::Going { .. } => false,
            Self::Left | Self::Expelled | Self::Refused => true,
        }
    }
}

#[derive(Debug)]
pub(crate) struct State {
    pub(super) standing: Standing,
    pub(super) view: Option<Installed>,
    pub(super) recount: Option<Recount>,
    /// An operator has unblocked the bootstrap, and no view is known yet.
    pub(super) skips_wait: bool,
    /// An operator has declared that no cluster runs beside this provisional view.
    pub(super) is_vouched_for: bool,
    /// When and why a peer has last rejected this permissive node.
    pub(super) rejection: Option<(Instant, String)>,
    /// The watchdog is armed but still fed without a lease, so this node could survive its fencing.
    pub(super) is_standby: bool,
    /// A new cluster fences every absent node before it starts a lockspace.
    pub(super) has_startup_fencing: bool,
    pub(super) announced: Announced,
    pub(super) tie: TieState,
    pub(super) preference: Preference,
    pub(super) petitioner: Petitioner,
    pub(super) storage: Storage,
    pub(super) history: History,
    pub(super) mismatches: Mismatches,
    pub(super) barred: Barred,
    pub(super) evidence: Evidence,
    pub(super) window: Window,
    /// The highest protocol of this build, or an earlier one in tests.
    pub(super) own_protocol: u16,
    /// When the process began to listen.
    started_at: Instant,
    /// An earlier incarnation of this process had a view.
    had_view: bool,
}

/// Whether `member` is known not to hear `other`.
fn misses(peers: Peers, member: &Member, other: &Member) -> bool {
    if member.node == peers.config.node {
        return !peers.is_reachable(other.node);
    }
    let beat = peers.beat_of(member.node, member.incarnation);
    beat.is_some_and(|beat| !beat.heard.contains(&other.node))
}

impl State {
    pub(super) fn new(env: Env) -> Self {
        Self {
            standing: Standing::Joining,
            view: None,
            recount: None,
            skips_wait: false,
            is_vouched_for: false,
            rejection: None,
            is_standby: false,
            has_startup_fencing: false,
            announced: Announced::default(),
            tie: TieState::default(),
            preference: Preference::default(),
            petitioner: Petitioner::default(),
            storage: Storage::new(env.config),
            history: History::default(),
            mismatches: Mismatches::default(),
            barred: Barred::default(),
            evidence: Evidence::new(env.now),
            window: Window::default(),
            own_protocol: protocols::CMAND.max,
            started_at: env.now,
            had_view: false,
        }
    }

    /// The state of the next incarnation. Only the listed fields survive. The stored digest of a
    /// prepared recount is among them, because the other members may have activated it.
    pub(super) fn successor(&mut self, env: Env) -> Self {
        Self {
            announced: self.announced.successor(),
            tie: self.tie.successor(),
            storage: self.storage.successor(),
            petitioner: self.petitioner.successor(),
            history: take(&mut self.history),
            mismatches: take(&mut self.mismatches),
            barred: take(&mut self.barred),
            evidence: take(&mut self.evidence),
            own_protocol: self.own_protocol,
            is_standby: self.is_standby,
            has_startup_fencing: self.has_startup_fencing,
            started_at: self.started_at,
            had_view: self.had_view || self.view.is_some(),
            ..Self::new(env)
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    pub(crate) fn view(&self) -> Option<&Installed> {
        self.view.as_ref()
    }

    pub(crate) fn value(&self) -> Option<&Value> {
        self.view().map(Installed::value)
    }

    pub(crate) fn view_id(&self) -> Option<ViewId> {
        Some(self.value()?.id)
    }

    pub(crate) fn order(&self) -> Option<&Order> {
        self.view().map(Installed::order)
    }

    pub(super) fn order_mut(&mut self) -> Option<&mut Order> {
        self.view.as_mut().map(Installed::order_mut)
    }

    pub(crate) fn mismatches(&self) -> &Mismatches {
        &self.mismatches
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.is_standby
    }

    pub(crate) fn has_recount(&self) -> bool {
        self.recount.is_some()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = Member> {
        self.value().into_iter().flat_map(Value::incarnations)
    }

    /// The incarnation of a node that is in the view.
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.value()?.member(node)
    }

    pub(crate) fn is_member(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.value().is_some_and(|view| view.has(node, incarnation))
    }

    /// The members whose clean leave has been delivered.
    pub(crate) fn leaving(&self) -> &BTreeSet<NodeId> {
        static NONE: BTreeSet<NodeId> = BTreeSet::new();
        self.view().map_or(&NONE, Installed::leaving)
    }

    /// Whether this node need not wait any longer for the others to agree to its leave.
    pub(crate) fn is_leave_complete(&self, peers: Peers) -> bool {
        let is_over = |since| self.members().count() <= 1 || !peers.env().is_recent(since);
        // Nothing is delivered then, and without fenced an unclean exit costs no reset.
        let is_hopeless = || {
            !peers.config.has_fencing
                && !self.has_votes(peers)
                && !self.members().all(|it| self.counts(peers, it.node))
        };
        matches!(self.standing, Standing::Going { since } if is_over(since))
            || self.standing == Standing::Leaving && is_hopeless()
    }

    /// See [`ViewId::is_provisional`].
    pub(super) fn is_provisional(&self) -> bool {
        self.view_id().is_some_and(ViewId::is_provisional)
    }

    /// Whether all packets of a node are dropped, because this node's own file does not list it.
    pub(crate) fn ignores(&self, config: &ActiveConfig, node: NodeId) -> bool {
        config.is_permissive
            && (!config.nodes.contains_key(&node) || self.barred.has_every_boot(node))
    }

    /// Whether a member is known to have left or exited, or to be expelled or fenced.
    pub(super) fn is_gone(&self, peers: Peers, member: &Member) -> bool {
        self.leaving().contains(&member.node)
            || peers.has_exited(member.node)
            || peers.is_expelled(member.node)
            || self.tie.fencing_of(member).is_some()
    }

    /// Whether a peer is reachable, and its last heartbeats are not those of a clean leave.
    pub(crate) fn is_present(&self, peers: Peers, node: NodeId) -> bool {
        peers
            .beat(node)
            .is_some_and(|it| it.joining || !self.history.has_left(node))
    }

    pub(crate) fn window(&self) -> &Window {
        &self.window
    }

    /// The other members that may lack the last change of the maintenance window.
    pub(crate) fn uninformed(&self, config: &ActiveConfig) -> Vec<NodeId> {
        let others = self
            .members()
            .map(|it| it.node)
            .filter(|it| *it != config.node);
        others.filter(|it| self.window.must_inform(*it)).collect()
    }

    /// Whether the maintenance window keeps some members from continuing without the others. It
    /// does not protect a member that is known to have ended, or that is barred.
    pub(super) fn postpones(&self, peers: Peers, staying: &[Member], dropped: &[Member]) -> bool {
        let may_return = |old: &Member| {
            let current = peers.get(old.node).map_or(old.incarnation, |(it, _)| it);
            current == old.incarnation
                && !self.is_gone(peers, old)
                && !self.barred.contains(old.node, old.boot)
        };
        // A node may return just as the window ends. It needs time to be heard at all, and then
        // returns to one peer after the other.
        let is_back = |old: &Member| {
            peers.is_reachable(old.node)
                || peers.reachable().any(|it| it.1.heard.contains(&old.node))
        };
        let grace_ms = match dropped.iter().all(is_back) {
            true => peers.config.detection_ms * 3,
            false => peers.config.detection_ms,
        };
        let is_covered = |it: &Member| self.window.covers(peers.now, grace_ms, it.node);
        // Symmetric, so that an unplugged node does not evict the others by witness or fence race.
        let is_side = |side: &[Member]| !side.is_empty() && side.iter().all(is_covered);
        // Work on a covered node may cut only some of its links, and either end can lose.
        let is_bystander = |old: &Member| {
            let is_cut = |it: &&Member| misses(peers, it, old) || misses(peers, old, it);
            let mut cut = staying.iter().filter(is_cut).peekable();
            is_back(old) && cut.peek().is_some() && cut.all(is_covered)
        };
        !dropped.is_empty()
            && (is_side(staying) || dropped.iter().all(|it| is_covered(it) || is_bystander(it)))
            && dropped.iter().all(may_return)
    }

    /// The members that have missed a heartbeat, if evidence of their death would let the others
    /// continue sooner. So a switch reboot causes no calls to the devices of three or more nodes.
    pub(super) fn late_members(&self, peers: Peers) -> Vec<NodeId> {
        let mut late = Vec::from_iter(
            self.members()
                .filter(|member| peers.has_missed(member.node)),
        );
        let others = self.members().filter(|member| !late.contains(member));
        if late.is_empty()
            || !peers
                .config
                .rule()
                .has_half(others.map(|member| member.node))
        {
            return Vec::new();
        }
        late.retain(|member| {
            !self.is_gone(peers, member) && !self.window.covers(peers.now, 0, member.node)
        });
        late.iter().map(|member| member.node).collect()
    }

    /// The reachable peers that are not barred.
    pub(super) fn eligible<'a>(
        &self,
        peers: Peers<'a>,
    ) -> impl Iterator<Item = (Member, &'a Heartbeat)> {
        peers
            .reachable()
            .filter(|(it, _)| !self.barred.contains(it.node, it.boot))
    }

    /// The sender's view number, if that view is superseded and its boot is no longer a member.
    pub(crate) fn stale_view(&self, node: NodeId, beat: &Heartbeat) -> Option<u64> {
        let is_member = self.member(node).is_some_and(|it| it.boot == beat.boot);
        let number = beat.view?.number;
        (!is_member && number < self.view_id()?.number).then_some(number)
    }

    /// For each other member, the newest heartbeat of its incarnation in the view. There is none if
    /// that member has just joined, or if a later incarnation has replaced it.
    fn member_heartbeats<'a>(
        &'a self,
        peers: Peers<'a>,
    ) -> impl Iterator<Item = Option<&'a Heartbeat>> {
        let others = self
            .members()
            .filter(move |member| peers.config.is_peer(member.node));
        others.map(move |member| {
            let (incarnation, beat) = peers.record(member.node)?.newest()?;
            (incarnation == member.incarnation).then_some(beat)
        })
    }

    /// Whether every member has been heard in the incarnation that the view has.
    pub(crate) fn has_heard_all(&self, peers: Peers) -> bool {
        self.member_heartbeats(peers).all(|beat| beat.is_some())
    }

    /// The highest protocol that all members are known to support.
    pub(crate) fn protocol(&self, peers: Peers) -> u16 {
        self.member_heartbeats(peers)
            .map(|beat| beat.map_or(protocols::CMAND.min, |beat| beat.protocol))
            .fold(self.own_protocol, u16::min)
    }

    pub(super) fn disk_of(&self, peers: Peers, node: NodeId) -> Disk {
        if node == peers.config.node {
            return self.storage.disk(peers.env());
        }
        peers
            .beat(node)
            .map_or(Disk::Current, |it| it.health().disk)
    }

    /// Whether the active configuration is that of this node's last quorate view.
    pub(crate) fn is_config_confirmed(&self, config: &ActiveConfig) -> bool {
        // Older state files hold the full digest.
        let own = [config.majorities(), config.digest()].map(RememberedConfig::Digest);
        own.contains(&self.storage.config())
    }

    /// Whether this node may help to form the first view of a cluster.
    pub(super) fn may_bootstrap(&self, peers: Peers) -> Result<(), BootstrapBlocker> {
        if peers.config.is_permissive {
            return Ok(());
        }
        self.check_stored(peers.config)?;
        self.mismatches.may_bootstrap(peers, self.started_at)
    }

    /// Whether this node counts for a first view that is not provisional.
    pub(super) fn founds(&self, peers: Peers) -> bool {
        self.check_stored(peers.config).is_ok() && self.may_bootstrap(peers).is_ok()
    }

    fn check_stored(&self, config: &ActiveConfig) -> Result<(), BootstrapBlocker> {
        match self.storage.config() {
            RememberedConfig::Unreadable => Err(BootstrapBlocker::StateUnreadable),
            RememberedConfig::Digest(_) if !self.is_config_confirmed(config) => {
                Err(BootstrapBlocker::ConfigChanged)
            }
            RememberedConfig::Digest(_) | RememberedConfig::Nothing => Ok(()),
        }
    }

    /// The peer of the tie that fenced was told of.
    pub(crate) fn tied(&self) -> Option<NodeId> {
        self.tie.awaited()
    }

    /// The tie that fencing could resolve. A leaving node has none: its leave may already be
    /// delivered, and the other node may have continued.
    pub(super) fn current_tie(&self, peers: Peers) -> Option<Tie> {
        let node = super::tie::opponent(peers.config)?;
        let survivor = self.tie.falsely_fenced();
        // A node without history cannot end the tie of a view by joining.
        let ends_tie = |it| !is_inconclusive(self, peers, &[peers.config.me(), it]);
        let mut eligible = self.eligible(peers);
        if survivor.is_none() && eligible.any(|(it, _)| it.node == node && ends_tie(it)) {
            return None;
        }
        let has_listened = !peers.env().is_recent(self.started_at);
        let (id, member) = match (self.standing, self.view_id()) {
            (Standing::Joining, None) if has_listened && self.may_bootstrap(peers).is_ok() => {
                (ViewId::default(), None)
            }
            // The other node may have continued by the witness before it was fenced.
            _ if peers.config.ties != Ties::Fencing => return None,
            (Standing::Member, _) if self.is_standby => return None,
            (Standing::Member, Some(id)) if !self.leaving().contains(&node) => {
                (id, Some(self.member(node).or(survivor)?))
            }
            _ => return None,
        };

        Some(Tie {
            view: id.number,
            tag: id.tag,
            node,
            incarnation: member.map(|member| member.incarnation),
            boot_id: member.map(|member| member.boot),
            preferred: None,
            is_agreed: None,
            postponed_ms: 0,
            early_ms: 0,
            has_exited: false,
        })
    }

    /// The members that run groupd, whose half asks the witness first. There are none until
    /// every member has been heard.
    pub(super) fn serving(&self, peers: Peers) -> BTreeSet<NodeId> {
        let view = self.view.as_ref();
        let view = view.filter(|_| self.has_heard_all(peers));
        let serves = |node: &NodeId| view.is_some_and(|it| it.groups().has(SERVING, *node));
        self.members().map(|it| it.node).filter(serves).collect()
    }

    pub(crate) fn is_tied_with(&self, peers: Peers, node: NodeId) -> bool {
        self.current_tie(peers).is_some_and(|tie| tie.node == node)
    }

    /// Why a next view of these members is legal, given the members that will have left cleanly.
    pub(super) fn ground(
        &self,
        config: &ActiveConfig,
        next: &[Member],
        leaving: &BTreeSet<NodeId>,
    ) -> Option<Ground> {
        let (members, departed) = (self.arrivals(next), self.departures(next, leaving));
        let mut proposal = self.proposal(self.view.is_none(), &members, &departed);
        proposal.resumes = self.has_marked(config, next.iter().map(|it| it.node));
        proposal.skips_wait |= config.is_permissive
            && match proposal.resumes {
                // The witness has chosen no other half since this one was quorate.
                true => {
                    !config.wait_for_all
                        && self
                            .history
                            .witnessed
                            .is_some_and(|it| it < self.storage.floor())
                }
                // As in corosync, `wait_for_all` applies to the start of the daemon only.
                false => self.had_view,
            };

        config.rule().decide(&proposal)
    }

    /// Whether this node has stored the mark of these nodes.
    pub(super) fn has_marked(
        &self,
        config: &ActiveConfig,
        nodes: impl Iterator<Item = NodeId>,
    ) -> bool {
        self.storage
            .half()
            .is_some_and(|it| Some(it) == super::site::mark(config, nodes))
    }

    /// The worst result of the test writes of these nodes.
    pub(super) fn disk_test(&self, peers: Peers, members: &[Member]) -> Disk {
        let theirs = members.iter().filter_map(|it| peers.beat(it.node));
        theirs
            .map(|beat| beat.half().disk_test)
            .fold(self.storage.test_result(peers.env()), Disk::max)
    }

    /// What the witness must grant before a ballot of these members starts.
    pub(super) fn petition(&self, config: &ActiveConfig, next: &[Member]) -> Option<Petition> {
        let (&Ties::Witness(witness), Some(view)) = (&config.ties, self.view_id()) else {
            return None;
        };
        let nodes = next.iter().map(|member| member.node);
        (self.ground(config, next, self.leaving())? == Ground::Witness).then(|| Petition {
            witness,
            view,
            nodes: nodes.filter(|node| config.rule().is_voter(*node)).collect(),
        })
    }

    /// Whether this node must stay out of a ballot of one half. The other half may have delivered
    /// this node's leave, and then continues without asking the witness.
    ///
    /// A fabric-fenced node stays out too: if it won, no member would have access to the storage.
    pub(super) fn abstains(&self, config: &ActiveConfig, next: &[Member]) -> bool {
        let is_going = matches!(self.standing, Standing::Going { .. });
        let is_barred = self.barred.contains(config.node, config.boot);
        let ground = || self.ground(config, next, self.leaving());
        (is_going || is_barred || self.standing == Standing::Leaving)
            && config.rule().is_voter(config.node)
            && ground()
                .is_some_and(|it| it == Ground::Witness || is_going && it == Ground::Unopposed)
    }

    /// The members of the next view, and whether each joins in it.
    pub(super) fn arrivals(&self, next: &[Member]) -> Vec<(Member, bool)> {
        let joins = |member: &Member| !self.is_member(member.node, member.incarnation);
        next.iter().map(|it| (*it, joins(it))).collect()
    }

    /// The members that are not in the next view. A first view lists a node that was fenced so that
    /// the cluster could form without it.
    pub(super) fn departures(
        &self,
        next: &[Member],
        leaving: &BTreeSet<NodeId>,
    ) -> Vec<(Member, Fate)> {
        if self.view.is_none() {
            let is_absent = |(gone, _): &(Member, Fate)| next.iter().all(|it| it.node != gone.node);
            return Vec::from_iter(self.tie.fenced_at_bootstrap().filter(is_absent));
        }
        let fate = |member: &Member| match self.tie.fencing_of(member) {
            _ if leaving.contains(&member.node) => Fate::Left,
            Some(how) => Fate::Fenced(how),
            None => Fate::Failed,
        };
        let gone = self.members().filter(|member| !next.contains(member));
        gone.map(|member| (member, fate(&member))).collect()
    }

    fn proposal(
        &self,
        is_first: bool,
        members: &[(Member, bool)],
        departed: &[(Member, Fate)],
    ) -> Proposal {
        let role = |joins| if joins { Role::Joins } else { Role::Stays };
        let members = members.iter().map(|(it, joins)| (it.node, role(*joins)));
        let departed = departed.iter().map(|(member, fate)| match fate {
            Fate::Left => (member.node, Role::Left),
            Fate::Fenced(_) => (member.node, Role::Fenced),
            Fate::Failed => (member.node, Role::Failed),
        });
        Proposal {
            is_first,
            follows_quorate: self.value().is_some_and(|view| view.quorate),
            skips_wait: self.skips_wait,
            resumes: false,
            nodes: members.chain(departed).collect(),
        }
    }

    /// Checks rule 2 of the crate on a value, and against its base if that is this node's view.
    pub(super) fn is_legal(&self, config: &ActiveConfig, value: &Value) -> bool {
        let mut proposal = self.proposal(value.base.is_none(), &value.members, &value.departed);
        // Only the proposer has to know of an operator's `quorum unblock`.
        proposal.skips_wait = true;
        // A joining node does not know the base. The continuing members check it.
        proposal.follows_quorate |= self.view.is_none() && value.base.is_some() && value.quorate;
        // Each voter of a resumed half checks its own mark.
        let is_voter =
            value.has(config.node, config.incarnation) && config.rule().is_voter(config.node);
        proposal.resumes = value.quorate && (!is_voter || self.has_marked(config, value.nodes()));
        let mut ground = config.rule().decide(&proposal);
        if value.takes.is_some() {
            let prepared = self.recount.as_ref().zip(self.value());
            let rule = prepared.and_then(|(recount, view)| recount.rule_for(view, value));
            let by_new = rule.and_then(|rule| rule.decide(&proposal));
            // A later incarnation does not know the new rule. The first acceptor of the value has
            // checked it, and no other successor can be decided any more.
            let is_later = self.view.is_none() && !value.has(config.node, config.incarnation);
            let is_safe = is_later || by_new.is_some_and(Ground::is_quorate);
            let may_change = [Ground::Majority, Ground::Breaker, Ground::Unopposed];
            ground = ground
                .filter(|old| (may_change.contains(old) || value.id.is_provisional()) && is_safe);
        }
        let is_listed = |member: Member| {
            value.has(member.node, member.incarnation)
                || value.departed.iter().any(|(gone, _)| *gone == member)
        };
        ground.is_some_and(|ground| ground.is_quorate() == value.quorate)
            && value.id.number <= self.storage.floor().saturating_add(NUMBER_JUMP)
            && (value.base != self.view_id() || self.members().all(is_listed))
    }

    /// The digest of the recount that a next view of these members must activate.
    pub(super) fn due_recount(&self, next: &[Member]) -> Option<u64> {
        self.recount.as_ref()?.due(self.value()?, next)
    }

    /// `next` without its joining nodes, if joins are held up and the rest is quorate.
    pub(super) fn without_joiners(&self, cx: &Context, next: &[Member]) -> Option<Vec<Member>> {
        let is_recent = |at| cx.peers.now.since(at) < JOIN_HOLD_MS;
        let is_held = cx.limits.is_key_delayed || cx.limits.joins_held_at.is_some_and(is_recent);
        if !is_held || self.view.is_none() {
            return None;
        }
        let mut rest = next.to_vec();
        rest.retain(|member| self.is_member(member.node, member.incarnation));
        let ground = self.ground(cx.peers.config, &rest, self.leaving())?;
        let is_enough = ground.is_quorate() && ground != Ground::Witness;
        (rest.len() < next.len() && is_enough).then_some(rest)
    }

    /// Whether a configured node's votes count: it is this node, or a reachable member that has not
    /// moved to a later view. Without a view, every reachable node counts.
    pub(super) fn counts(&self, peers: Peers, node: NodeId) -> bool {
        let Some((incarnation, beat)) = peers.get(node) else {
            return node == peers.config.node;
        };
        let number = beat.view.map_or(0, |theirs| theirs.number);
        self.value()
            .is_none_or(|view| view.has(node, incarnation) && number <= view.id.number)
    }

    pub(crate) fn reachable_votes(&self, peers: Peers) -> u32 {
        let rule = peers.config.rule();
        rule.votes(rule.voters().filter(|node| self.counts(peers, *node)))
    }

    pub(crate) fn needed_votes(&self, config: &ActiveConfig) -> u32 {
        match self.value().filter(|view| view.quorate) {
            Some(view) => config.rule().votes_to_act(view.nodes()),
            None => config.rule().quorum(),
        }
    }

    /// Whether this node is a member and reaches enough votes by its own configuration.
    pub(super) fn has_votes(&self, peers: Peers) -> bool {
        !self.standing.is_end()
            && self.view.is_some()
            && self.reachable_votes(peers) >= self.needed_votes(peers.config)
    }

    pub(crate) fn is_quorate(&self, peers: Peers) -> bool {
        self.has_votes(peers) && !self.is_suspended()
    }

    /// Whether this node may not act, whatever its votes.
    fn is_suspended(&self) -> bool {
        self.is_standby || self.mismatches.has_conflict() || self.tie.falsely_fenced().is_some()
    }

    /// Whether clean leaves took this view below quorum, and none of its members has failed since.
    /// Its lockspaces may continue, because any majority must fence it first; see
    /// docs/internals/quorum.md.
    pub(super) fn is_remnant(&self, peers: Peers) -> bool {
        self.has_startup_fencing
            && !self.is_suspended()
            && self.value().is_some_and(|view| !view.quorate)
            && self.members().all(|it| self.counts(peers, it.node))
    }

    /// An independent check before clients learn that this node is quorate.
    pub(super) fn assert_may_act(&self, peers: Peers) {
        assert!(
            self.value().is_some_and(|view| view.quorate),
            "a node acts only in a quorate view"
        );
        assert!(
            u64::from(self.reachable_votes(peers)) * 2 >= u64::from(peers.config.expected_votes),
            "a quorate node reaches at least half of the votes"
        );
    }
}

/// Asserts rule 2 of the crate before a view is proposed or installed. This deliberately restates
/// the rule, and must not call [`cmand_quorum`].
pub(super) fn assert_legal(config: &Config, value: &Value) {
    let nodes = value.nodes().filter_map(|node| config.nodes.get(&node));
    let twice: u64 = nodes.map(|node| u64::from(node.votes) * 2).sum();
    let expected = u64::from(config.expected_votes);
    if value.quorate {
        let is_tie = twice == expected && config.ties != Ties::Nobody;
        assert!(
            twice > expected || is_tie,
            "a quorate view has a majority, or half and a rule for ties: {value:?}"
        );
    } else {
        let only_left = value.departed.iter().all(|(_, fate)| *fate == Fate::Left);
        assert!(
            twice <= expected && value.base.is_some() && only_left,
            "a view without quorum is its predecessor after clean leaves: {value:?}"
        );
    }
}

/// Whether a node lacks history.
pub(super) fn is_blank(state: &State, peers: Peers, member: &Member) -> bool {
    let (node, incarnation) = (member.node, member.incarnation);
    // The members of a provisional view store no digest, but remember their votes while it lasts.
    if node == peers.config.node {
        return state.storage.is_blank() && !state.is_provisional();
    }
    let beat = peers.beat_of(node, incarnation);
    if beat.is_some_and(|it| it.view.is_some_and(ViewId::is_provisional)) {
        return false;
    }
    // A member's last heartbeat may be older than the view.
    let is_admitted = |view: &Value| view.quorate && view.has(node, incarnation);
    // A promise for a first view is outdated once its sender has a view without this node.
    let has_moved_on = state.view.is_none() && beat.is_some_and(|it| it.view.is_some());
    let has_shown = state.history.has_shown_blank(member) && !has_moved_on;
    !state.value().is_some_and(is_admitted)
        && (beat.is_some_and(|it| it.health().is_blank) || has_shown)
}

pub(super) fn informed(state: &State, peers: Peers, nodes: &[Member]) -> Vec<NodeId> {
    let informed = nodes.iter().filter(|it| !is_blank(state, peers, it));
    informed.map(|member| member.node).collect()
}

/// Whether a ballot of these nodes has a majority only by votes that must not count. `base` has the
/// members of the view that it follows.
pub(super) fn is_inconclusive_after(
    state: &State,
    peers: Peers,
    ballot: &[Member],
    base: impl Iterator<Item = Member>,
) -> bool {
    let rule = peers.config.rule();
    if !rule.is_majority(ballot.iter().map(|member| member.node)) {
        return false;
    }
    // Without fenced, neither of two nodes can have fenced the other.
    let has_rival_half = peers.config.has_fencing || rule.ties != Ties::Fencing;
    let base = Vec::from_iter(base.map(|member| member.node).filter(|_| has_rival_half));
    !rule.is_conclusive(&informed(state, peers, ballot), &base)
}

/// Whether these nodes must not decide the successor of this node's view, despite a majority.
pub(super) fn is_inconclusive(state: &State, peers: Peers, ballot: &[Member]) -> bool {
    state.view.is_some() && is_inconclusive_after(state, peers, ballot, state.members())
}
