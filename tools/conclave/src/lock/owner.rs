// SPDX-License-Identifier: MIT OR Apache-2.0
//! The owners of locks, for deadlock detection. The DLM carries them as transaction ids.

use std::hash::BuildHasher;
use std::hash::RandomState;
use std::num::NonZeroU64;
use std::time::SystemTime;

/// The top 16 bits by which dlm_controld recognizes a thread.
const THREAD: u64 = 0xC0C1 << 48;
const THREAD_MASK: u64 = 0xFFFF << 48;

/// A thread, task or transaction that releases none of its locks while one of its requests waits.
///
/// Deadlock detection looks for cycles among owners, and an owner has no other effect. By default,
/// a lock belongs to the thread that last made a blocking call to request or convert it. After an
/// async or nonblocking call it has no owner, and is never part of a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Owner(NonZeroU64);

impl Owner {
    /// A new owner, which is random and so differs from all others in the cluster.
    #[must_use]
    pub fn unique() -> Self {
        // The keys are random, but a forked child inherits them.
        let random = RandomState::new().hash_one((std::process::id(), SystemTime::now()));
        Self(NonZeroU64::new(random >> 1).unwrap_or(NonZeroU64::MIN))
    }

    /// The calling thread. Its wait for one of its own locks does not count as a deadlock, because
    /// it may have passed that guard to another thread.
    #[must_use]
    pub fn current_thread() -> Self {
        Self::thread_of(std::process::id())
    }

    /// The owner with this nonzero number, which may come from another process or node. It is the
    /// `xid` of libdlm.
    #[must_use]
    pub const fn new(number: NonZeroU64) -> Self {
        Self(number)
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> NonZeroU64 {
        self.0
    }

    /// `pid` distinguishes a forked child from the thread that has forked.
    #[inline]
    pub(super) fn thread_of(pid: u32) -> Self {
        thread_local!(static RANDOM: u64 = Owner::unique().0.get());
        let number = (RANDOM.with(|it| *it) ^ u64::from(pid)) & !THREAD_MASK | THREAD;
        Self(NonZeroU64::new(number).unwrap_or(NonZeroU64::MIN))
    }
}
