// SPDX-License-Identifier: GPL-2.0-only
//! The exporter: Prometheus metrics and a read-only status page for one node.
//!
//! [`server`] speaks HTTP and takes its documents from a [`Cache`], which polls the daemons.

mod cache;
pub mod metrics;
mod page;
pub mod server;

pub use cache::Cache;
pub use cache::Document;
