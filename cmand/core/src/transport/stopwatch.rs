// SPDX-License-Identifier: GPL-2.0-only
//! Measures the round-trip time of one link. No decision depends on the result.
//!
//! Heartbeats are not answered at once, so the peer adds the time for which it held a timestamp
//! before it echoes it. The two clocks need not agree.

use cmand_view::RoundTrips;

use crate::wire::Stamps;

#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    /// The peer's last timestamp minus its local arrival time, until it has been echoed.
    offset: Option<u32>,
    samples: RoundTrips,
}

impl Stopwatch {
    pub(super) fn send(&mut self, now_us: u32) -> Stamps {
        let echo = self.offset.take().map(|it| now_us.wrapping_add(it));
        Stamps { sent: now_us, echo }
    }

    pub(super) fn receive(&mut self, now_us: u32, stamps: Stamps) {
        self.offset = Some(stamps.sent.wrapping_sub(now_us));
        // Clock drift, or a packet that arrives after the clock was read, can give a negative time.
        let elapsed = stamps.echo.map(|echo| now_us.wrapping_sub(echo));
        if let Some(us) = elapsed.filter(|us| us.cast_signed() >= 0) {
            self.samples.record(us);
        }
    }

    pub(super) fn samples(&self) -> RoundTrips {
        self.samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_excludes_the_hold_time_and_survives_a_wrap() {
        let (mut a, mut b) = (Stopwatch::default(), Stopwatch::default());
        b.receive(7000, a.send(u32::MAX - 99));
        let reply = b.send(132_000);
        a.receive(124_000, reply);
        assert_eq!(a.samples(), RoundTrips::default(), "a negative time");
        a.receive(125_150, reply);
        assert_eq!((a.samples().sum_us, a.samples().buckets[1]), (250, 1));
        assert_eq!(b.send(133_000).echo, None, "each timestamp is echoed once");
    }
}
