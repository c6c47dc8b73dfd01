// SPDX-License-Identifier: GPL-2.0-only
//! How large a datagram to another node may be.
//!
//! A link can drop datagrams that are too long for it without a word: a tunnel, a switch with
//! another MTU. So heartbeats are padded to probe, each one says how large the datagrams were that
//! came lately, and nothing larger than that is sent. Messages that views depend on are cut to
//! [`SMALLEST`] in any case, which every heartbeat fits: agreement is possible with any node that
//! is heard. So are messages of groups that the timer repeats: they go on, slowly, until heartbeats
//! have shown that the link carries less.

use crate::Instant;
use crate::seal::DATAGRAM_LIMIT;
use crate::seal::SMALLEST;

/// The sizes that are tried: half of a full frame, IPv6 over the smallest link it allows, all.
const SIZES: [usize; 4] = [SMALLEST, 900, 1232, DATAGRAM_LIMIT];

/// Heartbeats between two attempts at the next larger size, at first.
const PAUSE: u64 = 2;

/// The same at last: one heartbeat of so many is lost where the link does not carry more.
const PAUSE_MAX: u64 = 64;

/// After so many failed probes in a row, a link is reported as limited. Light packet loss rarely
/// causes that many, and heavy loss shows in the heartbeats.
const FAILURES: u8 = 5;

/// The known datagram sizes between this node and one incarnation of another.
#[derive(Debug)]
pub(crate) struct Sizes {
    /// The largest that came from it, in this window and the one before.
    came: [u16; 2],
    window_at: Instant,
    /// The index in [`SIZES`] of the size that is proven to reach the peer.
    proven: usize,
    /// The heartbeat that tries the next larger one.
    try_at: u64,
    pause: u64,
    /// The other node has not been heard since the last attempt.
    is_trying: bool,
    /// Attempts after which it was heard. Its silence says nothing about sizes.
    failures: u8,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            came: [0; 2],
            window_at: Instant::default(),
            proven: 0,
            try_at: 0,
            pause: PAUSE,
            is_trying: false,
            failures: 0,
        }
    }
}

impl Sizes {
    /// A datagram came. A window holds two padded heartbeats.
    pub(crate) fn note(&mut self, now: Instant, length: usize, window_ms: u64) {
        self.turn(now, window_ms);
        let length = u16::try_from(length).unwrap_or(u16::MAX);
        self.came[0] = self.came[0].max(length);
    }

    /// The largest datagram that came lately, to be told to its sender.
    pub(crate) fn largest(&mut self, now: Instant, window_ms: u64) -> u16 {
        self.turn(now, window_ms);
        self.came[0].max(self.came[1])
    }

    fn turn(&mut self, now: Instant, window_ms: u64) {
        let passed = now.since(self.window_at);
        if passed >= window_ms {
            let last = if passed < 2 * window_ms {
                self.came[0]
            } else {
                0
            };
            self.came = [0, last];
            self.window_at = now;
        }
    }

    /// The link was dead: what was lost meanwhile was not too long for it.
    pub(crate) fn begin_again(&mut self) {
        self.pause = PAUSE;
        self.failures = 0;
        self.try_at = 0;
    }

    /// The other node says what the largest datagram was that came lately.
    pub(crate) fn learn(&mut self, largest: u16) {
        let has_tried = std::mem::take(&mut self.is_trying);
        self.failures = self.failures.saturating_add(has_tried.into());
        if largest == 0 {
            self.begin_again();
        }
        let fits = |size: &usize| *size <= usize::from(largest);
        let proven = SIZES.iter().rposition(fits).unwrap_or(0);
        if proven != self.proven {
            self.proven = proven;
            self.pause = PAUSE;
            self.failures = 0;
        }
    }

    /// The longest datagram that gets through.
    pub(crate) fn room(&self) -> usize {
        SIZES[self.proven]
    }

    /// Whether larger ones were tried and did not.
    pub(crate) fn is_limited(&self) -> bool {
        self.proven + 1 < SIZES.len() && self.failures >= FAILURES
    }

    /// To which size the heartbeat with this number is padded: one of `beats_per_proof` proves
    /// again what is used, and some of the odd ones try more.
    pub(crate) fn probe(&mut self, beat: u64, beats_per_proof: u64) -> Option<usize> {
        if beat.is_multiple_of(2) {
            let proves = self.proven > 0 && beat.is_multiple_of(beats_per_proof);
            return proves.then(|| self.room());
        }
        let next = SIZES.get(self.proven + 1).filter(|_| beat >= self.try_at);
        if next.is_some() {
            self.is_trying = true;
            self.try_at = beat + self.pause;
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
        next.copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_MS: u64 = 500;

    /// Two nodes exchange heartbeats, one way through a link that carries so much. Gives the sizes
    /// that were sent.
    fn beats(sizes: &mut [Sizes; 2], beats: std::ops::Range<u64>, link: usize) -> Vec<usize> {
        let mut sent = Vec::new();
        for beat in beats {
            let now = Instant(beat * 125);
            let size = sizes[0].probe(beat, 2).unwrap_or(300);
            sent.push(size);
            if size <= link {
                sizes[1].note(now, size, WINDOW_MS);
            }
            let largest = sizes[1].largest(now, WINDOW_MS);
            sizes[0].learn(largest);
        }
        sent
    }

    #[test]
    fn a_silent_node_is_no_sign_of_a_small_link() {
        let mut sizes = Sizes::default();
        assert!((0..100).filter_map(|beat| sizes.probe(beat, 2)).count() > 3);
        sizes.learn(100);
        assert!(!sizes.is_limited());
    }

    #[test]
    fn a_good_link_carries_everything_within_a_detection_time() {
        let mut sizes = [Sizes::default(), Sizes::default()];
        assert_eq!(sizes[0].room(), SMALLEST);
        beats(&mut sizes, 1..9, DATAGRAM_LIMIT);
        assert_eq!(sizes[0].room(), DATAGRAM_LIMIT);
        beats(&mut sizes, 9..1000, DATAGRAM_LIMIT);
        assert!(!sizes[0].is_limited());
    }

    #[test]
    fn a_link_that_carries_less_is_found_within_a_detection_time_and_costs_few_heartbeats() {
        let mut sizes = [Sizes::default(), Sizes::default()];
        beats(&mut sizes, 1..100, DATAGRAM_LIMIT);
        let links = [(1272, 1232), (1000, 900), (548, SMALLEST)];
        for (round, (link, room)) in links.into_iter().enumerate() {
            let begin = (round as u64 + 1) * 1000;
            beats(&mut sizes, begin - 100..begin, DATAGRAM_LIMIT);
            beats(&mut sizes, begin..begin + 9, link);
            assert!(sizes[0].room() <= link, "{link}");
            beats(&mut sizes, begin + 9..begin + 200, link);
            assert_eq!(sizes[0].room(), room);
            assert!(sizes[0].is_limited(), "{link}");
            let sent = beats(&mut sizes, begin + 200..begin + 840, link);
            let lost = sent.iter().filter(|size| **size > link).count();
            assert!((5..=11).contains(&lost), "{link}: {lost} of 640 lost");
        }
    }

    #[test]
    fn a_link_that_is_mended_is_used_again() {
        let mut sizes = [Sizes::default(), Sizes::default()];
        beats(&mut sizes, 1..500, 1272);
        assert_eq!(sizes[0].room(), 1232);
        beats(&mut sizes, 500..500 + PAUSE_MAX + 4, DATAGRAM_LIMIT);
        assert_eq!(sizes[0].room(), DATAGRAM_LIMIT);
    }
}
