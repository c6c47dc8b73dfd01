// SPDX-License-Identifier: MIT OR Apache-2.0
//! A reusable barrier: a round ends when `size` members have arrived.
//!
//! A failure withdraws all arrivals, and breaks the current or next wait of every other member. So
//! a member that arrives just after the failure does not wait for ever.
//! A member that leaves only withdraws its own arrival.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::mem::take;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::GroupError;
use crate::MEMBER_LIMIT;
use crate::Member;
use crate::Result;
use crate::Service;
use crate::error::require;
use crate::protocol::Kind;

/// The only request. One notice follows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrive;

/// The end of a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// The round of this number is complete.
    Passed(u64),
    /// This member has failed.
    Broken(Member),
}

/// A barrier. The terms of a join are its size.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Barrier {
    size: u32,
    rounds: u64,
    arrived: BTreeSet<Member>,
    /// Members that have yet to learn of a failure, each with the failed member.
    unaware: BTreeMap<Member, Member>,
}

impl Service for Barrier {
    const KIND: Kind = Kind::Barrier;
    type Terms = u32;
    type Request = Arrive;
    type Notice = Notice;

    fn join(&mut self, size: u32, cx: &mut Context<'_>) -> Result<()> {
        let is_valid = (1..=MEMBER_LIMIT).contains(&(size as usize));
        require(is_valid, "the barrier's size is invalid; use 1 to 1024")?;
        if cx.members.len() > 1 && size != self.size {
            return Err(GroupError::SizeMismatch(self.size));
        }
        self.size = size;
        Ok(())
    }

    fn apply(&mut self, Arrive: Arrive, cx: &mut Context<'_>) -> Result<u64> {
        if let Some(failed) = self.unaware.remove(&cx.from) {
            cx.notify([cx.from], &Notice::Broken(failed));
            return Ok(0);
        }
        self.arrived.insert(cx.from);
        if self.arrived.len() == self.size as usize {
            self.rounds = self.rounds.wrapping_add(1);
            cx.notify(take(&mut self.arrived), &Notice::Passed(self.rounds));
        }
        Ok(0)
    }

    fn depart(&mut self, how: Departure, cx: &mut Context<'_>) {
        self.arrived.remove(&cx.from);
        self.unaware.remove(&cx.from);
        if how == Departure::Failed {
            for member in cx.members.difference(&self.arrived) {
                self.unaware.entry(*member).or_insert(cx.from);
            }
            cx.notify(take(&mut self.arrived), &Notice::Broken(cx.from));
        }
    }
}
