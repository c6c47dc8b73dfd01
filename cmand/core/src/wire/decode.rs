// SPDX-License-Identifier: GPL-2.0-only
//! Bytes to messages; the layout is at the top of `wire.rs`.

use super::Ballot;
use super::CHUNK_LIMIT;
use super::Chunk;
use super::Entry;
use super::FILE_LIMIT;
use super::Fate;
use super::FilePart;
use super::FileSummary;
use super::GROUPS_LIMIT;
use super::Heartbeat;
use super::LATER_LIMIT;
use super::LeaseReport;
use super::Malformed;
use super::Message;
use super::NODE_LIMIT;
use super::NUMBER_LIMIT;
use super::NodeIdOrNone;
use super::PACKED_LIMIT;
use super::PART_LIMIT;
use super::Reader;
use super::TAKES;
use super::TEXT_LIMIT;
use super::Value;
use crate::BootId;
use crate::Breaker;
use crate::Fencing;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;
use crate::Ties;
use crate::ViewId;
use crate::endpoint::HeardOn;
use crate::endpoint::LinkSet;
use crate::open_vote::OpenVote;

impl Message {
    /// The message in these bytes.
    ///
    /// # Errors
    /// [`Malformed`] for anything that [`Message::encode`] does not give.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let message = read(&mut reader)?;
        reader.end()?;
        Ok(message)
    }
}

fn read(from: &mut Reader<'_>) -> Result<Message, Malformed> {
    Ok(match from.u8()? {
        1 => Message::Heartbeat(heartbeat(from)?),
        2 => Message::Propose {
            ballot: ballot(from)?,
            base: from.option(view)?,
            members: from.list(NODE_LIMIT, member)?,
        },
        kind @ (3 | 35) => Message::Promise {
            ballot: ballot(from)?,
            base: from.option(view)?,
            received: from.number()?,
            floor: from.number()?,
            pending: from.option(|from| Ok((ballot(from)?, value(from)?)))?,
            open: match kind {
                3 => None,
                _ => Some(OpenVote {
                    settled: from.number()?,
                    since: from.number()?,
                    nodes: from.list(NODE_LIMIT, node)?,
                }),
            },
        },
        4 => Message::Reject {
            ballot: ballot(from)?,
            promised: ballot(from)?,
        },
        5 => Message::Accept {
            ballot: ballot(from)?,
            value: value(from)?,
        },
        6 => Message::Accepted {
            ballot: ballot(from)?,
        },
        7 => Message::Commit { id: view(from)? },
        8 => Message::Submit {
            view: view(from)?,
            number: from.number()?,
            chunks: from.list(PACKED_LIMIT, chunk)?,
            received: from.number()?,
            highest: from.number()?,
        },
        9 => Message::Order {
            view: view(from)?,
            entries: from.list(PACKED_LIMIT, entry)?,
            stable: from.number()?,
        },
        20 => run(from)?,
        10 => Message::Ack {
            view: view(from)?,
            received: from.number()?,
            highest: from.number()?,
        },
        11 => Message::Stable {
            view: view(from)?,
            stable: from.number()?,
        },
        12 => Message::Fetch {
            view: view(from)?,
            first: from.number()?,
            last: from.number()?,
        },
        13 => Message::Fill {
            view: view(from)?,
            entry: entry(from)?,
        },
        14 => Message::FetchView { id: view(from)? },
        15 => Message::Install {
            value: value(from)?,
        },
        16 => Message::Refuse {
            incarnation: Incarnation(from.u64()?),
            text: from.text(TEXT_LIMIT)?,
        },
        30 => Message::Lease {
            view: view(from)?,
            node: node(from)?,
            report: from.option(LeaseReport::decode)?,
        },
        31 => Message::Lease {
            view: view(from)?,
            node: node(from)?,
            report: Some(LeaseReport::decode_with_marks(from)?),
        },
        32 => Message::Marks(super::lease::decode_marks(from)?),
        33 => Message::Expelled {
            boot: BootId(from.array16()?),
            echo: (Incarnation(from.u64()?), from.u64()?),
        },
        34 => Message::Window {
            view: view(from)?,
            notice: super::WindowNotice {
                serial: (from.number()?, node(from)?),
                nodes: from.list(NODE_LIMIT, node)?,
                left_ms: from.u32()?,
                wants_answer: from.bool()?,
            },
        },
        19 => Message::Offer {
            part: file_part(from)?,
        },
        17 => Message::File {
            summary: summary(from)?,
        },
        18 => Message::File {
            summary: summary_with_rules(from)?,
        },
        _ => return Err(Malformed),
    })
}

fn file_part(from: &mut Reader<'_>) -> Result<FilePart, Malformed> {
    let (digest, count, index) = (from.u64()?, from.u16()?, from.u16()?);
    if index >= count || usize::from(count) > FILE_LIMIT / PART_LIMIT {
        return Err(Malformed);
    }
    Ok(FilePart {
        digest,
        count,
        index,
        bytes: from.bytes(PART_LIMIT)?.to_vec(),
    })
}

fn summary(from: &mut Reader<'_>) -> Result<FileSummary, Malformed> {
    Ok(FileSummary {
        expected_votes: from.u32()?,
        detection_ms: from.u64()?,
        nodes: from.list(NODE_LIMIT, |from| Ok((node(from)?, from.u32()?)))?,
        ties: Ties::Nobody,
        wait_for_all: false,
        has_fencing: true,
    })
}

fn summary_with_rules(from: &mut Reader<'_>) -> Result<FileSummary, Malformed> {
    let mut summary = summary(from)?;
    let (kind, nodes) = (from.u8()?, from.list(NODE_LIMIT, node)?);
    summary.ties = match (kind, nodes.is_empty()) {
        (0, true) => Ties::Nobody,
        (1, true) => Ties::Fencing,
        (2, true) => Ties::Breaker(Breaker::Lowest),
        (3, true) => Ties::Breaker(Breaker::Highest),
        (4, false) => Ties::Breaker(Breaker::FirstOf(nodes)),
        (5, true) => Ties::Witness(u128::from(from.u64()?) | u128::from(from.u64()?) << 64),
        _ => return Err(Malformed),
    };
    let flags @ 0..4 = from.u8()? else {
        return Err(Malformed);
    };
    (summary.wait_for_all, summary.has_fencing) = (flags & 1 != 0, flags & 2 == 0);
    // One without rules is another message.
    if summary.has_rules() {
        Ok(summary)
    } else {
        Err(Malformed)
    }
}

fn heartbeat(from: &mut Reader<'_>) -> Result<Heartbeat, Malformed> {
    let boot = BootId(from.array16()?);
    let (config, time) = (from.u64()?, from.u64()?);
    let echo = (Incarnation(from.u64()?), from.u64()?);
    let view = from.option(view)?;
    let flags = from.u8()?;
    Ok(Heartbeat {
        boot,
        config,
        time,
        echo,
        view,
        quorate: flags & 1 != 0,
        member: flags & 2 != 0,
        blocked: flags & 4 != 0,
        joining: flags & 8 != 0,
        stopped: flags & 16 != 0,
        founds: flags & 32 != 0,
        waives: flags & 64 != 0,
        round: from.number()?,
        heard: from.list(NODE_LIMIT, node)?,
        received: from.number()?,
        stable: from.number()?,
        unanswered_ms: from.u32()?,
        silent: from.u64()?,
        dead: from.u64()?,
        largest: from.u16()?,
        links: if flags & 128 != 0 {
            let (steady, any) = (LinkSet(from.u8()?), LinkSet(from.u8()?));
            Some(HeardOn { steady, any })
        } else {
            None
        },
        protocol: from.u16()?,
        lacks_module: from.bool()?,
        later: from.bytes(LATER_LIMIT)?.to_vec(),
        padding: padding(from)?,
    })
}

/// Zeroes and nothing else, so that a message has one form.
fn padding(from: &mut Reader<'_>) -> Result<u16, Malformed> {
    let count = from.u16()?;
    let zeroes = from.raw(usize::from(count))?;
    if zeroes.iter().fold(0, |bits, byte| bits | byte) != 0 {
        return Err(Malformed);
    }
    Ok(count)
}

fn node(from: &mut Reader<'_>) -> Result<NodeId, Malformed> {
    match from.u32()? {
        0 => Err(Malformed),
        id => Ok(NodeId(id)),
    }
}

fn ballot(from: &mut Reader<'_>) -> Result<Ballot, Malformed> {
    Ok(Ballot {
        round: from.number()?,
        proposer: NodeIdOrNone(from.u32()?),
    })
}

fn view(from: &mut Reader<'_>) -> Result<ViewId, Malformed> {
    Ok(ViewId {
        number: from.number()?,
        tag: from.u64()?,
    })
}

fn member(from: &mut Reader<'_>) -> Result<Member, Malformed> {
    Ok(Member {
        node: node(from)?,
        incarnation: Incarnation(from.u64()?),
        boot: BootId(from.array16()?),
    })
}

fn flagged(from: &mut Reader<'_>) -> Result<(Member, bool), Malformed> {
    Ok((member(from)?, from.bool()?))
}

fn departed(from: &mut Reader<'_>) -> Result<(Member, Fate), Malformed> {
    let who = member(from)?;
    let fate = match from.u8()? {
        0 => Fate::Failed,
        1 => Fate::Left,
        2 => Fate::Fenced(Fencing {
            by: node(from)?,
            at: from.u64()?,
            method: from.option(Reader::u32)?,
        }),
        _ => return Err(Malformed),
    };
    Ok((who, fate))
}

fn run(from: &mut Reader<'_>) -> Result<Message, Malformed> {
    let (view, sequence) = (view(from)?, from.number()?);
    let (sender, number) = (node(from)?, from.number()?);
    let chunks = from.list(PACKED_LIMIT, chunk)?;
    // An entry with a number over the limit could not be passed on when the view ends.
    if sequence.max(number) + chunks.len() as u64 > NUMBER_LIMIT + 1 {
        return Err(Malformed);
    }
    Ok(Message::Run {
        view,
        sequence,
        sender,
        number,
        chunks,
        stable: from.number()?,
    })
}

fn chunk(from: &mut Reader<'_>) -> Result<Chunk, Malformed> {
    Ok(Chunk {
        more: from.bool()?,
        bytes: from.bytes(CHUNK_LIMIT)?.into(),
    })
}

fn entry(from: &mut Reader<'_>) -> Result<Entry, Malformed> {
    Ok(Entry {
        sequence: from.number()?,
        sender: node(from)?,
        number: from.number()?,
        chunk: chunk(from)?,
    })
}

fn value(from: &mut Reader<'_>) -> Result<Value, Malformed> {
    let (id, base, flush) = (view(from)?, from.option(view)?, from.number()?);
    let (quorate, takes) = match from.u8()? {
        0 => (false, None),
        1 => (true, None),
        TAKES => (true, Some(from.u64()?)),
        _ => return Err(Malformed),
    };
    Ok(Value {
        id,
        base,
        flush,
        quorate,
        takes,
        members: from.list(NODE_LIMIT, flagged)?,
        departed: from.list(NODE_LIMIT, departed)?,
        groups: from.bytes(GROUPS_LIMIT)?.to_vec(),
    })
}
