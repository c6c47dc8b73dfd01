// SPDX-License-Identifier: GPL-2.0-only
//! The lines of tracefs that a sample reads, as the kernel's `dlm.h` and `trace_gfs2.h` print them.

use dlm_controld_core::waits::Mode;
use dlm_users::Device;

use crate::gfs2::GlockId;

/// A line such as `touch-812 [001] ..... 52.003117: dlm_bast: ls_id=7 lkb_id=2a ...`.
pub(super) struct Event<'a> {
    /// The name of the thread, if that is a program's.
    pub(super) program: Option<&'a str>,
    pub(super) time_us: u64,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    /// Another node wants the lock.
    Blocking(Lock),
    /// This node asks for another mode.
    Request(Lock, Mode),
    /// The request has ended, and says whether it was granted.
    Completion(Lock, bool),
    /// A thread begins or ends its use of a glock.
    Glock(Device, GlockId),
}

/// A lock of this node.
pub(super) struct Lock {
    pub(super) lockspace: u32,
    pub(super) id: u32,
    pub(super) name: Vec<u8>,
}

impl<'a> Event<'a> {
    /// A thread's name can contain anything, so the line is split from its end.
    pub(super) fn parse(line: &'a str) -> Option<Self> {
        let (head, fields) = line.rsplit_once(": ")?;
        let (head, event) = head.rsplit_once(": ")?;
        let (head, time) = head.rsplit_once(' ')?;
        let (seconds, micros) = time.split_once('.')?;
        let time_us = seconds.parse::<u64>().ok()?.checked_mul(1_000_000)?;
        let thread = head.rsplit_once('[')?.0.rsplit_once('-')?.0.trim_start();
        // `<...>` is a name that the kernel has forgotten.
        let is_program = !thread.starts_with("kworker/") && !thread.starts_with('<');
        Some(Self {
            program: Some(thread).filter(|_| is_program),
            time_us: time_us.checked_add(micros.parse().ok()?)?,
            kind: Kind::parse(event, fields)?,
        })
    }
}

impl Kind {
    fn parse(event: &str, fields: &str) -> Option<Self> {
        let field = |key: &str| fields.split(' ').find_map(|word| word.strip_prefix(key));
        let lock = || {
            Some(Lock {
                lockspace: field("ls_id=")?.parse().ok()?,
                id: u32::from_str_radix(field("lkb_id=")?, 16).ok()?,
                name: hex::decode(field("res_name=")?).ok()?,
            })
        };
        Some(match event {
            "dlm_bast" => Self::Blocking(lock()?),
            "dlm_ast" => Self::Completion(lock()?, field("sb_status=")? == "0"),
            "dlm_lock_start" => {
                let (name, mut modes) = (field("mode=")?, (0..).map_while(Mode::from_number));
                Self::Request(lock()?, modes.find(|mode| mode.name() == name)?)
            }
            "gfs2_glock_queue" => {
                let (device, rest) = fields.split_once(" glock ")?;
                let (kind, number) = rest.split(' ').next()?.split_once(':')?;
                let id = GlockId {
                    kind: kind.parse().ok()?,
                    number: number.parse().ok()?,
                };
                Self::Glock(Device::parse(device)?, id)
            }
            _ => return None,
        })
    }
}
