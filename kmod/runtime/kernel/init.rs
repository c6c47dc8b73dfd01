// SPDX-License-Identifier: GPL-2.0-only
//! Initialization in place, for values that must not move, such as locks.
//!
//! Unlike the `pin-init` crate, every initializer here may fail with an [`Error`](crate::error).

use crate::error::Result;

/// Initializes a `T` at its final address.
///
/// # Safety
///
/// `write_to` must leave a valid `T` in the slot if it succeeds, and nothing to drop if it fails.
pub unsafe trait PinInit<T> {
    /// Runs the initializer.
    ///
    /// # Safety
    ///
    /// `slot` must be valid for writes. The value must stay there until it is dropped.
    unsafe fn write_to(self, slot: *mut T) -> Result;
}

/// Proof that a slot is initialized. It keeps a `return` in a field's expression from claiming so.
pub struct Written(());

impl Written {
    /// Gives the proof.
    ///
    /// # Safety
    ///
    /// The value must be returned to [`from_fn`] at once, and its slot must hold a valid value.
    #[inline]
    pub unsafe fn new() -> Self {
        Self(())
    }
}

struct FromFn<F>(F);

// SAFETY: Success needs a `Written`. After a failure, nothing reads or drops the slot.
unsafe impl<T, F: FnOnce(*mut T) -> Result<Written>> PinInit<T> for FromFn<F> {
    unsafe fn write_to(self, slot: *mut T) -> Result {
        (self.0)(slot).map(drop)
    }
}

/// An initializer that calls `write` with a slot that is pinned and valid for writes.
pub fn from_fn<T>(write: impl FnOnce(*mut T) -> Result<Written>) -> impl PinInit<T> {
    FromFn(write)
}

/// Drops an initialized field if the initializer of a later field fails.
pub struct Undo<T>(*mut T);

impl<T> Undo<T> {
    /// Guards a field.
    ///
    /// # Safety
    ///
    /// `field` must hold a valid `T`, which the guard owns until it is forgotten.
    pub unsafe fn new(field: *mut T) -> Self {
        Self(field)
    }
}

impl<T> Drop for Undo<T> {
    fn drop(&mut self) {
        // SAFETY: The guard owns the valid `T` in the field.
        unsafe { self.0.drop_in_place() };
    }
}

/// A struct with `#[pin_data]`.
///
/// # Safety
///
/// Safe code must be unable to move a field out of a pinned `Self`.
pub unsafe trait PinData {
    /// Has a field of type `()` for each `#[pin]` field.
    type Pinned: Default;

    /// Lets `pin_init!` name the pinned fields without naming the type.
    fn pinned(&self) -> Self::Pinned {
        Self::Pinned::default()
    }
}

/// Implements [`PinData`]; `#[pin_data]` expands to this.
///
/// ```
/// use kernel::{impl_pin_data, init::PinInit, pin_init, types::Opaque};
/// struct S { a: Opaque<u8> }
/// impl_pin_data!([] S, [a]);
/// fn new() -> impl PinInit<S> { pin_init!(S { a <- Opaque::ffi_init(drop), }) }
/// ```
///
/// A field that is initialized in place must be pinned:
///
/// ```compile_fail
/// use kernel::{impl_pin_data, init::PinInit, pin_init, types::Opaque};
/// struct S { a: Opaque<u8> }
/// impl_pin_data!([] S, []);
/// fn new() -> impl PinInit<S> { pin_init!(S { a <- Opaque::ffi_init(drop), }) }
/// ```
///
/// `Drop` and `Unpin` are refused, because both give safe code a `&mut S`:
///
/// ```compile_fail
/// struct S {}
/// kernel::impl_pin_data!([] S, []);
/// impl Drop for S { fn drop(&mut self) {} }
/// ```
///
/// ```compile_fail
/// struct S {}
/// kernel::impl_pin_data!([] S, []);
/// impl Unpin for S {}
/// ```
#[macro_export]
macro_rules! impl_pin_data {
    ([$($generics:tt)*] $type:ty, [$($field:ident)*]) => {
        #[allow(dead_code, drop_bounds, missing_docs, unreachable_pub)]
        const _: () = {
            #[derive(Default)]
            pub struct Pinned {
                $(pub $field: (),)*
            }

            trait MustNotImplementDrop {}
            impl<T: Drop> MustNotImplementDrop for T {}
            impl<$($generics)*> MustNotImplementDrop for $type {}

            // The bound never holds; the lifetime keeps the compiler from rejecting it for that.
            impl<'never, $($generics)*> Unpin for $type
            where
                (&'never (), ::core::marker::PhantomPinned): Unpin,
            {
            }

            // SAFETY: The items above conflict with any implementation of `Drop` or `Unpin`.
            unsafe impl<$($generics)*> $crate::init::PinData for $type {
                type Pinned = Pinned;
            }
        };
    };
}

/// An initializer for a struct. `field <- initializer,` initializes a `#[pin]` field in place.
#[macro_export]
macro_rules! pin_init {
    ($type:ident { $($fields:tt)* }) => { $crate::pin_init!(@parse $type [] $($fields)*) };

    (@parse $type:ident [$($done:tt)*] $field:ident <- $init:expr, $($rest:tt)*) => {
        $crate::pin_init!(@parse $type [$($done)* (init $field $init)] $($rest)*)
    };
    (@parse $type:ident [$($done:tt)*] $field:ident: $value:expr, $($rest:tt)*) => {
        $crate::pin_init!(@parse $type [$($done)* (value $field $value)] $($rest)*)
    };
    (@parse $type:ident [$($done:tt)*] $field:ident, $($rest:tt)*) => {
        $crate::pin_init!(@parse $type [$($done)* (value $field $field)] $($rest)*)
    };
    (@parse $type:ident [$(($how:ident $field:ident $source:expr))*]) => {
        $crate::init::from_fn(move |mut slot| {
            // Gives `slot` its type. Fails to compile unless each field is named once, is aligned,
            // and is pinned if it has to be.
            if false {
                let mut all = $type { $($field: $crate::init::unreachable(),)* };
                $(let _ = &all.$field; $crate::pin_init!(@check $how all $field);)*
                slot = &raw mut all;
            }
            let guards = ($({
                let source = $source;
                // SAFETY: `slot` is valid for the whole struct.
                let field = unsafe { &raw mut (*slot).$field };
                $crate::pin_init!(@write $how source field);
                // SAFETY: The field was just initialized, and has no other owner yet.
                unsafe { $crate::init::Undo::new(field) }
            },)*);
            ::core::mem::forget(guards);
            // SAFETY: Every field is initialized.
            Ok(unsafe { $crate::init::Written::new() })
        })
    };

    (@check value $all:ident $field:ident) => {};
    (@check init $all:ident $field:ident) => {
        let () = $crate::init::PinData::pinned(&$all).$field;
    };

    (@write value $value:ident $field:ident) => {
        // SAFETY: The field is aligned and valid for writes.
        unsafe { ::core::ptr::write($field, $value) };
    };
    (@write init $init:ident $field:ident) => {
        // SAFETY: The field is aligned and valid for writes, and `PinData` keeps it in place.
        unsafe { $crate::init::PinInit::write_to($init, $field) }?;
    };
}

/// [`pin_init!`] for fields that can fail.
#[macro_export]
macro_rules! try_pin_init {
    ($($all:tt)*) => { $crate::pin_init!($($all)*) };
}

/// A value of any type, for code that is only type-checked.
pub fn unreachable<T>() -> T {
    unreachable!()
}
