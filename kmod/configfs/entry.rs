// SPDX-License-Identifier: GPL-2.0-only
//! `/sys/kernel/dlm/<lockspace>/`: how the daemon stops and starts a lockspace and answers it, and
//! the uevents by which a lockspace asks.
//!
//! | File | Written | Read |
//! |---|---|---|
//! | `control` | 0: stop, and wait until nothing runs; 1: start with the members in configfs | |
//! | `event_done` | the answer to a join or leave | |
//! | `id` | id on the wire, before the start | the same |
//! | `nodir` | 1: from the next start on there is no directory, for good | 1 if so |
//! | `recover_status` | | barriers passed |
//! | `recover_nodeid` | | the node that recovery waits for, or -1 |
//! | `may_reset` | 0: a withdrawal must not reset the node | the same |
//!
//! The directories are there in every mode of control: a daemon that finds one when it starts knows
//! that lockspaces run which are not its own. There must be nothing else beside them.
//!
//! Lock: `ENTRIES`, a leaf; entries come and go outside it, because that waits for readers and
//! writers.

use core::fmt::Write;

use kernel::{
    prelude::*,
    str::CString,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        Arc, //
    }, //
};

use super::{
    has_controller,
    start_args,
    STATE, //
};
use crate::controller::{
    self,
    Way, //
};
use crate::ffi::attribute::{
    File,
    Page, //
};
use crate::ffi::errno;
use crate::ffi::global::global_mutex;
use crate::ffi::kobject::{
    Action,
    Directory,
    Object,
    Set, //
};
use crate::lockcore::recovery::StartArgs;
use crate::lockcore::shard::Stop;
use crate::lockspace::{
    self,
    Lockspace, //
};
use crate::uapi::configfs::{
    number,
    unsigned, //
};

struct Entries {
    set: Set,
    all: KVec<Known>,
}

/// A lockspace with its directory.
struct Known {
    ls: Arc<Lockspace>,
    /// `LOCKSPACE=` and its name.
    variable: CString,
    directory: Directory<Entry>,
}

global_mutex! {
    /// `None` before the module is up and after it went down.
    static ENTRIES: Option<Entries> = None;
    /// Must be called before `ENTRIES` is used.
    fn init;
}

/// Entries are made in `set` from now on.
pub(super) fn register(set: Set) {
    let all = KVec::new();
    *ENTRIES.lock() = Some(Entries { set, all });
}

/// Takes the directory of all entries away.
pub(super) fn unregister() {
    let entries = ENTRIES.lock().take();
    drop(entries);
}

/// Shows a lockspace that comes.
pub(crate) fn open(ls: &Arc<Lockspace>) -> Result {
    let name = terminated(b"", ls.name())?;
    let variable = terminated(b"LOCKSPACE=", ls.name())?;
    let entry = Entry {
        ls: ls.clone(),
        id: Atomic::new(0),
        nodir: Atomic::new(false),
    };
    let mut entries = ENTRIES.lock();
    let entries = Option::as_mut(&mut entries).ok_or(ENODEV)?;
    entries.all.reserve(1, GFP_KERNEL)?;
    let directory = entries.set.add(&name, entry)?;
    directory.tell(Action::Add, &[&variable])?;
    let known = Known {
        ls: ls.clone(),
        variable,
        directory,
    };
    Ok(entries.all.push(known, GFP_KERNEL)?)
}

/// Shows it no longer, if it was shown.
pub(crate) fn close(ls: &Lockspace) {
    let known = match Option::as_mut(&mut ENTRIES.lock()) {
        Some(entries) => {
            let at = entries.all.iter().position(|known| is_of(known, ls));
            at.and_then(|at| entries.all.remove(at).ok())
        }
        None => None,
    };
    if let Some(known) = known {
        // If the uevent fails, listeners will find the directory gone.
        let _told = known.directory.tell(Action::Remove, &[&known.variable]);
        // This waits for current readers and writers, so it is not done under the mutex.
        drop(known);
    }
}

fn is_of(known: &Known, ls: &Lockspace) -> bool {
    core::ptr::eq(&*known.ls, ls)
}

/// Both one behind the other, as C wants it.
fn terminated(prefix: &[u8], name: &[u8]) -> Result<CString> {
    let mut bytes = KVec::new();
    for part in [prefix, name, b"\0"] {
        bytes.extend_from_slice(part, GFP_KERNEL)?;
    }
    let text = CStr::from_bytes_with_nul(&bytes).map_err(|_| EINVAL)?;
    Ok(CString::try_from(text)?)
}

/// Sends a uevent about a lockspace.
fn tell(name: &[u8], action: Action, more: Option<&CStr>) -> Result {
    let entries = ENTRIES.lock();
    let entries = entries.as_ref().ok_or(ENODEV)?;
    let mut all = entries.all.iter();
    let known = all.find(|known| known.ls.name() == name).ok_or(ENOENT)?;
    match more {
        Some(more) => known.directory.tell(action, &[more, &known.variable]),
        None => known.directory.tell(action, &[&known.variable]),
    }
}

/// Checks that the notified daemon is there to answer. If the daemon exits later, the module finds
/// the open question and answers in its place.
fn asked(told: Result) -> Result {
    told?;
    match has_controller() {
        true => Ok(()),
        false => Err(errno::EUNATCH.into()),
    }
}

/// Asks the daemon to let this node in. [`errno::EUNATCH`]: there is none.
pub(super) fn ask_join(name: &[u8]) -> Result {
    asked(tell(name, Action::Online, None))
}

/// Asks the daemon to take this node out. [`errno::EUNATCH`]: there is none.
pub(super) fn ask_leave(name: &[u8], release_recover: bool) -> Result {
    let more = match release_recover {
        true => c"RELEASE_RECOVER=1",
        false => c"RELEASE_RECOVER=0",
    };
    asked(tell(name, Action::Offline, Some(more)))
}

/// Gives udev's rules the chance to write `may_reset`.
pub(crate) fn announce_reset(name: &[u8]) {
    // Without the uevent, the node is reset.
    let _told = tell(name, Action::Change, Some(c"RESET=pending"));
}

/// The contents of the directory of a lockspace.
struct Entry {
    ls: Arc<Lockspace>,
    /// Id that was written for the next start.
    id: Atomic<u32>,
    /// 1 was written to `nodir`.
    nodir: Atomic<bool>,
}

impl Entry {
    const CONTROL: usize = 0;
    const EVENT_DONE: usize = 1;
    const ID: usize = 2;
    const NODIR: usize = 3;
    const RECOVER_STATUS: usize = 4;
    const RECOVER_NODEID: usize = 5;
    const MAY_RESET: usize = 6;

    fn control(&self, word: i64) -> Result {
        match word {
            // It may be for a change of members or not.
            0 => self.ls.stop(Stop::All),
            1 => self.start(),
            _other => Err(EINVAL),
        }
    }

    fn start(&self) -> Result {
        let id = self.id.load(ordering::Relaxed);
        let args = StartArgs {
            nodir: self.nodir.load(ordering::Relaxed),
            ..start_args(&self.ls, id)?
        };
        let name = self.ls.display_name();
        if lockspace::find_by_id(id).is_some_and(|other| !Arc::ptr_eq(&other, &self.ls)) {
            pr_err!(
                "{}: cannot start: another lockspace has the id {}; use a different lockspace \
                 name\n",
                name,
                id
            );
            return Err(EINVAL);
        }
        self.ls.start(args).inspect_err(|e| {
            pr_warn!("{}: cannot start: error {}\n", name, e.to_errno());
        })
    }

    fn answer(&self, result: i64) -> Result {
        let result = i32::try_from(result).map_err(|_| EINVAL)?;
        let is_member = STATE.lock().cluster.has_members(self.ls.name());
        self.ls.answer_something(result, is_member)
    }
}

impl Object for Entry {
    const FILES: &'static [File] = &[
        File {
            name: c"control",
            mode: 0o200,
        },
        File {
            name: c"event_done",
            mode: 0o200,
        },
        File {
            name: c"id",
            mode: 0o644,
        },
        File {
            name: c"nodir",
            mode: 0o644,
        },
        File {
            name: c"recover_status",
            mode: 0o444,
        },
        File {
            name: c"recover_nodeid",
            mode: 0o444,
        },
        File {
            name: c"may_reset",
            mode: 0o644,
        },
    ];

    fn show(&self, file: usize, to: &mut Page<'_>) -> Result {
        let written = match file {
            Self::ID => {
                let id = match self.id.load(ordering::Relaxed) {
                    0 => self.ls.id(),
                    id => id,
                };
                writeln!(to, "{id}")
            }
            Self::NODIR => {
                let nodir = self.nodir.load(ordering::Relaxed) || self.ls.is_nodir();
                writeln!(to, "{}", u8::from(nodir))
            }
            Self::RECOVER_STATUS => writeln!(to, "{:x}", self.ls.recovery_status().0),
            Self::RECOVER_NODEID => writeln!(to, "{}", self.ls.recovery_status().1),
            Self::MAY_RESET => writeln!(to, "{}", u8::from(self.ls.may_reset())),
            _written_only => return Err(EIO),
        };
        written.map_err(|_| EIO)
    }

    fn store(&self, file: usize, written: &[u8]) -> Result {
        if file == Self::MAY_RESET {
            self.ls.set_may_reset(unsigned(written).ok_or(EINVAL)? != 0);
            return Ok(());
        }
        // If a netlink controller made the lockspace, nobody else may touch it.
        controller::take(Way::Configfs, || ())?;
        match file {
            Self::CONTROL => self.control(number(written).ok_or(EINVAL)?),
            Self::EVENT_DONE => self.answer(number(written).ok_or(EINVAL)?),
            Self::ID => {
                let id = unsigned(written).ok_or(EINVAL)?;
                self.id.store(id, ordering::Relaxed);
                Ok(())
            }
            Self::NODIR => {
                if number(written).ok_or(EINVAL)? == 1 {
                    self.nodir.store(true, ordering::Relaxed);
                }
                Ok(())
            }
            _read_only => Err(EIO),
        }
    }
}
