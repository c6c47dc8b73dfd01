// SPDX-License-Identifier: MIT OR Apache-2.0
//! Barriers.

use std::time::Duration;

use conclave_services::barrier;
use conclave_services::barrier::Notice;

use super::Address;
use super::GroupError;
use super::connection::Connection;
use crate::Error;
use crate::Result;
use crate::wait::Step;
use crate::wait::Wake;

/// A member of a reusable barrier.
#[derive(Debug)]
pub struct Barrier {
    pub(super) connection: Connection<barrier::Barrier>,
    has_arrived: bool,
}

impl Barrier {
    pub(crate) fn step(&mut self) -> Result<Step<u64>> {
        match self.wait(Some(Duration::ZERO)) {
            Err(Error::Timeout) => Ok(Step::Wait(Wake::Readable(self.connection.socket.clone()))),
            result => result.map(Step::Done),
        }
    }

    calls! {
        /// Joins a barrier that opens whenever `size` members are waiting.
        ///
        /// # Errors
        /// [`GroupError::SizeMismatch`] if its members have joined with another size.
        fn join, join_async(name: impl Into<Address>, size: u32) -> Self = |wait| {
            let connection = Connection::join(name.into(), size, wait).await?;
            Ok(Self { connection, has_arrived: false })
        }

        /// Arrives, and waits for the others. Returns the number of the round, from 1.
        ///
        /// After a timeout the arrival stands, and the next call resumes the wait. Drop the handle
        /// to withdraw it.
        ///
        /// # Errors
        /// [`GroupError::BarrierBroken`] if a member has failed since the previous wait ended.
        fn wait, wait_async(&mut self) -> u64 = |wait| {
            if !self.has_arrived {
                self.connection.submit(&barrier::Arrive, wait).await?;
                self.has_arrived = true;
            }
            let notice = self.connection.notice(wait).await?;
            self.has_arrived = false;
            match notice {
                Notice::Passed(round) => Ok(round),
                Notice::Broken(member) => Err(GroupError::BarrierBroken(member).into()),
            }
        }
    }
}
