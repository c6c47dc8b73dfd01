// SPDX-License-Identifier: GPL-2.0-only
//! The few file operations that configfs and sysfs need, behind a trait: their
//! order and their bytes are the interface, and tests look at both.

#[cfg(test)]
pub(super) mod fake;

use std::fs::File;
use std::fs::OpenOptions;
use std::fs::Permissions;
use std::io;
use std::io::Read;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use dlm_client::device;

use super::KernelError;

/// Directories, attributes and devices.
pub(crate) trait Files: Send + Sync {
    /// Names of the directories in a directory, sorted; none when it does not
    /// exist. Attribute files are not listed.
    fn directories(&self, path: &Path) -> io::Result<Vec<String>>;

    fn make_directory(&self, path: &Path) -> io::Result<()>;

    fn remove_directory(&self, path: &Path) -> io::Result<()>;

    /// Lets nobody but root read a directory, or enter it.
    fn hide_directory(&self, path: &Path) -> io::Result<()>;

    /// The text of an attribute.
    fn read(&self, path: &Path) -> io::Result<String>;

    /// One write of all the bytes to an existing attribute.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Opens a misc device, for as long as the file lives.
    fn open_device(&self, name: &str) -> Result<File, KernelError>;

    /// All records of the kernel log, in the format of `/dev/kmsg`.
    fn kernel_log(&self) -> io::Result<String>;
}

/// The longest record of `/dev/kmsg`; a read with a smaller buffer fails.
const RECORD_MAX: usize = 8192;

/// Files of this machine; tests keep theirs in memory.
pub(crate) struct RealFiles;

impl Files for RealFiles {
    fn directories(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn make_directory(&self, path: &Path) -> io::Result<()> {
        std::fs::create_dir(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path)
    }

    fn hide_directory(&self, path: &Path) -> io::Result<()> {
        std::fs::set_permissions(path, Permissions::from_mode(0o700))
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        std::fs::read_to_string(path)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let written = OpenOptions::new().write(true).open(path)?.write(bytes)?;
        if written != bytes.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(())
    }

    fn open_device(&self, name: &str) -> Result<File, KernelError> {
        Ok(device::open(name, OpenOptions::new().read(true))?)
    }

    fn kernel_log(&self) -> io::Result<String> {
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(nix::libc::O_NONBLOCK);
        let mut file = options.open("/dev/kmsg")?;
        let (mut log, mut record) = (String::new(), [0; RECORD_MAX]);
        loop {
            match file.read(&mut record) {
                Ok(0) => return Ok(log),
                Ok(length) => log += &String::from_utf8_lossy(&record[..length]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(log),
                // Records were overwritten, and may have superseded those that were read.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => log.clear(),
                Err(error) => return Err(error),
            }
        }
    }
}
