// SPDX-License-Identifier: GPL-2.0-only
//! The clock and giving way to other tasks (`include/linux/timekeeping.h`, `delay.h`, `sched.h`).

use kernel::bindings;

use super::own;

/// Milliseconds since the machine was started, time of suspension included.
pub(crate) fn now_ms() -> u64 {
    // SAFETY: may be called in any context.
    unsafe { own::own_boottime_ms() }
}

/// The same as of the last tick of the clock: some milliseconds old, and much cheaper.
pub(crate) fn recent_ms() -> u64 {
    // SAFETY: may be called in any context.
    unsafe { own::own_boottime_coarse_ms() }
}

/// Ticks of the clock so far: while they are the same, [`recent_ms`] is.
#[inline]
pub(crate) fn ticks() -> u64 {
    // SAFETY: An aligned number that others change is read as a whole.
    unsafe { (&raw const bindings::jiffies).read_volatile() as u64 }
}

/// Sleeps at least `ms` milliseconds, whatever signals come.
pub(crate) fn sleep_ms(ms: u32) {
    // SAFETY: callers may sleep.
    unsafe { bindings::msleep(ms) };
}

/// Carries out a pending preemption, as the release of a spinlock does. Unlike [`cond_resched`], it
/// acts on preemptible kernels only.
#[inline]
pub(crate) fn preemption_point() {
    // SAFETY: may be called in any context.
    unsafe { own::own_preemption_point() };
}

/// Lets other tasks run if they should.
pub(crate) fn cond_resched() {
    // SAFETY: callers may sleep.
    unsafe { own::own_cond_resched() };
}
