// SPDX-License-Identifier: GPL-2.0-only
//! The daemon as a process: a cmand of the test's own on one side, a real agent
//! (a shell script) on the other, and clients of its control socket.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod agents;
mod cmand;
mod disabled;
mod lab;
mod operator;
mod power;
mod process;
mod questions;
mod reload;
mod storage;
mod victims;
