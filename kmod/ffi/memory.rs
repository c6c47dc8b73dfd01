// SPDX-License-Identifier: GPL-2.0-only
//! Memory for locks (`include/linux/sched/mm.h`): who may wait for it, where, and for what.
//!
//! File systems wait for locks while they write memory back, and md does while it resyncs. An
//! allocation made for a lock must therefore not wait for either of them ([`NoReclaim`]). The
//! holder of a shard's or a peer's mutex must not wait for memory either: if an allocation fails
//! there, the operation is refused, and its caller waits outside ([`wait_for_some`]). Work that can
//! no longer be refused may use the kernel's reserves for reclaim ([`Reserves`]).

use core::marker::PhantomData;

use kernel::{
    alloc::{
        flags::__GFP_NOWARN,
        KVVec, //
    },
    prelude::*, //
};

use super::{
    own,
    time, //
};

/// How often an operation that may fail waits for memory before it fails for want of it.
pub(crate) const MEMORY_TRIES: u32 = 100;

/// Memory that is got and given back so that who must not wait finds some: more than the largest
/// single piece that a lock needs while tables are small.
const SOME: usize = 64 << 10;

/// The pause before a retry, which lets kswapd and the tasks that free memory run.
const RETRY_MS: u32 = 1;

/// Pause when even waiting does not bring it.
const PAUSE_MS: u32 = 10;

/// While it lives, allocations of the calling task start neither I/O nor file system work.
///
/// Take it before the first lock that such an allocation happens under. May be nested.
///
/// # Invariants
///
/// `before` is what `memalloc_noio_save()` returned to this task.
pub(crate) struct NoReclaim {
    before: u32,
    /// The scope belongs to the task: not `Send`.
    task: PhantomData<*mut ()>,
}

impl NoReclaim {
    /// Begins the scope for the calling task; it ends when the value is dropped.
    #[must_use]
    pub(crate) fn enter() -> Self {
        // SAFETY: changes a flag of the calling task only.
        let before = unsafe { own::own_memalloc_noio_save() };
        Self {
            before,
            task: PhantomData,
        }
    }
}

impl Drop for NoReclaim {
    fn drop(&mut self) {
        // SAFETY: by the invariants, and scopes end in reverse order as values are dropped.
        unsafe { own::own_memalloc_noio_restore(self.before) };
    }
}

/// While it lives, allocations of the calling task wait for nothing, and may use what the kernel
/// keeps for tasks that free memory. For small things that were promised, and nothing else.
///
/// # Invariants
///
/// `before` is what `memalloc_noreclaim_save()` returned to this task.
pub(crate) struct Reserves {
    before: u32,
    /// The scope belongs to the task: not `Send`.
    task: PhantomData<*mut ()>,
}

impl Reserves {
    /// Begins the scope for the calling task; it ends when the value is dropped.
    #[must_use]
    pub(crate) fn enter() -> Self {
        // SAFETY: changes a flag of the calling task only.
        let before = unsafe { own::own_memalloc_noreclaim_save() };
        // INVARIANT: just returned.
        Self {
            before,
            task: PhantomData,
        }
    }
}

impl Drop for Reserves {
    fn drop(&mut self) {
        // SAFETY: by the invariants, and scopes end in reverse order as values are dropped.
        unsafe { own::own_memalloc_noreclaim_restore(self.before) };
    }
}

/// Waits until there is memory again for allocations that may not wait for it. To be called without
/// locks that anybody waits for; it starts no I/O.
pub(crate) fn wait_for_some() {
    let _memory = NoReclaim::enter();
    // The allocation reclaims, and is given back at once.
    let has_some = KVVec::<u8>::with_capacity(SOME, GFP_KERNEL | __GFP_NOWARN).is_ok();
    time::sleep_ms(if has_some { RETRY_MS } else { PAUSE_MS });
}

/// Does what needs memory and does not wait for it, until there is enough of it; [`ENOMEM`] if
/// there is none for long.
pub(crate) fn persist<T>(mut f: impl FnMut() -> Result<T>) -> Result<T> {
    for _try in 0..MEMORY_TRIES {
        match f() {
            Err(e) if e == ENOMEM => wait_for_some(),
            other => return other,
        }
    }
    f()
}

/// The same without a limit: any error but [`ENOMEM`] is returned.
pub(crate) fn insist<T>(mut f: impl FnMut() -> Result<T>) -> Result<T> {
    loop {
        match f() {
            Err(e) if e == ENOMEM => wait_for_some(),
            other => return other,
        }
    }
}

/// Does what nobody will ask for again, however long memory takes.
pub(crate) fn patiently<T>(f: impl Fn() -> Result<T>) -> T {
    loop {
        match f() {
            Ok(value) => return value,
            Err(_) => time::sleep_ms(PAUSE_MS),
        }
    }
}
