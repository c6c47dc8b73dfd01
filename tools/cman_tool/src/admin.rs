// SPDX-License-Identifier: GPL-2.0-only
//! The commands that act on all nodes from one machine.
//!
//! Each looks at the nodes, and then takes only the steps that are missing, so it can be repeated
//! after an interruption. On every node, `cman_tool agent` does the work.
//!
//! - `init`, `nodes`, `edit` and `lifecycle` are the commands. Start reading at `lifecycle`.
//! - `cluster` is a configuration with its machines, and `host` reaches one of them over ssh.
//! - `agent` has the requests; `facts`, `units`, `files` and `apply` serve them.
//! - `draft` and `network` make a new configuration.

pub(crate) mod agent;
mod apply;
pub(crate) mod cluster;
mod draft;
pub(crate) mod edit;
pub(crate) mod facts;
mod files;
pub(crate) mod host;
pub(crate) mod init;
pub(crate) mod lifecycle;
mod network;
pub(crate) mod nodes;
pub(crate) mod progress;
#[cfg(test)]
mod released;
mod request;
mod units;

pub(crate) use request::Request;
