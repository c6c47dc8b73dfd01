// SPDX-License-Identifier: GPL-2.0-only
//! The core's clock, and the timer for its next timeout.

use std::pin::Pin;
use std::time::Duration;

use dlm_controld_core::Instant;
use tokio::time::Sleep;

use crate::plock::reader;

pub(super) struct Clock {
    pub(super) zero: std::time::Instant,
    timer: Pin<Box<Sleep>>,
    /// The timer's deadline. Setting it again for each message would be slow.
    due: Option<Instant>,
}

impl Clock {
    pub(super) fn new(zero: std::time::Instant) -> Self {
        Self {
            zero,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            due: None,
        }
    }

    pub(super) fn now(&self) -> Instant {
        reader::since(self.zero)
    }

    /// Waits until this time, or for ever. Safe to cancel.
    pub(super) async fn wait(&mut self, due: Option<Instant>) {
        let Some(due) = due else {
            return std::future::pending().await;
        };
        if self.due.replace(due) != Some(due) {
            let at = self.zero + Duration::from_millis(due.0);
            self.timer.as_mut().reset(at.into());
        }
        self.timer.as_mut().await;
    }
}
