// SPDX-License-Identifier: GPL-2.0-only
//! Which of two nodes goes first in a fence race, and whether the other one must agree.
//!
//! The preference follows from the group table, which can change while the nodes lose contact. An
//! operation is delivered only when both have received it, so the peer's table is one of those
//! between this node's last delivered and last received operation. The nodes also notice the tie at
//! different times. So a preference is *agreed* only if all those tables give the one that held
//! while the peer still answered.

use std::cmp::Ordering;

use cmand_view::NodeId;
use cmand_view::Tie;
use cmand_view::groups::LOCKSPACE_PREFIX;
use cmand_view::groups::SERVING;

use super::view::Installed;
use crate::Instant;
use crate::detector::Peers;
use crate::groups::Groups;

/// How this node ranks against its peer.
fn compare(groups: &Groups, [own, other]: [NodeId; 2]) -> Ordering {
    let rank = |node| {
        (
            groups.has(SERVING, node),
            groups.count_of(LOCKSPACE_PREFIX, node),
        )
    };
    rank(own).cmp(&rank(other))
}

/// This node's rank when the peer last answered on time.
#[derive(Debug, Default)]
pub(super) struct Preference(Option<Ordering>);

impl Preference {
    pub(super) fn observe(&mut self, peers: Peers, view: &Installed, other: NodeId) {
        let echo = peers.beat(other).map(|beat| Instant(beat.echo.1));
        if echo.is_some_and(|at| peers.now.since(at) < peers.config.late_ms()) {
            self.0 = Some(compare(view.groups(), [peers.config.node, other]));
        }
    }

    /// Adds the latest preference to a tie. There is none unless the peer's incarnation in the view
    /// has been heard.
    pub(super) fn apply(&self, tie: &mut Tie, peers: Peers, view: &Installed, has_heard_all: bool) {
        let pair = [peers.config.node, tie.node];
        let mut rank = compare(view.groups(), pair);
        if view.value().member(tie.node).is_none() {
            // After a false fencing success they share no table, but know each other's view number.
            let theirs = peers.record(tie.node).and_then(|it| it.newest()?.1.view);
            rank = Some(view.value().id.number).cmp(&theirs.map(|it| it.number));
            tie.is_agreed = Some(true);
        } else if has_heard_all {
            let mut is_stable = self.0 == Some(rank);
            view.preview_groups(|groups| {
                rank = compare(groups, pair);
                is_stable &= self.0 == Some(rank);
            });
            tie.is_agreed = Some(is_stable);
        } else {
            return;
        }
        tie.preferred = rank.is_ne().then_some(pair[usize::from(rank.is_lt())]);
    }
}
