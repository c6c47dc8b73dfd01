// SPDX-License-Identifier: GPL-2.0-only
//! How the state begins and what each change does to it: the same at every daemon that knows it.

use std::collections::BTreeSet;
use std::sync::Arc;

use group_transfer::Hearing;

use super::Change;
use super::Claim;
use super::Domain;
use super::Effect;
use super::Effort;
use super::RETURN_MS;
use super::RETURNED;
use super::Said;
use super::Unheard;
use crate::BootId;
use crate::Departed;
use crate::Incarnation;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::View;
use crate::past::Entry;
use crate::snapshot::Contents;
use crate::victim::CutOff;
use crate::victim::How;
use crate::victim::Place;
use crate::victim::Reason;
use crate::victim::Record;
use crate::victim::Victim;
use crate::wire::Message;

impl Domain {
    /// Nobody knows anything of nodes outside the view: they may be doing anything.
    pub(super) fn found(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.set_aside();
        self.awaited = self.transfer.knowing().collect();
        self.unheard = Unheard::new(now, self.config.recall_ms, self.cluster_members());
        // That view came before the domain was there; what was said since is later. A node that
        // failed in it was seen, and is not trusted to be off.
        let mut view = self.view.as_deref().cloned();
        if let Some(view) = &mut view {
            // A node that was back at once has no old state, or its daemons would have refused.
            let members = view.members.clone();
            let is_back = |gone: &Departed| members.iter().any(|now| now.node == gone.member.node);
            view.departed
                .retain(|gone| gone.fenced.is_some() || !is_back(gone));
        }
        self.place = Place {
            view: self.order.view,
            ..Place::default()
        };
        if let Some(view) = &view {
            self.apply_view(now, view, fx);
        }
        self.place = self.order;
        let departed = view.iter().flat_map(|view| &view.departed);
        let known = departed.filter(|gone| gone.fenced.is_some() || self.is_victim(gone));
        let known: BTreeSet<NodeId> = known.map(|gone| gone.member.node).collect();
        for node in &self.config.nodes - &known {
            self.accuse_if_unseen(now, node, fx);
        }
    }

    /// Accuses a configured node that is no member, unless the configuration trusts it to be off.
    pub(super) fn accuse_if_unseen(&mut self, now: Instant, node: NodeId, fx: &mut Vec<Effect>) {
        let is_absent = self.config.nodes.contains(&node) && self.member(node).is_none();
        if !is_absent || self.is_trusted_unseen(node) {
            return;
        }
        let victim = Victim {
            incarnation: None,
            boot_id: None,
            view: self.view.as_ref().map_or(0, |view| view.number),
            reason: Reason::Unseen,
            place: self.place,
            is_fenced: false,
            first_reason: None,
        };
        self.accuse(now, node, victim, fx);
    }

    pub(super) fn is_trusted_unseen(&self, node: NodeId) -> bool {
        self.config.clean_start || self.config.undefined.contains(&node)
    }

    pub(super) fn adopt(&mut self, now: Instant, parts: Vec<Contents>, fx: &mut Vec<Effect>) {
        self.set_aside();
        self.awaited.clear();
        let unheard = parts.iter().flat_map(|part| part.unheard.iter().copied());
        self.unheard = Unheard::new(now, self.config.recall_ms, unheard);
        for part in parts {
            self.history.extend(part.history);
            part.past.into_iter().for_each(|entry| self.past.add(entry));
            for (node, victim) in part.victims {
                self.accuse(now, node, victim, fx);
            }
            let claims = part.runs.into_iter();
            let claims = claims.map(|(node, run)| (node, Claim::new(now, run)));
            self.claims.extend(claims);
            let members = self.transfer.members();
            let awaited = part.awaited.iter().filter(|node| members.contains(node));
            self.awaited.extend(awaited);
        }
    }

    pub(super) fn hear(&mut self, now: Instant, change: Change, fx: &mut Vec<Effect>) {
        if let Change::View(view) = &change {
            self.view = Some(Arc::new(view.clone()));
            self.order.view = view.number;
            self.sightings.note_view(view);
            fx.push(Effect::Changed);
        }
        self.order.count = self.order.count.saturating_add(1);
        let weight = change.weight();
        let said = Said {
            place: self.order,
            view: self.view.clone(),
            change,
        };
        match self.transfer.hear(said, weight) {
            Hearing::Apply(said) => self.apply(now, said, fx),
            Hearing::GaveUp { heard, bytes } => {
                fx.push(Effect::GaveUp { heard, bytes });
                fx.push(Effect::Send(Message::Ask {}));
            }
            Hearing::Kept | Hearing::Missed => {}
        }
    }

    pub(super) fn apply(&mut self, now: Instant, said: Said, fx: &mut Vec<Effect>) {
        self.place = said.place;
        let newest = std::mem::replace(&mut self.view, said.view);
        self.apply_change(now, said.change, fx);
        self.view = newest;
    }

    fn apply_change(&mut self, now: Instant, change: Change, fx: &mut Vec<Effect>) {
        match change {
            Change::View(view) => self.apply_view(now, &view, fx),
            Change::Left(nodes) => self.end_runs_of(|node| nodes.contains(&node)),
            Change::Begin {
                node,
                run,
                instead_of,
                doing,
            } => self.apply_begin(now, node, run, (instead_of, doing), fx),
            Change::End { node, run, why } => self.apply_end(node, run, why, fx),
            Change::Recall {
                from,
                content,
                is_last,
            } => self.apply_recall(now, from, content, is_last, fx),
            Change::Done {
                from,
                node,
                victim,
                record,
            } => {
                // A daemon that took over may have switched the node off and not on again: its
                // report counts.
                let held = self.claims.get(&node);
                if held.is_some_and(|claim| claim.run.id.by != from && claim.until > now) {
                    return;
                }
                // A message about an earlier incarnation must not clear a later one.
                let same = |now: &Victim| now.incarnation == victim.incarnation;
                if self.victims.get(&node).is_some_and(same) {
                    self.settle(node, record, fx);
                } else if from == self.config.node {
                    // The message was sent before that later incarnation failed; nothing else would
                    // follow.
                    self.agents.remove(&node);
                }
            }
            Change::Accuse {
                node,
                boot_id,
                reason,
            } => {
                let member = self.member(node);
                // An accusation that comes late must not hit the boot after.
                let is_over =
                    member.is_some_and(|member| boot_id.is_some_and(|boot| boot != member.boot));
                // Nor must it have the same boot fenced a second time.
                let record = self.history.get(&node);
                let is_fenced =
                    boot_id.is_some() && record.is_some_and(|record| record.boot_id == boot_id);
                let victim = Victim {
                    incarnation: member.map(|member| member.incarnation),
                    boot_id: member.map(|member| member.boot).or(boot_id),
                    view: self.view.as_ref().map_or(0, |view| view.number),
                    reason: Reason::Accused(reason),
                    place: self.place,
                    is_fenced,
                    first_reason: None,
                };
                let is_known = self.config.nodes.contains(&node);
                if is_known && !is_over && !self.victims.contains_key(&node) {
                    self.accuse(now, node, victim, fx);
                }
            }
            Change::Returned {
                node,
                incarnation,
                boot_id,
            } => {
                let is_back = self.member(node).is_some_and(|now| now.boot != boot_id);
                if !is_back {
                    self.apply_returned(now, node, incarnation, boot_id, fx);
                }
            }
            Change::Unfence { node } => {
                self.unfenced_here.remove(&node);
                if let Some(record) = self.history.get_mut(&node)
                    && record.cut_off.is_some()
                {
                    record.cut_off = Some(CutOff::Unfenced);
                    record.place = self.place;
                    fx.push(Effect::Changed);
                }
            }
            Change::Acknowledge { node, by, at } => {
                // An operator who knows that the node runs needs no warning that it does.
                let runs = self.member(node).is_some();
                if let Some(victim) = self.victims.get(&node) {
                    let record = Record {
                        how: How::Override,
                        by,
                        at,
                        // A later failure of a running node is a new failure.
                        ended: victim.incarnation.filter(|_| !runs),
                        boot_id: victim.boot_id.filter(|_| !runs),
                        method: None,
                        cut_off: None,
                        took_ms: None,
                        place: self.place,
                    };
                    self.settle(node, record, fx);
                }
            }
        }
    }

    /// The report that this boot had ended was wrong.
    pub(super) fn apply_returned(
        &mut self,
        now: Instant,
        node: NodeId,
        incarnation: Incarnation,
        boot_id: BootId,
        fx: &mut Vec<Effect>,
    ) {
        let Some(record) = self.history.get(&node).copied() else {
            return;
        };
        if !self.must_be_over(node, boot_id) {
            return;
        }
        let before = self
            .returned
            .get(&node)
            .filter(|(boot, _)| *boot == boot_id);
        let due = before.map_or(now, |(_, due)| now.max(due.after(RETURN_MS)));
        self.returned.insert(node, (boot_id, due));
        self.past.refute(node, boot_id);
        fx.push(Effect::Returned { node, record });
        let victim = Victim {
            incarnation: Some(incarnation),
            boot_id: Some(boot_id),
            view: self.view.as_ref().map_or(0, |view| view.number),
            reason: Reason::Accused(RETURNED.to_owned()),
            place: self.place,
            is_fenced: false,
            first_reason: None,
        };
        self.accuse(now, node, victim, fx);
        if let Some(effort) = self.efforts.get_mut(&node) {
            effort.not_before = effort.not_before.max(due);
        }
    }

    pub(super) fn apply_view(&mut self, now: Instant, view: &View, fx: &mut Vec<Effect>) {
        self.unheard.note_view(view);
        let fenced = view.departed.iter();
        for (member, fencing) in fenced.filter_map(|gone| Some((&gone.member, gone.fenced?))) {
            self.apply_fencing(member, fencing, fx);
        }
        for member in view.failed().filter(|member| !member.is_unseen()) {
            let fenced = self
                .history
                .get(&member.node)
                .and_then(|record| record.ended);
            if fenced == Some(member.incarnation) {
                // The node failed because it was fenced.
                continue;
            }
            let victim = Victim {
                incarnation: Some(member.incarnation),
                boot_id: Some(member.boot),
                view: view.number,
                reason: Reason::Failed,
                place: self.place,
                is_fenced: false,
                first_reason: self.victims.get(&member.node).map(Victim::cause),
            };
            self.accuse(now, member.node, victim, fx);
        }
        for member in &view.members {
            let victim = self
                .victims
                .get(&member.node)
                .filter(|victim| victim.is_over(member));
            if let Some(ended) = victim.map(|victim| victim.incarnation) {
                let record = Record {
                    how: How::Member,
                    by: member.node,
                    at: 0,
                    ended,
                    boot_id: None,
                    method: None,
                    cut_off: None,
                    took_ms: None,
                    place: self.place,
                };
                self.settle(member.node, record, fx);
            }
        }
        // A node that was a member already when it was fenced stays one until its silence is
        // noticed.
        let joined = |member: &&Member| view.joined.contains(&member.node);
        for member in view.members.iter().filter(joined) {
            self.apply_returned(now, member.node, member.incarnation, member.boot, fx);
            self.check_joiner(member, fx);
        }
        self.assert_accounted(view);
    }

    fn is_victim(&self, gone: &Departed) -> bool {
        self.victims.contains_key(&gone.member.node)
    }

    pub(super) fn member(&self, node: NodeId) -> Option<&Member> {
        self.view.as_ref()?.member(node)
    }

    pub(super) fn accuse(
        &mut self,
        now: Instant,
        node: NodeId,
        victim: Victim,
        fx: &mut Vec<Effect>,
    ) {
        self.assert_agreed();
        let delay = match victim.reason {
            Reason::Unseen => self.config.post_join_delay_ms,
            Reason::Failed | Reason::Accused(_) => self.config.post_fail_delay_ms,
        };
        let known = self.efforts.get(&node);
        let since = known.map_or(now, |effort| effort.since);
        let effort = Effort::new(since, now.after(delay));
        self.efforts.insert(node, effort);
        let reason = victim.reason.clone();
        self.victims.insert(node, victim);
        fx.push(Effect::Accused { node, reason });
        fx.push(Effect::Changed);
    }

    /// A node is a victim no longer, as is agreed on at this place in the order.
    pub(super) fn settle(&mut self, node: NodeId, record: Record, fx: &mut Vec<Effect>) {
        let victim = self.victims.get(&node);
        // A victim that was fenced before it was accused has its entry.
        if victim.is_none_or(|victim| !victim.is_fenced) {
            let reason = victim.map_or(Reason::Failed, Victim::cause);
            self.note(node, reason, record);
            self.sightings.note_cleared(node, self.place.view);
        }
        self.clear(node, record, fx);
    }

    /// Adds to what was agreed on so far.
    pub(super) fn note(&mut self, node: NodeId, reason: Reason, record: Record) {
        let place = self.place;
        self.past.add(Entry {
            node,
            reason,
            record: Record { place, ..record },
            is_refuted: false,
        });
    }

    /// Nothing more is to be done to a node, and this was done last.
    pub(super) fn clear(&mut self, node: NodeId, mut record: Record, fx: &mut Vec<Effect>) {
        self.assert_agreed();
        // Whatever else is done to it: its storage is off until somebody switches it on, by the
        // method that cut it off.
        let before = self.history.get(&node).copied();
        let before = before.filter(|record| record.cut_off == Some(CutOff::Fenced));
        if record.cut_off.is_some() {
            self.unfenced_here.remove(&node);
            // Cut off once more without having been seen since: it may still be in that boot.
            record.boot_id = record.boot_id.or(before.and_then(|before| before.boot_id));
        }
        if record.is_of_power() {
            self.end_runs_of(|by| by == node);
        }
        if let Some(before) = before.filter(|_| record.cut_off.is_none()) {
            record.cut_off = before.cut_off;
            record.method = before.method;
        }
        record.place = self.place;
        self.claims.remove(&node);
        self.victims.remove(&node);
        self.efforts.remove(&node);
        self.history.insert(node, record);
        self.agents.remove(&node);
        fx.push(Effect::Cleared { node, record });
        fx.push(Effect::Changed);
    }
}
