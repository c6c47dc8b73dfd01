// SPDX-License-Identifier: GPL-2.0-only
//! One LUN, and whether it is in the cluster's set.
//!
//! Its other concerns are the next change of its reservations (`changes`), whether those protect it
//! (`checks`), and what this node reports of it (`entry`).

mod changes;
mod checks;
mod entry;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Key;
use crate::Scheme;
use crate::access::Access;
use crate::context::Context;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Error;
use crate::disk::LunId;
use crate::disk::Outcome;
use crate::io::Outbox;
use crate::probe::Probe;
use crate::report::LunClaim;

/// A change that waits for the delivery of this node's next report.
#[derive(Debug, Clone, Copy)]
struct Plan {
    change: Command,
    /// The logical time at which it was first found to be needed.
    since: u64,
}

/// What the rest of this node's storage logic means for one LUN.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demands<'a> {
    /// The victims that this node is fencing.
    pub(crate) targets: &'a BTreeSet<NodeId>,
    /// The logical time of this node's report, if that has just been delivered.
    pub(crate) delivered: Option<u64>,
    /// This node has been allowed to write to the LUN.
    pub(crate) is_held: bool,
    /// None of the lockspaces on it has been allowed to start.
    pub(crate) is_starting: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Lun {
    id: LunId,
    pub(crate) disk: Disk,
    /// Present while the LUN is *watched*: some node wants it, or it has the cluster's keys.
    probe: Option<Probe>,
    /// All nodes register on a LUN in the set, and every fencing covers it. A watched LUN outside
    /// the set is only read.
    is_in_set: bool,
    /// See [`Demands::is_starting`].
    is_starting: bool,
    access: Access,
    plan: Option<Plan>,
}

impl Lun {
    pub(crate) fn new(id: LunId) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.probe.is_some()
    }

    /// Whether this node lists or uses it.
    pub(crate) fn is_wanted(&self) -> bool {
        self.disk.listed.is_some() || !self.disk.users.is_empty()
    }

    pub(crate) fn has_plan(&self) -> bool {
        self.plan.is_some()
    }

    pub(crate) fn is_registering(&self) -> bool {
        let is_planned = self
            .plan
            .is_some_and(|plan| matches!(plan.change, Command::Register(_)));
        is_planned || self.access.is_registering()
    }

    pub(crate) fn read_age_ms(&self, now: Instant) -> Option<u64> {
        self.probe.as_ref()?.age_ms(now)
    }

    fn is_readable(&self, now: Instant) -> bool {
        self.probe.as_ref().is_some_and(|probe| probe.has_read(now))
    }

    /// Whether every fencing has to include it. An unused LUN that is gone, or that another host
    /// has taken, must not block recovery.
    pub(crate) fn is_required(&self, cx: &Context) -> bool {
        let (Some(probe), true) = (&self.probe, self.is_in_set) else {
            return false;
        };
        let is_in_use =
            self.disk.is_active || cx.peers.claims(&self.id).any(|(_, claim)| claim.in_use);
        if is_in_use || self.disk.listed.is_some() {
            return true;
        }
        let answers = probe.stalled_ms(cx.now).is_none() && !self.access.is_down();
        let is_taken = match (cx.scheme, self.access.state()) {
            (Some(scheme), Some(state)) => scheme.foreign_key(state).is_some(),
            (None, _) | (_, None) => false,
        };
        answers && (self.is_wanted() || !is_taken)
    }

    pub(crate) fn begin_round(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(probe) = &mut self.probe {
            probe.start(now, &self.disk, out);
        }
        let lacks_reservations = self.access.read_error() == Some(&Error::Unsupported);
        let may_have_keys = self.access.state().is_none() && !lacks_reservations;
        if self.is_watched() || may_have_keys {
            self.access.begin_round(out);
        }
    }

    /// Discards the last read. Unlike [`Self::invalidate`], this allows no further changes in the
    /// round, so that nodes cannot keep each other busy.
    pub(crate) fn reread(&mut self, out: &mut Outbox) {
        self.access.invalidate(out);
    }

    /// Discards the last read, and begins a new round of changes.
    pub(crate) fn invalidate(&mut self, out: &mut Outbox) {
        if self.is_watched() {
            self.access.begin_round(out);
            self.access.invalidate(out);
        }
    }

    /// Takes the results of this LUN's jobs out of `done`.
    pub(crate) fn collect(
        &mut self,
        now: Instant,
        done: &mut BTreeMap<u64, Outcome>,
        out: &mut Outbox,
    ) {
        if let Some(probe) = &mut self.probe {
            probe.collect(now, &self.disk, done);
        }
        self.access.collect(done, out);
    }

    /// Starts the commands that are due.
    pub(crate) fn poll(&mut self, cx: &Context, demands: Demands, out: &mut Outbox) {
        self.is_starting = demands.is_starting;
        self.update_standing(cx, demands.is_held, out);
        let plan = self.plan.take();
        let Some(scheme) = cx.scheme else {
            return;
        };
        // Any disk may have the derived keys of earlier boots, so each one is read once.
        if !scheme.is_native && !self.is_watched() {
            return;
        }
        self.access
            .update(&self.disk, self.own_key(cx, scheme), out);
        self.access.recheck_dissent(out);
        self.access.verify(cx.now, &self.disk, out);
        let Some(change) = self.next_change(cx, scheme, demands.targets) else {
            self.access.prove_abort(cx.now, out);
            return self.access.read(cx.now, out);
        };
        match plan.filter(|plan| plan.change == change) {
            Some(plan) if demands.delivered.is_some_and(|report| report > plan.since) => {
                self.assert_allowed(cx, scheme, change);
                self.access.send(cx.now, change, out);
            }
            Some(plan) => self.plan = Some(plan),
            None => {
                let since = out.tick();
                self.plan = Some(Plan { change, since });
            }
        }
    }

    /// Decides whether the LUN is watched, and whether it is in the set. It leaves the set only
    /// when nobody wants it and its keys are gone.
    fn update_standing(&mut self, cx: &Context, is_held: bool, out: &mut Outbox) {
        let has_keys = self.has_cluster_keys(cx);
        let is_watched = has_keys
            || self.is_wanted()
            || self.access.is_registering()
            || self.peer_claims(cx).any(|claim| claim.wanted);
        if is_watched != self.is_watched() {
            self.probe = is_watched.then(|| Probe::new(cx.now, &self.disk, out));
            self.invalidate(out);
        }
        let was_admitted = self.is_in_set
            || is_held
            || has_keys
            || self.peer_claims(cx).any(|claim| !claim.proposed);
        let is_admitted =
            || cx.scheme.is_none() || self.disk.listed.is_some() || self.is_readable_by_all(cx);
        self.is_in_set = is_watched && (was_admitted || is_admitted());
    }

    fn peer_claims<'a>(&'a self, cx: &'a Context) -> impl Iterator<Item = &'a LunClaim> {
        let claims = cx.peers.claims(&self.id);
        claims.filter_map(|(node, claim)| (node != cx.node).then_some(claim))
    }

    fn has_cluster_keys(&self, cx: &Context) -> bool {
        let Some(scheme) = cx.scheme else {
            return false;
        };
        let peer_has_key = self.peer_claims(cx).any(|claim| claim.registered);
        let Some(state) = self.access.state() else {
            return peer_has_key;
        };
        // Another cluster may have the same configured keys, so those alone prove nothing.
        let is_known_otherwise = peer_has_key || self.is_watched();
        scheme.has_derived_key(state) || is_known_otherwise && scheme.has_joined(state)
    }

    fn is_readable_by_all(&self, cx: &Context) -> bool {
        cx.is_sound() && self.is_readable(cx.now) && self.blind_member(cx).is_none()
    }

    /// Another member that cannot read the LUN, and so could fence nobody from it. One that
    /// has sent no report counts too.
    fn blind_member(&self, cx: &Context) -> Option<NodeId> {
        cx.other_survivors()
            .find(|node| match cx.peers.report(*node) {
                Some(report) => !report.get(&self.id).is_some_and(|entry| entry.has_read()),
                None => true,
            })
    }

    fn own_key(&self, cx: &Context, scheme: &Scheme) -> Option<Key> {
        if !self.is_in_set {
            return None;
        }
        let boot = cx.cluster.members.get(&cx.node)?;
        let listed = self.disk.listed.as_ref();
        let listed_key = listed.and_then(|file| *scheme.listed.get(file)?);
        let configured_key = listed_key.or(scheme.key);
        Some(configured_key.unwrap_or_else(|| scheme.derive(cx.node, *boot)))
    }

    /// Whether the last read shows a node's key.
    pub(crate) fn has_key_of(&self, scheme: &Scheme, node: NodeId) -> bool {
        let state = self.access.state();
        state.is_some_and(|state| scheme.key_of(node, state).is_some())
    }

    /// Whether the cluster has reserved the LUN without a node.
    pub(crate) fn locks_out(&self, scheme: &Scheme, node: NodeId) -> bool {
        let state = self.access.state();
        let is_reserved =
            state.is_some_and(|state| state.reserved.is_some() && scheme.has_joined(state));
        is_reserved && !self.has_key_of(scheme, node)
    }
}
