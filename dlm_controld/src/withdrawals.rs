// SPDX-License-Identifier: GPL-2.0-only
//! Notices when a local GFS2 withdraws. A uevent only prompts a look at sysfs, so neither a lost
//! nor a forged one can mislead the daemon.
//!
//! Before Linux 6.19, a withdrawal leaves journal state in memory that can cost a later
//! mount its data. Conclave's module refuses that mount itself, but the in-tree one does not.

use std::path::Path;
use std::path::PathBuf;

/// Exists from such a withdrawal until the next reboot.
const STALE_MARK: &str = "/run/cluster/dlm_controld.withdrawn";

/// The first bytes of GFS2's "offline" uevents.
pub(crate) const UEVENTS: &[u8] = b"offline@/fs/gfs2/";

/// Remembers a withdrawal, if it makes later mounts unsafe.
pub(crate) fn record(cluster: &str, lockspace: &str) {
    // Only the newer GFS2 has this setting, whatever the kernel's number.
    let setting = gfs2_directory(cluster, lockspace).join("tune/withdraw_helper_timeout");
    if !setting.exists()
        && let Err(error) = std::fs::write(STALE_MARK, "")
    {
        tracing::error!(%error, "cannot record the withdrawal; reboot before the next mount");
    }
}

/// Why a lockspace must not start, if it belongs to a GFS2 that an earlier withdrawal endangers.
pub(crate) fn refusal(cluster: &str, lockspace: &str) -> Option<String> {
    let reason = "a GFS2 has withdrawn on this node, and a new mount could lose data; reboot first";
    let is_gfs2 = gfs2_directory(cluster, lockspace).exists();
    (is_gfs2 && Path::new(STALE_MARK).exists()).then(|| reason.to_owned())
}

/// The directory that a GFS2 with this lock table has from the start of its mount.
pub(crate) fn gfs2_directory(cluster: &str, lockspace: &str) -> PathBuf {
    format!("/sys/fs/gfs2/{cluster}:{lockspace}").into()
}

/// Whether the GFS2 with the lock table `cluster:lockspace` has withdrawn.
pub(crate) fn has_withdrawn(cluster: &str, lockspace: &str) -> bool {
    let path = gfs2_directory(cluster, lockspace).join("withdraw");
    std::fs::read_to_string(path).is_ok_and(|text| text.trim() == "1")
}
