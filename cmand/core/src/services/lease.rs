// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog lease of this node: finds the newest time that enough grants have echoed.
//!
//! `docs/internals/watchdog.md` has the safety argument.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cmand_view::groups::UNGUARDED;
use cmand_view::watchdog::Armed;

use super::grants::grant;
use crate::Instant;
use crate::NodeId;
use crate::detector::Peers;
use crate::membership::Membership;

#[derive(Debug)]
pub(crate) struct OwnLease {
    armed: Armed,
    /// The start of the newest lease; `None` before the first one of an incarnation.
    start: Option<Instant>,
    /// The groups whose last local member has not left. One that failed may have left resources.
    unreleased: BTreeSet<String>,
}

impl OwnLease {
    pub(crate) fn new(armed: Armed) -> Self {
        Self {
            armed,
            start: None,
            unreleased: BTreeSet::new(),
        }
    }

    pub(crate) fn armed(&self) -> Armed {
        self.armed
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.start.is_some()
    }

    /// The cluster has continued without this incarnation.
    pub(crate) fn forfeit(&mut self) {
        self.start = None;
    }

    /// The start of a newer lease, if there is one. The first lease needs all members, so that each
    /// knows what this node has armed, and one that has fenced this boot can veto it.
    pub(crate) fn renew(&mut self, peers: Peers, membership: &Membership) -> Option<Instant> {
        let by_some = self
            .start
            .and_then(|_| majority(peers, membership).max(ballot(peers, membership)));
        let start = unanimous(peers, membership).max(by_some);
        self.start = Some(start.filter(|_| start > self.start)?);
        self.start
    }

    pub(crate) fn note_join(&mut self, group: &str) {
        if group != UNGUARDED {
            self.unreleased.insert(group.to_owned());
        }
    }

    pub(crate) fn note_leave(&mut self, group: &str) {
        self.unreleased.remove(group);
    }

    /// A group that forbids a clean leave, after which the members could not fence this node.
    pub(crate) fn unreleased(&self) -> Option<&String> {
        self.unreleased.first()
    }
}

fn unanimous(peers: Peers, membership: &Membership) -> Option<Instant> {
    let (view, me) = (membership.state().value()?, peers.config.me());
    let own = grant(membership, me.node, me.incarnation)
        .unanimous
        .then_some(peers.now)?;
    let mut others = view.incarnations().filter(|member| *member != me);
    others.try_fold(own, |oldest, member| {
        let beat = peers.beat_of(member.node, member.incarnation)?;
        let counts = beat.lease().grant.unanimous && beat.view == Some(view.id);
        counts.then(|| oldest.min(Instant(beat.echo.1)))
    })
}

/// The lease of the nodes that are deciding the next view without a majority. It lasts while their
/// disks are slow.
fn ballot(peers: Peers, membership: &Membership) -> Option<Instant> {
    let (nodes, state) = (
        membership.deciding_minority(peers.config)?,
        membership.state(),
    );
    let mut others = nodes.iter().filter(|it| peers.config.is_peer(it.node));
    others.try_fold(peers.now, |oldest, member| {
        let beat = peers.beat_of(member.node, member.incarnation)?;
        // The nodes that fence allow for this grant: see `Grants::note_view`.
        let counts = beat.lease().grant.majority
            && beat.half().is_pledged
            && beat.view == state.view_id()
            && state.has_heard_all(peers);
        counts.then(|| oldest.min(Instant(beat.echo.1)))
    })
}

fn majority(peers: Peers, membership: &Membership) -> Option<Instant> {
    let (view, me) = (membership.state().view_id()?, peers.config.me());
    let others = peers.reachable().filter_map(|(member, beat)| {
        // A later view may count votes differently.
        let counts = beat.lease().grant.majority && beat.view <= Some(view);
        counts.then_some((Instant(beat.echo.1), member.node))
    });
    let own = grant(membership, me.node, me.incarnation)
        .majority
        .then_some((peers.now, me.node));
    let mut grants: Vec<(Instant, NodeId)> = others.chain(own).collect();
    grants.sort_unstable_by_key(|grant| Reverse(*grant));
    let (rule, mut votes) = (peers.config.rule(), 0);
    grants.into_iter().find_map(|(echoed, node)| {
        votes += rule.votes([node]);
        (votes >= rule.quorum()).then_some(echoed)
    })
}
