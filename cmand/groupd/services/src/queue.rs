// SPDX-License-Identifier: MIT OR Apache-2.0
//! A message queue with at-least-once delivery. The oldest message goes to the longest waiter.
//!
//! One consumer holds a message at a time. If it departs before it acknowledges the message, the
//! message returns to its original position. Messages outlive their producers.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::Member;
use crate::Result;
use crate::Service;
use crate::error::require;
use crate::error::require_room;
use crate::protocol::Kind;
use crate::protocol::OVERHEAD;
use crate::protocol::check_message;

/// The bytes of the unacknowledged messages of one queue.
const QUEUE_LIMIT: usize = 4 << 20;

/// A member's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Appends a message. The answer is its number.
    Push(Vec<u8>),
    /// Asks for one message, which follows as a notice.
    Take,
    /// Deletes a message that the member holds.
    Acknowledge(u64),
    /// Returns all messages that the member holds, and withdraws its `Take`.
    Release,
}

/// A message of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Its number. Numbers start again when a queue has neither messages nor members.
    pub id: u64,
    /// Above 1, an earlier consumer may have processed the message.
    pub deliveries: u32,
    /// The content.
    pub payload: Vec<u8>,
}

/// A queue.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Queue {
    last_id: u64,
    bytes: usize,
    ready: BTreeMap<u64, Message>,
    held: BTreeMap<(Member, u64), Message>,
    waiting: VecDeque<Member>,
}

impl Queue {
    fn push(&mut self, payload: Vec<u8>, cx: &Context<'_>) -> Result<u64> {
        let bytes = self.bytes.saturating_add(payload.len() + OVERHEAD);
        let reason = "the queue is full; try again when its consumers have caught up";
        require_room(bytes <= QUEUE_LIMIT, reason)?;
        cx.reserve()?;
        let id = self.last_id.wrapping_add(1);
        (self.last_id, self.bytes) = (id, bytes);
        self.ready.insert(
            id,
            Message {
                id,
                deliveries: 0,
                payload,
            },
        );
        Ok(id)
    }

    fn acknowledge(&mut self, member: Member, id: u64) -> Result<()> {
        let message = self.held.remove(&(member, id));
        let freed = message.map_or(0, |it| it.payload.len() + OVERHEAD);
        self.bytes = self.bytes.saturating_sub(freed);
        require(
            freed > 0,
            "this member does not hold the message; acknowledge it once, on the handle that took it",
        )
    }

    fn release(&mut self, member: Member) {
        self.waiting.retain(|other| *other != member);
        let held = self
            .held
            .extract_if((member, 0)..=(member, u64::MAX), |_, _| true);
        self.ready
            .extend(held.map(|((_, id), message)| (id, message)));
    }

    fn assign(&mut self, cx: &mut Context<'_>) {
        while let Some(oldest) = self.ready.first_entry()
            && let Some(consumer) = self.waiting.pop_front()
        {
            let mut message = oldest.remove();
            message.deliveries = message.deliveries.saturating_add(1);
            cx.notify([consumer], &message);
            self.held.insert((consumer, message.id), message);
        }
    }
}

impl Service for Queue {
    const KIND: Kind = Kind::Queue;
    type Terms = ();
    type Request = Request;
    type Notice = Message;

    fn check(request: &Request) -> Result<()> {
        match request {
            Request::Push(payload) => check_message(payload),
            Request::Take | Request::Acknowledge(_) | Request::Release => Ok(()),
        }
    }

    fn apply(&mut self, request: Request, cx: &mut Context<'_>) -> Result<u64> {
        let mut answer = 0;
        match request {
            Request::Push(payload) => answer = self.push(payload, cx)?,
            Request::Take if self.waiting.contains(&cx.from) => {}
            Request::Take => self.waiting.push_back(cx.from),
            Request::Acknowledge(id) => self.acknowledge(cx.from, id)?,
            Request::Release => self.release(cx.from),
        }
        self.assign(cx);
        Ok(answer)
    }

    fn depart(&mut self, _: Departure, cx: &mut Context<'_>) {
        self.release(cx.from);
        self.assign(cx);
    }

    fn size(&self) -> usize {
        self.bytes
    }
}
