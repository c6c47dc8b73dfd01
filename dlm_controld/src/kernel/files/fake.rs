// SPDX-License-Identifier: GPL-2.0-only
//! A model of the module's directories that writes down every operation with its bytes.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Mutex;

use super::Files;
use crate::kernel::KernelError;
use crate::kernel::configfs::ADDRESS_LENGTH;
use crate::kernel::configfs::CONFIGFS;
use crate::kernel::configfs::SYSFS;

/// A model of configfs and sysfs: directories exist when made, attributes exist
/// in their directories, a directory with children made by hand stays.
#[derive(Default)]
pub(in crate::kernel) struct FakeFiles {
    directories: Mutex<BTreeSet<PathBuf>>,
    journal: Mutex<Vec<String>>,
    /// Lines of the journal that fail instead, once each.
    refused: Mutex<Vec<String>>,
    /// The values of attributes by name; `None`: this kernel does not have the attribute.
    attributes: BTreeMap<&'static str, Option<&'static str>>,
}

impl FakeFiles {
    pub(in crate::kernel) fn new(lockspaces: &[&str]) -> Self {
        let files = Self::default();
        for lockspace in lockspaces {
            files.add(&Path::new(SYSFS).join(lockspace));
        }
        files
    }

    /// The same with a value for all attributes of this name, or without them.
    pub(in crate::kernel) fn with(
        mut self,
        name: &'static str,
        value: Option<&'static str>,
    ) -> Self {
        self.attributes.insert(name, value);
        self
    }

    /// The value of an attribute that exists.
    fn attribute(&self, path: &Path) -> io::Result<&'static str> {
        let name = path.file_name().unwrap().to_str().unwrap();
        let value = self.attributes.get(name).copied().unwrap_or(Some("alpha"));
        let value = value.filter(|_| self.exists(path.parent().unwrap()));
        value.ok_or(io::ErrorKind::NotFound.into())
    }

    pub(in crate::kernel) fn add(&self, path: &Path) {
        self.directories.lock().unwrap().insert(path.to_owned());
    }

    /// Has the next operation of this line fail for want of memory.
    pub(in crate::kernel) fn refuse_once(&self, line: &str) {
        self.refused.lock().unwrap().push(line.to_owned());
    }

    fn check(&self, line: &str) -> io::Result<()> {
        let line = shorten(line);
        let mut refused = self.refused.lock().unwrap();
        let Some(at) = refused.iter().position(|one| *one == line) else {
            return Ok(());
        };
        refused.remove(at);
        Err(io::ErrorKind::OutOfMemory.into())
    }

    fn note(&self, line: &str) {
        self.journal.lock().unwrap().push(shorten(line));
    }

    pub(in crate::kernel) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.journal.lock().unwrap())
    }

    /// Groups that the module makes itself: `comms`, `spaces`, `nodes`.
    fn is_default(path: &Path) -> bool {
        path.file_name()
            .is_some_and(|name| name == "comms" || name == "spaces" || name == "nodes")
    }

    fn exists(&self, path: &Path) -> bool {
        let path = if Self::is_default(path) {
            path.parent().unwrap()
        } else {
            path
        };
        path == Path::new(CONFIGFS) || self.directories.lock().unwrap().contains(path)
    }

    pub(in crate::kernel) fn children(&self, path: &Path) -> Vec<String> {
        let all = self.directories.lock().unwrap();
        let of = all.iter().filter(|child| child.parent() == Some(path));
        of.map(|child| child.file_name().unwrap().to_str().unwrap().to_owned())
            .collect()
    }
}

/// A line with short names for the two places.
fn shorten(line: &str) -> String {
    line.replace(CONFIGFS, "C").replace(SYSFS, "S")
}

impl Files for FakeFiles {
    fn directories(&self, path: &Path) -> io::Result<Vec<String>> {
        Ok(self.children(path))
    }

    fn make_directory(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path.parent().unwrap()) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if self.exists(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let line = format!("mkdir {}", path.display());
        self.check(&line)?;
        self.add(path);
        self.note(&line);
        Ok(())
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        for group in ["", "comms", "spaces", "nodes"] {
            if !self.children(&path.join(group)).is_empty() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
        }
        let line = format!("rmdir {}", path.display());
        self.check(&line)?;
        self.directories.lock().unwrap().remove(path);
        self.note(&line);
        Ok(())
    }

    fn hide_directory(&self, path: &Path) -> io::Result<()> {
        match self.exists(path) {
            true => Ok(()),
            false => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        Ok(format!("{}\n", self.attribute(path)?))
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.attribute(path)?;
        let shown = if bytes.len() == ADDRESS_LENGTH {
            let zeroes = bytes[24..].iter().all(|byte| *byte == 0);
            format!("{:?} and zeroes: {zeroes}", &bytes[..24])
        } else {
            format!("{:?}", std::str::from_utf8(bytes).unwrap())
        };
        self.note(&format!("write {} {shown}", path.display()));
        Ok(())
    }

    fn open_device(&self, name: &str) -> Result<File, KernelError> {
        self.note(&format!("open {name}"));
        Ok(File::open("/dev/null").unwrap())
    }

    fn kernel_log(&self) -> io::Result<String> {
        let log = self.attributes.get("kmsg").copied().flatten();
        Ok(log.ok_or(io::ErrorKind::PermissionDenied)?.to_owned())
    }
}
