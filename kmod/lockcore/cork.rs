// SPDX-License-Identifier: GPL-2.0-only
//! When what is said to a peer goes out: at once, or together with what follows.
//!
//! Who makes many requests one after the other would send a packet for each, for the task that
//! sends runs as soon as it is woken. So, as Nagle's rule has it for bytes, what follows a
//! transmission that the peer has not answered yet waits: for the peer's next packet, with whose
//! answers it goes out, or for the end of a pause. One operation after the other never waits, since
//! each begins when the one before was answered. A transmission counts as answered when as many
//! messages have come since as it had questions.
//!
//! The pause grows with the questions that are unanswered. Behind a single one it is short, for a
//! second task should hardly notice the first. Behind many it is as long as their answers take: an
//! earlier end would only cut a batch in two.

/// The pause for each unanswered question, µs: a fraction of a round trip on a fast network.
const PAUSE_US: u32 = 40;

/// Longest pause, µs.
const PAUSE_US_MAX: u32 = 5 * PAUSE_US;

/// With so many bytes nothing waits any more.
const FULL: usize = 16 << 10;

/// Decides whether messages for one peer go out at once or wait for more.
#[derive(Debug, Default)]
pub struct Cork {
    /// Messages that are to go out and have an answer.
    questions: u32,
    /// Those of the last transmission, less the messages that have come since.
    unanswered: u32,
    /// Somebody sees to it that what waits goes out.
    is_seen_to: bool,
}

impl Cork {
    /// Nothing was said yet.
    pub const fn new() -> Self {
        Self {
            questions: 0,
            unanswered: 0,
            is_seen_to: false,
        }
    }

    /// One more message is to go out, with or without an answer; `waiting` bytes are there with it.
    /// Returns whether the sender has to be woken: otherwise it was, and has not looked yet.
    pub fn ask(&mut self, waiting: usize, has_answer: bool) -> bool {
        self.questions = self.questions.saturating_add(u32::from(has_answer));
        let is_news = !self.is_seen_to || waiting >= FULL;
        self.is_seen_to = true;
        is_news
    }

    /// How long the sender of `waiting` bytes pauses first, µs; `None`: not at all.
    pub fn pause_us(&self, waiting: usize) -> Option<u32> {
        let pauses = waiting > 0 && waiting < FULL && self.unanswered > 0;
        pauses.then(|| self.unanswered.saturating_mul(PAUSE_US).min(PAUSE_US_MAX))
    }

    /// All that waited goes out; `len` bytes.
    pub fn sent(&mut self, len: usize) {
        self.is_seen_to = false;
        if len > 0 {
            self.unanswered = core::mem::take(&mut self.questions);
        }
    }

    /// A message of the peer has come.
    pub fn heard(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Cork {
        fn pauses(&self, waiting: usize) -> bool {
            self.pause_us(waiting).is_some()
        }
    }

    #[test]
    fn the_pause_grows_with_the_unanswered_questions_up_to_a_limit() {
        for (questions, pause_us) in [(1, 40), (2, 80), (5, 200), (64, 200)] {
            let mut cork = Cork::new();
            for _ in 0..questions {
                cork.ask(100, true);
            }
            cork.sent(100);
            assert_eq!(cork.pause_us(100), Some(pause_us));
        }
    }

    #[test]
    fn one_operation_after_the_other_never_waits() {
        let mut cork = Cork::new();
        for _ in 0..3 {
            assert!(cork.ask(100, true) && !cork.pauses(100));
            cork.sent(100);
            cork.heard();
        }
    }

    #[test]
    fn what_follows_an_unanswered_transmission_goes_out_together() {
        let mut cork = Cork::new();
        assert!(cork.ask(100, true));
        cork.sent(100);
        assert!(cork.ask(100, true) && cork.pauses(100));
        assert!(!cork.ask(200, true) && !cork.ask(300, true));
        // Whoever sends next, sends all of it.
        cork.sent(300);
        assert!(cork.ask(100, true) && cork.pauses(100));
        cork.heard();
        cork.heard();
        assert!(cork.pauses(100));
        cork.heard();
        assert!(!cork.pauses(100));
    }

    #[test]
    fn answers_have_no_answer() {
        let mut cork = Cork::new();
        assert!(cork.ask(100, false));
        cork.sent(100);
        assert!(cork.ask(100, true) && !cork.pauses(100));
    }

    #[test]
    fn much_does_not_wait_and_looking_for_nothing_changes_nothing() {
        let mut cork = Cork::new();
        cork.sent(0);
        assert!(!cork.pauses(0) && cork.ask(1, true) && !cork.pauses(1));
        cork.sent(1);
        assert!(
            cork.ask(1, true) && !cork.ask(2, true) && cork.ask(FULL, true) && !cork.pauses(FULL)
        );
    }
}
