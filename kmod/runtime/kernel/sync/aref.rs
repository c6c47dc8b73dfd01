// SPDX-License-Identifier: GPL-2.0-only
//! Owned references to C objects that count their own references.

use core::ops::Deref;
use core::ptr::NonNull;

/// An object with a reference count.
///
/// # Safety
///
/// The object must stay alive and in place from `get` until the matching `put`.
pub unsafe trait RefCounted {
    /// Takes a reference.
    fn get(&self);

    /// Drops a reference.
    ///
    /// # Safety
    ///
    /// The caller must own a reference to `this`, and gives it up.
    unsafe fn put(this: *const Self);
}

/// Owns one reference to a `T`.
pub struct ARef<T: RefCounted>(NonNull<T>);

// SAFETY: The receiving task shares the `T`, and may drop its last reference.
unsafe impl<T: RefCounted + Send + Sync> Send for ARef<T> {}
// SAFETY: A shared `ARef` can yield an owned one, so the bounds are those of `Send`.
unsafe impl<T: RefCounted + Send + Sync> Sync for ARef<T> {}

impl<T: RefCounted> From<&T> for ARef<T> {
    fn from(object: &T) -> Self {
        object.get();
        Self(object.into())
    }
}

impl<T: RefCounted> Deref for ARef<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: The reference of `self` keeps the object alive.
        unsafe { self.0.as_ref() }
    }
}

impl<T: RefCounted> Drop for ARef<T> {
    fn drop(&mut self) {
        // SAFETY: `self` owns a reference, and is not used again.
        unsafe { T::put(self.0.as_ptr()) };
    }
}
