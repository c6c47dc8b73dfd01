// SPDX-License-Identifier: GPL-2.0-only
//! The pass-through ioctls of `<scsi/sg.h>` and `<linux/nvme_ioctl.h>`.
//!
//! The kernel's own reservation ioctls cannot read keys on Linux 6.12, and have no timeout.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const SG_DXFER_TO_DEV: i32 = -2;
const SG_DXFER_FROM_DEV: i32 = -3;

/// `struct sg_io_hdr`.
#[repr(C)]
#[derive(Default)]
struct SgHeader {
    interface_id: i32,
    dxfer_direction: i32,
    cmd_len: u8,
    mx_sb_len: u8,
    iovec_count: u16,
    dxfer_len: u32,
    dxferp: usize,
    cmdp: usize,
    sbp: usize,
    timeout: u32,
    flags: u32,
    pack_id: i32,
    usr_ptr: usize,
    status: u8,
    masked_status: u8,
    msg_status: u8,
    sb_len_wr: u8,
    host_status: u16,
    driver_status: u16,
    resid: i32,
    duration: u32,
    info: u32,
}

/// `struct nvme_passthru_cmd`.
#[repr(C)]
#[derive(Default)]
struct NvmeCommand {
    opcode: u8,
    flags: u8,
    reserved: u16,
    nsid: u32,
    cdw2_3: [u32; 2],
    metadata: u64,
    addr: u64,
    metadata_len: u32,
    data_len: u32,
    cdw10_11: [u32; 2],
    cdw12_15: [u32; 4],
    timeout_ms: u32,
    result: u32,
}

const _: () = assert!(size_of::<SgHeader>() == if usize::BITS == 64 { 88 } else { 64 });
const _: () = assert!(size_of::<NvmeCommand>() == 72);

const SG_IO: nix::sys::ioctl::ioctl_num_type = 0x2285;

/// How a SCSI command has ended.
#[derive(Debug, Default)]
pub(crate) struct Completion {
    pub(crate) status: u8,
    pub(crate) host_status: u16,
    pub(crate) sense: [u8; 32],
    /// The number of bytes transferred.
    pub(crate) length: usize,
}

pub(crate) fn scsi(
    file: &File,
    cdb: &[u8; 10],
    data: &mut [u8],
    is_out: bool,
    timeout_ms: u32,
) -> io::Result<Completion> {
    let mut sense = [0; 32];
    let mut header = SgHeader {
        interface_id: b'S'.into(),
        dxfer_direction: if is_out {
            SG_DXFER_TO_DEV
        } else {
            SG_DXFER_FROM_DEV
        },
        cmd_len: cdb.len() as u8,
        mx_sb_len: sense.len() as u8,
        dxfer_len: data.len().try_into().map_err(io::Error::other)?,
        dxferp: data.as_mut_ptr().expose_provenance(),
        cmdp: cdb.as_ptr().expose_provenance(),
        sbp: sense.as_mut_ptr().expose_provenance(),
        timeout: timeout_ms,
        ..SgHeader::default()
    };
    // SAFETY: The header has the kernel's layout. Its three buffers have the stated lengths and
    // outlive the call, which on a block device returns only when the command has ended.
    let result = unsafe { nix::libc::ioctl(file.as_raw_fd(), SG_IO, &raw mut header) };
    nix::errno::Errno::result(result)?;
    let length = data
        .len()
        .saturating_sub(header.resid.try_into().unwrap_or(0));
    Ok(Completion {
        status: header.status,
        host_status: header.host_status,
        sense,
        length,
    })
}

/// Sends an I/O command, and returns its status. The command must transfer at most `data`.
pub(crate) fn nvme(
    file: &File,
    nsid: u32,
    opcode: u8,
    cdw10_11: [u32; 2],
    data: &mut [u8],
    timeout_ms: u32,
) -> io::Result<i32> {
    let mut command = NvmeCommand {
        opcode,
        nsid,
        addr: data.as_mut_ptr().expose_provenance() as u64,
        data_len: data.len().try_into().map_err(io::Error::other)?,
        cdw10_11,
        timeout_ms,
        ..NvmeCommand::default()
    };
    let request = nix::request_code_readwrite!(b'N', 0x43, size_of::<NvmeCommand>());
    // SAFETY: The command has the kernel's layout. The kernel maps only `data_len` bytes of the
    // buffer, which outlives the call, and the call returns only when the command has ended.
    let result = unsafe { nix::libc::ioctl(file.as_raw_fd(), request, &raw mut command) };
    Ok(nix::errno::Errno::result(result)?)
}
