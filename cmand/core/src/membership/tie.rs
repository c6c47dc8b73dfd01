// SPDX-License-Identifier: GPL-2.0-only
//! A tie between two voters that cannot reach each other. Each notifies its fenced, and the winner
//! of the fence race continues alone.
//!
//! ```text
//!            peer unreachable               fenced                view decided
//!   (none) -------------------> announced ---------> confirmed ---------------> (none)
//!     ^                            |  ^                  |
//!     +----- peer reachable -------+  +-- a new proof ---+
//! ```
//! *Confirmed* means that a power agent succeeded or an operator acknowledged, and that a liveness
//! probe then found the peer silent. A heartbeat of that boot with an echo later than the
//! confirmation refutes it. Before the ballot, that voids the confirmation. After the ballot, this
//! node is inquorate until the peer is fenced again or rejoins. Members without votes take no part.
//!
//! The view records how the peer was fenced, which informs fenced on every member.

use crate::Effect;
use crate::Event;
use crate::Fencing;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::Tie;
use crate::Ties;
use crate::View;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::env::Env;
use crate::env::Output;
use crate::wire::Fate;
use crate::wire::Heartbeat;

/// The other voter, if this node resolves ties by fencing. With a witness it does so only to form
/// the first view.
pub(super) fn opponent(config: &ActiveConfig) -> Option<NodeId> {
    let (rule, me) = (config.rule(), config.node);
    let takes_part = match rule.ties {
        Ties::Fencing => rule.is_voter(me),
        Ties::Witness(_) => {
            rule.voters().count() == 2 && rule.votes([me]) * 2 == rule.expected_votes
        }
        Ties::Nobody | Ties::Breaker(_) => false,
    };
    rule.voters()
        .find(|node| *node != me)
        .filter(|_| takes_part)
}

/// See [`Tie::early_ms`].
pub(super) fn early_ms(peers: Peers, node: NodeId) -> u64 {
    match peers.silent_ms(node) {
        Some(silent_ms) if peers.is_off(node) => {
            peers.config.detection_ms.saturating_sub(silent_ms)
        }
        Some(_) | None => 0,
    }
}

#[derive(Debug, Default)]
pub(super) struct TieState {
    announced: Option<Tie>,
    /// How the peer of the announced tie was fenced, and when this node learned that.
    confirmed: Option<(Fencing, Instant)>,
    /// The peer that a view dropped as fenced, and the time of confirmation; `None` if refuted.
    loser: Option<(Member, Option<Instant>)>,
}

impl TieState {
    pub(super) fn successor(&self) -> Self {
        Self {
            announced: self.announced,
            confirmed: self.confirmed,
            loser: None,
        }
    }

    pub(super) fn note_view(&mut self, env: Env, view: &View) {
        self.loser.take_if(|(it, _)| view.member(it.node).is_some());
        let fenced = view.departed.iter().find(|gone| gone.fenced.is_some());
        // Only a node that takes part in ties could regain quorum after a refutation.
        if let Some(gone) = fenced.filter(|_| opponent(env.config).is_some()) {
            self.loser = Some((gone.member, Some(env.now)));
        }
    }

    /// Whether this is not the announced tie.
    pub(super) fn is_new(&self, tie: &Tie) -> bool {
        self.announced.map(Tie::identity) != Some(tie.identity())
    }

    pub(super) fn announce(&mut self, tie: Option<Tie>, out: &mut Output) {
        if tie.map(Tie::identity) != self.announced.map(Tie::identity) {
            (self.announced, self.confirmed) = (tie, None);
            out.push(Effect::Tie(tie));
        }
    }

    pub(super) fn confirm(
        &mut self,
        now: Instant,
        tie: &Tie,
        how: Fencing,
        out: &mut Output,
    ) -> bool {
        if self.is_new(tie) {
            out.report(Event::TieResultStale { node: tie.node });
            return false;
        }
        out.report(Event::TieWon { node: tie.node });
        self.confirmed = Some((how, now));
        self.loser = self.loser.map(|(member, _)| (member, Some(now)));
        true
    }

    /// Examines a proof, and returns whether it refutes a confirmation.
    pub(super) fn refute(&mut self, node: NodeId, beat: &Heartbeat, out: &mut Output) -> bool {
        let (echo, mut is_refuted) = (Instant(beat.echo.1), false);
        if let Some((member, fenced_at)) = &mut self.loser
            && (member.node, member.boot) == (node, beat.boot)
            && fenced_at.take_if(|at| echo > *at).is_some()
        {
            out.report(Event::TieReopened { node });
            is_refuted = true;
        }
        if let Some((tie, (_, fenced_at))) = self.announced.zip(self.confirmed)
            && tie.node == node
            && tie.boot_id.is_none_or(|boot| boot == beat.boot)
            && echo > fenced_at
        {
            out.report(Event::FencingRefuted { node });
            self.announce(None, out);
            is_refuted = true;
        }
        is_refuted
    }

    /// The peer that proved to be running after a view had dropped it as fenced.
    pub(super) fn falsely_fenced(&self) -> Option<&Member> {
        let (member, fenced_at) = self.loser.as_ref()?;
        fenced_at.is_none().then_some(member)
    }

    /// How a member was fenced, in exactly this incarnation and boot.
    pub(super) fn fencing_of(&self, member: &Member) -> Option<Fencing> {
        let (tie, (how, _)) = self.announced.zip(self.confirmed)?;
        let named = (member.node, Some(member.incarnation), Some(member.boot));
        ((tie.node, tie.incarnation, tie.boot_id) == named).then_some(how)
    }

    /// The node without which the first view may form.
    pub(super) fn fenced_at_bootstrap(&self) -> Option<(Member, Fate)> {
        let (tie, (how, _)) = self.announced.zip(self.confirmed)?;
        (tie.view == 0).then(|| (Member::unseen(tie.node), Fate::Fenced(how)))
    }

    /// The node for whose fencing this node waits.
    pub(super) fn awaited(&self) -> Option<NodeId> {
        Some(self.announced?.node)
    }
}
