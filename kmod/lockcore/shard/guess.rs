// SPDX-License-Identifier: GPL-2.0-only
//! Guesses: lookups of names that this node has not requested yet, for lock read-ahead.
//!
//! Node 1 opens a file, and must look up the master of the inode's first lock. It guesses the
//! second lock at the same time, so that the two round trips overlap.
//!
//! A guess is an NL request without an owner that is withdrawn from the start. It therefore follows
//! the rules of any withdrawn request, also through a recovery, and leaves an idle resource whose
//! master is known.
//!
//! In protocol 3.2, a directory node that is also the master takes a lookup as a request. In-tree
//! nodes therefore grant the NL lock, which blocks nobody and is unlocked at once. This module
//! recognizes a guess, and only names the master.

use super::{Effects, Gate, Refused, Shard};
use crate::lockcore::arena::{Key, LockIndex, ResourceIndex};
use crate::lockcore::counters::Guess;
use crate::lockcore::flags::{Asts, EXPEDITE};
use crate::lockcore::lkb::state::{GUESS, OVERLAP_UNLOCK};
use crate::lockcore::lkb::{Lkb, Waiting};
use crate::lockcore::mode::Mode;
use crate::lockcore::name::HashedName;
use crate::lockcore::peer::Backlog;
use crate::lockcore::region::Place;
use crate::lockcore::rsb::Origin;
use crate::lockcore::wire::message::{Message, MessageKind};

/// The maximum number of unused guesses in a lockspace. So many take about 35 MB.
const GUESSES_MAX: u64 = 1 << 18;

/// Whether a lookup is a guess. Every real request has a completion callback.
pub(super) fn is_guess(lookup: &Message<'_>) -> bool {
    lookup.asts == Asts::NONE && lookup.exflags == EXPEDITE
}

impl<O> Shard<O> {
    /// Guesses an inode's second lock if the request `i` is for its first lock, `name`, and has
    /// sent a lookup. A file system asks for the second lock as soon as it has the first.
    pub(super) fn guess_second_lock<F: Effects<Owner = O>>(
        &mut self,
        i: LockIndex,
        name: HashedName<'_>,
        fx: &mut F,
    ) {
        if !self.claims.is_enabled() {
            return;
        }
        let lock = self.locks.find(i);
        let has_sent_lookup = lock.is_some_and(|lock| lock.waiting == Waiting::Lookup);
        if !has_sent_lookup {
            return;
        }
        let second = Place::of(name.as_bytes()).and_then(Place::second);
        let Some(second_name) = second.and_then(Place::name) else {
            return;
        };
        // After a refusal, the request for the second lock sends its own lookup.
        let _ = self.guess((&second_name).into(), fx);
    }

    /// Looks up the master of a name, unless a request would need no lookup. A refusal changes
    /// nothing.
    pub fn guess<F: Effects<Owner = O>>(
        &mut self,
        name: HashedName<'_>,
        fx: &mut F,
    ) -> Result<(), Refused> {
        let is_running = self.gate == Gate::Open && self.quorate;
        if !is_running || !self.members.has_directory() {
            return Err(Refused::Blocked);
        }
        let directory = self.members.directory_node(name.hash());
        if directory == self.own() {
            return Ok(());
        }
        let has_resource = !self.find(name.hash(), name.as_bytes()).is_none();
        if has_resource || self.claims.contains(name.as_bytes()) {
            return Ok(());
        }
        let limit = GUESSES_MAX >> self.config.shard_bits;
        let is_full = self.counters.unused_guesses() >= limit;
        if is_full || fx.backlog(directory) != Backlog::Short {
            return Err(Refused::Busy);
        }
        let i = self.locks.reserve()?;
        let r = self.create(name)?;
        let lock = Lkb {
            resource: r,
            peer: directory,
            flags: EXPEDITE,
            requested: Some(Mode::Nl),
            state: GUESS | OVERLAP_UNLOCK,
            waiting: Waiting::Lookup,
            ..Lkb::default()
        };
        self.locks.put(i, lock);
        self.join(r);
        let rsb = self.resource_mut(r);
        // A request for the name now waits for this lookup, and sends none of its own.
        rsb.first = i;
        rsb.origin = Origin::Guess;
        self.counters.count_guess(Guess::Sent);
        self.send(i, MessageKind::Lookup, directory, fx);
        Ok(())
    }

    /// If `r` is an unused guess, counts its outcome.
    #[inline]
    pub(super) fn settle_guess(&mut self, r: ResourceIndex, outcome: Guess) {
        let origin = core::mem::take(&mut self.resource_mut(r).origin);
        if origin == Origin::Guess {
            self.counters.count_guess(outcome);
        }
    }
}
