// SPDX-License-Identifier: GPL-2.0-only
//! Locks that are used in every way at once, by their callbacks and beside them: does the lock
//! manager keep what it promises?
//!
//! | Plan of a lock | What is close together |
//! | --- | --- |
//! | `Waits` | nothing: request, wait, unlock |
//! | `UnlocksInside` | the callback that says that it is granted unlocks it |
//! | `ConvertsInside` | that callback converts it, and the next one unlocks it |
//! | `Forced` | it is unlocked by force while its grant is being told |
//! | `Hasty` | it is unlocked without waiting for the grant |
//! | `Cancelled` | its request is cancelled while its grant is being told |
//! | `Chained` | that callback requests another lock, whose callback requests the next |
//!
//! Invariants: callbacks of one lock come one at a time; every lock ends with one completion, and
//! nothing comes after it; EX is never granted to two owners at once. Callbacks call the lock
//! manager here, which the distribution's module does not allow in a lockspace whose callbacks come
//! in softirq.

use super::*;

const LKF_CANCEL: u32 = 0x2;
const LKF_FORCEUNLOCK: u32 = 0x2_0000;
/// `DLM_ECANCEL`, negative in a completion: a request was taken back.
const ECANCEL: c_int = 0x10001;

/// Longest wait for a completion: one that did not come by then is lost. Seconds.
const LOST_S: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    Waits,
    UnlocksInside,
    ConvertsInside,
    Forced,
    Hasty,
    Cancelled,
    Chained,
}

/// The plans that go on by themselves.
const PLANS: [Plan; 6] = [
    Plan::Waits,
    Plan::UnlocksInside,
    Plan::ConvertsInside,
    Plan::Forced,
    Plan::Hasty,
    Plan::Cancelled,
];

/// The receiver of a completion.
enum Tell {
    /// Nobody: the callback did what follows.
    Nobody,
    /// The thread that runs the plan: it waits for this completion.
    Thread,
    /// The same thread; the lock is gone.
    End,
}

/// The counts of a storm.
#[derive(Default)]
pub(crate) struct Seen {
    /// Completions that were told, of all locks.
    pub(crate) completions: AtomicU32,
    /// Blocking callbacks that were told, of all locks.
    pub(crate) blocked: AtomicU32,
    /// Two callbacks of one lock at a time.
    pub(crate) at_once: AtomicU32,
    /// Callbacks of locks that had ended.
    pub(crate) too_late: AtomicU32,
    /// EX locks that two were told to hold.
    pub(crate) shared: AtomicU32,
    /// Completions that no operation can have, and calls that were refused.
    pub(crate) wrong: AtomicU32,
    /// The holders of EX on the names of the storm, as far as they were told.
    holders: [AtomicU32; NAMES],
}

/// Names that the locks of a storm share.
pub(crate) const NAMES: usize = 4;

fn count(counter: &AtomicU32) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A lock of a storm.
///
/// # Invariants
///
/// An actor is neither moved nor freed before its end is reported; if the report is late, the actor
/// is never freed. `seen` and `next`, if not null, live as long. `handle` is not released before.
#[pin_data]
struct Actor {
    lksb: UnsafeCell<Lksb>,
    handle: *mut c_void,
    seen: *const Seen,
    next: Cell<*const Actor>,
    name: Cell<[u8; NAME_LEN]>,
    number: Cell<usize>,
    plan: Cell<Plan>,
    mode: Cell<Mode>,
    is_inside: AtomicBool,
    is_over: AtomicBool,
    /// Whether it is counted among the holders of its name.
    holds: AtomicBool,
    /// Completions that were told since it was last requested.
    told: AtomicU32,
    /// One for each completion that the thread is to look at.
    #[pin]
    event: Event,
}

// SAFETY: cells are written by the one thread that has the actor, while there is no lock.
unsafe impl Send for Actor {}
// SAFETY: as for `Send`.
unsafe impl Sync for Actor {}

/// # Safety
///
/// `argument` must point to an [`Actor`] that stays alive until its end is reported. The actor's
/// operation must have completed, so that the lock manager no longer writes to its `lksb`.
unsafe extern "C" fn told(argument: *mut c_void) {
    // SAFETY: by the rule of this function and the invariants.
    unsafe { &*argument.cast::<Actor>() }.completed();
}

/// # Safety
///
/// `argument` must point to an [`Actor`] that stays alive during the call, as must its [`Seen`].
unsafe extern "C" fn blocked(argument: *mut c_void, _mode: c_int) {
    // SAFETY: as in `told`.
    let actor = unsafe { &*argument.cast::<Actor>() };
    actor.enter();
    count(&actor.seen().blocked);
    actor.is_inside.store(false, Ordering::Release);
}

impl Actor {
    fn new(handle: *mut c_void, seen: *const Seen) -> Result<Pin<KBox<Self>>> {
        KBox::pin_init(
            pin_init!(Self {
                lksb: UnsafeCell::new(Lksb {
                    sb_status: 0,
                    sb_lkid: 0,
                    sb_flags: 0,
                    sb_lvbptr: ptr::null_mut(),
                }),
                handle,
                seen,
                next: Cell::new(ptr::null()),
                name: Cell::new([0; NAME_LEN]),
                number: Cell::new(0),
                plan: Cell::new(Plan::Waits),
                mode: Cell::new(Mode::Exclusive),
                is_inside: AtomicBool::new(false),
                is_over: AtomicBool::new(true),
                holds: AtomicBool::new(false),
                told: AtomicU32::new(0),
                event <- Event::new(),
            }),
            GFP_KERNEL,
        )
    }

    fn seen(&self) -> &Seen {
        // SAFETY: by the invariants.
        unsafe { &*self.seen }
    }

    fn lock(&self, mode: Mode, flags: u32) {
        let name = self.name.get();
        let argument = ptr::from_ref(self).cast_mut().cast();
        // SAFETY: by the invariants; the name is not used after the call.
        let result = unsafe {
            dlm_lock(
                self.handle,
                mode as c_int,
                self.lksb.get(),
                flags,
                name.as_ptr().cast(),
                NAME_LEN as c_uint,
                0,
                told,
                argument,
                Some(blocked),
            )
        };
        self.check(result);
    }

    fn unlock(&self, flags: u32) {
        if flags != LKF_CANCEL {
            self.give();
        }
        let argument = ptr::from_ref(self).cast_mut().cast();
        // SAFETY: by the invariants; the id was written before the request returned or was told.
        let result = unsafe {
            let lkid = ptr::read_volatile(&raw const (*self.lksb.get()).sb_lkid);
            dlm_unlock(self.handle, lkid, flags, self.lksb.get(), argument)
        };
        self.check(result);
    }

    fn check(&self, result: c_int) {
        if result != 0 {
            count(&self.seen().wrong);
        }
    }

    fn begin(&self) {
        self.told.store(0, Ordering::Relaxed);
        self.is_over.store(false, Ordering::Release);
        self.lock(self.mode.get(), 0);
    }

    /// Counts in who was told to hold EX.
    fn take(&self) {
        if self.mode.get() == Mode::Exclusive {
            if self.seen().holders[self.number.get()].fetch_add(1, Ordering::AcqRel) != 0 {
                count(&self.seen().shared);
            }
            self.holds.store(true, Ordering::Release);
        }
    }

    /// And out, before it gives that up.
    fn give(&self) {
        if self.holds.swap(false, Ordering::AcqRel) {
            self.seen().holders[self.number.get()].fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// A callback begins.
    fn enter(&self) {
        if self.is_inside.swap(true, Ordering::AcqRel) {
            count(&self.seen().at_once);
        }
        if self.is_over.load(Ordering::Acquire) {
            count(&self.seen().too_late);
        }
    }

    fn completed(&self) {
        self.enter();
        count(&self.seen().completions);
        let is_first = self.told.fetch_add(1, Ordering::Relaxed) == 0;
        // SAFETY: the completion has given the status block back.
        let tell = match unsafe { (*self.lksb.get()).sb_status } {
            0 => self.granted(is_first),
            status if status == -EUNLOCK => Tell::End,
            status if status == -ECANCEL && is_first => Tell::End,
            _ => {
                count(&self.seen().wrong);
                Tell::Thread
            }
        };
        if matches!(tell, Tell::End) {
            self.is_over.store(true, Ordering::Release);
        }
        self.is_inside.store(false, Ordering::Release);
        // The thread may free the actor then: nothing is touched behind this.
        match tell {
            Tell::Nobody => {}
            Tell::Thread | Tell::End => self.event.tell(),
        }
    }

    fn granted(&self, is_first: bool) -> Tell {
        match self.plan.get() {
            Plan::Forced | Plan::Hasty => Tell::Nobody,
            Plan::Waits | Plan::Cancelled => {
                self.take();
                Tell::Thread
            }
            Plan::ConvertsInside if is_first => {
                self.take();
                self.give();
                self.lock(Mode::Null, LKF_CONVERT);
                Tell::Nobody
            }
            Plan::UnlocksInside => {
                self.take();
                self.unlock(0);
                Tell::Nobody
            }
            Plan::ConvertsInside => {
                self.unlock(0);
                Tell::Nobody
            }
            Plan::Chained => {
                // SAFETY: by the invariants.
                if let Some(next) = unsafe { self.next.get().as_ref() } {
                    next.begin();
                }
                Tell::Thread
            }
        }
    }

    /// Waits for something to look at. [`ETIMEDOUT`]: a completion was lost.
    fn wait(&self) -> Result {
        if self.event.wait_for(LOST_S * u64::from(bindings::HZ)) {
            Ok(())
        } else {
            Err(ETIMEDOUT)
        }
    }

    /// One lock, from the request to the end.
    fn live(&self) -> Result {
        self.begin();
        match self.plan.get() {
            Plan::Forced => self.unlock(LKF_FORCEUNLOCK),
            Plan::Hasty => self.unlock(0),
            Plan::Cancelled => self.unlock(LKF_CANCEL),
            Plan::Waits | Plan::UnlocksInside | Plan::ConvertsInside | Plan::Chained => {}
        }
        self.end()
    }

    /// Waits for the end, and brings it about if the lock is granted.
    fn end(&self) -> Result {
        loop {
            self.wait()?;
            if self.is_over.load(Ordering::Acquire) {
                return Ok(());
            }
            // On one processor, others get to ask for the lock only if its holder gives way.
            // SAFETY: may be called by any task that can sleep.
            unsafe { bindings::yield_() };
            self.unlock(0);
        }
    }
}

fn random(state: &mut u64) -> usize {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    (*state >> 11) as usize
}

impl Lease {
    /// `count` cycles of a lock on names that all threads share. [`ETIMEDOUT`]: a completion was
    /// lost.
    pub(crate) fn storm(
        &self,
        seen: &Arc<Seen>,
        names: &[[u8; NAME_LEN]; NAMES],
        seed: u64,
        count: u64,
    ) -> Result {
        let actor = Actor::new(self.0.handle, &**seen)?;
        let mut state = seed | 1;
        for _ in 0..count {
            // Most go to the first name, so that all tasks meet there.
            let number = (random(&mut state) % (4 * NAMES)).saturating_sub(3 * NAMES);
            actor.number.set(number);
            actor.name.set(names[number]);
            actor.plan.set(PLANS[random(&mut state) % PLANS.len()]);
            let is_reader = random(&mut state) % 3 == 0;
            actor.mode.set(if is_reader {
                Mode::Read
            } else {
                Mode::Exclusive
            });
            if let Err(error) = actor.live() {
                // The lock manager still knows it.
                core::mem::forget((actor, seen.clone()));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Locks of which each is requested by the callback of the one before it.
    pub(crate) fn lock_in_chain(&self, seen: &Arc<Seen>, names: &[[u8; NAME_LEN]]) -> Result {
        let mut actors = KVec::with_capacity(names.len(), GFP_KERNEL)?;
        for name in names {
            let actor = Actor::new(self.0.handle, &**seen)?;
            actor.name.set(*name);
            actor.plan.set(Plan::Chained);
            actors.push(actor, GFP_KERNEL)?;
        }
        for pair in actors.windows(2) {
            if let [actor, next] = pair {
                actor.next.set(&**next);
            }
        }
        let run = || {
            if let Some(first) = actors.first() {
                first.begin();
            }
            actors.iter().try_for_each(|actor| actor.wait())?;
            actors.iter().try_for_each(|actor| {
                actor.unlock(0);
                actor.wait()
            })
        };
        let result = run();
        if result.is_err() {
            core::mem::forget((actors, seen.clone()));
        }
        result
    }
}
