// SPDX-License-Identifier: GPL-2.0-only
//! The bounds of a report.

/// Most waits in a report.
pub const WAIT_LIMIT: usize = 500;

/// Most holders of one resource that are considered.
pub const HOLDER_LIMIT: usize = 64;
