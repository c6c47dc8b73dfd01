// SPDX-License-Identifier: GPL-2.0-only
//! State machines on top of views and ordered messages.

#[cfg(feature = "serde")]
pub mod changes;
