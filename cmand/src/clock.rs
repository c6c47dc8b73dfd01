// SPDX-License-Identifier: GPL-2.0-only
//! The clock of the state machines.

use cmand_core::Instant;
use nix::time::ClockId;
use nix::time::clock_gettime;

/// The current time. It includes time in suspend, because the other nodes kept running.
pub(crate) fn clock() -> Instant {
    let time = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock");
    let (s, ns) = (time.tv_sec() as u64, time.tv_nsec() as u64);
    Instant(s * 1000 + ns / 1_000_000)
}
