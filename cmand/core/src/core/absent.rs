// SPDX-License-Identifier: GPL-2.0-only
//! Vote counting while nodes are absent: decides when a recount is due.
//!
//! ```text
//!               it left or was fenced, and the window is over,
//!               or it leaves and an operator said so
//!   counted ------------------------------------------------------> absent
//!      ^                                                               |
//!      +---------------------------------------------------------------+
//!                     it is in a view, and stays there
//! ```
//! One member asks its daemon for a file that says so ([`Effect::Count`]), for one node at a time;
//! all members agree to it like to every file with other votes, and a view brings it (`recount`).
//! So nothing here is about safety: `quorum` says which changes there can be, and why a node that
//! was away founds nothing with the count that it knows.

use super::Core;
use super::Standing;
use super::log;
use crate::Config;
use crate::Effect;
use crate::Instant;
use crate::Level;
use crate::Member;
use crate::NodeId;
use crate::Sink;
use crate::View;

/// A recount that the members refused is requested again after this time. Each member logs its
/// reason.
const AGAIN_MS: u64 = 30_000;

/// The members of the view, and the time at which they last changed.
#[derive(Debug, Default)]
pub(super) struct Attendance {
    members: Vec<Member>,
    members_since: Instant,
    view_since: Instant,
    /// When another count was asked for in this view.
    asked_at: Option<Instant>,
}

impl Config {
    /// This configuration with the votes of a node counted, or not. The tie rule does not affect
    /// whether members can switch to the result.
    fn counting(&self, node: NodeId, counts: bool) -> Self {
        let mut new = self.without_ties();
        let Some(config) = new.nodes.get_mut(&node) else {
            return new;
        };
        if counts {
            config.votes = new.absent.votes.remove(&node).unwrap_or(config.votes);
            new.expected_votes += config.votes;
        } else {
            let votes = std::mem::take(&mut config.votes);
            new.absent.votes.insert(node, votes);
            new.expected_votes -= votes;
        }
        new
    }
}

impl Core {
    /// A view takes effect.
    pub(super) fn note_attendance(&mut self, now: Instant, view: &View) {
        let known = &mut self.attendance;
        if known.members != view.members {
            known.members.clone_from(&view.members);
            known.members_since = now;
        }
        known.view_since = now;
        known.asked_at = None;
    }

    /// Asks for another count when one is due.
    pub(super) fn look_after_absent(&mut self, now: Instant, fx: &mut dyn Sink) {
        let Some((node, counts)) = self.due_count(now) else {
            return;
        };
        self.attendance.asked_at = Some(now);
        let text = if counts {
            format!("node has rejoined; proposing to count its votes again: node={node}")
        } else {
            format!("node is absent; proposing to stop counting its votes: node={node}")
        };
        log(fx, Level::Info, text);
        fx.push(Effect::Count { node, counts });
    }

    /// The next node whose votes are to be counted again, or no longer. Nodes that have returned
    /// come first.
    fn due_count(&self, now: Instant) -> Option<(NodeId, bool)> {
        let Attendance {
            members_since,
            view_since,
            asked_at,
            ..
        } = self.attendance;
        // One whose vote was given up before it leaves has left by then.
        let is_steady = now.since(view_since) >= self.config.detection_ms * 2;
        let was_asked = asked_at.is_some_and(|at| now.since(at) < AGAIN_MS);
        let is_changing = self.expects_recount() || self.is_recounting();
        if !is_steady || was_asked || is_changing || !self.is_first_to_stay() {
            return None;
        }
        if !self.is_quorate(now) {
            return None;
        }
        let view = &self.view.as_ref()?.value;
        let is_there = |node: &NodeId| view.member(*node).is_some();
        let back = self
            .config
            .absent
            .votes
            .keys()
            .filter(|node| is_there(node));
        let back = back.map(|node| (*node, true));
        let window_ms = self.config.absent.window_ms;
        let is_over = window_ms.is_some_and(|window| now.since(members_since) >= window);
        let may_lower = is_over && self.are_all_fenced();
        let lost = self.config.voters().filter(|node| !is_there(node));
        let lost = lost.filter(|_| may_lower).map(|node| (node, false));
        // The one that fits: of an odd count one vote can go or come, of an even one two.
        back.chain(lost).find(|(node, counts)| {
            let new = self.config.counting(*node, *counts);
            self.may_recount(&new).is_ok()
        })
    }

    /// Why votes of members that were away stay out of the count, if they do: the members have no
    /// majority, for one of two voters is gone and the other one went on alone.
    pub(super) fn uncounted(&self) -> Option<String> {
        let view = &self.view.as_ref()?.value;
        let members = || view.members.iter().map(|(member, _)| member.node);
        let absent = &self.config.absent.votes;
        let back: Vec<&str> = members()
            .filter(|node| absent.contains_key(node))
            .map(|node| self.config.name(node))
            .collect();
        if back.is_empty() || !view.quorate || self.config.is_majority(members()) {
            return None;
        }
        let names = |nodes: Vec<NodeId>| -> String {
            let names: Vec<&str> = nodes.iter().map(|node| self.config.name(*node)).collect();
            names.join(", ")
        };
        let is_there = |node: &NodeId| view.member(*node).is_some();
        let (here, gone): (Vec<NodeId>, Vec<NodeId>) = self.config.voters().partition(is_there);
        let (here, gone, back) = (names(here), names(gone), back.join(", "));
        Some(format!(
            "the cluster loses quorum if {here} fails: the votes of {back} do not count until \
             {gone} rejoins. Start {gone}, or a replacement with the same id and name"
        ))
    }

    /// Whether this node is the one of the members that asks for all.
    fn is_first_to_stay(&self) -> bool {
        let Some(installed) = &self.view else {
            return false;
        };
        let members = installed
            .value
            .members
            .iter()
            .map(|(member, _)| member.node);
        let first = members
            .filter(|node| !installed.leaving.contains(node))
            .min();
        self.standing == Standing::Member && first == Some(self.config.node)
    }
}
