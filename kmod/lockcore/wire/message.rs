// SPDX-License-Identifier: GPL-2.0-only
//! Messages about locks.
//!
//! | Field | Offset | Meaning |
//! |---|---|---|
//! | header | 0 | command 1 |
//! | type | 16 | [`MessageKind`] |
//! | nodeid | 20 | the lock's other node; LOOKUP_REPLY: the master, or -1; PURGE: whose orphans |
//! | pid | 24 | who asked |
//! | lkid | 28 | the lock's number at the sender; LOOKUP_REPLY: at the receiver |
//! | remid | 32 | the lock's number at the receiver |
//! | parents | 36 | twice 4 bytes, 0 |
//! | exflags | 44 | flags of the request |
//! | sbflags | 48 | flags of the status block |
//! | flags | 52 | flags that both copies of a lock agree on |
//! | lvbseq | 56 | sequence of the value block |
//! | hash | 60 | of the name |
//! | status | 64 | queue, as the sender sees it |
//! | grmode, rqmode, bastmode | 68, 72, 76 | modes, -1 for none |
//! | asts | 80 | which callbacks there are |
//! | result | 84 | 0 or a negative number |
//! | extra | 88 | the rest of the packet: a name or a value block |
//!
//! CLAIM, CLAIM_REPLY and RELEASE have a region in `lkid` (low half) and `remid`. `extra` is a
//! bitmap of its names, without the `lvbseq` zero bytes at its start (`lockcore/region.rs`).

use super::header::{Command, Header, HEADER_LEN};
use super::{put, u32_at};
use crate::lockcore::cork::Urgency;
use crate::lockcore::errno::EINPROGRESS;
use crate::lockcore::flags::{Asts, LockFlags, SharedFlags, StatusFlags, SBF_DEMOTED};
use crate::lockcore::lkb::Queue;
use crate::lockcore::members::NodeId;
use crate::lockcore::mode::Mode;
use crate::lockcore::name::{HashedName, ResourceName};
use crate::lockcore::region::{shard_key, NameSlice, Region};

/// Bytes of a message without what is extra.
pub const MESSAGE_LEN: usize = 88;

/// The kind of message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum MessageKind {
    /// Requests a new lock from the presumed master.
    Request = 1,
    /// Another mode; down, there is no reply.
    Convert = 2,
    /// The lock is given up.
    Unlock = 3,
    /// Cancels a waiting operation.
    Cancel = 4,
    /// Answer to [`MessageKind::Request`], sometimes to [`MessageKind::Lookup`].
    RequestReply = 5,
    /// Answer to [`MessageKind::Convert`].
    ConvertReply = 6,
    /// Answer to [`MessageKind::Unlock`].
    UnlockReply = 7,
    /// Answer to [`MessageKind::Cancel`].
    CancelReply = 8,
    /// Grants a waiting lock.
    Grant = 9,
    /// The lock is in somebody's way.
    Bast = 10,
    /// Asks the directory node for the master; carries all fields of a request.
    Lookup = 11,
    /// The master has forgotten the resource: to the directory node.
    Remove = 12,
    /// Answer to [`MessageKind::Lookup`].
    LookupReply = 13,
    /// Orphans are to be dropped.
    Purge = 14,
    /// Our extension: a LOOKUP that the directory node passes on to the master, as a request of
    /// the node in `nodeid`.
    Forward = 0x101,
    /// Our extension: the master's answer to [`MessageKind::Forward`], sent to the node that asked.
    /// It has the fields of [`MessageKind::RequestReply`].
    ForwardReply = 0x105,
    /// Our extension: asks a directory node for those of a region's names that have no master.
    Claim = 0x10b,
    /// Our extension: gives up the unused names of a claim.
    Release = 0x10c,
    /// Our extension: the names that a [`MessageKind::Claim`] has got.
    ClaimReply = 0x10d,
}

impl MessageKind {
    /// All kinds: those of protocol 3.2 in their order, then the extensions.
    pub const ALL: [MessageKind; 19] = [
        MessageKind::Request,
        MessageKind::Convert,
        MessageKind::Unlock,
        MessageKind::Cancel,
        MessageKind::RequestReply,
        MessageKind::ConvertReply,
        MessageKind::UnlockReply,
        MessageKind::CancelReply,
        MessageKind::Grant,
        MessageKind::Bast,
        MessageKind::Lookup,
        MessageKind::Remove,
        MessageKind::LookupReply,
        MessageKind::Purge,
        MessageKind::Forward,
        MessageKind::ForwardReply,
        MessageKind::Claim,
        MessageKind::Release,
        MessageKind::ClaimReply,
    ];

    fn from_raw(raw: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u32 == raw)
    }
}

/// A message about a lock. Fields that a kind of message does not use are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// The kind of message.
    pub kind: MessageKind,
    /// See the table above.
    pub nodeid: i32,
    /// Id of the process that asked; PURGE: whose orphans are dropped, 0 for all.
    pub pid: u32,
    /// The lock's number at the sender.
    pub lkid: u32,
    /// The lock's number at the receiver.
    pub remid: u32,
    /// The flags of the request.
    pub exflags: LockFlags,
    /// The status flags of the operation.
    pub sbflags: StatusFlags,
    /// The flags that both copies of a lock share.
    pub flags: SharedFlags,
    /// Sequence of the value block.
    pub lvbseq: u32,
    /// Hash of the name.
    pub hash: u32,
    /// Queue, as the sender sees it.
    pub status: Queue,
    /// Mode that the lock holds; `None` if it holds none.
    pub grmode: Option<Mode>,
    /// Mode that the lock waits for; `None` if it waits for none.
    pub rqmode: Option<Mode>,
    /// Mode that is blocked.
    pub bastmode: Option<Mode>,
    /// The callbacks that the owner wants.
    pub asts: Asts,
    /// 0 or a negative number.
    pub result: i32,
    /// A name or a value block.
    pub extra: &'a [u8],
}

impl Message<'_> {
    /// How soon it has to go out. That a request is queued is no mere receipt: other requests for
    /// its resource may wait to learn the master from it. Nor is that a conversion has lost its
    /// mode: if the master died with that news, the owner would trust what it read before.
    pub fn urgency(&self) -> Urgency {
        let is_queued = (self.kind, self.result) == (MessageKind::ConvertReply, EINPROGRESS);
        if self.has_answer() {
            Urgency::Question
        } else if is_queued && !self.sbflags.has(SBF_DEMOTED) {
            Urgency::Receipt
        } else {
            Urgency::Statement
        }
    }

    /// Whether a caller waits for the receiver's answer: a conversion down has no reply, nor has
    /// what a master says of itself.
    fn has_answer(&self) -> bool {
        match self.kind {
            MessageKind::Request
            | MessageKind::Unlock
            | MessageKind::Cancel
            | MessageKind::Lookup => true,
            MessageKind::Convert => {
                self.rqmode >= self.grmode
                    || (self.grmode, self.rqmode) == (Some(Mode::Pr), Some(Mode::Cw))
            }
            MessageKind::RequestReply
            | MessageKind::ConvertReply
            | MessageKind::UnlockReply
            | MessageKind::CancelReply
            | MessageKind::Grant
            | MessageKind::Bast
            | MessageKind::Remove
            | MessageKind::LookupReply
            | MessageKind::Purge
            | MessageKind::Forward
            | MessageKind::ForwardReply
            | MessageKind::Claim
            | MessageKind::Release
            | MessageKind::ClaimReply => false,
        }
    }
}

/// The shard that a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The shard with this [`shard_key`].
    Name(u32),
    /// The shard of the lock with this number.
    Lock(u32),
    /// All shards of the lockspace.
    All,
}

/// A message ready to be sent.
#[derive(Clone, Copy, Debug)]
pub struct MessagePacket<'a> {
    head: [u8; MESSAGE_LEN],
    extra: &'a [u8],
}

impl<'a> MessagePacket<'a> {
    /// The bytes, in two parts.
    pub fn parts(&self) -> [&[u8]; 2] {
        [&self.head, self.extra]
    }
}

impl<'a> Message<'a> {
    /// A message in which all but its kind is 0.
    pub const fn new(kind: MessageKind) -> Self {
        Self {
            kind,
            nodeid: 0,
            pid: 0,
            lkid: 0,
            remid: 0,
            exflags: LockFlags::NONE,
            sbflags: StatusFlags::NONE,
            flags: SharedFlags::NONE,
            lvbseq: 0,
            hash: 0,
            status: Queue::None,
            grmode: Some(Mode::Nl),
            rqmode: Some(Mode::Nl),
            bastmode: Some(Mode::Nl),
            asts: Asts::NONE,
            result: 0,
            extra: &[],
        }
    }

    /// A message about a set of a region's names.
    pub fn about_region(kind: MessageKind, region: Region, names: NameSlice<'a>) -> Self {
        Self {
            lkid: region.raw() as u32,
            remid: (region.raw() >> 32) as u32,
            lvbseq: names.skipped as u32,
            extra: names.bytes,
            ..Self::new(kind)
        }
    }

    /// The region of a message made by [`Message::about_region`]. `None` if it is invalid.
    pub fn region(&self) -> Option<Region> {
        Region::from_raw(u64::from(self.remid) << 32 | u64::from(self.lkid))
    }

    /// The names of a message made by [`Message::about_region`]. `None` if they are invalid.
    pub fn region_names(&self) -> Option<NameSlice<'a>> {
        NameSlice::new(self.lvbseq as usize, self.extra)
    }

    /// The bytes of the message in lockspace `lockspace`. `extra` is at most a packet's rest long.
    pub fn encode(&self, lockspace: u32, own: NodeId) -> MessagePacket<'a> {
        let mut head = [0; MESSAGE_LEN];
        let length = MESSAGE_LEN + self.extra.len();
        let header = Header::new(Command::Message, lockspace, own, length);
        put(&mut head, 0, &header.encode());
        let numbers = [
            (16, self.kind as u32),
            (20, self.nodeid as u32),
            (24, self.pid),
            (28, self.lkid),
            (32, self.remid),
            (44, self.exflags.raw()),
            (48, self.sbflags.raw().into()),
            (52, self.flags.raw().into()),
            (56, self.lvbseq),
            (60, self.hash),
            (64, self.status as u32),
            (68, Mode::to_raw(self.grmode) as u32),
            (72, Mode::to_raw(self.rqmode) as u32),
            (76, Mode::to_raw(self.bastmode) as u32),
            (80, self.asts.raw().into()),
            (84, self.result as u32),
        ];
        for (at, value) in numbers {
            put(&mut head, at, &value.to_le_bytes());
        }
        MessagePacket {
            head,
            extra: self.extra,
        }
    }

    /// The message in a packet without envelope. An invalid mode or queue reads as none.
    pub fn decode(packet: &'a [u8]) -> Option<Self> {
        Header::decode(packet).filter(|h| h.command == Command::Message)?;
        let number = |at| u32_at(packet, at);
        // Those above it are never set.
        let low_byte = |at| Some(u32_at(packet, at)?.to_le_bytes()[0]);
        let mode = |at| Some(Mode::from_raw(u32_at(packet, at)? as i32));
        Some(Self {
            kind: MessageKind::from_raw(number(HEADER_LEN)?)?,
            nodeid: number(20)? as i32,
            pid: number(24)?,
            lkid: number(28)?,
            remid: number(32)?,
            exflags: LockFlags::from_raw(number(44)?),
            sbflags: StatusFlags::from_raw(low_byte(48)?),
            flags: SharedFlags::from_raw(low_byte(52)?),
            lvbseq: number(56)?,
            hash: number(60)?,
            status: queue_from_raw(number(64)?).unwrap_or(Queue::None),
            grmode: mode(68)?,
            rqmode: mode(72)?,
            bastmode: mode(76)?,
            asts: Asts::from_raw(low_byte(80)?),
            result: number(84)? as i32,
            extra: packet.get(MESSAGE_LEN..)?,
        })
    }

    /// The name it carries, if it carries one.
    pub fn name(&self) -> Option<ResourceName> {
        match self.kind {
            MessageKind::Request
            | MessageKind::Lookup
            | MessageKind::Forward
            | MessageKind::Remove => ResourceName::new(self.extra),
            MessageKind::Convert
            | MessageKind::Unlock
            | MessageKind::Cancel
            | MessageKind::RequestReply
            | MessageKind::ConvertReply
            | MessageKind::UnlockReply
            | MessageKind::CancelReply
            | MessageKind::Grant
            | MessageKind::Bast
            | MessageKind::LookupReply
            | MessageKind::ForwardReply
            | MessageKind::Purge
            | MessageKind::Claim
            | MessageKind::Release
            | MessageKind::ClaimReply => None,
        }
    }

    /// The shard that this message is for.
    pub fn route(&self) -> Route {
        match self.kind {
            MessageKind::Request
            | MessageKind::Lookup
            | MessageKind::Forward
            | MessageKind::Remove => Route::Name(HashedName::new(self.extra).map_or(0, shard_key)),
            MessageKind::Claim | MessageKind::Release | MessageKind::ClaimReply => {
                Route::Name(self.region().map_or(0, Region::shard_key))
            }
            MessageKind::LookupReply => Route::Lock(self.lkid),
            MessageKind::Purge => Route::All,
            MessageKind::Convert
            | MessageKind::Unlock
            | MessageKind::Cancel
            | MessageKind::RequestReply
            | MessageKind::ConvertReply
            | MessageKind::UnlockReply
            | MessageKind::CancelReply
            | MessageKind::Grant
            | MessageKind::ForwardReply
            | MessageKind::Bast => Route::Lock(self.remid),
        }
    }
}

/// A queue by its number in messages.
pub(super) fn queue_from_raw(raw: u32) -> Option<Queue> {
    match raw {
        1 => Some(Queue::Wait),
        2 => Some(Queue::Grant),
        3 => Some(Queue::Convert),
        _none => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lockcore::region::NameSet;

    #[test]
    fn a_set_crosses_the_wire_and_stays_inside_its_region() {
        let (mut set, indices) = (NameSet::new().unwrap(), [17, 23, 24, 8191]);
        indices.into_iter().for_each(|index| set.insert(index));
        let region = Region::from_raw(0x1234_5678_9abc).unwrap();
        let mut message = Message::about_region(MessageKind::Claim, region, set.as_slice());
        assert_eq!((message.region(), message.lvbseq), (Some(region), 2));
        assert!(message.region_names().unwrap().indices().eq(indices));
        (message.lvbseq, message.remid) = (3, u32::MAX);
        assert!(message.region_names().is_none());
        assert_eq!(message.region(), None);
    }

    #[test]
    fn only_a_conversion_that_waits_in_its_old_mode_is_answered_by_a_receipt() {
        let urgency = |kind, result, sbflags| {
            let message = Message {
                result,
                sbflags,
                ..Message::new(kind)
            };
            message.urgency()
        };
        for kind in MessageKind::ALL {
            let is_receipt = urgency(kind, EINPROGRESS, StatusFlags::NONE) == Urgency::Receipt;
            assert_eq!(is_receipt, kind == MessageKind::ConvertReply, "{kind:?}");
            assert_ne!(urgency(kind, EINPROGRESS, SBF_DEMOTED), Urgency::Receipt);
            assert_ne!(urgency(kind, 0, StatusFlags::NONE), Urgency::Receipt);
        }
    }

    #[test]
    fn messages_go_to_the_shard_of_their_name_or_lock() {
        for kind in MessageKind::ALL {
            let message = Message {
                lkid: 5,
                remid: 6,
                hash: 7,
                extra: b"foo",
                ..Message::new(kind)
            };
            let raw = kind as u32;
            let expected = match raw {
                1 | 11 | 12 | 0x101 => Route::Name(0xe18f_6896),
                13 => Route::Lock(5),
                14 => Route::All,
                0x10b..=0x10d => Route::Name(message.region().unwrap().shard_key()),
                _ => Route::Lock(6),
            };
            assert_eq!(message.route(), expected, "{kind:?}");
            assert_eq!(message.name().is_some(), matches!(raw, 1 | 11 | 12 | 0x101));
            assert_eq!(MessageKind::from_raw(raw), Some(kind));
        }
        assert_eq!(MessageKind::from_raw(0), None);
        assert_eq!(MessageKind::from_raw(15), None);
    }
}
