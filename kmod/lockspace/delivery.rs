// SPDX-License-Identifier: GPL-2.0-only
//! Packets of peers on their way to a lockspace: a lock message goes to its shard, a recovery
//! message to the recovery machine.
//!
//! The transport calls with one packet after the other of a peer, in order. Nothing is decided
//! here but whom a packet is for.

use kernel::prelude::*;

use super::{
    cell::Visitor,
    index,
    recovery::{
        Outside,
        Reach, //
    },
    Lockspace, //
};
use crate::ffi::memory::NoReclaim;
use crate::ffi::time::{
    cond_resched,
    now_ms,
    recent_ms, //
};
use crate::lockcore::members::NodeId;
use crate::lockcore::shard::Received;
use crate::lockcore::wire::header::{
    Command,
    Header, //
};
use crate::lockcore::wire::message::{
    Message,
    Route, //
};
use crate::transport::Delivered;

/// One packet of a peer: a lock message or a recovery message, its header checked.
pub(crate) fn deliver(from: NodeId, packet: &[u8]) -> Delivered {
    let Some(header) = Header::decode(packet) else {
        return Delivered::Malformed;
    };
    let Some(ls) = index::find_by_id(header.lockspace) else {
        return Delivered::UnknownLockspace;
    };
    match header.command {
        Command::Message => ls.deliver_message(from, packet),
        Command::Rcom => ls.deliver_rcom(from, packet),
        Command::Opts | Command::Ack | Command::Fin => Delivered::Malformed,
    }
}

impl Lockspace {
    fn deliver_message(&self, from: NodeId, packet: &[u8]) -> Delivered {
        let Some(message) = Message::decode(packet) else {
            return Delivered::Malformed;
        };
        match message.route() {
            Route::Name(number) | Route::Lock(number) => {
                self.receive(self.shard_of(number), from, &message)
            }
            Route::All => {
                for shard in 0..self.shards.len() {
                    // A purge, which may be repeated.
                    if self.receive(shard, from, &message) == Delivered::NoMemory {
                        return Delivered::NoMemory;
                    }
                    cond_resched();
                }
                Delivered::Done
            }
        }
    }

    fn receive(&self, shard: usize, from: NodeId, message: &Message<'_>) -> Delivered {
        let received = self.visit(shard, Visitor::Inner, |shard, fx| {
            shard.receive(recent_ms(), from, message, fx)
        });
        match received {
            Received::Done | Received::Dropped => Delivered::Done,
            Received::NoMemory => {
                self.shards[shard].grow();
                Delivered::NoMemory
            }
        }
    }

    fn deliver_rcom(&self, from: NodeId, packet: &[u8]) -> Delivered {
        let (delivered, is_sooner) = {
            let _memory = NoReclaim::enter();
            let mut recovery = self.recovery.lock();
            let before = recovery.next_timeout().unwrap_or(u64::MAX);
            let delivered =
                recovery.handle_packet(now_ms(), from, packet, &Reach(self), &mut Outside(self));
            (
                delivered,
                recovery.next_timeout().is_some_and(|due| due < before),
            )
        };
        // The thread knows what was due before.
        if is_sooner {
            self.wake_recoverd();
        }
        match delivered {
            Ok(()) => Delivered::Done,
            Err(e) if e == ENOMEM => {
                self.grow_shards();
                Delivered::NoMemory
            }
            Err(_) => Delivered::Malformed,
        }
    }
}
