// SPDX-License-Identifier: GPL-2.0-only
//! One question to the controller at a time, and the wait for its answer.
//!
//! The answer may come before anybody waits. The wait ends when the controller goes away: a dead
//! daemon leaves no task waiting for ever. It ends when the asking task is killed, too, unless the
//! controller knows lockspaces by their names only. Such a one would take the next lockspace of
//! this name for this one, and its answer to this one for that to the next: so the name is free
//! only when it has said that this node has left.
//!
//! It does not say either which question it answers. One to a join whose task was killed can still
//! come when the leave was asked already. The two differ in whether the controller has this node
//! for a member: it writes that down before it says that the join is over, and takes it away before
//! it says that the leave is. And while its own join is under way it cannot leave and forgets that
//! it was asked, so it is asked again and again; once too often does no harm.

use kernel::{
    new_mutex,
    prelude::*,
    sync::Mutex, //
};

use crate::ffi::completion::Latch;

/// Between two times that a controller is asked to leave what it may not have joined yet.
const ASK_AGAIN_MS: u32 = 1_000;

/// A join or leave that takes longer logs what it waits for.
pub(super) const OVERDUE_MS: u32 = 5_000;

#[derive(Clone, Copy)]
enum Question {
    /// Nothing was asked.
    None,
    /// The controller is to answer.
    Asked,
    /// The controller has answered, with this result.
    Answered(i32),
}

struct State {
    question: Question,
    /// The controller has heard a question about this lockspace.
    is_known: bool,
    /// The task that asked before was killed, and the controller may still answer its question.
    is_owed: bool,
}

/// See the head of this file. `state` is guarded by its mutex, which is a leaf.
#[pin_data]
pub(super) struct Handshake {
    #[pin]
    state: Mutex<State>,
    #[pin]
    answered: Latch,
}

impl Handshake {
    /// A handshake in which no question was asked yet.
    pub(super) fn new() -> impl PinInit<Self> {
        let state = State {
            question: Question::None,
            is_known: false,
            is_owed: false,
        };
        pin_init!(Self {
            state <- new_mutex!(state, "dlm_handshake"),
            answered <- Latch::new(),
        })
    }

    /// Asks by `tell` and waits. `Ok` is what the controller answered. `until_answered`: killing
    /// the task does not end the wait. `tell` is told whether this is the first time. `overdue` is
    /// called once if a killable wait is long.
    pub(super) fn ask(
        &self,
        until_answered: bool,
        tell: impl Fn(bool) -> Result,
        overdue: impl FnOnce(),
    ) -> Result<i32> {
        self.answered.close();
        let was_owed = {
            let mut state = self.state.lock();
            state.question = Question::Asked;
            state.is_owed
        };
        let told = tell(true);
        let waited = match (told, until_answered) {
            (Ok(()), true) => {
                while !self.answered.wait_ms(ASK_AGAIN_MS) {
                    if was_owed {
                        // A controller that is gone by now is answered for.
                        let _told = tell(false);
                    }
                }
                Ok(())
            }
            (Ok(()), false) => self.answered.wait_killable_noting(OVERDUE_MS, overdue),
            (Err(e), _) => Err(e),
        };
        let mut state = self.state.lock();
        state.is_known |= told.is_ok();
        let last = core::mem::replace(&mut state.question, Question::None);
        match (waited, last) {
            (_, Question::Answered(result)) => Ok(result),
            (Err(e), Question::None | Question::Asked) => {
                state.is_owed = told.is_ok();
                Err(e)
            }
            (Ok(()), Question::None | Question::Asked) => Err(EINTR),
        }
    }

    /// Whether the controller has heard of this lockspace.
    pub(super) fn is_known(&self) -> bool {
        self.state.lock().is_known
    }

    /// The controller answers; [`ENOENT`] if nothing was asked.
    pub(super) fn answer(&self, result: i32) -> Result {
        let mut state = self.state.lock();
        match state.question {
            Question::Asked => {
                state.question = Question::Answered(result);
                self.answered.open();
                Ok(())
            }
            Question::None | Question::Answered(_) => Err(ENOENT),
        }
    }

    /// The same by a controller that does not say what it answers. `is_member`: it has this node
    /// for a member of the lockspace.
    pub(super) fn answer_something(&self, result: i32, is_member: bool) -> Result {
        {
            let mut state = self.state.lock();
            // A node that was refused is no member, and there is nothing to leave.
            if state.is_owed && is_member && result >= 0 {
                state.is_owed = false;
                return Ok(());
            }
        }
        self.answer(result)
    }
}
