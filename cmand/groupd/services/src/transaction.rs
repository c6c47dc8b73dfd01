// SPDX-License-Identifier: MIT OR Apache-2.0
//! Two-phase commit with a replicated coordinator. Only the participants have durable logs.
//!
//! ```text
//!   Begin ----> Voting ------+
//!                            +--> Decided --(all have finished)--> forgotten
//!   Recover --> Recovering --+
//! ```
//!
//! A transaction commits when all participants have voted yes. A no vote aborts it, and so does the
//! departure of a participant that has not voted.
//!
//! If all replicas are lost, the logs rebuild the outcome (cooperative termination). That is safe
//! because of three rules:
//!
//! 1. A participant logs a transaction before it votes, and keeps it until all have finished. So if
//!    one is in doubt and another has no record, the other never voted: abort. A log that has
//!    replaced a lost one proves nothing ([`Log::may_have_lost`]).
//! 2. It logs the outcome before it acts. So if all are in doubt, none has acted: abort.
//! 3. It reports its log when it joins, before any other request. A logged outcome is final.

mod participant;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::GroupError;
use crate::Member;
use crate::Result;
use crate::Service;
use crate::error::require;
use crate::error::require_room;
use crate::protocol::Kind;
use crate::protocol::NAME_LIMIT;
use crate::protocol::OVERHEAD;
use crate::protocol::check_message;
use crate::protocol::check_name;
pub use participant::Log;
pub use participant::Participant;
pub use participant::Record;
pub use participant::Step;

/// The participants of one transaction. Their names fit a packet beside the payload.
pub(crate) const PARTICIPANT_LIMIT: usize = 64;

/// With this many unfinished transactions in a group, no other can begin.
const OPEN_LIMIT: usize = 256;

/// Memory beyond the limit, so that a full queue keeps no participant in doubt.
const RECOVERY_BYTES: usize = 4 << 20;

/// Identifies a transaction. It is random, and so unique across restarts of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId(pub u128);

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// How a transaction ends, for all its participants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Apply the change.
    Commit,
    /// Discard the change.
    Abort,
}

/// The names of a transaction's participants.
pub type Names = BTreeSet<String>;

/// A participant's request about a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Starts it, with a payload.
    Begin(Names, Vec<u8>),
    /// Votes. Until the decision, a no overrides an earlier yes.
    Vote(bool),
    /// Reports a log record, and asks for the outcome.
    Recover(Names, Option<Outcome>),
    /// The participant has applied the outcome, or has no record.
    Finish,
}

/// A message to a participant about a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Asks for a vote on a payload.
    Prepare(Names, Vec<u8>),
    /// Asks for a `Finish` if the participant has no record.
    Inquire,
    /// Asks for a `Finish` once the outcome is applied.
    Decided(Outcome),
    /// Nobody will ask for the record again.
    Forget,
    /// A joining participant has voted yes, so its log must have the record.
    Verify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Voting,
    Recovering,
    Decided(Outcome),
}

#[derive(Debug, Serialize, Deserialize)]
struct Transaction {
    participants: Names,
    phase: Phase,
    /// The participants that have yet to answer in this phase.
    awaited: Names,
    /// It was rebuilt from a log, so some participants may already have pruned it.
    is_recovered: bool,
}

impl Transaction {
    /// Returns whether this answer is the last of its phase.
    fn count(&mut self, name: &str) -> bool {
        self.awaited.remove(name);
        self.awaited.is_empty()
    }

    fn decide(&mut self, outcome: Outcome) -> Notice {
        (self.phase, self.awaited) = (Phase::Decided(outcome), self.participants.clone());
        Notice::Decided(outcome)
    }

    /// Returns the notice for all participants, if the phase ends.
    fn step(&mut self, name: &str, request: &Request) -> Option<Notice> {
        let outcome = match (self.phase, request) {
            (Phase::Voting, Request::Vote(true)) => self.count(name).then_some(Outcome::Commit)?,
            (Phase::Voting, Request::Vote(false)) | (Phase::Recovering, Request::Finish) => {
                Outcome::Abort
            }
            (Phase::Recovering, Request::Recover(_, logged)) => {
                logged.or(self.count(name).then_some(Outcome::Abort))?
            }
            (Phase::Decided(_), Request::Finish) => {
                return self.count(name).then_some(Notice::Forget);
            }
            _ => return None,
        };
        Some(self.decide(outcome))
    }

    fn present(&self, members: &BTreeMap<String, Member>) -> impl Iterator<Item = Member> {
        self.participants
            .iter()
            .filter_map(|name| members.get(name).copied())
    }
}

/// The unfinished transactions of a group. The terms of a join are the participant's name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Coordinator {
    members: BTreeMap<String, Member>,
    open: BTreeMap<TransactionId, Transaction>,
}

impl Coordinator {
    fn name(&self, member: Member) -> String {
        let found = self.members.iter().find(|(_, other)| **other == member);
        found.map(|(name, _)| name.clone()).unwrap_or_default()
    }

    /// Creates an unknown transaction, if the request is one that does so.
    fn create(
        &mut self,
        id: TransactionId,
        name: &str,
        request: &Request,
        cx: &mut Context<'_>,
    ) -> Result<()> {
        let (names, phase, notice) = match request {
            Request::Begin(names, payload) => {
                if let Some(absent) = names.iter().find(|it| !self.members.contains_key(*it)) {
                    return Err(GroupError::Absent(absent.clone()));
                }
                let reason = "too many transactions are unfinished; let all their participants run";
                require_room(self.open.len() < OPEN_LIMIT, reason)?;
                (
                    names,
                    Phase::Voting,
                    Notice::Prepare(names.clone(), payload.clone()),
                )
            }
            Request::Recover(names, _) => (names, Phase::Recovering, Notice::Inquire),
            Request::Vote(_) | Request::Finish => return Ok(()),
        };
        require(
            names.contains(name),
            "the caller is not a participant; add its name",
        )?;
        if phase == Phase::Recovering {
            cx.reserve_beyond(RECOVERY_BYTES)?;
        } else {
            cx.reserve()?;
        }
        let transaction = Transaction {
            participants: names.clone(),
            phase,
            awaited: names.clone(),
            is_recovered: phase == Phase::Recovering,
        };
        cx.notify(transaction.present(&self.members), &(id, notice));
        self.open.insert(id, transaction);
        Ok(())
    }
}

impl Service for Coordinator {
    const KIND: Kind = Kind::Transaction;
    type Terms = String;
    type Request = (TransactionId, Request);
    type Notice = (TransactionId, Notice);

    fn check((_, request): &Self::Request) -> Result<()> {
        let names = match request {
            Request::Begin(names, payload) => check_message(payload).map(|()| names)?,
            Request::Recover(names, _) => names,
            Request::Vote(_) | Request::Finish => return Ok(()),
        };
        let reason = "the transaction has too many participants; name at most 64";
        require(names.len() <= PARTICIPANT_LIMIT, reason)?;
        names.iter().try_for_each(|name| check_name(name))
    }

    fn join(&mut self, name: String, cx: &mut Context<'_>) -> Result<()> {
        check_name(&name)?;
        if let Some(other) = self.members.get(&name) {
            return Err(GroupError::NameInUse(*other));
        }
        for (id, open) in self
            .open
            .iter()
            .filter(|(_, it)| it.participants.contains(&name))
        {
            if !open.is_recovered && open.phase != Phase::Decided(Outcome::Abort) {
                cx.notify([cx.from], &(id, Notice::Verify));
            }
            match open.phase {
                _ if !open.awaited.contains(&name) => {}
                Phase::Voting => {}
                Phase::Recovering => cx.notify([cx.from], &(id, Notice::Inquire)),
                Phase::Decided(outcome) => cx.notify([cx.from], &(id, Notice::Decided(outcome))),
            }
        }
        self.members.insert(name, cx.from);
        Ok(())
    }

    fn apply(&mut self, (id, request): Self::Request, cx: &mut Context<'_>) -> Result<u64> {
        let name = self.name(cx.from);
        if !self.open.contains_key(&id) {
            self.create(id, &name, &request, cx)?;
        }
        if let Some(open) = self.open.get_mut(&id)
            && open.participants.contains(&name)
            && let Some(notice) = open.step(&name, &request)
        {
            cx.notify(open.present(&self.members), &(id, &notice));
            if notice == Notice::Forget {
                self.open.remove(&id);
            }
        }
        Ok(0)
    }

    fn depart(&mut self, _: Departure, cx: &mut Context<'_>) {
        let name = self.name(cx.from);
        self.members.remove(&name);
        for (id, open) in &mut self.open {
            if open.phase == Phase::Voting && open.awaited.contains(&name) {
                let notice = open.decide(Outcome::Abort);
                cx.notify(open.present(&self.members), &(id, notice));
            }
        }
    }

    fn size(&self) -> usize {
        let names = self.open.values().map(|open| 2 * open.participants.len());
        names.sum::<usize>() * (NAME_LIMIT + OVERHEAD)
    }
}
