// SPDX-License-Identifier: GPL-2.0-only
//! Decides whether to forward a SIGTERM, so that the command gets it once.
//!
//! If the wrapper died of the signal, systemd would send the command a second one. If it always
//! forwarded the signal, one for the whole process group or unit would arrive twice. So a signal is
//! forwarded if only one of wrapper and watcher has received it.

use std::time::Duration;
use std::time::Instant;

/// Signals this close together count as one: systemd signals a unit's processes one by one.
const WINDOW: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Receiver {
    Wrapper,
    Watcher,
}

/// The time of the first signal in the current window, and who has received one.
#[derive(Debug, Default)]
pub(super) struct Relay(Option<(Instant, [bool; 2])>);

impl Relay {
    pub(super) fn note(&mut self, receiver: Receiver) {
        let (_, receivers) = self.0.get_or_insert_with(|| (Instant::now(), [false; 2]));
        receivers[receiver as usize] = true;
    }

    /// Whether to send SIGTERM to the command now.
    pub(super) fn is_due(&mut self, has_wrapper: bool) -> bool {
        match self.0.take_if(|(at, _)| at.elapsed() >= WINDOW) {
            Some((_, [true, false])) => true,
            Some((_, [false, true])) => has_wrapper,
            Some(_) | None => false,
        }
    }
}
