// SPDX-License-Identifier: GPL-2.0-only
//! The messages of which a recovery has one for each resource or lock: LOOKUP, LOCK and their
//! replies. Their handlers (`remaster.rs`) do not know whether they travel singly or in a batch.
//!
//! Rule: each record is handled once, also when memory runs out in the middle of a batch and the
//! packet is delivered again.

use super::super::members::NodeId;
use super::super::wire::batch::{Reader, Record};
use super::super::wire::rcom::{Rcom, RcomKind, BATCHES, LOCK_LEN};
use super::effects::{RecoveryEffects, Shards};
use super::outbox::Heading;
use super::Recovery;
use crate::platform::code::{EINVAL, ENOMEM};
use crate::platform::Result;

impl Recovery {
    /// A packet that is one record.
    pub(super) fn handle_single<S: Shards, R: RecoveryEffects>(
        &mut self,
        now_ms: u64,
        from: NodeId,
        rcom: &Rcom<'_>,
        shards: &S,
        fx: &mut R,
    ) -> Result {
        let (payload, lvb) = rcom.payload.split_at(rcom.payload.len().min(LOCK_LEN));
        let record = Record {
            id: rcom.id,
            result: rcom.result,
            payload,
            lvb,
        };
        let back = self.heading(from, rcom.kind, rcom.seq, false);
        self.handle_record(now_ms, back, &record, shards, fx)
    }

    /// A packet of many records. A record that is refused does not keep the others from being
    /// handled, just as if each had come alone.
    pub(super) fn handle_batch<S: Shards, R: RecoveryEffects>(
        &mut self,
        now_ms: u64,
        from: NodeId,
        rcom: &Rcom<'_>,
        shards: &S,
        fx: &mut R,
    ) -> Result {
        // Otherwise a reply could avoid the check of its recovery.
        let fits = |kind: &RcomKind| kind.is_reply() == rcom.kind.is_reply();
        let kind = RcomKind::from_raw(rcom.result).filter(fits).ok_or(EINVAL)?;
        let back = self.heading(from, kind, rcom.seq, true);
        let batch = (kind, rcom.seq, rcom.id);
        let begun = self.known_mut(from).and_then(|known| known.begun.take());
        let done = begun
            .filter(|(of, _)| *of == batch)
            .map_or(0, |(_, done)| done);
        let mut reader = Reader::new(rcom.payload);
        for _ in 0..done {
            reader.read().ok_or(EINVAL)?;
        }
        let (mut done, mut result) = (done, Ok(()));
        while !reader.is_at_end() {
            let record = reader.read().ok_or(EINVAL)?;
            let handled = self.handle_record(now_ms, back, &record, shards, fx);
            if handled == Err(ENOMEM) {
                if let Some(known) = self.known_mut(from) {
                    known.begun = Some((batch, done));
                }
                return handled;
            }
            result = result.and(handled);
            done += 1;
        }
        result
    }

    /// `back` has the kind of the record, and all else that a reply to it needs.
    fn handle_record<S: Shards, R: RecoveryEffects>(
        &mut self,
        now_ms: u64,
        back: Heading,
        record: &Record<'_>,
        shards: &S,
        fx: &mut R,
    ) -> Result {
        let from = back.to;
        let lock;
        let (kind, result, payload) = match back.kind {
            RcomKind::Lookup => {
                let master = self.answer_lookup(from, record, shards)?;
                (RcomKind::LookupReply, master.0, &[][..])
            }
            RcomKind::Lock => {
                lock = self.answer_lock(now_ms, from, record, shards)?;
                (RcomKind::LockReply, 0, &lock[..])
            }
            RcomKind::LookupReply => return self.take_lookup(now_ms, from, record, shards),
            RcomKind::LockReply => return self.take_lock(now_ms, from, record, shards),
            RcomKind::Status
            | RcomKind::StatusReply
            | RcomKind::Names
            | RcomKind::NamesReply
            | RcomKind::Batch
            | RcomKind::BatchReply
            | RcomKind::CleanLeave => return Err(EINVAL),
        };
        let reply = Record {
            id: record.id,
            result,
            payload,
            lvb: &[],
        };
        self.post(Heading { kind, ..back }, &reply, fx);
        Ok(())
    }

    /// Sends a LOOKUP or a LOCK, and returns its id.
    pub(super) fn ask<R: RecoveryEffects>(
        &mut self,
        to: NodeId,
        kind: RcomKind,
        (payload, lvb): (&[u8], &[u8]),
        fx: &mut R,
    ) -> u64 {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        let record = Record {
            id,
            result: 0,
            payload,
            lvb,
        };
        self.post(
            self.heading(to, kind, 0, self.shares(to, BATCHES)),
            &record,
            fx,
        );
        id
    }

    /// Sends all batches that are begun. Called at the end of each step and of each packet.
    pub(super) fn flush<R: RecoveryEffects>(&mut self, fx: &mut R) {
        for known in self.members.iter_mut() {
            known.outbox.flush(fx);
        }
    }

    fn post<R: RecoveryEffects>(&mut self, heading: Heading, record: &Record<'_>, fx: &mut R) {
        if let Some(known) = self.known_mut(heading.to) {
            known.outbox.push(heading, record, fx);
        }
    }

    fn heading(&self, to: NodeId, kind: RcomKind, seq_reply: u64, is_batched: bool) -> Heading {
        Heading {
            lockspace: self.id,
            from: self.own,
            to,
            kind,
            seq: self.seq,
            seq_reply,
            is_batched,
        }
    }
}
