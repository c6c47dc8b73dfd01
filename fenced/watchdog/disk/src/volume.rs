// SPDX-License-Identifier: GPL-2.0-only
//! Direct I/O on one disk. Any call can block for as long as the disk hangs.

use std::fs::File;
use std::io::ErrorKind;
use std::io::Seek;
use std::io::SeekFrom;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::libc;

use crate::error::Fault;
use crate::format::Header;
use crate::format::Record;
use crate::format::Table;

/// The largest sector size, and the alignment of buffers.
const SECTOR_MAX: usize = 4096;

/// How a disk is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// Fails if this node has the disk mounted, or as a part of another device.
    Exclusive,
}

/// An open disk or image file.
#[derive(Debug)]
pub(crate) struct Volume {
    file: File,
    sector_size: usize,
}

impl Volume {
    pub(crate) fn open(path: &Path, access: Access) -> Result<Self, Fault> {
        // Opening a character device can have effects: it starts a watchdog.
        let kind = path.metadata()?.file_type();
        if !kind.is_block_device() && !kind.is_file() {
            return Err(Fault::NotADisk);
        }
        let exclusive = match access {
            Access::Exclusive => libc::O_EXCL,
            Access::Read | Access::Write => 0,
        };
        let file = File::options()
            .read(true)
            .write(access != Access::Read)
            .custom_flags(libc::O_DIRECT | libc::O_DSYNC | exclusive)
            .open(path)?;
        // The logical sector is the smallest direct read that the device accepts.
        let sector_size = 512;
        let mut volume = Self { file, sector_size };
        loop {
            match volume.bytes(0, 1) {
                Err(Fault::Io(error))
                    if error.kind() == ErrorKind::InvalidInput
                        && volume.sector_size < SECTOR_MAX =>
                {
                    volume.sector_size *= 2;
                }
                result => return result.map(|_| volume),
            }
        }
    }

    pub(crate) fn sector_size(&self) -> usize {
        self.sector_size
    }

    pub(crate) fn sectors(&self) -> Result<usize, Fault> {
        Ok(((&self.file).seek(SeekFrom::End(0))? / self.sector_size as u64) as usize)
    }

    /// Reads `count` whole sectors.
    pub(crate) fn bytes(&self, first: usize, count: usize) -> Result<Vec<u8>, Fault> {
        let mut memory = Vec::new();
        let buffer = aligned(&mut memory, count * self.sector_size);
        match self.file.read_exact_at(buffer, self.offset(first)) {
            Ok(()) => Ok(buffer.to_vec()),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(Fault::TooSmall),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn records(&self, first: usize, count: usize) -> Result<Vec<Record>, Fault> {
        let bytes = self.bytes(first, count)?;
        let sectors = bytes.chunks(self.sector_size);
        Ok(sectors.filter_map(<[u8]>::first_chunk).copied().collect())
    }

    pub(crate) fn header(&self) -> Result<Header, Fault> {
        Header::decode(&self.records(0, 1)?[0], self.sector_size)
    }

    pub(crate) fn table(&self) -> Result<Table, Fault> {
        let header = self.header()?;
        let records = self.records(1, 2 * usize::from(header.slots))?;
        Ok(Table::decode(header, &records))
    }

    /// Writes one sector, and reads it back.
    pub(crate) fn write(&self, sector: usize, record: &Record) -> Result<(), Fault> {
        let mut memory = Vec::new();
        let buffer = aligned(&mut memory, self.sector_size);
        buffer[..record.len()].copy_from_slice(record);
        self.file.write_all_at(buffer, self.offset(sector))?;
        if self.bytes(sector, 1)? != buffer {
            return Err(Fault::Mismatch);
        }
        Ok(())
    }

    fn offset(&self, sector: usize) -> u64 {
        sector as u64 * self.sector_size as u64
    }
}

/// A zeroed buffer for direct I/O, inside the empty `memory`.
fn aligned(memory: &mut Vec<u8>, length: usize) -> &mut [u8] {
    memory.resize(length + SECTOR_MAX, 0);
    let start = memory.as_ptr().align_offset(SECTOR_MAX);
    &mut memory[start..][..length]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_fails_or_is_dropped_is_an_error() {
        let write = |path| {
            let file = File::options().read(true).write(true).open(path).unwrap();
            let sector_size = 512;
            Volume { file, sector_size }.write(2, &[1; _])
        };
        assert!(matches!(write("/dev/full"), Err(Fault::Io(_))));
        assert!(matches!(write("/dev/zero"), Err(Fault::Mismatch)));
    }
}
