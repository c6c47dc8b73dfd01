// SPDX-License-Identifier: GPL-2.0-only
//! The configuration keys and the stored formats that are new in release 0.2.0.

pub(crate) mod config;
pub(crate) mod formats;

const RELEASE: &str = "0.2.0";

/// The files of n1 in a two-node cluster with a witness and a poison-pill disk, after it fenced n2.
pub(crate) const PAIR: &str = "0.2.0/pair";
