// SPDX-License-Identifier: GPL-2.0-only
//! The memory of the calling process (`include/linux/uaccess.h`).

use core::ffi::c_void;

use crate::error::{code::EFAULT, Result};

/// An address in user space, which need not be valid.
pub struct UserPtr(*mut c_void);

impl UserPtr {
    /// Wraps an address.
    pub fn from_ptr(address: *mut c_void) -> Self {
        Self(address)
    }
}

/// A range in user space. Each byte is accessed at most once.
pub struct UserSlice {
    next: *mut c_void,
    len: usize,
}

impl UserSlice {
    /// The `len` bytes at `start`.
    pub fn new(start: UserPtr, len: usize) -> Self {
        Self { next: start.0, len }
    }

    /// Reads the range.
    pub fn reader(self) -> UserSliceReader {
        UserSliceReader(self)
    }

    /// Writes the range.
    pub fn writer(self) -> UserSliceWriter {
        UserSliceWriter(self)
    }

    fn advance(&mut self, count: usize, copy: impl FnOnce(*mut c_void) -> bool) -> Result {
        if count > self.len || !copy(self.next) {
            return Err(EFAULT);
        }
        self.next = self.next.wrapping_byte_add(count);
        self.len -= count;
        Ok(())
    }
}

/// The unread part of a range.
pub struct UserSliceReader(UserSlice);

impl UserSliceReader {
    /// Fills `to`; `EFAULT` if the range is too short or not readable.
    pub fn read_slice(&mut self, to: &mut [u8]) -> Result {
        self.0.advance(to.len(), |from| {
            // SAFETY: `to` is writable for its length, and C checks the user's address.
            unsafe { bindings::rt_copy_from_user(to.as_mut_ptr().cast(), from, to.len()) }
        })
    }
}

/// The unwritten part of a range.
pub struct UserSliceWriter(UserSlice);

impl UserSliceWriter {
    /// Writes all of `from`; `EFAULT` if the range is too short or not writable.
    pub fn write_slice(&mut self, from: &[u8]) -> Result {
        self.0.advance(from.len(), |to| {
            // SAFETY: `from` is readable for its length, and C checks the user's address.
            unsafe { bindings::rt_copy_to_user(to, from.as_ptr().cast(), from.len()) }
        })
    }
}
