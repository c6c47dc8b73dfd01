// SPDX-License-Identifier: GPL-2.0-only
//! Replies with contended resources, single locks and counters.
//!
//! The queues of a resource must be read at one instant, but may not fit into one reply. The first
//! request therefore takes a snapshot, which is kept until its socket has read it or is closed.

use kernel::prelude::*;

use super::entries::full;
use super::refusal::{
    refuse,
    valid, //
};
use crate::ffi::global::global_mutex;
use crate::ffi::netlink::{
    Refusal,
    Request, //
};
use crate::lockspace::{
    Contended,
    Lockspace, //
};
use crate::uapi::netlink::attributes::{
    Full,
    Writer, //
};
use crate::uapi::netlink::Attr;
use crate::uapi::waits::RECORDS_MAX;

global_mutex! {
    /// Partly read snapshots by netlink port. No other lock is taken while it is held.
    static SNAPSHOTS: KVec<(u32, Contended)> = KVec::new();
    /// Must be called before any other function of this file.
    fn init;
}

/// Removes the snapshot of a socket.
pub(super) fn take(port: u32) -> Option<Contended> {
    let mut snapshots = SNAPSHOTS.lock();
    let index = snapshots.iter().position(|(other, _)| *other == port)?;
    snapshots.remove(index).ok().map(|(_, snapshot)| snapshot)
}

/// Frees all snapshots, when the module is unloaded.
pub(super) fn forget() {
    *SNAPSHOTS.lock() = KVec::new();
}

/// Answers `waits-get`.
pub(super) fn page(
    ls: &Lockspace,
    port: u32,
    offset: u64,
    reply: &mut Writer<'_>,
) -> Result<(), Refusal> {
    let snapshot = match (offset, take(port)) {
        (0, _) => ls.contended()?,
        (_, Some(snapshot)) => snapshot,
        (_, None) => return refuse(EINVAL, c"no snapshot; start at offset 0", Attr::Offset),
    };
    let rest = valid(snapshot.locks.get(offset as usize..), Attr::Offset)?;
    for lock in rest.iter().take(RECORDS_MAX) {
        reply.bytes(Attr::Lock, &lock.encode()).map_err(full)?;
    }
    let truncated = u8::from(!snapshot.is_complete);
    reply.u8(Attr::Truncated, truncated).map_err(full)?;
    if rest.len() >= RECORDS_MAX {
        let mut snapshots = SNAPSHOTS.lock();
        // Another thread may have used the same socket in the meantime.
        snapshots.retain(|(other, _)| *other != port);
        let kept = snapshots.push((port, snapshot), GFP_KERNEL);
        kept.map_err(Error::from)?;
    }
    Ok(())
}

/// Answers `lock-get`.
pub(super) fn locks(
    ls: &Lockspace,
    request: &Request<'_>,
    reply: &mut Writer<'_>,
) -> Result<(), Refusal> {
    if request.attributes.all(Attr::LockId).count() > RECORDS_MAX {
        return refuse(E2BIG, c"too many lock ids in one request", Attr::LockId);
    }
    for id in request.attributes.all(Attr::LockId) {
        if let Some(lock) = ls.report_lock(valid(id.u32(), Attr::LockId)?) {
            reply.bytes(Attr::Lock, &lock.encode()).map_err(full)?;
        }
    }
    Ok(())
}

/// Answers `counters-get`.
pub(super) fn counters(ls: &Lockspace, reply: &mut Writer<'_>) -> Result<(), Full> {
    let (counters, oldest_ms) = ls.counters();
    for count in counters.operations.as_flattened() {
        reply.u64(Attr::Operations, *count)?;
    }
    for count in counters.wait_buckets {
        reply.u64(Attr::WaitBucket, count)?;
    }
    for count in counters.guesses {
        reply.u64(Attr::Guesses, count)?;
    }
    reply.u64(Attr::Waiters, counters.waiters)?;
    reply.u64(Attr::OldestWaitMs, oldest_ms.into())?;
    reply.u64(Attr::WaitSumMs, counters.wait_sum_ms)
}
