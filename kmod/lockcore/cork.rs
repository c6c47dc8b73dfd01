// SPDX-License-Identifier: GPL-2.0-only
//! When what is said to a peer goes out: at once, or together with what follows.
//!
//! Who makes many requests one after the other would send a packet for each. So, as Nagle's rule
//! has it for bytes, what follows questions that the peer has not answered yet waits: for the
//! peer's next packet, with whose answers it goes out, or for the end of a pause. One operation
//! after the other never waits, since each begins when the one before was answered. Every message
//! of the peer counts as an answer.
//!
//! The pause grows with the questions that are unanswered. Behind a single one it is short, for a
//! second task should hardly notice the first. Behind many it is as long as their answers take: an
//! earlier end would only cut a batch in two.
//!
//! Answers to a packet of the peer go out together, when all of it was taken. If they say no more
//! than that conversions have to wait, they are held: nobody is called back for such a receipt, and
//! where a lock goes to and fro the grant follows at once, in the same packet then.

/// The pause for each unanswered question, µs: a fraction of a round trip on a fast network.
const PAUSE_US: u32 = 40;

/// Longest pause, µs.
const PAUSE_US_MAX: u32 = 5 * PAUSE_US;

/// With so many bytes nothing waits any more.
const FULL: usize = 16 << 10;

/// Receipts are held for so long, ms, and up to the next tick: the coarse clock ends that, so it
/// costs no timer each time.
const RECEIPT_MS: u64 = 4;

/// What a message means for the traffic that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The peer answers it in any case.
    Question,
    /// It has no answer, and somebody may wait for it.
    Statement,
    /// It has no answer, and nobody waits for it.
    Receipt,
    /// Part of a batch that its sender flushes. Until then it leaves with any other message, and
    /// it holds none back.
    Background,
}

/// What a task that has given a message to the peer must do, so that it goes out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Duty {
    /// Nothing: somebody sees to it.
    Nothing,
    /// Send it: a task that asks waits for the answer next.
    Send,
    /// Wake the task that sends: one that only tells goes on, and may say more before that begins.
    Wake,
    /// Have that task woken after so many microseconds, unless somebody sends before.
    WakeAfter(u32),
}

/// Decides whether messages for one peer go out at once or wait for more.
#[derive(Debug, Default)]
pub struct Cork {
    /// Messages that are to go out and have an answer.
    questions: u32,
    /// Those that have gone out, less the messages that have come since.
    unanswered: u32,
    /// Somebody sees to it that what waits goes out.
    is_seen_to: bool,
    /// Bytes of receipts among what waits.
    receipts: usize,
    /// When the receipts are due, if they are held.
    held_until_ms: Option<u64>,
}

impl Cork {
    /// Nothing was said yet.
    pub const fn new() -> Self {
        Self {
            questions: 0,
            unanswered: 0,
            is_seen_to: false,
            receipts: 0,
            held_until_ms: None,
        }
    }

    /// One more message is to go out; `waiting` bytes are there with it.
    pub fn say(&mut self, waiting: usize, urgency: Urgency) -> Duty {
        if urgency == Urgency::Background {
            return Duty::Nothing;
        }
        let has_answer = urgency == Urgency::Question;
        self.questions = self.questions.saturating_add(u32::from(has_answer));
        let is_seen_to = core::mem::replace(&mut self.is_seen_to, true);
        if is_seen_to && waiting < FULL {
            Duty::Nothing
        } else if self.unanswered > 0 && waiting < FULL {
            Duty::WakeAfter(self.unanswered.saturating_mul(PAUSE_US).min(PAUSE_US_MAX))
        } else if has_answer {
            Duty::Send
        } else {
            Duty::Wake
        }
    }

    /// The task that takes a packet of the peer has added `len` bytes because of it.
    pub fn answer(&mut self, len: usize, urgency: Urgency) {
        if urgency == Urgency::Receipt {
            self.receipts = self.receipts.saturating_add(len);
        }
    }

    /// That task is through: whether the `waiting` bytes stay, until [`Cork::held_until_ms`] or
    /// until more is said. Else it sends them.
    pub fn holds(&mut self, now_ms: u64, waiting: usize) -> bool {
        let holds = (1..FULL).contains(&waiting) && waiting == self.receipts;
        if holds && self.held_until_ms.is_none() {
            self.held_until_ms = Some(now_ms.saturating_add(RECEIPT_MS));
        }
        holds
    }

    /// When the task that sends has to be woken for what is held.
    pub fn held_until_ms(&self) -> Option<u64> {
        self.held_until_ms
    }

    /// The task that sends is at work: what it cannot send now, it sends as soon as it can.
    pub fn release(&mut self) {
        self.receipts = 0;
        self.held_until_ms = None;
    }

    /// The time of [`Duty::WakeAfter`] has passed. The missing answers may never come, so they hold
    /// nothing back any more.
    pub fn waited_in_vain(&mut self) {
        self.unanswered = 0;
    }

    /// All that waited goes out.
    pub fn sent(&mut self) {
        self.release();
        self.is_seen_to = false;
        let questions = core::mem::take(&mut self.questions);
        self.unanswered = self.unanswered.saturating_add(questions);
    }

    /// A message of the peer has come.
    pub fn heard(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Question, Receipt, Statement};
    use super::*;

    /// So many questions go out in one packet.
    fn ask(cork: &mut Cork, questions: u32) {
        for _ in 0..questions {
            let _ = cork.say(100, Question);
        }
        cork.sent();
    }

    #[test]
    fn the_pause_grows_with_the_unanswered_questions_up_to_a_limit() {
        for (questions, pause_us) in [(1, 40), (2, 80), (5, 200), (64, 200)] {
            let mut cork = Cork::new();
            ask(&mut cork, questions);
            assert_eq!(cork.say(100, Question), Duty::WakeAfter(pause_us));
            assert_eq!(cork.say(200, Question), Duty::Nothing);
        }
    }

    #[test]
    fn one_operation_after_the_other_never_waits() {
        let mut cork = Cork::new();
        for _ in 0..3 {
            assert_eq!(cork.say(100, Question), Duty::Send);
            cork.sent();
            cork.heard();
        }
    }

    #[test]
    fn questions_of_all_packets_count_until_they_are_answered() {
        let mut cork = Cork::new();
        ask(&mut cork, 2);
        ask(&mut cork, 1);
        cork.heard();
        assert_eq!(cork.say(100, Statement), Duty::WakeAfter(80));
        cork.sent();
        cork.heard();
        cork.heard();
        assert_eq!(cork.say(100, Question), Duty::Send);
    }

    #[test]
    fn questions_that_are_never_answered_cost_one_pause() {
        let mut cork = Cork::new();
        ask(&mut cork, 9);
        assert_eq!(cork.say(100, Question), Duty::WakeAfter(200));
        cork.waited_in_vain();
        cork.sent();
        cork.heard();
        assert_eq!(cork.say(100, Question), Duty::Send);
    }

    #[test]
    fn answers_have_no_answer() {
        let mut cork = Cork::new();
        assert_eq!(cork.say(100, Statement), Duty::Wake);
        cork.sent();
        assert_eq!(cork.say(100, Question), Duty::Send);
    }

    #[test]
    fn receipts_are_held_from_the_first_one_on_and_go_with_what_is_said_next() {
        let mut cork = Cork::new();
        assert!(!cork.holds(10, 0));
        for (now_ms, waiting) in [(10, 100), (12, 200)] {
            cork.answer(100, Receipt);
            assert!(cork.holds(now_ms, waiting));
            assert_eq!(cork.held_until_ms(), Some(10 + RECEIPT_MS));
        }
        assert_eq!(cork.say(300, Statement), Duty::Wake);
        cork.sent();
        assert_eq!(cork.held_until_ms(), None);
    }

    #[test]
    fn nothing_else_is_held_with_receipts_nor_are_many() {
        let mut cork = Cork::new();
        cork.answer(100, Receipt);
        cork.answer(100, Statement);
        assert!(!cork.holds(10, 200));
        cork.sent();
        cork.answer(100, Statement);
        assert!(!cork.holds(10, 100), "the receipt before has gone");
        cork.sent();
        cork.answer(FULL, Receipt);
        assert!(!cork.holds(10, FULL));
    }

    #[test]
    fn receipts_that_cannot_be_sent_are_not_due_again() {
        let mut cork = Cork::new();
        cork.answer(100, Receipt);
        assert!(cork.holds(10, 100));
        cork.release();
        assert_eq!(cork.held_until_ms(), None);
    }

    #[test]
    fn much_does_not_wait() {
        let mut cork = Cork::new();
        ask(&mut cork, 1);
        assert_eq!(cork.say(100, Question), Duty::WakeAfter(40));
        assert_eq!(cork.say(FULL, Question), Duty::Send);
        assert_eq!(cork.say(FULL, Statement), Duty::Wake);
    }

    #[test]
    fn background_messages_hold_no_request_back() {
        let mut cork = Cork::new();
        assert_eq!(cork.say(100, Urgency::Background), Duty::Nothing);
        cork.sent();
        assert_eq!(cork.say(100, Urgency::Background), Duty::Nothing);
        assert_eq!(cork.say(200, Urgency::Question), Duty::Send);
    }
}
