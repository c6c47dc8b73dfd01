// SPDX-License-Identifier: GPL-2.0-only
//! libcpg's zero-copy buffers: files that a client creates, maps and names in a request.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;

use groupd_core::ClientId;
use groupd_core::ipc::MESSAGE_LIMIT;
use nix::libc;

use super::peer::Peer;

/// The only places where libcpg creates buffers. Any other path could block, or cross a link.
const PREFIXES: [&str; 2] = ["/dev/shm/corosync_zerocopy-", "/var/run/corosync_zerocopy-"];

/// Offsets in a buffer.
const TOKEN: u64 = 8;
const REQUEST: u64 = 16;
const LENGTH: u64 = 48;
const PAYLOAD: u64 = 56;

#[derive(Debug)]
struct Buffer {
    file: File,
    client: ClientId,
    pid: u32,
}

/// The buffers of all clients, by token. A process may use a buffer on any of its connections.
#[derive(Debug)]
pub(super) struct Buffers {
    limit: usize,
    last: u64,
    open: BTreeMap<u64, Buffer>,
}

impl Buffers {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            last: 0,
            open: BTreeMap::new(),
        }
    }

    /// Opens and unlinks a buffer, and writes its token into it.
    pub(super) fn open(&mut self, client: ClientId, peer: Peer, path: &[u8]) -> io::Result<()> {
        // libcpg never unlinks the file, so this comes before the limit.
        let file = take_file(&String::from_utf8_lossy(path), peer.uid)?;
        if self.open.len() >= self.limit {
            return Err(io::Error::other(format!("{} are in use", self.limit)));
        }
        self.last += 1;
        file.write_all_at(&self.last.to_le_bytes(), TOKEN)?;
        let pid = peer.pid;
        self.open.insert(self.last, Buffer { file, client, pid });
        Ok(())
    }

    fn get(&self, peer: Peer, token: u64) -> Option<&File> {
        let buffer = self.open.get(&token)?;
        (buffer.pid == peer.pid).then_some(&buffer.file)
    }

    /// Copies the multicast request out of a buffer.
    pub(super) fn read(&self, peer: Peer, token: u64) -> Option<Vec<u8>> {
        let (file, mut length) = (self.get(peer, token)?, [0; 4]);
        file.read_exact_at(&mut length, LENGTH).ok()?;
        let length = (u32::from_le_bytes(length) as usize).min(MESSAGE_LIMIT);
        let mut request = vec![0; (PAYLOAD - REQUEST) as usize + length];
        file.read_exact_at(&mut request, REQUEST).ok()?;
        Some(request)
    }

    pub(super) fn close(&mut self, peer: Peer, token: u64) {
        if self.get(peer, token).is_some() {
            self.open.remove(&token);
        }
    }

    pub(super) fn disconnect(&mut self, client: ClientId) {
        self.open.retain(|_, buffer| buffer.client != client);
    }
}

/// Opens and unlinks a regular file with one name that `uid` owns. For root any owner will do,
/// because a program may have changed its user since it connected.
fn take_file(path: &str, uid: u32) -> io::Result<File> {
    let foreign = || io::Error::other("it is not a file that this client's libcpg created");
    let suffix = PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix));
    if suffix.is_none_or(|suffix| suffix.contains('/')) {
        return Err(foreign());
    }
    let open = |path, flags| {
        File::options()
            .read(true)
            .write(true)
            .custom_flags(flags)
            .open(path)
    };
    let found = open(path, libc::O_PATH | libc::O_NOFOLLOW)?;
    let metadata = found.metadata()?;
    if !metadata.is_file() || ![0, metadata.uid()].contains(&uid) || metadata.nlink() != 1 {
        return Err(foreign());
    }
    // Without O_NONBLOCK, a lease on the file would stall groupd.
    let file = open(
        &format!("/proc/self/fd/{}", found.as_raw_fd()),
        libc::O_NONBLOCK,
    )?;
    std::fs::remove_file(path)?;
    Ok(file)
}
