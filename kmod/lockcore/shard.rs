// SPDX-License-Identifier: GPL-2.0-only
//! A shard: the lock manager for a subset of a lockspace's resource names, selected by hash
//! or, for the locks of inodes, by region.
//!
//! A shard is a single-threaded state machine. For its names, it holds the resources and their
//! locks, the directory records that this node keeps, and the messages saved during recovery. The
//! caller serializes all calls. A shard calls only the [`Effects`] that it is given, and never
//! accesses another shard.
//!
//! Uncontended operations on locally mastered resources take the fast path (`at_once.rs`). All
//! others take the same steps, whether the master is local or remote: *accept* (validate the
//! arguments and reserve memory; the last point at which the call can fail), *route* (find the
//! master, `request.rs`), *decide* on the master (`grant.rs`), *answer* (a completion, or a message
//! to the lock's node), and only then apply *side effects* to other locks.
//!
//! ```text
//!   request ── route ─┬─ local master ─────────────► decide ─► answer ─► side effects
//!                     ├─ remote master:  Request ──► (master) ─► reply ─► answer
//!                     ├─ unknown master: Lookup ───► (directory node) ─► reply ─► route again
//!                     └─ another lock is already looking up the master: wait for it
//! ```
//!
//! These invariants hold between calls, and `invariants.rs` checks them in tests:
//!
//! - Outside recovery, the modes held by granted and converting locks are pairwise compatible.
//! - A lock is in exactly the queue that its state names.
//! - A resource's counts for each mode match its queues.
//! - Outside recovery, no waiting or converting lock is grantable.
//! - Every lock of this node is in flight, queued or granted.
//! - A claimed name has one master; see `claims.rs` and `claim_records.rs`.

mod at_once;
mod blocking;
mod claims;
mod conversions;
mod convert;
mod directory;
mod disown;
pub mod dump;

mod effects;
mod forward;
mod grant;
mod guess;
mod hints;

mod claim_records;
mod invariants;
mod keep;
mod lvb;
mod orphan;
mod receive;
mod recover;
mod reply;
mod request;
mod resource;
mod resubmit;
mod saved;
mod send;
mod stopped;
mod sweep;
#[cfg(test)]
mod tests;
mod unlock;
mod waits;

pub use at_once::{may_end_at_once, PlainRequest};
pub use effects::{Completion, Conversion, Effects, Received, Refused, Request, Status, Told};
pub use recover::RebuildRecord;
pub use saved::Drained;
pub use stopped::Stop;
pub use sweep::Sweep;

use super::arena::Walk;
use crate::lockcore::arena::{Arena, Key, LockIndex, ResourceIndex};
use crate::lockcore::counters::Counters;
use crate::lockcore::fault::{fault, Fault};
use crate::lockcore::flags::{HEADQUE, NOORDER};
use crate::lockcore::lkb::state::LOOKUP_QUEUED;
use crate::lockcore::lkb::{Lkb, LockId, Queue};
use crate::lockcore::members::{Members, NodeId};
use crate::lockcore::mode::Mode;
use crate::lockcore::name::ResourceName;
use crate::lockcore::queue::List;
use crate::lockcore::room::Guarded;
use crate::lockcore::rsb::{state as rsb_state, Rsb};
use crate::lockcore::table::Table;
use crate::platform::{Arc, Result};
use claims::Claims;
use core::cell::Cell;
use directory::Directory;
use hints::Hints;
use saved::Saved;

/// Lock ids stay below this: libdlm takes larger ones for errors.
const LOCK_ID_END: u32 = 1 << 31;

/// The settings that are fixed for the lifetime of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The index of this shard.
    pub shard: u32,
    /// The lockspace has `1 << shard_bits` shards.
    pub shard_bits: u32,
    /// Length of value blocks; 0: there are none.
    pub lvb_len: u16,
    /// How long a resource stays that nobody has a lock on.
    pub toss_ms: u32,
}

impl Config {
    /// The shard of a name with this shard key, which for most names is their hash.
    pub const fn shard_of_hash(hash: u32, shard_bits: u32) -> u32 {
        hash & !u32::MAX.wrapping_shl(shard_bits)
    }

    /// The shard that a lock of this number is in.
    pub const fn shard_of_id(id: u32, shard_bits: u32) -> u32 {
        id & !u32::MAX.wrapping_shl(shard_bits)
    }
}

/// Decides which operations and messages may proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// Stopped or recovering: messages are saved, and local operations wait but for those that
    /// `stopped.rs` lets pass.
    Blocked,
    /// Recovered, saved messages are being worked off: later ones queue behind them.
    Draining,
    /// Quorate again, the same with the messages of that time. Nothing was recovered meanwhile:
    /// what they say is as true as when they were sent.
    Reopening,
    /// Running: operations and messages are handled as they come.
    Open,
}

/// How much there is of what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Locks, also those of other nodes.
    pub locks: u32,
    /// Resources, also idle ones.
    pub resources: u32,
    /// Directory records for other masters.
    pub records: u32,
    /// Regions that this node follows or has claimed, and its records of other nodes' claims.
    pub regions: u32,
    /// Messages that wait for the end of a recovery or for quorum.
    pub saved: u32,
    /// Messages that were not for a lock here or not from a node that may send them.
    pub dropped: u64,
    /// Replies with an error that no operation can end with: asked again.
    pub odd_replies: u64,
    /// Operations that had to wait although this node mastered their resource and nobody else had a
    /// lock on it.
    pub waits: u64,
}

/// The lock manager for a share of the names of a lockspace.
pub struct Shard<O> {
    config: Config,
    members: Arc<Members>,
    gate: Gate,
    /// Whether this node may act for the cluster. While not, local operations wait and messages are
    /// saved, whatever the gate says: the others may be giving its locks away.
    quorate: bool,
    /// While it is blocked: resources that concern this node only go on.
    goes_on: bool,
    /// While it is blocked: a recovery has begun, and has marked which resources are `UNSHARED`.
    is_marked: bool,
    /// Until then: the last resource that was found at rest. It may have very many locks.
    at_rest: Cell<ResourceIndex>,
    /// The time of the call under way.
    now_ms: u64,
    locks: Arena<LockIndex, Lkb<O>>,
    resources: Arena<ResourceIndex, Rsb>,
    names: Table<ResourceIndex>,
    directory: Directory,
    hints: Hints,
    claims: Claims,
    /// Idle resources, longest first.
    idle: List<ResourceIndex>,
    /// When idle resources were last freed.
    tossed_ms: u64,
    /// Resources with a waiting or converting lock.
    contended: List<ResourceIndex>,
    counters: Counters,
    saved: Saved,
    due: recover::Due,
    /// The number of this node's orphans.
    orphans: u32,
    /// When operations that got an odd reply are sent again.
    retry_at_ms: Option<u64>,
    /// Something may be due earlier than before.
    has_new_timeout: bool,
    dropped: u64,
    odd_replies: u64,
    waits: u64,
    /// Something was to be sent while it was blocked.
    has_sent_while_blocked: Cell<bool>,
}

impl<O> Shard<O> {
    /// An empty shard, blocked until its first recovery is over.
    pub fn new(config: Config, members: Arc<Members>) -> Result<Self> {
        Ok(Self {
            config,
            members,
            gate: Gate::Blocked,
            quorate: true,
            goes_on: false,
            is_marked: true,
            at_rest: Cell::new(ResourceIndex::NONE),
            now_ms: 0,
            locks: Arena::new((LOCK_ID_END >> config.shard_bits).saturating_sub(1)),
            resources: Arena::new(u32::MAX),
            names: Table::new()?,
            directory: Directory::new()?,
            hints: Hints::new(),
            claims: Claims::default(),
            idle: List::default(),
            tossed_ms: 0,
            contended: List::default(),
            counters: Counters::default(),
            saved: Saved::new(),
            due: recover::Due::default(),
            orphans: 0,
            retry_at_ms: None,
            has_new_timeout: false,
            dropped: 0,
            odd_replies: 0,
            waits: 0,
            has_sent_while_blocked: Cell::new(false),
        })
    }

    /// After something was refused for lack of memory: grows the large vectors that are full, and
    /// returns whether there were any. Waits for memory, without the mutex.
    pub fn make_room(shard: &impl Guarded<Self>) -> Result<bool>
    where
        O: 'static,
    {
        Ok(Arena::make_room(shard, |shard| &mut shard.locks)?
            | Arena::make_room(shard, |shard| &mut shard.resources)?
            | Directory::make_room(shard)?
            | Saved::make_room(shard)?)
    }

    /// Whether local operations have to wait, but for those on what this node does not share.
    #[inline(always)]
    pub fn is_blocked(&self) -> bool {
        self.gate == Gate::Blocked || !self.quorate
    }

    /// Whether no recovery is under way, nor its saved messages being worked off.
    fn is_settled(&self) -> bool {
        matches!(self.gate, Gate::Reopening | Gate::Open)
    }

    /// Whether this node may act for the cluster from now on. On return nothing is granted any
    /// more, or what came meanwhile can be worked off by [`Shard::drain_saved`].
    pub fn set_quorate(&mut self, quorate: bool) {
        self.quorate = quorate;
        if !quorate && !fault(Fault::GoesOnWithoutQuorum) {
            self.close();
        }
        if quorate && self.gate == Gate::Open && self.saved.len() > 0 {
            self.gate = Gate::Reopening;
        }
    }

    /// Whether something is wrong inside: the lockspace must be stopped for good.
    pub fn is_broken(&self) -> bool {
        self.locks.has_strayed()
            || self.resources.has_strayed()
            || self.directory.is_broken()
            || self.has_sent_while_blocked.get()
    }

    /// How much there is of what.
    pub fn counts(&self) -> Counts {
        Counts {
            locks: self.locks.len(),
            resources: self.resources.len(),
            records: self.directory.len(),
            regions: (self.claims.len() + self.directory.claims.len()) as u32,
            saved: self.saved.len() as u32,
            dropped: self.dropped,
            odd_replies: self.odd_replies,
            waits: self.waits,
        }
    }

    /// Whether a lock of this node is granted on a resource that is mastered here.
    pub fn has_own_granted_here(&self) -> bool {
        let mut walk = self.locks.walk();
        while let Some((_, lock)) = walk.next(&self.locks) {
            let here = self.is_master(lock.resource);
            if here && !lock.is_master_copy() && lock.queue == Queue::Grant {
                return true;
            }
        }
        false
    }

    /// The data that the shell keeps with a lock of this node; `None` for any other id.
    pub fn owner(&self, id: LockId) -> Option<&O> {
        self.locks.find(self.index_of(id)?)?.owner.as_ref()
    }

    /// The resource of a lock of this node; `None` for any other id.
    pub fn resource_name(&self, id: LockId) -> Option<ResourceName> {
        let lock = self.locks.find(self.index_of(id)?)?;
        let rsb = self.resource(lock.resource);
        (!lock.is_master_copy()).then(|| rsb.name.get())
    }

    /// The master of a lock's resource, if it is another node.
    pub fn remote_master(&self, id: LockId) -> Option<NodeId> {
        let master = self.resources.find(self.resource_under(id))?.master();
        master.filter(|master| *master != self.own())
    }

    /// The id that the next new lock gets; `None` for want of memory.
    pub fn next_id(&mut self) -> Option<LockId> {
        let i = self.locks.reserve().ok()?;
        Some(self.id_of(i))
    }

    /// Shows `f` the owners of this node's locks until it finds something. The search starts at
    /// `walk` and wraps around, so that a series of searches takes one pass.
    pub fn find_owner<R>(
        &mut self,
        walk: &mut Walk<LockIndex>,
        mut f: impl FnMut(&mut O) -> Option<R>,
    ) -> Option<R> {
        for _lock in 0..=self.locks.len() {
            let Some((i, _)) = walk.next(&self.locks) else {
                *walk = Walk::default();
                continue;
            };
            let found = self.lock_mut(i).owner.as_mut().and_then(&mut f);
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Frees everything; nobody is told of anything but that their lock is gone.
    pub fn clear<F: Effects<Owner = O>>(&mut self, fx: &mut F) {
        let mut walk = self.locks.walk();
        while let Some((i, _)) = walk.next(&self.locks) {
            self.destroy(i, fx);
        }
        self.drop_idle();
        self.directory.clear();
        self.claims.clear();
        self.saved.clear();
        self.retry_at_ms = None;
    }

    /// Frees the tables of a cleared shard, if there is memory for empty ones. It is then blocked.
    pub fn free_tables(&mut self) {
        if let Ok(empty) = Self::new(self.config, self.members.clone()) {
            *self = empty;
        }
    }

    /// When [`Shard::handle_timeout`] has something to do.
    pub fn next_timeout(&self) -> Option<u64> {
        if self.is_blocked() {
            return None;
        }
        // The last unlock of a resource can come here, and an iterator would be built on the stack.
        let earlier = |a: Option<u64>, b: Option<u64>| match (a, b) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        let rare_ms = earlier(self.retry_at_ms, self.claims.next_sweep_ms());
        earlier(self.next_toss_ms(), rare_ms)
    }

    /// The same if operations since the last call may have made it earlier, else `None`.
    #[inline]
    pub fn new_timeout(&mut self) -> Option<u64> {
        if !core::mem::take(&mut self.has_new_timeout) {
            return None;
        }
        self.next_timeout()
    }

    /// Frees what has been idle for long, and asks again what got an odd reply.
    pub fn handle_timeout<F: Effects<Owner = O>>(&mut self, now_ms: u64, fx: &mut F) {
        self.advance(now_ms);
        if self.is_blocked() {
            return;
        }
        self.toss_idle(fx);
        self.sweep_claims(fx);
        if self.retry_at_ms.is_some_and(|at| at <= now_ms) {
            self.retry_at_ms = None;
            self.retry_odd_replies(fx);
        }
    }

    // Functions that all parts use.

    /// Notes the time. Callers read the clock before they wait for the shard, so it may be older
    /// than what was noted. For who calls what needs no time as an argument.
    #[inline]
    pub fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    fn own(&self) -> NodeId {
        self.members.own()
    }

    /// Whether a node is a member of the lockspace.
    pub fn has_member(&self, node: NodeId) -> bool {
        self.members.contains(node)
    }

    fn lock(&self, i: LockIndex) -> &Lkb<O> {
        self.locks.get(i)
    }

    fn lock_mut(&mut self, i: LockIndex) -> &mut Lkb<O> {
        self.locks.get_mut(i)
    }

    fn resource(&self, r: ResourceIndex) -> &Rsb {
        self.resources.get(r)
    }

    fn resource_mut(&mut self, r: ResourceIndex) -> &mut Rsb {
        self.resources.get_mut(r)
    }

    fn id_of(&self, i: LockIndex) -> LockId {
        LockId::new(i, self.config.shard, self.config.shard_bits)
    }

    fn index_of(&self, id: LockId) -> Option<LockIndex> {
        let mine = Config::shard_of_id(id.raw(), self.config.shard_bits) == self.config.shard;
        mine.then(|| id.index(self.config.shard_bits))
    }

    fn is_master(&self, r: ResourceIndex) -> bool {
        self.resource(r).master() == Some(self.own())
    }

    /// Puts a lock that is in no list into a queue of its resource.
    fn enqueue(&mut self, i: LockIndex, queue: Queue) {
        if queue != Queue::Grant {
            self.begin_wait(i);
        }
        let now_ms = self.now_ms as u32;
        let lock = self.locks.get_mut(i);
        lock.queue = queue;
        lock.since_ms = now_ms;
        let at_head = lock.has(HEADQUE) && queue != Queue::Grant;
        let no_order = lock.has(NOORDER) && queue != Queue::Grant;
        let granted = lock.granted;
        let rsb = self.resources.get_mut(lock.resource);
        if queue != Queue::Wait {
            rsb.hold(granted);
        }
        if no_order {
            rsb.set(rsb_state::NO_ORDER, true);
        }
        let list = rsb.queue_mut(queue);
        if at_head {
            list.push_front(&mut self.locks, i);
        } else {
            list.push_back(&mut self.locks, i);
        }
    }

    /// Takes a lock out of whatever list it is in.
    fn unqueue(&mut self, i: LockIndex) {
        let lock = self.locks.get_mut(i);
        let (queue, granted) = (lock.queue, lock.granted);
        let waits_for_lookup = lock.is(LOOKUP_QUEUED);
        lock.queue = Queue::None;
        lock.set(LOOKUP_QUEUED, false);
        let rsb = self.resources.get_mut(lock.resource);
        match queue {
            Queue::None if waits_for_lookup => rsb.lookups.remove(&mut self.locks, i),
            Queue::None => {}
            Queue::Wait => rsb.queue_mut(queue).remove(&mut self.locks, i),
            Queue::Grant | Queue::Convert => {
                rsb.unhold(granted);
                rsb.queue_mut(queue).remove(&mut self.locks, i);
            }
        }
        if matches!(queue, Queue::Wait | Queue::Convert) {
            self.end_wait(i);
        }
    }

    /// Moves a lock from one queue to another.
    fn requeue(&mut self, i: LockIndex, queue: Queue) {
        self.unqueue(i);
        self.enqueue(i, queue);
    }

    /// Changes what a lock holds.
    fn set_granted(&mut self, i: LockIndex, mode: Option<Mode>) {
        let lock = self.locks.get_mut(i);
        let before = core::mem::replace(&mut lock.granted, mode);
        if matches!(lock.queue, Queue::Grant | Queue::Convert) {
            let rsb = self.resources.get_mut(lock.resource);
            rsb.unhold(before);
            rsb.hold(mode);
        }
    }

    /// The end of a lock, and of the use of its resource if it was the last.
    fn destroy<F: Effects<Owner = O>>(&mut self, i: LockIndex, fx: &mut F) {
        if let Some(owner) = self.remove(i) {
            fx.release(owner);
        }
    }

    /// The same; gives back what the shell keeps with a lock of this node.
    #[inline]
    fn remove(&mut self, i: LockIndex) -> Option<O> {
        self.unqueue(i);
        let lock = self.locks.take(i)?;
        if lock.is_master_copy() {
            self.resource_mut(lock.resource).drop_copy();
        } else if lock.is_orphan() {
            self.orphans = self.orphans.saturating_sub(1);
        }
        self.leave(lock.resource, i);
        lock.owner
    }
}
