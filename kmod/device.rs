// SPDX-License-Identifier: GPL-2.0-only
//! The misc devices of programs: what libdlm and daemons open.
//!
//! | Device | File | Who |
//! |---|---|---|
//! | `dlm-control` | [`control`] | makes and removes lockspaces |
//! | `dlm-monitor` | [`monitor`] | held open by a daemon while it lives |
//! | `dlm_<lockspace>` | [`lockspace_file`] | locks |
//! | `dlm_plock` | `plock.rs` | the daemon that keeps POSIX locks |
//!
//! Bytes are decoded by `uapi/device.rs`; what is asked is done by `lockspace.rs`. Nothing a
//! program writes is trusted: a lock id is good only in the open file that owns the lock.

mod control;
mod lockspace_file;
mod lockspaces;
mod monitor;

use kernel::{
    fs::{
        file,
        File, //
    },
    prelude::*,
    uaccess::{
        UserSliceReader,
        UserSliceWriter, //
    }, //
};

use crate::ffi::errno;
use crate::ffi::misc::Misc;
use crate::uapi::device::{
    decode_request,
    encode_version,
    is_direct,
    Request,
    RequestError,
    REQUEST_MAX,
    VERSION_LEN, //
};

pub(crate) use lockspaces::{
    close,
    init,
    open, //
};

/// The devices that are there as long as the module. Dropping takes them away.
pub(crate) struct Devices {
    _control: Misc<control::ControlFile>,
    _monitor: Misc<monitor::MonitorFile>,
    _plock: crate::plock::Device,
}

impl Devices {
    /// Makes the devices known to the kernel. If one fails, those before it are taken away again.
    pub(crate) fn register() -> Result<Self> {
        Ok(Self {
            _control: control::register()?,
            _monitor: monitor::register()?,
            _plock: crate::plock::register()?,
        })
    }
}

/// Copies a write of `len` bytes into `buffer`. Returns the request, and whether it is direct.
#[inline(always)]
fn read_request(
    mut from: UserSliceReader,
    len: usize,
    buffer: &mut [u8; REQUEST_MAX],
) -> Result<(Request<'_>, bool)> {
    let bytes = buffer.get_mut(..len).ok_or(EINVAL)?;
    from.read_slice(bytes)?;
    // No line in the log: whoever may open the device could fill it.
    match decode_request(bytes) {
        Ok(request) => Ok((request, is_direct(bytes))),
        Err(RequestError::Length | RequestError::Command(_)) => Err(EINVAL),
        Err(RequestError::Version(_)) => Err(errno::EBADE.into()),
    }
}

/// The answer to a read of exactly [`VERSION_LEN`] bytes.
fn read_version(to: &mut UserSliceWriter) -> Result<usize> {
    to.write_slice(&encode_version())?;
    Ok(VERSION_LEN)
}

/// Whether the program does not want to wait.
fn nonblocking(file: &File) -> bool {
    file.flags() & file::flags::O_NONBLOCK != 0
}
