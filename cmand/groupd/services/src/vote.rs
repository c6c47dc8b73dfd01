// SPDX-License-Identifier: MIT OR Apache-2.0
//! Yes-or-no votes. The voters of a poll are the members at the time of its proposal.
//!
//! A poll closes when each voter has voted or departed, or when a voter closes it. A ballot stands
//! if its voter departs later. The proposer is an ordinary voter.

use std::collections::BTreeMap;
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
use crate::protocol::OVERHEAD;
use crate::protocol::check_message;

/// The open polls of one group.
const POLL_LIMIT: usize = 64;

/// A voter's request. Polls close at any time, so a request for an unknown poll is not an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Opens a poll on a question. The answer is its number.
    Propose(Vec<u8>),
    /// Votes in a poll. The answer is 1 if the ballot counts.
    Cast(u64, bool),
    /// Closes a poll early.
    Close(u64),
}

/// What the voters of a poll receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Poll {
    /// The poll awaits this member's ballot.
    Opened {
        /// The poll's number.
        id: u64,
        /// The member that opened it.
        proposer: Member,
        /// The proposal.
        question: Vec<u8>,
    },
    /// The poll is over.
    Closed {
        /// The poll's number.
        id: u64,
        /// The result, which is the same for all voters.
        tally: Tally,
    },
}

/// The result of a poll. Each voter is in one of the sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The voters in favour.
    pub yes: BTreeSet<Member>,
    /// The voters against.
    pub no: BTreeSet<Member>,
    /// The voters that cast no ballot.
    pub absent: BTreeSet<Member>,
}

impl Tally {
    /// Whether every voter voted yes.
    #[must_use]
    pub fn is_unanimous(&self) -> bool {
        self.no.is_empty() && self.absent.is_empty()
    }

    /// Whether more than half of the voters, including the absent ones, voted yes.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.yes.len() > self.no.len() + self.absent.len()
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Open {
    /// The voters that are still members.
    voters: BTreeSet<Member>,
    tally: Tally,
}

impl Open {
    fn is_complete(&self) -> bool {
        self.voters.is_disjoint(&self.tally.absent)
    }

    fn close(self, id: u64, cx: &mut Context<'_>) {
        let Self { voters, tally } = self;
        cx.notify(voters, &Poll::Closed { id, tally });
    }
}

/// The open polls of a group.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Vote {
    last_id: u64,
    polls: BTreeMap<u64, Open>,
}

impl Vote {
    fn propose(&mut self, question: Vec<u8>, cx: &mut Context<'_>) -> Result<u64> {
        let reason = "the group has too many open polls; close some";
        require_room(self.polls.len() < POLL_LIMIT, reason)?;
        cx.reserve()?;
        self.last_id = self.last_id.wrapping_add(1);
        let (id, proposer, voters) = (self.last_id, cx.from, cx.members.clone());
        cx.notify(
            voters.iter().copied(),
            &Poll::Opened {
                id,
                proposer,
                question,
            },
        );
        let tally = Tally {
            absent: voters.clone(),
            ..Tally::default()
        };
        self.polls.insert(id, Open { voters, tally });
        Ok(id)
    }

    /// Records a ballot, or closes the poll if there is none. Returns whether a ballot counted.
    fn cast(&mut self, id: u64, ballot: Option<bool>, cx: &mut Context<'_>) -> bool {
        let Some(poll) = self
            .polls
            .get_mut(&id)
            .filter(|it| it.voters.contains(&cx.from))
        else {
            return false;
        };
        let counts = match ballot.filter(|_| poll.tally.absent.remove(&cx.from)) {
            Some(true) => poll.tally.yes.insert(cx.from),
            Some(false) => poll.tally.no.insert(cx.from),
            None => false,
        };
        if (ballot.is_none() || poll.is_complete())
            && let Some(poll) = self.polls.remove(&id)
        {
            poll.close(id, cx);
        }
        counts
    }
}

impl Service for Vote {
    const KIND: Kind = Kind::Vote;
    type Terms = ();
    type Request = Request;
    type Notice = Poll;

    fn check(request: &Request) -> Result<()> {
        match request {
            Request::Propose(question) => check_message(question),
            Request::Cast(..) | Request::Close(_) => Ok(()),
        }
    }

    fn apply(&mut self, request: Request, cx: &mut Context<'_>) -> Result<u64> {
        match request {
            Request::Propose(question) => self.propose(question, cx),
            Request::Cast(id, is_yes) => Ok(self.cast(id, Some(is_yes), cx).into()),
            Request::Close(id) => Ok(self.cast(id, None, cx).into()),
        }
    }

    fn depart(&mut self, _: Departure, cx: &mut Context<'_>) {
        let gone = cx.from;
        let completes = |_: &u64, poll: &mut Open| poll.voters.remove(&gone) && poll.is_complete();
        for (id, poll) in self.polls.extract_if(.., completes) {
            poll.close(id, cx);
        }
    }

    fn size(&self) -> usize {
        let voters =
            |Open { tally, .. }: &Open| tally.yes.len() + tally.no.len() + tally.absent.len();
        self.polls.values().map(voters).sum::<usize>() * OVERHEAD
    }
}
