// SPDX-License-Identifier: GPL-2.0-only
//! Opens a path for the duration of one command.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::OpenOptionsExt;

use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::Outcome;
use storage_core::disk::Path;
use storage_core::disk::Protocol;

use crate::nvme::Namespace;
use crate::scsi;
use crate::sysfs::Sysfs;

/// The largest logical block of Linux.
const BLOCK_BYTES: usize = 64 << 10;

pub(crate) struct Device<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> Device<'a> {
    /// Opens it read-only, because udev rescans a disk after each writer.
    pub(crate) fn open(path: &'a Path) -> Result<Self, Error> {
        let name = format!("/dev/{}", path.name.replace('!', "/"));
        let file = File::options()
            .read(true)
            .custom_flags(nix::libc::O_DIRECT)
            .open(name)?;
        if Sysfs::local().path(&path.name) != *path {
            return Err(Error::Failed(format!("{} is now another disk", path.name)));
        }
        Ok(Self { path, file })
    }

    pub(crate) fn execute(&self, command: Command) -> Outcome {
        let (file, attribute) = (&self.file, |it| {
            Sysfs::local().attribute(&self.path.name, it)
        });
        match self.path.protocol {
            Protocol::Scsi => scsi::execute(
                file,
                attribute("queue/logical_block_size").parse().unwrap_or(512),
                &attribute("device/vendor"),
                command,
            ),
            Protocol::Nvme | Protocol::Other if command == Command::ReadBlock => {
                read_block(file).map(|()| Answer::Done)
            }
            Protocol::Nvme => Namespace {
                file,
                id: attribute("nsid").parse().unwrap_or(0),
            }
            .execute(command),
            Protocol::Other => Err(Error::Unsupported),
        }
    }
}

fn read_block(file: &File) -> Result<(), Error> {
    let mut buffer = vec![0; 2 * BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    Ok(file.read_exact_at(&mut buffer[start..][..BLOCK_BYTES], 0)?)
}
