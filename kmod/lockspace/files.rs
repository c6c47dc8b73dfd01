// SPDX-License-Identifier: GPL-2.0-only
//! The open files of programs: which there are, and what becomes of their locks when they are
//! closed.
//!
//! A file that is closed while a recovery is in the way, memory is short or a master is stalled,
//! still has locks. It stays here, and the recovery thread releases them when that is possible.

use kernel::{
    pr_warn_once,
    prelude::*,
    sync::Arc, //
};

use super::Lockspace;
use crate::callback::OpenFile;
use crate::ffi::time::cond_resched;
use crate::transport;
use crate::transport::Bulk;

/// The unlocks that are sent before waiting for their masters. Other requests queue behind them.
const BURST: usize = 32;

/// `closed` always has room for all that are open, so that closing never fails.
pub(super) struct Files {
    open: KVec<Arc<OpenFile>>,
    closed: KVec<Arc<OpenFile>>,
}

impl Files {
    /// No program has come.
    pub(super) const fn new() -> Self {
        Self {
            open: KVec::new(),
            closed: KVec::new(),
        }
    }
}

impl Lockspace {
    /// A program has opened the device.
    pub(crate) fn file_opened(&self, file: &Arc<OpenFile>) -> Result {
        let mut files = self.files.lock();
        if self.is_gone() {
            return Err(ENOENT);
        }
        let open = files.open.len() + 1;
        files.closed.reserve(open, GFP_KERNEL)?;
        files.open.push(file.clone(), GFP_KERNEL)?;
        Ok(())
    }

    /// A file is closed: its locks are given up, now or when it is possible.
    pub(crate) fn file_closed(&self, file: &Arc<OpenFile>) {
        file.results().close();
        // A process does not end up waiting for a recovery here.
        let rest = !self.drop_owned(file, false);
        let mut files = self.files.lock();
        let at = files.open.iter().position(|open| Arc::ptr_eq(open, file));
        let open = at.and_then(|at| files.open.remove(at).ok());
        let lost = match open {
            Some(open) if rest => files.closed.push_within_capacity(open).is_err(),
            Some(_) | None => false,
        };
        drop(files);
        if lost {
            // There is room for every open file. Without, the locks stay until the release.
            pr_warn_once!(
                "cannot release the locks of a closed device file; they remain until the lockspace \
                 is released\n"
            );
        }
        if rest {
            self.wake_recoverd();
        }
    }

    /// Gives up the locks of a file; none of their results is delivered. Returns whether all are
    /// given up: a recovery, a stalled master or a lack of memory may be in the way of some.
    pub(crate) fn drop_owned(&self, file: &OpenFile, even_persistent: bool) -> bool {
        let mut next = file.owned_from(0);
        let mut masters = [None; BURST];
        let mut sent = 0;

        while let Some(lkid) = next {
            // One that has to wait stays on the list; the others need not wait for it.
            masters[sent] = self.abandon(file, lkid, even_persistent).unwrap_or(None);
            sent += usize::from(masters[sent].is_some());
            if sent == BURST {
                sent = 0;
                for master in masters.into_iter().flatten() {
                    transport::pace(master, Bulk::Answered);
                }
            }
            next = lkid.checked_add(1).and_then(|after| file.owned_from(after));
            cond_resched();
        }
        file.owned_from(0).is_none()
    }

    /// Gives up what closed files could not. Returns whether nothing is left to give up.
    pub(super) fn drop_closed(&self) -> bool {
        // Other tasks only append, so the indices stay valid.
        let count = self.files.lock().closed.len();
        for index in (0..count).rev() {
            let file = self.files.lock().closed.get(index).cloned();
            // The remaining locks are on shared resources: an attempt is useless while locking is
            // stopped.
            if let Some(file) =
                file.filter(|file| self.gate.is_open() && self.drop_owned(file, false))
            {
                self.files
                    .lock()
                    .closed
                    .retain(|closed| !Arc::ptr_eq(closed, &file));
            }
        }
        self.files.lock().closed.is_empty()
    }

    /// Whether a program has the device open.
    pub(super) fn has_open_files(&self) -> bool {
        !self.files.lock().open.is_empty()
    }

    /// Forgets the closed files: their locks are gone.
    pub(super) fn forget_closed(&self) {
        let closed = core::mem::take(&mut self.files.lock().closed);
        drop(closed);
    }

    /// Wakes every program that waits for a result: the lockspace is gone.
    pub(super) fn wake_files(&self) {
        let files = self.files.lock();
        for file in files.open.iter() {
            file.wake_for_the_end();
        }
    }
}
