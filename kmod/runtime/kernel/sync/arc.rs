// SPDX-License-Identifier: GPL-2.0-only
//! Shared ownership, counted by the kernel's saturating `refcount_t` (`include/linux/refcount.h`).

use core::fmt;
use core::marker::PhantomData;
use core::mem::{offset_of, ManuallyDrop};
use core::ops::Deref;
use core::ptr::NonNull;

use crate::alloc::{AllocError, Flags, Memory};
use crate::bindings;
use crate::error::Result;
use crate::init::{from_fn, PinInit, Written};
use crate::types::Opaque;

#[repr(C)]
struct Counted<T> {
    /// The first field, so that a pointer to the struct is a pointer to it.
    count: Opaque<bindings::refcount_t>,
    value: T,
}

/// A counted reference to a pinned value.
///
/// # Invariants
///
/// The pointer is a leaked [`Memory`] with a valid value, and `self` owns one of its references.
pub struct Arc<T>(NonNull<Counted<T>>);

// SAFETY: The receiving task shares the `T`, and may be the one that drops it.
unsafe impl<T: Send + Sync> Send for Arc<T> {}
// SAFETY: A shared `Arc` can be cloned, so the bounds are those of `Send`.
unsafe impl<T: Send + Sync> Sync for Arc<T> {}

impl<T> Arc<T> {
    /// Moves `value` to the heap.
    pub fn new(value: T, flags: Flags) -> Result<Self, AllocError> {
        let init = from_fn(move |slot: *mut T| {
            // SAFETY: `from_fn` passes a slot that is valid for writes.
            unsafe { slot.write(value) };
            // SAFETY: The slot was just written.
            Ok(unsafe { Written::new() })
        });
        Self::pin_init(init, flags).map_err(|_| AllocError)
    }

    /// Initializes a value at its final address.
    pub fn pin_init(init: impl PinInit<T>, flags: Flags) -> Result<Self> {
        let memory = Memory::<Counted<T>>::new(1, flags)?;
        // SAFETY: The field is inside the new allocation, and an `Arc` never moves its value.
        unsafe { init.write_to(&raw mut (*memory.as_ptr()).value) }?;
        // SAFETY: The allocation starts with the count.
        unsafe { bindings::refcount_set(memory.as_ptr().cast(), 1) };
        Ok(Self(memory.leak()))
    }

    /// The address of the value.
    pub fn as_ptr(this: &Self) -> *const T {
        // SAFETY: The allocation is alive.
        unsafe { &raw const (*this.0.as_ptr()).value }
    }

    /// Passes the reference to the caller.
    pub fn into_raw(this: Self) -> *const T {
        Self::as_ptr(&ManuallyDrop::new(this))
    }

    /// Reverses [`Arc::into_raw`].
    ///
    /// # Safety
    ///
    /// `value` must be the address of an `Arc`'s value, and the caller must give up a reference.
    pub unsafe fn from_raw(value: *const T) -> Self {
        // SAFETY: The caller's reference keeps the value alive.
        Self(unsafe { ArcBorrow::from_raw(value) }.0)
    }

    /// Borrows the reference.
    pub fn as_arc_borrow(&self) -> ArcBorrow<'_, T> {
        ArcBorrow(self.0, PhantomData)
    }

    /// Whether both refer to the same value.
    pub fn ptr_eq(this: &Self, other: &Self) -> bool {
        this.0 == other.0
    }
}

impl<T> Deref for Arc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: The reference of `self` keeps the value alive.
        unsafe { &self.0.as_ref().value }
    }
}

impl<T> Clone for Arc<T> {
    fn clone(&self) -> Self {
        self.as_arc_borrow().into()
    }
}

impl<T> Drop for Arc<T> {
    fn drop(&mut self) {
        // SAFETY: The allocation starts with the count, and `self` owns one reference.
        if unsafe { bindings::refcount_dec_and_test(self.0.as_ptr().cast()) } {
            // SAFETY: That was the last reference, so the allocation has no other owner.
            let memory = unsafe { Memory::<Counted<T>>::adopt(self.0) };
            // SAFETY: The memory holds a valid value, which `Memory` does not drop.
            unsafe { memory.as_ptr().drop_in_place() };
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Arc<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(out)
    }
}

/// The value of an [`Arc`] that stays alive for `'a`.
pub struct ArcBorrow<'a, T>(NonNull<Counted<T>>, PhantomData<&'a ()>);

impl<T> ArcBorrow<'_, T> {
    /// Borrows a reference that another party owns.
    ///
    /// # Safety
    ///
    /// `value` must be the address of an `Arc`'s value, which must outlive the borrow.
    pub unsafe fn from_raw(value: *const T) -> Self {
        let counted = value.wrapping_byte_sub(offset_of!(Counted<T>, value));
        // SAFETY: `value` is inside a `Counted<T>`, whose address is not null.
        let counted = unsafe { NonNull::new_unchecked(counted.cast_mut()) };
        Self(counted.cast(), PhantomData)
    }
}

impl<T> Clone for ArcBorrow<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for ArcBorrow<'_, T> {}

impl<T> Deref for ArcBorrow<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: The value outlives the borrow.
        unsafe { &self.0.as_ref().value }
    }
}

impl<T> From<ArcBorrow<'_, T>> for Arc<T> {
    fn from(borrow: ArcBorrow<'_, T>) -> Self {
        // SAFETY: The allocation starts with the count, which is positive during the borrow.
        unsafe { bindings::refcount_inc(borrow.0.as_ptr().cast()) };
        Self(borrow.0)
    }
}
