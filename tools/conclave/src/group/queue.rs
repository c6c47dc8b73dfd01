// SPDX-License-Identifier: MIT OR Apache-2.0
//! Message queues.

use conclave_services::queue;
use conclave_services::queue::Request;

use super::Address;
use super::Message;
use super::connection::Connection;

/// A producer or consumer of a queue. Messages are kept in the memory of every groupd.
#[derive(Debug)]
pub struct Queue {
    pub(super) connection: Connection<queue::Queue>,
    is_waiting: bool,
}

impl Queue {
    calls! {
        /// Joins a queue.
        fn join, join_async(name: impl Into<Address>) -> Self = |wait| {
            let connection = Connection::join(name.into(), (), wait).await?;
            Ok(Self { connection, is_waiting: false })
        }

        /// Appends a message, and returns its number.
        ///
        /// # Errors
        /// [`Full`](super::GroupError::Full) at 4 MiB of unacknowledged messages.
        fn push, push_async(&mut self, payload: &[u8]) -> u64 = |wait| {
            self.connection.call(Request::Push(payload.to_vec()), wait).await
        }

        /// Waits for a message. This member holds it until it acknowledges, releases or departs.
        ///
        /// After a timeout the member stays in line for one message. Call this again, or
        /// [`Self::release`].
        fn take, take_async(&mut self) -> Message = |wait| {
            if !self.is_waiting {
                self.connection.submit(&Request::Take, wait).await?;
                // A message that has arrived by now was released unseen.
                self.connection.discard_notices();
                self.is_waiting = true;
            }
            let message = self.connection.notice(wait).await?;
            self.is_waiting = false;
            Ok(message)
        }

        /// Deletes a message that this member holds.
        fn acknowledge, acknowledge_async(&mut self, id: u64) -> () = |wait| {
            self.connection.call(Request::Acknowledge(id), wait).await.map(drop)
        }

        /// Returns all messages that this member holds, and gives up its place in line.
        fn release, release_async(&mut self) -> () = |wait| {
            self.connection.submit(&Request::Release, wait).await?;
            self.is_waiting = false;
            self.connection.answer(wait).await.map(drop)
        }
    }
}
