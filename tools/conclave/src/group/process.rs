// SPDX-License-Identifier: MIT OR Apache-2.0
//! Process groups.

use conclave_services::group;

use super::Address;
use super::Delivery;
use super::Member;
use super::connection::Connection;

/// A member of a process group. All members receive the same deliveries in the same order.
#[derive(Debug)]
pub struct Group(pub(super) Connection<group::Group>);

impl Group {
    /// This member, as the others see it.
    #[must_use]
    pub fn member(&self) -> Member {
        self.0.member()
    }

    calls! {
        /// Joins a group.
        fn join, join_async(name: impl Into<Address>) -> Self = |wait| {
            Connection::join(name.into(), (), wait).await.map(Self)
        }

        /// Sends a message to all members, including this one. On success, every node has it.
        fn send, send_async(&mut self, payload: &[u8]) -> () = |wait| {
            self.0.call(payload.to_vec(), wait).await.map(drop)
        }

        /// Waits for the next delivery. A member that falls 4 MiB behind is removed.
        fn receive, receive_async(&mut self) -> Delivery = |wait| {
            self.0.notice(wait).await
        }
    }
}
