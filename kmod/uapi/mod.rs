// SPDX-License-Identifier: GPL-2.0 WITH Linux-syscall-note
//! Layouts and numbers shared with programs and other kernel modules.
//!
//! Mounted by the module, and by crate `dlm-uapi` (`lib.rs`) for user space; uses only `core`. The
//! meaning of a layout is documented in the module file that uses it.

pub mod configfs;
pub mod device;
pub mod lock;
pub mod netlink;
pub mod node;
pub mod plock;
pub mod waits;
