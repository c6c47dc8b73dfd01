// SPDX-License-Identifier: MIT OR Apache-2.0
//! Where the daemons' sockets are.

use std::path::PathBuf;

/// `$CONCLAVE_RUNTIME_DIR`, or else `/run/cluster`.
pub(crate) fn runtime_dir() -> PathBuf {
    std::env::var_os("CONCLAVE_RUNTIME_DIR").map_or_else(|| "/run/cluster".into(), PathBuf::from)
}
