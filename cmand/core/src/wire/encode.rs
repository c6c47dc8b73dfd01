// SPDX-License-Identifier: GPL-2.0-only
//! Messages to bytes; the layout is at the top of `wire.rs`.

use super::Ballot;
use super::Chunk;
use super::Entry;
use super::Fate;
use super::FileSummary;
use super::Heartbeat;
use super::LeaseReport;
use super::Message;
use super::TAKES;
use super::Value;
use super::Writer;
use crate::Breaker;
use crate::Member;
use crate::Ties;
use crate::ViewId;

impl Message {
    /// The bytes of the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(self.kind());
        match self {
            Self::Heartbeat(beat) => heartbeat(&mut out, beat),
            Self::Propose {
                ballot: attempt,
                base,
                members,
            } => {
                ballot(&mut out, attempt);
                out.option(base.as_ref(), view);
                out.list(members, member);
            }
            Self::Promise {
                ballot: attempt,
                base,
                received,
                floor,
                pending,
                open,
            } => {
                ballot(&mut out, attempt);
                out.option(base.as_ref(), view);
                out.u64(*received);
                out.u64(*floor);
                out.option(pending.as_ref(), |out, (accepted, content)| {
                    ballot(out, accepted);
                    value(out, content);
                });
                if let Some(open) = open {
                    out.u64(open.settled);
                    out.u64(open.since);
                    out.list(&open.nodes, |out, node| out.u32(node.0));
                }
            }
            Self::Reject {
                ballot: attempt,
                promised,
            } => {
                ballot(&mut out, attempt);
                ballot(&mut out, promised);
            }
            Self::Accept {
                ballot: attempt,
                value: content,
            } => {
                ballot(&mut out, attempt);
                value(&mut out, content);
            }
            Self::Accepted { ballot: attempt } => ballot(&mut out, attempt),
            Self::Commit { id } | Self::FetchView { id } => view(&mut out, id),
            Self::Submit {
                view: of,
                number,
                chunks,
                received,
                highest,
            } => {
                view(&mut out, of);
                out.u64(*number);
                out.list(chunks, chunk);
                out.u64(*received);
                out.u64(*highest);
            }
            Self::Order {
                view: of,
                entries,
                stable,
            } => {
                view(&mut out, of);
                out.list(entries, entry);
                out.u64(*stable);
            }
            Self::Run {
                view: of,
                sequence,
                sender,
                number,
                chunks,
                stable,
            } => {
                view(&mut out, of);
                out.u64(*sequence);
                out.u32(sender.0);
                out.u64(*number);
                out.list(chunks, chunk);
                out.u64(*stable);
            }
            Self::Ack {
                view: of,
                received: a,
                highest: b,
            }
            | Self::Fetch {
                view: of,
                first: a,
                last: b,
            } => {
                view(&mut out, of);
                out.u64(*a);
                out.u64(*b);
            }
            Self::Stable { view: of, stable } => {
                view(&mut out, of);
                out.u64(*stable);
            }
            Self::Fill {
                view: of,
                entry: content,
            } => {
                view(&mut out, of);
                entry(&mut out, content);
            }
            Self::Install { value: content } => value(&mut out, content),
            Self::Refuse { incarnation, text } => {
                out.u64(incarnation.0);
                out.bytes(text.as_bytes());
            }
            Self::Lease {
                view: id,
                node,
                report,
            } => {
                view(&mut out, id);
                out.u32(node.0);
                out.option(report.as_ref(), LeaseReport::encode);
            }
            Self::Expelled { boot, echo } => {
                out.raw(&boot.0);
                out.u64(echo.0.0);
                out.u64(echo.1);
            }
            Self::Window { view: id, notice } => {
                view(&mut out, id);
                out.u64(notice.serial.0);
                out.u32(notice.serial.1.0);
                out.list(&notice.nodes, |out, node| out.u32(node.0));
                out.u32(notice.left_ms);
                out.bool(notice.wants_answer);
            }
            Self::Marks(marks) => super::lease::encode_marks(&mut out, marks),
            Self::Offer { part } => {
                out.u64(part.digest);
                out.u16(part.count);
                out.u16(part.index);
                out.bytes(&part.bytes);
            }
            Self::File { summary } => {
                out.u32(summary.expected_votes);
                out.u64(summary.detection_ms);
                out.list(&summary.nodes, |out, (node, votes)| {
                    out.u32(node.0);
                    out.u32(*votes);
                });
                if summary.has_rules() {
                    rules(&mut out, summary);
                }
            }
        }
        out.0
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Heartbeat(_) => 1,
            Self::Propose { .. } => 2,
            Self::Promise { open: None, .. } => 3,
            Self::Promise { .. } => 35,
            Self::Reject { .. } => 4,
            Self::Accept { .. } => 5,
            Self::Accepted { .. } => 6,
            Self::Commit { .. } => 7,
            Self::Submit { .. } => 8,
            Self::Order { .. } => 9,
            Self::Ack { .. } => 10,
            Self::Stable { .. } => 11,
            Self::Fetch { .. } => 12,
            Self::Fill { .. } => 13,
            Self::FetchView { .. } => 14,
            Self::Install { .. } => 15,
            Self::Refuse { .. } => 16,
            Self::File { summary } if summary.has_rules() => 18,
            Self::File { .. } => 17,
            Self::Offer { .. } => 19,
            Self::Run { .. } => 20,
            Self::Lease { report, .. } if report.is_some_and(|it| it.marks.is_some()) => 31,
            Self::Lease { .. } => 30,
            Self::Marks(_) => 32,
            Self::Expelled { .. } => 33,
            Self::Window { .. } => 34,
        }
    }
}

fn heartbeat(out: &mut Writer, beat: &Heartbeat) {
    out.raw(&beat.boot.0);
    out.u64(beat.config);
    out.u64(beat.time);
    out.u64(beat.echo.0.0);
    out.u64(beat.echo.1);
    out.option(beat.view.as_ref(), view);
    let flags = [
        beat.quorate,
        beat.member,
        beat.blocked,
        beat.joining,
        beat.stopped,
        beat.founds,
        beat.waives,
        beat.links.is_some(),
    ];
    let flags = flags.iter().enumerate();
    out.u8(flags.fold(0, |bits, (bit, set)| bits | u8::from(*set) << bit));
    out.u64(beat.round);
    out.list(&beat.heard, |out, node| out.u32(node.0));
    out.u64(beat.received);
    out.u64(beat.stable);
    out.u32(beat.unanswered_ms);
    out.u64(beat.silent);
    out.u64(beat.dead);
    out.u16(beat.largest);
    if let Some(links) = beat.links {
        out.u8(links.steady.0);
        out.u8(links.any.0);
    }
    out.u16(beat.protocol);
    out.bool(beat.lacks_module);
    out.bytes(&beat.later);
    out.u16(beat.padding);
    out.zeroes(beat.padding);
}

fn ballot(out: &mut Writer, ballot: &Ballot) {
    out.u64(ballot.round);
    out.u32(ballot.proposer.0);
}

fn view(out: &mut Writer, id: &ViewId) {
    out.u64(id.number);
    out.u64(id.tag);
}

fn member(out: &mut Writer, member: &Member) {
    out.u32(member.node.0);
    out.u64(member.incarnation.0);
    out.raw(&member.boot.0);
}

fn flagged(out: &mut Writer, (who, flag): &(Member, bool)) {
    member(out, who);
    out.bool(*flag);
}

fn departed(out: &mut Writer, (who, fate): &(Member, Fate)) {
    member(out, who);
    match fate {
        Fate::Failed => out.u8(0),
        Fate::Left => out.u8(1),
        Fate::Fenced(fencing) => {
            out.u8(2);
            out.u32(fencing.by.0);
            out.u64(fencing.at);
            out.option(fencing.method.as_ref(), |out, method| out.u32(*method));
        }
    }
}

fn rules(out: &mut Writer, summary: &FileSummary) {
    let (kind, nodes) = match &summary.ties {
        Ties::Nobody => (0, &[][..]),
        Ties::Fencing => (1, &[][..]),
        Ties::Breaker(Breaker::Lowest) => (2, &[][..]),
        Ties::Breaker(Breaker::Highest) => (3, &[][..]),
        Ties::Breaker(Breaker::FirstOf(nodes)) => (4, nodes.as_slice()),
        Ties::Witness(_) => (5, &[][..]),
    };
    out.u8(kind);
    out.list(nodes, |out, node| out.u32(node.0));
    if let Ties::Witness(id) = summary.ties {
        out.raw(&id.to_le_bytes());
    }
    // Bit 0 is `wait_for_all`, and bit 1 means that fencing is disabled.
    out.u8(u8::from(summary.wait_for_all) | u8::from(!summary.has_fencing) << 1);
}

fn chunk(out: &mut Writer, chunk: &Chunk) {
    out.bool(chunk.more);
    out.bytes(&chunk.bytes);
}

fn entry(out: &mut Writer, entry: &Entry) {
    out.u64(entry.sequence);
    out.u32(entry.sender.0);
    out.u64(entry.number);
    chunk(out, &entry.chunk);
}

fn value(out: &mut Writer, value: &Value) {
    view(out, &value.id);
    out.option(value.base.as_ref(), view);
    out.u64(value.flush);
    match value.takes {
        None => out.bool(value.quorate),
        Some(digest) => {
            out.u8(TAKES);
            out.u64(digest);
        }
    }
    out.list(&value.members, flagged);
    out.list(&value.departed, departed);
    out.bytes(&value.groups);
}
