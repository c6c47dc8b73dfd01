// SPDX-License-Identifier: GPL-2.0-only
//! The state that outlives all fence daemons: victims, and how nodes were fenced.
//!
//! Each daemon keeps the state. All founders of a new domain send their saved state, and nothing
//! counts as known before the last of them has; a joiner sends the entries that the domain lacks,
//! and an empty list if the domain waits for it (`unheard.rs`).
//! The later of two entries for the same node wins ([`Place`]).

use super::Domain;
use super::Effect;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::snapshot::Contents;
use crate::victim::CutOff;
use crate::victim::How;
use crate::victim::Place;
use crate::victim::Reason;
use crate::victim::Record;
use crate::victim::Victim;
use crate::wire::Message;

impl Domain {
    /// Sets the state that this daemon saved from its last domain. Call this before it joins.
    pub fn remember(&mut self, kept: Contents) {
        self.kept = kept;
    }

    /// The state to save; `None` if the state is not known, so that the saved state stays.
    #[must_use]
    pub fn memory(&self) -> Option<Contents> {
        let victims = self.victims.iter();
        let history = self.history.iter();
        self.is_known().then(|| Contents {
            victims: victims
                .map(|(node, victim)| (*node, victim.clone()))
                .collect(),
            history: history.map(|(node, record)| (*node, *record)).collect(),
            past: self.past.entries().cloned().collect(),
            ..Contents::default()
        })
    }

    /// Moves the current state to `kept`, to make room for another state.
    pub(super) fn set_aside(&mut self) {
        let victims = std::mem::take(&mut self.victims);
        let history = std::mem::take(&mut self.history);
        let past = std::mem::take(&mut self.past);
        if !victims.is_empty() || !history.is_empty() {
            self.kept = Contents {
                victims: victims.into_iter().collect(),
                history: history.into_iter().collect(),
                past: past.entries().cloned().collect(),
                ..Contents::default()
            };
        }
        self.efforts.clear();
        self.claims.clear();
        self.unfenced_here.clear();
    }

    /// Sends the saved state: all of it, or the entries that the domain lacks, if any.
    pub(super) fn say_kept(&mut self, is_founder: bool, fx: &mut Vec<Effect>) {
        let mut kept = std::mem::take(&mut self.kept);
        // View numbers start again if a majority loses `cmand.view`. A record from before that must
        // not pass for the fencing of a present victim.
        for (_, record) in &mut kept.history {
            if record.place.view > self.order.view {
                record.place = Place::default();
            }
        }
        if !is_founder {
            kept.victims
                .retain(|(node, victim)| self.is_news(*node, victim));
            kept.history
                .retain(|(node, record)| self.is_later(*node, record));
            kept.past.retain(|entry| self.past.lacks(entry));
            if kept.is_empty() && !self.unheard.nodes().contains(&self.config.node) {
                return;
            }
        }
        self.is_recalling = true;
        let parts = kept.cut();
        let last = parts.len() - 1;
        let messages = parts.into_iter().enumerate();
        fx.extend(messages.map(|(index, content)| {
            let is_last = index == last;
            Effect::Send(Message::Recall { content, is_last })
        }));
    }

    fn is_later(&self, node: NodeId, record: &Record) -> bool {
        let known = self.history.get(&node);
        known.is_none_or(|known| known.place < record.place)
    }

    /// Whether a node is a victim of before that nobody here knows, or not so well.
    fn is_news(&self, node: NodeId, victim: &Victim) -> bool {
        let record = self.history.get(&node);
        let is_ended = record.is_some_and(|record| record.place > victim.place);
        let member = self.member(node);
        let is_back = member.is_some_and(|member| victim.is_over(member));
        let is_trusted = self.is_trusted_unseen(node) && victim.reason == Reason::Unseen;
        let known = self.victims.get(&node);
        // A victim that needs no agent any more must not replace one that does.
        let says_more = victim.boot_id.is_some() && !victim.is_fenced;
        let is_better = known.is_none_or(|known| known.boot_id.is_none() && says_more);
        // A node that was seen may still write, whatever the file says now. Absence from the file
        // clears only a node that was never seen.
        let is_configured = self.config.nodes.contains(&node);
        let is_feared = is_configured || victim.reason != Reason::Unseen;
        is_feared && is_better && !is_ended && !is_back && !is_trusted
    }

    /// Records that an earlier victim is back after a reboot, for daemons that saved it as a victim
    /// and join later.
    fn note_return(&mut self, node: NodeId, victim: &Victim) {
        let member = self.member(node);
        let is_back = member.is_some_and(|member| victim.is_over(member));
        let known = self.history.get(&node);
        if is_back && known.is_none_or(|known| known.place < victim.place) {
            let record = Record {
                how: How::Member,
                by: node,
                at: 0,
                ended: victim.incarnation,
                boot_id: None,
                method: None,
                cut_off: known.and_then(|known| known.cut_off),
                took_ms: None,
                place: self.place,
            };
            self.history.insert(node, record);
            self.note(node, victim.cause(), record);
        }
    }

    /// The member whose boot has ended by a saved record, although it has agreed to a later view.
    /// The agent or the operator was wrong, and the daemon that saved the record did not find out.
    fn outlives(&self, node: NodeId, record: &Record) -> Option<Member> {
        let member = *self.member(node)?;
        let is_ended = record.is_of_power() && record.boot_id == Some(member.boot);
        (is_ended && record.place.view < self.place.view).then_some(member)
    }

    pub(super) fn apply_recall(
        &mut self,
        now: Instant,
        from: NodeId,
        content: Contents,
        is_last: bool,
        fx: &mut Vec<Effect>,
    ) {
        let past = content.past.into_iter();
        past.for_each(|entry| self.past.add(entry));
        for (node, mut record) in content.history {
            if !self.is_later(node, &record) {
                continue;
            }
            if let Some(member) = self.outlives(node, &record) {
                // It clears nobody, and the boot is a victim before anybody can rely on it.
                self.history.insert(node, record);
                self.apply_returned(now, node, member.incarnation, member.boot, fx);
                continue;
            }
            let member = self.member(node);
            let is_back = member.is_some_and(|member| Some(member.boot) != record.boot_id);
            if record.cut_off == Some(CutOff::Fenced) && is_back {
                // The daemon that saved this may have missed later events. A member in another boot
                // that is still cut off can write nothing; one that is not must not be put out for
                // it.
                record.cut_off = Some(CutOff::Unfenced);
            }
            let victim = self.victims.get(&node);
            let last_view = victim.map(|victim| victim.view.max(record.place.view));
            let is_ended = |victim: &Victim| {
                let is_that_incarnation =
                    victim.incarnation.is_some() && victim.incarnation == record.ended;
                victim.reason == Reason::Failed && is_that_incarnation
            };
            if victim.is_some_and(is_ended) {
                // The node failed because it was fenced, and that was told later than it was done.
                let place = record.place;
                self.clear(node, record, fx);
                if let Some(record) = self.history.get_mut(&node) {
                    record.place = place;
                }
            } else if victim.is_some_and(|victim| victim.place < record.place) {
                self.clear(node, record, fx);
            } else {
                self.history.insert(node, record);
            }
            // That failure is over, but the node may have been a member again in a view since.
            let is_old = last_view.is_some_and(|view| view < self.place.view);
            if is_old && !self.victims.contains_key(&node) {
                self.accuse_if_unseen(now, node, fx);
            }
        }
        for (node, victim) in content.victims {
            self.note_return(node, &victim);
            if self.is_news(node, &victim) {
                self.accuse(now, node, victim, fx);
                if self.member(node).is_none() {
                    // The node may be about to join, as after a loss of power everywhere.
                    let due = now.after(self.config.post_join_delay_ms);
                    if let Some(effort) = self.efforts.get_mut(&node) {
                        effort.not_before = due;
                    }
                }
            }
        }
        if is_last {
            self.awaited.remove(&from);
            self.unheard.note_recalled(from);
            self.is_recalling &= from != self.config.node;
        }
        fx.push(Effect::Changed);
    }
}
