// SPDX-License-Identifier: MIT OR Apache-2.0
//! Two-phase transactions.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use conclave_services::protocol::check_name;
use conclave_services::transaction;
use conclave_services::transaction::Coordinator;
use conclave_services::transaction::Request;

use super::Address;
use super::GroupError;
use super::Outcome;
use super::Step;
use super::TransactionId;
use super::connection::Connection;
use super::log::Directory;
use super::wait::Wait;
use crate::Error;
use crate::Result;

/// A participant in two-phase transactions, with a stable name and a durable log.
///
/// Call [`Self::receive`] regularly: it also answers the others' inquiries, and prunes the log. The
/// async calls write the log synchronously.
#[derive(Debug)]
pub struct Participant {
    name: String,
    pub(super) connection: Connection<Coordinator>,
    core: transaction::Participant,
    log: Directory,
}

impl Participant {
    /// The logged transactions that await [`Self::finish`]. Those without an outcome are in doubt.
    pub fn unfinished(&self) -> impl Iterator<Item = (TransactionId, Option<Outcome>)> {
        self.core.unfinished()
    }

    calls! {
        /// Joins a group as `name`, and asks for the outcome of each transaction in the log.
        ///
        /// `log` is a directory, which is created if its parent exists. A name must always use the
        /// same log.
        fn join, join_async(group: impl Into<Address>, name: &str, log: &Path) -> Self = |wait| {
            let (group, name): (Address, _) = (group.into(), name.to_owned());
            check_name(&group.name).and(check_name(&name))?;
            let (log, records) = Directory::open(log, &group.name, &name)?;
            let connection = Connection::join(group, name.clone(), wait).await?;
            log.claim()?;
            let core = transaction::Participant::new(records);
            let mut participant = Self { name, connection, core, log };
            participant.flush(wait).await?;
            Ok(participant)
        }

        /// Starts a transaction between this participant and `others`. Each gets a `Prepare` step.
        ///
        /// # Errors
        /// [`GroupError::Absent`] if one of them has not joined.
        fn begin, begin_async(&mut self, others: &[&str], payload: &[u8]) -> TransactionId
        = |wait| {
            let id = random_id()?;
            let names = others.iter().map(|&it| it.into()).chain([self.name.clone()]).collect();
            self.connection.call((id, Request::Begin(names, payload.to_vec())), wait).await?;
            Ok(id)
        }

        /// Waits for the next step, and logs it.
        fn receive, receive_async(&mut self) -> Step = |wait| {
            loop {
                self.flush(wait).await?;
                let notice = self.connection.notice(wait).await?;
                let step = self.core.handle(notice, &mut self.log);
                if let Some(step) = step.map_err(|error| self.connection.close(error))? {
                    break Ok(step);
                }
            }
        }

        /// Votes. A later no aborts the transaction if it is still undecided, as after a timeout.
        fn vote, vote_async(&mut self, id: TransactionId, is_yes: bool) -> () = |wait| {
            self.flush(wait).await?;
            self.core.vote(id, is_yes)?;
            self.flush(wait).await
        }

        /// Declares that the outcome is durably applied, so that the record can be pruned.
        fn finish, finish_async(&mut self, id: TransactionId) -> () = |wait| {
            self.connection.check()?;
            match self.core.finish(id, &mut self.log) {
                Ok(()) => self.flush(wait).await,
                Err(error @ GroupError::Log(_)) => Err(self.connection.close(error)),
                Err(error) => Err(error.into()),
            }
        }
    }

    /// Sends the core's requests. Only those of a join can be refused.
    async fn flush(&mut self, wait: Wait) -> Result<()> {
        self.connection.settle(wait).await?;
        while let Some(request) = self.core.next_request() {
            self.connection.call(request, wait).await?;
        }
        Ok(())
    }
}

fn random_id() -> Result<TransactionId> {
    let mut bytes = [0; 16];
    let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.map_err(Error::system("read /dev/urandom"))?;
    Ok(TransactionId(u128::from_le_bytes(bytes)))
}
