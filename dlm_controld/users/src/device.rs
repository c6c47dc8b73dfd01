// SPDX-License-Identifier: GPL-2.0-only
//! Device numbers.

use std::fmt;
use std::path::Path;
use std::path::PathBuf;

use nix::sys::stat::major;
use nix::sys::stat::minor;

use crate::files::field;
use crate::files::text;

/// The major and minor number of a device, or of the file system on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Device(pub u32, pub u32);

impl Device {
    /// Parses `8:16` or `8,16`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once([':', ','])?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }

    /// Parses `fd:10`, as in `/proc/locks` and a process's `maps`.
    #[must_use]
    pub fn parse_hex(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once(':')?;
        let number = |digits| u32::from_str_radix(digits, 16).ok();
        Some(Self(number(major)?, number(minor)?))
    }

    pub(crate) fn of_stat(number: u64) -> Self {
        Self(major(number) as u32, minor(number) as u32)
    }

    /// The device that has this directory in sysfs.
    pub(crate) fn of_directory(directory: &Path) -> Option<Self> {
        Self::parse(&text(&directory.join("dev")))
    }

    /// The directory of a block device in sysfs.
    #[must_use]
    pub fn directory(self, root: &Path) -> PathBuf {
        root.join(format!("sys/dev/block/{self}"))
    }

    /// The file of a block device, such as `/dev/dm-3`.
    #[must_use]
    pub fn file(self, root: &Path) -> Option<PathBuf> {
        let uevent = text(&self.directory(root).join("uevent"));
        Some(root.join("dev").join(field(&uevent, "DEVNAME=")?))
    }
}

impl fmt::Display for Device {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.0, self.1)
    }
}
