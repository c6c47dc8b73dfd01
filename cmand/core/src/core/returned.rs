// SPDX-License-Identifier: GPL-2.0-only
//! Boots that should have ended, and that this node hears all the same: a fence agent has switched
//! something else, or a virtual machine was reverted to a snapshot with memory.
//!
//! There are two kinds of evidence. Both need a heartbeat that answers a recent one of this node,
//! which a recording cannot do.
//!
//! - A boot that the fence daemon named as ended answers a heartbeat sent after that. Packets that
//!   were on their way when the node was fenced cannot do so.
//! - A boot outside this node's view still has an earlier view. That needs no list of boots, so it
//!   works for a boot of any age. It is normal for a node that is leaving or not yet fenced; the
//!   fence daemon knows whether the node was fenced after that view.

use std::collections::BTreeMap;

use super::Core;
use super::log;
use crate::BootId;
use crate::Effect;
use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::Level;
use crate::NodeId;
use crate::Sink;
use crate::Ties;
use crate::seal::Header;
use crate::wire::Assembly;
use crate::wire::Heartbeat;
use crate::wire::Message;

/// The same boot is told of at most this often, while it is heard. Its fence daemon may miss it
/// once or twice, and sees to it that the node is not fenced again and again.
pub(super) const TELL_MS: u64 = 5_000;

/// The record of fenced boots.
#[derive(Debug, Default)]
pub(super) struct Fenced {
    /// By node: the boot, and since when it is said to have ended.
    ended: BTreeMap<NodeId, (BootId, Instant)>,
    /// Reports of those boots. Kept while the node is fenced again.
    told: Told,
    /// Reports of boots with an earlier view.
    told_stale: Told,
}

/// By node: the boot reported last, and when.
#[derive(Debug, Default)]
struct Told(BTreeMap<NodeId, (BootId, Instant)>);

impl Told {
    /// Records a report, unless it is too early for another one of this boot.
    fn admit(&mut self, now: Instant, node: NodeId, boot: BootId) -> bool {
        let last = self.0.get(&node);
        let is_early = last.is_some_and(|(told, at)| *told == boot && now.since(*at) < TELL_MS);
        if !is_early {
            self.0.insert(node, (boot, now));
        }
        !is_early
    }
}

impl Core {
    /// These boots have ended, and no others: [`Effect::Returned`] says that one of them is heard.
    /// For a boot that was named before, nothing changes. Nodes that are not configured are left
    /// out.
    pub fn watch_ended(&mut self, now: Instant, ended: &[(NodeId, BootId)]) {
        let known = std::mem::take(&mut self.fenced.ended);
        let configured = ended
            .iter()
            .filter(|(node, _)| self.peers.contains_key(node));
        let since = |node: &NodeId, boot: &BootId| match known.get(node) {
            Some((same, since)) if same == boot => *since,
            Some(_) | None => now,
        };
        let ended = configured.map(|(node, boot)| (*node, (*boot, since(node, boot))));
        self.fenced.ended = ended.collect();
    }

    /// A node has proven to be alive by an answer to a heartbeat of this one.
    pub(super) fn note_returned(
        &mut self,
        now: Instant,
        (node, incarnation): (NodeId, Incarnation),
        beat: &Heartbeat,
        fx: &mut dyn Sink,
    ) {
        let boot = beat.boot;
        let report = |stale_view| Effect::Returned {
            node,
            incarnation,
            boot,
            stale_view,
        };
        let ended = self.fenced.ended.get(&node);
        if let Some((_, since)) = ended.filter(|(ended, _)| *ended == boot) {
            if Instant(beat.echo.1) > *since && self.fenced.told.admit(now, node, boot) {
                let text = format!("fenced node is still running: node={node} boot={boot}");
                log(fx, Level::Warn, text);
                fx.push(report(None));
            }
        } else if let Some(view) = self.stale_view(node, beat)
            && self.fenced.told_stale.admit(now, node, boot)
        {
            fx.push(report(Some(view)));
        }
    }

    /// An authentic packet was dropped because its incarnation is over or its counter was used. A
    /// machine that was reverted to a snapshot sends such packets, and its heartbeats can still
    /// prove that it runs. They count for nothing else.
    pub(super) fn note_revived(
        &mut self,
        now: Instant,
        (header, from): (&Header, Endpoint),
        body: &[u8],
        fx: &mut dyn Sink,
    ) {
        let message = Assembly::default().take(body).ok().flatten();
        let Some(Ok(Message::Heartbeat(beat))) = message.map(|bytes| Message::decode(&bytes))
        else {
            return;
        };
        if !self.proves_alive(now, &beat) {
            return;
        }
        self.note_returned(now, (header.from, header.incarnation), &beat, fx);
        // Without an answer, one of two nodes would see a tie, fence this node and continue with
        // its stale state. The answer expels it. Other nodes cannot get quorum, and are left to
        // repeat their proof.
        if self.config.ties == Ties::Fencing && self.stale_view(header.from, &beat).is_some() {
            let mut answer = self.heartbeat(now);
            answer.echo = (header.incarnation, beat.time);
            self.post_to(header.from, from, &Message::Heartbeat(answer), fx);
        }
    }

    /// The number of the sender's view, if that is earlier than this node's and the sender's boot
    /// is no longer a member.
    fn stale_view(&self, node: NodeId, beat: &Heartbeat) -> Option<u64> {
        let own = &self.view.as_ref()?.value;
        let is_member = own.member(node).is_some_and(|now| now.boot == beat.boot);
        let number = beat.view?.number;
        (!is_member && number < own.id.number).then_some(number)
    }
}
