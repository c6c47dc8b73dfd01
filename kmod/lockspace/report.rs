// SPDX-License-Identifier: GPL-2.0-only
//! Reports on a lockspace for tools and people: counts and states, and listings of its locks.
//!
//! Each shard is looked at under its mutex, one after the other: an answer is true of each shard
//! at one moment, not of all.

use kernel::{
    fmt,
    prelude::*,
    sync::atomic::ordering, //
};

use super::Lockspace;
use crate::callback::LockOwner;
use crate::ffi::time::{
    cond_resched,
    now_ms, //
};
use crate::lockcore::members::NodeId;
use crate::lockcore::recovery::State;
use crate::lockcore::shard::dump::{
    header,
    Format, //
};
use crate::uapi::netlink::LsState;

/// The status of a lockspace, for tools.
pub(crate) struct Info {
    /// Wire id; 0 before the first start.
    pub(crate) id: u32,
    /// Flags that it was created with (`LSFL_*`).
    pub(crate) flags: u32,
    /// The state that the lockspace is in.
    pub(crate) state: LsState,
    /// In the state `Leaving`: whether the other members must recover for this node.
    pub(crate) release_recover: Option<bool>,
    /// The generation of the last recovery that ended well.
    pub(crate) generation: u32,
    /// The sequence number of the last stop or start.
    pub(crate) recover_seq: u64,
    /// Bits of the recovery barriers reached since the last stop.
    pub(crate) recover_status: u32,
    /// Node that recovery waits for, or -1.
    pub(crate) recover_nodeid: i32,
    /// Locks, also those of other nodes mastered here.
    pub(crate) locks: u64,
    /// Resources, also idle ones.
    pub(crate) resources: u64,
    /// Operations that had to wait although nobody else had a lock on their resource.
    pub(crate) waits: u64,
    /// Members and their slots.
    pub(crate) slots: KVec<(NodeId, u32)>,
}

impl Lockspace {
    /// Returns the status of the lockspace, for tools.
    pub(crate) fn info(&self) -> Info {
        let (mut locks, mut resources, mut waits) = (0u64, 0u64, 0u64);
        for cell in self.shards.iter() {
            let counts = cell.look(|shard| shard.counts());
            locks = locks.saturating_add(u64::from(counts.locks));
            resources = resources.saturating_add(u64::from(counts.resources));
            waits = waits.saturating_add(counts.waits);
        }
        let recovery = self.recovery.lock();
        let mut slots = KVec::new();
        for slot in recovery.slots() {
            if slots
                .push((slot.node, u32::from(slot.slot)), GFP_KERNEL)
                .is_err()
            {
                // A list that ends early would be a lie; none is not.
                slots.clear();
                break;
            }
        }
        // Not `is_leaving`: that is also set during a release that is refused, and is not set
        // after a failed join.
        let release_recover = self.release_recover.copy();
        let state = match recovery.state() {
            _ if release_recover.is_some() => LsState::Leaving,
            _ if self.is_broken.load(ordering::Relaxed) => LsState::Failed,
            State::New => LsState::New,
            State::Stopped => LsState::Stopped,
            State::Recovering => LsState::Recovering,
            State::Running => LsState::Running,
            State::Failed => LsState::Failed,
        };
        Info {
            id: self.id(),
            flags: self.flags.raw(),
            state,
            release_recover,
            generation: recovery.generation(),
            recover_seq: recovery.seq(),
            recover_status: recovery.status_bits(),
            recover_nodeid: recovery.waits_for().map_or(-1, |node| node.0 as i32),
            locks,
            resources,
            waits,
            slots,
        }
    }

    /// The barriers that recovery has passed, and the node that it waits for, or -1.
    pub(crate) fn recovery_status(&self) -> (u32, i32) {
        let recovery = self.recovery.lock();
        let waits_for = recovery.waits_for().map_or(-1, |node| node.0 as i32);
        (recovery.status_bits(), waits_for)
    }

    /// Whether it has no directory.
    pub(crate) fn is_nodir(&self) -> bool {
        self.recovery.lock().is_nodir()
    }

    /// Whether a listing has this part. Parts are the first page of each shard, then the second.
    pub(crate) fn has_part(&self, part: usize) -> bool {
        let page = part >> self.shards.len().trailing_zeros();
        page == 0
            || self
                .shards
                .iter()
                .any(|cell| cell.look(|shard| page < shard.pages()))
    }

    /// Writes a part of a listing for people and tools.
    pub(crate) fn dump(
        &self,
        format: Format,
        part: usize,
        out: &mut fmt::Formatter<'_>,
    ) -> fmt::Result {
        if part == 0 {
            out.write_str(header(format))?;
        }
        // One read may pass over any number of empty parts.
        cond_resched();
        let (page, cell) = (
            part >> self.shards.len().trailing_zeros(),
            &self.shards[self.shard_of(part as u32)],
        );
        cell.look_here(|shard| shard.dump_page(now_ms(), format, page, &LockOwner::xid, out))
    }
}
