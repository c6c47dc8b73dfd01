// SPDX-License-Identifier: GPL-2.0-only
//! Delivers the wrapper's SIGTERM to the command once.
//!
//! If the wrapper died of the signal, systemd would send the command a second one. If it always
//! forwarded the signal, one for the whole process group or unit would arrive twice. So it tells
//! the watcher, which forwards the signal unless it has received it too.

use std::process::Child;
use std::time::Duration;
use std::time::Instant;

use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;

use super::processes::Processes;

/// How the wrapper tells the watcher.
const NOTICE: Signal = Signal::SIGVTALRM;
/// Signals this close together count as one: systemd signals a unit's processes one by one.
const WINDOW: Duration = Duration::from_millis(500);

/// Starts the wrapper's side. Call it after starting the command, which would inherit the mask.
pub(super) fn start(watcher: &Child) -> std::io::Result<()> {
    let term = SigSet::from(Signal::SIGTERM);
    term.thread_block()?;
    let mut watcher = Processes::of(watcher.id().cast_signed());
    let relay = move || {
        while term.wait().is_ok() && watcher.are_running() {
            watcher.signal(NOTICE);
        }
    };
    std::thread::Builder::new().spawn(relay).map(drop)
}

/// The watcher's side. Both signals must be blocked.
pub(super) struct Relay {
    signals: SignalFd,
    noticed_at: Option<Instant>,
    received_at: Option<Instant>,
}

impl Relay {
    pub(super) fn new() -> nix::Result<Self> {
        let signals = SignalFd::with_flags(&(Signal::SIGTERM | NOTICE), SfdFlags::SFD_NONBLOCK)?;
        Ok(Self {
            signals,
            noticed_at: None,
            received_at: None,
        })
    }

    /// Whether to send SIGTERM to the command now.
    pub(super) fn is_due(&mut self) -> bool {
        let now = Instant::now();
        for signal in &mut self.signals {
            if signal.ssi_signo == NOTICE as u32 {
                self.noticed_at.get_or_insert(now);
            } else {
                self.received_at = Some(now);
            }
        }
        let noticed = self.noticed_at.take_if(|at| *at + WINDOW <= now);
        noticed.is_some_and(|noticed| self.received_at.is_none_or(|at| at + WINDOW < noticed))
    }
}
