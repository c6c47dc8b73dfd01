// SPDX-License-Identifier: GPL-2.0-only
//! The local files of a fence device: its agent's program, its secrets and its last drill.
//!
//! This crate starts no process. `fence-agent` builds on it, and cmand uses it for the checks of a
//! new configuration that must also work without fenced.

mod calls;
mod complaint;
mod early;
mod program;
mod secrets;

pub use calls::Proof;
pub use calls::describe;
pub use complaint::Complaint;
pub use complaint::Severity;
pub use early::can_ask_early;
pub use program::RESERVATION;
pub use program::find;
pub use program::missing_agents;
pub use program::search_path;
pub use secrets::Credentials;
pub use secrets::SecretsError;
pub use secrets::add_secrets;
pub use secrets::unreadable_secrets;
