// SPDX-License-Identifier: GPL-2.0-only
//! Vectors whose growth can fail. A failed operation leaves the vector unchanged.

use core::ops::{Deref, DerefMut};
use core::ptr::{self, NonNull};
use core::{fmt, iter, mem, slice};

use super::{AllocError, Flags, Memory};

/// A vector; with `V`, a large one may be in `vmalloc()` memory.
///
/// # Invariants
///
/// `start` is dangling if `capacity` is 0. Otherwise it is a leaked [`Memory`] for `capacity`
/// values, which the vector owns. The first `len` values are initialized, and `len <= capacity`.
pub struct Vec<T, const V: bool> {
    start: NonNull<T>,
    len: usize,
    capacity: usize,
}

/// A vector in `kmalloc()` memory.
pub type KVec<T> = Vec<T, false>;

/// A vector in `kvmalloc()` memory. It must not grow in atomic context, whatever the flags.
pub type KVVec<T> = Vec<T, true>;

/// The value for which there was no room.
pub struct PushError<T>(pub T);

/// An index is beyond the end.
#[derive(Debug)]
pub struct OutOfRange;

// SAFETY: The vector owns its values, and any task may free the memory.
unsafe impl<T: Send, const V: bool> Send for Vec<T, V> {}
// SAFETY: A shared vector gives only shared access to its values.
unsafe impl<T: Sync, const V: bool> Sync for Vec<T, V> {}

impl<T, const V: bool> Vec<T, V> {
    /// An empty vector, without an allocation.
    pub const fn new() -> Self {
        Self {
            start: NonNull::dangling(),
            len: 0,
            capacity: 0,
        }
    }

    /// An empty vector with room for exactly `capacity` values.
    pub fn with_capacity(capacity: usize, flags: Flags) -> Result<Self, AllocError> {
        let mut new = Self::new();
        new.reserve(capacity, flags).map(|()| new)
    }

    /// How many values fit without another allocation.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The values.
    pub fn as_slice(&self) -> &[T] {
        self
    }

    /// Makes room for `more` further values. Growth at least doubles the capacity.
    #[inline]
    pub fn reserve(&mut self, more: usize, flags: Flags) -> Result<(), AllocError> {
        if more <= self.capacity - self.len {
            return Ok(());
        }
        self.grow(more, flags)
    }

    fn grow(&mut self, more: usize, flags: Flags) -> Result<(), AllocError> {
        let needed = self.len.checked_add(more).ok_or(AllocError)?;
        let capacity = needed.max(self.capacity.saturating_mul(2));
        let start = Memory::<T, V>::new(capacity, flags)?.leak();
        let len = mem::take(&mut self.len);
        // SAFETY: The new allocation has room for the `len` values, which `self` no longer owns.
        unsafe { start.copy_from_nonoverlapping(self.start, len) };
        *self = Self {
            start,
            len,
            capacity,
        };
        Ok(())
    }

    fn slot(&self, index: usize) -> *mut T {
        self.start.as_ptr().wrapping_add(index)
    }

    /// Appends a value if there is room.
    pub fn push_within_capacity(&mut self, value: T) -> Result<(), PushError<T>> {
        if self.len >= self.capacity {
            return Err(PushError(value));
        }
        // SAFETY: The slot is allocated, because `len < capacity`.
        unsafe { self.slot(self.len).write(value) };
        self.len += 1;
        Ok(())
    }

    /// Appends a value.
    pub fn push(&mut self, value: T, flags: Flags) -> Result<(), AllocError> {
        self.reserve(1, flags)?;
        self.push_within_capacity(value).map_err(|_| AllocError)
    }

    /// Inserts a value if there is room and `index` is at most the length.
    pub fn insert_within_capacity(&mut self, index: usize, value: T) -> Result<(), PushError<T>> {
        if index > self.len || self.len >= self.capacity {
            return Err(PushError(value));
        }
        // SAFETY: Both ranges end at or before `len + 1`, which is at most `capacity`.
        unsafe { ptr::copy(self.slot(index), self.slot(index + 1), self.len - index) };
        // SAFETY: The slot is allocated, and its value has moved.
        unsafe { self.slot(index).write(value) };
        self.len += 1;
        Ok(())
    }

    /// Removes the last value.
    pub fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        // SAFETY: The slot is initialized, and no longer part of the vector.
        Some(unsafe { self.slot(self.len).read() })
    }

    /// Removes a value, and keeps the order of the others.
    pub fn remove(&mut self, index: usize) -> Result<T, OutOfRange> {
        if index >= self.len {
            return Err(OutOfRange);
        }
        self.len -= 1;
        // SAFETY: The slot is initialized. It is overwritten below, or is beyond the new length.
        let value = unsafe { self.slot(index).read() };
        // SAFETY: Both ranges end at or before the old length.
        unsafe { ptr::copy(self.slot(index + 1), self.slot(index), self.len - index) };
        Ok(value)
    }

    /// Drops the values from `len` on.
    pub fn truncate(&mut self, len: usize) {
        if let Some(count) = self.len.checked_sub(len) {
            self.len = len;
            let tail = ptr::slice_from_raw_parts_mut(self.slot(len), count);
            // SAFETY: The values are initialized, and no longer part of the vector.
            unsafe { tail.drop_in_place() };
        }
    }

    /// Drops all values, and keeps the memory.
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Drops the values for which `keep` returns false, and keeps the order of the others.
    pub fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        let mut kept = 0;
        for index in 0..self.len {
            if keep(&mut self[index]) {
                self.swap(kept, index);
                kept += 1;
            }
        }
        self.truncate(kept);
    }

    /// Appends the first `count` of `values`.
    fn append(
        &mut self,
        count: usize,
        values: impl Iterator<Item = T>,
        flags: Flags,
    ) -> Result<(), AllocError> {
        self.reserve(count, flags)?;
        let (end, mut written) = (self.slot(self.len), 0);
        for (offset, value) in (0..count).zip(values) {
            // SAFETY: `count` slots are reserved at `end`, and `offset < count`.
            unsafe { end.add(offset).write(value) };
            written = offset.wrapping_add(1);
        }
        self.len += written;
        Ok(())
    }
}

impl<T: Clone, const V: bool> Vec<T, V> {
    /// A vector of `count` clones.
    pub fn from_elem(value: T, count: usize, flags: Flags) -> Result<Self, AllocError> {
        let mut new = Self::new();
        new.extend_with(count, value, flags).map(|()| new)
    }

    /// Appends clones of `values`.
    pub fn extend_from_slice(&mut self, values: &[T], flags: Flags) -> Result<(), AllocError> {
        self.append(values.len(), values.iter().cloned(), flags)
    }

    /// Appends `count` clones.
    pub fn extend_with(&mut self, count: usize, value: T, flags: Flags) -> Result<(), AllocError> {
        self.append(count, iter::repeat(value), flags)
    }

    /// Truncates the vector, or fills it with clones.
    pub fn resize(&mut self, len: usize, value: T, flags: Flags) -> Result<(), AllocError> {
        self.truncate(len);
        self.extend_with(len - self.len, value, flags)
    }
}

impl<T, const V: bool> Drop for Vec<T, V> {
    fn drop(&mut self) {
        self.clear();
        if self.capacity > 0 {
            // SAFETY: A vector with a capacity owns its allocation.
            drop(unsafe { Memory::<T, V>::adopt(self.start) });
        }
    }
}

impl<T, const V: bool> Default for Vec<T, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, const V: bool> Deref for Vec<T, V> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        // SAFETY: `start` is aligned, and points to `len` initialized values.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl<T, const V: bool> DerefMut for Vec<T, V> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: `start` is aligned, and points to `len` initialized values that `self` owns.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }
}

impl<T: fmt::Debug, const V: bool> fmt::Debug for Vec<T, V> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(out)
    }
}

impl<T: PartialEq, const V: bool> PartialEq for Vec<T, V> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Eq, const V: bool> Eq for Vec<T, V> {}

/// Moves the values out of a vector.
pub struct IntoIter<T, const V: bool> {
    reversed: Vec<T, V>,
}

impl<T, const V: bool> Iterator for IntoIter<T, V> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.reversed.pop()
    }
}

impl<T, const V: bool> IntoIterator for Vec<T, V> {
    type Item = T;
    type IntoIter = IntoIter<T, V>;

    fn into_iter(mut self) -> IntoIter<T, V> {
        self.reverse();
        IntoIter { reversed: self }
    }
}

impl<'a, T, const V: bool> IntoIterator for &'a Vec<T, V> {
    type Item = &'a T;
    type IntoIter = slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T, const V: bool> IntoIterator for &'a mut Vec<T, V> {
    type Item = &'a mut T;
    type IntoIter = slice::IterMut<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
