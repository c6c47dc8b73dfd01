// SPDX-License-Identifier: GPL-2.0-only
//! LOOKUP, LOCK and their replies on the way to one member, singly or in batches.
//!
//! The buffer is made when the member is added, so sending never fails. That matters for LOCK: a
//! packet is delivered again when memory was short, and the lock would be rebuilt twice.

use super::super::members::NodeId;
use super::super::wire::batch::{Record, Writer, RECORD_MAX};
use super::super::wire::put;
use super::super::wire::rcom::{Rcom, RcomKind, RCOM_LEN};
use super::effects::RecoveryEffects;
use crate::platform::{KVec, Result, GFP};

/// Bytes of the buffer: about a hundred records, and little to keep for each member.
const BYTES: usize = 2048;

/// The fields that all messages of a batch have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Heading {
    pub(super) lockspace: u32,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) kind: RcomKind,
    pub(super) seq: u64,
    pub(super) seq_reply: u64,
    /// Whether the receiver understands batches.
    pub(super) is_batched: bool,
}

/// The batches of recovery messages that are being filled.
#[derive(Debug)]
pub(super) struct Outbox {
    packet: KVec<u8>,
    /// Bytes of `packet` in use, with the room for its head.
    len: usize,
    /// The batch that is being filled, with the id of its first record.
    open: Option<(Heading, u64)>,
    writer: Writer,
}

impl Outbox {
    /// An empty outbox for a lockspace whose value blocks have `lvb_len` bytes.
    pub(super) fn new(lvb_len: u32) -> Result<Self> {
        let bytes = BYTES.max(RCOM_LEN + RECORD_MAX + lvb_len as usize);
        Ok(Self {
            packet: KVec::from_elem(0, bytes, GFP)?,
            len: RCOM_LEN,
            open: None,
            writer: Writer::default(),
        })
    }

    /// Sends a message: at once, or in a batch by the next [`Outbox::flush`] at the latest.
    pub(super) fn push(
        &mut self,
        heading: Heading,
        record: &Record<'_>,
        fx: &mut impl RecoveryEffects,
    ) {
        let is_full = self.len + RECORD_MAX + record.lvb.len() > self.packet.len();
        if is_full || self.open.is_some_and(|(open, _)| open != heading) {
            self.flush(fx);
        }
        if heading.is_batched {
            self.open.get_or_insert((heading, record.id));
            let room = self.packet.get_mut(self.len..).unwrap_or(&mut []);
            self.len += self.writer.write(record, room);
            return;
        }
        for part in [record.payload, record.lvb] {
            put(&mut self.packet, self.len, part);
            self.len += part.len();
        }
        self.send(heading, record.id, record.result, fx);
    }

    /// Sends the batch that is being filled, if there is one.
    pub(super) fn flush(&mut self, fx: &mut impl RecoveryEffects) {
        let Some((heading, id)) = self.open.take() else {
            return;
        };
        let kind = match heading.kind.is_reply() {
            true => RcomKind::BatchReply,
            false => RcomKind::Batch,
        };
        self.writer = Writer::default();
        self.send(Heading { kind, ..heading }, id, heading.kind as u32, fx);
    }

    fn send(&mut self, heading: Heading, id: u64, result: u32, fx: &mut impl RecoveryEffects) {
        let len = core::mem::replace(&mut self.len, RCOM_LEN);
        let rcom = Rcom {
            kind: heading.kind,
            result,
            id,
            seq: heading.seq,
            seq_reply: heading.seq_reply,
            payload: &[],
        };
        put(
            &mut self.packet,
            0,
            &rcom.head(heading.lockspace, heading.from, len),
        );
        fx.send_rcom(heading.to, false, self.packet.get(..len).unwrap_or(&[]));
    }
}
