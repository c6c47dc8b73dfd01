// SPDX-License-Identifier: GPL-2.0-only
//! UDP sockets of the initial network namespace (`include/linux/net.h`), to send from.

use core::ptr;

use kernel::{
    bindings,
    error::to_result,
    prelude::*, //
};

use super::socket::{
    Address,
    Raw, //
};

/// A UDP socket that is released when dropped. Incoming datagrams are never read.
///
/// # Invariants
///
/// The pointer is a socket that nobody else releases.
pub(crate) struct Datagrams(*mut bindings::socket);

impl Datagrams {
    /// Sends from this address, from any port.
    pub(crate) fn from(address: &Address) -> Result<Self> {
        let mut socket = ptr::null_mut();
        // SAFETY: `init_net` always exists; `socket` is written to.
        to_result(unsafe {
            bindings::sock_create_kern(
                ptr::addr_of_mut!(bindings::init_net),
                address.family() as c_int,
                bindings::sock_type_SOCK_DGRAM as c_int,
                0,
                &mut socket,
            )
        })?;
        // INVARIANT: just made.
        let this = Self(socket);
        let (mut raw, len) = Raw::new(address, 0);
        // SAFETY: `raw` is an address of `len` bytes.
        to_result(unsafe { bindings::kernel_bind(this.0, raw.as_mut_ptr(), len) })?;
        Ok(this)
    }

    /// Sends one datagram, without waiting for anything.
    pub(crate) fn send(&self, to: &Address, port: u16, bytes: &[u8]) -> Result {
        let (mut raw, len) = Raw::new(to, port);
        let mut message = bindings::msghdr {
            msg_name: raw.as_mut_ptr(),
            msg_namelen: len,
            msg_flags: bindings::MSG_NOSIGNAL | bindings::MSG_DONTWAIT,
            ..Default::default()
        };
        let mut vector = bindings::kvec {
            iov_base: bytes.as_ptr().cast_mut().cast(),
            iov_len: bytes.len(),
        };
        let len = bytes.len();
        // SAFETY: the vector covers `bytes`, which is only read; the address outlives the call.
        let sent = unsafe { bindings::kernel_sendmsg(self.0, &mut message, &mut vector, 1, len) };
        if sent < 0 {
            return Err(Error::from_errno(sent));
        }
        Ok(())
    }
}

impl Drop for Datagrams {
    fn drop(&mut self) {
        // SAFETY: by the invariants.
        unsafe { bindings::sock_release(self.0) };
    }
}
