// SPDX-License-Identifier: GPL-2.0-only
//! Opens an inode by its file handle, as an NFS server does.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::fd::FromRawFd;

use nix::errno::Errno;
use nix::libc;

/// `struct file_handle`, with room for the longest handle that is used here.
#[repr(C)]
struct Raw {
    length: u32,
    kind: i32,
    bytes: [u8; 16],
}

/// Opens with `O_PATH` and these flags. `mount` is any open file of the file system.
pub(crate) fn open(mount: &File, kind: i32, handle: &[u8], flags: i32) -> io::Result<File> {
    let mut raw = Raw {
        length: handle.len() as u32,
        kind,
        bytes: [0; 16],
    };
    raw.bytes[..handle.len()].copy_from_slice(handle);
    let flags = flags | libc::O_PATH | libc::O_CLOEXEC;
    let (number, mount) = (libc::SYS_open_by_handle_at, mount.as_raw_fd());
    // SAFETY: The kernel reads the head of `raw` and `length` more bytes, which the slicing above
    // has shown to be inside it.
    let descriptor = Errno::result(unsafe { libc::syscall(number, mount, &raw, flags) })?;
    // SAFETY: The call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { File::from_raw_fd(descriptor as i32) })
}
