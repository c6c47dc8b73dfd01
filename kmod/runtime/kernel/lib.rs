// SPDX-License-Identifier: GPL-2.0-only
//! A stand-in for the part of the `kernel` crate that dlm.ko uses, for kernels that lack it.
//!
//! Names and behaviour follow Rust for Linux, which is the reference: write the module against the
//! real crate, then add what is missing here. See docs/internals/module-builds.md.

#![no_std]

pub extern crate bindings;
extern crate macros;
// The output of `#[pin_data]` names this crate.
extern crate self as kernel;

pub mod alloc;
pub mod error;
pub mod fs;
pub mod init;
pub mod list;
pub mod module;
pub mod print;
pub mod rbtree;
pub mod seq_file;
pub mod str;
pub mod sync;
pub mod task;
pub mod time;
pub mod types;
pub mod uaccess;
pub mod workqueue;

pub use bindings::ffi;
pub use core::fmt;
pub use module::{Module, ThisModule};
// The module also imports this crate as `pin_init`.
pub use types::zeroed;

/// The names that most files need.
pub mod prelude {
    pub use crate::alloc::flags::{GFP_KERNEL, GFP_KERNEL_ACCOUNT, GFP_NOWAIT};
    pub use crate::alloc::{KBox, KVVec, KVec};
    pub use crate::error::{code::*, Error, Result};
    pub use crate::{current, fmt, module, pin_init, try_pin_init};
    pub use crate::{ffi::*, init::PinInit, str::CStrExt, ThisModule};
    pub use crate::{pr_debug, pr_err, pr_info, pr_warn};
    pub use core::pin::Pin;
    pub use macros::pin_data;
}

/// Processors.
pub mod cpu {
    /// One more than the highest possible CPU number.
    pub fn nr_cpu_ids() -> u32 {
        // SAFETY: The function only reads a variable that is constant after boot.
        unsafe { bindings::rt_nr_cpu_ids() }
    }
}

/// Memory pages.
pub mod page {
    /// The size of a page in bytes.
    pub const PAGE_SIZE: usize = bindings::RT_PAGE_SIZE as usize;
}
