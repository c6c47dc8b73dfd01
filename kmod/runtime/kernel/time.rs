// SPDX-License-Identifier: GPL-2.0-only
//! The monotonic clock (`include/linux/ktime.h`, `jiffies.h`).

pub mod hrtimer;

/// A number of timer ticks.
pub type Jiffies = usize;

/// Converts milliseconds to ticks, rounding up.
pub fn msecs_to_jiffies(ms: u32) -> Jiffies {
    // SAFETY: The function only computes, and accepts any number.
    unsafe { bindings::__msecs_to_jiffies(ms) }
}

/// A clock.
pub trait ClockSource {
    /// The time in nanoseconds.
    fn ktime_get() -> i64;
}

/// `CLOCK_MONOTONIC`.
pub struct Monotonic;

impl ClockSource for Monotonic {
    #[inline]
    fn ktime_get() -> i64 {
        // SAFETY: The function may be called in any context but an NMI, which runs no code of ours.
        unsafe { bindings::ktime_get() }
    }
}

/// A span of time.
#[derive(Clone, Copy)]
pub struct Delta {
    ns: i64,
}

impl Delta {
    /// A span in microseconds; saturates.
    pub fn from_micros(us: i64) -> Self {
        let ns = us.saturating_mul(1000);
        Self { ns }
    }

    /// The span in nanoseconds.
    pub fn as_nanos(self) -> i64 {
        self.ns
    }
}

/// A reading of the clock `C`.
pub struct Instant<C>(i64, core::marker::PhantomData<C>);

impl<C: ClockSource> Instant<C> {
    /// Reads the clock.
    pub fn now() -> Self {
        Self(C::ktime_get(), core::marker::PhantomData)
    }

    /// The time since this reading.
    pub fn elapsed(&self) -> Delta {
        let ns = C::ktime_get() - self.0;
        Delta { ns }
    }
}

/// Sleeping.
pub mod delay {
    /// Sleeps for at least `span`, but for at most `i32::MAX` microseconds.
    pub fn fsleep(span: super::Delta) {
        let us = (span.ns.max(0) as usize).div_ceil(1000);
        // SAFETY: The function accepts any such duration.
        unsafe { bindings::fsleep(us.min(i32::MAX as usize)) };
    }
}
