// SPDX-License-Identifier: GPL-2.0-only
//! The files of a cluster that follows `corosync.conf`, and the stamp by which members check that a
//! push comes from their own file.
//!
//! Without the stamp, a reload on a node with a stale file would undo later changes.

use sha2::Digest;
use sha2::Sha256;

use super::Config;

/// Where corosync's tools keep its configuration.
pub const PATH: &str = "/etc/corosync/corosync.conf";

/// Where Pacemaker keeps its configuration.
pub const CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

/// The agent through which the distribution's dlm_controld asks Pacemaker to fence.
pub const DLM_STONITH: &str = "/usr/sbin/dlm_stonith";

/// Exists while the distribution's dlm_controld runs.
pub const DLM_CONTROLD_PID: &str = "/run/dlm_controld/dlm_controld.pid";

/// Where distributions install Pacemaker's libraries.
pub const LIBRARY_DIRECTORIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib64",
];

/// The files of other software on which the health warnings of `cman_tool corosync sync` depend.
pub fn foreign_files() -> impl Iterator<Item = &'static str> {
    let single = [CIB, DLM_STONITH, DLM_CONTROLD_PID];
    single.into_iter().chain(LIBRARY_DIRECTORIES)
}

/// The SHA-256 digest in hexadecimal.
#[must_use]
pub fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The keys that determine a [`crate::Layout`] start with one of these.
const LAYOUT_KEYS: [&str; 15] = [
    "auto_tie_breaker",
    "cluster_name",
    "expected_votes",
    "ip_version",
    "knet_link_priority",
    "last_man_standing",
    "linknumber",
    "mcastport",
    "name",
    "nodeid",
    "quorum_votes",
    "ring",
    "token",
    "two_node",
    "wait_for_all",
];

/// The lines without comments and spacing.
pub(crate) fn lines(file: &[u8]) -> Vec<String> {
    let text = crate::decode(file);
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_whitespace().collect())
        .collect()
}

/// The stamp for a `config_version` that is made from all lines of this file. A stored
/// configuration can have this stamp.
fn stamp(version: u32, file: &[u8]) -> String {
    format!(
        "{version}:{:.16}",
        digest(lines(file).join("\n").as_bytes())
    )
}

/// The stamp for this configuration. It also ignores the lines without effect, such as those of
/// `logging`.
#[must_use]
pub fn layout_stamp(config: &Config, file: &[u8]) -> String {
    let mut keys = LAYOUT_KEYS.to_vec();
    if config.groupd.includes_consensus {
        keys.push("consensus");
    }
    let mut lines = lines(file);
    lines.retain(|line| keys.iter().any(|key| line.starts_with(key)));
    stamp(config.cluster.config_version, lines.join("\n").as_bytes())
}

/// The stamp of a version whose layout one node has taken from its own file, without a vote.
#[must_use]
pub fn local_stamp(version: u32) -> String {
    format!("local:{version}")
}

/// Whether the members have yet to confirm that their files have this layout.
#[must_use]
pub fn is_unconfirmed(config: &Config) -> bool {
    let version = config.cluster.config_version;
    // A node that joins from corosync's files has version 0, and must find a later one.
    config.groupd.follows_corosync_conf
        && (version == 0 || config.groupd.stamp == Some(local_stamp(version)))
}

/// Checks a pushed configuration against this node's file. A stamp binds only its own version.
///
/// # Errors
/// The file is unreadable or different.
pub fn check_stamp(
    new: &Config,
    read: impl FnOnce() -> std::io::Result<Vec<u8>>,
) -> Result<(), String> {
    let version = new.cluster.config_version;
    let is_current = |stamp: &&str| stamp.starts_with(&format!("{version}:"));
    let Some(wanted) = new.groupd.stamp.as_deref().filter(is_current) else {
        return Ok(());
    };
    let file = read().map_err(|error| format!("cannot read {PATH}: {error}"))?;
    if stamp(version, &file) == wanted || layout_stamp(new, &file) == wanted {
        return Ok(());
    }
    Err(format!(
        "its {PATH} differs from that of the reloading node; copy the right file to all nodes, \
         for example with `pcs cluster sync`, and reload again"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_binds_the_settings_of_the_file_to_one_version() {
        let accepts = |version: u32, file: &str| {
            let stamp = stamp(7, b"totem {\n\ttoken: 5\n}\n");
            let text = format!(
                "[cluster]\nname = 'a'\nconfig_version = {version}\n[groupd]\n\
                 corosync_conf_stamp = '{stamp}'\n[[node]]\nid = 1\nname = 'n'\naddress = '::1'"
            );
            check_stamp(&crate::parse(&text).unwrap(), || Ok(file.into())).is_ok()
        };
        assert!(accepts(7, "# mine\r\ntotem{\r\n\r\n  token : 5\r\n}"));
        assert!(!accepts(7, "totem {\n\ttoken: 6\n}\n"));
        assert!(accepts(8, "totem {\n\ttoken: 6\n}\n"));
    }
}
