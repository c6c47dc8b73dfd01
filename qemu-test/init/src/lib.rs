// SPDX-License-Identifier: GPL-2.0-only
//! PID 1 of a test node, as a library. The runner on the host uses only [`protocol`].
//!
//! This minimal init boots a node until the runner can execute programs on it, reaps orphaned
//! processes, and powers the node off on request. It contains no test logic. It reports every boot
//! failure and its cause on the console, and still opens the control channel if it can.

pub mod boot;
pub mod children;
pub mod cmdline;
pub mod devices;
pub mod exec;
pub mod handover;
pub mod modules;
pub mod network;
pub mod port;
pub mod protocol;
pub mod relay;
pub mod server;
