// SPDX-License-Identifier: GPL-2.0-only
//! Clients: programs that lock, convert, give up and take back what they asked for, and that make
//! room when they are told that they are in the way.

use dlm_controld_core::node::Input;
use dlm_core::lockcore::flags::{self, LockFlags};
use dlm_core::lockcore::hash::name_hash;
use dlm_core::lockcore::mode::{Change, Mode};
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::shard::{Conversion, Refused, Request};
use dlm_core::platform::fail;

use super::daemon::LOCKSPACE;
use super::machine::Mount;
use super::transactions::Claim;
use super::{Event, World, trace};
use crate::kernel::Space;
use crate::truth::{Lock, Pending, Violation, broken};

/// The initial content of a buffer that the lock manager is to fill.
const GARBAGE: u64 = 0xdead_beef;

/// Pause of a client that only clears up, ms.
const CLEAR_UP_MS: u64 = 100;

fn name_of(resource: u64) -> Vec<u8> {
    format!("resource {resource}").into_bytes()
}

impl World {
    /// A client joins the lockspace, or leaves it.
    pub(super) fn mount(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        if !self.is_current_boot(node, boot) {
            return Ok(());
        }
        let (shard_bits, toss_ms) = (self.plan.shard_bits, self.plan.toss_ms);
        let (healed, leaves) = (self.healed, self.plan.leaves);
        let pause = self.random.within(1_000, 10_000);
        let machine = self.machine(node);
        if machine.daemon.is_none() {
            if machine.mount == Mount::Out {
                // Nobody is there to ask.
                self.after(500, Event::Mount { node, boot });
            }
            return Ok(());
        }
        match machine.mount {
            Mount::Out if machine.is_stopping => {}
            Mount::Out => {
                if machine.kernel.stop_by.is_some() {
                    // The transport takes leave first.
                    self.after(50, Event::Mount { node, boot });
                    return Ok(());
                }
                machine.mount = Mount::Joining;
                let mut space = Space::new(node, shard_bits, toss_ms);
                space.set_quorate(machine.kernel.quorate);
                machine.kernel.space = Some(space);
                trace!(self, "node {node} wants the lockspace");
                self.start_transport(node);
                let name = LOCKSPACE.to_owned();
                self.notify_daemon(node, Input::Join { name, flags: 0 });
                if leaves {
                    self.after(pause, Event::Mount { node, boot });
                }
            }
            Mount::In if (!healed || machine.is_stopping) && machine.generation > 0 => {
                if !self.programs_end(node)? {
                    self.after(50, Event::Mount { node, boot });
                    return Ok(());
                }
                self.machine(node).mount = Mount::Leaving;
                trace!(self, "node {node} leaves the lockspace");
                self.truth.forget_node(node);
                self.truth.disturb();
                if let Some(space) = &mut self.machine(node).kernel.space {
                    space.close_for_good();
                }
                let recover = self.random.percent(20);
                let name = LOCKSPACE.to_owned();
                self.notify_daemon(node, Input::Leave { name, recover });
            }
            Mount::In | Mount::Joining | Mount::Leaving => {}
        }
        Ok(())
    }

    /// A client does something.
    pub(super) fn client(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        if !self.is_current_boot(node, boot) {
            return Ok(());
        }
        let pause = if self.healed {
            CLEAR_UP_MS
        } else {
            self.random.within(1, self.plan.client_ms)
        };
        self.after(pause, Event::Client { node, boot });
        if self.machine(node).mount == Mount::Leaving {
            return self.try_as_leaver(node);
        }
        let machine = self.machine(node);
        let space = machine.kernel.space.as_ref();
        // A new lockspace can be used when its first recovery is over.
        if machine.mount != Mount::In || space.is_none() || machine.generation == 0 {
            return Ok(());
        }
        if self.plan.deadlock_wait_ms.is_some() {
            return self.transact(node);
        }
        if self.healed {
            return self.clear_up(node);
        }
        let locks: Vec<u64> = self.truth.of_node(node).map(|(handle, _)| handle).collect();
        let is_full = locks.len() >= self.plan.locks;
        let Some(handle) = self
            .random
            .pick(&locks)
            .filter(|_| is_full || self.random.percent(60))
        else {
            return if is_full {
                Ok(())
            } else {
                self.request(node, None)
            };
        };
        let Some(lock) = self.truth.lock(handle).cloned() else {
            return Ok(());
        };
        self.act_on(node, handle, &lock)
    }

    fn act_on(&mut self, node: u32, handle: u64, lock: &Lock) -> Result<(), Violation> {
        match (lock.pending, lock.granted) {
            (None, Some(mode)) if lock.blocks && mode > Mode::Nl && self.random.percent(80) => {
                if self.random.percent(50) {
                    self.convert(node, handle, lock, Mode::Nl)
                } else {
                    self.unlock(node, handle, lock)
                }
            }
            (None, Some(_)) if self.random.percent(25) => self.unlock(node, handle, lock),
            (None, Some(_)) if self.random.percent(5) => self.force(node, handle, lock),
            (None, Some(mode)) => {
                let wanted = self.random.pick(&Mode::ALL).unwrap_or(Mode::Nl);
                if wanted == mode {
                    return Ok(());
                }
                self.convert(node, handle, lock, wanted)
            }
            (Some(Pending::Request | Pending::Convert(_)), _) => {
                if self.random.percent(10) {
                    self.cancel(node, lock)
                } else if self.random.percent(5) {
                    self.force(node, handle, lock)
                } else {
                    Ok(())
                }
            }
            (Some(Pending::Down(_) | Pending::Unlock | Pending::Forced), _) | (None, None) => {
                Ok(())
            }
        }
    }

    /// Gives up everything. Only conversions of locks that are in the way are taken back:
    /// everything else has to end by itself.
    fn clear_up(&mut self, node: u32) -> Result<(), Violation> {
        let locks = self.truth.of_node(node);
        let locks: Vec<(u64, Lock)> = locks.map(|(handle, lock)| (handle, lock.clone())).collect();
        for (handle, lock) in locks {
            match lock.pending {
                None => self.unlock(node, handle, &lock)?,
                Some(Pending::Convert(_)) if lock.blocks => self.cancel(node, &lock)?,
                Some(_) => {}
            }
        }
        Ok(())
    }

    pub(super) fn request(&mut self, node: u32, claim: Option<Claim>) -> Result<(), Violation> {
        let now_ms = self.now_ms;
        let resource = self.random.below(self.plan.resources);
        let resource = claim.map_or(resource, |claim| claim.resource);
        let has_lvb = resource * 37 % 100 < self.plan.lvb_percent;
        let mode = self.random.pick(&Mode::ALL).unwrap_or(Mode::Nl);
        let mut bits = if has_lvb {
            flags::VALBLK
        } else {
            LockFlags::NONE
        };
        if self.random.percent(15) {
            bits |= flags::NOQUEUE;
        }
        let Some(name) = ResourceName::new(&name_of(resource)) else {
            return broken("a name is too long".into());
        };
        let handle = self.truth.add(now_ms, node, resource, has_lvb);
        if let Some(claim) = claim {
            self.transactions.claims.insert(handle, claim);
            bits |= claim.flags;
        }
        self.press();
        let Some(space) = &self.machine(node).kernel.space else {
            return Ok(());
        };
        let buffer = GARBAGE.to_le_bytes();
        let args = Request {
            mode: mode as i32,
            flags: bits,
            pid: handle as u32,
            user: claim.is_some_and(|claim| claim.is_user),
            wants_blocking: true,
            lvb: has_lvb.then_some(&buffer[..]),
            owner: handle,
        };
        let result = space.of_hash(name_hash(name.as_bytes()), |shard, fx| {
            shard.request(now_ms, &name, args, fx)
        });
        fail::after(None);
        trace!(
            self,
            "node {node} lock {handle} resource {resource}: {mode:?} {bits:?} {result:x?}"
        );
        match result {
            Ok(id) => {
                self.check_runs(node, resource, "a request")?;
                if let Some(lock) = self.truth.lock_mut(handle) {
                    lock.id = Some(id);
                }
                self.settle(node)
            }
            Err(error) => {
                // The shard lets go of what it was given; nothing else may have happened.
                self.truth.refused(handle);
                self.expect(node, error, "a request")?;
                self.settle(node)
            }
        }
    }

    fn is_blocked(&mut self, node: u32, resource: u64) -> bool {
        let space = self.machine(node).kernel.space.as_ref();
        let hash = name_hash(&name_of(resource));
        space.is_some_and(|space| space.of_hash(hash, |shard, _| shard.is_blocked()))
    }

    fn note_written(&mut self, node: u32, resource: u64, value: u64) {
        if self.is_blocked(node, resource) {
            self.truth.written_in_stop(resource, value);
        } else {
            self.truth.written(resource, value);
        }
    }

    /// While a lockspace is stopped only that is accepted which concerns this node alone: its
    /// members are about to change.
    fn check_runs(&mut self, node: u32, resource: u64, what: &str) -> Result<(), Violation> {
        let is_blocked = self.is_blocked(node, resource);
        let machine = self.machine(node);
        let Some(space) = machine.kernel.space.as_ref() else {
            return Ok(());
        };
        let is_stopped = space.recovery.state() == State::Stopped;
        if !is_blocked && !is_stopped {
            return Ok(());
        }
        let why = if !is_blocked {
            "its shard goes on".into()
        } else if !machine.kernel.quorate {
            "there is no quorum".into()
        } else if space.moves_masters() {
            "masters move".into()
        } else if let Some(lost) = machine
            .mourned
            .iter()
            .find(|lost| lost.resource == resource)
        {
            format!("{lost:?} was lost")
        } else if let Some(other) = self.truth.lock_of_others(node, resource) {
            format!("there is {other:?}")
        } else {
            self.summary.gone_on += 1;
            return Ok(());
        };
        broken(format!(
            "node {node}: {what} on resource {resource} is accepted while locking is stopped, and \
             {why}"
        ))
    }

    /// The others will not ask a node that leaves before they give away what it had: while locking
    /// is stopped it may accept nothing.
    fn try_as_leaver(&mut self, node: u32) -> Result<(), Violation> {
        let (now_ms, resources) = (self.now_ms, self.plan.resources);
        let Some(space) = &self.machine(node).kernel.space else {
            return Ok(());
        };
        for resource in 0..resources {
            let Some(name) = ResourceName::new(&name_of(resource)) else {
                return broken("a name is too long".into());
            };
            let args = Request {
                mode: Mode::Ex as i32,
                flags: flags::NOQUEUE,
                pid: 0,
                user: false,
                wants_blocking: false,
                lvb: None,
                owner: 0,
            };
            let asked = space.of_hash(name_hash(name.as_bytes()), |shard, fx| {
                let is_blocked = shard.is_blocked();
                is_blocked.then(|| shard.request(now_ms, &name, args, fx))
            });
            if matches!(asked, Some(Ok(_))) {
                return broken(format!(
                    "node {node} leaves, and accepts a request while locking is stopped"
                ));
            }
        }
        self.settle(node)
    }

    /// Answers that a client of ours should never get.
    fn expect(&mut self, node: u32, error: Refused, what: &str) -> Result<(), Violation> {
        match error {
            Refused::Blocked | Refused::Busy | Refused::NoMemory => Ok(()),
            Refused::NotFound | Refused::Invalid | Refused::Again => {
                broken(format!("node {node}: {what} is refused: {error:?}"))
            }
        }
    }

    pub(super) fn convert(
        &mut self,
        node: u32,
        handle: u64,
        lock: &Lock,
        mode: Mode,
    ) -> Result<(), Violation> {
        let (now_ms, resource) = (self.now_ms, lock.resource);
        let (Some(id), Some(before)) = (lock.id, lock.granted) else {
            return Ok(());
        };
        let down = before.change_to(mode) == Change::Down;
        let writes = lock.has_lvb && down && before >= Mode::Pw;
        let value = if writes {
            self.truth.fresh_value()
        } else {
            GARBAGE
        };
        let mut bits = if lock.has_lvb {
            flags::VALBLK
        } else {
            LockFlags::NONE
        };
        if !down && self.random.percent(15) {
            bits |= flags::NOQUEUE;
        }
        if !down && !bits.has(flags::NOQUEUE) && self.random.percent(10) {
            bits |= flags::QUECVT;
        }
        if let Some(claim) = self.transactions.claims.get(&handle) {
            bits |= claim.flags;
        }
        if !before.may_queue_to(mode) {
            bits.set(flags::QUECVT, false);
        }
        let buffer = value.to_le_bytes();
        let args = Conversion {
            mode: mode as i32,
            flags: bits | flags::CONVERT,
            pid: handle as u32,
            wants_blocking: true,
            lvb: lock.has_lvb.then_some(&buffer[..]),
        };
        self.press();
        let Some(space) = &self.machine(node).kernel.space else {
            return Ok(());
        };
        let result = space.of_lock(id.raw(), |shard, fx| {
            shard.convert(now_ms, id, args, |_| {}, fx)
        });
        fail::after(None);
        trace!(
            self,
            "node {node} lock {handle} resource {resource}: {before:?} to {mode:?} {bits:?} value {value} {result:?}"
        );
        if let Err(error) = result {
            self.expect(node, error, "a conversion")?;
            return self.settle(node);
        }
        self.check_runs(node, resource, "a conversion")?;
        if let Some(lock) = self.truth.lock_mut(handle) {
            lock.pending = Some(if down {
                Pending::Down(mode)
            } else {
                Pending::Convert(mode)
            });
            lock.since_ms = now_ms;
            lock.buffer = value;
        }
        if writes {
            self.note_written(node, resource, value);
        }
        self.settle(node)
    }

    pub(super) fn unlock(&mut self, node: u32, handle: u64, lock: &Lock) -> Result<(), Violation> {
        let (now_ms, resource) = (self.now_ms, lock.resource);
        let Some(id) = lock.id else {
            return Ok(());
        };
        let writes = lock.has_lvb && lock.granted >= Some(Mode::Pw);
        let value = if writes {
            self.truth.fresh_value()
        } else {
            lock.buffer
        };
        let bits = if writes {
            flags::VALBLK
        } else {
            LockFlags::NONE
        };
        let accepted = self.give_up(node, lock, id, bits, value)?;
        trace!(
            self,
            "node {node} lock {handle} resource {resource}: unlock, value {value} {accepted}"
        );
        if accepted {
            if let Some(lock) = self.truth.lock_mut(handle) {
                lock.pending = Some(Pending::Unlock);
                lock.since_ms = now_ms;
            }
            if writes {
                self.note_written(node, resource, value);
            }
            self.truth.note_holders(resource);
        }
        self.settle(node)
    }

    pub(super) fn force(&mut self, node: u32, handle: u64, lock: &Lock) -> Result<(), Violation> {
        let (now_ms, resource) = (self.now_ms, lock.resource);
        let Some(id) = lock.id else {
            return Ok(());
        };
        let accepted = self.give_up(node, lock, id, flags::FORCEUNLOCK, lock.buffer)?;
        trace!(self, "node {node} lock {handle}: forced unlock {accepted}");
        if accepted && let Some(lock) = self.truth.lock_mut(handle) {
            lock.pending = Some(Pending::Forced);
            lock.since_ms = now_ms;
            self.truth.note_holders(resource);
        }
        self.settle(node)
    }

    pub(super) fn cancel(&mut self, node: u32, lock: &Lock) -> Result<(), Violation> {
        let Some(id) = lock.id else {
            return Ok(());
        };
        let accepted = self.give_up(node, lock, id, flags::CANCEL, lock.buffer)?;
        trace!(self, "node {node} lock {id:x?}: cancel {accepted}");
        self.settle(node)
    }

    /// An unlock or cancel. Returns whether it was accepted.
    fn give_up(
        &mut self,
        node: u32,
        lock: &Lock,
        id: dlm_core::lockcore::lkb::LockId,
        bits: LockFlags,
        value: u64,
    ) -> Result<bool, Violation> {
        let now_ms = self.now_ms;
        let buffer = value.to_le_bytes();
        let lvb = lock.has_lvb.then_some(&buffer[..]);
        self.press();
        let Some(space) = &self.machine(node).kernel.space else {
            return Ok(false);
        };
        let result = space.of_lock(id.raw(), |shard, fx| {
            shard.unlock(now_ms, id, bits, lvb, |_| {}, fx)
        });
        fail::after(None);
        match result {
            Ok(()) => {
                self.check_runs(node, lock.resource, "an unlock")?;
                Ok(true)
            }
            Err(error) => {
                self.expect(node, error, "an unlock")?;
                Ok(false)
            }
        }
    }
}
