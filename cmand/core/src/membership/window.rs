// SPDX-License-Identifier: GPL-2.0-only
//! A maintenance window, in which this node postpones the eviction of some members.
//!
//! The window only delays proposals, petitions and the announcement of a tie. Every run with it is
//! a legal run with a slow proposer, so nodes need not agree on it. They exchange it outside the
//! total order, which stalls while a member is silent. The highest serial number wins, each node
//! counts the time on its own clock, and a change of members ends the window.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::env::Output;
use crate::event::NodeList;
use crate::wire::WindowNotice;

/// The longest window. A covered node that has really failed blocks its locks for this long.
pub const WINDOW_MS_MAX: u32 = 15 * 60 * 1000;

/// An open maintenance window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowStatus {
    /// The members that it covers.
    pub nodes: Vec<NodeId>,
    /// The time until it ends.
    pub left_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The number of the last change, and the node that made it; `None` before the first.
    serial: Option<(u64, NodeId)>,
    /// The members that the current or the last window covers.
    nodes: Vec<NodeId>,
    is_open: bool,
    /// When it ends, or has ended.
    until: Instant,
    /// When the windows before that one ended for their members.
    ended: BTreeMap<NodeId, Instant>,
    /// The peers that are known to have this serial number.
    informed: BTreeSet<NodeId>,
    /// When the tie began that the window has kept from being announced.
    tie_since: Option<Instant>,
}

impl Window {
    /// Opens or replaces the window for an operator. No nodes, or no time, close it.
    pub(super) fn set(
        &mut self,
        (now, me): (Instant, NodeId),
        nodes: Vec<NodeId>,
        left_ms: u32,
        out: &mut Output,
    ) {
        let number = self.serial.map_or(0, |(number, _)| number) + 1;
        self.adopt(now, (number, me), nodes, left_ms, out);
    }

    fn adopt(
        &mut self,
        now: Instant,
        serial: (u64, NodeId),
        nodes: Vec<NodeId>,
        left_ms: u32,
        out: &mut Output,
    ) {
        let left_ms = u64::from(left_ms.min(WINDOW_MS_MAX));
        self.serial = Some(serial);
        self.informed.clear();
        if nodes.is_empty() || left_ms == 0 {
            self.until = self.until.min(now);
            return self.close(out);
        }
        let end = self.until.min(now);
        self.ended.extend(self.nodes.iter().map(|it| (*it, end)));
        (self.nodes, self.is_open, self.until) = (nodes.clone(), true, now.after(left_ms));
        let (nodes, left_s) = (NodeList(nodes), left_ms.div_ceil(1000));
        out.report(Event::WindowOpened { nodes, left_s });
    }

    pub(super) fn close(&mut self, out: &mut Output) {
        if std::mem::take(&mut self.is_open) {
            out.report(Event::WindowClosed);
        }
    }

    pub(super) fn expire(&mut self, now: Instant, out: &mut Output) {
        if self.until <= now {
            self.close(out);
        }
    }

    /// Handles a member's notice, and returns whether the member needs an answer.
    pub(super) fn handle_notice(
        &mut self,
        now: Instant,
        from: NodeId,
        notice: WindowNotice,
        out: &mut Output,
    ) -> bool {
        if Some(notice.serial) > self.serial {
            self.adopt(now, notice.serial, notice.nodes, notice.left_ms, out);
        }
        if Some(notice.serial) == self.serial {
            self.informed.insert(from);
        }
        notice.wants_answer
    }

    /// Whether a peer may lack the last change.
    pub(super) fn must_inform(&self, node: NodeId) -> bool {
        self.serial.is_some() && !self.informed.contains(&node)
    }

    pub(super) fn notice(&self, now: Instant, wants_answer: bool) -> Option<WindowNotice> {
        Some(WindowNotice {
            serial: self.serial?,
            nodes: self.nodes.clone(),
            left_ms: u32::try_from(self.until.since(now)).unwrap_or(0),
            wants_answer,
        })
    }

    pub(crate) fn status(&self, now: Instant) -> Option<WindowStatus> {
        (now < self.until).then(|| WindowStatus {
            nodes: self.nodes.clone(),
            left_ms: self.until.since(now),
        })
    }

    /// Whether a member is covered. A window counts until `grace_ms` after its end, even if
    /// another has begun.
    pub(super) fn covers(&self, now: Instant, grace_ms: u64, node: NodeId) -> bool {
        let current = self.nodes.contains(&node).then_some(&self.until);
        let until = current.or_else(|| self.ended.get(&node));
        until.is_some_and(|until| now < until.after(grace_ms))
    }

    /// Records the state of a tie. Returns for how long its announcement has been postponed.
    /// `overdue_ms` is by how much a node that was paused has noticed the tie too late.
    pub(super) fn note_tie(
        &mut self,
        now: Instant,
        overdue_ms: Option<u64>,
        is_postponed: bool,
    ) -> u64 {
        match overdue_ms {
            None => self.tie_since = None,
            Some(ms) if is_postponed => {
                self.tie_since
                    .get_or_insert(Instant(now.0.saturating_sub(ms)));
            }
            Some(_) => {}
        }
        self.tie_since.map_or(0, |since| now.since(since))
    }
}
