// SPDX-License-Identifier: GPL-2.0-only
//! The handling of the value block when a lock is granted or given up.
//!
//! The master keeps bytes, a sequence and two marks: *invalid* (a writer was lost or said so; only
//! a write ends it) and *lost* (there may have been bytes that nobody has any more). A lock of this
//! node keeps what its owner last read or wrote, and whether that may be old (`LVB_UNSURE`):
//! another master may have to go by it. A master copy keeps nothing: its bytes come with the
//! message that writes, and go with the message that answers.
//!
//! A value block is written only with bytes that came with the operation, never with old ones; and
//! what does not exist is not handed out as zeros: the caller's buffer stays as it is.

use super::grant::alternative;
use super::Shard;
use crate::lockcore::arena::{LockIndex, ResourceIndex};
use crate::lockcore::flags::{LockFlags, IVVALBLK, SBF_VALNOTVALID, VALBLK};
use crate::lockcore::lkb::state::{LVB_UNSURE, RETURNS_LVB};
use crate::lockcore::lvb::{direction, writes_at_unlock, Direction, ValueBlock};
use crate::lockcore::mode::Mode;
use crate::lockcore::rsb::state::{LVB_INVALID, LVB_LOST};
use crate::platform::Result;

impl<O> Shard<O> {
    /// Memory for what an owner reads and writes, filled with `bytes`; empty if there is nothing
    /// to be kept.
    pub(super) fn copy_lvb(&self, bits: LockFlags, bytes: Option<&[u8]>) -> Result<ValueBlock> {
        let len = usize::from(self.config.lvb_len);
        let Some(bytes) = bytes.filter(|_| bits.has(VALBLK) && len > 0) else {
            return Ok(ValueBlock::NONE);
        };
        let mut copy = ValueBlock::with_room(len)?;
        copy.fill(bytes, len);
        Ok(copy)
    }

    /// The bytes that come with a conversion to `mode`. They are the value only if they are
    /// written; others are to be replaced, and must not push out what the lock has read in the mode
    /// it holds.
    pub(super) fn bring_lvb(
        &mut self,
        i: LockIndex,
        mode: Mode,
        bits: LockFlags,
        bytes: ValueBlock,
    ) {
        let lock = self.locks.get_mut(i);
        let is_written = |mode| direction(lock.granted, mode) == Direction::Write;
        let writes = is_written(mode);
        let may_write = writes || alternative(bits, Some(mode)).is_some_and(is_written);
        let has_read = lock.has(VALBLK) && lock.lvb_seq != 0;
        if has_read && !may_write {
            return;
        }
        lock.lvb = bytes;
        if !writes {
            lock.lvb_seq = 0;
            lock.set(LVB_UNSURE, true);
        }
    }

    /// The rules at the moment a lock is granted what it asked for, on the master. `carried` came
    /// with the message of a master copy.
    pub(super) fn lvb_at_grant(&mut self, i: LockIndex, carried: &[u8]) {
        let lock = self.locks.get_mut(i);
        lock.set(RETURNS_LVB, false);
        let Some(requested) = lock.requested else {
            return;
        };
        let rsb = self.resources.get_mut(lock.resource);
        match direction(lock.granted, requested) {
            Direction::Return => self.return_lvb(i),
            Direction::Write => self.write_lvb(i, carried),
            Direction::Nothing => {
                if rsb.is(LVB_INVALID) {
                    lock.sb_flags |= SBF_VALNOTVALID;
                }
            }
        }
    }

    fn return_lvb(&mut self, i: LockIndex) {
        let lock = self.locks.get_mut(i);
        let rsb = self.resources.get_mut(lock.resource);
        if !lock.has(VALBLK) || self.config.lvb_len == 0 {
            return;
        }
        lock.set(LVB_UNSURE, rsb.lvb.is_empty() || rsb.is(LVB_INVALID));
        if rsb.lvb.is_empty() {
            if rsb.is(LVB_LOST) {
                lock.sb_flags |= SBF_VALNOTVALID;
            }
            return;
        }
        if rsb.is(LVB_INVALID) {
            lock.sb_flags |= SBF_VALNOTVALID;
        }
        lock.lvb_seq = rsb.lvb_seq;
        if let Some(room) = lock.lvb.get_mut(..rsb.lvb.len()) {
            room.copy_from_slice(&rsb.lvb);
        }
        lock.set(RETURNS_LVB, true);
    }

    /// The rules for a lock that may write: at a grant, and at an unlock of PW or EX.
    fn write_lvb(&mut self, i: LockIndex, carried: &[u8]) {
        let lock = self.locks.get_mut(i);
        let r = lock.resource;
        if lock.has(IVVALBLK) {
            lock.set(LVB_UNSURE, true);
            return self.resources.get_mut(r).set(LVB_INVALID, true);
        }
        if !lock.has(VALBLK) {
            return;
        }
        let rsb = self.resources.get_mut(r);
        let bytes = if lock.is_master_copy() {
            carried
        } else {
            &lock.lvb[..]
        };
        if bytes.is_empty() || !rsb.lvb.fill(bytes, usize::from(self.config.lvb_len)) {
            return;
        }
        rsb.lvb_seq = rsb.lvb_seq.wrapping_add(1);
        lock.lvb_seq = rsb.lvb_seq;
        lock.set(LVB_UNSURE, false);
        rsb.set(LVB_INVALID | LVB_LOST, false);
    }

    /// The rules at the end of a lock, on the master.
    pub(super) fn lvb_at_unlock(&mut self, i: LockIndex, carried: &[u8]) {
        if writes_at_unlock(self.lock(i).granted) {
            self.write_lvb(i, carried);
        }
    }

    /// The value block that a resource hands out.
    pub(super) fn lvb_of(&self, r: ResourceIndex) -> &[u8] {
        &self.resource(r).lvb
    }

    /// Stores what the master sent with a reply or a grant, before the lock changes its mode.
    pub(super) fn take_lvb(&mut self, i: LockIndex, bytes: &[u8], seq: u32) {
        let lock = self.locks.get_mut(i);
        lock.set(RETURNS_LVB, false);
        let Some(requested) = lock.requested.filter(|_| lock.has(VALBLK)) else {
            return;
        };
        match direction(lock.granted, requested) {
            Direction::Return => lock.set(LVB_UNSURE, true),
            // Only to the mode that it had.
            Direction::Write => return self.note_written(i),
            Direction::Nothing => return,
        }
        if bytes.is_empty() {
            return;
        }
        // Some masters send zeros where there is no value block yet.
        if lock.granted.is_none() && seq == 0 && bytes.iter().all(|byte| *byte == 0) {
            return;
        }
        let len = bytes.len().min(lock.lvb.len());
        if let (Some(room), Some(bytes)) = (lock.lvb.get_mut(..len), bytes.get(..len)) {
            room.copy_from_slice(bytes);
            lock.lvb_seq = seq;
            lock.set(LVB_UNSURE, seq == 0 || lock.sb_flags.has(SBF_VALNOTVALID));
            lock.set(RETURNS_LVB, true);
        }
    }

    /// The owner's part of a write on a remote master.
    pub(super) fn note_written(&mut self, i: LockIndex) {
        let lock = self.locks.get_mut(i);
        if lock.has(IVVALBLK) {
            lock.set(LVB_UNSURE, true);
        } else if lock.has(VALBLK) && !lock.lvb.is_empty() {
            lock.lvb_seq = lock.lvb_seq.wrapping_add(1);
            lock.set(LVB_UNSURE, false);
        }
    }
}
