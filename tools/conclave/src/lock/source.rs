// SPDX-License-Identifier: MIT OR Apache-2.0
//! Where the open files of a lockspace come from.

use std::io;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use nix::sys::resource::Resource;
use nix::sys::resource::getrlimit;

use super::anchor::Anchor;
use super::port::Port;
use super::stand_in::Session;

#[derive(Debug)]
pub(super) enum Source {
    /// Both modules remove the device before they give up the node's locks. The in-tree module
    /// gives no other sign. `dlm_tool leave` and dlm-lockspace@.service rename it beforehand.
    Device(Anchor),
    StandIn(Arc<Session>),
}

impl Source {
    pub(super) fn exists(&self) -> bool {
        match self {
            Self::Device(anchor) => anchor.exists(),
            Self::StandIn(session) => session.is_open(),
        }
    }

    /// Like [`Self::exists`], but also true for a renamed device whose removal has not begun.
    pub(super) fn is_present(&self) -> bool {
        match self {
            Self::Device(anchor) => anchor.exists() || anchor.is_registered(),
            Self::StandIn(session) => session.is_open(),
        }
    }

    pub(super) fn open(&self) -> io::Result<Port> {
        match self {
            Self::Device(anchor) => Ok(Port::new(anchor.open()?, None)),
            Self::StandIn(session) => {
                let (file, id) = session.open_file()?;
                Ok(Port::new(file, Some((session.clone(), id))))
            }
        }
    }

    /// Whether the process uses three quarters of its descriptors. The rest is left to the program.
    pub(super) fn are_descriptors_scarce(&self) -> bool {
        let any = match self {
            Self::Device(anchor) => anchor.directory(),
            Self::StandIn(session) => session.as_fd(),
        };
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((1024, 0));
        // A new descriptor gets the lowest free number.
        let copy = any.try_clone_to_owned();
        !copy.is_ok_and(|fd| fd.as_raw_fd() < (limit / 4 * 3).try_into().unwrap_or(i32::MAX))
    }
}
