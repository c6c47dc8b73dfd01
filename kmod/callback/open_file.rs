// SPDX-License-Identifier: GPL-2.0-only
//! An open file of a program, as far as locks know it: the results it has not read yet, and which
//! locks go with it.
//!
//! It knows neither the device it was opened by nor its lockspace; `device/` wraps it. Locks:
//! `owned` nests inside a shard's mutex; nothing is taken under it.

use kernel::{
    new_spinlock,
    prelude::*,
    rbtree::{
        RBTree,
        RBTreeNodeReservation, //
    },
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        poll::PollCondVar,
        Arc,
        SpinLock, //
    }, //
};

use super::quota::Quota;
use super::ResultQueue;
use crate::ffi::task;
use crate::lockcore::members::NodeId;
use crate::uapi::waits::Program;

/// The id of the next file that is opened.
static NEXT_ID: Atomic<u64> = Atomic::new(1);

/// A program's open device of a lockspace, with its locks and unread results.
#[pin_data]
pub(crate) struct OpenFile {
    id: u64,
    /// The process that opened the file.
    process: u32,
    quota: Option<Arc<Quota>>,
    /// The id of a peer that a direct request found congested, or 0.
    congested: Atomic<u32>,
    #[pin]
    results: ResultQueue,
    /// None when the file is closed. Its end waits for a grace period, which locks that outlive the
    /// file must not: the last of them may go while messages wait behind it.
    #[pin]
    changed: SpinLock<Option<Arc<PollCondVar>>>,
    #[pin]
    owned: SpinLock<Owned>,
}

struct Owned {
    /// Ids of the locks of this file.
    ids: RBTree<u32, ()>,
    /// The memory of a forgotten lock, kept for the next one.
    spare: Option<Note>,
}

/// Memory to note one more lock of a file.
pub(crate) struct Note(RBTreeNodeReservation<u32, ()>);

impl OpenFile {
    /// A file without locks. `changed` is notified when something can be read, and when the
    /// lockspace is gone.
    pub(crate) fn new(changed: Arc<PollCondVar>, quota: Option<Arc<Quota>>) -> Result<Arc<Self>> {
        Arc::pin_init(
            pin_init!(Self {
                id: NEXT_ID.fetch_add(1, ordering::Relaxed),
                process: task::process(),
                quota,
                congested: Atomic::new(0),
                results <- ResultQueue::new(),
                changed <- new_spinlock!(Some(changed), "dlm_file"),
                owned <- new_spinlock!(Owned { ids: RBTree::new(), spare: None }, "dlm_owned"),
            }),
            GFP_KERNEL_ACCOUNT,
        )
    }

    /// Identifies the owner of this file's locks with the transaction id `xid`.
    pub(crate) fn program(&self, xid: u64) -> Program {
        Program {
            file: self.id,
            xid,
            process: self.process,
        }
    }

    /// The account of the user that opened the file; root has none.
    pub(crate) fn quota(&self) -> Option<&Arc<Quota>> {
        self.quota.as_ref()
    }

    /// Whether the calling process opened the file.
    pub(crate) fn is_opened_by_caller(&self) -> bool {
        self.process == task::process()
    }

    /// The peer whose queue must shrink before the next direct request.
    pub(crate) fn congested(&self) -> Option<NodeId> {
        let id = self.congested.load(ordering::Relaxed);
        (id != 0).then_some(NodeId(id))
    }

    /// See [`OpenFile::congested`].
    pub(crate) fn set_congested(&self, peer: Option<NodeId>) {
        self.congested
            .store(peer.map_or(0, |peer| peer.0), ordering::Relaxed);
    }

    /// The results that wait to be read.
    pub(crate) fn results(&self) -> &ResultQueue {
        &self.results
    }

    /// Something can be read now.
    pub(crate) fn wake(&self) {
        if let Some(changed) = &*self.changed.lock() {
            changed.notify_all();
        }
    }

    /// The file is closed: nobody reads it any more.
    pub(crate) fn close(&self) {
        let changed = self.changed.lock().take();
        drop(changed);
    }

    /// The lockspace is gone, which whoever reads is told.
    pub(crate) fn wake_for_the_end(&self) {
        self.results.let_waiters_settle();
        self.wake();
    }

    /// Call before a lock is requested, without its shard's mutex.
    pub(crate) fn new_note(&self) -> Result<Note> {
        let spare = self.owned.lock().spare.take();
        spare.map_or_else(
            || RBTreeNodeReservation::new(GFP_KERNEL_ACCOUNT).map(Note),
            Ok,
        )
    }

    /// Notes a lock of this file; under the mutex of the lock's shard.
    pub(crate) fn note(&self, lkid: u32, memory: Note) {
        // A replaced or unused node is dropped after the lock is released.
        let old = self.owned.lock().ids.insert(memory.0.into_node(lkid, ()));
        drop(old);
    }

    /// Forgets a lock that is gone; under the mutex of the lock's shard.
    pub(crate) fn forget(&self, lkid: u32) {
        let mut owned = self.owned.lock();
        if let Some(node) = owned.ids.remove_node(&lkid) {
            owned.spare = Some(Note(node.into_reservation()));
        }
    }

    /// The lock of this file with the lowest id that is not below `lkid`.
    pub(crate) fn owned_from(&self, lkid: u32) -> Option<u32> {
        let owned = self.owned.lock();
        let cursor = owned.ids.cursor_lower_bound(&lkid)?;
        Some(*cursor.current().0)
    }
}
