// SPDX-License-Identifier: GPL-2.0-only
//! Clients: programs that lock, convert, give up and take back what they asked for, and that make
//! room when they are told that they are in the way.

mod transactions;

use dlm_core::lockcore::flags;
use dlm_core::lockcore::flags::LockFlags;
use dlm_core::lockcore::mode::{Change, Mode};
use dlm_core::lockcore::name::HashedName;
use dlm_core::lockcore::name::ResourceName;
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::region::shard_key;
use dlm_core::lockcore::shard::{Conversion, Refused, Request};
use dlm_core::platform::fail;

use self::transactions::{LockIdentity, Transactions};
use crate::checks::locks::{Lock, Pending};
use crate::env::{Env, trace};
use crate::event::Event;
use crate::features::Feature;
use crate::kernels::{Kernels, Mount};
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// The initial content of a buffer that the lock manager is to fill.
const GARBAGE: u64 = 0xdead_beef;

/// Pause of a client that only clears up, ms.
const CLEAR_UP_MS: u64 = 100;

fn name_of(env: &Env, resource: u64) -> Vec<u8> {
    let (lock, block) = (
        [5, 2][usize::from(!resource.is_multiple_of(4))],
        resource - u64::from(resource % 4 == 1),
    );
    match env.plan.has(Feature::Claims) {
        true => format!("{lock:8x}{block:16x}").into_bytes(),
        false => format!("resource {resource}").into_bytes(),
    }
}

#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) transactions: Transactions,
}

impl Clients {
    /// A client does something.
    pub(crate) fn client(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        node: u32,
        boot: u32,
    ) -> Result<(), Violation> {
        let pause = if env.healed {
            CLEAR_UP_MS
        } else {
            env.random.within(1, env.plan.load.client_ms)
        };
        env.after(pause, Event::Client { node, boot });
        if kernels.nodes[node].mount == Mount::Leaving {
            return try_as_leaver(env, kernels, node);
        }
        let space = kernels.nodes[node].space.as_ref();
        // A new lockspace can be used when its first recovery is over.
        if kernels.nodes[node].mount != Mount::In
            || space.is_none()
            || kernels.nodes[node].generation == 0
        {
            return Ok(());
        }
        if env.plan.load.deadlock_wait_ms.is_some() {
            return self.transact(env, kernels, node);
        }
        if env.healed {
            return clear_up(env, kernels, node);
        }
        let locks: Vec<u64> = env
            .checks
            .locks
            .of_node(node)
            .map(|(handle, _)| handle)
            .collect();
        let is_full = locks.len() >= env.plan.load.locks;
        let Some(handle) = env
            .random
            .pick(&locks)
            .filter(|_| is_full || env.random.percent(60))
        else {
            return if is_full {
                Ok(())
            } else {
                self.request(env, kernels, node, None)
            };
        };
        let Some(lock) = env.checks.locks.lock(handle).cloned() else {
            return Ok(());
        };
        self.act_on(env, kernels, node, handle, &lock)
    }

    fn act_on(
        &self,
        env: &mut Env,
        kernels: &mut Kernels,
        node: u32,
        handle: u64,
        lock: &Lock,
    ) -> Result<(), Violation> {
        match (lock.pending, lock.granted) {
            (None, Some(mode)) if lock.blocks && mode > Mode::Nl && env.random.percent(80) => {
                if env.random.percent(50) {
                    self.convert(env, kernels, node, handle, lock, Mode::Nl)
                } else {
                    unlock(env, kernels, node, handle, lock)
                }
            }
            (None, Some(_)) if env.random.percent(25) => unlock(env, kernels, node, handle, lock),
            (None, Some(_)) if env.random.percent(5) => force(env, kernels, node, handle, lock),
            (None, Some(mode)) => {
                let wanted = env.random.pick(&Mode::ALL).unwrap_or(Mode::Nl);
                if wanted == mode {
                    return Ok(());
                }
                self.convert(env, kernels, node, handle, lock, wanted)
            }
            (Some(Pending::Request | Pending::Convert(_)), _) => {
                if env.random.percent(10) {
                    cancel(env, kernels, node, lock)
                } else if env.random.percent(5) {
                    force(env, kernels, node, handle, lock)
                } else {
                    Ok(())
                }
            }
            (Some(Pending::Down(_) | Pending::Unlock | Pending::Forced), _) | (None, None) => {
                Ok(())
            }
        }
    }

    fn request(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        node: u32,
        claim: Option<LockIdentity>,
    ) -> Result<(), Violation> {
        let now_ms = env.now_ms;
        let resource = env.random.below(env.plan.load.resources);
        let resource = claim.map_or(resource, |claim| claim.resource);
        let has_lvb = resource * 37 % 100 < env.plan.load.lvb_percent;
        let mode = env.random.pick(&Mode::ALL).unwrap_or(Mode::Nl);
        let mut bits = if has_lvb {
            flags::VALBLK
        } else {
            LockFlags::NONE
        };
        if env.random.percent(15) {
            bits |= flags::NOQUEUE;
        }
        let Some(name) = ResourceName::new(&name_of(env, resource)) else {
            return broken("a name is too long".into());
        };
        let handle = env.checks.locks.add(now_ms, node, resource, has_lvb);
        if let Some(claim) = claim {
            self.transactions.claims.insert(handle, claim);
            bits |= claim.flags;
        }
        env.press();
        let Some(space) = &kernels.nodes[node].space else {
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
        let result = space.of_hash(shard_key(HashedName::from(&name)), |shard, fx| {
            shard.request(now_ms, &name, args, fx)
        });
        fail::after(None);
        trace!(
            env,
            "node {node} lock {handle} resource {resource}: {mode:?} {bits:?} {result:x?}"
        );
        match result {
            Ok(id) => {
                check_runs(env, kernels, node, resource, "a request")?;
                if let Some(lock) = env.checks.locks.lock_mut(handle) {
                    lock.id = Some(id);
                }
                kernels.settle(env, node)
            }
            Err(error) => {
                // The shard lets go of what it was given; nothing else may have happened.
                env.checks.locks.refused(handle);
                check_refusal(node, error, "a request")?;
                kernels.settle(env, node)
            }
        }
    }

    fn convert(
        &self,
        env: &mut Env,
        kernels: &mut Kernels,
        node: u32,
        handle: u64,
        lock: &Lock,
        mode: Mode,
    ) -> Result<(), Violation> {
        let (now_ms, resource) = (env.now_ms, lock.resource);
        let (Some(id), Some(before)) = (lock.id, lock.granted) else {
            return Ok(());
        };
        let down = before.change_to(mode) == Change::Down;
        let writes = lock.has_lvb && down && before >= Mode::Pw;
        let value = if writes {
            env.checks.locks.fresh_value()
        } else {
            GARBAGE
        };
        let mut bits = if lock.has_lvb {
            flags::VALBLK
        } else {
            LockFlags::NONE
        };
        if !down && env.random.percent(15) {
            bits |= flags::NOQUEUE;
        }
        if !down && !bits.has(flags::NOQUEUE) && env.random.percent(10) {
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
        env.press();
        let Some(space) = &kernels.nodes[node].space else {
            return Ok(());
        };
        let result = space.of_lock(id.raw(), |shard, fx| {
            shard.convert(now_ms, id, args, |_| {}, fx)
        });
        fail::after(None);
        trace!(
            env,
            "node {node} lock {handle} resource {resource}: {before:?} to {mode:?} {bits:?} value {value} {result:?}"
        );
        if let Err(error) = result {
            check_refusal(node, error, "a conversion")?;
            return kernels.settle(env, node);
        }
        check_runs(env, kernels, node, resource, "a conversion")?;
        if let Some(lock) = env.checks.locks.lock_mut(handle) {
            lock.pending = Some(if down {
                Pending::Down(mode)
            } else {
                Pending::Convert(mode)
            });
            lock.since_ms = now_ms;
            lock.buffer = value;
        }
        if writes {
            note_written(env, kernels, node, resource, value);
        }
        kernels.settle(env, node)
    }
}

/// Gives up everything. Only conversions of locks that are in the way are taken back:
/// everything else has to end by itself.
fn clear_up(env: &mut Env, kernels: &mut Kernels, node: u32) -> Result<(), Violation> {
    let locks = env.checks.locks.of_node(node);
    let locks: Vec<(u64, Lock)> = locks.map(|(handle, lock)| (handle, lock.clone())).collect();
    for (handle, lock) in locks {
        match lock.pending {
            None => unlock(env, kernels, node, handle, &lock)?,
            Some(Pending::Convert(_)) if lock.blocks => cancel(env, kernels, node, &lock)?,
            Some(_) => {}
        }
    }
    Ok(())
}

fn is_blocked(env: &Env, kernels: &Kernels, node: u32, resource: u64) -> bool {
    let space = kernels.nodes[node].space.as_ref();
    let hash = HashedName::new(&name_of(env, resource)).map_or(0, shard_key);
    space.is_some_and(|space| space.of_hash(hash, |shard, _| shard.is_blocked()))
}

fn note_written(env: &mut Env, kernels: &Kernels, node: u32, resource: u64, value: u64) {
    if is_blocked(env, kernels, node, resource) {
        env.checks.locks.written_in_stop(resource, value);
    } else {
        env.checks.locks.written(resource, value);
    }
}

/// While a lockspace is stopped only that is accepted which concerns this node alone: its
/// members are about to change.
fn check_runs(
    env: &mut Env,
    kernels: &Kernels,
    node: u32,
    resource: u64,
    what: &str,
) -> Result<(), Violation> {
    let is_blocked = is_blocked(env, kernels, node, resource);
    let Some(space) = kernels.nodes[node].space.as_ref() else {
        return Ok(());
    };
    let is_stopped = space.recovery.state() == State::Stopped;
    if !is_blocked && !is_stopped {
        return Ok(());
    }
    let why = if !is_blocked {
        "its shard goes on".into()
    } else if !kernels.nodes[node].quorate {
        "there is no quorum".into()
    } else if space.moves_masters() {
        "masters move".into()
    } else if let Some(lost) = env.checks.mourned[node]
        .iter()
        .find(|lost| lost.resource == resource)
    {
        format!("{lost:?} was lost")
    } else if let Some(other) = env.checks.locks.lock_of_others(node, resource) {
        format!("there is {other:?}")
    } else {
        env.summary[Count::GoneOn] += 1;
        return Ok(());
    };
    broken(format!(
        "node {node}: {what} on resource {resource} is accepted while locking is stopped, and \
             {why}"
    ))
}

/// The others will not ask a node that leaves before they give away what it had: while locking
/// is stopped it may accept nothing.
fn try_as_leaver(env: &mut Env, kernels: &mut Kernels, node: u32) -> Result<(), Violation> {
    let (now_ms, resources) = (env.now_ms, env.plan.load.resources);
    let Some(space) = &kernels.nodes[node].space else {
        return Ok(());
    };
    for resource in 0..resources {
        let Some(name) = ResourceName::new(&name_of(env, resource)) else {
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
        let asked = space.of_hash(shard_key(HashedName::from(&name)), |shard, fx| {
            let is_blocked = shard.is_blocked();
            is_blocked.then(|| shard.request(now_ms, &name, args, fx))
        });
        if matches!(asked, Some(Ok(_))) {
            return broken(format!(
                "node {node} leaves, and accepts a request while locking is stopped"
            ));
        }
    }
    kernels.settle(env, node)
}

/// Answers that a client of ours should never get.
fn check_refusal(node: u32, error: Refused, what: &str) -> Result<(), Violation> {
    match error {
        Refused::Blocked | Refused::Busy | Refused::NoMemory => Ok(()),
        Refused::NotFound | Refused::Invalid | Refused::Again => {
            broken(format!("node {node}: {what} is refused: {error:?}"))
        }
    }
}

fn unlock(
    env: &mut Env,
    kernels: &mut Kernels,
    node: u32,
    handle: u64,
    lock: &Lock,
) -> Result<(), Violation> {
    let (now_ms, resource) = (env.now_ms, lock.resource);
    let Some(id) = lock.id else {
        return Ok(());
    };
    let writes = lock.has_lvb && lock.granted >= Some(Mode::Pw);
    let value = if writes {
        env.checks.locks.fresh_value()
    } else {
        lock.buffer
    };
    let bits = if writes {
        flags::VALBLK
    } else {
        LockFlags::NONE
    };
    let accepted = give_up(env, kernels, node, lock, id, bits, value)?;
    trace!(
        env,
        "node {node} lock {handle} resource {resource}: unlock, value {value} {accepted}"
    );
    if accepted {
        if let Some(lock) = env.checks.locks.lock_mut(handle) {
            lock.pending = Some(Pending::Unlock);
            lock.since_ms = now_ms;
        }
        if writes {
            note_written(env, kernels, node, resource, value);
        }
        env.checks.locks.note_holders(resource);
    }
    kernels.settle(env, node)
}

fn force(
    env: &mut Env,
    kernels: &mut Kernels,
    node: u32,
    handle: u64,
    lock: &Lock,
) -> Result<(), Violation> {
    let (now_ms, resource) = (env.now_ms, lock.resource);
    let Some(id) = lock.id else {
        return Ok(());
    };
    let accepted = give_up(
        env,
        kernels,
        node,
        lock,
        id,
        flags::FORCEUNLOCK,
        lock.buffer,
    )?;
    trace!(env, "node {node} lock {handle}: forced unlock {accepted}");
    if accepted && let Some(lock) = env.checks.locks.lock_mut(handle) {
        lock.pending = Some(Pending::Forced);
        lock.since_ms = now_ms;
        env.checks.locks.note_holders(resource);
    }
    kernels.settle(env, node)
}

fn cancel(env: &mut Env, kernels: &mut Kernels, node: u32, lock: &Lock) -> Result<(), Violation> {
    let Some(id) = lock.id else {
        return Ok(());
    };
    let accepted = give_up(env, kernels, node, lock, id, flags::CANCEL, lock.buffer)?;
    trace!(env, "node {node} lock {id:x?}: cancel {accepted}");
    kernels.settle(env, node)
}

/// An unlock or cancel. Returns whether it was accepted.
fn give_up(
    env: &mut Env,
    kernels: &Kernels,
    node: u32,
    lock: &Lock,
    id: dlm_core::lockcore::lkb::LockId,
    bits: LockFlags,
    value: u64,
) -> Result<bool, Violation> {
    let now_ms = env.now_ms;
    let buffer = value.to_le_bytes();
    let lvb = lock.has_lvb.then_some(&buffer[..]);
    env.press();
    let Some(space) = &kernels.nodes[node].space else {
        return Ok(false);
    };
    let result = space.of_lock(id.raw(), |shard, fx| {
        shard.unlock(now_ms, id, bits, lvb, |_| {}, fx)
    });
    fail::after(None);
    match result {
        Ok(()) => {
            check_runs(env, kernels, node, lock.resource, "an unlock")?;
            Ok(true)
        }
        Err(error) => {
            check_refusal(node, error, "an unlock")?;
            Ok(false)
        }
    }
}
