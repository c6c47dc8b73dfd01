// SPDX-License-Identifier: MIT OR Apache-2.0
//! Votes.

use conclave_services::vote;
use conclave_services::vote::Request;

use super::Address;
use super::Member;
use super::Poll;
use super::connection::Connection;

/// A member of a group that votes on proposals.
#[derive(Debug)]
pub struct Vote(pub(super) Connection<vote::Vote>);

impl Vote {
    /// This member, as it appears in a tally.
    #[must_use]
    pub fn member(&self) -> Member {
        self.0.member()
    }

    calls! {
        /// Joins a group of voters.
        fn join, join_async(name: impl Into<Address>) -> Self = |wait| {
            Connection::join(name.into(), (), wait).await.map(Self)
        }

        /// Opens a poll among the current members, including this one. Returns its number.
        fn propose, propose_async(&mut self, question: &[u8]) -> u64 = |wait| {
            self.0.call(Request::Propose(question.to_vec()), wait).await
        }

        /// Votes. Returns false if the poll is closed, or this member has no ballot left in it.
        fn cast, cast_async(&mut self, poll: u64, is_yes: bool) -> bool = |wait| {
            Ok(self.0.call(Request::Cast(poll, is_yes), wait).await? == 1)
        }

        /// Closes a poll without the missing ballots. Any of its voters may do so.
        fn close, close_async(&mut self, poll: u64) -> () = |wait| {
            self.0.call(Request::Close(poll), wait).await.map(drop)
        }

        /// Waits until a poll opens or closes.
        fn receive, receive_async(&mut self) -> Poll = |wait| {
            self.0.notice(wait).await
        }
    }
}
