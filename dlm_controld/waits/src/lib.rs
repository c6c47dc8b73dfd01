// SPDX-License-Identifier: GPL-2.0-only
//! Parsers for the lock listings of the kernel.

pub mod debugfs;
