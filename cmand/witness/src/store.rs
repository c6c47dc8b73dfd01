// SPDX-License-Identifier: GPL-2.0-only
//! The state directory: one file for each enrolment, named by its id.
//!
//! Commands create and delete the files. The daemon only overwrites them, so it needs no free space
//! and cannot bring a removed enrolment back.

use std::collections::BTreeSet;
use std::fs::File;
use std::fs::OpenOptions;
use std::fs::TryLockError;
use std::io;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_rt::files;
use witness_core::Enrolment;
use witness_core::EnrolmentId;
use witness_core::Request;
use witness_core::stored;

pub(crate) const PATH: &str = "/var/lib/conclave-witness";

pub(crate) struct Store {
    directory: PathBuf,
}

/// Root runs the commands in a directory that the daemon's user can modify.
fn options() -> OpenOptions {
    let mut options = File::options();
    options.custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK);
    options.mode(files::PRIVATE_FILE);
    options
}

/// Overwrites a record, durably.
pub(crate) fn write(
    file: &File,
    enrolment: &Enrolment,
    latest: Option<&Request>,
) -> io::Result<()> {
    file.write_all_at(&stored::encode(enrolment, latest), 0)?;
    file.sync_data()
}

impl Store {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    fn path(&self, id: EnrolmentId) -> PathBuf {
        self.directory.join(id.to_string())
    }

    fn cannot(&self, verb: &str) -> String {
        format!("cannot {verb} {}", self.directory.display())
    }

    fn open_directory(&self) -> Result<File> {
        files::make_directory(&self.directory, 0o700).context(self.cannot("create"))?;
        File::open(&self.directory).context(self.cannot("open"))
    }

    /// Excludes other daemons, which would grant the same views again. `None` if one is running.
    pub(crate) fn lock(&self) -> Result<Option<File>> {
        let directory = self.open_directory()?;
        match directory.try_lock() {
            Ok(()) => Ok(Some(directory)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).context(self.cannot("lock")),
        }
    }

    pub(crate) fn ids(&self) -> Result<BTreeSet<EnrolmentId>> {
        let entries = self
            .directory
            .read_dir()
            .and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.context(self.cannot("read"))?.into_iter();
        Ok(entries
            .filter_map(|entry| EnrolmentId::parse(entry.file_name().to_str()?))
            .collect())
    }

    pub(crate) fn read(&self, id: EnrolmentId) -> Result<(Enrolment, Option<Request>)> {
        let mut bytes = Vec::new();
        let file = options().read(true).open(self.path(id))?;
        file.take(stored::LENGTH as u64 + 1)
            .read_to_end(&mut bytes)?;
        let (enrolment, latest) = stored::decode(&bytes)?;
        ensure!(
            enrolment.id == id,
            "the file belongs to enrolment {}",
            enrolment.id
        );
        Ok((enrolment, latest))
    }

    /// Opens an existing record for [`write`].
    pub(crate) fn open(&self, id: EnrolmentId) -> io::Result<File> {
        options().write(true).open(self.path(id))
    }

    /// Creates a record that belongs to the owner of the directory.
    pub(crate) fn create(&self, enrolment: &Enrolment) -> Result<()> {
        let owner = self.open_directory()?.metadata()?;
        let path = self.path(enrolment.id);
        let new = path.with_extension("new");
        let created = options()
            .write(true)
            .create_new(true)
            .open(&new)
            .and_then(|file| {
                if nix::unistd::geteuid().is_root() {
                    std::os::unix::fs::fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
                }
                write(&file, enrolment, None)?;
                files::rename(&new, &path)
            });
        if created.is_err() {
            // It may not exist.
            let _ = std::fs::remove_file(new);
        }
        created.context(self.cannot("create a record in"))
    }

    pub(crate) fn remove(&self, id: EnrolmentId) -> Result<()> {
        std::fs::remove_file(self.path(id)).context(self.cannot("remove the record from"))?;
        self.open_directory()?
            .sync_all()
            .context(self.cannot("sync"))
    }
}
