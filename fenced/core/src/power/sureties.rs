// SPDX-License-Identifier: GPL-2.0-only
//! Lets the cluster pay the debts of a daemon that is lost.
//!
//! Of three nodes, n1 switches n3 off, and crashes in the recovery that follows. n2 alone has no
//! quorum, so the cluster stays down unless n2 switches n3 on. Each daemon therefore announces its
//! debts. They pass to the lowest other daemon when the debtor leaves the domain, and to every
//! daemon that loses quorum, because that cannot tell who is left.
//!
//! The debtor may still be fencing then. An `on` in between makes its attempt fail at worst:
//! see [`Cut::is_transferable`](super::Cut::is_transferable).

use std::collections::BTreeMap;

use super::Debts;
use super::Owed;
use super::Switch;
use crate::GroupView;
use crate::Instant;
use crate::NodeId;
use crate::wire::Message;

/// An older announcement is not taken over, because somebody may be working on the machine.
const AGE_LIMIT_MS: u64 = 3_600_000;

#[derive(Debug)]
struct Announcement {
    delivered_at: Instant,
    debts: Vec<Owed>,
}

/// The debts of the other daemons, and what those know of this one's.
#[derive(Debug)]
pub(crate) struct Sureties {
    own: NodeId,
    by_debtor: BTreeMap<NodeId, Announcement>,
    /// What the others know of this daemon's debts; `None` if that must be repeated.
    announced: Option<Vec<Owed>>,
}

impl Sureties {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            by_debtor: BTreeMap::new(),
            announced: Some(Vec::new()),
        }
    }

    pub(crate) fn handle_announcement(&mut self, now: Instant, from: NodeId, debts: Vec<Owed>) {
        if from != self.own {
            let delivered_at = now;
            self.by_debtor.insert(
                from,
                Announcement {
                    delivered_at,
                    debts,
                },
            );
        }
    }

    pub(crate) fn handle_group(&mut self, now: Instant, group: &GroupView, debts: &mut Debts) {
        let has_left =
            |debtor: NodeId| !group.members.contains(&debtor) || group.joined.contains(&debtor);
        let own = self.own;
        let is_heir = |switch: &Switch| {
            let others = group
                .members
                .iter()
                .filter(|member| **member != switch.node && !group.joined.contains(member));
            others.min() == Some(&own)
        };
        self.take_over(now, debts, has_left, is_heir);
        // A daemon that joins has missed the announcements, and may be unable to read new ones.
        if !group.joined.is_empty() {
            self.by_debtor.clear();
            self.announced = Some(Vec::new());
        }
    }

    pub(crate) fn handle_lost_quorum(&mut self, now: Instant, debts: &mut Debts) {
        let own = self.own;
        self.take_over(now, debts, |_| true, |switch| switch.node != own);
    }

    fn take_over(
        &mut self,
        now: Instant,
        debts: &mut Debts,
        is_lost: impl Fn(NodeId) -> bool,
        is_heir: impl Fn(&Switch) -> bool,
    ) {
        for (_, announcement) in self.by_debtor.extract_if(.., |debtor, _| is_lost(*debtor)) {
            let is_recent = now.since(announcement.delivered_at) < AGE_LIMIT_MS;
            for owed in announcement.debts {
                if is_recent && is_heir(&owed.switch) {
                    debts.adopt(announcement.delivered_at, owed);
                }
            }
        }
    }

    /// An operator has switched the node off, so it must stay off.
    pub(crate) fn note_acknowledged(&mut self, node: NodeId) {
        for announcement in self.by_debtor.values_mut() {
            announcement.debts.retain(|owed| owed.switch.node != node);
        }
    }

    /// Another `off` begins, so the others must count its timeout from now.
    pub(crate) fn note_switching_off(&mut self) {
        self.announced = None;
    }

    /// The announcement of this daemon's debts, if the others do not know them.
    pub(crate) fn poll(&mut self, debts: &Debts) -> Option<Message> {
        let debts = debts.transferable();
        if self.announced.as_ref() == Some(&debts) {
            return None;
        }
        self.announced = Some(debts.clone());
        Some(Message::Owes { debts })
    }

    pub(crate) fn switches(&self) -> impl Iterator<Item = &Switch> {
        let debts = self
            .by_debtor
            .values()
            .flat_map(|announcement| &announcement.debts);
        debts.map(|owed| &owed.switch)
    }
}
