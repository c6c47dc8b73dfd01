// SPDX-License-Identifier: MIT OR Apache-2.0
//! The participant's side of a transaction, which runs in the program: what to log, and when.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use serde::Deserialize;
use serde::Serialize;

use super::Names;
use super::Notice;
use super::Outcome;
use super::Request;
use super::TransactionId;
use crate::GroupError;
use crate::Result;
use crate::error::require;

/// What a participant's log holds about one transaction. Its encoding is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    participants: Names,
    payload: Vec<u8>,
    outcome: Option<Outcome>,
    is_finished: bool,
}

/// A participant's stable storage.
pub trait Log {
    /// Replaces a record atomically and durably, or removes it.
    ///
    /// # Errors
    /// After any error, the [`Participant`] must be dropped.
    fn store(&mut self, id: TransactionId, record: Option<&Record>) -> Result<()>;

    /// Whether a transaction without a record may be older than this log, so that a lost log may
    /// have held its outcome.
    ///
    /// # Errors
    /// As for [`Self::store`].
    fn may_have_lost(&mut self, _id: TransactionId) -> Result<bool> {
        Ok(false)
    }
}

/// What a participant's program must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ensure that the change can be applied even after a crash, and vote.
    Prepare {
        /// The transaction.
        id: TransactionId,
        /// The change.
        payload: Vec<u8>,
    },
    /// Apply or discard the change, and finish. Until then, each join repeats this step.
    Decided {
        /// The transaction.
        id: TransactionId,
        /// The decision.
        outcome: Outcome,
        /// The change.
        payload: Vec<u8>,
    },
}

/// A participant during one membership.
#[derive(Debug)]
pub struct Participant {
    records: BTreeMap<TransactionId, Record>,
    requests: VecDeque<(TransactionId, Request)>,
}

impl Participant {
    /// Starts with the content of the log, and queues a report of each record.
    #[must_use]
    pub fn new(records: BTreeMap<TransactionId, Record>) -> Self {
        let report =
            |(id, it): (&_, &Record)| (*id, Request::Recover(it.participants.clone(), it.outcome));
        let requests = records.iter().map(report).collect();
        Self { records, requests }
    }

    /// The next request to send. If one is refused, the membership must end.
    pub fn next_request(&mut self) -> Option<(TransactionId, Request)> {
        self.requests.pop_front()
    }

    /// The logged transactions that are not finished, each with its outcome if that is known.
    pub fn unfinished(&self) -> impl Iterator<Item = (TransactionId, Option<Outcome>)> {
        let records = self.records.iter().filter(|(_, it)| !it.is_finished);
        records.map(|(id, record)| (*id, record.outcome))
    }

    /// Handles a notice.
    ///
    /// # Errors
    /// The log fails, or lacks a record that it must have.
    pub fn handle(
        &mut self,
        (id, notice): (TransactionId, Notice),
        log: &mut dyn Log,
    ) -> Result<Option<Step>> {
        match (notice, self.records.get_mut(&id)) {
            (Notice::Prepare(participants, payload), None) => {
                let record = Record {
                    participants,
                    payload: payload.clone(),
                    outcome: None,
                    is_finished: false,
                };
                log.store(id, Some(&record))?;
                self.records.insert(id, record);
                return Ok(Some(Step::Prepare { id, payload }));
            }
            (Notice::Decided(outcome), Some(record)) if !record.is_finished => {
                let outcome = *record.outcome.get_or_insert(outcome);
                log.store(id, Some(record))?;
                let payload = record.payload.clone();
                return Ok(Some(Step::Decided {
                    id,
                    outcome,
                    payload,
                }));
            }
            // An answer would abort a transaction that this participant may have committed.
            (Notice::Inquire, None) if log.may_have_lost(id)? => {}
            (Notice::Decided(_), _) | (Notice::Inquire, None) => {
                self.requests.push_back((id, Request::Finish))
            }
            (Notice::Verify, None) => {
                let reason = format!("because it lacks {id}; use this participant's original log");
                return Err(GroupError::Log(reason));
            }
            (Notice::Forget, Some(_)) => {
                log.store(id, None)?;
                self.records.remove(&id);
            }
            (Notice::Prepare(..) | Notice::Inquire | Notice::Verify, Some(_))
            | (Notice::Forget, None) => {}
        }
        Ok(None)
    }

    /// Queues a vote.
    ///
    /// # Errors
    /// A yes vote needs a logged transaction.
    pub fn vote(&mut self, id: TransactionId, is_yes: bool) -> Result<()> {
        let reason = "the transaction is not prepared; vote yes only after its Prepare step";
        require(!is_yes || self.records.contains_key(&id), reason)?;
        self.requests.push_back((id, Request::Vote(is_yes)));
        Ok(())
    }

    /// Records that the program has applied the outcome. Does nothing for an unknown transaction.
    ///
    /// # Errors
    /// The transaction is undecided, or the log fails.
    pub fn finish(&mut self, id: TransactionId, log: &mut dyn Log) -> Result<()> {
        if let Some(record) = self.records.get_mut(&id).filter(|it| !it.is_finished) {
            let reason = "the transaction is undecided; finish it after its Decided step";
            require(record.outcome.is_some(), reason)?;
            (record.is_finished, record.payload) = (true, Vec::new());
            log.store(id, Some(record))?;
            self.requests.push_back((id, Request::Finish));
        }
        Ok(())
    }
}
