// SPDX-License-Identifier: GPL-2.0-only
//! Operations that must be asked for again: after a recovery, because who was asked is gone, and
//! after a reply that no operation can end with.
//!
//! A forced unlock that was noted meanwhile is done in place of the operation, and so is a cancel
//! of a new request, unless `owes_request`. The cancel of a conversion goes to the master, behind
//! it: a master that is gone may have taken the granted mode away, and only the new one has found
//! that out.

use super::{Effects, Shard, Status};
use crate::lockcore::arena::{Key, LockIndex, ResourceIndex};
use crate::lockcore::flags::FORCEUNLOCK;
use crate::lockcore::lkb::state::{OVERLAP_CANCEL, OVERLAP_UNLOCK, RESEND, RETRY};
use crate::lockcore::lkb::Waiting;

/// Pause before an operation is asked for again that a master could not deal with, ms.
const RETRY_MS: u64 = 100;

/// The same where the master is certain to know better soon, ms.
const RETRY_SOON_MS: u64 = 10;

impl<O> Shard<O> {
    /// Remembers to ask again.
    pub(super) fn retry_later(&mut self, i: LockIndex, soon: bool) {
        let pause_ms = if soon { RETRY_SOON_MS } else { RETRY_MS };
        let at = self.now_ms.saturating_add(pause_ms);
        self.lock_mut(i).set(RETRY, true);
        self.has_new_timeout = true;
        self.retry_at_ms = Some(self.retry_at_ms.map_or(at, |before| before.min(at)));
    }

    pub(super) fn retry_odd_replies<F: Effects<Owner = O>>(&mut self, fx: &mut F) {
        let mut walk = self.locks.walk();
        while let Some((i, lock)) = walk.next(&self.locks) {
            if lock.is(RETRY) && !lock.is(RESEND) {
                self.resubmit(i, fx);
            }
        }
    }

    /// Asks again for what a lock waits for, or does what was noted in its place.
    pub(super) fn resubmit<F: Effects<Owner = O>>(&mut self, i: LockIndex, fx: &mut F) {
        let lock = self.lock_mut(i);
        let waited = core::mem::take(&mut lock.waiting);
        let unlock = lock.is(OVERLAP_UNLOCK);
        let cancel = lock.is(OVERLAP_CANCEL);
        let (r, is_recovered) = (lock.resource, lock.is(RESEND));
        lock.set(RETRY | RESEND | OVERLAP_UNLOCK | OVERLAP_CANCEL, false);
        match waited {
            Waiting::None => {}
            Waiting::Lookup | Waiting::Request if is_recovered && self.owes_request(r) => {
                self.start_request(i, fx);
                if unlock {
                    self.force_unlock(i, fx);
                } else if cancel {
                    self.cancel(i, fx);
                }
            }
            Waiting::Cancel => self.cancel(i, fx),
            Waiting::Unlock => self.start_unlock(i, fx),
            Waiting::Lookup | Waiting::Request => self.resubmit_request(i, unlock, cancel, fx),
            Waiting::Convert if unlock => {
                let lock = self.lock_mut(i);
                lock.requested = None;
                lock.flags |= FORCEUNLOCK;
                self.start_unlock(i, fx);
            }
            Waiting::Convert => {
                self.start_convert(i, fx);
                if cancel {
                    self.cancel(i, fx);
                }
            }
        }
    }

    /// Whether this node keeps the directory record of a resource that another node masters. It
    /// ignores that master's `Remove` while a request is pending, because the request recreates the
    /// resource there. So the request must be sent even if it is withdrawn, or the record is stale.
    fn owes_request(&self, r: ResourceIndex) -> bool {
        let rsb = self.resource(r);
        rsb.directory == self.own() && rsb.master().is_some_and(|master| master != self.own())
    }

    fn resubmit_request<F: Effects<Owner = O>>(
        &mut self,
        i: LockIndex,
        unlock: bool,
        cancel: bool,
        fx: &mut F,
    ) {
        let r = self.lock(i).resource;
        if unlock || cancel {
            let how = if unlock {
                Status::Unlocked
            } else {
                Status::Cancelled
            };
            if self.resource(r).first == i {
                self.continue_lookups(r, fx);
            }
            return self.end(i, how, fx);
        }
        // The resource must outlive its lock.
        self.join(r);
        self.start_request(i, fx);
        if self.is_master(r) {
            self.continue_lookups(r, fx);
        }
        self.leave(r, LockIndex::NONE);
    }
}
