// SPDX-License-Identifier: GPL-2.0-only
//! The histogram of a link's round-trip times.

/// The round-trip times of heartbeats on one link to one incarnation of a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RoundTrips {
    /// Samples in each bucket of [`Self::BOUNDS_US`], and then above the last. Not cumulative.
    pub buckets: [u64; 14],
    /// The sum of all samples, in microseconds.
    pub sum_us: u64,
    /// A moving average with a gain of 1/8, as in TCP; `None` before the first sample.
    pub smoothed_us: Option<u64>,
}

impl RoundTrips {
    /// The inclusive upper bounds of the buckets, in microseconds.
    pub const BOUNDS_US: [u64; 13] = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
        1_000_000,
    ];

    /// Adds a sample.
    pub fn record(&mut self, us: u32) {
        let us = u64::from(us);
        self.buckets[Self::BOUNDS_US.partition_point(|bound| *bound < us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
        self.smoothed_us = Some((self.smoothed_us.unwrap_or(us) * 7 + us) / 8);
    }
}
