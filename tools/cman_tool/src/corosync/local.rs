// SPDX-License-Identifier: GPL-2.0-only
//! This node's `corosync.conf` and `authkey`, compared with the active configuration.
//!
//! A file that differs is updated only if the [`Record`] shows that the cluster has changed since.
//! Otherwise it has an edit, which waits for a reload or a start.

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
use cmand_config::corosync::PATH;
use cmand_config::corosync::is_unconfirmed;

use super::record::Record;
use super::render;
use super::render::Timeout;
use crate::keygen::KEY_LEN;
use crate::options::Options;

/// A `corosync.conf` that was read and understood.
pub(crate) struct Conf {
    pub(super) bytes: Vec<u8>,
    pub(crate) proposal: Proposal,
}

/// The files, as a running node has found them.
pub(super) struct Reading {
    pub(super) conf: Conf,
    /// The `authkey`, if it is to become the cluster key.
    pub(super) key: Option<Vec<u8>>,
    /// See [`Record::needs_vote`].
    pub(super) needs_vote: bool,
}

pub(crate) struct Local {
    path: PathBuf,
}

impl Local {
    pub(crate) fn new(path: &Path) -> Self {
        let path = path.to_owned();
        Self { path }
    }

    pub(crate) fn standard() -> Self {
        Self::new(PATH.as_ref())
    }

    pub(crate) fn load(&self, config: Option<&Config>) -> Result<Conf> {
        self.parse(self.read()?, config)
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
    pub(crate) fn error(&self, text: &str) -> anyhow::Error {
        anyhow!("{}: {text}", self.path.display())
    }

    fn read(&self) -> Result<Vec<u8>> {
        std::fs::read(&self.path).with_context(|| format!("reading {}", self.path.display()))
    }

    fn parse(&self, bytes: Vec<u8>, active: Option<&Config>) -> Result<Conf> {
        let proposal = Proposal::parse(&bytes, active).map_err(|reason| self.error(&reason))?;
        Ok(Conf { bytes, proposal })
    }

    pub(crate) fn key_path(&self, conf: &Conf) -> PathBuf {
        let named = conf.proposal.key_file.clone();
        named.unwrap_or_else(|| self.path.with_file_name("authkey"))
    }

    pub(super) fn record_path(&self) -> PathBuf {
        self.path.with_file_name(".conclave-applied")
    }

    /// Updates the files that the cluster has left behind.
    pub(super) fn sync(&self, options: &Options, active: &Config) -> Result<Reading> {
        let mut record = Record::load(&self.record_path());
        let incarnation = own_incarnation(options)?;
        let layout = Layout::of(active);
        let follows = active.groupd.follows_corosync_conf;
        let is_outdated = match self.read() {
            // The tools delete the file of a node that they destroy.
            Err(_) => !self.path.exists() && (!follows || record.is_empty()),
            Ok(bytes) if follows => record.is_outdated(&self.path, &bytes, &layout),
            Ok(bytes) => !record.has_edited_conf(&self.path, &bytes),
        };
        let has_voted = record.is_continuous(incarnation.as_deref()) && !is_unconfirmed(active);
        let may_update = has_voted || !active.is_permissive();
        let conf = if is_outdated && may_update {
            self.restore_conf(active, has_voted)?
        } else {
            self.load(Some(active))?
        };
        if conf.proposal.layout == layout {
            let incarnation = incarnation.filter(|_| !is_unconfirmed(active));
            record.set_conf(&self.path, &conf.bytes, &layout, incarnation.as_deref());
        } else if !record.is_empty() {
            record.set_unapplied_conf(&conf.bytes);
        }
        let key = if follows {
            sync_key(&self.key_path(&conf), active, &mut record)
        } else {
            Ok(None)
        };
        record.store(&self.record_path())?;
        Ok(Reading {
            conf,
            key: key?,
            needs_vote: record.needs_vote(active),
        })
    }

    /// Makes `corosync.conf` mean this configuration. An original is kept beside it. A node that
    /// has missed a change does not know the `config_version` of the other nodes' files.
    pub(super) fn restore_conf(&self, config: &Config, knows_version: bool) -> Result<Conf> {
        let layout = Layout::of(config);
        let old = match self.load(Some(config)) {
            Ok(conf) if conf.proposal.layout == layout => return Ok(conf),
            conf => conf.ok(),
        };
        let base = old.as_ref().map(|conf| &conf.bytes[..]);
        let timeout = Timeout::of(config, old.as_ref().map(|conf| &conf.proposal.layout));
        if self.read().is_ok_and(|bytes| !render::is_rendered(&bytes)) {
            keep_copy(&self.path)?;
        }
        let mut text = render::conf(&layout, timeout, base);
        if !knows_version {
            text = render::without_version(&text);
        }
        files::make_directory(&self.path.with_file_name("."), files::PUBLIC_DIRECTORY)
            .and_then(|()| files::replace(&self.path, text.as_bytes(), 0o644))
            .with_context(|| format!("writing {}", self.path.display()))?;
        self.load(Some(config))
    }

    /// The same for both files.
    pub(crate) fn restore(&self, config: &Config) -> Result<()> {
        let conf = self.restore_conf(config, false)?;
        let path = self.key_path(&conf);
        let key = key::read(&config.cluster.key_file)?;
        if std::fs::read(&path).is_ok_and(|old_key| old_key != key) {
            keep_copy(&path)?;
        }
        write(&path, &key)
    }

    /// Fails with the first edit that is not in effect.
    pub(super) fn check_applied(&self, pending: &Reading, active: &Config) -> Result<()> {
        let difference = pending.conf.proposal.difference(&Layout::of(active));
        let remedy = if active.groupd.follows_corosync_conf {
            "run `corosync-cfgtool -R` to apply that"
        } else {
            "changes have no effect without follow_corosync_conf in cluster.toml. Use `cman_tool \
             config push`, and delete this file to have it generated again"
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

/// The incarnation of this node, as cmand reports it.
fn own_incarnation(options: &Options) -> Result<Option<String>> {
    let me = crate::cmand::status(options)?.node;
    let nodes = crate::cmand::nodes(options)?;
    let own = nodes.into_iter().find(|node| node.node == me);
    let incarnation = own.and_then(|node| node.incarnation);
    Ok(incarnation.map(|incarnation| incarnation.to_string()))
}

/// Returns the key in `path` if it is to become the cluster key.
fn sync_key(path: &Path, active: &Config, record: &mut Record) -> Result<Option<Vec<u8>>> {
    let in_use = key::read(&active.cluster.key_file)?;
    let own = read_authkey(path)?;
    let name = path.display();
    // A rotation appends to the new key what a witness needs.
    let is_in_use = own.as_ref().is_some_and(|own| in_use.starts_with(own));
    let trusts_unrecorded_key = active.is_permissive() && !record.has_key();
    let is_edited = |own: &[u8]| record.has_edited_key(path, own) || trusts_unrecorded_key;
    match own {
        Some(own) if own == in_use => {}
        Some(own) if record.has_retired(&own) && !is_in_use => bail!(
            "{name} has a key that the cluster has retired; delete the file to get the active key"
        ),
        Some(own) if is_edited(&own) && !is_in_use => return Ok(Some(own)),
        _ if in_use.len() < KEY_LEN => bail!(
            "the cluster key is too short to become {name}, so added nodes could not join; run \
             `cman_tool key rotate`"
        ),
        _ => {
            if own.is_some() && !record.has_key() {
                keep_copy(path)?;
            }
            write(path, &in_use)?;
            if is_in_use && let Some(own) = own {
                record.rotate_key(path, &own);
            }
        }
    }
    record.rotate_key(path, &in_use);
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

/// `PATH.SUFFIX` if that is free, or else `PATH.SUFFIX.1` and so on.
fn free_name(path: &Path, suffix: &str) -> PathBuf {
    let first = path.with_added_extension(suffix);
    let mut name = first.clone();
    let mut count = 0;
    while name.symlink_metadata().is_ok() {
        count += 1;
        name = first.with_added_extension(count.to_string());
    }
    name
}

/// The file itself stays, because a start needs it.
fn keep_copy(path: &Path) -> Result<()> {
    std::fs::copy(path, free_name(path, "before-conclave"))
        .map(drop)
        .with_context(|| format!("copying {}", path.display()))
}

/// Renames a file, if it exists.
pub(super) fn set_aside(path: &Path, suffix: &str) -> Result<()> {
    match files::rename(path, &free_name(path, suffix)) {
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
        let authkey = directory.path().join("authkey");
        let key_file = directory.path().join("key");
        let text = format!(
            "[cluster]\nname = 'a'\nkey_file = {key_file:?}\n\
             [[node]]\nid = 1\nname = 'a'\naddress = '10.0.0.1'"
        );
        let config = cmand_config::parse(&text).unwrap();
        let mut record = Record::default();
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
