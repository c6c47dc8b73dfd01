// SPDX-License-Identifier: GPL-2.0-only
//! The generated bindings of `bindings.h`.

#![no_std]
#![allow(warnings)]

/// C's types as the kernel has them: `char` is unsigned, and `long` has the size of a pointer.
pub mod ffi {
    pub use core::ffi::{c_int, c_longlong, c_schar, c_short, c_void, CStr};
    pub use core::ffi::{c_uchar, c_uint, c_ulonglong, c_ushort};

    pub type c_char = u8;
    pub type c_long = isize;
    pub type c_ulong = usize;
}

include!(concat!(env!("OWN_OBJ"), "/rt_bindings.rs"));

pub use RT_GFP_KERNEL as GFP_KERNEL;

/// A type for `pin_init::zeroed()`.
///
/// # Safety
///
/// Zero bytes must be a valid value of the type.
pub unsafe trait Zeroable {}

macro_rules! zeroable {
    ($($name:ident)*) => {$(
        // SAFETY: bindgen uses only numbers, raw pointers and optional functions in a C structure.
        unsafe impl Zeroable for $name {}
    )*};
}

zeroable!(attribute attribute_group configfs_group_operations configfs_item_operations);
zeroable!(file_operations kernel_param kobj_type notifier_block);
