// SPDX-License-Identifier: GPL-2.0-only
//! C strings and byte strings.

pub use core::ffi::CStr;
use core::fmt::{self, Write};
use core::ops::Deref;

use crate::alloc::{flags::GFP_KERNEL, AllocError, KVec};
use crate::error::{code, Result};

/// The pointer to a string, as the kernel's unsigned `char`.
pub const fn as_char_ptr_in_const_context(string: &CStr) -> *const u8 {
    string.as_ptr().cast()
}

/// Conversions between [`CStr`] and the kernel's unsigned `char`.
pub trait CStrExt {
    /// The pointer to the string.
    fn as_char_ptr(&self) -> *const u8;

    /// Borrows a C string.
    ///
    /// # Safety
    ///
    /// `string` must point to a NUL-terminated string that stays valid and unchanged for `'a`.
    unsafe fn from_char_ptr<'a>(string: *const u8) -> &'a Self;
}

impl CStrExt for CStr {
    fn as_char_ptr(&self) -> *const u8 {
        self.as_ptr().cast()
    }

    unsafe fn from_char_ptr<'a>(string: *const u8) -> &'a Self {
        // SAFETY: The caller guarantees a NUL-terminated string that is constant for `'a`.
        unsafe { CStr::from_ptr(string.cast()) }
    }
}

/// An owned C string.
///
/// # Invariants
///
/// The last byte is the only NUL.
pub struct CString(KVec<u8>);

impl CString {
    /// Formats a string; `EINVAL` if the text contains a NUL.
    pub fn try_from_fmt(args: fmt::Arguments<'_>) -> Result<Self> {
        let mut bytes = KVec::new();
        format_pieces(args, |it| bytes.extend_from_slice(it, GFP_KERNEL).is_ok())
            .map_err(|_| code::ENOMEM)?;
        if bytes.contains(&0) {
            return Err(code::EINVAL);
        }
        bytes.push(0, GFP_KERNEL)?;
        Ok(Self(bytes))
    }
}

impl TryFrom<&CStr> for CString {
    type Error = AllocError;

    fn try_from(string: &CStr) -> Result<Self, AllocError> {
        let mut bytes = KVec::new();
        bytes.extend_from_slice(string.to_bytes_with_nul(), GFP_KERNEL)?;
        Ok(Self(bytes))
    }
}

impl Deref for CString {
    type Target = CStr;

    fn deref(&self) -> &CStr {
        // SAFETY: The last byte is the only NUL.
        unsafe { CStr::from_bytes_with_nul_unchecked(&self.0) }
    }
}

/// Displays bytes, with escapes for all but printable ASCII.
pub struct BStr<'a>(&'a [u8]);

impl<'a> BStr<'a> {
    /// Wraps the bytes.
    pub fn from_bytes(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl fmt::Display for BStr<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| match byte {
            b' '..=b'~' => out.write_char(char::from(*byte)),
            _ => byte.escape_ascii().fmt(out),
        })
    }
}

/// Passes formatted text to `take`, piece by piece. Fails as soon as `take` returns false.
pub(crate) fn format_pieces(
    args: fmt::Arguments<'_>,
    take: impl FnMut(&[u8]) -> bool,
) -> fmt::Result {
    struct Sink<F>(F);

    impl<F: FnMut(&[u8]) -> bool> Write for Sink<F> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            (self.0)(text.as_bytes()).then_some(()).ok_or(fmt::Error)
        }
    }

    Sink(take).write_fmt(args)
}
