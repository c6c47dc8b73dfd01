// SPDX-License-Identifier: GPL-2.0-only
//! Results for programs: completions and blocking callbacks until they are read.
//!
//! A [`ProgramOwner`] is what is kept with each lock of a program: whom to tell, and a queue of
//! what has not been read yet ([`fifo`](super::fifo)). A [`ResultQueue`] is that of an open file:
//! the owners that have something to be read, emptied by the reads of the program.
//!
//! Rules: per lock everything is told in the order it happened; across locks who was queued first
//! is served first. Nothing is allocated when something happens, so no completion is ever lost.
//! Locks: the queue's, then the owner's; both are spinlocks, taken for a few instructions, under a
//! shard's mutex or none.

use kernel::{
    alloc::Flags,
    list::{
        impl_list_arc_safe,
        impl_list_item,
        AtomicTracker,
        List,
        ListArc,
        ListLinks,
        TryNewListArc, //
    },
    new_spinlock,
    pr_err_once,
    prelude::*,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        poll::PollCondVar,
        Arc,
        SpinLock, //
    }, //
};

use super::fifo::{
    Event,
    Fifo,
    Room, //
};
use super::quota::Charge;
use super::OpenFile;
use crate::lockcore::flags::{
    self,
    LockFlags,
    StatusFlags, //
};
use crate::lockcore::lvb;
use crate::lockcore::mode::Mode;
use crate::lockcore::shard::{
    Completion,
    Status, //
};
use crate::uapi::device::{
    LockParams,
    LockResult,
    UserPointers,
    LVB_LEN, //
};

/// A completion for a program: the result as it was when it was queued.
struct Done {
    result: LockResult,
    lvb: Option<[u8; LVB_LEN]>,
}

/// The next result that a program reads.
pub(crate) struct UserResult {
    /// The result without its value block.
    pub(crate) result: LockResult,
    /// The value block to hand over with it.
    pub(crate) lvb: Option<[u8; LVB_LEN]>,
}

/// The state kept for a program's lock.
pub(crate) struct ProgramState {
    /// As its last accepted operation gave them.
    pub(crate) pointers: UserPointers,
    /// The value block, if it ever asked for it.
    pub(crate) lvb: Option<[u8; LVB_LEN]>,
    /// The lock outlives its open file.
    pub(crate) persistent: bool,
    /// A cancel is to complete as a deadlock.
    pub(crate) is_deadlock: bool,
    /// Mode of the previous completion.
    mode: Option<Mode>,
    /// The result that blocking callbacks report; the status part is from the last completion.
    told: LockResult,
    /// Nobody reads any more: closed, or an orphan.
    dead: bool,
    fifo: Fifo<Done, LockResult>,
}

/// The owner data of a program's lock.
///
/// `state` is guarded by its own lock, which nests inside that of the queue the owner stands in.
#[pin_data]
pub(crate) struct ProgramOwner {
    #[pin]
    links: ListLinks,
    #[pin]
    tracker: AtomicTracker,
    #[pin]
    state: SpinLock<ProgramState>,
    charge: Option<Charge>,
    file: Arc<OpenFile>,
    xid: Atomic<u64>,
    lkid: Atomic<u32>,
    /// See [`ProgramOwner::capture`]. Guarded by the mutex of the lock's shard.
    is_capturing: Atomic<bool>,
}

impl_list_arc_safe! {
    impl ListArcSafe<0> for ProgramOwner { tracked_by tracker: AtomicTracker; }
}
impl_list_item! {
    impl ListItem<0> for ProgramOwner { using ListLinks { self.links }; }
}

impl ProgramOwner {
    /// The owner of a new lock, with room for its first completion.
    pub(crate) fn new(file: Arc<OpenFile>, params: &LockParams<'_>) -> Result<Arc<Self>> {
        let flags = LockFlags::from_raw(params.flags);
        let state = ProgramState {
            pointers: params.user,
            lvb: flags.has(flags::VALBLK).then_some([0; LVB_LEN]),
            persistent: flags.has(flags::PERSISTENT),
            is_deadlock: false,
            mode: None,
            told: LockResult::default(),
            dead: false,
            fifo: Fifo::default(),
        };
        Arc::pin_init(
            try_pin_init!(Self {
                links <- ListLinks::new(),
                tracker <- AtomicTracker::new(),
                state <- new_spinlock!(state, "dlm_owner"),
                charge: file.quota().map(Charge::new),
                file,
                xid: Atomic::new(params.xid),
                lkid: Atomic::new(0),
                is_capturing: Atomic::new(false),
            }),
            GFP_KERNEL_ACCOUNT,
        )
    }

    /// Its open file.
    pub(crate) fn file(&self) -> &Arc<OpenFile> {
        &self.file
    }

    /// Transaction number that the program gave.
    pub(crate) fn xid(&self) -> u64 {
        self.xid.load(ordering::Relaxed)
    }

    /// A conversion replaces the transaction number, as in the in-tree module.
    pub(crate) fn set_xid(&self, xid: u64) {
        self.xid.store(xid, ordering::Relaxed);
    }

    /// Makes room for the completion of one more operation. Call before it is accepted; under a
    /// mutex with flags that do not wait.
    pub(crate) fn reserve(&self, flags: Flags) -> Result {
        loop {
            let wanted = self.state.lock().fifo.wanted();
            let Some(entries) = wanted else {
                return Ok(());
            };
            // The memory is got before and given back after the lock is held, as it must.
            let room = Room::new(entries, flags)?;
            let old = self.state.lock().fifo.grow(room);
            if let Some(charge) = &self.charge {
                charge.set(entries);
            }
            drop(old);
        }
    }

    /// Whether the lock has unread results.
    pub(crate) fn has_results(&self) -> bool {
        !self.state.lock().fifo.is_empty()
    }

    /// An operation was accepted, for which room was made: counts its completion.
    pub(crate) fn accepted(&self) {
        self.state.lock().fifo.expect();
    }

    /// Changes what the program gave. Call when the operation is accepted.
    pub(crate) fn set(&self, f: impl FnOnce(&mut ProgramState)) {
        f(&mut self.state.lock());
    }

    /// Whether the lock belongs to this open file.
    pub(crate) fn is_of(&self, file: &OpenFile) -> bool {
        core::ptr::eq(&*self.file, file)
    }

    /// Whether the lock is to outlive its open file.
    pub(crate) fn is_persistent(&self) -> bool {
        self.state.lock().persistent
    }

    /// The lock was granted in `mode` before, to somebody else.
    pub(crate) fn set_adopted(&self, mode: i32) {
        self.state.lock().mode = Mode::from_raw(mode);
    }

    /// Id of the lock; 0 while it is not noted with its file.
    pub(crate) fn lkid(&self) -> u32 {
        self.lkid.load(ordering::Relaxed)
    }

    /// The lock has this id.
    pub(crate) fn set_lkid(&self, lkid: u32) {
        self.lkid.store(lkid, ordering::Relaxed);
    }

    /// Whether the program ever asked for the value block.
    pub(crate) fn has_lvb(&self) -> bool {
        self.state.lock().lvb.is_some()
    }

    /// Nobody reads any more: forgets what is queued and queues nothing from now on.
    pub(crate) fn die(&self) {
        let mut state = self.state.lock();
        state.dead = true;
        state.fifo.clear();
    }

    /// Runs an operation on this lock, under its shard's mutex. With `is_wanted`, a plain success
    /// that overtakes no other result of the lock is not queued. Returns whether that happened.
    #[inline(always)]
    pub(crate) fn capture<R, E>(
        &self,
        is_wanted: bool,
        operation: impl FnOnce() -> Result<R, E>,
    ) -> Result<(R, bool), E> {
        self.is_capturing.store(is_wanted, ordering::Relaxed);
        let result = operation();
        let is_captured = is_wanted && !self.is_capturing.load(ordering::Relaxed);
        self.is_capturing.store(false, ordering::Relaxed);
        Ok((result?, is_captured))
    }

    /// Queues a completion, unless it is captured.
    pub(crate) fn complete(this: &Arc<Self>, done: &Completion<'_>) {
        if this.is_capturing.load(ordering::Relaxed) && this.state.lock().bypass(done) {
            this.is_capturing.store(false, ordering::Relaxed);
        } else {
            Self::tell(this, |state| state.complete(done));
        }
    }

    /// Queues a blocking callback.
    pub(crate) fn blocking(this: &Arc<Self>, mode: Mode) {
        Self::tell(this, |state| state.blocking(mode));
    }

    fn tell(this: &Arc<Self>, f: impl FnOnce(&mut ProgramState)) {
        if this.file.results().post(this, f) {
            this.file.wake();
        }
    }
}

impl ProgramState {
    /// Records a completion without queueing it, if one bit can report it.
    fn bypass(&mut self, done: &Completion<'_>) -> bool {
        let is_plain = matches!(done.status, Status::Granted | Status::Unlocked)
            && done.sb_flags == StatusFlags::NONE
            && self.lvb.is_none()
            && self.fifo.is_empty();
        if is_plain {
            self.record(done, done.status);
            self.fifo.bypass();
        }
        is_plain
    }

    fn complete(&mut self, done: &Completion<'_>) {
        if let (Some(buffer), Some(bytes)) = (&mut self.lvb, done.lvb) {
            let len = bytes.len().min(LVB_LEN);
            buffer[..len].copy_from_slice(&bytes[..len]);
        }
        let status = match done.status {
            Status::Cancelled if core::mem::take(&mut self.is_deadlock) => Status::Deadlock,
            status => status,
        };
        let hand_over = status == Status::Granted && !self.writes_lvb(done.mode);
        self.record(done, status);
        if !self.dead {
            self.fifo.complete(Done {
                result: self.told,
                lvb: self.lvb.filter(|_| hand_over),
            });
        }
        if self.fifo.lost() > 0 {
            pr_err_once!(
                "internal error: a completion callback was lost, so its caller will hang; report \
                 this bug\n"
            );
        }
    }

    fn record(&mut self, done: &Completion<'_>, status: Status) {
        self.mode = done.mode;
        self.told = LockResult {
            astaddr: self.pointers.castaddr,
            astparam: self.pointers.castparam,
            user_lksb: self.pointers.lksb,
            status: status.errno(),
            lkid: done.id.raw(),
            sb_flags: done.sb_flags.raw(),
            bast_mode: 0,
        };
    }

    /// Whether the step to `mode` carried the value block away from the program.
    fn writes_lvb(&self, mode: Option<Mode>) -> bool {
        mode.is_some_and(|to| lvb::direction(self.mode, to) == lvb::Direction::Write)
    }

    fn blocking(&mut self, mode: Mode) {
        if self.dead || self.pointers.bastaddr == 0 {
            return;
        }
        let told = LockResult {
            astaddr: self.pointers.bastaddr,
            astparam: self.pointers.bastparam,
            user_lksb: self.pointers.lksb,
            ..self.told
        };
        self.fifo.blocking(&told, mode);
    }

    fn take(&mut self) -> Option<UserResult> {
        Some(match self.fifo.take()? {
            Event::Completion(Done { result, lvb }) => UserResult { result, lvb },
            Event::Blocking(told, mode) => UserResult {
                result: LockResult {
                    bast_mode: mode as u8,
                    ..told
                },
                lvb: None,
            },
        })
    }
}

/// A program's unread results, as a list of the lock owners that have any.
#[pin_data]
pub(crate) struct ResultQueue {
    #[pin]
    owners: SpinLock<Owners>,
}

struct Owners {
    ready: List<ProgramOwner>,
    closed: bool,
    /// Tasks in [`ResultQueue::wait`].
    sleepers: usize,
    /// The file was polled. Never cleared, because epoll stays on the wait queue.
    is_polled: bool,
}

impl ResultQueue {
    /// An empty queue.
    pub(crate) fn new() -> impl PinInit<Self> {
        pin_init!(Self {
            owners <- new_spinlock!(Owners {
                ready: List::new(),
                closed: false,
                sleepers: 0,
                is_polled: false,
            }, "dlm_results"),
        })
    }

    /// Queues what `f` adds to `owner`. Returns whether a reader may need a wake-up.
    fn post(&self, owner: &Arc<ProgramOwner>, f: impl FnOnce(&mut ProgramState)) -> bool {
        let mut owners = self.owners.lock();
        if owners.closed {
            return false;
        }
        let any = {
            let mut state = owner.state.lock();
            f(&mut state);
            !state.fifo.is_empty()
        };
        if any {
            // An error says that it stands in the queue already.
            if let Ok(item) = ListArc::try_from_arc(owner.clone()) {
                owners.ready.push_back(item);
            }
        }
        any && (owners.is_polled || owners.sleepers > 0)
    }

    /// Takes the next result.
    pub(crate) fn take(&self) -> Option<UserResult> {
        loop {
            let mut owners = self.owners.lock();
            let item = owners.ready.pop_front()?;
            let (taken, more) = {
                let mut state = item.state.lock();
                (state.take(), !state.fifo.is_empty())
            };
            if more {
                owners.ready.push_back(item);
            } else {
                // `post` must be able to queue the owner again as soon as the lock is free, but the
                // last reference must not go under the lock.
                let owner = item.into_arc();
                drop(owners);
                drop(owner);
            }
            // None: it died while it stood in the queue.
            if taken.is_some() {
                return taken;
            }
        }
    }

    /// Waits until something is to be read or `is_over`, which whoever makes it so must announce
    /// by `changed`. Returns whether a signal came first.
    pub(crate) fn wait(&self, changed: &PollCondVar, is_over: impl Fn() -> bool) -> bool {
        let mut owners = self.owners.lock();
        while owners.ready.is_empty() && !is_over() {
            owners.sleepers += 1;
            let has_signal = changed.wait_interruptible(&mut owners);
            owners.sleepers -= 1;
            if has_signal {
                return true;
            }
        }
        false
    }

    /// After this call, every task that decided to sleep in [`ResultQueue::wait`] is waiting and
    /// can be woken.
    pub(crate) fn let_waiters_settle(&self) {
        drop(self.owners.lock());
    }

    /// Whether a result can be read. Every later result causes a wake-up.
    pub(crate) fn poll(&self) -> bool {
        let mut owners = self.owners.lock();
        owners.is_polled = true;
        !owners.ready.is_empty()
    }

    /// Nothing is read and nothing is queued any more.
    pub(crate) fn close(&self) {
        self.owners.lock().closed = true;
        loop {
            // One at a time: an owner may be freed here, and that not under the lock.
            let item = self.owners.lock().ready.pop_front();
            match item {
                Some(item) => drop(item),
                None => return,
            }
        }
    }
}
