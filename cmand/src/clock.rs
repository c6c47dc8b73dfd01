// SPDX-License-Identifier: GPL-2.0-only
//! The clock of the state machines.

use cmand_core::Core;
use cmand_core::Instant;
use nix::time::ClockId;
use nix::time::clock_gettime;

/// The current time. It includes time in suspend, because the other nodes kept running.
pub(crate) fn clock() -> Instant {
    Instant(microseconds() / 1000)
}

/// Like [`clock`], and gives the core the finer time that it needs for round trips.
pub(crate) fn clock_for(core: &mut Core) -> Instant {
    let us = microseconds();
    core.set_microseconds(us as u32);
    Instant(us / 1000)
}

fn microseconds() -> u64 {
    let time = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock");
    let (s, ns) = (time.tv_sec() as u64, time.tv_nsec() as u64);
    s * 1_000_000 + ns / 1000
}
