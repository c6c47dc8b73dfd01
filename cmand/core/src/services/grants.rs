// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog leases of the other nodes: grants them, and determines when one has ended.
//!
//! `docs/internals/watchdog.md` has the safety argument.

use std::collections::BTreeMap;

use cmand_view::watchdog::Armed;
use cmand_view::watchdog::Lease;
use cmand_view::watchdog::marks::Claim;
use cmand_view::watchdog::marks::Marks;

use crate::BootId;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::membership::Membership;
use crate::membership::Standing;
use crate::membership::State;
use crate::wire::Fate;
use crate::wire::Grant;
use crate::wire::LeaseFields;
use crate::wire::LeaseReport;
use crate::wire::Value;

/// What this node may grant to an incarnation, which can be its own. An accepted value counts like
/// the installed view, because it may be decided.
pub(super) fn grant(membership: &Membership, node: NodeId, incarnation: Incarnation) -> Grant {
    let (view, pending) = (membership.state().value(), membership.pending());
    let is_member = view.or(pending).is_some()
        && view
            .iter()
            .chain(&pending)
            .all(|it| it.has(node, incarnation));
    let keeps_members =
        |view: &Value| pending.is_none_or(|it| it.incarnations().eq(view.incarnations()));
    Grant {
        majority: is_member && pending.is_none_or(|it| it.takes.is_none()),
        unanimous: is_member && view.is_some_and(keeps_members),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Grants {
    /// The last membership of each node, if it was armed and has not ended in a clean leave.
    armed: BTreeMap<NodeId, (Member, Armed)>,
    /// By node: the highest marks of the incarnation in `armed`, and of the one that sent last.
    marks: BTreeMap<NodeId, BTreeMap<Incarnation, Marks>>,
    /// By node: the arrival of the newest heartbeat that a grant has echoed.
    granted: BTreeMap<NodeId, Instant>,
    /// When this node joined, or the votes last changed. Earlier leases may have been granted
    /// without any of today's members.
    horizon: Option<Instant>,
    /// When the current view was installed.
    installed_at: Option<Instant>,
    /// The boots that this node fences or has fenced.
    revoked: BTreeMap<NodeId, BootId>,
    /// The reports of this view, by victim and sender, with their times of arrival.
    reports: BTreeMap<(NodeId, NodeId), (Instant, LeaseReport)>,
    was_queried: bool,
}

impl Grants {
    pub(crate) fn is_used(&self) -> bool {
        self.was_queried || !self.armed.is_empty()
    }

    pub(crate) fn note_query(&mut self) {
        self.was_queried = true;
    }

    pub(crate) fn armed(&self, node: NodeId) -> Option<Armed> {
        Some(self.armed.get(&node)?.1)
    }

    pub(crate) fn note_marks(&mut self, node: NodeId, incarnation: Incarnation, marks: Marks) {
        let armed = self.armed.get(&node).map(|(member, _)| member.incarnation);
        let known = self.marks.entry(node).or_default();
        known.retain(|it, _| *it == incarnation || Some(*it) == armed);
        let highest = known.entry(incarnation).or_default();
        *highest = highest.merge(marks);
    }

    fn marks(&self, member: &Member) -> Option<Marks> {
        self.marks
            .get(&member.node)?
            .get(&member.incarnation)
            .copied()
    }

    /// What this node itself has heard from each armed peer.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (NodeId, Armed, Claim)> {
        self.armed.values().map(|(member, armed)| {
            let (boot, marks) = (member.boot, self.marks(member).unwrap_or_default());
            (member.node, *armed, Claim { boot, marks })
        })
    }

    pub(crate) fn note_view(&mut self, peers: Peers, view: &Value) {
        if view.takes.is_some() || self.horizon.is_none() {
            self.horizon = Some(peers.now);
        }
        // A half may have lost all granters of a lease from a ballot before the previous view.
        let previous = self.installed_at.replace(peers.now);
        if !peers.config.rule().is_majority(view.nodes()) {
            self.horizon = self.horizon.max(previous);
        }
        self.reports.clear();
        self.armed.retain(|node, (known, _)| {
            peers.config.is_peer(*node)
                && view.member(*node).is_none_or(|member| member == known)
                && !view.departed.contains(&(*known, Fate::Left))
        });
    }

    /// The fields of a heartbeat that echoes this incarnation of a peer.
    pub(crate) fn issue(
        &mut self,
        peers: Peers,
        membership: &Membership,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Option<LeaseFields> {
        let (_, beat) = peers
            .record(node)?
            .newest()
            .filter(|it| it.0 == incarnation)?;
        let armed = beat.lease().armed?;
        let member = membership.state().member(node);
        if let Some(member) = member.filter(|it| it.incarnation == incarnation) {
            self.armed.insert(node, (*member, armed));
        }
        let revoked = self.revoked.get(&node) == Some(&beat.boot);
        let grant = if revoked {
            Grant::default()
        } else {
            grant(membership, node, incarnation)
        };
        if grant != Grant::default() {
            self.granted
                .insert(node, peers.transport.peer(node)?.heartbeat_at()?);
        }
        Some(LeaseFields {
            armed: None,
            grant,
            revoked,
        })
    }

    /// Stops granting to a boot for good. Returns whether that is news.
    pub(crate) fn revoke(&mut self, node: NodeId, boot: BootId) -> bool {
        self.revoked.insert(node, boot) != Some(boot)
    }

    pub(crate) fn report(&self, now: Instant, state: &State, node: NodeId) -> LeaseReport {
        let granted = self.granted.get(&node).copied();
        // The other members may have seen the leave, and continue in an inquorate view.
        let armed = self
            .armed
            .get(&node)
            .filter(|_| state.standing() == Standing::Member);
        LeaseReport {
            age_ms: now.since(granted.max(self.horizon).unwrap_or(now)),
            armed: armed.map(|(member, armed)| (member.boot, *armed)),
            marks: armed.and_then(|(member, _)| self.marks(member)),
        }
    }

    pub(crate) fn note_report(
        &mut self,
        now: Instant,
        from: NodeId,
        node: NodeId,
        report: LeaseReport,
    ) {
        self.reports.entry((node, from)).or_insert((now, report));
    }

    /// The members that have yet to report on a node outside the view.
    pub(crate) fn awaited(&self, me: NodeId, state: &State, node: NodeId) -> Vec<NodeId> {
        if state.member(node).is_some() {
            return Vec::new();
        }
        let others = state.members().map(|it| it.node).filter(|it| *it != me);
        Vec::from_iter(others.filter(|from| !self.reports.contains_key(&(node, *from))))
    }

    /// A victim that this node knows only from reports gets the wait of an unknown driver.
    fn worst_case(&self, node: NodeId, boot: BootId, armed: Armed) -> Armed {
        let heard = self.armed.get(&node).map(|it| (it.0.boot, it.1));
        if heard == Some((boot, armed)) {
            return armed;
        }
        let terms = armed.terms.for_unknown_driver();
        Armed { terms, ..armed }
    }

    /// See [`crate::Core::query_lease`].
    pub(crate) fn judge(
        &self,
        peers: Peers,
        state: &State,
        node: NodeId,
        boot: Option<BootId>,
    ) -> (Lease, Option<Claim>) {
        let now = peers.now;
        let others = state
            .members()
            .filter_map(|it| self.reports.get(&(node, it.node)).copied());
        let reports = Vec::from_iter(others.chain([(now, self.report(now, state, node))]));
        let known = reports.iter().find_map(|(_, report)| report.armed);
        let known = known.filter(|it| boot.is_none_or(|boot| boot == it.0));
        let armed = known.map(|(boot, armed)| self.worst_case(node, boot, armed));
        let of_known = reports.iter().filter(|(_, report)| report.armed == known);
        let marks = of_known.filter_map(|(_, report)| report.marks);
        let marks = marks.fold(Marks::default(), Marks::merge);
        let claim = known.map(|(boot, _)| Claim { boot, marks });
        if !self.awaited(peers.config.node, state, node).is_empty() {
            return (Lease::Pending(armed), claim);
        }
        let has_ended = match state.member(node) {
            None => state.is_quorate(peers),
            // Every lease of one of two voters needs the other.
            Some(member) => {
                state.is_tied_with(peers, node) && self.revoked.get(&node) == Some(&member.boot)
            }
        };
        let ages = reports
            .iter()
            .map(|(at, it)| now.since(*at).saturating_add(it.age_ms));
        let elapsed_ms = ages.min().unwrap_or(0);
        let lease = match armed {
            None => Lease::Unarmed,
            Some(armed) if has_ended => Lease::Revoked { armed, elapsed_ms },
            Some(_) => Lease::Pending(armed),
        };
        (lease, claim)
    }
}
