// SPDX-License-Identifier: GPL-2.0-only
//! Reads an inode's generation from the disk, without any lock.
//!
//! A lock moves only after its inode was written, but the disk also keeps deleted inodes.
//! The offsets are from `gfs2_ondisk.h` and `ocfs2_fs.h`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::libc;

use crate::mounts::Mount;

/// The size and alignment of a direct read.
const READ_BYTES: usize = 4096;

/// `sb_bsize`, from the start of the disk.
const GFS2_BLOCK_SIZE_AT: u64 = (64 << 10) + 36;

/// `di_num.no_formal_ino`.
const GFS2_GENERATION_AT: u64 = 24;

/// OCFS2's superblock is its third block, and begins with this.
const OCFS2_SIGNATURE: [u8; 6] = *b"OCFSV2";
const OCFS2_BLOCK_SIZES: [u64; 4] = [512, 1024, 2048, 4096];

/// `i_generation`.
const OCFS2_GENERATION_AT: u64 = 8;

/// The generation of the inode in a block. This waits while the device is suspended.
pub(crate) fn read(mount: &Mount, block: u64) -> Option<u64> {
    let mut options = File::options();
    options.read(true).custom_flags(libc::O_DIRECT);
    let disk = options.open(mount.device.file(Path::new("/"))?).ok()?;
    if mount.kind == "gfs2" {
        let size = u32::from_be_bytes(bytes(&disk, GFS2_BLOCK_SIZE_AT)?);
        let offset = block.checked_mul(size.into())? | GFS2_GENERATION_AT;
        bytes(&disk, offset).map(u64::from_be_bytes)
    } else {
        let is_size = |size: &u64| bytes(&disk, 2 * size) == Some(OCFS2_SIGNATURE);
        let size = OCFS2_BLOCK_SIZES.into_iter().find(is_size)?;
        let offset = block.checked_mul(size)? | OCFS2_GENERATION_AT;
        Some(u32::from_le_bytes(bytes(&disk, offset)?).into())
    }
}

fn bytes<const N: usize>(disk: &File, offset: u64) -> Option<[u8; N]> {
    let mut buffer = [0; 2 * READ_BYTES];
    let start = buffer.as_ptr().align_offset(READ_BYTES);
    let aligned = &mut buffer[start..][..READ_BYTES];
    let within = offset % READ_BYTES as u64;
    disk.read_exact_at(aligned, offset - within).ok()?;
    aligned[within as usize..].first_chunk().copied()
}
