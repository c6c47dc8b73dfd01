// SPDX-License-Identifier: GPL-2.0-only
//! The stamp by which members check that a push comes from their own `corosync.conf`.
//!
//! Without it, a reload on a node with a stale file would undo later changes.

use sha2::Digest;
use sha2::Sha256;

use super::Config;

/// Where corosync's tools keep its configuration.
pub const PATH: &str = "/etc/corosync/corosync.conf";

/// The SHA-256 digest in hexadecimal.
#[must_use]
pub fn digest(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The stamp for a `config_version` that is made from this file. It ignores comments and spacing.
#[must_use]
pub fn stamp(version: u32, file: &[u8]) -> String {
    let text = String::from_utf8_lossy(file);
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines = Vec::from_iter(lines.map(|line| String::from_iter(line.split_whitespace())));
    format!("{version}:{:.16}", digest(lines.join("\n").as_bytes()))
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
    if stamp(version, &file) == wanted {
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
