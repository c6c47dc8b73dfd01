// SPDX-License-Identifier: GPL-2.0-only
//! Gives multipathd this node's key, which it registers on new and restored paths.
//!
//! multipathd forgets a registration when one of its own reads fails, so it is told in each round.

use std::collections::BTreeMap;

use crate::disk::Error;
use crate::disk::Job;
use crate::disk::Outcome;
use crate::io::Outbox;

#[derive(Debug, Default)]
pub(super) struct Multipathd {
    /// The number of the last job that has begun.
    asked: u64,
    /// The number of the last job that has ended. It differs from `asked` while one runs.
    answered: u64,
    /// The error of that job.
    error: Option<Error>,
}

impl Multipathd {
    pub(super) fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Whether a job that began after this logical time has ended.
    pub(super) fn has_answered_since(&self, since: u64) -> bool {
        self.answered > since
    }

    /// Whether no job runs, and none has begun after this logical time.
    pub(super) fn is_due(&self, since: u64) -> bool {
        self.asked == self.answered && self.asked < since
    }

    pub(super) fn start(&mut self, job: Job, out: &mut Outbox) {
        self.asked = out.start(job);
    }

    pub(super) fn collect(&mut self, done: &mut BTreeMap<u64, Outcome>) {
        if let Some(outcome) = done.remove(&self.asked) {
            self.answered = self.asked;
            self.error = outcome.err();
        }
    }
}
