// SPDX-License-Identifier: GPL-2.0-only
//! Scatter-gather in the group [`GROUP`]: one node asks, and every member answers.
//!
//! Questions and answers are opaque. The asking node answers itself without the group, so a round
//! has a result even without quorum. Releases that lack this protocol do not join the group.
//!
//! All groups share one total order. A node therefore has only one fragment in flight, which bounds
//! the traffic that can be ahead of a message for fencing or recovery.
//!
//! | Offset | Bytes | Field of a fragment, little-endian |
//! | --- | --- | --- |
//! | 0 | 1 | 1: question, 2: answer; other kinds are ignored |
//! | 1 | 1 | index of the fragment |
//! | 2 | 1 | number of fragments |
//! | 3 | 4 | the asking node |
//! | 7 | 8 | its round |
//! | 15 | | data |

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use crate::Instant;
use crate::NodeId;

/// The group of the daemons that answer questions.
pub const GROUP: &str = "dlm:waits";

/// Largest question or answer in bytes. A larger one is not sent.
pub const MESSAGE_LIMIT: usize = 32 * FRAGMENT;

/// How long a round usually waits for answers, and a fragment for its turn.
pub const ROUND_MS: u64 = 2500;

const FRAGMENT: usize = cmand_view::groups::WAITS_WINDOW;

/// Fragments that wait to be sent: 2 MiB. Further messages are dropped.
const QUEUE_LIMIT: usize = 256;

const QUESTION: u8 = 1;
const ANSWER: u8 = 2;

/// Identifies a question and its answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Round {
    /// The asking node.
    pub requester: NodeId,
    number: u64,
}

/// The result of a round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// The answers by node.
    pub received: BTreeMap<NodeId, Vec<u8>>,
    /// Nodes that were asked, and timed out or left.
    pub silent: BTreeSet<NodeId>,
}

/// An action for the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this to [`GROUP`].
    Send(Vec<u8>),
    /// Find the answer to this question, and pass it to [`Exchange::answer`].
    Question(Round, Vec<u8>),
    /// A round of this node has ended. Every round ends exactly once.
    Done(Round, Answers),
}

/// One node's side of the protocol.
#[derive(Debug)]
pub struct Exchange {
    node: NodeId,
    members: BTreeSet<NodeId>,
    next_round: u64,
    /// This node's rounds, with their deadlines.
    open: BTreeMap<Round, (Instant, Answers)>,
    /// Unsent fragments, with the time at which they become useless.
    queue: VecDeque<(Instant, Vec<u8>)>,
    in_flight: bool,
    /// By sender: the header of the last fragment, and the data so far.
    partial: BTreeMap<NodeId, (Header, Vec<u8>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Header {
    kind: u8,
    index: u8,
    count: u8,
    round: Round,
}

impl Header {
    fn encode(self, data: &[u8]) -> Vec<u8> {
        let Round { requester, number } = self.round;
        let start = [self.kind, self.index, self.count];
        [
            &start[..],
            &requester.0.to_le_bytes(),
            &number.to_le_bytes(),
            data,
        ]
        .concat()
    }

    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (&[kind, index, count], rest) = bytes.split_first_chunk()?;
        let (requester, rest) = rest.split_first_chunk()?;
        let (number, data) = rest.split_first_chunk()?;
        let round = Round {
            requester: NodeId(u32::from_le_bytes(*requester)),
            number: u64::from_le_bytes(*number),
        };
        let fits = data.len() <= FRAGMENT && usize::from(count) * FRAGMENT <= MESSAGE_LIMIT;
        (fits && index < count).then_some((
            Self {
                kind,
                index,
                count,
                round,
            },
            data,
        ))
    }
}

impl Exchange {
    /// Rounds are numbered from `first_round`. It must differ from the numbers that an earlier
    /// daemon on this node used, because their answers may still arrive.
    #[must_use]
    pub fn new(node: NodeId, first_round: u64) -> Self {
        Self {
            node,
            members: BTreeSet::new(),
            next_round: first_round,
            open: BTreeMap::new(),
            queue: VecDeque::new(),
            in_flight: false,
            partial: BTreeMap::new(),
        }
    }

    /// The members of the group; empty while this node is not one.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Starts a round that waits for this node, and for those of `nodes` that are in the group.
    /// Unless that is this node alone, every member gets the question.
    pub fn ask(
        &mut self,
        now: Instant,
        nodes: &BTreeSet<NodeId>,
        question: Vec<u8>,
        limit_ms: u64,
        fx: &mut Vec<Effect>,
    ) -> Round {
        let round = Round {
            requester: self.node,
            number: self.next_round,
        };
        self.next_round = self.next_round.wrapping_add(1);
        let mut answers = Answers {
            silent: nodes & &self.members,
            ..Answers::default()
        };
        answers.silent.insert(self.node);
        if answers.silent.len() > 1 {
            self.enqueue(now, QUESTION, round, &question);
        }
        self.open
            .insert(round, (Instant(now.0 + limit_ms), answers));
        fx.push(Effect::Question(round, question));
        self.advance(now, fx);
        round
    }

    /// Answers an [`Effect::Question`].
    pub fn answer(&mut self, now: Instant, round: Round, answer: Vec<u8>, fx: &mut Vec<Effect>) {
        if round.requester == self.node {
            self.record(round, self.node, answer);
        } else if self.members.contains(&round.requester) {
            self.enqueue(now, ANSWER, round, &answer);
        }
        self.advance(now, fx);
    }

    /// A view of the group. Pass no members when the connection to cmand is lost.
    pub fn handle_group(&mut self, now: Instant, members: &[NodeId], fx: &mut Vec<Effect>) {
        self.members = members.iter().copied().collect();
        if !self.members.contains(&self.node) {
            self.members.clear();
            self.queue.clear();
            self.in_flight = false;
        }
        self.partial.retain(|node, _| self.members.contains(node));
        self.advance(now, fx);
    }

    /// A message of the group. Malformed ones are ignored.
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        payload: &[u8],
        fx: &mut Vec<Effect>,
    ) {
        if from == self.node {
            self.in_flight = false;
        } else if let Some((header, data)) = self.reassemble(from, payload) {
            match header.kind {
                QUESTION => fx.push(Effect::Question(header.round, data)),
                _ => self.record(header.round, from, data),
            }
        }
        self.advance(now, fx);
    }

    /// cmand refused the last fragment. Everything unsent is dropped, and its rounds time out.
    pub fn handle_refused(&mut self) {
        self.in_flight = false;
        self.queue.clear();
    }

    /// When to call [`Self::handle_timeout`].
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.open.values().map(|(deadline, _)| *deadline).min()
    }

    /// Ends the rounds whose deadline has passed.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.advance(now, fx);
    }

    fn reassemble(&mut self, from: NodeId, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        let before = self.partial.remove(&from);
        let (header, data) = Header::decode(payload)?;
        match header.kind {
            QUESTION if header.round.requester == from => {}
            ANSWER if self.open.contains_key(&header.round) => {}
            _ => return None,
        }
        let mut whole = match header.index.checked_sub(1) {
            None => Vec::new(),
            Some(index) => {
                before
                    .filter(|(last, _)| *last == Header { index, ..header })?
                    .1
            }
        };
        whole.extend(data);
        if header.index + 1 == header.count {
            return Some((header, whole));
        }
        self.partial.insert(from, (header, whole));
        None
    }

    fn record(&mut self, round: Round, from: NodeId, answer: Vec<u8>) {
        if let Some((_, answers)) = self.open.get_mut(&round)
            && answers.silent.remove(&from)
        {
            answers.received.insert(from, answer);
        }
    }

    fn enqueue(&mut self, now: Instant, kind: u8, round: Round, data: &[u8]) {
        let count = data.len().div_ceil(FRAGMENT).max(1);
        if data.len() > MESSAGE_LIMIT || self.queue.len() + count > QUEUE_LIMIT {
            return;
        }
        let (count, mut chunks) = (count as u8, data.chunks(FRAGMENT));
        for index in 0..count {
            let header = Header {
                kind,
                index,
                count,
                round,
            };
            let fragment = header.encode(chunks.next().unwrap_or_default());
            self.queue.push_back((Instant(now.0 + ROUND_MS), fragment));
        }
    }

    fn advance(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.queue.retain(|(expiry, _)| now < *expiry);
        if !self.in_flight
            && let Some((_, fragment)) = self.queue.pop_front()
        {
            self.in_flight = true;
            fx.push(Effect::Send(fragment));
        }
        self.open.retain(|round, (deadline, answers)| {
            let can_answer = |node: &NodeId| *node == self.node || self.members.contains(node);
            let is_open = now < *deadline && answers.silent.iter().any(can_answer);
            if !is_open {
                fx.push(Effect::Done(*round, std::mem::take(answers)));
            }
            is_open
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
    const NOW: Instant = Instant(0);

    fn group() -> [Exchange; 3] {
        NODES.map(|node| {
            let mut exchange = Exchange::new(node, 0);
            exchange.handle_group(NOW, &NODES, &mut Vec::new());
            exchange
        })
    }

    /// Node 0 asks, and the running nodes echo the question. Returns the result, if there is one.
    fn echo(running: &mut [Exchange], question: &[u8]) -> Option<Answers> {
        let mut fx = vec![Vec::new(); running.len()];
        running[0].ask(NOW, &NODES.into(), question.to_vec(), ROUND_MS, &mut fx[0]);
        for at in (0..running.len()).cycle().take(1000) {
            let sends = fx[at].iter().filter(|one| matches!(one, Effect::Send(_)));
            assert!(sends.count() <= 1, "one fragment in flight");
            match fx[at].pop() {
                Some(Effect::Send(payload)) => {
                    for (node, fx) in running.iter_mut().zip(&mut fx) {
                        node.handle_message(NOW, NODES[at], &payload, fx);
                    }
                }
                Some(Effect::Question(round, data)) => {
                    running[at].answer(NOW, round, data, &mut fx[at])
                }
                Some(Effect::Done(_, answers)) => return Some(answers),
                None => {}
            }
        }
        None
    }

    #[test]
    fn interleaved_messages_arrive_whole_up_to_the_limit() {
        for length in [0, FRAGMENT, FRAGMENT + 1, MESSAGE_LIMIT] {
            let data: Vec<u8> = (0..251).cycle().take(length).collect();
            let answers = echo(&mut group(), &data).unwrap();
            assert!(answers.received == NODES.map(|node| (node, data.clone())).into());
        }
        assert_eq!(echo(&mut group(), &vec![0; MESSAGE_LIMIT + 1]), None);
    }

    #[test]
    fn a_silent_node_is_named_at_the_deadline_or_when_it_leaves() {
        for leaves in [false, true] {
            let (mut nodes, mut fx) = (group(), Vec::new());
            assert_eq!(echo(&mut nodes[..2], b"q"), None);
            let deadline = nodes[0].next_timeout().unwrap();
            match leaves {
                true => nodes[0].handle_group(NOW, &NODES[..2], &mut fx),
                false => nodes[0].handle_timeout(deadline, &mut fx),
            }
            let [Effect::Done(_, answers)] = &fx[..] else {
                panic!("{fx:?}")
            };
            assert_eq!(
                (answers.received.len(), &answers.silent),
                (2, &[NODES[2]].into())
            );
        }
    }

    #[test]
    fn a_message_with_a_missing_fragment_is_dropped() {
        let ([mut node, ..], mut fx) = (group(), Vec::new());
        for index in [0, 2, 1, 2, 0, 1, 2] {
            assert_eq!(fx, []);
            let fragment = [
                1,
                index,
                3,
                1,
                0,
                0,
                0,
                9,
                0,
                0,
                0,
                0,
                0,
                0,
                0,
                b'a' + index,
            ];
            node.handle_message(NOW, NODES[1], &fragment, &mut fx);
        }
        let round = Round {
            requester: NODES[1],
            number: 9,
        };
        assert_eq!(fx, [Effect::Question(round, b"abc".to_vec())]);
    }
}
