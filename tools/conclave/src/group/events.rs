// SPDX-License-Identifier: MIT OR Apache-2.0
//! Publish and subscribe.

use conclave_services::events;
use conclave_services::events::Request;

use super::Address;
use super::Event;
use super::connection::Connection;

/// A member of an event channel. Events are not stored for later subscribers.
#[derive(Debug)]
pub struct Events(pub(super) Connection<events::Events>);

impl Events {
    calls! {
        /// Joins a channel, without any subscription.
        fn join, join_async(name: impl Into<Address>) -> Self = |wait| {
            Connection::join(name.into(), (), wait).await.map(Self)
        }

        /// Subscribes to the later events of exactly this topic.
        fn subscribe, subscribe_async(&mut self, topic: &str) -> () = |wait| {
            self.0.call(Request::Subscribe(topic.to_owned()), wait).await.map(drop)
        }

        /// Ends a subscription. Earlier events can still be received.
        fn unsubscribe, unsubscribe_async(&mut self, topic: &str) -> () = |wait| {
            self.0.call(Request::Unsubscribe(topic.to_owned()), wait).await.map(drop)
        }

        /// Publishes an event, and returns the number of its subscribers.
        fn publish, publish_async(&mut self, topic: &str, payload: &[u8]) -> u64 = |wait| {
            self.0.call(Request::Publish(topic.to_owned(), payload.to_vec()), wait).await
        }

        /// Waits for the next event. A member that falls 4 MiB behind is removed.
        fn receive, receive_async(&mut self) -> Event = |wait| {
            self.0.notice(wait).await
        }
    }
}
