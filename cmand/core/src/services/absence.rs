// SPDX-License-Identifier: GPL-2.0-only
//! Decides when to stop counting the votes of an absent node, and when to count them again.
//!
//! A node becomes absent after it has left or was fenced and the configured window has passed, or
//! when an operator removes its votes as it leaves. It counts again once it is a stable member.
//!
//! The lowest member requests the change from its daemon ([`Effect::Count`]), one node at a time.
//! It then runs like any other change of votes, so safety does not depend on this module.

use super::reconfig::check_recount;
use super::victims::Victims;
use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::Ties;
use crate::View;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::env::Output;
use crate::event::Warning;
use crate::membership::Standing;
use crate::membership::State;

/// A rejected change is requested again after this time. Each member logs its reason.
const RETRY_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(crate) struct Absence {
    members: Vec<Member>,
    members_since: Instant,
    view_since: Instant,
    /// When a change was last requested in this view.
    requested_at: Option<Instant>,
}

impl Absence {
    pub(crate) fn note_view(&mut self, now: Instant, view: &View) {
        if self.members != view.members {
            (self.members, self.members_since) = (view.members.clone(), now);
        }
        (self.view_since, self.requested_at) = (now, None);
    }

    /// Requests a change if one is due.
    pub(crate) fn poll(
        &mut self,
        peers: Peers,
        state: &State,
        victims: &Victims,
        out: &mut Output,
    ) {
        if self.may_request(peers, state)
            && let Some((node, counts)) = self.next_change(peers, state, victims)
        {
            self.requested_at = Some(peers.now);
            out.report(if counts {
                Event::RestoringVotes { node }
            } else {
                Event::SuspendingVotes { node }
            });
            out.push(Effect::Count { node, counts });
        }
    }

    fn may_request(&self, peers @ Peers { now, config, .. }: Peers, state: &State) -> bool {
        let nodes = state.members().map(|member| member.node);
        // A node whose votes were removed for its leave has left by then.
        now.since(self.view_since) >= config.detection_ms * 2
            && self.requested_at.is_none_or(|at| now.since(at) >= RETRY_MS)
            && !state.has_recount()
            && state.standing() == Standing::Member
            && nodes.filter(|node| !state.leaving().contains(node)).min() == Some(config.node)
            && state.is_quorate(peers)
    }

    /// The first node whose votes can safely be restored or, failing that, removed.
    fn next_change(
        &self,
        Peers { now, config, .. }: Peers,
        state: &State,
        victims: &Victims,
    ) -> Option<(NodeId, bool)> {
        let is_member = |node: &NodeId| state.member(*node).is_some();
        let is_over = |window_ms| now.since(self.members_since) >= window_ms;
        let may_remove = config.absent.window_ms.is_some_and(is_over) && victims.are_all_fenced();
        let returned = config.absent.votes.keys().copied().filter(is_member);
        let is_lost = |node: &NodeId| may_remove && !is_member(node);
        let mut candidates = returned.chain(config.rule().voters().filter(is_lost));
        let node = candidates.find(|node| {
            let votes = config.absent.votes.get(node).copied().unwrap_or(0);
            let mut rule = config.rule().clone();
            // The change must be safe whichever tie rule the daemon derives for the result.
            rule.ties = Ties::Nobody;
            rule.expected_votes += votes;
            rule.expected_votes -= rule.nodes.insert(*node, votes).unwrap_or(0);
            check_recount(config, state, victims, &rule).is_ok()
        })?;
        Some((node, is_member(&node)))
    }

    /// Warns if votes cannot be restored, because one of the last two voters continued alone.
    pub(crate) fn warning(config: &ActiveConfig, state: &State) -> Option<Warning> {
        let (view, rule) = (state.value()?, config.rule());
        let is_absent = |node: &NodeId| config.absent.votes.contains_key(node);
        let returned = config.names(view.nodes().filter(is_absent));
        let is_stuck = !returned.is_empty() && view.quorate && !rule.is_majority(view.nodes());
        is_stuck.then(|| Warning::VotesUncounted {
            voters: config.names(view.nodes().filter(|node| rule.is_voter(*node))),
            returned,
            missing: config.names(rule.voters().filter(|node| view.member(*node).is_none())),
        })
    }
}
