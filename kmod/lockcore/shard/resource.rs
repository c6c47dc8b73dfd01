// SPDX-License-Identifier: GPL-2.0-only
//! The lifecycle of a resource: made by the first lock, idle after the last one, freed after a
//! while.
//!
//! An idle resource is kept because its master is known: the next request for it costs no lookup. A
//! node that masters an idle one tells the directory node when it frees it. A remote master is only
//! a hint while nobody here has a lock on the resource, and on the directory node not even that:
//! there the record decides.

use super::Gate;
use super::{Effects, Shard};
use crate::lockcore::arena::{Key, LockIndex, ResourceIndex};
use crate::lockcore::counters::Guess;
use crate::lockcore::lvb::ValueBlock;
use crate::lockcore::name::{HashedName, StoredName};
use crate::lockcore::peer::Backlog;
use crate::lockcore::rsb::{state, Rsb};
use crate::platform::Result;

/// Resources freed per call: the rest a call later, so that no caller waits long for the shard.
const TOSS_BATCH: usize = 256;

/// The minimum pause between two batches, ms.
const TOSS_PAUSE_MS: u64 = 10;

/// Deadlines are rounded up to this fraction of the idle time. Removals then share packets, and the
/// timer's rate does not depend on the rate of unlocks.
const TOSS_STEPS: u32 = 100;

impl<O> Shard<O> {
    /// The resource of this name, or none.
    pub(super) fn find(&self, hash: u32, name: &[u8]) -> ResourceIndex {
        self.names.find(&self.resources, hash, name)
    }

    /// Makes sure that a value block can be written at any later time.
    pub(super) fn reserve_lvb(&mut self, r: ResourceIndex) -> Result {
        let len = usize::from(self.config.lvb_len);
        let rsb = self.resources.get_mut(r);
        if rsb.lvb.room() < len {
            rsb.lvb = ValueBlock::with_room(len)?;
        }
        Ok(())
    }

    /// A new resource without locks. Its master is not known, unless there is no directory. The
    /// caller puts a lock on it.
    pub(super) fn create(&mut self, name: HashedName<'_>) -> Result<ResourceIndex> {
        let stored = StoredName::new(name.as_bytes())?;
        let r = self.resources.reserve()?;
        let directory = self.members.directory_node(name.hash());
        let mut rsb = Rsb {
            name: stored,
            hash: name.hash(),
            directory,
            ..Rsb::default()
        };
        if !self.members.has_directory() {
            rsb.set_master(Some(directory));
        }
        self.resources.put(r, rsb);
        self.names.add(&mut self.resources, r);
        Ok(r)
    }

    /// A lock of this node is about to be put on `r`, which may be idle.
    pub(super) fn wake_for_own(&mut self, r: ResourceIndex) {
        self.settle_guess(r, Guess::Hit);
        if !self.wake(r) {
            return;
        }
        let own = self.own();
        let rsb = self.resources.get_mut(r);
        if rsb.master() == Some(own) || !self.members.has_directory() {
            return;
        }
        if rsb.directory == own {
            rsb.set_master(None);
        } else {
            rsb.set(state::MASTER_UNCERTAIN, rsb.master().is_some());
        }
    }

    /// Takes `r` off the idle list. Returns whether it was there.
    pub(super) fn wake(&mut self, r: ResourceIndex) -> bool {
        let rsb = self.resources.get_mut(r);
        if !rsb.is(state::IDLE) {
            return false;
        }
        rsb.end_idle();
        rsb.first = LockIndex::NONE;
        self.idle.remove(&mut self.resources, r);
        true
    }

    /// Counts a lock in.
    pub(super) fn join(&mut self, r: ResourceIndex) {
        let rsb = self.resources.get_mut(r);
        rsb.locks = rsb.locks.saturating_add(1);
    }

    /// Counts a lock of another node in.
    pub(super) fn join_copy(&mut self, r: ResourceIndex) {
        self.join(r);
        self.resource_mut(r).add_copy();
    }

    /// Counts the lock `i` out.
    pub(super) fn leave(&mut self, r: ResourceIndex, i: LockIndex) {
        let rsb = self.resources.get_mut(r);
        if rsb.first == i {
            rsb.first = LockIndex::NONE;
        }
        rsb.locks = rsb.locks.saturating_sub(1);
        if rsb.locks == 0 {
            self.retire(r);
        }
    }

    /// The last lock is gone.
    pub(super) fn retire(&mut self, r: ResourceIndex) {
        let own = self.own();
        let now_ms = self.now_ms as u32;
        let rsb = self.resources.get_mut(r);
        let lost_master = rsb.state.has_any(state::MASTER_GONE | state::NEW_MASTER);
        let keep = match rsb.master() {
            Some(master) if master == own => true,
            Some(_) => rsb.directory != own && !lost_master,
            None => false,
        };
        if !keep {
            return self.free(r);
        }
        rsb.lvb = ValueBlock::NONE;
        rsb.first = LockIndex::NONE;
        rsb.begin_idle(now_ms);
        self.has_new_timeout |= self.idle.is_empty();
        self.idle.push_back(&mut self.resources, r);
    }

    /// Forgets a resource without locks that is not in the idle list.
    pub(super) fn free(&mut self, r: ResourceIndex) {
        self.settle_guess(r, Guess::Expired);
        self.names.remove(&mut self.resources, r);
        self.resources.take(r);
    }

    /// Forgets an idle resource.
    pub(super) fn free_idle(&mut self, r: ResourceIndex) {
        self.idle.remove(&mut self.resources, r);
        self.free(r);
    }

    /// Forgets all idle resources without telling anybody.
    pub(super) fn drop_idle(&mut self) {
        while !self.idle.is_empty() {
            self.free_idle(self.idle.first());
        }
    }

    /// When the idle resource that was idle first is due.
    pub(super) fn next_toss_ms(&self) -> Option<u64> {
        let first = self.idle.first();
        if first.is_none() {
            return None;
        }
        let idle_ms = (self.now_ms as u32).wrapping_sub(self.resource(first).idle_since_ms());
        let since_ms = self.now_ms.saturating_sub(idle_ms.into());
        let due_ms = since_ms.saturating_add(self.config.toss_ms.into());
        let step_ms = u64::from(self.config.toss_ms / TOSS_STEPS);
        let due_ms = due_ms.checked_next_multiple_of(step_ms).unwrap_or(due_ms);
        Some(due_ms.max(self.tossed_ms.saturating_add(TOSS_PAUSE_MS)))
    }

    /// Frees idle resources that are due.
    pub(super) fn toss_idle<F: Effects<Owner = O>>(&mut self, fx: &mut F) {
        self.tossed_ms = self.now_ms;
        // Saved requests were sent to this node as the master. They would be refused, and their
        // directory records would stay.
        if self.gate != Gate::Open {
            return;
        }
        for _resource in 0..TOSS_BATCH {
            let r = self.idle.first();
            if r.is_none() {
                return;
            }
            let rsb = self.resource(r);
            let idle_ms = (self.now_ms as u32).wrapping_sub(rsb.idle_since_ms());
            if idle_ms < self.config.toss_ms {
                return;
            }
            let (directory, own) = (rsb.directory, self.own());
            match rsb.master().filter(|_| directory != own) {
                Some(master) if master == own => {
                    if fx.backlog(directory) == Backlog::Stuck {
                        return;
                    }
                    self.send_remove(directory, r, fx);
                }
                // A LOOKUP to the master is as good as a request.
                Some(master) if master != directory => self.hints.note(rsb.hash, master),
                Some(_) | None => {}
            }
            self.free_idle(r);
        }
    }

    /// How many resources are idle.
    pub fn idle_count(&self) -> usize {
        self.idle.iter(&self.resources).count()
    }
}
