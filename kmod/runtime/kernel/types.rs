// SPDX-License-Identifier: GPL-2.0-only
//! C structures inside Rust values.

use core::cell::UnsafeCell;
use core::marker::PhantomPinned;
use core::mem::MaybeUninit;

use crate::bindings::Zeroable;
use crate::init::{from_fn, PinInit, Written};

/// A C value that may be uninitialized, may change behind a shared reference, and must not move.
#[repr(transparent)]
pub struct Opaque<T>(UnsafeCell<MaybeUninit<T>>, PhantomPinned);

impl<T> Opaque<T> {
    /// Wraps a value, which is never dropped.
    pub const fn new(value: T) -> Self {
        Self(UnsafeCell::new(MaybeUninit::new(value)), PhantomPinned)
    }

    /// Zero bytes.
    pub const fn zeroed() -> Self {
        Self(UnsafeCell::new(MaybeUninit::zeroed()), PhantomPinned)
    }

    /// The address of the value.
    pub const fn get(&self) -> *mut T {
        self.0.get().cast()
    }

    /// An initializer that calls `write` with the final address, which is valid for writes.
    pub fn ffi_init(write: impl FnOnce(*mut T)) -> impl PinInit<Self> {
        from_fn(move |slot: *mut Self| {
            write(slot.cast());
            // SAFETY: Any bytes are a valid `Opaque`.
            Ok(unsafe { Written::new() })
        })
    }
}

/// A C structure that consists of zero bytes.
pub const fn zeroed<T: Zeroable>() -> T {
    // SAFETY: `Zeroable` guarantees that zero bytes are a valid `T`.
    unsafe { core::mem::zeroed() }
}

/// The address of the struct around a field. Unsafe: the field must be inside such a struct.
#[macro_export]
macro_rules! container_of {
    ($pointer:expr, $type:ty, $field:ident) => {{
        let field = $pointer;
        let outer = field
            .byte_sub(::core::mem::offset_of!($type, $field))
            .cast::<$type>();
        // Fails to compile if the field has another type.
        let _ = ::core::ptr::eq(field, &raw const (*outer).$field);
        outer
    }};
}

/// The offset of a field of `Self`. Fails to compile unless it is aligned and has this type.
#[macro_export]
macro_rules! typed_offset {
    ($field:ident as $type:ty) => {{
        let _ = |this: &Self| -> *const $type { &raw const *&this.$field };
        ::core::mem::offset_of!(Self, $field)
    }};
}
