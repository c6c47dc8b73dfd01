// SPDX-License-Identifier: GPL-2.0-only
//! One value on the heap.

use core::fmt;
use core::mem::ManuallyDrop;
use core::ops::{Deref, DerefMut};
use core::pin::Pin;
use core::ptr::NonNull;

use super::{AllocError, Flags, Memory};
use crate::error::Result;
use crate::init::PinInit;

/// A box in `kmalloc()` memory.
///
/// # Invariants
///
/// The box owns the allocation, which is a leaked [`Memory`], and the valid `T` in it.
pub struct KBox<T>(NonNull<T>);

// SAFETY: The box owns its `T`, and any task may free the memory.
unsafe impl<T: Send> Send for KBox<T> {}
// SAFETY: A shared box gives only shared access to its `T`.
unsafe impl<T: Sync> Sync for KBox<T> {}

impl<T> KBox<T> {
    /// Moves `value` to the heap.
    pub fn new(value: T, flags: Flags) -> Result<Self, AllocError> {
        Ok(Self::fill(Memory::new(1, flags)?, value))
    }

    /// Moves `value` into memory that was allocated earlier.
    pub(crate) fn fill(memory: Memory<T>, value: T) -> Self {
        // SAFETY: A `Memory` has room for at least one `T`.
        unsafe { memory.as_ptr().write(value) };
        Self(memory.leak())
    }

    /// Initializes a value at its final address.
    pub fn pin_init(init: impl PinInit<T>, flags: Flags) -> Result<Pin<Self>> {
        let memory = Memory::<T>::new(1, flags)?;
        // SAFETY: The new allocation fits a `T`, and is pinned below.
        unsafe { init.write_to(memory.as_ptr()) }?;
        // SAFETY: A box neither moves its value in `Deref` nor frees it without dropping it.
        Ok(unsafe { Pin::new_unchecked(Self(memory.leak())) })
    }

    /// Moves the value out, and frees the memory.
    pub fn into_inner(this: Self) -> T {
        Self::split(this).1
    }

    /// Moves the value out, and keeps the memory.
    pub(crate) fn split(this: Self) -> (Memory<T>, T) {
        // SAFETY: The box owned the allocation, and is forgotten.
        let memory = unsafe { Memory::<T>::adopt(ManuallyDrop::new(this).0) };
        // SAFETY: The memory holds a valid `T`, which `Memory` does not drop.
        let value = unsafe { memory.as_ptr().read() };
        (memory, value)
    }

    /// Passes ownership to the caller.
    pub fn into_raw(this: Self) -> *mut T {
        ManuallyDrop::new(this).0.as_ptr()
    }

    /// Reverses [`KBox::into_raw`].
    ///
    /// # Safety
    ///
    /// `address` must come from `into_raw`, and must have no other user from now on.
    pub unsafe fn from_raw(address: *mut T) -> Self {
        // SAFETY: `into_raw` never returns null.
        Self(unsafe { NonNull::new_unchecked(address) })
    }
}

impl<T> Deref for KBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: The box owns a valid `T`.
        unsafe { self.0.as_ref() }
    }
}

impl<T> DerefMut for KBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: The box owns a valid `T`, and is borrowed exclusively.
        unsafe { self.0.as_mut() }
    }
}

impl<T> Drop for KBox<T> {
    fn drop(&mut self) {
        // SAFETY: The box owns the allocation, and is not used again.
        let memory = unsafe { Memory::<T>::adopt(self.0) };
        // SAFETY: The memory holds a valid `T`, which `Memory` does not drop.
        unsafe { memory.as_ptr().drop_in_place() };
    }
}

impl<T: fmt::Debug> fmt::Debug for KBox<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(out)
    }
}
