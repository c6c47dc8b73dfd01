// SPDX-License-Identifier: GPL-2.0-only
//! The output of a generated file (`include/linux/seq_file.h`).

use core::fmt;

use crate::types::Opaque;

/// A `struct seq_file` that only the calling task uses.
#[repr(transparent)]
pub struct SeqFile(Opaque<bindings::seq_file>);

impl SeqFile {
    /// Borrows a file.
    ///
    /// # Safety
    ///
    /// For `'a`, `file` must be valid and no other task may use its buffer.
    pub unsafe fn from_raw<'a>(file: *mut bindings::seq_file) -> &'a Self {
        // SAFETY: `SeqFile` is transparent, and the caller keeps the file valid.
        unsafe { &*file.cast() }
    }

    /// Appends text. After an overflow, `seq_read()` repeats the record with a larger buffer.
    pub fn print(&self, args: fmt::Arguments<'_>) {
        let _ = crate::str::format_pieces(args, |piece| {
            // SAFETY: The file is valid and not shared, and `piece` is readable for its length.
            unsafe { bindings::seq_write(self.0.get(), piece.as_ptr().cast(), piece.len()) == 0 }
        });
    }
}

/// Appends formatted text to a [`SeqFile`].
#[macro_export]
macro_rules! seq_print {
    ($file:expr, $($args:tt)*) => { $file.print(format_args!($($args)*)) };
}
