// SPDX-License-Identifier: GPL-2.0-only
//! The exporter and `cman_tool top`, as their users meet them.
//!
//! The ignored tests need Chromium, Prometheus or tmux. `cargo xtask monitoring` runs them.

#![cfg(test)]

mod browser;
mod daemons;
mod http;
mod metrics;
mod page;
mod prometheus;
mod support;
mod top;
