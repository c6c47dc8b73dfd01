// SPDX-License-Identifier: GPL-2.0-only
//! When this node runs the agents that restore its storage access after each boot.
//!
//! It does so once in a boot for the same devices and options, and only as a quorate member that is
//! not a victim. A fenced boot must never regain access, so each attempt starts only when its
//! announcement is delivered: a node that was paused and fenced meanwhile gets no delivery. Nothing
//! protects against a pause while the agent runs.
//!
//! New disks or keys need another unfencing, because an agent that finds no key of a node reports
//! the node as fenced.

use super::context::Context;
use super::io::Digest;
use super::io::Output;
use crate::Instant;
use crate::turns::RETRY_DELAY_MS;
use crate::wire::Message;

/// An older announcement is repeated: its delivery may have waited while this daemon was stopped.
const DELIVERY_MS: u64 = 3_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    Announced(Instant),
    Running,
    Failed { retry_at: Instant },
}

#[derive(Debug)]
pub(super) struct Unfencing {
    wanted: Option<Digest>,
    done: Option<Digest>,
    stage: Stage,
    attempt: u64,
}

impl Unfencing {
    pub(super) fn new(wanted: Option<Digest>, done: Option<Digest>) -> Self {
        Self {
            wanted,
            done,
            stage: Stage::Idle,
            attempt: 0,
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.wanted.is_some() && self.wanted != self.done
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match self.stage {
            Stage::Failed { retry_at } => Some(retry_at),
            Stage::Idle | Stage::Announced(_) | Stage::Running => None,
        }
    }

    pub(super) fn reconfigure(&mut self, cx: &mut Context, wanted: Option<Digest>) {
        if std::mem::replace(&mut self.wanted, wanted) != wanted {
            self.cancel(cx);
        }
    }

    fn cancel(&mut self, cx: &mut Context) {
        if std::mem::replace(&mut self.stage, Stage::Idle) == Stage::Running {
            cx.out.push(Output::CancelUnfencing);
        }
    }

    pub(super) fn poll(&mut self, cx: &mut Context) {
        let is_due =
            self.stage == Stage::Idle || self.next_timeout().is_some_and(|at| at <= cx.now);
        if !cx.domain.is_sound() {
            self.cancel(cx);
        } else if self.is_pending() && is_due {
            // An interrupted attempt may undo the earlier unfencing.
            if self.done.take().is_some() {
                cx.out.push(Output::SaveUnfencing(None));
            }
            (self.stage, self.attempt) = (Stage::Announced(cx.now), self.attempt + 1);
            cx.send(Message::Open {
                number: self.attempt,
                storage: None,
            });
        }
    }

    pub(super) fn handle_delivered(&mut self, cx: &mut Context, attempt: u64) {
        debug_assert!(cx.domain.is_sound());
        if let Stage::Announced(at) = self.stage
            && self.attempt == attempt
        {
            if cx.now.since(at) >= DELIVERY_MS {
                self.stage = Stage::Idle;
                return;
            }
            self.stage = Stage::Running;
            cx.out.push(Output::Unfence(attempt));
        }
    }

    pub(super) fn handle_result(&mut self, cx: &mut Context, attempt: u64, is_ok: bool) {
        if (self.stage, self.attempt) != (Stage::Running, attempt) {
            return;
        }
        if is_ok {
            (self.stage, self.done) = (Stage::Idle, self.wanted);
            cx.out.push(Output::SaveUnfencing(self.done));
        } else {
            let retry_at = cx.now.after(RETRY_DELAY_MS);
            self.stage = Stage::Failed { retry_at };
        }
    }
}
