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

/// Bytes of an entry or a chunk without those that it carries.
const ENTRY: usize = 8 + 4 + 8 + CHUNK;
const CHUNK: usize = 1 + 4;

/// Bytes of the messages that carry them, without any.
const ORDER: usize = 1 + 16 + 2 + 8;
const SUBMIT: usize = 1 + 16 + 8 + 2 + 16;

/// The same messages in fewer, none of which is longer than `room` but for those that were before.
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
    packed.into_iter().map(|(message, _)| message).collect()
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
        ) if *view == of
            && entries.len() + more.len() <= PACKED_LIMIT
            && *length + size_of_entries(&more) <= room =>
        {
            *length += size_of_entries(&more);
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

fn size_of_entries(entries: &[Entry]) -> usize {
    let sizes = entries.iter().map(|entry| ENTRY + entry.chunk.bytes.len());
    sizes.sum()
}

fn size_of_chunks(chunks: &[Chunk]) -> usize {
    chunks.iter().map(|chunk| CHUNK + chunk.bytes.len()).sum()
}

/// Bytes of a message that others are added to; 0 for any other one.
fn length(message: &Message) -> usize {
    if let Message::Order { entries, .. } = message {
        ORDER + size_of_entries(entries)
    } else if let Message::Submit { chunks, .. } = message {
        SUBMIT + size_of_chunks(chunks)
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use crate::ViewId;

    const VIEW: ViewId = ViewId { number: 5, tag: 5 };

    fn chunk(length: usize) -> Chunk {
        Chunk {
            more: false,
            bytes: vec![7; length],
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
    fn entries_fill_packets_and_none_is_lost() {
        let packed = pack((1..=40).map(|n| order(n, n / 2)).collect(), 1344);
        let mut sequences = Vec::new();
        for message in &packed {
            assert_eq!(message.encode().len(), length(message));
            assert!(length(message) <= 1344);
            if let Message::Order { entries, .. } = message {
                sequences.extend(entries.iter().map(|entry| entry.sequence));
            }
        }
        assert_eq!(sequences, (1..=40).collect::<Vec<u64>>());
        assert_eq!(packed.len(), 3);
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
        assert_eq!(pack(vec![stable(3), order(9, 4)], 1344), [order(9, 4)]);
        assert_eq!(pack(vec![order(9, 4), stable(8)], 1344), [order(9, 8)]);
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
        assert_eq!(pack(tight.clone(), 150), tight);
    }
}
