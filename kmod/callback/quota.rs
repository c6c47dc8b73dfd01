// SPDX-License-Identifier: GPL-2.0-only
//! The limit on what an unprivileged user keeps in one lockspace, over all its open files.
//!
//! A lock counts once, until it is gone and its last result has been read. Room for further unread
//! results of that lock counts too.

use kernel::{
    prelude::*,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        Arc, //
    }, //
};

use crate::ffi::errno;
use crate::ffi::task::Program;
use crate::quiet::Quiet;

static REFUSALS: Quiet = Quiet::new();

/// The account of one user.
pub(crate) struct Quota {
    uid: u32,
    limit: u32,
    used: Atomic<i64>,
}

impl Quota {
    /// An empty account.
    pub(crate) fn new(uid: u32, limit: u32) -> Self {
        Self {
            uid,
            limit,
            used: Atomic::new(0),
        }
    }

    /// The user's id in the initial namespace.
    pub(crate) fn uid(&self) -> u32 {
        self.uid
    }

    /// Fails with `EDQUOT` if the account, together with `more`, has reached the limit.
    pub(crate) fn check(&self, more: u32) -> Result {
        if self.used.load(ordering::Relaxed) + i64::from(more) < i64::from(self.limit) {
            return Ok(());
        }
        if REFUSALS.may_say().is_some() {
            pr_warn!(
                "{}: user {} has reached the limit of {} locks, orphans and unread results in a \
                 lockspace; release some, or raise the module parameter user_locks\n",
                Program::calling(),
                self.uid,
                self.limit
            );
        }
        Err(errno::EDQUOT.into())
    }
}

/// The share of one lock in an account, which is returned when this value is dropped.
pub(super) struct Charge {
    quota: Arc<Quota>,
    amount: Atomic<i64>,
}

impl Charge {
    /// Charges a new lock.
    pub(super) fn new(quota: &Arc<Quota>) -> Self {
        quota.used.fetch_add(1, ordering::Relaxed);
        Self {
            quota: quota.clone(),
            amount: Atomic::new(1),
        }
    }

    /// Changes the share.
    pub(super) fn set(&self, amount: usize) {
        let before = self.amount.xchg(amount as i64, ordering::Relaxed);
        self.quota
            .used
            .fetch_add(amount as i64 - before, ordering::Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
