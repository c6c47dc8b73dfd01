// SPDX-License-Identifier: MIT OR Apache-2.0
//! Publish and subscribe. An event goes to the members that subscribe to its topic at that time.
//!
//! Events are not stored. A member's subscriptions end with its membership.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::Member;
use crate::Result;
use crate::Service;
use crate::error::require_room;
use crate::protocol::Kind;
use crate::protocol::NAME_LIMIT;
use crate::protocol::OVERHEAD;
use crate::protocol::check_message;
use crate::protocol::check_name;

/// The subscriptions of one channel. A departure visits all of them.
const SUBSCRIPTION_LIMIT: usize = 16_384;

/// A member's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Subscribes to a topic.
    Subscribe(String),
    /// Ends a subscription.
    Unsubscribe(String),
    /// Publishes an event on a topic. The answer is the number of its subscribers.
    Publish(String, Vec<u8>),
}

/// A published event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The publisher.
    pub from: Member,
    /// The topic.
    pub topic: String,
    /// The content.
    pub payload: Vec<u8>,
}

/// The subscriptions of a channel.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Events(BTreeSet<(String, Member)>);

impl Service for Events {
    const KIND: Kind = Kind::Events;
    type Terms = ();
    type Request = Request;
    type Notice = Event;

    fn check(request: &Request) -> Result<()> {
        match request {
            Request::Subscribe(topic) | Request::Unsubscribe(topic) => check_name(topic),
            Request::Publish(topic, payload) => check_name(topic).and(check_message(payload)),
        }
    }

    fn apply(&mut self, request: Request, cx: &mut Context<'_>) -> Result<u64> {
        let from = cx.from;
        match request {
            Request::Subscribe(topic) => {
                let reason = "the channel has too many subscriptions; use several channels";
                require_room(self.0.len() < SUBSCRIPTION_LIMIT, reason)?;
                cx.reserve()?;
                self.0.insert((topic, from));
            }
            Request::Unsubscribe(topic) => _ = self.0.remove(&(topic, from)),
            Request::Publish(topic, payload) => {
                let later = self.0.range((topic.clone(), Member::default())..);
                let event = Event {
                    from,
                    topic,
                    payload,
                };
                let matching = later.take_while(|(topic, _)| *topic == event.topic);
                cx.notify(matching.clone().map(|(_, member)| *member), &event);
                return Ok(matching.count() as u64);
            }
        }
        Ok(0)
    }

    fn depart(&mut self, _: Departure, cx: &mut Context<'_>) {
        self.0.retain(|(_, member)| *member != cx.from);
    }

    fn size(&self) -> usize {
        self.0.len() * (NAME_LIMIT + OVERHEAD)
    }
}
