// SPDX-License-Identifier: GPL-2.0-only
//! Locks of files as the VFS hands them to a file system, and its own record of them
//! (`include/linux/filelock.h`, `fs/locks.c`).
//!
//! A [`FileLock`] is what a caller asks for, for the time of the call. lockd does not wait in the
//! call: it leaves a callback in the lock, and [`Deferred`] is what is kept until that is called.

use core::{
    ffi::c_int,
    marker::PhantomData,
    ptr::{
        self,
        NonNull, //
    }, //
};

use kernel::{
    bindings,
    error::to_result,
    fs::File,
    prelude::*,
    sync::aref::ARef, //
};

use super::own;

/// The value that a file system returns to a caller that left a callback.
pub(crate) const DEFERRED: c_int = 1;

/// The requester's `lm_grant`: takes the result, and returns nonzero if the requester has given up.
type Grant = unsafe extern "C" fn(*mut own::file_lock, c_int) -> c_int;

/// A lock that is in the way of another.
pub(crate) struct InTheWay {
    pub(crate) exclusive: bool,
    /// Negative for a process of another node.
    pub(crate) pid: i32,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

/// A request of the VFS.
///
/// # Invariants
///
/// Both pointers are valid and nobody else uses `lock` during `'a`.
pub(crate) struct FileLock<'a> {
    file: *mut bindings::file,
    lock: *mut own::file_lock,
    call: PhantomData<&'a mut ()>,
}

impl FileLock<'_> {
    /// From the arguments of a call.
    ///
    /// # Safety
    ///
    /// Unless one of the pointers is null:
    ///
    /// - `file` and `lock` must stay valid while the result exists, and nothing else may access
    ///   `lock`.
    /// - Any active `fdget_pos()` call on `file` must have taken its `f_pos_lock`.
    /// - If `lock` has an `lm_grant` callback, `lock` must also stay valid, and the callback safe
    ///   to call with it, for as long as a [`Deferred`] made from the result exists.
    pub(crate) unsafe fn new(
        file: *mut bindings::file,
        lock: *mut bindings::file_lock,
    ) -> Result<Self> {
        if file.is_null() || lock.is_null() {
            return Err(EINVAL);
        }
        // INVARIANT: by the rule of this function.
        Ok(Self {
            file,
            lock: lock.cast(),
            call: PhantomData,
        })
    }

    fn raw(&self) -> &own::file_lock {
        // SAFETY: by the invariants.
        unsafe { &*self.lock }
    }

    fn raw_mut(&mut self) -> &mut own::file_lock {
        // SAFETY: by the invariants.
        unsafe { &mut *self.lock }
    }

    fn has(&self, flag: u32) -> bool {
        self.raw().c.flc_flags & flag != 0
    }

    /// Whether the caller waits until it can have the lock.
    pub(crate) fn may_wait(&self) -> bool {
        self.has(own::OWN_FL_SLEEP)
    }

    /// Whether it belongs to an open file and not to a process (`F_OFD_SETLK`).
    pub(crate) fn is_of_open_file(&self) -> bool {
        self.has(own::OWN_FL_OFDLCK)
    }

    /// Whether this is the end of all locks of a file that is closed.
    pub(crate) fn is_close(&self) -> bool {
        self.has(own::OWN_FL_CLOSE)
    }

    /// Whether the lock excludes all others.
    pub(crate) fn is_exclusive(&self) -> bool {
        u32::from(self.raw().c.flc_type) == own::OWN_F_WRLCK
    }

    /// First and last byte.
    pub(crate) fn range(&self) -> (u64, u64) {
        (self.raw().fl_start as u64, self.raw().fl_end as u64)
    }

    /// Process that asks for the lock.
    pub(crate) fn pid(&self) -> u32 {
        self.raw().c.flc_pid as u32
    }

    /// The lock's owner, as a number that means nothing.
    pub(crate) fn owner(&self) -> u64 {
        self.raw().c.flc_owner.addr() as u64
    }

    /// Has the VFS note the lock as it is, with these flags beside its own.
    fn record(&mut self, more: u32) -> Result {
        let flags = self.raw().c.flc_flags;
        self.raw_mut().c.flc_flags = flags | more;
        // SAFETY: by the invariants; may sleep here.
        let result = to_result(unsafe { own::own_record_file_lock(self.file, self.lock) });
        self.raw_mut().c.flc_flags = flags;
        result
    }

    /// Has the VFS note a lock that the file system has given. Another task of this node that has
    /// given way may not have said so there yet: that is waited for.
    pub(crate) fn record_given(&mut self) -> Result {
        self.record(own::OWN_FL_SLEEP)
    }

    /// Has the VFS forget the range, whatever lock is asked for; `false` if it had none there.
    pub(crate) fn forget(&mut self) -> Result<bool> {
        let kind = core::mem::replace(&mut self.raw_mut().c.flc_type, own::OWN_F_UNLCK as u8);
        let result = self.record(own::OWN_FL_EXISTS);
        self.raw_mut().c.flc_type = kind;
        match result {
            Ok(()) => Ok(true),
            Err(e) if e == ENOENT => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// Tells the caller which lock is in the way of the one it asked about.
    pub(crate) fn tell(&mut self, found: Option<InTheWay>) {
        let Some(found) = found else {
            self.raw_mut().c.flc_type = own::OWN_F_UNLCK as u8;
            return;
        };
        // SAFETY: by the invariants; the VFS wants a lock that is like a new one.
        unsafe { own::locks_init_lock(self.lock) };
        let lock = self.raw_mut();
        lock.c.flc_type = if found.exclusive {
            own::OWN_F_WRLCK as u8
        } else {
            own::OWN_F_RDLCK as u8
        };
        lock.c.flc_flags = own::OWN_FL_POSIX;
        lock.c.flc_pid = found.pid;
        lock.fl_start = found.start as i64;
        lock.fl_end = found.end as i64;
    }

    fn grant(&self) -> Option<Grant> {
        let operations = self.raw().fl_lmops;
        if operations.is_null() {
            return None;
        }
        // SAFETY: a lock's table of operations is as valid as the lock.
        unsafe { (*operations).lm_grant }
    }

    /// Whether the caller left a callback instead of waiting.
    pub(crate) fn is_deferred(&self) -> bool {
        self.grant().is_some()
    }

    /// Saves the data needed to call the callback later.
    pub(crate) fn defer(&self) -> Result<Deferred> {
        let grant = self.grant().ok_or(EINVAL)?;
        // SAFETY: may sleep here.
        let copy = NonNull::new(unsafe { own::locks_alloc_lock() }).ok_or(ENOMEM)?;
        // SAFETY: the copy is new, and the lock is valid by the invariants.
        unsafe { own::locks_copy_lock(copy.as_ptr(), self.lock) };
        // SAFETY: by the invariants; the VFS calls file systems outside of fdget_pos regions that
        // could end before the call does.
        let file = unsafe { File::from_raw_file(self.file) };
        // INVARIANT: by the rule of the C header, who leaves `lm_grant` keeps the lock until it is
        // called.
        Ok(Deferred {
            copy,
            original: self.lock,
            file: file.into(),
            grant,
        })
    }
}

/// A request whose caller has gone on and wants to be called.
///
/// # Invariants
///
/// `copy` is from locks_alloc_lock(). `grant` may be called with `original`, once.
pub(crate) struct Deferred {
    copy: NonNull<own::file_lock>,
    original: *mut own::file_lock,
    file: ARef<File>,
    grant: Grant,
}

// SAFETY: nothing in it belongs to a task.
unsafe impl Send for Deferred {}
// SAFETY: nothing is changed through a shared reference.
unsafe impl Sync for Deferred {}

impl Deferred {
    /// Tells that the lock was refused.
    pub(crate) fn refuse(self, errno: c_int) {
        // SAFETY: by the invariants; `self` ends here. The answer is of no use: there is no lock.
        unsafe { (self.grant)(self.original, errno) };
    }

    /// Has the VFS note the lock and tells that it was given. `false` if nobody wants it any more:
    /// the VFS has forgotten it then, and the file system must.
    pub(crate) fn give(self) -> bool {
        // SAFETY: the copy is ours by the invariants, and nobody else knows it.
        let copy = unsafe { &mut *self.copy.as_ptr() };
        copy.c.flc_flags &= !own::OWN_FL_SLEEP;
        if self.note().is_err() {
            // The file system's own lock counts; this only costs the clean-up when the file is
            // closed, which lockd does by itself.
            pr_warn!("cannot record a POSIX lock for lockd in the VFS: out of memory\n");
        }
        // SAFETY: by the invariants; `self` ends here.
        let is_wanted = unsafe { (self.grant)(self.original, 0) } == 0;
        if !is_wanted {
            // SAFETY: as above.
            let copy = unsafe { &mut *self.copy.as_ptr() };
            copy.c.flc_type = own::OWN_F_UNLCK as u8;
            let _unlocked = self.note();
        }
        is_wanted
    }

    /// Has the VFS note the lock as the copy says it.
    fn note(&self) -> Result {
        // SAFETY: file and lock are valid, and no lock in the way is asked for.
        to_result(unsafe {
            own::posix_lock_file(self.file.as_ptr(), self.copy.as_ptr(), ptr::null_mut())
        })
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        // SAFETY: by the invariants; posix_lock_file() keeps copies of its own.
        unsafe { own::locks_free_lock(self.copy.as_ptr()) };
    }
}
