// SPDX-License-Identifier: GPL-2.0-only
//! Rebuilding the directory: every member asks every other one for the names it masters whose
//! directory node the asker is. It asks all members at once, with one request in flight for each
//! stream. Protocol 3.2 has one stream for each member, and `wire/stream.rs` has several.

use super::super::fault::{fault, Fault};
use super::super::members::NodeId;
use super::super::name::ResourceName;
use super::super::shard::Sweep;
use super::super::wire::names::{End, Reader, Writer};
use super::super::wire::rcom::{Rcom, RcomKind};
use super::effects::{RecoveryEffects, Shards};
use super::names::Position;
use super::names::{Asked, Names};
use super::phase::{Phase, Step};
use super::Recovery;
use crate::lockcore::name::HashedName;
use crate::lockcore::region::shard_key;
use crate::lockcore::shard::Config;
use crate::lockcore::wire::rcom::BATCHES;
use crate::lockcore::wire::rcom::STREAMS;
use crate::lockcore::wire::stream;
use crate::lockcore::wire::stream::Cursor;
use crate::lockcore::wire::stream::LANES;
use crate::lockcore::wire::stream::STREAMED;
use crate::platform::code::EINVAL;
use crate::platform::Result;

/// A question that got no answer for so long is asked again, as the protocol has it.
const ASK_AGAIN_MS: u64 = 5000;

impl Recovery {
    /// Asks whoever is due.
    pub(super) fn ask_names<R: RecoveryEffects>(
        &mut self,
        now_ms: u64,
        mut names: Names,
        fx: &mut R,
    ) -> Step {
        if names.asked.is_none() {
            let own = self.own;
            let others = self.members.iter().map(|known| known.start.node);
            let others = others
                .filter(|node| *node != own)
                .map(|node| (node, self.shares(node, STREAMS)));
            if names.begin(others).is_err() {
                return self.pause(now_ms, Phase::Names(names));
            }
        }
        for asked in names.asked.iter_mut().flat_map(|list| list.iter_mut()) {
            if asked.is_done || asked.due_ms > now_ms {
                continue;
            }
            let request = match asked.position {
                Position::After(None) => self.request(RcomKind::Names, 0, &[]),
                Position::After(Some(last)) => self.request(RcomKind::Names, 0, last.as_bytes()),
                Position::Streamed(cursor) => {
                    self.request(RcomKind::Names, STREAMED, &cursor.encode())
                }
            };
            // Without memory it is asked again as if the question had been lost.
            if let Ok((id, packet)) = request {
                asked.id = id;
                fx.send_rcom(asked.node, false, &packet);
            }
            asked.due_ms = now_ms.saturating_add(ASK_AGAIN_MS);
        }
        let mut open = names.asked.iter().flat_map(|list| list.iter());
        if open.any(|asked| !asked.is_done) {
            return Step::Wait(Phase::Names(names));
        }
        Step::Next(Phase::Directory)
    }

    /// A block of names that another member masters. After a lack of memory the whole block is
    /// delivered again, which does no harm.
    pub(super) fn take_names<S: Shards>(
        &mut self,
        now_ms: u64,
        from: NodeId,
        rcom: &Rcom<'_>,
        shards: &S,
    ) -> Result {
        let Phase::Names(Names { asked: Some(list) }) = &mut self.phase else {
            return Ok(());
        };
        let waits =
            |asked: &&mut Asked| asked.node == from && asked.id == rcom.id && !asked.is_done;
        let Some(asked) = list.iter_mut().find(waits) else {
            return Ok(());
        };
        (asked.position, asked.is_done) = match asked.position {
            Position::After(mut last) => {
                let mut reader = Reader::new(rcom.payload);
                let names = reader.by_ref().inspect(|name| last = Some(*name));
                record(names.map(Ok), from, shards)?;
                (
                    Position::After(last),
                    reader.end().ok_or(EINVAL)? == End::All,
                )
            }
            Position::Streamed(_) => {
                let next = Cursor::decode(rcom.payload).ok_or(EINVAL)?;
                record(stream::names(rcom.payload), from, shards)?;
                (Position::Streamed(next), next == Cursor::END)
            }
        };
        asked.due_ms = now_ms;
        Ok(())
    }

    /// Names mastered here whose directory node the asker is, from behind the last one it has.
    pub(super) fn answer_names<S: Shards, R: RecoveryEffects>(
        &mut self,
        from: NodeId,
        rcom: &Rcom<'_>,
        shards: &S,
        fx: &mut R,
    ) -> Result {
        if rcom.result == STREAMED && self.extensions & STREAMS != 0 {
            let mut block = stream::Writer::new()?;
            let next = fill(
                &mut block,
                Cursor::decode(rcom.payload).ok_or(EINVAL)?,
                from,
                shards,
            );
            return self.reply(from, rcom, RcomKind::NamesReply, 0, block.finish(next), fx);
        }
        let (mut index, mut sweep) = (0, Sweep::default());
        if !rcom.payload.is_empty() {
            let last = ResourceName::new(rcom.payload).ok_or(EINVAL)?;
            let at = self.shard_of_name(&last, shards);
            // A name that is not here any more: from the start, names told twice do no harm.
            if let Some(found) = shards.with(at, |shard, _| shard.sweep_behind(&last)) {
                (index, sweep) = (at, found);
            }
        }
        let mut block = Writer::new()?;
        let mut end = End::All;
        while index < shards.count() && end == End::All {
            let full = shards.search(index, &mut sweep, |shard, sweep, _| {
                while let Some((name, directory)) = shard.next_mastered(sweep) {
                    // The block has no way to say an empty name.
                    let tells = directory == from && !name.as_bytes().is_empty();
                    if tells && !block.push(&name) {
                        return Some(End::More);
                    }
                }
                None
            });
            end = full.unwrap_or(End::All);
            index = index.wrapping_add(1);
            sweep = Sweep::default();
        }
        let payload = block.finish(end, !self.shares(from, BATCHES));
        self.reply(from, rcom, RcomKind::NamesReply, 0, &payload, fx)
    }
}

/// Fills a block with the names for `asker` from a cursor on, and returns the next cursor.
fn fill<S: Shards>(
    block: &mut stream::Writer,
    mut cursor: Cursor,
    asker: NodeId,
    shards: &S,
) -> Cursor {
    for _slice in 0..S::SLICES_PER_REPLY {
        if cursor.shard as usize >= shards.count() {
            return Cursor::END;
        }
        let mut sweep = Sweep::from_resource(cursor.resource);
        sweep.allow(S::SLICE);
        shards.with(cursor.shard as usize, |shard, _| {
            while block.has_room() {
                let Some(name) = shard.next_name_for(asker, &mut sweep) else {
                    break;
                };
                block.push(name);
            }
        });
        cursor.resource = sweep.next_resource();
        if !block.has_room() {
            break;
        }
        if !sweep.is_spent() {
            cursor = Cursor::start_of(cursor.shard + LANES);
        }
    }
    cursor
}

/// Adds names to the directory. A master sends them shard by shard, so one visit takes many.
fn record<S: Shards>(
    mut names: impl Iterator<Item = Result<ResourceName>>,
    master: NodeId,
    shards: &S,
) -> Result {
    let bits = shards.count().trailing_zeros();
    let shard_of = |name: HashedName<'_>| Config::shard_of_hash(shard_key(name), bits) as usize;
    let mut next = names.next().transpose()?;
    while let Some(first) = &next {
        let index = shard_of(first.into());
        shards.with(index, |shard, _| -> Result {
            for _name in 0..S::SLICE {
                let name = next.as_ref().map(HashedName::from);
                let Some(name) = name.filter(|name| shard_of(*name) == index) else {
                    break;
                };
                if !fault(Fault::NamesLost) {
                    shard.add_directory(name, master)?;
                }
                next = names.next().transpose()?;
            }
            Ok(())
        })?;
    }
    Ok(())
}
