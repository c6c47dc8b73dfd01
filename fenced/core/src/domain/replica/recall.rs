// SPDX-License-Identifier: GPL-2.0-only
//! Merges the state that daemons have saved from earlier domains. Of two entries for one node, the
//! one that is later in the total order wins. A record clears only the incarnation that it names.

use super::Applied;
use super::Context;
use super::Replica;
use crate::NodeId;
use crate::snapshot::Contents;
use crate::victim::CutOff;
use crate::victim::Reason;
use crate::victim::Record;
use crate::victim::Victim;

impl Replica {
    /// Removes the entries of a saved state that would change nothing.
    pub(crate) fn retain_news(&self, cx: &Context, saved: &mut Contents) {
        saved
            .victims
            .retain(|(node, it)| self.is_news(cx, *node, it));
        saved.history.retain(|(node, it)| self.is_later(*node, it));
        saved.past.retain(|entry| self.past.lacks(entry));
    }

    fn is_later(&self, node: NodeId, record: &Record) -> bool {
        let known = self.history.get(&node);
        known.is_none_or(|known| known.place < record.place)
    }

    /// Whether a saved victim still needs fencing, and is unknown here or lacks its boot.
    fn is_news(&self, cx: &Context, node: NodeId, victim: &Victim) -> bool {
        let record = self.history.get(&node);
        let is_fenced = record.is_some_and(|record| record.place > victim.place);
        let has_rebooted = cx.member(node).is_some_and(|it| victim.is_over(&it));
        // A node that was seen may still write, whatever the configuration says now.
        let is_skipped = victim.reason == Reason::Unseen
            && (cx.config.trusts_unseen(node) || !cx.config.nodes.contains(&node));
        // A victim that needs no agent must not replace one that does.
        let adds_boot = victim.boot_id.is_some() && !victim.is_fenced;
        let known = self.victims.get(&node);
        let is_better = known.is_none_or(|known| known.boot_id.is_none() && adds_boot);
        is_better && !is_fenced && !has_rebooted && !is_skipped
    }

    pub(super) fn merge(&mut self, cx: &mut Context, saved: Contents) {
        saved.past.into_iter().for_each(|it| self.past.add(it));
        for (node, record) in saved.history {
            if self.is_later(node, &record) {
                self.merge_record(cx, node, record);
            }
        }
        for (node, victim) in saved.victims {
            self.record_reboot(cx, node, &victim);
            if self.is_news(cx, node, &victim) {
                self.accuse(cx, node, victim);
                if cx.member(node).is_none() {
                    cx.out.push(Applied::Recalled(node));
                }
            }
        }
    }

    fn merge_record(&mut self, cx: &mut Context, node: NodeId, mut record: Record) {
        if let Some(member) = cx.member(node) {
            let is_same_boot = record.boot_id == Some(member.boot);
            if is_same_boot && record.is_of_power() && record.place.view < cx.place.view {
                // The fenced boot has agreed to a later view, so the record must clear nobody.
                self.history.insert(node, record);
                return self.refute(cx, member);
            }
            if !is_same_boot && record.cut_off == Some(CutOff::Fenced) {
                // The sender may have missed the unfencing. If there was none, the member cannot
                // write, so it need not be evicted in either case.
                record.cut_off = Some(CutOff::Unfenced);
            }
        }
        let Some(victim) = self.victims.get(&node) else {
            self.history.insert(node, record);
            return;
        };
        // View numbers can start again, so a position alone never shows whom a record is about.
        let is_same = victim.incarnation.is_some() && victim.incarnation == record.ended;
        // A node can fail because it was fenced, and then its record is the earlier of the two.
        if !is_same || victim.reason != Reason::Failed && record.place <= victim.place {
            self.history.insert(node, record);
            return;
        }
        debug_assert_ne!(victim.reason, Reason::Unseen, "it has no incarnation");
        self.clear(cx, node, record);
        self.history
            .entry(node)
            .and_modify(|it| it.place = record.place);
        // After any earlier failure, the node may have been a member again.
        let mut departed = cx.view.into_iter().flat_map(|view| &view.departed);
        if !departed.any(|it| (it.member.node, Some(it.member.incarnation)) == (node, record.ended))
        {
            self.accuse_if_unseen(cx, node);
        }
    }

    /// Records that a saved victim has rebooted, for daemons that saved it too and join later.
    fn record_reboot(&mut self, cx: &Context, node: NodeId, victim: &Victim) {
        let has_rebooted = cx.member(node).is_some_and(|it| victim.is_over(&it));
        let known = self.history.get(&node);
        if has_rebooted && known.is_none_or(|known| known.place < victim.place) {
            let record = Record {
                cut_off: known.and_then(|known| known.cut_off),
                place: cx.place,
                ..Record::of_reboot(node, victim)
            };
            self.history.insert(node, record);
            self.add_past(cx, node, victim.cause(), record);
        }
    }
}
