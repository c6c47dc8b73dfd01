// SPDX-License-Identifier: GPL-2.0-only
//! One LUN: the next change that its reservations need, and whether they protect it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Cluster;
use crate::Key;
use crate::Scheme;
use crate::access::Access;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Error;
use crate::disk::LunId;
use crate::disk::Outcome;
use crate::disk::Reservations;
use crate::disk::Type;
use crate::io::Outbox;
use crate::peers::Peers;
use crate::probe::Probe;
use crate::report::Claim;
use crate::report::Entry;
use crate::report::Kind;
use crate::report::LIST_LIMIT;

const UNKNOWN_KEY_REMEDY: &str =
    "if it is a retired machine's, remove it with `sg_persist --out --preempt`";

/// What the decisions about all LUNs depend on.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) node: NodeId,
    pub(crate) scheme: Option<&'a Scheme>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) peers: &'a Peers,
}

impl Context<'_> {
    pub(crate) fn is_sound(&self) -> bool {
        self.cluster.is_sound && !self.cluster.is_fenced(self.node)
    }
}

/// Why a request cannot succeed now.
#[derive(Debug)]
pub(crate) struct Obstacle {
    pub(crate) text: String,
    /// Waiting would not help.
    pub(crate) is_final: bool,
}

pub(crate) fn wait<T>(text: impl Into<String>) -> Result<T, Obstacle> {
    Err(Obstacle {
        text: text.into(),
        is_final: false,
    })
}

pub(crate) fn refuse<T>(text: impl Into<String>) -> Result<T, Obstacle> {
    Err(Obstacle {
        text: text.into(),
        is_final: true,
    })
}

/// Combines checks. A final obstacle comes before any other.
pub(crate) fn all(checks: impl Iterator<Item = Result<(), Obstacle>>) -> Result<(), Obstacle> {
    checks
        .filter_map(Result::err)
        .min_by_key(|it| !it.is_final)
        .map_or(Ok(()), Err)
}

#[derive(Debug, Default)]
pub(crate) struct Lun {
    id: LunId,
    pub(crate) disk: Disk,
    /// Present while the LUN belongs to the cluster.
    probe: Option<Probe>,
    access: Access,
    /// The change that waits for a barrier, and since when on the logical clock.
    plan: Option<(Command, u64)>,
}

impl Lun {
    pub(crate) fn new(id: LunId) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    pub(crate) fn is_managed(&self) -> bool {
        self.probe.is_some()
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.disk.listed.is_some() || !self.disk.users.is_empty()
    }

    pub(crate) fn has_plan(&self) -> bool {
        self.plan.is_some()
    }

    pub(crate) fn is_registering(&self) -> bool {
        matches!(self.plan, Some((Command::Register(_), _))) || self.access.is_registering()
    }

    pub(crate) fn read_age_ms(&self, now: Instant) -> Option<u64> {
        self.probe.as_ref()?.age_ms(now)
    }

    /// Whether a fencing has to include it. An unused LUN that is gone, or that another host has
    /// taken, must not block recovery.
    pub(crate) fn is_required(&self, cx: &Context) -> bool {
        let is_taken = cx
            .scheme
            .zip(self.access.state())
            .is_some_and(|(scheme, state)| scheme.foreign_key(state).is_some());
        let works = |it: &Probe| it.stalled_ms(cx.now).is_none() && !self.access.is_down();
        self.disk.is_active
            || self.disk.listed.is_some()
            || cx.peers.claims(&self.id).any(|it| it.1.in_use)
            || self.probe.as_ref().is_some_and(works) && (self.is_wanted() || !is_taken)
    }

    pub(crate) fn begin_round(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(probe) = &mut self.probe {
            probe.start(now, &self.disk, out);
        }
        let is_unknown =
            self.access.state().is_none() && self.access.error() != Some(&Error::Unsupported);
        if self.is_managed() || is_unknown {
            self.access.begin_round(out);
        }
    }

    /// Discards the last read. Unlike [`Self::invalidate`], this allows no further changes in the
    /// round, so that nodes cannot keep each other busy.
    pub(crate) fn reread(&mut self, out: &mut Outbox) {
        self.access.invalidate(out);
    }

    pub(crate) fn invalidate(&mut self, out: &mut Outbox) {
        if self.is_managed() {
            self.access.begin_round(out);
            self.access.invalidate(out);
        }
    }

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

    /// Whether the LUN is the cluster's. It stays so without a user until it is released.
    fn belongs(&self, cx: &Context) -> bool {
        let peers = || cx.peers.claims(&self.id).filter(|it| it.0 != cx.node);
        // Another cluster may have the same configured keys, so those alone prove nothing.
        let is_joined = peers().any(|it| it.1.registered);
        let has_keys = |scheme: &Scheme| {
            self.access.state().map_or(is_joined, |it| {
                scheme.has_marked(it) || (is_joined || self.is_managed()) && scheme.has_joined(it)
            })
        };
        self.is_wanted()
            || self.access.is_registering()
            || peers().any(|it| it.1.wanted)
            || cx.scheme.is_some_and(has_keys)
    }

    /// Starts the commands that are due. `targets` are being fenced by this node, and `barrier` is
    /// the number of a report that has just been delivered.
    pub(crate) fn poll(
        &mut self,
        cx: &Context,
        targets: &BTreeSet<NodeId>,
        barrier: u64,
        out: &mut Outbox,
    ) {
        if self.belongs(cx) != self.is_managed() {
            self.probe = (!self.is_managed()).then(|| Probe::new(cx.now, &self.disk, out));
            self.invalidate(out);
        }
        let plan = self.plan.take();
        // Other disks are read once, to find the keys of earlier boots.
        let Some(scheme) = cx.scheme.filter(|it| it.is_native || self.is_managed()) else {
            return;
        };
        self.access
            .update(&self.disk, self.own_key(cx, scheme), out);
        if let Some(state) = self.access.state().filter(|_| !scheme.is_native) {
            let unknown = scheme.unknown_keys(state);
            self.access.disown(&self.disk, unknown, out);
        }
        self.access.verify(&self.disk, out);
        match (self.next_change(cx, scheme, targets), plan) {
            (None, _) => self.access.read(out),
            (Some(change), Some((planned, since))) if change == planned => match since < barrier {
                true => self.access.send(change, out),
                false => self.plan = plan,
            },
            (Some(change), _) => self.plan = Some((change, out.tick())),
        }
    }

    fn own_key(&self, cx: &Context, scheme: &Scheme) -> Option<Key> {
        let boot = cx
            .cluster
            .members
            .get(&cx.node)
            .filter(|_| self.is_managed())?;
        let listed = self
            .disk
            .listed
            .as_ref()
            .and_then(|it| *scheme.listed.get(it)?);
        Some(
            listed
                .or(scheme.key)
                .unwrap_or_else(|| scheme.derive(cx.node, *boot)),
        )
    }

    /// Whether this node may add its key to these. The stock agents join any listed LUN, and a
    /// lockspace shows that default keys of `fence_scsi` are this cluster's.
    fn may_join(&self, scheme: &Scheme, state: &Reservations) -> bool {
        let is_own = |key: &Key| !self.disk.users.is_empty() && scheme.owner(*key).is_some();
        scheme.has_joined(state)
            || state.keys.iter().all(is_own)
            || !scheme.is_native && self.disk.listed.is_some()
    }

    fn next_change(
        &self,
        cx: &Context,
        scheme: &Scheme,
        targets: &BTreeSet<NodeId>,
    ) -> Option<Command> {
        let (key, state) = (self.access.key()?, self.access.fresh_state()?);

        if !cx.cluster.is_quorate
            || !self.may_join(scheme, state)
            || self
                .check_distinct(cx, cx.node, &self.disk.initiators)
                .is_err()
        {
            return None;
        }
        let change = match state.reserved {
            Some(kind) if !kind.is_shared() => return None,
            Some(kind) => {
                let target = targets.iter().find_map(|it| scheme.key_of(*it, state));
                target
                    .or(fenced_key(cx, scheme, state))
                    .map(|it| Command::Preempt(key, it, kind))
            }
            None if !self.access.is_registered(&self.disk) => None,
            None if self.awaited(cx, scheme, state).is_some() => None,
            None if scheme.is_native => Some(Command::Reserve(key, Type::ALL_REGISTRANTS)),
            None => Some(Command::Reserve(key, Type::REGISTRANTS_ONLY)),
        };
        let register = cx.is_sound().then_some(Command::Register(key));
        change
            .into_iter()
            .chain(register)
            .find(|it| self.access.can_send(*it))
    }

    /// A member whose writes a new reservation would break. An earlier release sends no report.
    fn awaited(&self, cx: &Context, scheme: &Scheme, state: &Reservations) -> Option<NodeId> {
        cx.cluster
            .survivors()
            .into_iter()
            .filter(|it| *it != cx.node)
            .find(|node| {
                let has_key = scheme.key_of(*node, state).is_some();
                cx.peers.report(*node).map_or(!has_key, |report| {
                    let claim = report.get(&self.id).map(|it| &it.claim);
                    claim.is_some_and(|it| it.wanted && !(it.registered && has_key))
                })
            })
    }

    /// Checks that the target can tell a node with these initiator names from all others.
    fn check_distinct(
        &self,
        cx: &Context,
        node: NodeId,
        names: &BTreeSet<String>,
    ) -> Result<(), Obstacle> {
        let id = &self.id;
        for (other, claim) in cx.peers.claims(id).filter(|it| it.0 != node) {
            if let Some(name) = names.intersection(&claim.initiators).next() {
                return refuse(format!(
                    "LUN {id}: nodes {node} and {other} share the initiator name {name}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that only registered nodes of this cluster can write, and that this node is one.
    fn check_state<'a>(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: Option<&'a Reservations>,
    ) -> Result<&'a Reservations, Obstacle> {
        let id = &self.id;
        let cause = || {
            self.access
                .error()
                .map(|it| format!(": {it}"))
                .unwrap_or_default()
        };
        if self.access.is_down() && self.access.error() == Some(&Error::Unsupported) {
            return refuse(format!("LUN {id} does not support persistent reservations"));
        }
        self.check_distinct(cx, cx.node, &self.disk.initiators)?;
        let Some(state) = state.filter(|_| !self.access.is_down()) else {
            return wait(format!("LUN {id} does not answer{}", cause()));
        };
        if scheme.is_native && scheme.has_joined(state) || !self.may_join(scheme, state) {
            self.check_owners(scheme, state)?;
        }
        if let Some(Type(kind)) = state.reserved.filter(|it| !it.is_shared()) {
            refuse(format!(
                "LUN {id} is reserved for a single host (type {kind})"
            ))
        } else if scheme.key_of(cx.node, state).is_none() {
            wait(format!("LUN {id} does not have this node's key{}", cause()))
        } else if state.reserved.is_some() {
            Ok(state)
        } else if let Some(node) = self.awaited(cx, scheme, state) {
            wait(format!(
                "LUN {id} is not reserved, because node {node} has not registered"
            ))
        } else {
            wait(format!("LUN {id} is not reserved{}", cause()))
        }
    }

    fn check_protected(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: Option<&Reservations>,
    ) -> Result<(), Obstacle> {
        let (id, state) = (&self.id, self.check_state(cx, scheme, state)?);
        if let Some(key) = fenced_key(cx, scheme, state) {
            wait(format!("LUN {id} has the key {key} of a fenced node"))
        } else if !self.access.is_registered(&self.disk) || self.is_registering() {
            wait(format!("LUN {id} has a path that is not registered"))
        } else {
            Ok(())
        }
    }

    /// Checks that this node may begin to write.
    pub(crate) fn check_usable(&self, cx: &Context, scheme: &Scheme) -> Result<(), Obstacle> {
        let state = self.access.fresh_state();
        let result = self.check_protected(cx, scheme, state);
        // A mount that worked with a stock agent still does. Fencing fails while it is unprotected.
        let awaited = state
            .filter(|it| it.reserved.is_none())
            .and_then(|it| self.awaited(cx, scheme, it));
        let awaits_upgrade = awaited.is_some_and(|it| cx.peers.report(it).is_none())
            && self.access.is_registered(&self.disk);
        match result {
            Err(it) if !scheme.is_native && (it.is_final || awaits_upgrade) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn check_excludes(
        &self,
        cx: &Context,
        scheme: &Scheme,
        victim: NodeId,
    ) -> Result<(), Obstacle> {
        let state = self.check_state(cx, scheme, self.access.fresh_state())?;
        if let Some((_, claim)) = cx
            .peers
            .claims(&self.id)
            .find(|it| it.0 == victim && it.1.in_use)
        {
            self.check_distinct(cx, victim, &claim.initiators)?;
        }
        match scheme.key_of(victim, state) {
            Some(key) => wait(format!("LUN {} still has the key {key}", self.id)),
            None => self.check_unknown_keys(cx, scheme, state),
        }
    }

    /// An unknown key could be one that a node had under an earlier configuration. With a stock
    /// agent's name, it is tolerated if every member and every victim has disowned it.
    fn check_unknown_keys(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: &Reservations,
    ) -> Result<(), Obstacle> {
        if scheme.is_native || !scheme.has_joined(state) {
            return self.check_owners(scheme, state);
        }
        let mut nodes = cx.cluster.survivors();
        nodes.extend(cx.cluster.victims.keys());
        for (key, count) in scheme.unknown_keys(state) {
            let could_own = |node: &&NodeId| !self.has_disowned(cx, **node, key, count);
            if let Some(node) = nodes.iter().find(could_own) {
                return refuse(format!(
                    "LUN {} has the key {key}, which could be a former key of node {node}; \
                     {UNKNOWN_KEY_REMEDY}",
                    self.id
                ));
            }
        }
        Ok(())
    }

    /// Whether a node's last report shows that it has none of the `count` registrations of a key.
    /// With another count, the node may have registered the key since.
    fn has_disowned(&self, cx: &Context, node: NodeId, key: Key, count: usize) -> bool {
        let entry = cx
            .peers
            .report(node)
            .and_then(|report| report.get(&self.id));
        entry.is_some_and(|entry| entry.claim.disowned.contains(&(key, count)))
    }

    /// Checks that all keys are this cluster's.
    fn check_owners(&self, scheme: &Scheme, state: &Reservations) -> Result<(), Obstacle> {
        scheme.foreign_key(state).map_or(Ok(()), |key| {
            refuse(format!(
                "LUN {} has the key {key}, which is not from this cluster",
                self.id
            ))
        })
    }

    /// Whether the last read shows a node's key.
    pub(crate) fn has_key_of(&self, scheme: &Scheme, node: NodeId) -> bool {
        self.access
            .state()
            .is_some_and(|it| scheme.key_of(node, it).is_some())
    }

    /// Whether the cluster has reserved the LUN without a node.
    pub(crate) fn locks_out(&self, scheme: &Scheme, node: NodeId) -> bool {
        self.access
            .state()
            .is_some_and(|it| it.reserved.is_some() && scheme.has_joined(it))
            && !self.has_key_of(scheme, node)
    }

    pub(crate) fn claim(&self, is_held: bool) -> Claim {
        let disowned = self.access.disowned().clone();
        Claim {
            wanted: self.is_wanted(),
            in_use: self.disk.is_active || is_held,
            registering: self.is_registering(),
            registered: self.access.is_registered(&self.disk) && !self.is_registering(),
            initiators: self.disk.initiators.clone(),
            disowned: disowned.into_iter().take(LIST_LIMIT).collect(),
        }
    }

    pub(crate) fn entry(&self, cx: &Context, is_held: bool) -> Option<Entry> {
        let (probe, state) = (self.probe.as_ref()?, cx.scheme.and(self.access.state()));
        let paths = probe.paths(cx.now, &self.disk);
        Some(Entry {
            claim: self.claim(is_held),
            users: self.disk.users.values().take(LIST_LIMIT).cloned().collect(),
            key: self
                .access
                .key()
                .filter(|key| state.is_some_and(|it| it.keys.contains(key))),
            reserved: state.is_some_and(|it| it.reserved.is_some()),
            read_age_ms: probe.age_ms(cx.now),
            problems: self.problems(cx, probe, &paths),
            paths: paths.into_iter().take(LIST_LIMIT).collect(),
        })
    }

    fn problems(
        &self,
        cx: &Context,
        probe: &Probe,
        paths: &BTreeMap<String, bool>,
    ) -> Vec<(Kind, String)> {
        let (id, mut found) = (&self.id, Vec::new());
        let failed = paths.values().filter(|works| !**works).count();
        if let Some(ms) = probe.stalled_ms(cx.now) {
            let kind = if self.is_wanted() {
                Kind::Stalled
            } else {
                Kind::Degraded
            };
            found.push((
                kind,
                format!("LUN {id} has not answered a read for {} s", ms / 1000),
            ));
        } else if failed > 0 {
            found.push((
                Kind::Degraded,
                format!("LUN {id} has lost {failed} of {} paths", paths.len()),
            ));
        }
        let Some(scheme) = cx.scheme.filter(|_| self.is_required(cx)) else {
            return found;
        };
        let state = self.access.state();
        let owners = state.map_or(Ok(()), |state| self.check_unknown_keys(cx, scheme, state));
        if let Err(obstacle) = self.check_protected(cx, scheme, state).and(owners) {
            found.push((Kind::Unprotected, obstacle.text));
        } else if let Some(key) = state.and_then(|state| scheme.foreign_key(state)) {
            let text = format!(
                "LUN {id} has the key {key}, which is not from this cluster, and can block \
                 fencing after a restart of a node; {UNKNOWN_KEY_REMEDY}"
            );
            found.push((Kind::Degraded, text));
        }
        let silent = cx
            .cluster
            .survivors()
            .into_iter()
            .filter(|it| cx.peers.report(*it).is_none());
        for node in silent.filter(|it| self.is_wanted() && self.locks_out(scheme, *it)) {
            let text = format!(
                "node {node} cannot write to LUN {id}; start or upgrade its fenced, or list the LUN"
            );
            found.push((Kind::Degraded, text));
        }
        if state.is_some_and(|it| it.reserved.is_some() && !it.is_persistent) {
            let text = format!("LUN {id} would lose its reservations in a restart of the target");
            found.push((Kind::Volatile, text));
        }
        let error = self
            .access
            .multipath_error()
            .filter(|_| self.disk.map.is_some());
        found.extend(error.map(|it| (Kind::Degraded, format!("LUN {id}: {it}"))));
        found
    }
}

/// A key that a fencing did not know of, or that multipathd or the target has brought back. The
/// fixed key of a removed node also goes, because the next daemon would not know its owner.
fn fenced_key(cx: &Context, scheme: &Scheme, state: &Reservations) -> Option<Key> {
    let is_fenced = |node| node != cx.node && cx.cluster.is_fenced(node);
    let is_removed = |node| !scheme.nodes.contains(node) && !cx.cluster.members.contains_key(node);
    state.keys.iter().copied().find(|key| {
        scheme.owner(*key).is_some_and(is_fenced) || scheme.owners.get(key).is_some_and(is_removed)
    })
}
