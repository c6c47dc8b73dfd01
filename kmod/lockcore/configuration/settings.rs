// SPDX-License-Identifier: GPL-2.0-only
//! Settings of the cluster: which there are, what they begin with, and what each may be.
//!
//! Names, defaults and limits are those of the in-tree lock manager. Some tune a part of it that
//! this one does not have; they are kept, so that what was written is read.

use super::super::errno;
use super::Refused;

/// Bytes of a cluster's name that are kept.
const CLUSTER_NAME_KEPT: usize = 63;

/// A setting that is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Setting {
    /// Port where all nodes listen.
    TcpPort,
    /// Bytes that are read at once. Kept only.
    BufferSize,
    /// Places of the table of resources. Kept only.
    RsbtblSize,
    /// Seconds between two questions in a recovery. Kept only.
    RecoverTimer,
    /// Seconds for which a resource without locks is remembered.
    TossSecs,
    /// Seconds between two looks for such resources. Kept only.
    ScanSecs,
    /// More lines in the log. Kept only.
    LogDebug,
    /// Lines about recoveries in the log. Kept only.
    LogInfo,
    /// Transport between nodes: 0 for TCP, the only one there is.
    Protocol,
    /// Mark of packets for the packet filter; 0: none.
    Mark,
    /// Resources that are made in advance. Kept only.
    NewRsbCount,
    /// Whether file systems are called in a recovery, and asked which cluster they are of.
    RecoverCallbacks,
}

/// How many there are.
const COUNT: usize = Setting::RecoverCallbacks as usize + 1;

/// The initial values of the settings, in their order.
const DEFAULTS: [u32; COUNT] = [21064, 4096, 1024, 5, 10, 5, 0, 1, 0, 0, 128, 0];

/// Whatever a setting is when the module has not been told.
#[derive(Debug)]
pub struct Settings {
    numbers: [u32; COUNT],
    cluster_name: [u8; CLUSTER_NAME_KEPT],
    cluster_name_len: usize,
}

impl Settings {
    /// As the module is loaded.
    pub const DEFAULT: Self = Self {
        numbers: DEFAULTS,
        cluster_name: [0; CLUSTER_NAME_KEPT],
        cluster_name_len: 0,
    };

    /// The present value of `setting`, in the unit given at [`Setting`].
    pub fn get(&self, setting: Setting) -> u32 {
        self.numbers.get(setting as usize).copied().unwrap_or(0)
    }

    /// Changes a number. `in_use`: there are lockspaces.
    pub fn set(&mut self, setting: Setting, value: u32, in_use: bool) -> Result<(), Refused> {
        let refused = match setting {
            Setting::TcpPort | Setting::Protocol if in_use => Some(Refused::new(
                errno::EBUSY,
                "cannot change the port or protocol while lockspaces exist; release them first",
            )),
            Setting::TcpPort if value == 0 || value > u32::from(u16::MAX) => Some(Refused::new(
                errno::EINVAL,
                "tcp_port must be from 1 to 65535",
            )),
            Setting::BufferSize if value < 4096 => Some(Refused::new(
                errno::EINVAL,
                "buffer_size must be at least 4096",
            )),
            Setting::Protocol if value == 1 => Some(Refused::new(
                errno::EOPNOTSUPP,
                "this module does not support SCTP; use TCP (protocol=tcp in dlm.conf)",
            )),
            Setting::Protocol if value > 1 => {
                Some(Refused::new(errno::EINVAL, "unknown protocol; use 0 (TCP)"))
            }
            Setting::RsbtblSize | Setting::RecoverTimer | Setting::TossSecs | Setting::ScanSecs
                if value == 0 =>
            {
                Some(Refused::new(errno::EINVAL, "the value must not be 0"))
            }
            Setting::TcpPort
            | Setting::BufferSize
            | Setting::RsbtblSize
            | Setting::RecoverTimer
            | Setting::TossSecs
            | Setting::ScanSecs
            | Setting::LogDebug
            | Setting::LogInfo
            | Setting::Protocol
            | Setting::Mark
            | Setting::NewRsbCount
            | Setting::RecoverCallbacks => None,
        };
        match (refused, self.numbers.get_mut(setting as usize)) {
            (Some(refused), _) => Err(refused),
            (None, Some(number)) => {
                *number = value;
                Ok(())
            }
            (None, None) => Ok(()),
        }
    }

    /// The cluster's name; empty if there is none.
    pub fn cluster_name(&self) -> &[u8] {
        let name = self.cluster_name.get(..self.cluster_name_len);
        name.unwrap_or(&[])
    }

    /// Keeps the beginning of a name.
    pub fn set_cluster_name(&mut self, name: &[u8]) {
        let len = name.len().min(CLUSTER_NAME_KEPT);
        if let (Some(to), Some(from)) = (self.cluster_name.get_mut(..len), name.get(..len)) {
            to.copy_from_slice(from);
            self.cluster_name_len = len;
        }
    }
}
