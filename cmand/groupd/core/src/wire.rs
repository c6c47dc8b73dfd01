// SPDX-License-Identifier: GPL-2.0-only
//! Messages between groupd instances. Integers are little-endian.
//!
//! A [`Packet`] is one cmand group message: its kind (u8), an [`Epoch`] (three u64) and a body.
//!
//! | Kind | Body |
//! | --- | --- |
//! | 1, hello | protocol u8, ring u64, previous epoch or zeros, count u8, that many (pid, name) |
//! | | followed by u8: whether the sender has been quorate |
//! | 2, data | the next bytes of the sender's stream of records |
//! | 3, withdraw | none |
//! | 4, receipt | none |
//! | 5, members | count u8, that many (pid, name) |
//!
//! A [`Record`] is its length (u32), a pid (u32), a group name, its kind (u8) and a body. A name
//! is its length (u8) and its bytes.
//!
//! Unknown kinds are ignored, and so are extra bytes at the end of a hello. A later protocol may
//! use new kinds in a ring once all hellos have announced that protocol.

use crate::NodeId;
use crate::ipc::MESSAGE_LIMIT;

/// `CPG_MAX_NAME_LENGTH`.
pub(crate) const NAME_LIMIT: usize = 128;

/// Group members in one packet, so that it fits a cmand message.
pub(crate) const LIST_LIMIT: usize = 200;

/// The largest payload whose event fits the library's receive buffer.
pub(crate) const PAYLOAD_LIMIT: usize = MESSAGE_LIMIT - 200;

/// Stream bytes in one packet.
pub(crate) const DATA_LIMIT: usize = cmand_view::PAYLOAD_LIMIT - 25;

/// Identifies an attempt to form a ring. All members derive it from cmand's total order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Epoch {
    /// The number of cmand's view.
    pub view: u64,
    /// The number of the group's view.
    pub group: u64,
    /// Withdrawals since the later of those two views.
    pub withdrawals: u64,
}

/// A node's state at the start of an epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The highest protocol that it supports.
    pub protocol: u8,
    /// The number of its current ring.
    pub ring: u64,
    /// The epoch of that ring; `None` for a singleton ring.
    pub previous: Option<Epoch>,
    /// Its group members, as pid and group name.
    pub processes: Vec<(u32, Vec<u8>)>,
    /// Whether this groupd has ever shown quorum.
    pub has_been_quorate: bool,
}

/// A message, which counts only if it is delivered in the epoch that it names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    /// The sender takes part in the epoch.
    Hello(Hello),
    /// Records, or parts of them.
    Data(&'a [u8]),
    /// The sender has moved to a singleton ring, which ends the epoch.
    Withdraw,
    /// The sender has processed another MiB of data.
    Receipt,
    /// Group members that do not fit the hello that follows.
    Members(Vec<(u32, Vec<u8>)>),
}

impl<'a> Packet<'a> {
    /// The packet as a cmand message.
    #[must_use]
    pub fn encode(&self, epoch: Epoch) -> Vec<u8> {
        let mut out = vec![match self {
            Self::Hello(_) => 1,
            Self::Data(_) => 2,
            Self::Withdraw => 3,
            Self::Receipt => 4,
            Self::Members(_) => 5,
        }];
        put_epoch(&mut out, epoch);
        match self {
            Self::Hello(hello) => {
                out.push(hello.protocol);
                out.extend(hello.ring.to_le_bytes());
                put_epoch(&mut out, hello.previous.unwrap_or_default());
                put_processes(&mut out, &hello.processes);
                out.push(hello.has_been_quorate.into());
            }
            Self::Members(processes) => put_processes(&mut out, processes),
            Self::Data(bytes) => out.extend_from_slice(bytes),
            Self::Withdraw | Self::Receipt => {}
        }
        out
    }

    /// `None` if the packet is malformed or unknown.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<(Epoch, Self)> {
        let mut reader = Reader(bytes);
        let (kind, epoch) = (reader.u8()?, reader.epoch()?);
        let packet = match kind {
            1 => Self::Hello(reader.hello()?),
            2 => Self::Data(reader.0),
            3 => Self::Withdraw,
            4 => Self::Receipt,
            5 => Self::Members(reader.processes()?),
            _ => return None,
        };
        Some((epoch, packet))
    }
}

/// A client's operation, which all nodes of a ring apply in the same order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The sending process; zero for administrative operations.
    pub pid: u32,
    /// Its group; empty for administrative operations.
    pub group: &'a [u8],
    /// What to do.
    pub operation: Operation<'a>,
}

/// The kinds of record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation<'a> {
    /// The process joins the group.
    Join,
    /// The process leaves the group.
    Leave,
    /// The process is gone without leaving.
    Fail,
    /// A message.
    Send(&'a [u8]),
    /// A fragment of a message that libcpg has split.
    Fragment {
        /// The length of the whole message.
        total: u32,
        /// 1 for the first fragment, 3 for the last, and 2 for the others.
        position: u32,
        /// The fragment.
        payload: &'a [u8],
    },
    /// Whether the process lags so far that the group's senders must wait.
    Lagging(bool),
    /// Stop groupd on a node.
    Kill(NodeId),
    /// Read the local files again.
    Reload,
}

impl<'a> Record<'a> {
    /// The record with its length prefix.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, words, payload): (u8, &[u32], &[u8]) = match self.operation {
            Operation::Join => (1, &[], &[]),
            Operation::Leave => (2, &[], &[]),
            Operation::Fail => (3, &[], &[]),
            Operation::Send(payload) => (4, &[], payload),
            Operation::Fragment {
                total,
                position,
                payload,
            } => (5, &[total, position], payload),
            Operation::Lagging(is_lagging) => (6, &[is_lagging.into()], &[]),
            Operation::Kill(node) => (7, &[node.0], &[]),
            Operation::Reload => (8, &[], &[]),
        };
        let length = 6 + self.group.len() + 4 * words.len() + payload.len();
        let mut out = Vec::with_capacity(4 + length);
        out.extend((length as u32).to_le_bytes());
        put_process(&mut out, self.pid, self.group);
        out.push(kind);
        out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
        out.extend_from_slice(payload);
        out
    }

    /// The size of the record at the start of a stream, once its length prefix is there.
    pub(crate) fn size(stream: &[u8]) -> Option<usize> {
        Some(4 + Reader(stream).u32()? as usize)
    }

    /// `None` if the record is malformed or unknown.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes.get(4..)?);
        let (pid, group) = (reader.u32()?, reader.name()?);
        let operation = match reader.u8()? {
            1 => Operation::Join,
            2 => Operation::Leave,
            3 => Operation::Fail,
            4 => Operation::Send(reader.0),
            5 => Operation::Fragment {
                total: reader.u32()?,
                position: reader.u32()?,
                payload: reader.0,
            },
            6 => Operation::Lagging(reader.u32()? != 0),
            7 => Operation::Kill(NodeId(reader.u32()?)),
            8 => Operation::Reload,
            _ => return None,
        };
        (reader.0.len() <= PAYLOAD_LIMIT).then_some(Self {
            pid,
            group,
            operation,
        })
    }
}

fn put_epoch(out: &mut Vec<u8>, epoch: Epoch) {
    for number in [epoch.view, epoch.group, epoch.withdrawals] {
        out.extend(number.to_le_bytes());
    }
}

fn put_processes(out: &mut Vec<u8>, processes: &[(u32, Vec<u8>)]) {
    out.push(processes.len() as u8);
    for (pid, group) in processes {
        put_process(out, *pid, group);
    }
}

fn put_process(out: &mut Vec<u8>, pid: u32, group: &[u8]) {
    out.extend(pid.to_le_bytes());
    out.push(group.len() as u8);
    out.extend_from_slice(group);
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn u8(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.0.split_off(..4)?.try_into().ok()?))
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        let length = usize::from(self.u8()?);
        self.0.split_off(..length).filter(|_| length <= NAME_LIMIT)
    }

    fn epoch(&mut self) -> Option<Epoch> {
        Some(Epoch {
            view: self.u64()?,
            group: self.u64()?,
            withdrawals: self.u64()?,
        })
    }

    fn processes(&mut self) -> Option<Vec<(u32, Vec<u8>)>> {
        let processes = (0..self.u8()?).map(|_| Some((self.u32()?, self.name()?.to_vec())));
        processes.collect()
    }

    fn hello(&mut self) -> Option<Hello> {
        let (protocol, ring, previous) = (self.u8()?, self.u64()?, self.epoch()?);
        Some(Hello {
            protocol,
            ring,
            previous: (previous != Epoch::default()).then_some(previous),
            processes: self.processes()?,
            has_been_quorate: self.u8().is_some_and(|flag| flag != 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Epoch = Epoch {
        view: 1,
        group: 2,
        withdrawals: 3,
    };

    fn hello(processes: Vec<(u32, Vec<u8>)>) -> Packet<'static> {
        Packet::Hello(Hello {
            protocol: 3,
            ring: 4,
            previous: Some(EPOCH),
            processes,
            has_been_quorate: true,
        })
    }

    #[test]
    fn packets_have_their_golden_bytes() {
        let epoch = b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
        let greeting = [
            &b"\x03\x04\0\0\0\0\0\0\0"[..],
            epoch,
            b"\x01\x09\0\0\0\x01g\x01",
        ]
        .concat();
        for (packet, kind, body) in [
            (hello(vec![(9, b"g".to_vec())]), 1, &greeting[..]),
            (Packet::Data(b"xy"), 2, b"xy"),
            (Packet::Withdraw, 3, b""),
            (Packet::Receipt, 4, b""),
            (
                Packet::Members(vec![(9, b"g".to_vec())]),
                5,
                b"\x01\x09\0\0\0\x01g",
            ),
        ] {
            let golden = [&[kind][..], epoch, body].concat();
            assert_eq!(packet.encode(EPOCH), golden);
            assert_eq!(Packet::decode(&golden), Some((EPOCH, packet)));
        }
    }

    #[test]
    fn records_have_their_golden_bytes() {
        let fragment = Operation::Fragment {
            total: 7,
            position: 1,
            payload: b"xy",
        };
        for (operation, body) in [
            (Operation::Join, &b"\x01"[..]),
            (Operation::Leave, b"\x02"),
            (Operation::Fail, b"\x03"),
            (Operation::Send(b"xy"), b"\x04xy"),
            (fragment, b"\x05\x07\0\0\0\x01\0\0\0xy"),
            (Operation::Lagging(true), b"\x06\x01\0\0\0"),
            (Operation::Kill(NodeId(2)), b"\x07\x02\0\0\0"),
            (Operation::Reload, b"\x08"),
        ] {
            let record = Record {
                pid: 9,
                group: b"g",
                operation,
            };
            let golden = [&[6 + body.len() as u8][..], b"\0\0\0\x09\0\0\0\x01g", body].concat();
            assert_eq!(record.encode(), golden);
            assert_eq!(Record::decode(&golden), Some(record));
        }
    }

    #[test]
    fn the_largest_packets_fit_a_cmand_message() {
        let processes = vec![(1, vec![0; NAME_LIMIT]); LIST_LIMIT];
        for packet in [hello(processes), Packet::Data(&[0; DATA_LIMIT])] {
            assert!(packet.encode(EPOCH).len() <= cmand_view::PAYLOAD_LIMIT);
        }
    }
}
