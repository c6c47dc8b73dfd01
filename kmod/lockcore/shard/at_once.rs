// SPDX-License-Identifier: GPL-2.0-only
//! Operations of this node that nothing can be against: it is the master, nobody waits for the
//! resource nor for its master, and all who hold it agree.
//!
//! They end where the general way through `request.rs`, `convert.rs`, `unlock.rs` and `grant.rs`
//! would end, with a few steps instead of a decision. Nothing is sent, nothing can fail, and nobody
//! but the caller is to be told anything: so an operation that ends here calls no
//! [`Effects`](super::Effects). Its completion is what its documentation says, and the caller tells
//! it after all that was said of the lock before. An operation that cannot end here has changed
//! nothing, and its general way says why: nothing is refused here.
//!
//! An operation that carries a value block, or finds an invalid one, takes the general path, as
//! does every request with a flag that does more than ask for an answer at once.

use super::Shard;
use crate::lockcore::arena::Key;
use crate::lockcore::counters::Guess;
use crate::lockcore::counters::{Direction, Operation};
use crate::lockcore::flags::{
    LockFlags, SharedFlags, StatusFlags, CANCEL, CONVDEADLK, CONVERT, EXPEDITE, IVVALBLK, QUECVT,
    SHARED_USER, VALBLK,
};
use crate::lockcore::lkb::state::{State, BOUNCED, LVB_UNSURE, WANTS_BLOCKING};
use crate::lockcore::lkb::{Lkb, LockId, Queue, Waiting};
use crate::lockcore::lvb::ValueBlock;
use crate::lockcore::members::NodeId;
use crate::lockcore::mode::Mode;
use crate::lockcore::name::HashedName;
use crate::lockcore::rsb::Origin;
use crate::lockcore::rsb::{state as rsb_state, Rsb};

/// The flags that concern value blocks.
const VALUE_FLAGS: LockFlags = VALBLK.with(IVVALBLK);

/// The flags that have rules of their own, or must be refused.
const SPECIAL: LockFlags = VALUE_FLAGS
    .with(CANCEL)
    .with(QUECVT)
    .with(CONVDEADLK)
    .with(EXPEDITE);

/// Whether a request or conversion with these flags may end at once: others need not be tried.
#[inline(always)]
pub const fn may_end_at_once(flags: LockFlags) -> bool {
    !flags.has_any(SPECIAL)
}

/// A request or a conversion without a value block.
#[derive(Clone, Copy, Debug)]
pub struct PlainRequest {
    /// Wanted mode, as the caller said it.
    pub mode: i32,
    /// The flags of the operation, including any other bits that the caller set.
    pub flags: LockFlags,
    /// The process that asks.
    pub pid: u32,
    /// A program's lock.
    pub user: bool,
    /// Whether there is a blocking callback.
    pub wants_blocking: bool,
}

impl Rsb {
    /// Whether `own` is the master, and nobody waits here: neither for a lock nor for the master to
    /// be known.
    #[inline(always)]
    fn is_quiet(&self, own: NodeId) -> bool {
        self.master == own.0
            && self.queue(Queue::Wait).is_empty()
            && self.queue(Queue::Convert).is_empty()
            && self.first.is_none()
            && !self
                .state
                .has_any(rsb_state::MASTER_UNCERTAIN | rsb_state::LVB_INVALID)
    }
}

impl<O> Lkb<O> {
    /// Whether it holds its mode and nothing else is to be said of it: every bit but these is about
    /// something under way, another node's lock or a recovery.
    #[inline(always)]
    fn is_simply_granted(&self) -> bool {
        self.queue == Queue::Grant
            && self.waiting == Waiting::None
            && self.state.without(WANTS_BLOCKING | BOUNCED | LVB_UNSURE) == State::NONE
    }
}

impl<O> Shard<O> {
    /// Whether operations may run. Nothing ends at once any more when a wrong number was used: the
    /// general way has the lockspace stopped.
    #[inline(always)]
    fn is_sound(&self) -> bool {
        !self.is_blocked() && !self.locks.has_strayed()
    }

    /// Grants a new lock. Its completion says that it was granted, and nothing else. An error says
    /// that nothing has changed, and gives `owner` back.
    #[inline(always)]
    pub fn request_at_once(
        &mut self,
        name: &HashedName<'_>,
        plain: PlainRequest,
        owner: O,
    ) -> Result<LockId, O> {
        let (own, r) = (self.own(), self.find(name.hash(), name.as_bytes()));
        let is_plain = self.is_sound() && !plain.flags.has_any(SPECIAL | CONVERT);
        let (Some(rsb), Some(mode), true) = (
            self.resources.find_mut(r),
            Mode::from_raw(plain.mode),
            is_plain,
        ) else {
            return Err(owner);
        };
        if !rsb.is_quiet(own) || !rsb.admits(mode, None) {
            return Err(owner);
        }
        let Some(vacant) = self.locks.vacant() else {
            return Err(owner);
        };
        let i = vacant.key();
        // Every field by name: with the others taken from a default lock, that would be made and
        // dropped for each request.
        vacant.fill(Lkb {
            owner: Some(owner),
            lvb: ValueBlock::NONE,
            resource: r,
            links: rsb.queue(Queue::Grant).end(),
            peer: NodeId(0),
            remote_id: 0,
            pid: plain.pid,
            flags: plain.flags,
            lvb_seq: 0,
            since_ms: self.now_ms as u32,
            state: blocking_state(plain.wants_blocking),
            granted: Some(mode),
            requested: None,
            highest_bast: Mode::Nl,
            last_completion: Some(mode),
            last_blocking: None,
            queue: Queue::Grant,
            waiting: Waiting::None,
            sb_flags: StatusFlags::NONE,
            shared: if plain.user {
                SHARED_USER
            } else {
                SharedFlags::NONE
            },
            stale_cancels: 0,
        });
        rsb.queue_mut(Queue::Grant).append(&mut self.locks, i);
        rsb.locks = rsb.locks.saturating_add(1);
        rsb.hold(Some(mode));
        if rsb.is(rsb_state::IDLE) {
            if rsb.origin == Origin::Guess {
                self.settle_guess(r, Guess::Hit);
            }
            self.wake(r);
        }
        self.counters.count(Operation::Request, Direction::Local);
        Ok(self.id_of(i))
    }

    /// Converts a lock of this node, and shows what the shell keeps with it. Its completion says
    /// that it was granted, and nothing else. `None`: nothing has changed.
    #[inline(always)]
    pub fn convert_at_once(&mut self, id: LockId, plain: PlainRequest) -> Option<&mut O> {
        let own = self.own();
        let i = id.index_in(self.config.shard, self.config.shard_bits);
        let is_plain = self.is_sound() && may_end_at_once(plain.flags);
        let mode = Mode::from_raw(plain.mode).filter(|_| is_plain)?;
        let lock = self
            .locks
            .find_mut(i)
            .filter(|lock| lock.is_simply_granted())?;
        let owner = lock.owner.as_mut()?;
        let rsb = self.resources.find_mut(lock.resource)?;
        if !rsb.is_quiet(own) || !rsb.admits(mode, lock.granted) {
            return None;
        }
        self.counters.count(Operation::Convert, Direction::Local);
        rsb.unhold(lock.granted);
        rsb.hold(Some(mode));
        rsb.set(rsb_state::UNORDERED, false);
        lock.flags = plain.flags | CONVERT;
        lock.sb_flags = StatusFlags::NONE;
        lock.pid = plain.pid;
        lock.granted = Some(mode);
        lock.requested = None;
        lock.highest_bast = Mode::Nl;
        lock.last_completion = Some(mode);
        lock.last_blocking = None;
        lock.state.set(WANTS_BLOCKING, plain.wants_blocking);
        Some(owner)
    }

    /// Ends a lock of this node, for an unlock without flags, and gives back what the shell kept
    /// with it. Its completion says that it was unlocked, and nothing else. `None`: nothing has
    /// changed.
    #[inline(always)]
    pub fn unlock_at_once(&mut self, id: LockId) -> Option<O> {
        let own = self.own();
        let i = id.index_in(self.config.shard, self.config.shard_bits);
        if !self.is_sound() {
            return None;
        }
        let lock = self
            .locks
            .find_mut(i)
            .filter(|lock| lock.is_simply_granted())?;
        let r = lock.resource;
        let rsb = self.resources.find_mut(r)?;
        if lock.flags.has_any(VALUE_FLAGS) || !rsb.is_quiet(own) {
            return None;
        }
        let owner = lock.owner.take()?;
        rsb.unhold(lock.granted);
        rsb.set(rsb_state::UNORDERED, false);
        rsb.locks = rsb.locks.saturating_sub(1);
        let is_last = rsb.locks == 0;
        let links = lock.links;
        rsb.queue_mut(Queue::Grant).unlink(&mut self.locks, links);
        self.counters.count(Operation::Unlock, Direction::Local);
        self.locks.free(i);
        if is_last {
            self.retire(r);
        }
        Some(owner)
    }
}

#[inline(always)]
fn blocking_state(wants_blocking: bool) -> State {
    if wants_blocking {
        WANTS_BLOCKING
    } else {
        State::NONE
    }
}
