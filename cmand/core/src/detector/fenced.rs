// SPDX-License-Identifier: GPL-2.0-only
//! Detects fenced boots that are still running: a fence agent switched off the wrong machine, or a
//! virtual machine was reverted to a snapshot with memory. Both kinds of evidence need a proof.
//!
//! - A boot that fenced reported as ended echoes a heartbeat sent after that report. Packets that
//!   were in flight during fencing cannot do so.
//! - A boot outside this node's view still has an earlier view. That needs no list of boots, so it
//!   works for a boot of any age. It is normal for a node that is leaving or not yet fenced; fenced
//!   knows whether the node was fenced after that view.

use std::collections::BTreeMap;

use crate::BootId;
use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::env::Output;
use crate::env::Throttle;
use crate::wire::Heartbeat;

/// By node: the boot that was reported last.
#[derive(Debug, Default)]
struct Reports(BTreeMap<NodeId, (BootId, Throttle)>);

impl Reports {
    fn admit(&mut self, now: Instant, node: NodeId, boot: BootId) -> bool {
        let fresh = (boot, Throttle::default());
        let last = self.0.entry(node).or_insert(fresh);
        if last.0 != boot {
            *last = fresh;
        }
        last.1.admit(now, REPEAT_MS)
    }
}

/// The interval at which a running boot is reported. fenced may miss a report, and itself prevents
/// repeated fencing.
pub(crate) const REPEAT_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct FencedBoots {
    /// By node: the ended boot, and when fenced first reported it.
    ended: BTreeMap<NodeId, (BootId, Instant)>,
    /// Kept while the node is fenced again.
    ended_reports: Reports,
    stale_reports: Reports,
}

impl FencedBoots {
    /// See [`crate::Core::watch_ended`].
    pub(crate) fn set(&mut self, env: Env, ended: &[(NodeId, BootId)]) {
        let ended = ended.iter().filter(|(node, _)| env.config.is_peer(*node));
        let since = |node, boot| self.ended_at(node, boot).unwrap_or(env.now);
        let ended = ended.map(|&(node, boot)| (node, (boot, since(node, boot))));
        self.ended = ended.collect();
    }

    fn ended_at(&self, node: NodeId, boot: BootId) -> Option<Instant> {
        Some(self.ended.get(&node).filter(|(ended, _)| *ended == boot)?.1)
    }

    /// Examines a proof. `stale_view` is the sender's view, if it has been superseded.
    pub(crate) fn note_proof(
        &mut self,
        now: Instant,
        from: Origin,
        beat: &Heartbeat,
        stale_view: Option<u64>,
        out: &mut Output,
    ) {
        let (node, boot) = (from.node, beat.boot);
        let report = |stale_view| Effect::Returned {
            node,
            incarnation: from.incarnation,
            boot,
            stale_view,
        };
        if let Some(since) = self.ended_at(node, boot) {
            if Instant(beat.echo.1) > since && self.ended_reports.admit(now, node, boot) {
                out.report(Event::FencedBootRunning { node, boot });
                out.push(report(None));
            }
        } else if stale_view.is_some() && self.stale_reports.admit(now, node, boot) {
            out.push(report(stale_view));
        }
    }
}
