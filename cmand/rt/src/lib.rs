// SPDX-License-Identifier: GPL-2.0-only
//! The shared runtime of the daemons and tools: control sockets (framing, client and server), state
//! files, logging, real-time scheduling and systemd notification.
//!
//! Protocols between nodes and logic that is specific to one daemon belong elsewhere.

pub mod client;
pub mod exit;
pub mod files;
pub mod frame;
pub mod keeper;
pub mod key;
pub mod local_time;
pub mod log;
pub mod notify;
pub mod realtime;
pub mod server;
pub mod signals;
mod stream;
pub mod watch;

pub use cmand_config as config;
