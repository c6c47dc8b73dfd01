// SPDX-License-Identifier: GPL-2.0-only
//! This node's `corosync.conf` and `authkey`, compared with the active configuration.
//!
//! The [`Record`] tells why a file differs:
//!
//! | The file is | Meaning | Result |
//! | --- | --- | --- |
//! | as recorded, or there is no record | the cluster has changed | the file is updated |
//! | not as recorded | somebody has edited it | the change is pending until a reload |

use std::fs::File;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::bail;
use cluster_import::Proposal;
use cluster_rt::files;
use cluster_rt::key;
use cmand_config::Config;
use cmand_config::Layout;

use super::record::Record;
use super::render;
use crate::keygen::KEY_LEN;

/// A `corosync.conf` that was read and understood.
pub(super) struct Conf {
    pub(super) bytes: Vec<u8>,
    pub(super) proposal: Proposal,
}

/// The edits that are not active.
pub(super) struct Pending {
    pub(super) conf: Option<Conf>,
    pub(super) key: Option<Vec<u8>>,
}

pub(super) struct Local {
    path: PathBuf,
}

impl Local {
    pub(super) fn new(path: &Path) -> Self {
        let path = path.to_owned();
        Self { path }
    }

    /// Keeps other commands away from the files. Take it before reading the active configuration,
    /// or a slow command could write an older one.
    pub(super) fn lock(&self) -> Result<File> {
        let directory = self.path.with_file_name(".");
        File::open(&directory)
            .and_then(|file| file.lock().map(|()| file))
            .with_context(|| format!("locking {}", directory.display()))
    }

    /// An error about a line of the file.
    pub(super) fn error(&self, text: &str) -> anyhow::Error {
        anyhow!("{}: {text}", self.path.display())
    }

    pub(super) fn read(&self) -> Result<Vec<u8>> {
        std::fs::read(&self.path).with_context(|| format!("reading {}", self.path.display()))
    }

    pub(super) fn parse(&self, bytes: Vec<u8>, active: Option<&Config>) -> Result<Conf> {
        let has_witness = active.is_some_and(|it| it.quorum.witness.is_some());
        let proposal = Proposal::parse(&bytes, has_witness).map_err(|it| self.error(&it))?;
        Ok(Conf { bytes, proposal })
    }

    pub(super) fn key_path(&self, conf: &Conf) -> PathBuf {
        let named = conf.proposal.key_file.clone();
        named.unwrap_or_else(|| self.path.with_file_name("authkey"))
    }

    pub(super) fn record_path(&self) -> PathBuf {
        self.path.with_file_name(".conclave-applied")
    }

    /// Updates the files that the cluster has left behind, and returns the edits.
    pub(super) fn sync(&self, active: &Config) -> Result<Pending> {
        let old = Record::load(&self.record_path());
        let mut record = old.clone();
        let conf = self.sync_conf(active, &mut record)?;
        let key = match active.groupd.follows_corosync_conf {
            true => sync_key(&self.key_path(&conf), active, &mut record),
            false => Ok(None),
        };
        if record != old {
            record.store(&self.record_path())?;
        }
        Ok(Pending {
            conf: Some(conf).filter(|it| it.proposal.layout != Layout::of(active)),
            key: key?,
        })
    }

    fn sync_conf(&self, active: &Config, record: &mut Record) -> Result<Conf> {
        let layout = Layout::of(active);
        // The tools delete the file of a node that they destroy.
        let is_required = active.groupd.follows_corosync_conf && record.has_conf();
        let is_missing = !is_required && !self.path.exists();
        let bytes = if is_missing { Vec::new() } else { self.read()? };
        let is_edited =
            !is_missing && (record.has_edited_conf(&bytes) || record.has_layout(&layout));
        let conf = match self.parse(bytes.clone(), Some(active)) {
            Ok(conf) if conf.proposal.layout == layout => conf,
            conf if is_edited => return conf,
            Err(error) if !is_missing && record.has_conf() => return Err(error),
            conf => {
                let base = conf.is_ok().then(|| String::from_utf8_lossy(&bytes));
                let text = render::conf(&layout, base.as_deref());
                if !is_missing && !render::is_rendered(&bytes) {
                    set_aside(&self.path, "before-conclave")?;
                }
                files::replace(&self.path, text.as_bytes(), 0o644)
                    .with_context(|| format!("writing {}", self.path.display()))?;
                self.parse(text.into_bytes(), Some(active))?
            }
        };
        record.set_conf(&conf.bytes, &layout);
        Ok(conf)
    }

    /// Fails with the first pending edit.
    pub(super) fn check_applied(&self, pending: &Pending, active: &Config) -> Result<()> {
        let conf = pending.conf.as_ref();
        let difference = conf.and_then(|it| it.proposal.difference(&Layout::of(active)));
        let remedy = match active.groupd.follows_corosync_conf {
            true => "run `corosync-cfgtool -R` to apply that",
            false => {
                "changes have no effect without follow_corosync_conf in cluster.toml. Use \
                 `cman_tool config push`, and delete this file to have it generated again"
            }
        };
        if let Some(difference) = difference {
            return Err(self.error(&format!("{difference}; {remedy}")));
        }
        if pending.key.is_some() {
            bail!("corosync's authkey is not the cluster key; {remedy}");
        }
        Ok(())
    }
}

/// Returns the key in `path` if it is to become the cluster key.
fn sync_key(path: &Path, active: &Config, record: &mut Record) -> Result<Option<Vec<u8>>> {
    let in_use = key::read(&active.cluster.key_file)?;
    let (own, name) = (read_authkey(path)?, path.display());
    // A rotation appends to the new key what a witness needs.
    let is_in_use = own.as_ref().is_some_and(|own| in_use.starts_with(own));
    match own {
        Some(own) if own == in_use => {}
        Some(own) if record.has_retired(&own) && !is_in_use => bail!(
            "{name} has a key that the cluster has retired; delete the file to get the active key"
        ),
        Some(own) if record.has_edited_key(&own) && !is_in_use => return Ok(Some(own)),
        _ if in_use.len() < KEY_LEN => bail!(
            "the cluster key is too short to become {name}, so added nodes could not join; run \
             `cman_tool key rotate`"
        ),
        _ => {
            if own.is_some() && !record.has_key() {
                set_aside(path, "before-conclave")?;
            }
            write(path, &in_use)?;
            if let Some(own) = own.filter(|_| is_in_use) {
                record.set_key(&own);
            }
        }
    }
    record.set_key(&in_use);
    Ok(None)
}

/// Reads an `authkey`, if it exists, and makes it private. `pvecm add` leaves it world-readable.
pub(super) fn read_authkey(path: &Path) -> Result<Option<Vec<u8>>> {
    let Ok(metadata) = path.metadata() else {
        return Ok(None);
    };
    if metadata.permissions().mode() & 0o177 != 0 {
        std::fs::set_permissions(path, Permissions::from_mode(files::PRIVATE_FILE))
            .with_context(|| format!("changing the mode of {}", path.display()))?;
    }
    Ok(Some(key::read(path)?))
}

/// Replaces a file that only root may read.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    files::replace(path, bytes, files::PRIVATE_FILE)
        .with_context(|| format!("writing {}", path.display()))
}

/// Renames a file, if it exists, to `PATH.SUFFIX`, or else `PATH.SUFFIX.1` and so on.
pub(super) fn set_aside(path: &Path, suffix: &str) -> Result<()> {
    let first = path.with_added_extension(suffix);
    let (mut copy, mut count) = (first.clone(), 0);
    while copy.symlink_metadata().is_ok() {
        count += 1;
        copy = first.with_added_extension(count.to_string());
    }
    match files::rename(path, &copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("renaming {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_was_extended_for_a_witness_is_retired_in_both_forms() {
        let directory = tempfile::tempdir().unwrap();
        let [authkey, key_file] = ["authkey", "key"].map(|name| directory.path().join(name));
        let text = format!(
            "[cluster]\nname = 'a'\nkey_file = {key_file:?}\n\
             [[node]]\nid = 1\nname = 'a'\naddress = '10.0.0.1'"
        );
        let (config, mut record) = (cmand_config::parse(&text).unwrap(), Record::default());
        let mut sync = |own: u8, in_use: u8| {
            write(&authkey, &[own; 256]).unwrap();
            write(&key_file, &[&[in_use; 256][..], &[9; 48]].concat()).unwrap();
            sync_key(&authkey, &config, &mut record)
        };
        assert_eq!(sync(1, 1).unwrap(), None);
        assert_eq!(sync(1, 1).unwrap(), None);
        assert_eq!(sync(2, 1).unwrap(), Some(vec![2; 256]));
        assert_eq!(sync(2, 2).unwrap(), None);
        assert!(sync(1, 2).unwrap_err().to_string().contains("retired"));
    }
}
