// SPDX-License-Identifier: GPL-2.0-only
//! Rewrites the state file at intervals, so that a read-only, full or hung file system shows before
//! the next view needs it.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use tokio::time::Instant;

use crate::memory::Memory;

const INTERVAL: Duration = Duration::from_secs(20);

const EFFECT: &str = "this node cannot take part in the next membership change";

#[derive(Default)]
struct Outcome {
    is_writing: bool,
    error: Option<String>,
}

impl Outcome {
    fn set(&mut self, error: Option<String>) {
        let error = error.map(|it| format!("a test write of cmand.view {it}; {EFFECT}"));
        match (&self.error, &error) {
            (None, Some(text)) => events::publish(Event::new(Kind::Warning, text)),
            (Some(_), None) => {
                events::publish(Event::new(Kind::WarningCleared, "cmand.view is writable"));
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        self.error = error;
    }
}

pub(super) struct DiskCheck {
    due: Instant,
    outcome: Arc<Mutex<Outcome>>,
}

impl DiskCheck {
    pub(super) fn new() -> Self {
        Self {
            due: Instant::now() + INTERVAL,
            outcome: Arc::default(),
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    pub(super) fn start(&mut self, memory: &Memory) {
        self.due = Instant::now() + INTERVAL;
        let mut outcome = self.outcome.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut outcome.is_writing, true) {
            return outcome.set(Some("does not finish".to_owned()));
        }
        drop(outcome);
        let shared = Arc::clone(&self.outcome);
        memory.when_kept(move |result| {
            let mut outcome = shared.lock().unwrap_or_else(PoisonError::into_inner);
            outcome.is_writing = false;
            outcome.set(result.err().map(|error| format!("failed: {error}")));
        });
    }

    pub(super) fn warning(&self) -> Option<String> {
        let outcome = self.outcome.lock().unwrap_or_else(PoisonError::into_inner);
        outcome.error.clone()
    }
}
