// SPDX-License-Identifier: GPL-2.0-only
//! Finds a node's shared disks, and sends them SCSI and NVMe commands.
//!
//! Any function here can hang on a disk, so fenced calls them only through the [`helper`] process.
//! Commands go to the paths of a LUN. No device-mapper device is opened, so none is kept busy.
//! `storage-core` makes all decisions.

pub mod admin;
mod device;
pub mod helper;
#[expect(
    unsafe_code,
    reason = "pass-through commands are ioctls that carry pointers"
)]
mod ioctl;
mod lvm;
mod multipath;
pub mod nvme;
pub mod scsi;
mod survey;
mod sysfs;
mod timeout;
mod users;

/// Whether the kernel has a lockspace. This reads only a directory of sysfs, and cannot hang.
#[must_use]
pub fn has_lockspaces() -> bool {
    !sysfs::Sysfs::local().lockspaces().is_empty()
}

/// Whether a lockspace may guard a disk. Like [`has_lockspaces`], this cannot hang.
#[must_use]
pub fn has_users() -> bool {
    let sysfs = sysfs::Sysfs::local();
    // The names of OCFS2's and md's lockspaces are UUIDs.
    let has_gfs2 = !sysfs.list("sys/fs/gfs2").is_empty();
    sysfs
        .lockspaces()
        .iter()
        .any(|it| has_gfs2 || it.starts_with("lvm_") || it.len() >= 32)
}
