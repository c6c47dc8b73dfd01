// SPDX-License-Identifier: GPL-2.0-only
//! libcpg's zero-copy buffers: files that a client creates, maps and names in a request.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;

use groupd_core::ipc::MESSAGE_LIMIT;
use nix::libc;

/// The only places where libcpg creates buffers. Any other path could block, or cross a link.
const PREFIXES: [&str; 2] = ["/dev/shm/corosync_zerocopy-", "/var/run/corosync_zerocopy-"];

/// Buffers of one connection. Each costs a descriptor.
const LIMIT: usize = 256;

/// Offsets in a buffer.
const TOKEN: u64 = 8;
const REQUEST: u64 = 16;
const LENGTH: u64 = 48;
const PAYLOAD: u64 = 56;

#[derive(Debug, Default)]
pub(super) struct Buffers {
    last: u64,
    files: BTreeMap<u64, File>,
}

impl Buffers {
    /// Opens and unlinks a buffer, if it is a regular file with one name that `uid` owns.
    pub(super) fn open(&mut self, path: &[u8], uid: u32) -> Option<()> {
        let path = std::str::from_utf8(path).ok()?;
        let suffix = PREFIXES
            .iter()
            .find_map(|prefix| path.strip_prefix(prefix))?;
        if suffix.contains('/') || self.files.len() >= LIMIT {
            return None;
        }
        let open = |path, flags| {
            File::options()
                .read(true)
                .write(true)
                .custom_flags(flags)
                .open(path)
        };
        let found = open(path, libc::O_PATH | libc::O_NOFOLLOW).ok()?;
        let metadata = found.metadata().ok()?;
        if !metadata.is_file() || metadata.uid() != uid || metadata.nlink() != 1 {
            return None;
        }
        // Without O_NONBLOCK, a lease on the file would stall groupd.
        let file = open(
            &format!("/proc/self/fd/{}", found.as_raw_fd()),
            libc::O_NONBLOCK,
        )
        .ok()?;
        std::fs::remove_file(path).ok()?;
        self.last += 1;
        file.write_all_at(&self.last.to_le_bytes(), TOKEN).ok()?;
        self.files.insert(self.last, file);
        Some(())
    }

    /// Copies the multicast request out of a buffer.
    pub(super) fn read(&self, token: u64) -> Option<Vec<u8>> {
        let (file, mut length) = (self.files.get(&token)?, [0; 4]);
        file.read_exact_at(&mut length, LENGTH).ok()?;
        let length = (u32::from_le_bytes(length) as usize).min(MESSAGE_LIMIT);
        let mut request = vec![0; (PAYLOAD - REQUEST) as usize + length];
        file.read_exact_at(&mut request, REQUEST).ok()?;
        Some(request)
    }

    pub(super) fn close(&mut self, token: u64) {
        self.files.remove(&token);
    }
}
