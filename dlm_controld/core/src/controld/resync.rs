// SPDX-License-Identifier: GPL-2.0-only
//! Resynchronization with the kernel after its notifications were lost.
//!
//! The daemon lists the kernel's lockspaces, and the core replays the joins, leaves and completed
//! recoveries that it has missed. A leave whose `release_recover` flag is unknown counts as a
//! withdrawal: a needless journal recovery finds a clean journal, but a missing one corrupts the
//! file system.

use dlm_uapi::lock::LSFL_FS;
use dlm_uapi::lock::LsFlags;

use crate::Instant;
use crate::effect::Effect;
use crate::in_tree::Module;
use crate::lockspace::Join;
use crate::lockspace::Lockspace;

use super::Controld;

/// The interval between two listings of one resynchronization.
const AGAIN_MS: u64 = 1_000;

/// A lockspace in the kernel's listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Name of the lockspace.
    pub name: String,
    /// Its state in the kernel.
    pub phase: Phase,
}

/// The state of a lockspace in the kernel's listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It was never started, so its creator is waiting.
    New {
        /// `DLM_LSFL_*`, or 0 if the module does not report them.
        flags: u32,
    },
    /// It was started, and nothing more is known.
    Started,
    /// Its last recovery is complete, and it is running.
    Recovered,
    /// It has asked to leave.
    Leaving {
        /// Whether the other members must recover for it; `None` if the module does not report it.
        recover: Option<bool>,
    },
}

/// A resynchronization in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Resync {
    due: Instant,
    /// One listing is not enough: the in-tree module logs a leave only after it has notified.
    is_first: bool,
}

impl Controld {
    /// Notifications of the kernel were lost.
    pub fn handle_lost(&mut self, now: Instant) {
        self.resync = Some(Resync {
            due: now,
            is_first: true,
        });
    }

    /// When [`Controld::handle_listing`] wants to be called.
    #[must_use]
    pub fn next_listing(&self) -> Option<Instant> {
        self.resync.map(|resync| resync.due)
    }

    /// Takes a complete listing of the kernel's lockspaces. The caller must have passed on all
    /// notifications that arrived before the listing was complete.
    pub fn handle_listing(&mut self, now: Instant, listing: &[Found], fx: &mut Vec<Effect>) {
        // The listing may be older or newer than a start that the kernel has not confirmed.
        let is_unsettled = self.lockspaces.values().any(|lockspace| lockspace.starting);
        let again = self.resync.filter(|resync| resync.is_first || is_unsettled);
        self.resync = again.map(|_| Resync {
            due: now.after(AGAIN_MS),
            is_first: false,
        });
        let is_gone = |name: &&String| listing.iter().all(|found| found.name != **name);
        let gone: Vec<String> = self.lockspaces.keys().filter(is_gone).cloned().collect();
        for name in gone {
            // The task that asked to leave was killed.
            self.replay_leave(now, &name, None, fx);
        }
        for found in listing {
            self.replay(now, found, fx);
        }
    }

    fn replay(&mut self, now: Instant, Found { name, phase }: &Found, fx: &mut Vec<Effect>) {
        let known = self.lockspaces.get(name);
        match *phase {
            Phase::New { .. } if known.is_some_and(is_joining) => {}
            Phase::New { flags } => {
                // A known lockspace of this name is an earlier one, which the kernel has released.
                self.replay_leave(now, name, None, fx);
                self.handle_join(now, name, flags, fx);
            }
            Phase::Leaving { recover } => self.replay_leave(now, name, recover, fx),
            Phase::Recovered if known.is_some_and(|known| !known.starting) => {
                self.handle_recovered(name);
            }
            Phase::Recovered | Phase::Started => {}
        }
    }

    /// Leaves a lockspace, unless it is unknown or its leave was heard.
    fn replay_leave(
        &mut self,
        now: Instant,
        name: &str,
        recover: Option<bool>,
        fx: &mut Vec<Effect>,
    ) {
        let is_unheard = |known: &&Lockspace| known.leave.is_none() || known.again.is_some();
        if let Some(lockspace) = self.lockspaces.get(name).filter(is_unheard) {
            let recover = recover.unwrap_or_else(|| may_withdraw(lockspace, self.config.module));
            self.handle_leave(now, name, recover, fx);
        }
    }
}

/// Whether a join of this name was heard and is not answered.
fn is_joining(lockspace: &Lockspace) -> bool {
    lockspace.again.is_some() || lockspace.join == Join::Open && !lockspace.is_unwanted()
}

/// Whether a leave of this lockspace can ask for recovery. Only a kernel user that has joined can,
/// and only on a kernel that has the flag. The distinction matters because members with an older
/// in-tree module have a withdrawn node fenced.
fn may_withdraw(lockspace: &Lockspace, module: Module) -> bool {
    let has_flag = match module {
        Module::Conclave => LsFlags::from_raw(lockspace.flags).has(LSFL_FS),
        Module::InTree { release_recover } => release_recover,
    };
    has_flag && !lockspace.is_fresh()
}
