// SPDX-License-Identifier: GPL-2.0-only
//! The registry of lockspaces and their states.
//!
//! A name is taken from the beginning of its creation to the end of its release; a task that wants
//! the same name meanwhile waits, killably, and different names never wait for each other. The
//! registry's mutex is held for a look or a change only, never while anybody waits.

use kernel::{
    prelude::*,
    sync::Arc, //
};

use super::{
    refusal::Refusal,
    Lockspace, //
};
use crate::ffi::global::global_mutex;
use crate::ffi::memory::NoReclaim;
use crate::ffi::module::ModuleRef;
use crate::uapi::lock::Release;

/// How far a lockspace has come since it was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Its creator waits to be a member.
    Joining,
    /// It can be used.
    Ready,
    /// Its last user waits to be no member any more.
    Leaving,
}

/// Who creates or releases a lockspace. Each kind can end only its own uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum User {
    /// A file system or MD, through the C interface.
    Kernel,
    /// A program, through `dlm-control`.
    Program,
}

struct Entry {
    ls: Arc<Lockspace>,
    phase: Phase,
    creator: User,
    /// The creates of kernel users that have succeeded and are not yet released.
    kernel_uses: u32,
    /// The same for programs.
    program_uses: u32,
    /// The last kernel user is releasing the lockspace or has released it, and programs keep it.
    is_handed_over: bool,
    /// Larger than that of every lockspace entered before.
    serial: u64,
    /// The module stays loaded as long as a lockspace exists.
    _module: ModuleRef,
}

impl Entry {
    fn uses(&mut self, user: User) -> &mut u32 {
        match user {
            User::Kernel => &mut self.kernel_uses,
            User::Program => &mut self.program_uses,
        }
    }
}

global_mutex! {
    /// All lockspaces in the order of their creation.
    static REGISTRY: KVec<Entry> = KVec::new();
    /// Makes the registry usable; when the module is loaded, before everything else.
    fn init;
}

/// The result of looking up the name of a lockspace to be created.
pub(super) enum Found {
    /// Nothing: the new lockspace was entered, its creator must call [`ready`] or [`remove`].
    Nothing,
    /// A lockspace that can be used; one more use was counted.
    Ready(Arc<Lockspace>),
    /// One that is on its way in or out: wait for its `settled` gate and try again.
    Busy(Arc<Lockspace>),
}

/// Enters `new`, unless its name is taken. `exclusive`: a name that is taken is an error.
pub(super) fn enter(new: &Arc<Lockspace>, user: User, exclusive: bool) -> Result<Found> {
    let module = ModuleRef::get().map_err(|_| EINVAL)?;
    // Recovery starts by name: a task that waits for the mutex may block reclaim.
    let _memory = NoReclaim::enter();
    let mut registry = REGISTRY.lock();
    if let Some(entry) = registry.iter_mut().find(|e| e.ls.name() == new.name()) {
        return found(entry, new, user, exclusive);
    }
    let serial = registry.last().map_or(1, |e| e.serial.wrapping_add(1));
    registry.push(
        Entry {
            ls: new.clone(),
            phase: Phase::Joining,
            creator: user,
            kernel_uses: 0,
            program_uses: 0,
            is_handed_over: false,
            serial,
            _module: module,
        },
        GFP_KERNEL,
    )?;
    Ok(Found::Nothing)
}

fn found(entry: &mut Entry, new: &Lockspace, user: User, exclusive: bool) -> Result<Found> {
    let has_kernel_user = entry.creator == User::Kernel && !entry.is_handed_over;
    let refusal = match entry.phase {
        Phase::Joining | Phase::Ready if exclusive && has_kernel_user => Refusal::UsedByKernel,
        Phase::Joining | Phase::Ready if exclusive => Refusal::UsedByPrograms,
        // Only a creator gets recovery callbacks.
        Phase::Ready if user == User::Kernel && !has_kernel_user => Refusal::UsedByPrograms,
        // A program cannot state a kernel user's settings, and adopts them.
        Phase::Ready if user == entry.creator && !entry.ls.is_same_as(new) => {
            Refusal::OtherSettings
        }
        Phase::Ready => {
            let uses = entry.uses(user);
            *uses = uses.checked_add(1).ok_or(EMFILE)?;
            return Ok(Found::Ready(entry.ls.clone()));
        }
        Phase::Joining | Phase::Leaving => return Ok(Found::Busy(entry.ls.clone())),
    };
    Err(refusal.report(new.name()))
}

/// The creator of `ls` is done: it can be used, once so far.
pub(super) fn ready(ls: &Lockspace) {
    let mut registry = REGISTRY.lock();
    if let Some(entry) = registry.iter_mut().find(|e| same(e, ls)) {
        entry.phase = Phase::Ready;
        *entry.uses(entry.creator) = 1;
    }
}

/// The work that a release has to do.
pub(super) enum Left {
    /// Nothing, there are that many other uses.
    Uses(u32),
    /// Programs keep the lockspace. The kernel user must be detached, and then end its use again.
    Programs,
    /// Everything: this was the last use.
    Last,
}

/// Ends one use of `ls`. [`EBUSY`]: the last use may not end by `option`, or is not one of `user`.
pub(super) fn end_use(ls: &Lockspace, user: User, option: Release) -> Result<Left> {
    let mut registry = REGISTRY.lock();
    let entry = registry.iter_mut().find(|e| same(e, ls));
    let entry = entry.filter(|e| e.phase == Phase::Ready).ok_or(EINVAL)?;
    let own = entry.uses(user).checked_sub(1).ok_or(EBUSY)?;
    let all = entry.kernel_uses.saturating_add(entry.program_uses) - 1;
    if all == 0 {
        if !ls.begin_to_leave(|| ls.is_busy(option)) {
            return Err(EBUSY);
        }
    } else if user == User::Program || own > 0 || entry.is_handed_over {
        *entry.uses(user) = own;
        return Ok(Left::Uses(all));
    } else {
        // The uses of programs that have exited end with the kernel user's. So do all others after
        // a withdrawal, because only a leave makes the peers replay the journal.
        if !ls.begin_to_leave(|| option != Release::Recover && ls.has_programs()) {
            entry.is_handed_over = true;
            return Ok(Left::Programs);
        }
    }
    entry.phase = Phase::Leaving;
    Ok(Left::Last)
}

/// Whether the last use of `ls` has ended. Waits for a release that is being decided on.
pub(super) fn has_ended(ls: &Lockspace) -> bool {
    let registry = REGISTRY.lock();
    let entry = registry.iter().find(|e| same(e, ls));
    entry.is_none_or(|e| matches!(e.phase, Phase::Leaving))
}

/// Takes `ls` off the list; its name is free. Returns what holds the module, to be dropped last.
pub(super) fn remove(ls: &Lockspace) -> Option<impl Sized> {
    let mut registry = REGISTRY.lock();
    let at = registry.iter().position(|e| same(e, ls))?;
    registry.remove(at).ok()
}

fn same(entry: &Entry, ls: &Lockspace) -> bool {
    core::ptr::eq(&*entry.ls, ls)
}

/// Returns the lockspace with this name, `None` if there is none.
pub(crate) fn find_by_name(name: &[u8]) -> Option<Arc<Lockspace>> {
    let registry = REGISTRY.lock();
    let entry = registry.iter().find(|e| e.ls.name() == name)?;
    Some(entry.ls.clone())
}

/// How many there are.
pub(crate) fn count() -> usize {
    REGISTRY.lock().len()
}

/// Calls `f` with each, in the order of their creation, without holding the registry's mutex.
pub(crate) fn for_each(f: &mut dyn FnMut(&Arc<Lockspace>)) {
    let mut last = 0;
    loop {
        let next = {
            let registry = REGISTRY.lock();
            let entry = registry.iter().find(|e| e.serial > last);
            entry.map(|e| (e.serial, e.ls.clone()))
        };
        let Some((serial, ls)) = next else { return };
        f(&ls);
        last = serial;
    }
}
