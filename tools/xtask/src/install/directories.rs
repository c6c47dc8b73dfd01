// SPDX-License-Identifier: GPL-2.0-only
//! The directories of an installation, as the installed system sees them.

use std::fs;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Result;
use anyhow::ensure;
use nix::unistd::AccessFlags;

/// The prefix of an installation from source.
pub(super) const LOCAL: &str = "/usr/local";

/// The `PATH` that systemd gives to services.
const SERVICE_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Where the files go.
#[derive(Debug)]
pub(super) struct Directories {
    /// Stands for `/`. No installed file mentions it.
    destdir: PathBuf,
    /// The programs.
    pub sbin: PathBuf,
    /// Manual pages, documents, schemas and completions.
    pub share: PathBuf,
    /// The parent of `systemd/`, `udev/`, `modprobe.d/` and `modules-load.d/`.
    pub lib: PathBuf,
    /// Whether this is the tree that the Debian packages are made of.
    pub is_debian: bool,
}

impl Directories {
    /// The layout of the Debian packages.
    pub(super) fn debian(destdir: &Path) -> Directories {
        Directories {
            destdir: destdir.to_owned(),
            sbin: "/usr/sbin".into(),
            share: "/usr/share".into(),
            lib: "/usr/lib".into(),
            is_debian: true,
        }
    }

    /// The layout for any distribution.
    pub(super) fn below(destdir: &Path, prefix: &Path) -> Directories {
        let mut directories = Directories {
            destdir: destdir.to_owned(),
            sbin: prefix.join("sbin"),
            share: prefix.join("share"),
            lib: prefix.join("lib"),
            is_debian: false,
        };
        // A user who installs into a directory of their own has no use for system services.
        let local = Path::new(LOCAL).join("lib");
        if !directories.is_found_by_systemd() && directories.is_writable(&local) {
            directories.lib = local;
        }
        directories
    }

    /// Whether systemd and udev search [`Self::lib`].
    pub(super) fn is_found_by_systemd(&self) -> bool {
        self.lib == Path::new("/usr/lib") || self.lib == Path::new(LOCAL).join("lib")
    }

    /// The path to write for a path of the installed system.
    pub(super) fn staged(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.destdir.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Finds what would stop the installation, before anything is built or written.
    pub(super) fn check_writable(&self) -> Result<()> {
        for dir in [&self.sbin, &self.share, &self.lib] {
            ensure!(
                self.is_writable(dir),
                "cannot write to {}; add --sudo to build as this user and install as root, or \
                 choose another --prefix or --destdir",
                self.staged(dir).display()
            );
        }
        Ok(())
    }

    /// Whether this user can create `dir`, or files in it.
    pub(super) fn is_writable(&self, dir: &Path) -> bool {
        let dir = self.staged(dir);
        let nearest = dir.ancestors().find(|dir| fs::metadata(dir).is_ok());
        let rights = AccessFlags::W_OK | AccessFlags::X_OK;
        nearest.is_some_and(|dir| dir.is_dir() && nix::unistd::access(dir, rights).is_ok())
    }

    /// Adapts a systemd unit, which is written for `/usr/sbin`.
    pub(super) fn unit(&self, text: &str) -> String {
        let sbin = self.sbin.display();
        let mut start = format!("ExecStart={sbin}/");
        if !SERVICE_PATH
            .split(':')
            .any(|dir| self.sbin == Path::new(dir))
        {
            // The daemons look for fence agents, such as fence_vm, in PATH.
            start.insert_str(0, &format!("Environment=PATH={sbin}:{SERVICE_PATH}\n"));
        }
        text.replace("ExecStart=/usr/sbin/", &start)
            .replace("ExecStart=@/usr/sbin/", &format!("ExecStart=@{sbin}/"))
    }
}

/// Parses a directory that is written into systemd units without quoting.
pub(super) fn parse_dir(text: &str) -> Result<PathBuf> {
    let dir = std::path::absolute(text)?;
    let is_plain = |c: char| c.is_alphanumeric() || "/._+-@~,=".contains(c);
    ensure!(
        dir.to_string_lossy().chars().all(is_plain),
        "{} cannot be named in a systemd unit; use only letters, digits and /._+-@~,=",
        dir.display()
    );
    Ok(dir)
}
