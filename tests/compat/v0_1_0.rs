// SPDX-License-Identifier: GPL-2.0-only
//! Programs written against release 0.1.0, and the meaning of its configuration keys.

mod clients;
mod config;
mod device;

const RELEASE: &str = "0.1.0";
