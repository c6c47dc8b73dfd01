// SPDX-License-Identifier: GPL-2.0-only
//! The kernel module's lock manager core, built in user space for tests and the simulator.

// The shared sources keep the kernel's order of imports and its edition.
#[path = "../callback/fifo.rs"]
pub mod callback_fifo;
#[path = "../callback/queue.rs"]
pub mod callback_queue;
#[path = "../callback/turn.rs"]
pub mod callback_turn;
#[path = "../lockcore/mod.rs"]
pub mod lockcore;
pub mod platform;

pub use dlm_uapi as uapi;
