// SPDX-License-Identifier: GPL-2.0-only
//! Messages about POSIX locks on their way to groups, in the order they were said. Pure.
//!
//! cmand refuses messages when too many of this node are not delivered yet, and one that is lost
//! leaves a file or a joiner waiting for ever. So no more than [`LIMIT`] is under way: what this
//! node has sent and not received back, as every member receives it. The rest waits here.

use std::collections::VecDeque;

use super::Message;

/// The most undelivered bytes.
pub(crate) const LIMIT: usize = cmand_client::groups::PLOCK_WINDOW;

/// A message that cmand has and that has not come back.
#[derive(Debug)]
struct Sent {
    /// Id of the request to cmand.
    id: u64,
    group: String,
    length: usize,
}

/// Messages about POSIX locks that wait until cmand takes them.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    waiting: VecDeque<Message>,
    sent: VecDeque<Sent>,
    /// The total size of the messages in `sent`.
    bytes: usize,
}

impl Outgoing {
    /// Puts messages behind the others.
    pub(super) fn push(&mut self, messages: Vec<Message>) {
        self.waiting.extend(messages);
    }

    /// The next message that may be sent; [`Outgoing::sent`] follows.
    pub(super) fn next(&mut self) -> Option<Message> {
        let (_, payload) = self.waiting.front()?;
        let fits = self.bytes + payload.len() <= LIMIT;
        fits.then(|| self.waiting.pop_front()).flatten()
    }

    /// cmand was given a message of this length with the request of this id.
    pub(super) fn sent(&mut self, id: u64, group: String, length: usize) {
        self.bytes += length;
        self.sent.push_back(Sent { id, group, length });
    }

    /// A message of this node came back from a group: the oldest, for they keep their order.
    pub(crate) fn returned(&mut self, group: &str) {
        self.end(|sent| sent.group == group);
    }

    /// cmand refused a request; if that was a message, it will not come back.
    pub(crate) fn refused(&mut self, id: u64) {
        self.end(|sent| sent.id == id);
    }

    fn end(&mut self, is_meant: impl FnMut(&Sent) -> bool) {
        let at = self.sent.iter().position(is_meant);
        if let Some(sent) = at.and_then(|at| self.sent.remove(at)) {
            self.bytes -= sent.length;
        }
    }

    /// This node is no member of a group any more, or a new one: nothing from before matters.
    pub(crate) fn forget(&mut self, group: &str) {
        self.waiting.retain(|(other, _)| other != group);
        self.sent.retain(|sent| sent.group != group);
        self.bytes = self.sent.iter().map(|sent| sent.length).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends what may be sent; returns the first bytes.
    fn send(outgoing: &mut Outgoing, id: &mut u64) -> Vec<u8> {
        let mut firsts = Vec::new();
        while let Some((group, payload)) = outgoing.next() {
            outgoing.sent(*id, group, payload.len());
            firsts.push(payload[0]);
            *id += 1;
        }
        firsts
    }

    fn message(group: &str, first: u8) -> Message {
        (group.to_owned(), vec![first; LIMIT / 2])
    }

    #[test]
    fn what_is_too_much_waits_in_order_until_something_came_back() {
        let (mut outgoing, mut id) = (Outgoing::default(), 0);
        outgoing.push((0..5).map(|first| message("a", first)).collect());
        assert_eq!(send(&mut outgoing, &mut id), [0, 1]);
        outgoing.returned("b");
        assert!(send(&mut outgoing, &mut id).is_empty());
        outgoing.returned("a");
        assert_eq!(send(&mut outgoing, &mut id), [2]);
        outgoing.refused(1);
        outgoing.refused(77);
        assert_eq!(send(&mut outgoing, &mut id), [3]);
    }

    #[test]
    fn a_group_that_is_left_keeps_nobody_waiting() {
        let (mut outgoing, mut id) = (Outgoing::default(), 0);
        let groups = ["a", "a", "a", "b"];
        let messages = (0..)
            .zip(groups)
            .map(|(first, group)| message(group, first));
        outgoing.push(messages.collect());
        assert_eq!(send(&mut outgoing, &mut id), [0, 1]);
        outgoing.forget("a");
        assert_eq!(send(&mut outgoing, &mut id), [3]);
    }
}
