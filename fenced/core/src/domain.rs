// SPDX-License-Identifier: GPL-2.0-only
//! The fence domain at one member: routes inputs between the replicated state and the local parts.

mod change;
pub mod commands;
mod config;
mod effect;
mod effort;
pub mod ensure;
mod membership;
mod operations;
mod refuted;
mod replica;
mod resets;
mod revived;
mod sightings;
mod status;
mod tie;
mod unheard;
mod versions;

use std::collections::BTreeSet;

pub use crate::turns::RETRY_DELAY_MS;
pub use change::REASON_LIMIT;
pub use config::Config;
pub use config::LIMITS;
pub use config::RETRY_MS_MAX;
pub use effect::Effect;
pub use effect::LOG_EVERY;
pub use effect::LOG_FULL;
pub use effort::Effort;
pub use group_transfer::Limits;
pub use operations::Wait;
pub use status::State;
pub use tie::TieWait;

use self::change::Change;
use self::membership::Membership;
use self::operations::Operations;
use self::refuted::Refuted;
use self::replica::Applied;
use self::resets::Resets;
use self::sightings::Sightings;
use self::tie::Race;
use self::versions::Protocols;
use crate::BootId;
use crate::GroupView;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::Tie;
use crate::View;
use crate::snapshot::Contents;
use crate::turns::TieStart;
use crate::victim::Success;
use crate::wire::Message;

/// The fence domain as one of its members sees it.
#[derive(Debug)]
pub struct Domain {
    group: Membership,
    operations: Operations,
    race: Race,
    resets: Resets,
    protocols: Protocols,
    sightings: Sightings,
    refuted: Refuted,
    /// The nodes that an operator has unfenced here, until that is delivered.
    unfenced_here: BTreeSet<NodeId>,
}

impl Domain {
    /// A domain that this daemon has not joined yet.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            group: Membership::new(config),
            operations: Operations::default(),
            race: Race::default(),
            resets: Resets::default(),
            protocols: Protocols::new(),
            sightings: Sightings::default(),
            refuted: Refuted::default(),
            unfenced_here: BTreeSet::new(),
        }
    }

    /// Sets the state that this node saved in its last domain. Call this before the first input.
    pub fn remember(&mut self, saved: Contents) {
        debug_assert!(!self.group.has_replica(), "it would not be sent");
        self.group.set_saved(saved);
    }

    /// Sets the start of the previous daemon's tie. Call this before the first input.
    pub fn resume_tie(&mut self, start: Option<TieStart>) {
        debug_assert!(self.tie().is_none(), "the turns are already fixed");
        self.race.start = start;
    }

    /// Applies new settings. Delays that have begun end as scheduled.
    pub fn reconfigure(&mut self, now: Instant, config: Config, fx: &mut Vec<Effect>) {
        debug_assert_eq!(config.node, self.group.config.node);
        self.group.config = config;
        self.refuted = Refuted::default();
        self.operations.forget_failures(|_| true);
        fx.push(Effect::Changed);
        self.handle_timeout(now, fx);
    }

    /// When [`Self::handle_timeout`] is due.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let victims = self.operations.ready(&self.group).map(|(_, due)| due);
        victims
            .chain(self.tie_timeout())
            .chain(self.group.next_timeout())
            .min()
    }

    /// Does whatever is due. A call at any other time is harmless.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.group.poll(now, fx);
        self.poll_race(now, fx);
        self.operations.poll(now, &self.group, fx);
    }

    fn poll_race(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.resets.poll(&self.group, &self.race, fx);
        self.race.poll(now, &self.group, &mut self.operations, fx);
    }

    /// Handles an expelled node's request for a reset.
    pub fn handle_expelled(
        &mut self,
        now: Instant,
        node: NodeId,
        boot: BootId,
        fx: &mut Vec<Effect>,
    ) {
        self.resets.request(
            now,
            (&self.group, &self.race),
            &mut self.operations,
            (node, boot),
            fx,
        );
    }

    /// Handles a cluster view.
    pub fn handle_view(&mut self, now: Instant, view: View, fx: &mut Vec<Effect>) {
        self.sightings.note_view(&view);
        fx.push(Effect::Changed);
        self.replicate(now, fx, |it, out| it.deliver(now, Change::View(view), out));
        self.handle_timeout(now, fx);
    }

    /// Handles a report of quorum.
    pub fn handle_quorum(&mut self, now: Instant, is_quorate: bool, fx: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.group.is_quorate, is_quorate) != is_quorate {
            self.operations.restart_waits(now);
            fx.push(Effect::Changed);
        }
        self.handle_timeout(now, fx);
    }

    /// Handles a view of the domain's group.
    pub fn handle_group(&mut self, now: Instant, group: &GroupView, fx: &mut Vec<Effect>) {
        let me = self.group.config.node;
        if group.joined.contains(&me) {
            self.operations.note_joined(group.number);
        }
        self.protocols.handle_group(me, group, fx);
        if !group.joined.is_empty() {
            for (&node, victim) in self.group.replica().victims() {
                fx.extend(self.refuted.announcement(node, victim.boot_id));
            }
        }
        self.replicate(now, fx, |it, out| it.handle_group(now, group, out));
        fx.push(Effect::Changed);
        self.handle_timeout(now, fx);
    }

    /// Handles the next message of the total order.
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: Message,
        fx: &mut Vec<Effect>,
    ) {
        let is_own = from == self.group.config.node;
        match message {
            Message::Snapshot(_) | Message::Part { .. } => {
                if let Some(part) = message.into_part() {
                    self.replicate(now, fx, |it, out| it.handle_part(now, from, part, out));
                }
            }
            Message::Ask {} => self.replicate(now, fx, |it, out| it.handle_ask(now, from, out)),
            Message::Open { number, .. } => {
                fx.extend((is_own && self.is_sound()).then_some(Effect::Open { number }));
            }
            Message::Uses { .. } | Message::Owes { .. } | Message::Suspects { .. } => {}
            Message::Knows { protocol } => self.protocols.note(from, protocol),
            Message::Accuse {
                node,
                boot_id: None,
                request,
                ..
            } => {
                // Only an operator names no boot.
                self.refuted.forget(node);
                self.operations.forget_failures(|victim| victim == node);
                self.deliver(now, from, message, fx);
                fx.extend(is_own.then_some(Effect::Answered { request }));
            }
            Message::Accuse { request, .. }
            | Message::Unfence { request, .. }
            | Message::Acknowledge { request, .. } => {
                self.deliver(now, from, message, fx);
                fx.extend(is_own.then_some(Effect::Answered { request }));
            }
            Message::End {
                node,
                suspended,
                boot_id,
                ..
            } if !suspended.is_empty() => {
                // A refutation without a boot must not outlast its victim, or it would apply to
                // the next one.
                let is_victim_without_boot =
                    self.victim(node).is_some() && self.boot_of(node).is_none();
                if boot_id.is_some() || is_victim_without_boot {
                    self.refuted.add(node, boot_id, suspended);
                }
            }
            Message::Done { .. }
            | Message::Returned { .. }
            | Message::Begin { .. }
            | Message::End { .. }
            | Message::Recall { .. } => self.deliver(now, from, message, fx),
        }
        self.handle_timeout(now, fx);
    }

    fn deliver(&mut self, now: Instant, from: NodeId, message: Message, fx: &mut Vec<Effect>) {
        if let Some(change) = Change::of(from, message) {
            self.replicate(now, fx, |it, out| it.deliver(now, change, out));
        }
    }

    /// Runs a step that may change the replica, and passes its consequences to the local parts.
    fn replicate(
        &mut self,
        now: Instant,
        fx: &mut Vec<Effect>,
        step: impl FnOnce(&mut Membership, &mut Vec<Applied>),
    ) {
        let mut applied = Vec::new();
        step(&mut self.group, &mut applied);
        let (group, operations) = (&self.group, &mut self.operations);
        for it in applied {
            match it {
                Applied::Effect(effect) => fx.push(*effect),
                Applied::Replaced => {
                    operations.clear();
                    self.unfenced_here.clear();
                }
                Applied::Accused(node, reason) => {
                    operations.add(now, &group.config, node, &reason);
                    fx.extend([Effect::Accused { node, reason }, Effect::Changed]);
                }
                Applied::Refuted(node, record) => {
                    self.refuted.add(node, record.boot_id, record.method);
                }
                Applied::Recalled(node) => {
                    operations.reschedule(node, now.after(group.config.post_join_delay_ms));
                }
                Applied::Settled(node, view) => self.sightings.note_cleared(node, view),
                Applied::Cleared(node, record) => {
                    operations.remove(node);
                    self.refuted.note_cleared(node);
                    fx.extend([Effect::Cleared { node, record }, Effect::Changed]);
                }
                Applied::AccessChanged(node) => self.unfenced_here.retain(|it| *it != node),
                Applied::ResultOutdated(node, record) => operations.resend(group, node, record, fx),
                Applied::Claimed {
                    node,
                    run,
                    previous,
                    step,
                } => {
                    operations.note_claimed(now, group, node, run, step, fx);
                    if let Some(previous) = previous.filter(|it| *it != run) {
                        operations.abandon(group, node, previous, fx);
                    }
                }
                Applied::ClaimRejected(node, run) => operations.abandon(group, node, run, fx),
                Applied::Failed(node, run, error) => {
                    operations.note_failed(group, node, run, error, fx)
                }
                Applied::Released(node) => operations.note_released(node),
            }
        }
    }

    /// Handles a proof from a boot in [`Self::ended`]. cmand repeats one that comes too early.
    pub fn handle_returned(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        boot_id: BootId,
        fx: &mut Vec<Effect>,
    ) {
        if self.group.has_replica() && self.group.replica().has_ended(node, boot_id) {
            fx.push(Effect::Send(Message::Returned {
                node,
                incarnation,
                boot_id,
            }));
        }
    }

    /// Handles a proof from a boot that still has the superseded view with the number `stale`.
    pub fn handle_stale(&mut self, node: NodeId, boot: BootId, stale: u64, fx: &mut Vec<Effect>) {
        // Power fencing cannot be aimed at a boot, so it would hit a member.
        if let Some((record, view)) = self.record(node).zip(self.group.view())
            && revived::is_ended_by(record, boot, stale, view.number)
            && view.member(node).is_none()
            && self.group.has_replica()
            && self.victim(node).is_none()
        {
            fx.push(revived::accusation(node, boot));
        }
    }

    /// An operation wants to start an agent; `step` has its timeout and its description.
    /// [`Effect::Begin`] starts the agent, and [`Effect::Abandon`] cancels the operation.
    pub fn handle_begin(
        &mut self,
        now: Instant,
        node: NodeId,
        run: u64,
        step: (u64, String),
        fx: &mut Vec<Effect>,
    ) {
        let is_reset = self.resets.running(node).is_some_and(|it| it.0 == run);
        if is_reset || self.is_in_tie(node) && self.race.owns(run) {
            return fx.push(Effect::Begin { node, run });
        }
        self.operations
            .announce(now, &self.group, (node, run), step, fx);
        self.handle_timeout(now, fx);
    }

    /// Handles the result of an [`Effect::Fence`]. `at` is in seconds since the epoch.
    pub fn handle_agent(
        &mut self,
        now: Instant,
        node: NodeId,
        run: u64,
        result: Result<Success, String>,
        at: u64,
        fx: &mut Vec<Effect>,
    ) {
        let (group, operations) = (&self.group, &mut self.operations);
        if self.resets.finish(now, node, run, result.is_ok()) {
            return;
        } else if self.race.owns(run) {
            return self.race.finish(now, group, result.ok(), at, fx);
        }
        if let Some(record) = operations.finish(now, group, (node, run), result, at, fx) {
            self.race.note_fenced(now, node, record, fx);
        }
        self.handle_timeout(now, fx);
    }

    /// Records that a node still ran after this power method had reported success.
    pub fn handle_refuted(&mut self, node: NodeId, method: u32, fx: &mut Vec<Effect>) {
        let boot = self.boot_of(node);
        self.refuted.add(node, boot, [method]);
        fx.extend(self.refuted.announcement(node, boot));
    }

    /// Allows a refuted method again on this node.
    pub(crate) fn allow_method(&mut self, node: NodeId, method: u32) {
        self.refuted.remove(node, method);
    }

    /// Cancels this daemon's operation against a victim, if that waits for an announcement. Its
    /// first device is about to be switched on, so it must not continue with the second.
    pub(crate) fn cancel_stalled(&mut self, node: NodeId, fx: &mut Vec<Effect>) {
        if !self.is_being_fenced(node) {
            self.operations.abandon_own(&self.group, node, fx);
        }
    }

    /// Handles the start or the end of a tie.
    pub fn handle_tie(&mut self, now: Instant, tie: Option<Tie>, fx: &mut Vec<Effect>) {
        let start = tie.map(|tie| TieStart {
            tie,
            at_ms: now.after(tie.early_ms).0.saturating_sub(tie.postponed_ms),
            yields: match tie.preferred {
                Some(preferred) => preferred == tie.node,
                None => self.group.config.yields_to.contains(&tie.node),
            },
        });
        self.race.set(now, &self.group, &self.operations, start, fx);
        self.poll_race(now, fx);
    }

    /// Sets the nodes whose devices have said "off". A tie with one of them needs no turn.
    pub(crate) fn set_off(&mut self, now: Instant, nodes: BTreeSet<NodeId>, fx: &mut Vec<Effect>) {
        if nodes != self.race.off {
            self.race.off = nodes;
            self.race.hasten(now, &self.group.config);
            self.poll_race(now, fx);
        }
    }

    /// Fences the peer of a tie at once, for an operator. Returns `false` for any other node.
    pub fn fence_in_tie(&mut self, now: Instant, node: NodeId, fx: &mut Vec<Effect>) -> bool {
        if self.is_in_tie(node) {
            self.refuted.forget(node);
            self.race.order(now);
            self.poll_race(now, fx);
        }
        self.is_in_tie(node)
    }

    /// An operator confirms that the peer of a tie is off. Returns `false` for any other node.
    pub fn acknowledge_in_tie(&mut self, node: NodeId, at: u64, fx: &mut Vec<Effect>) -> bool {
        if self.is_in_tie(node) {
            self.race.resolve(&self.group, None, at, fx);
        }
        self.is_in_tie(node)
    }

    /// Stops barring a node that an operator has unfenced. This does not wait for the delivery of
    /// [`Message::Unfence`], because quorum may need that node.
    pub fn unfenced_here(&mut self, node: NodeId, fx: &mut Vec<Effect>) {
        if self.unfenced_here.insert(node) {
            fx.push(Effect::Changed);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
