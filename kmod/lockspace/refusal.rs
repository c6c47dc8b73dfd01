// SPDX-License-Identifier: GPL-2.0-only
//! Why a lockspace cannot be created. The caller gets only an errno, and mount(8) refers its user
//! to the kernel log, so each refusal logs its reason there.

use kernel::{
    fmt,
    prelude::*,
    str::BStr, //
};

use super::LVB_MAX;
use crate::ffi::errno;
use crate::quiet::Quiet;

/// The reason for a refused creation.
#[derive(Clone, Copy)]
pub(super) enum Refusal<'a> {
    /// The value block length is not supported.
    LvbLength(u32),
    /// No daemon has named this node.
    NoMembership,
    /// No daemon answers joins.
    NoController,
    /// The creator names another cluster.
    OtherCluster { wanted: &'a [u8], own: &'a [u8] },
    /// The creator wants a new lockspace, and a kernel user has one of that name.
    UsedByKernel,
    /// The same, or a kernel user wants to share, and programs have it.
    UsedByPrograms,
    /// The lockspace exists with other flags or another value block length.
    OtherSettings,
    /// A GFS2 would inherit the state of one that has withdrawn.
    StaleGlocks,
}

/// Logs a line, with a rate limit of its own so that one reason does not hide another.
macro_rules! refuse {
    ($name:expr, $error:expr, $($text:tt)*) => {{
        static LIMIT: Quiet = Quiet::new();
        log(&LIMIT, $name, fmt!($($text)*));
        Error::from($error)
    }};
}

fn log(limit: &Quiet, name: &[u8], reason: fmt::Arguments<'_>) {
    if limit.may_say().is_some() {
        pr_warn!("{}: cannot join: {}\n", BStr::from_bytes(name), reason);
    }
}

impl Refusal<'_> {
    /// Logs the reason, and returns the error for the creator of the lockspace `name`.
    pub(super) fn report(self, name: &[u8]) -> Error {
        match self {
            Self::LvbLength(len) => refuse!(
                name,
                EINVAL,
                "the value block length {} is not a multiple of 8 up to {}",
                len,
                LVB_MAX
            ),
            Self::NoMembership => refuse!(
                name,
                errno::ENOTCONN,
                "this node is not in a cluster; start the cluster daemons and dlm_controld"
            ),
            Self::NoController => refuse!(
                name,
                errno::EUNATCH,
                "dlm_controld is not running; start it"
            ),
            Self::OtherCluster { wanted, own } => refuse!(
                name,
                errno::EBADR,
                "the volume belongs to cluster '{}', but this node is in cluster '{}'",
                BStr::from_bytes(wanted),
                BStr::from_bytes(own)
            ),
            Self::UsedByKernel => refuse!(
                name,
                EEXIST,
                "another file system or array on this node has the same lockspace name"
            ),
            Self::UsedByPrograms => refuse!(
                name,
                EEXIST,
                "a program on this node has joined this lockspace; if the program has exited, run \
                 `dlm_tool leave {}`",
                BStr::from_bytes(name)
            ),
            Self::OtherSettings => refuse!(
                name,
                EINVAL,
                "the lockspace exists on this node with other flags or another value block length"
            ),
            Self::StaleGlocks => refuse!(
                name,
                EIO,
                "a GFS2 has withdrawn on this node, and a new mount could lose data; reboot first"
            ),
        }
    }
}
