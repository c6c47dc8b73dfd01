// SPDX-License-Identifier: GPL-2.0-only
//! Two voting nodes of which one is silent: neither has a majority, and no message can be agreed
//! on. The fence daemon of each is told, and whoever gets the other one fenced goes on alone.
//!
//! ```text
//!            the other is silent            fenced                  the ballot
//!   (none) ---------------------> told -----------------> confirmed ----------> (none)
//!     ^                            |  ^                       |
//!     +---- it is heard again -----+  +--- the fenced boot ---+
//!                                          answers us
//! ```
//!
//! *Confirmed*: a run of an agent that cuts power ended well, or an operator said that the node is
//! off; and the fence daemon asked then whether the node lives, and it was silent (`probe`). Since
//! that word no heartbeat of the boot has come that answers one which this node sent after it. One
//! that comes before the ballot voids the word; one that comes later shows that the node was never
//! fenced (`returned`). Then the ground of the view is gone, and the tie is open again: this node
//! does not act until the other one is fenced once more or is in a view with it. Only a node that
//! votes is told of ties, so a member without votes is not stopped.
//!
//! The value of the ballot says how the node was fenced, and with it every member's fence daemon
//! hears of it. `quorum` explains how the rule uses this, and why that is safe.

use super::Core;
use super::Standing;
use super::log;
use crate::Effect;
use crate::Fencing;
use crate::Instant;
use crate::Level;
use crate::Member;
use crate::NodeId;
use crate::Sink;
use crate::Tie;
use crate::Ties;
use crate::View;
use crate::wire::Fate;
use crate::wire::Heartbeat;

/// Where a tie stands.
#[derive(Debug, Default)]
pub(super) struct Standoff {
    /// The fence daemon was told of it.
    told: Option<Tie>,
    /// The other node was fenced, and since when this node knows.
    confirmed: Option<(Fencing, Instant)>,
}

/// The other voting node, which a view has left behind as fenced.
#[derive(Debug)]
pub(super) struct Outlived {
    member: Member,
    /// Since when it is taken for dead; none: it was heard, and has to be fenced again.
    dead_since: Option<Instant>,
}

impl Core {
    /// A view takes effect.
    pub(super) fn note_outlived(&mut self, now: Instant, view: &View) {
        let is_back = |outlived: &mut Outlived| view.member(outlived.member.node).is_some();
        self.outlived.take_if(is_back);
        let fenced = view.departed.iter().find(|gone| gone.fenced.is_some());
        // Only a node that is told of ties could ever go on again.
        if let Some(gone) = fenced.filter(|_| self.breaks_ties()) {
            self.outlived = Some(Outlived {
                member: gone.member,
                dead_since: Some(now),
            });
        }
    }

    /// The node that was heard after this node went on because it was fenced.
    pub(super) fn falsely_fenced(&self) -> Option<&Member> {
        let outlived = self.outlived.as_ref()?;
        outlived.dead_since.is_none().then_some(&outlived.member)
    }

    fn breaks_ties(&self) -> bool {
        self.config.ties == Ties::Fencing && self.config.is_voter(self.config.node)
    }

    /// The tie there is now. A node that leaves has nobody fenced: its leave may be agreed already,
    /// and the other one may go on.
    fn tie(&self, now: Instant) -> Option<Tie> {
        let me = self.config.node;
        if !self.breaks_ties() {
            return None;
        }
        let other = self.config.voters().find(|node| *node != me)?;
        if self.is_there(other, now) && self.falsely_fenced().is_none() {
            return None;
        }
        let has_listened = now.since(self.born) >= self.config.detection_ms;
        match (self.standing, &self.view) {
            (Standing::Joining, None) if has_listened && self.may_found(now).is_ok() => Some(Tie {
                view: 0,
                tag: 0,
                node: other,
                incarnation: None,
                boot_id: None,
            }),
            (Standing::Member, Some(installed)) => {
                let member = installed.value.member(other).or(self.falsely_fenced())?;
                let has_left = installed.leaving.contains(&other);
                (!has_left).then_some(Tie {
                    view: installed.value.id.number,
                    tag: installed.value.id.tag,
                    node: other,
                    incarnation: Some(member.incarnation),
                    boot_id: Some(member.boot),
                })
            }
            _ => None,
        }
    }

    /// Whether any incarnation of a node is heard that may be a member.
    fn is_there(&self, node: NodeId, now: Instant) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            let heard = peer.heard(now, self.config.detection_ms).is_some();
            heard && !self.is_kept_out(node, peer)
        })
    }

    /// Tells of a tie when there is one, and when it is over or another one.
    pub(super) fn look_after_tie(&mut self, now: Instant, fx: &mut dyn Sink) {
        let tie = self.tie(now);
        if tie == self.standoff.told {
            return;
        }
        self.standoff = Standoff {
            told: tie,
            confirmed: None,
        };
        fx.push(Effect::Tie(tie));
    }

    /// The other node of a tie was fenced, and did not answer since. Nothing happens if that tie is
    /// over.
    pub fn confirm_fenced(&mut self, now: Instant, tie: &Tie, how: Fencing, fx: &mut dyn Sink) {
        let node = tie.node;
        // The tie may have ended in this moment.
        self.look_after_tie(now, fx);
        if self.standoff.told != Some(*tie) {
            let text = format!("ignoring a fencing result for a tie that has ended: node={node}");
            return log(fx, Level::Warn, text);
        }
        let text = format!("node fenced; continuing without it: node={node}");
        log(fx, Level::Info, text);
        self.standoff.confirmed = Some((how, now));
        if let Some(outlived) = &mut self.outlived {
            outlived.dead_since = Some(now);
        }
        self.changed = true;
        self.settle(now, fx);
    }

    /// A node has proven to be alive by an answer to a heartbeat of this one.
    pub(super) fn void_fencing(&mut self, from: NodeId, beat: &Heartbeat, fx: &mut dyn Sink) {
        if let Some(Outlived { member, dead_since }) = &mut self.outlived
            && (member.node, member.boot) == (from, beat.boot)
            && dead_since.is_some_and(|since| Instant(beat.echo.1) > since)
        {
            let text = format!(
                "fenced node is still running; inquorate until it is fenced again: node={from}"
            );
            log(fx, Level::Warn, text);
            *dead_since = None;
            self.changed = true;
        }
        let Standoff {
            told: Some(tie),
            confirmed: Some((_, since)),
        } = &self.standoff
        else {
            return;
        };
        let is_meant = tie.node == from && tie.boot_id.is_none_or(|boot| boot == beat.boot);
        if is_meant && Instant(beat.echo.1) > *since {
            let text =
                format!("node is still running although fencing reported success: node={from}");
            log(fx, Level::Warn, text);
            // Told anew, should it fall silent again.
            self.standoff = Standoff::default();
            fx.push(Effect::Tie(None));
            self.changed = true;
        }
    }

    /// How a member of the present view was fenced, in exactly the incarnation and boot that the
    /// view names.
    pub(super) fn fencing_of(&self, member: &Member) -> Option<Fencing> {
        let tie = self.standoff.told?;
        let (how, _) = self.standoff.confirmed?;
        let named = (Some(member.incarnation), Some(member.boot));
        let is_same = tie.node == member.node && (tie.incarnation, tie.boot_id) == named;
        is_same.then_some(how)
    }

    /// The node without which a cluster may begin.
    pub(super) fn fenced_before_the_first_view(&self) -> Option<(Member, Fate)> {
        let tie = self.standoff.told.filter(|tie| tie.view == 0)?;
        let (how, _) = self.standoff.confirmed?;
        Some((Member::unseen(tie.node), Fate::Fenced(how)))
    }

    /// Whether this node waits until another one is fenced.
    pub(super) fn waits_for_fencing_of(&self) -> Option<NodeId> {
        self.standoff.told.map(|tie| tie.node)
    }
}
