// SPDX-License-Identifier: GPL-2.0-only
//! Resets of expelled nodes at their own request, when no node is quorate.
//!
//! Such a node cannot rejoin without a reset, and quorum may need its votes. The result is not
//! recorded: the node is cleared as a victim when it rejoins in another boot.

use std::collections::BTreeMap;

use super::effect::Effect;
use super::membership::Membership;
use super::operations::Operations;
use super::tie::Race;
use super::tie::TieWait;
use crate::BootId;
use crate::Instant;
use crate::NodeId;
use crate::turns::RETRY_DELAY_MS;

/// For this long after a successful reset, another request from the same boot is taken to be late.
pub(super) const LATE_REQUEST_MS: u64 = 60_000;

#[derive(Debug)]
struct Reset {
    boot: BootId,
    attempts: u32,
    /// The number of the running operation.
    run: Option<u64>,
    not_before: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Resets(BTreeMap<NodeId, Reset>);

/// Whether the node has rebooted, or a fence race deals with it.
fn is_needless(group: &Membership, race: &Race, node: NodeId, boot: BootId) -> bool {
    race.wait()
        .is_some_and(|(peer, wait)| peer == node && wait != TieWait::Operator)
        || group.is_quorate && group.member(node).is_some_and(|it| it.boot != boot)
}

impl Resets {
    /// The running operation against a node, and the boot that it must end.
    pub(super) fn running(&self, node: NodeId) -> Option<(u64, BootId)> {
        let reset = self.0.get(&node)?;
        Some((reset.run?, reset.boot))
    }

    /// Handles a request. Only a new request starts another attempt.
    pub(super) fn request(
        &mut self,
        now: Instant,
        (group, race): (&Membership, &Race),
        operations: &mut Operations,
        (node, boot): (NodeId, BootId),
        fx: &mut Vec<Effect>,
    ) {
        let is_busy = self.running(node).is_some() || operations.is_acting(node);
        let before = self.0.get(&node).filter(|it| it.boot == boot);
        let is_early = before.is_some_and(|it| now < it.not_before);
        if group.is_quorate || is_busy || is_early || is_needless(group, race, node, boot) {
            return;
        }
        debug_assert_ne!(node, group.config.node);
        let (run, attempts) = (
            operations.next_number(),
            before.map_or(1, |it| it.attempts.saturating_add(1)),
        );
        fx.extend((attempts == 1).then_some(Effect::ResetRequested { node }));
        fx.push(Effect::fence(node, run, attempts, true));
        self.0.insert(
            node,
            Reset {
                boot,
                attempts,
                run: Some(run),
                not_before: now,
            },
        );
    }

    /// Handles the result of an operation, and returns whether that was a reset.
    pub(super) fn finish(&mut self, now: Instant, node: NodeId, run: u64, is_ok: bool) -> bool {
        let Some(reset) = self.0.get_mut(&node).filter(|it| it.run == Some(run)) else {
            return false;
        };
        reset.run = None;
        reset.not_before = now.after(if is_ok {
            LATE_REQUEST_MS
        } else {
            RETRY_DELAY_MS
        });
        true
    }

    /// Cancels the operations that have become needless.
    pub(super) fn poll(&mut self, group: &Membership, race: &Race, fx: &mut Vec<Effect>) {
        for (node, reset) in self
            .0
            .extract_if(.., |node, it| is_needless(group, race, *node, it.boot))
        {
            fx.extend(reset.run.map(|run| Effect::Abandon { node, run }));
        }
    }
}
