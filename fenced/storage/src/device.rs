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
use crate::scsi::Unit;
use crate::sysfs::Sysfs;
use crate::timeout::Timeout;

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

    fn attribute(&self, name: &str) -> String {
        Sysfs::local().attribute(&self.path.name, name)
    }

    /// Executes a command. A registration must follow its decision within `DISPATCH_MS`.
    pub(crate) fn execute(&self, command: Command) -> Outcome {
        let file = &self.file;
        let timeout = if matches!(command, Command::Register(_)) {
            Timeout::of_registration()
        } else {
            Timeout::of_disk(&self.attribute("queue/io_timeout"))
        };
        match self.path.protocol {
            _ if command == Command::ReadBlock => self.read_block(),
            Protocol::Scsi => {
                let vendor = self.attribute("device/vendor");
                Unit {
                    file,
                    vendor,
                    timeout,
                }
                .execute(command)
            }
            Protocol::Nvme => {
                let id = self.attribute("nsid").parse().unwrap_or(0);
                Namespace { file, id, timeout }.execute(command)
            }
            Protocol::Other => Err(Error::Unsupported),
        }
    }

    /// An ordinary read has the disk's own timeout, and the kernel keeps it from standby ports.
    fn read_block(&self) -> Outcome {
        let length = self.attribute("queue/logical_block_size").parse();
        let length = length.unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
        let mut buffer = vec![0; 2 * BLOCK_BYTES];
        let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
        self.file.read_exact_at(&mut buffer[start..][..length], 0)?;
        Ok(Answer::Done)
    }
}
