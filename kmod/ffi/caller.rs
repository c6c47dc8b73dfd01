// SPDX-License-Identifier: GPL-2.0-only
//! Callbacks of kernel users (`include/linux/dlm.h`): what `dlm_lock()` and `dlm_new_lockspace()`
//! leave with the module.
//!
//! The rule behind every pointer kept here is the one of the C header: the status block, the value
//! block and the callback arguments of an accepted operation belong to the lock manager until the
//! completion of that operation was called, and blocking callbacks may come until the lock is gone.

use core::ffi::{
    c_int,
    c_void, //
};

use crate::uapi::lock::{
    Lksb,
    Slot, //
};

/// Completion callback of C.
pub(crate) type Ast = unsafe extern "C" fn(*mut c_void);
/// Blocking callback of C.
pub(crate) type Bast = unsafe extern "C" fn(*mut c_void, c_int);

/// The arguments of a kernel caller's last accepted operation on a lock.
///
/// # Invariants
///
/// While an operation on the lock is in progress, `lksb` is valid for writes, and `lvb` is null or
/// valid for reads and writes of the lockspace's LVB length. `ast` and `bast` are safe to call with
/// `astarg` until the lock's final completion or the lockspace's last release.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    ast: Ast,
    bast: Option<Bast>,
    astarg: *mut c_void,
    lksb: *mut Lksb,
    lvb: *mut u8,
}

// SAFETY: by the rule of the C header the pointers are not bound to the calling task.
unsafe impl Send for Caller {}
// SAFETY: nothing behind the pointers is touched through a shared reference but as the rule says.
unsafe impl Sync for Caller {}

impl Caller {
    /// From the arguments of an operation.
    ///
    /// # Safety
    ///
    /// If the operation is accepted:
    ///
    /// - `lksb` must be valid for writes, and `lvb` must be null or valid for reads and writes of
    ///   the lockspace's LVB length. Both must stay valid, and the caller must not write to them,
    ///   until the operation completes. The same applies during a later unlock or cancel, which
    ///   reuses them.
    /// - `ast` and `bast` must be safe to call with `astarg`, from any task, until the lock's final
    ///   completion or the lockspace's last release.
    pub(crate) unsafe fn new(
        lksb: *mut Lksb,
        lvb: *mut u8,
        ast: Ast,
        bast: Option<Bast>,
        astarg: *mut c_void,
    ) -> Self {
        // INVARIANT: by the rule of this function.
        Self {
            ast,
            bast,
            astarg,
            lksb,
            lvb,
        }
    }

    /// Takes another callback argument, as an unlock gives it.
    pub(crate) fn set_astarg(&mut self, astarg: *mut c_void) {
        // INVARIANT: by the rule of the C header for `dlm_unlock()`.
        self.astarg = astarg;
    }

    /// Whether blocking callbacks are wanted.
    pub(crate) fn wants_blocking(&self) -> bool {
        self.bast.is_some()
    }

    /// Stores the id of a new lock.
    pub(crate) fn store_lkid(&self, lkid: u32) {
        // SAFETY: by the invariants; callers of this make sure that nothing is completed yet.
        unsafe { (*self.lksb).sb_lkid = lkid };
    }

    /// Copies the value block out to the caller.
    pub(crate) fn store_lvb(&self, bytes: &[u8]) {
        if self.lvb.is_null() {
            return;
        }
        // SAFETY: by the invariants, and all value blocks of a lockspace have the same length.
        unsafe { core::ptr::copy_nonoverlapping(bytes.as_ptr(), self.lvb, bytes.len()) };
    }

    /// The caller's value block, if it has one.
    pub(crate) fn lvb(&self, len: usize) -> Option<&[u8]> {
        if self.lvb.is_null() {
            return None;
        }
        // SAFETY: by the invariants; the caller does not write to it meanwhile.
        Some(unsafe { core::slice::from_raw_parts(self.lvb, len) })
    }

    /// Stores the status and calls the completion.
    pub(crate) fn complete(&self, status: i32, sb_flags: u8) {
        // SAFETY: by the invariants: this is the completion that gives the block back.
        unsafe {
            (*self.lksb).sb_status = status;
            (*self.lksb).sb_flags = sb_flags;
        }
        // SAFETY: by the invariants. The callback may free `lksb`: it is not used below.
        unsafe { (self.ast)(self.astarg) };
    }

    /// Tells that somebody needs `mode`.
    pub(crate) fn blocking(&self, mode: c_int) {
        if let Some(bast) = self.bast {
            // SAFETY: by the invariants.
            unsafe { bast(self.astarg, mode) };
        }
    }
}

/// The recovery callbacks of a file system: `struct dlm_lockspace_ops`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct LockspaceOps {
    recover_prep: Option<unsafe extern "C" fn(*mut c_void)>,
    recover_slot: Option<unsafe extern "C" fn(*mut c_void, *mut Slot)>,
    recover_done: Option<unsafe extern "C" fn(*mut c_void, *mut Slot, c_int, c_int, u32)>,
}

const _: () = assert!(size_of::<LockspaceOps>() == 24);

/// The recovery callbacks of a lockspace's creator.
///
/// # Invariants
///
/// The functions in `table` are safe to call with `arg` until the last kernel user has released the
/// lockspace.
pub(crate) struct Ops {
    table: LockspaceOps,
    arg: *mut c_void,
}

// SAFETY: by the rule of the C header the functions may be called from any task.
unsafe impl Send for Ops {}
// SAFETY: as for `Send`.
unsafe impl Sync for Ops {}

impl Ops {
    /// From the arguments of a creation.
    ///
    /// # Safety
    ///
    /// Each function in `table` must be safe to call with `arg`, from any task, until the creation
    /// has failed or the last `dlm_release_lockspace()` has returned. The functions must not keep
    /// the slot pointers that they receive.
    pub(crate) unsafe fn new(table: LockspaceOps, arg: *mut c_void) -> Self {
        // INVARIANT: by the rule of this function.
        Self { table, arg }
    }

    /// Locking has stopped.
    pub(crate) fn recover_prep(&self) {
        if let Some(f) = self.table.recover_prep {
            // SAFETY: by the invariants.
            unsafe { f(self.arg) };
        }
    }

    /// Tells the user that the member with this slot has failed.
    pub(crate) fn recover_slot(&self, mut slot: Slot) {
        if let Some(f) = self.table.recover_slot {
            // SAFETY: by the invariants; `slot` lives for the call, which keeps no pointer to it.
            unsafe { f(self.arg, &mut slot) };
        }
    }

    /// Locking goes on with these members.
    pub(crate) fn recover_done(&self, slots: &mut [Slot], own_slot: i32, generation: u32) {
        if let Some(f) = self.table.recover_done {
            let len = slots.len() as c_int;
            // SAFETY: by the invariants; `slots` lives for the call, which keeps no pointer to it.
            unsafe { f(self.arg, slots.as_mut_ptr(), len, own_slot, generation) };
        }
    }
}

/// Whether this kernel's file systems can release a lockspace with `DLM_RELEASE_RECOVER`.
pub(crate) const HAS_RELEASE_RECOVER: bool = cfg!(not(LACKS_RELEASE_RECOVER));
