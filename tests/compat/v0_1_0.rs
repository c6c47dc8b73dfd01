// SPDX-License-Identifier: GPL-2.0-only
//! The configuration keys of release 0.1.0.

mod config;

const RELEASE: &str = "0.1.0";
