// SPDX-License-Identifier: GPL-2.0-only
//! Executes the file tasks of [`cmand_core::changes`], on the service thread.

pub(crate) mod config_file;
pub(crate) mod key_file;
