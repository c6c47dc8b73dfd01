// SPDX-License-Identifier: GPL-2.0-only
//! libqb's ring buffers, each a header file and a data file that the client maps.
//!
//! The client can overwrite or truncate both files at any time, and an access to a truncated
//! mapping raises SIGBUS. So groupd never dereferences a mapping. It copies with `pread` and
//! `pwrite`, and leaves atomic operations to futex calls, which fail with an ordinary error.
//!
//! A *chunk* is a length (u32), a marker (u32) and the message, padded to four bytes. It wraps
//! around at the end of the data file. The header's semaphore counts the chunks.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::fs::fchown;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use rustix::thread::futex;
use rustix::thread::futex::WakeOp;
use vm_memory::FileOffset;
use vm_memory::MmapRegion;
use vm_memory::VolatileMemory;

use super::peer::Peer;

/// Offsets in the header. Positions and the size count words of four bytes.
const WRITE_POSITION: u64 = 0;
const READ_POSITION: u64 = 4;
const SIZE: u64 = 8;
const HEADER_PATH: u64 = 12;
const DATA_PATH: u64 = 4108;
pub(super) const USERS: u64 = 8204;
const SEMAPHORE: u64 = 8208;
const SEMAPHORE_SCOPE: u64 = 8216;
const HEADER_SIZE: usize = 8252;

/// glibc's scope of a semaphore that processes share.
const SHARED: u32 = 128;

const MARKER: [u8; 4] = [0xa1; 4];
const CHUNK_HEAD: usize = 8;

/// `FUTEX_WAKE_OP` has a signed operand of 12 bits.
const OPERAND_LIMIT: usize = 2047;

/// Chunks that are copied at once.
#[derive(Debug, Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    count: usize,
}

impl Batch {
    /// A batch of this size has fewer than [`OPERAND_LIMIT`] chunks, and fits every ring buffer.
    const SIZE: usize = 32 * 1024;

    /// An empty batch has room for any message.
    pub(super) fn has_room(&self, length: usize) -> bool {
        self.count == 0 || self.bytes.len() + length <= Self::SIZE
    }

    pub(super) fn push(&mut self, head: &[u8], payload: &[u8]) {
        let length = head.len() + payload.len();
        let end = self.bytes.len() + chunk_size(length);
        self.bytes.reserve(chunk_size(length));
        for part in [&(length as u32).to_le_bytes(), &MARKER, head, payload] {
            self.bytes.extend_from_slice(part);
        }
        self.bytes.resize(end, 0);
        self.count += 1;
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The message at an offset, and the offset of the next one.
    pub(super) fn get(&self, at: usize) -> Option<(&[u8], usize)> {
        let length = u32::from_le_bytes(*self.bytes.get(at..)?.first_chunk()?) as usize;
        Some((
            &self.bytes[at + CHUNK_HEAD..][..length],
            at + chunk_size(length),
        ))
    }
}

fn chunk_size(length: usize) -> usize {
    CHUNK_HEAD + length.next_multiple_of(4)
}

/// Files that are unlinked when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Names(Vec<PathBuf>);

impl Names {
    fn create(&mut self, path: &Path, size: usize, owner: Peer) -> io::Result<File> {
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        self.0.push(path.to_owned());
        file.set_len(size as u64)?;
        fchown(&file, Some(owner.uid), None)?;
        Ok(file)
    }
}

impl Drop for Names {
    fn drop(&mut self) {
        for path in &self.0 {
            // The client may have removed it.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// One end of a ring buffer: call either [`Self::read`] or [`Self::write`].
#[derive(Debug)]
pub(super) struct RingBuffer {
    header: Arc<File>,
    /// Provides addresses for futex calls.
    mapping: MmapRegion,
    data: File,
    size: usize,
    /// This end's position, in bytes.
    position: usize,
    /// Bytes that a writer knows to be free.
    free: usize,
}

impl RingBuffer {
    /// The header and data files of the ring buffer `base`.
    pub(super) fn paths(base: &Path) -> [PathBuf; 2] {
        ["-header", "-data"].map(|suffix| {
            let mut path = base.as_os_str().to_owned();
            path.push(suffix);
            path.into()
        })
    }

    /// Creates a ring buffer for messages of up to `limit` bytes.
    pub(super) fn create(
        base: &Path,
        limit: usize,
        owner: Peer,
        names: &mut Names,
    ) -> io::Result<Self> {
        let size = (limit + 13).next_multiple_of(rustix::param::page_size());
        let [header_path, data_path] = Self::paths(base);
        let header = names.create(&header_path, HEADER_SIZE, owner)?;
        header.write_all_at(header_path.as_os_str().as_bytes(), HEADER_PATH)?;
        header.write_all_at(data_path.as_os_str().as_bytes(), DATA_PATH)?;
        for (at, value) in [
            (SIZE, size as u32 / 4),
            (USERS, 1),
            (SEMAPHORE_SCOPE, SHARED),
        ] {
            header.write_all_at(&value.to_le_bytes(), at)?;
        }
        Self::open(header, names.create(&data_path, size, owner)?, size)
    }

    pub(super) fn open(header: File, data: File, size: usize) -> io::Result<Self> {
        let header = Arc::new(header);
        let mapping =
            MmapRegion::from_file(FileOffset::from_arc(Arc::clone(&header), 0), HEADER_SIZE);
        Ok(Self {
            header,
            mapping: mapping.map_err(io::Error::other)?,
            data,
            size,
            position: 0,
            free: 0,
        })
    }

    /// Appends a batch and wakes the reader. Returns false if there is no room.
    pub(super) fn write(&mut self, batch: &Batch) -> io::Result<bool> {
        if self.free < batch.size()
            && let Some(read) = self.read_position()?
        {
            self.free = (read + self.size - self.position - 4) % self.size;
        }
        if self.free < batch.size() {
            return Ok(false);
        }
        let (first, rest) = batch
            .bytes
            .split_at(batch.size().min(self.size - self.position));
        self.data.write_all_at(first, self.position as u64)?;
        self.data.write_all_at(rest, 0)?;
        self.free -= batch.size();
        self.position = (self.position + batch.size()) % self.size;
        self.header
            .write_all_at(&(self.position as u32 / 4).to_le_bytes(), WRITE_POSITION)?;
        self.modify(SEMAPHORE, WakeOp::Add, batch.count)?;
        Ok(true)
    }

    /// Takes some of the `announced` chunks, at least one.
    pub(super) fn read(&mut self, announced: usize) -> io::Result<Batch> {
        let mut batch = Batch::default();
        // A guess that saves a second call for short messages.
        self.fill(
            &mut batch.bytes,
            announced.saturating_mul(512).min(Batch::SIZE),
        )?;
        let mut end = 0;
        while batch.count < announced.min(OPERAND_LIMIT) && end < Batch::SIZE {
            self.fill(&mut batch.bytes, end + CHUNK_HEAD)?;
            let (length, rest) = batch.bytes[end..]
                .split_first_chunk()
                .expect("it was filled");
            end += chunk_size(u32::from_le_bytes(*length) as usize);
            if !rest.starts_with(&MARKER) || end >= self.size {
                return Err(corrupt());
            }
            batch.count += 1;
        }
        self.fill(&mut batch.bytes, end)?;
        batch.bytes.truncate(end);
        // In this order: equal positions with a positive count mean "full" to the writer.
        self.modify(SEMAPHORE, WakeOp::Add, batch.count.wrapping_neg())?;
        self.release(end)?;
        Ok(batch)
    }

    /// Makes the client's further requests fail. libqb checks the count of users before it looks
    /// for room, whereas it notices a closed socket only after it has written a request.
    pub(super) fn close(&self) {
        // The client may have truncated the header.
        let _ = self.modify(USERS, WakeOp::Set, 0);
    }

    /// Extends `copy`, which starts at this end's position, to at least `length` bytes.
    fn fill(&self, copy: &mut Vec<u8>, length: usize) -> io::Result<()> {
        while copy.len() < length {
            let (have, at) = (copy.len(), (self.position + copy.len()) % self.size);
            copy.resize(length.min(have + self.size - at), 0);
            self.data
                .read_exact_at(&mut copy[have..], at as u64)
                .map_err(|_| corrupt())?;
        }
        Ok(())
    }

    /// Advances the read position in atomic steps. `pwrite` may store one byte at a time, and a
    /// writer that saw 0x1ff become 0x100 on the way to 0x200 could overwrite unread chunks.
    fn release(&mut self, bytes: usize) -> io::Result<()> {
        let target = (self.position + bytes) % self.size;
        if target < self.position {
            self.modify(READ_POSITION, WakeOp::Set, 0)?;
            self.position = 0;
        }
        let mut words = (target - self.position) / 4;
        while words > OPERAND_LIMIT {
            self.modify(READ_POSITION, WakeOp::AddShift, words.ilog2() as usize)?;
            words -= 1 << words.ilog2();
        }
        self.position = target;
        self.modify(READ_POSITION, WakeOp::Add, words)
    }

    /// The reader's position in bytes, or `None` if it changed during the non-atomic copy.
    fn read_position(&self) -> io::Result<Option<usize>> {
        let mut bytes = [0; 4];
        self.header
            .read_exact_at(&mut bytes, READ_POSITION)
            .map_err(|_| corrupt())?;
        let (word, words) = (self.word(READ_POSITION), u32::from_le_bytes(bytes));
        match futex::cmp_requeue(word, futex::Flags::empty(), 0, 0, self.word(SIZE), words) {
            Ok(_) if (words as usize) < self.size / 4 => Ok(Some(words as usize * 4)),
            Err(rustix::io::Errno::AGAIN) => Ok(None),
            Ok(_) | Err(_) => Err(corrupt()),
        }
    }

    /// Has the kernel change a word of the header atomically, and wake its waiters.
    fn modify(&self, at: u64, operation: WakeOp, operand: usize) -> io::Result<()> {
        let (word, operand) = (self.word(at), (operand & 0xfff) as u16);
        let (flags, all) = (futex::Flags::empty(), i32::MAX.cast_unsigned());
        let result = futex::wake_op(
            word,
            flags,
            all,
            0,
            word,
            operation,
            futex::WakeOpCmp::Lt,
            operand,
            0,
        );
        result.map(drop).map_err(|_| corrupt())
    }

    fn word(&self, at: u64) -> &AtomicU32 {
        self.mapping
            .get_atomic_ref(at as usize)
            .expect("the header's offsets are aligned and mapped")
    }
}

fn corrupt() -> io::Error {
    io::Error::other("it corrupted or truncated a ring buffer")
}
