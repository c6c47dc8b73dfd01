// SPDX-License-Identifier: GPL-2.0-only
//! The configuration keys and the stored formats that are new in release 0.4.0. The tests of cmand
//! check the open vote, and those of fenced start beside a `fenced.unfinished`.

mod config;
mod formats;

const RELEASE: &str = "0.4.0";

/// As in 0.3.0.
pub(crate) const PAIR: &str = "0.4.0/pair";

/// As in 0.3.0.
pub(crate) const HALF: &str = "0.4.0/half";

/// As in 0.3.0. `prepared.toml` is the configuration for a start after a further edit.
const COROSYNC: &str = "0.4.0/corosync";

/// The configuration and the proof of n3, after a drill.
const DRILL: &str = "0.4.0/drill";
