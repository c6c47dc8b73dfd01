// SPDX-License-Identifier: GPL-2.0-only
//! Routes the calls, messages and timers of watchdog leases.

use cmand_view::watchdog::Armed;
use cmand_view::watchdog::Lease;
use cmand_view::watchdog::marks::Claim;
use cmand_view::watchdog::marks::Marks;
use cmand_view::watchdog::marks::Peer;

use super::Core;
use super::Review;
use crate::BootId;
use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::Sink;
use crate::ViewId;
use crate::env::Output;
use crate::membership::Standing;
use crate::services::lease::OwnLease;
use crate::wire::LeaseReport;
use crate::wire::Message;

impl Core {
    /// Declares, before any other input, that this node's watchdog is armed. The core then emits
    /// [`Effect::Lease`], and is inquorate until [`Self::confirm_lease`].
    pub fn arm(&mut self, armed: Armed) {
        self.lease = Some(OwnLease::new(armed));
        self.membership.set_standby(true);
    }

    /// Reports that the watchdog's holder has accepted a lease, and so feeds only under one.
    pub fn confirm_lease(&mut self, now: Instant, fx: &mut dyn Sink) {
        if !self.has_stopped() {
            self.membership.set_standby(false);
            self.run(fx, |core, out| core.settle(now, Review::Due, out));
        }
    }

    /// Whether the members have agreed to this node's leave, so that none relies on its watchdog.
    #[must_use]
    pub fn may_disarm(&self) -> bool {
        self.state().standing() == Standing::Left
            && self.lease.as_ref().is_some_and(OwnLease::has_begun)
    }

    /// Whether the time of a datagram must be read after it was received. An earlier time would
    /// shorten the wait for a watchdog.
    #[must_use]
    pub fn needs_arrival_times(&self) -> bool {
        self.lease.is_some() || self.grants.is_used()
    }

    /// Sends the marks that this node has written to its pill disks to the reachable peers.
    pub fn announce_marks(&mut self, now: Instant, marks: Marks, fx: &mut dyn Sink) {
        if self.has_stopped() {
            return;
        }
        let peers = self.peers(now).reachable();
        let nodes = Vec::from_iter(peers.map(|(member, _)| member.node));
        self.run(fx, |core, out| {
            for to in nodes {
                core.transport.send(to, Message::Marks(marks), out);
            }
        });
    }

    /// The settings and the claim of each armed peer. A failed one stays until it rejoins.
    pub fn pill_claims(&self) -> impl Iterator<Item = (NodeId, Armed, Peer)> {
        self.grants.claims().map(|(id, armed, claim)| {
            let node = self.config.name(id).to_owned();
            (id, armed, Peer { node, claim })
        })
    }

    /// The state of a victim's lease in one boot, or in its last membership. The caller repeats the
    /// query while that is pending. With `revoke`, the boot gets no further grant from this node,
    /// and is expelled when it learns of that.
    ///
    /// The claim has the highest marks that any member has received from that boot.
    pub fn query_lease(
        &mut self,
        now: Instant,
        (node, boot): (NodeId, Option<BootId>),
        revoke: bool,
        fx: &mut dyn Sink,
    ) -> (Lease, Option<Claim>) {
        if node == self.config.node {
            return (
                Lease::Pending(self.lease.as_ref().map(OwnLease::armed)),
                None,
            );
        }
        let (state, peers) = (self.state(), self.peers(now));
        let Some(view) = state.view_id().filter(|_| self.config.is_peer(node)) else {
            return (Lease::Unarmed, None);
        };
        if !state.is_quorate(peers) && !state.is_tied_with(peers, node) {
            return (Lease::Pending(None), None);
        }
        self.grants.note_query();
        self.run(fx, |core, out| {
            if let Some(boot) = boot
                && revoke
                && core.grants.revoke(node, boot)
            {
                out.report(Event::LeaseRevoked { node, boot });
            }
            for to in core.grants.awaited(core.config.node, core.state(), node) {
                let report = None;
                core.transport
                    .send(to, Message::Lease { view, node, report }, out);
            }
        });
        self.grants.judge(self.peers(now), self.state(), node, boot)
    }

    pub(super) fn on_lease_message(
        &mut self,
        now: Instant,
        from: NodeId,
        (view, node): (ViewId, NodeId),
        report: Option<LeaseReport>,
        out: &mut Output,
    ) {
        let state = self.membership.state();
        if state.view_id() != Some(view)
            || !self.config.is_peer(node)
            || state.member(node).is_some()
        {
            return;
        }
        if let Some(report) = report {
            return self.grants.note_report(now, from, node, report);
        }
        let report = Some(self.grants.report(now, state, node));
        self.transport
            .send(from, Message::Lease { view, node, report }, out);
    }

    /// Expels this node. It ends a standby, because only the lapse of a lease resets the node.
    pub(super) fn expel(&mut self, now: Instant, reason: String, out: &mut Output) {
        if self.lease.is_some() {
            // An old lease changes nothing for a holder that has one.
            let is_standby = self.state().is_standby();
            out.push(Effect::LastLease(if is_standby { now } else { Instant(0) }));
        }
        self.membership.expel(reason, out);
    }

    /// Renews this node's lease, or expels the node if a peer has revoked it.
    pub(super) fn poll_lease(&mut self, now: Instant, out: &mut Output) {
        let Some(lease) = &mut self.lease else {
            return;
        };
        let peers = self.detector.peers(self.config.at(now), &self.transport);
        let revoker = peers.reachable().find(|(_, beat)| beat.lease().revoked);
        if let Some((by, _)) = revoker {
            let node = self.config.named(by.node);
            self.expel(
                now,
                crate::event::Eviction::Revoked { node }.to_string(),
                out,
            );
        } else if let Some(start) = lease.renew(peers, &self.membership) {
            out.push(Effect::Lease(start));
        }
    }
}
