// SPDX-License-Identifier: GPL-2.0-only
//! Open files (`include/linux/fs.h`).

use crate::types::Opaque;

/// Constants of open files.
pub mod file {
    /// The bits of [`File::flags`](crate::fs::File::flags).
    pub mod flags {
        pub use bindings::O_NONBLOCK;
    }
}

/// A `struct file` whose reference count is positive.
#[repr(transparent)]
pub struct File(Opaque<bindings::file>);

// SAFETY: Any task may drop the last reference to a file.
unsafe impl Send for File {}
// SAFETY: The methods use only `READ_ONCE()`.
unsafe impl Sync for File {}

impl File {
    /// Borrows a file.
    ///
    /// # Safety
    ///
    /// `file` must point to a file whose reference count stays positive for `'a`.
    pub unsafe fn from_raw_file<'a>(file: *const bindings::file) -> &'a Self {
        // SAFETY: `File` is transparent, and the caller keeps the file alive.
        unsafe { &*file.cast() }
    }

    /// The C pointer.
    pub fn as_ptr(&self) -> *mut bindings::file {
        self.0.get()
    }

    /// The flags of `open()` and `fcntl()`.
    pub fn flags(&self) -> u32 {
        // SAFETY: The file is alive while it is borrowed.
        unsafe { bindings::rt_file_flags(self.as_ptr()) }
    }
}
