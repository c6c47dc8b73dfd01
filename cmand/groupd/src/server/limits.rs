// SPDX-License-Identifier: GPL-2.0-only
//! The limits that depend on the machine.

use nix::sys::resource;
use nix::sys::resource::Resource::RLIMIT_NOFILE;

/// Holds five simultaneous bursts of 128 MiB in one group. Proxmox's pmxcfs sends such a burst from
/// its delivery callback, and so reads nothing meanwhile.
const QUEUE_BYTES: u64 = 1 << 30;

/// corosync maps each buffer, so the default of `vm.max_map_count` gives it slightly fewer.
const BUFFERS: u64 = 65_536;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Memory for the unread events of all clients.
    pub(super) queue_bytes: usize,
    /// Zero-copy buffers of all clients.
    pub(super) buffers: usize,
}

impl Limits {
    /// Also raises the limit on descriptors: a connection needs seven, and a zero-copy buffer one.
    pub(crate) fn claim(queue_mib: Option<u32>) -> nix::Result<Self> {
        let (_, descriptors) = resource::getrlimit(RLIMIT_NOFILE)?;
        resource::setrlimit(RLIMIT_NOFILE, descriptors, descriptors)?;
        let queue_bytes = match queue_mib {
            Some(mib) => u64::from(mib) << 20,
            None => QUEUE_BYTES.min(nix::sys::sysinfo::sysinfo()?.ram_total() / 2),
        };
        Ok(Self {
            queue_bytes: queue_bytes as usize,
            buffers: BUFFERS.min(descriptors / 2) as usize,
        })
    }
}
