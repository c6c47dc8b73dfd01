// SPDX-License-Identifier: GPL-2.0-only
//! The locks of a user that releases the lockspace without unlocking them.

use super::{Completion, Effects, Refused, Shard, Status};
use crate::lockcore::flags::{StatusFlags, FORCEUNLOCK, IVVALBLK, SHARED_USER};
use crate::lockcore::lkb::state::{OVERLAP_UNLOCK, WANTS_BLOCKING};
use crate::lockcore::lkb::Waiting;

impl<O> Shard<O> {
    /// Detaches the selected owners from their locks. It sends nothing, so it also works while the
    /// shard is blocked.
    ///
    /// An unlock that is in flight completes first: GFS2 frees a glock only in that callback, and a
    /// failed mount does not wait for it.
    pub fn disown<F: Effects<Owner = O>>(&mut self, is_selected: impl Fn(&O) -> bool, fx: &mut F) {
        let mut walk = self.locks.walk();
        while let Some((i, _)) = walk.next(&self.locks) {
            let id = self.id_of(i);
            let lock = self.lock_mut(i);
            let Some(mut owner) = lock.owner.take_if(|owner| is_selected(owner)) else {
                continue;
            };
            lock.set(WANTS_BLOCKING, false);
            if lock.waiting == Waiting::Unlock || lock.is(OVERLAP_UNLOCK) {
                let done = Completion {
                    id,
                    status: Status::Unlocked,
                    sb_flags: StatusFlags::NONE,
                    mode: None,
                    lvb: None,
                };
                fx.complete(&mut owner, &done);
            }
            fx.release(owner);
        }
    }

    /// Unlocks the locks that [`Shard::disown`] has left. After a refusal, call it again.
    pub fn unlock_disowned<F: Effects<Owner = O>>(
        &mut self,
        now_ms: u64,
        fx: &mut F,
    ) -> Result<(), Refused> {
        self.advance(now_ms);
        if self.is_blocked() {
            return Err(Refused::Blocked);
        }
        let mut walk = self.locks.walk();
        while let Some((i, lock)) = walk.next(&self.locks) {
            if lock.owner.is_none() && !lock.is_master_copy() && !lock.is_orphan() {
                self.give_up(i, FORCEUNLOCK | IVVALBLK, None, |_| {}, fx)?;
            }
        }
        Ok(())
    }

    /// Whether a program of this node has a lock, or has left an orphan.
    pub fn has_program_locks(&self) -> bool {
        let mut walk = self.locks.walk();
        while let Some((_, lock)) = walk.next(&self.locks) {
            if lock.shared.has(SHARED_USER) && !lock.is_master_copy() {
                return true;
            }
        }
        false
    }
}
