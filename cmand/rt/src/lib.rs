// SPDX-License-Identifier: GPL-2.0-only
//! The shared runtime of the daemons and tools: control sockets (framing, client and server), state
//! files, logging, real-time scheduling and systemd notification.
//!
//! Protocols between nodes and logic that is specific to one daemon belong elsewhere.

pub mod client;
#[cfg(feature = "daemon")]
pub mod daemon;
pub mod daemons;
pub mod drbd;
pub mod events;
pub mod exit;
pub mod files;
pub mod frame;
pub mod guest;
pub mod key;
pub mod layout;
#[cfg(feature = "daemon")]
pub mod listener;
#[cfg(feature = "daemon")]
pub mod log;
#[cfg(feature = "daemon")]
pub mod notify;
#[cfg(test)]
#[path = "../tests/support/other_user.rs"]
mod other_user;
#[cfg(feature = "daemon")]
pub mod realtime;
#[cfg(feature = "daemon")]
pub mod server;
#[cfg(feature = "daemon")]
pub mod signals;
pub mod stand_in;
#[cfg(feature = "daemon")]
pub mod state_writer;
#[cfg(feature = "daemon")]
mod stream;
pub mod text;
pub mod udp;
#[cfg(feature = "daemon")]
pub mod watch;

pub use cmand_config as config;
