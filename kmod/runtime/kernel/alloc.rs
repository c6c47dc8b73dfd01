// SPDX-License-Identifier: GPL-2.0-only
//! Fallible allocation (`include/linux/slab.h`).

mod boxed;
mod vec;

use core::ops::BitOr;
use core::ptr::NonNull;

pub use self::boxed::KBox;
pub use self::vec::{IntoIter, KVVec, KVec, OutOfRange, PushError, Vec};
use crate::bindings;

/// GFP flags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Flags(u32);

impl BitOr for Flags {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The GFP flags by their C names.
pub mod flags {
    use super::{bindings, Flags};

    /// The allocation may sleep and reclaim memory.
    pub const GFP_KERNEL: Flags = Flags(bindings::RT_GFP_KERNEL);
    /// The same, charged to the caller's memory cgroup.
    pub const GFP_KERNEL_ACCOUNT: Flags = Flags(bindings::RT_GFP_KERNEL_ACCOUNT);
    /// The allocation fails instead of sleeping.
    pub const GFP_NOWAIT: Flags = Flags(bindings::RT_GFP_NOWAIT);
    /// A failure is not logged.
    pub const __GFP_NOWARN: Flags = Flags(bindings::RT_GFP_NOWARN);
}

/// There is no memory, or the size is too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocError;

/// `kvmalloc()` warns about larger requests.
const SIZE_MAX: usize = i32::MAX as usize;

/// The alignment that `vmalloc()` guarantees on every architecture.
const ALIGN_MAX: usize = 4096;

/// Owned memory for values of `T`, which it does not drop. With `V` it may be from `vmalloc()`.
///
/// # Invariants
///
/// The pointer is an allocation of `kvmalloc()` if `V`, else of `kmalloc()`. It is aligned for `T`,
/// and has room for at least one.
pub(crate) struct Memory<T, const V: bool = false>(NonNull<T>);

impl<T, const V: bool> Memory<T, V> {
    /// Allocates room for `count` values.
    pub(crate) fn new(count: usize, flags: Flags) -> Result<Self, AllocError> {
        const { assert!(align_of::<T>() <= ALIGN_MAX) };
        let size = size_of::<T>().saturating_mul(count.max(1));
        if size > SIZE_MAX {
            return Err(AllocError);
        }
        let allocate = match V {
            true => bindings::rt_kvmalloc,
            false => bindings::rt_kmalloc,
        };
        // SAFETY: Both functions accept any size, and `Flags` holds valid flags.
        let address = unsafe { allocate(size.max(align_of::<T>()), flags.0) };
        // INVARIANT: kmalloc() aligns to the largest power of two that divides the size, and the
        // size is a non-zero multiple of the alignment.
        NonNull::new(address.cast()).map(Self).ok_or(AllocError)
    }

    /// Takes over an allocation.
    ///
    /// # Safety
    ///
    /// `address` must come from [`Memory::leak`] with the same `V`, and must have no other owner.
    pub(crate) unsafe fn adopt(address: NonNull<T>) -> Self {
        Self(address)
    }

    /// The address of the first value.
    pub(crate) fn as_ptr(&self) -> *mut T {
        self.0.as_ptr()
    }

    /// Passes ownership to the caller.
    pub(crate) fn leak(self) -> NonNull<T> {
        core::mem::ManuallyDrop::new(self).0
    }
}

impl<T, const V: bool> Drop for Memory<T, V> {
    fn drop(&mut self) {
        let free = if V { bindings::kvfree } else { bindings::kfree };
        // SAFETY: `self` owns the allocation, and `free` matches its allocator.
        unsafe { free(self.as_ptr().cast()) };
    }
}
