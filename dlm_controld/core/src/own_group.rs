// SPDX-License-Identifier: GPL-2.0-only
//! The group of all dlm_controld daemons. It negotiates the protocol version, and tracks which
//! nodes have lockspaces in their kernel.
//!
//! The daemons use the highest version that all members support, and renegotiate whenever one joins
//! or departs. A rolling upgrade therefore ends on the new version, and a rolled-back node can
//! rejoin. A running group keeps its version beside a daemon that has none in common with it, and
//! that daemon exits.
//!
//! Members receive messages in total order, but a joiner has not seen the earlier ones. So after
//! every join, each member sends a new introduction, tagged with the number of that group view.
//! Only introductions with that tag count, and all members decide from the same set.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::protocols::Versions;

use crate::NodeId;

/// The group of all daemons.
pub const OWN_GROUP: &str = "dlm:controld";

/// A member as it introduced itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Introduction {
    pub(crate) range: Versions,
    /// The version it follows already.
    pub(crate) running: Option<u16>,
    /// The group view that this introduction belongs to.
    pub(crate) view: u64,
}

/// The outcome of an introduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// Some members have not introduced themselves, or nothing new.
    Pending,
    /// From now on this version.
    Agreed(u16),
    /// The others follow a version that this daemon cannot, or there is none
    /// that all can follow.
    Refused(Option<u16>),
}

/// State of the own group.
#[derive(Debug, Default)]
pub(crate) struct OwnGroup {
    members: BTreeSet<NodeId>,
    /// Number of the last group view in which somebody joined.
    grown: u64,
    introductions: BTreeMap<NodeId, Introduction>,
    /// Members whose kernel may have lockspaces. A member that joined before this node counts as a
    /// holder until it has introduced itself.
    holders: BTreeSet<NodeId>,
    running: Option<u16>,
    /// Own `holds` messages on the way.
    announcements: u32,
    /// The value of this node's last announcement, received back or not.
    announced: bool,
}

impl OwnGroup {
    pub(crate) fn running(&self) -> Option<u16> {
        self.running
    }

    pub(crate) fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// `number`: of the group view with these members.
    pub(crate) fn set_members(
        &mut self,
        number: u64,
        members: &[NodeId],
        joined: &[NodeId],
        own: NodeId,
    ) {
        if !joined.is_empty() {
            self.grown = number;
        }
        if joined.contains(&own) {
            let before = members.iter().filter(|node| !joined.contains(node));
            self.holders.extend(before);
        }
        self.members = members.iter().copied().collect();
        self.introductions
            .retain(|node, _| self.members.contains(node));
    }

    /// Forgets a member that is gone; whether its kernel may have lockspaces.
    pub(crate) fn depart(&mut self, node: NodeId) -> bool {
        self.introductions.remove(&node);
        self.holders.remove(&node)
    }

    /// Handles a member's introduction. `ours`: the versions that this daemon can follow.
    pub(crate) fn introduce(
        &mut self,
        from: NodeId,
        introduction: Introduction,
        ours: Versions,
    ) -> Agreement {
        self.introductions.insert(from, introduction);
        self.agree(ours)
    }

    /// Negotiates the version. This is also due after members have departed, since only their
    /// introductions may have been missing.
    pub(crate) fn agree(&mut self, ours: Versions) -> Agreement {
        let counts = |one: &Introduction| one.view == self.grown;
        let complete = self
            .members
            .iter()
            .all(|node| self.introductions.get(node).is_some_and(counts));
        if !complete {
            return Agreement::Pending;
        }
        let all = || self.introductions.values();
        let newest = all().map(|one| one.range.max).min();
        let newest = newest.filter(|version| all().all(|one| one.range.contains(*version)));
        let active = self.running.or_else(|| all().find_map(|one| one.running));
        let version = newest.or(active);
        match version {
            Some(_) if version == self.running => Agreement::Pending,
            Some(version) if ours.contains(version) => {
                self.running = Some(version);
                Agreement::Agreed(version)
            }
            Some(_) | None => Agreement::Refused(version),
        }
    }

    /// The value of this node's last announcement, received back or not.
    pub(crate) fn announced(&self) -> bool {
        self.announced
    }

    /// An own announcement was sent.
    pub(crate) fn announce(&mut self, holds: bool) {
        self.announced = holds;
        self.announcements += 1;
    }

    /// Whether everybody knows that this node's kernel may have lockspaces.
    pub(crate) fn is_known_holder(&self) -> bool {
        self.announced && self.announcements == 0
    }

    /// Takes what a member announced: whether its kernel may have lockspaces.
    pub(crate) fn set_holds(&mut self, from: NodeId, holds: bool, own: bool) {
        if own {
            self.announcements = self.announcements.saturating_sub(1);
        }
        self.note_holds(from, holds);
    }

    /// The same by an introduction, which is no announcement.
    pub(crate) fn note_holds(&mut self, from: NodeId, holds: bool) {
        if holds {
            self.holders.insert(from);
        } else {
            self.holders.remove(&from);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn group() -> OwnGroup {
        let mut group = OwnGroup::default();
        group.set_members(1, &[A, B], &[A, B], A);
        group
    }

    fn range(min: u16, max: u16) -> Versions {
        Versions { min, max }
    }

    /// A member's introduction in the first view.
    fn says(min: u16, max: u16, running: Option<u16>) -> Introduction {
        let (range, view) = (range(min, max), 1);
        Introduction {
            range,
            running,
            view,
        }
    }

    #[test]
    fn beginners_take_the_newest_version_all_can_follow() {
        let mut group = group();
        assert_eq!(
            group.introduce(A, says(1, 3, None), range(1, 3)),
            Agreement::Pending
        );
        assert_eq!(
            group.introduce(B, says(1, 2, None), range(1, 3)),
            Agreement::Agreed(2)
        );
        assert_eq!(group.running(), Some(2));
    }

    #[test]
    fn the_version_rises_and_falls_with_the_members() {
        let (mut group, ours) = (group(), range(3, 4));
        group.introduce(A, says(3, 4, None), ours);
        assert_eq!(
            group.introduce(B, says(1, 3, None), ours),
            Agreement::Agreed(3)
        );
        group.depart(B);
        group.set_members(2, &[A], &[], A);
        assert_eq!(group.agree(ours), Agreement::Agreed(4));
        for (view, max, of_member, of_joiner) in [
            (3, 2, Agreement::Pending, Agreement::Refused(Some(4))),
            (4, 4, Agreement::Pending, Agreement::Agreed(4)),
            (5, 3, Agreement::Agreed(3), Agreement::Agreed(3)),
        ] {
            let said = |max, running| Introduction {
                view,
                ..says(if max == 4 { 3 } else { 1 }, max, running)
            };
            let hear = |group: &mut OwnGroup, own, ours| {
                group.set_members(view, &[A, B], &[B], own);
                assert_eq!(
                    group.introduce(A, said(4, Some(4)), ours),
                    Agreement::Pending
                );
                group.introduce(B, said(max, None), ours)
            };
            assert_eq!(hear(&mut group, A, ours), of_member);
            assert_eq!(hear(&mut OwnGroup::default(), B, range(1, max)), of_joiner);
        }
    }

    #[test]
    fn a_newcomer_without_the_active_version_is_refused() {
        let mut newcomer = group();
        newcomer.introduce(A, says(5, 5, None), range(5, 5));
        let answer = newcomer.introduce(B, says(1, 4, Some(4)), range(5, 5));
        assert_eq!(answer, Agreement::Refused(Some(4)));
    }

    #[test]
    fn beginners_without_a_common_version_are_refused() {
        let mut group = group();
        group.introduce(A, says(3, 3, None), range(3, 3));
        let answer = group.introduce(B, says(1, 2, None), range(3, 3));
        assert_eq!(answer, Agreement::Refused(None));
    }

    #[test]
    fn a_member_that_was_there_before_may_hold_until_it_says_otherwise() {
        let mut group = OwnGroup::default();
        group.set_members(1, &[A, B], &[A], A);
        assert!(group.depart(B));
        group.set_members(1, &[A, B], &[B], A);
        assert!(
            !group.depart(B),
            "it joined before our eyes and said nothing"
        );
        let mut group = OwnGroup::default();
        group.set_members(1, &[A, B], &[A], A);
        group.note_holds(B, false);
        assert!(!group.depart(B));
    }

    #[test]
    fn an_announcement_counts_when_it_was_received() {
        let mut group = group();
        group.announce(true);
        assert!(!group.is_known_holder());
        group.announce(false);
        group.announce(true);
        group.set_holds(A, true, true);
        group.set_holds(A, false, true);
        assert!(!group.is_known_holder(), "the last one is still on its way");
        group.set_holds(A, true, true);
        assert!(group.is_known_holder());
        assert!(group.depart(A), "it may have lockspaces");
        assert!(!group.depart(A));
    }

    /// D joins, and hears late what A and B said in the view before.
    #[test]
    fn what_was_said_before_somebody_joined_does_not_count() {
        let (d, ours) = (NodeId(4), range(1, 2));
        let of = |view| Introduction {
            view,
            ..says(1, 2, None)
        };
        let mut joiner = OwnGroup::default();
        joiner.set_members(3, &[A, B, d], &[d], d);
        for (node, view) in [(A, 2), (B, 2), (d, 3), (A, 3)] {
            assert_eq!(joiner.introduce(node, of(view), ours), Agreement::Pending);
        }
        assert_eq!(joiner.introduce(B, of(3), ours), Agreement::Agreed(2));
    }

    #[test]
    fn who_departs_without_a_word_keeps_nobody_waiting() {
        let c = NodeId(3);
        let mut group = OwnGroup::default();
        group.set_members(1, &[A, B, c], &[A, B, c], A);
        for node in [A, B] {
            let answer = group.introduce(node, says(1, 3, None), range(1, 3));
            assert_eq!(answer, Agreement::Pending);
        }
        group.depart(c);
        group.set_members(2, &[A, B], &[], A);
        assert_eq!(group.agree(range(1, 3)), Agreement::Agreed(3));
    }
}
