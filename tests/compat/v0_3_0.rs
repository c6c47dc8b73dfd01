// SPDX-License-Identifier: GPL-2.0-only
//! The configuration keys and the stored formats that are new in release 0.3.0.

mod config;
mod formats;

const RELEASE: &str = "0.3.0";

/// As in 0.2.0, but n2 has rebooted once. `boots.txt` has its two boot ids.
pub(crate) const PAIR: &str = "0.3.0/pair";

/// The files of n1 in a four-node cluster, after n3 and n4 failed.
pub(crate) const HALF: &str = "0.3.0/half";

/// The files of a node that follows `corosync.conf`, after a reload and a key rotation.
const COROSYNC: &str = "0.3.0/corosync";
