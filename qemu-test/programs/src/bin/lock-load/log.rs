// SPDX-License-Identifier: GPL-2.0-only
//! Appends to the log on a shared disk that `qemu-test/src/disk_log.rs` describes and checks.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::Context;
use anyhow::Result;

const SECTOR: usize = 512;

#[repr(align(512))]
struct Sector([u8; SECTOR]);

pub(crate) struct Log {
    disk: File,
    /// All sectors before this one are used.
    end: u64,
}

impl Log {
    pub(crate) fn open(path: &str) -> Result<Self> {
        let mut options = File::options();
        options.read(true).write(true);
        let disk = options.custom_flags(nix::libc::O_DIRECT).open(path);
        let disk = disk.with_context(|| format!("cannot open {path}"))?;
        Ok(Self { disk, end: 0 })
    }

    /// Writes a line to the first unused sector. Only the lock keeps other writers out.
    pub(crate) fn append(&mut self, line: &str) -> Result<()> {
        for stride in [256, 16, 1] {
            while self.is_used(self.end + stride - 1)? {
                self.end += stride;
            }
        }
        let mut sector = Sector([0; SECTOR]);
        writeln!(&mut sector.0[..], "{line}")?;
        let written = self.disk.write_all_at(&sector.0, self.end * SECTOR as u64);
        written.context("cannot write the log")
    }

    fn is_used(&self, index: u64) -> Result<bool> {
        let mut sector = Sector([0; SECTOR]);
        let read = self
            .disk
            .read_exact_at(&mut sector.0, index * SECTOR as u64);
        read.context("cannot read the log; the disk may be full")?;
        Ok(sector.0[0] != 0)
    }
}
