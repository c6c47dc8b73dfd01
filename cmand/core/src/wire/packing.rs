// SPDX-License-Identifier: GPL-2.0-only
//! Puts messages of groups to one node together, so that a packet carries many.
//!
//! Messages between members are small and come in bursts, and a packet costs much more than the
//! bytes in it. Acknowledgements ride along with messages that go the same way. For values that
//! only grow, such as the places that everybody has, the last message is enough. Pure.

use super::Chunk;
use super::Entry;
use super::Message;
use super::PACKED_LIMIT;
use crate::NodeId;

/// Bytes of an entry or a chunk without those that it carries.
const ENTRY: usize = 8 + 4 + 8 + CHUNK;
const CHUNK: usize = 1 + 4;

/// Bytes of the messages that carry them, without any.
const ORDER: usize = 1 + 16 + 2 + 8;
const RUN: usize = ORDER + ENTRY - CHUNK;
const SUBMIT: usize = 1 + 16 + 8 + 2 + 16;

/// The same in as few messages as fit `room`. Only a single chunk that is longer
/// makes a longer one.
pub(crate) fn pack(messages: Vec<Message>, room: usize) -> Vec<Message> {
    let mut packed: Vec<(Message, usize)> = Vec::new();
    for message in messages {
        let left = match packed.last_mut() {
            Some((last, length)) => join(last, length, message, room),
            None => Some(message),
        };
        if let Some(message) = left {
            let length = length(&message);
            packed.push((message, length));
        }
    }
    let mut parts = Vec::with_capacity(packed.len());
    for (message, _) in packed {
        cut(message, room, &mut parts);
    }
    parts
}

/// Adds a message to `parts`; entries go in as many messages as they take packets.
fn cut(message: Message, room: usize, parts: &mut Vec<Message>) {
    let Message::Order {
        view,
        entries,
        stable,
    } = message
    else {
        return parts.push(message);
    };
    let mut rest = entries.into_iter();
    while let [first, ..] = rest.as_slice() {
        let (sequence, sender, number) = (first.sequence, first.sender, first.number);
        let in_run = rest.as_slice().iter().zip(0..).take_while(|(entry, at)| {
            (entry.sequence, entry.sender, entry.number) == (sequence + at, sender, number + at)
        });
        let of_run = fitting(in_run.map(|(entry, _)| entry), RUN, CHUNK, room);
        let of_order = fitting(rest.as_slice().iter(), ORDER, ENTRY, room).max(1);
        parts.push(if of_run >= of_order {
            let entries = rest.by_ref().take(of_run);
            Message::Run {
                view,
                sequence,
                sender,
                number,
                chunks: entries.map(|entry| entry.chunk).collect(),
                stable,
            }
        } else {
            Message::Order {
                view,
                entries: rest.by_ref().take(of_order).collect(),
                stable,
            }
        });
    }
}

/// How many entries fit a message of `length` bytes that takes `each` more for each of them.
fn fitting<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    mut length: usize,
    each: usize,
    room: usize,
) -> usize {
    let fitting = entries.take_while(|entry| {
        length += each + entry.chunk.bytes.len();
        length <= room
    });
    fitting.take(PACKED_LIMIT).count()
}

/// The entries that a [`Message::Run`] with these fields stands for.
pub(crate) fn entries_of_run(
    sequence: u64,
    sender: NodeId,
    number: u64,
    chunks: Vec<Chunk>,
) -> Vec<Entry> {
    let entry = |(chunk, at)| Entry {
        sequence: sequence + at,
        sender,
        number: number + at,
        chunk,
    };
    chunks.into_iter().zip(0_u64..).map(entry).collect()
}

/// Adds a message to one of `length` bytes that goes before it; gives it back where it cannot.
fn join(last: &mut Message, length: &mut usize, next: Message, room: usize) -> Option<Message> {
    match (last, next) {
        (
            Message::Order {
                view,
                entries,
                stable,
            },
            Message::Order {
                view: of,
                entries: mut more,
                stable: newer,
            },
        ) if *view == of => {
            entries.append(&mut more);
            *stable = newer.max(*stable);
            None
        }
        (
            Message::Order { view, stable, .. } | Message::Stable { view, stable },
            Message::Stable {
                view: of,
                stable: newer,
            },
        ) if *view == of => {
            *stable = newer.max(*stable);
            None
        }
        (
            Message::Submit {
                view,
                number,
                chunks,
                received,
                highest,
            },
            Message::Submit {
                view: of,
                number: next,
                chunks: mut more,
                received: newer,
                highest: higher,
            },
        ) if *view == of
            && *number + chunks.len() as u64 == next
            && chunks.len() + more.len() <= PACKED_LIMIT
            && *length + size_of_chunks(&more) <= room =>
        {
            *length += size_of_chunks(&more);
            chunks.append(&mut more);
            (*received, *highest) = (newer.max(*received), higher.max(*highest));
            None
        }
        (
            Message::Submit {
                view,
                received,
                highest,
                ..
            }
            | Message::Ack {
                view,
                received,
                highest,
            },
            Message::Ack {
                view: of,
                received: newer,
                highest: higher,
            },
        ) if *view == of => {
            (*received, *highest) = (newer.max(*received), higher.max(*highest));
            None
        }
        // The new message contains everything that the replaced message says.
        (last, next) if replaces(last, &next) => {
            *length = self::length(&next);
            *last = next;
            None
        }
        (_, next) => Some(next),
    }
}

/// Whether a message says all that the one before it does.
fn replaces(last: &Message, next: &Message) -> bool {
    match (last, next) {
        (
            Message::Stable { view, stable },
            Message::Order {
                view: of,
                stable: newer,
                ..
            },
        ) => view == of && stable <= newer,
        (
            Message::Ack {
                view,
                received,
                highest,
            },
            Message::Submit {
                view: of,
                received: newer,
                highest: higher,
                ..
            },
        ) => view == of && received <= newer && highest <= higher,
        _ => false,
    }
}

fn size_of_chunks(chunks: &[Chunk]) -> usize {
    chunks.iter().map(|chunk| CHUNK + chunk.bytes.len()).sum()
}

/// Bytes of a message that submits chunks; 0 for any other one.
fn length(message: &Message) -> usize {
    if let Message::Submit { chunks, .. } = message {
        SUBMIT + size_of_chunks(chunks)
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ViewId;

    const VIEW: ViewId = ViewId { number: 5, tag: 5 };

    fn chunk(length: usize) -> Chunk {
        Chunk {
            more: false,
            bytes: vec![7; length].into(),
        }
    }

    fn order(sequence: u64, stable: u64) -> Message {
        let entry = Entry {
            sequence,
            sender: NodeId(3),
            number: sequence,
            chunk: chunk(64),
        };
        Message::Order {
            view: VIEW,
            entries: vec![entry],
            stable,
        }
    }

    fn submit(number: u64, received: u64) -> Message {
        Message::Submit {
            view: VIEW,
            number,
            chunks: vec![chunk(64)],
            received,
            highest: received,
        }
    }

    fn ack(received: u64) -> Message {
        Message::Ack {
            view: VIEW,
            received,
            highest: received + 1,
        }
    }

    fn stable(stable: u64) -> Message {
        Message::Stable { view: VIEW, stable }
    }

    #[test]
    fn successive_entries_of_one_sender_go_as_runs_where_that_takes_fewer_packets() {
        let entries = |message: &Message| {
            if let Message::Order { entries, .. } = message {
                return entries.clone();
            }
            let Message::Run {
                sequence,
                sender,
                number,
                chunks,
                ..
            } = message.clone()
            else {
                panic!("{message:?}");
            };
            entries_of_run(sequence, sender, number, chunks)
        };
        let of_one: Vec<Message> = (1..=36).map(|n| order(n, 0)).collect();
        let with_gaps = (1..=36).map(|n| order(n + n / 3, 0)).collect();
        for (messages, lengths) in [
            (of_one, vec![RUN + 18 * (CHUNK + 64); 2]),
            (
                with_gaps,
                [14, 14, 8].map(|n| ORDER + n * (ENTRY + 64)).to_vec(),
            ),
        ] {
            let packed = pack(messages.clone(), 1344);
            let encoded = packed.iter().map(|message| message.encode().len());
            assert_eq!(encoded.collect::<Vec<usize>>(), lengths);
            let sent = messages.iter().flat_map(entries);
            assert!(packed.iter().flat_map(entries).eq(sent));
        }
    }

    #[test]
    fn submits_join_only_where_their_numbers_follow() {
        let packed = pack([1, 2, 3, 5].map(|n| submit(n, n)).to_vec(), 1344);
        let [
            first @ Message::Submit {
                number: 1,
                chunks,
                received: 3,
                ..
            },
            Message::Submit { number: 5, .. },
        ] = &packed[..]
        else {
            panic!("{packed:?}");
        };
        assert_eq!(chunks.len(), 3);
        assert_eq!(first.encode().len(), length(first));
    }

    #[test]
    fn what_only_grows_rides_along_and_is_said_once() {
        assert_eq!(pack(vec![ack(3), ack(5), ack(4)], 1344), [ack(5)]);
        assert_eq!(pack(vec![stable(3), stable(7)], 1344), [stable(7)]);
        let alone = |message| pack(vec![message], 1344);
        assert_eq!(pack(vec![stable(3), order(9, 4)], 1344), alone(order(9, 4)));
        assert_eq!(pack(vec![order(9, 4), stable(8)], 1344), alone(order(9, 8)));
        assert_eq!(pack(vec![ack(3), submit(1, 4)], 1344), [submit(1, 4)]);
        let with_ack = pack(vec![submit(1, 4), ack(7)], 1344);
        let [
            Message::Submit {
                received: 7,
                highest: 8,
                ..
            },
        ] = &with_ack[..]
        else {
            panic!("{with_ack:?}");
        };
    }

    #[test]
    fn views_are_kept_apart_and_large_messages_alone() {
        let other = ViewId { number: 6, tag: 6 };
        let later = Message::Stable {
            view: other,
            stable: 1,
        };
        let both = vec![stable(3), later];
        assert_eq!(pack(both.clone(), 1344), both);
        let tight = vec![order(1, 0), order(2, 0)];
        assert_eq!(pack(tight, 150).len(), 2);
    }
}
