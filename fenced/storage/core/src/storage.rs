// SPDX-License-Identifier: GPL-2.0-only
//! Routes inputs to the LUNs, and answers the requests that depend on all of them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Cluster;
use crate::Input;
use crate::Output;
use crate::ROUND_MS;
use crate::Settings;
use crate::Status;
use crate::announcer::Announcer;
use crate::announcer::Claims;
use crate::context::Context;
use crate::covers::Covers;
use crate::covers::Stage;
use crate::disk::LunId;
use crate::disk::Outcome;
use crate::eviction::Eviction;
use crate::exclusion;
use crate::exclusion::Exclusion;
use crate::held::Held;
use crate::io::Outbox;
use crate::lun::Demands;
use crate::lun::Lun;
use crate::obstacle;
use crate::obstacle::refuse;
use crate::obstacle::wait;
use crate::peers::Peers;
use crate::report::Origin;
use crate::report::Part;
use crate::report::Report;
use crate::surveys::Surveys;

const UNSURVEYED: &str = "fenced is still looking for the disks";

/// The interval between polls while a request waits. Some of its waits end only by time.
const RECHECK_MS: u64 = 500;

/// The shared storage of one node. Call [`Self::poll`] after each input, each change of the fence
/// domain, and each timeout.
#[derive(Debug)]
pub struct Storage {
    node: NodeId,
    settings: Settings,
    peers: Peers,
    local: Local,
}

/// The state that a poll changes. The rest is its [`Context`].
#[derive(Debug, Default)]
struct Local {
    luns: BTreeMap<LunId, Lun>,
    held: Held,
    surveys: Surveys,
    announcer: Announcer,
    eviction: Eviction,
    /// By the number of their request.
    exclusions: BTreeMap<u64, Exclusion>,
    covers: Covers,
    /// The logical time of the own report whose delivery permits changes in the next poll.
    delivered: Option<u64>,
    /// The number of victims at the last poll.
    victim_count: usize,
    /// When the next round begins.
    round_at: Instant,
    polled_at: Instant,
    out: Outbox,
}

impl Storage {
    /// `held` is the last [`Output::Save`].
    #[must_use]
    pub fn new(node: NodeId, settings: Settings, held: BTreeSet<LunId>) -> Self {
        Self {
            node,
            settings,
            peers: Peers::default(),
            local: Local {
                held: Held::new(held),
                ..Local::default()
            },
        }
    }

    /// Applies new settings. Earlier keys keep their owners, because the LUNs still have them.
    pub fn reconfigure(&mut self, mut settings: Settings) {
        if let (Some(new), Some(old)) = (&mut settings.scheme, &self.settings.scheme) {
            for (key, owner) in &old.owners {
                new.owners.entry(*key).or_insert(*owner);
            }
        }
        self.settings = settings;
        self.local.held.reconfigure();
        self.local.surveys.reconfigure(&mut self.local.out);
    }

    /// Handles one input.
    pub fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Done(done) => self.local.collect(now, BTreeMap::from_iter(done)),
            Input::Changed => self.local.surveys.request(),
            Input::Joined(group_view) => {
                self.peers.handle_join(now, group_view, &mut self.local.out);
                self.local.announcer.handle_join();
            }
            Input::Delivered(from, part) => {
                if from == self.node {
                    self.local.handle_own_part(now, &part);
                } else {
                    self.local.handle_peer_part(&self.peers, &part);
                }
                self.peers.handle_part(now, from, part);
            }
            Input::Exclude {
                request,
                node,
                limit_ms,
            } => {
                let exclusion = Exclusion::new(node, now.after(limit_ms));
                self.local.exclusions.insert(request, exclusion);
            }
            Input::Cover { request, lockspace } => self.local.begin_cover(now, request, lockspace),
            Input::Extend { request, .. } if self.settings.scheme.is_none() => {
                self.local.out.push(Output::Answer(request, Ok(())));
            }
            Input::Extend { request, lockspace } => {
                let local = &mut self.local;
                local
                    .covers
                    .add(now, request, lockspace, Stage::Running, &mut local.out);
                local.surveys.request();
            }
        }
    }

    /// Returns the actions that are due.
    pub fn poll(&mut self, now: Instant, cluster: &Cluster) -> Vec<Output> {
        self.peers.prune(cluster);
        let cx = Context {
            now,
            node: self.node,
            scheme: self.settings.scheme.as_ref(),
            cluster,
            peers: &self.peers,
        };
        self.local.poll(&cx, self.settings.timeout_ms)
    }

    /// When the next poll is due.
    #[must_use]
    pub fn next_timeout(&self) -> Instant {
        let local = &self.local;
        let mut due = local.round_at;
        if !local.exclusions.is_empty() || !local.covers.is_empty() {
            due = due.min(local.polled_at.after(RECHECK_MS));
        }
        let deadlines = local
            .exclusions
            .values()
            .map(|exclusion| exclusion.deadline);
        deadlines.fold(due, Ord::min)
    }

    /// Whether a listed LUN has yet to become usable.
    #[must_use]
    pub fn awaits_unfencing(&self) -> bool {
        let local = &self.local;
        let mut luns = local.luns.iter();
        let lacks_listed_lun =
            luns.any(|(id, lun)| lun.disk.listed.is_some() && !local.held.contains(id));
        let has_found_all = local.surveys.is_complete() && local.surveys.errors().is_empty();
        self.settings.scheme.is_some() && (lacks_listed_lun || !has_found_all)
    }

    /// The state for operators.
    #[must_use]
    pub fn status(&self, now: Instant, cluster: &Cluster) -> Status {
        let cx = Context {
            now,
            node: self.node,
            scheme: self.settings.scheme.as_ref(),
            cluster,
            peers: &self.peers,
        };
        let mut reports = BTreeMap::new();
        for (node, peer) in self.peers.iter() {
            reports.insert(node, peer.aged_report(now));
        }
        reports.insert(self.node, self.local.report(&cx));
        Status {
            reports,
            errors: self.local.errors(&cx),
            registered: self.local.registered_nodes(&cx),
        }
    }
}

/// Inputs.
impl Local {
    fn collect(&mut self, now: Instant, mut done: BTreeMap<u64, Outcome>) {
        for lun in self.luns.values_mut() {
            lun.collect(now, &mut done, &mut self.out);
        }
        self.surveys
            .collect(now, &mut done, &mut self.luns, &mut self.out);
    }

    fn handle_own_part(&mut self, now: Instant, part: &Part) {
        if let Origin::Own(number) = part.origin
            && part.is_last
            && self.announcer.handle_delivery(now, number)
        {
            self.delivered = Some(number);
        }
    }

    /// A peer that starts or finishes a repair has seen a change that concerns all nodes.
    fn handle_peer_part(&mut self, peers: &Peers, part: &Part) {
        for (id, entry) in &part.luns {
            let earlier = peers.entry(part.node, id);
            let has_changed =
                earlier.is_none_or(|earlier| earlier.claim.registered != entry.claim.registered);
            if has_changed && let Some(lun) = self.luns.get_mut(id) {
                lun.reread(&mut self.out);
            }
        }
    }

    fn begin_cover(&mut self, now: Instant, request: u64, lockspace: String) {
        for lun in self.luns.values_mut() {
            if lun.disk.users.contains_key(&lockspace) {
                lun.invalidate(&mut self.out);
            }
        }
        self.covers
            .add(now, request, lockspace, Stage::Starting, &mut self.out);
        self.surveys.request();
    }
}

/// The steps of a poll.
impl Local {
    /// `timeout_ms` is that of a stall, after which this node evicts itself.
    fn poll(&mut self, cx: &Context, timeout_ms: Option<u64>) -> Vec<Output> {
        self.polled_at = cx.now;
        self.note_cleared_victims(cx);
        if self.round_at <= cx.now {
            self.begin_round(cx.now);
        }
        let starting = self.covers.lockspaces();
        self.surveys
            .poll(cx.scheme, starting, self.held.was_complete(), &mut self.out);
        self.poll_luns(cx);
        if let Some(scheme) = cx.scheme {
            if self.is_announced(cx) {
                let knows_all = self.surveys.has_resolved_all();
                self.held
                    .update(cx, scheme, &self.luns, knows_all, &mut self.out);
            }
            self.held
                .detect_fencing(cx, scheme, &self.luns, &mut self.out);
        }
        // A LUN that is held now has changed its claim.
        let is_announced = !self.covers.is_empty() && self.is_announced(cx);
        self.covers
            .answer(cx, &self.luns, &self.surveys, is_announced, &mut self.out);
        self.answer_exclusions(cx);
        self.announce(cx);
        let timeout_ms = timeout_ms.filter(|_| self.surveys.is_recent(cx.now));
        if let Some(reason) = self.eviction.poll(cx, &self.luns, timeout_ms) {
            self.out.push(Output::Evict(reason));
        }
        self.out.take()
    }

    /// The node that has fenced a victim has also removed its keys.
    fn note_cleared_victims(&mut self, cx: &Context) {
        if cx.cluster.victims.len() < self.victim_count {
            for lun in self.luns.values_mut() {
                lun.invalidate(&mut self.out);
            }
        }
        self.victim_count = cx.cluster.victims.len();
    }

    fn begin_round(&mut self, now: Instant) {
        self.round_at = now.after(ROUND_MS);
        self.surveys.request();
        for lun in self.luns.values_mut() {
            lun.begin_round(now, &mut self.out);
        }
        self.announcer.repeat();
    }

    fn poll_luns(&mut self, cx: &Context) {
        let mut targets = BTreeSet::new();
        for exclusion in self.exclusions.values_mut() {
            exclusion.prepare(cx, &mut self.luns, &mut self.out);
            if cx.cluster.victims.contains_key(&exclusion.victim) {
                targets.insert(exclusion.victim);
            }
        }
        let delivered = self.delivered.take();
        for (id, lun) in &mut self.luns {
            let demands = Demands {
                targets: &targets,
                delivered,
                is_held: self.held.contains(id),
                is_starting: self.covers.holds_back(&lun.disk),
            };
            lun.poll(cx, demands, &mut self.out);
        }
    }

    fn answer_exclusions(&mut self, cx: &Context) {
        self.exclusions.retain(|request, exclusion| {
            let result = match (cx.scheme, self.surveys.errors().first()) {
                _ if !cx.cluster.victims.contains_key(&exclusion.victim) => {
                    refuse("it is not a victim")
                }
                (None, _) => refuse("the configuration no longer uses reservations"),
                _ if !self.surveys.is_complete() => wait(UNSURVEYED),
                (_, Some(error)) => refuse(error),
                (Some(scheme), None) => exclusion.check(cx, scheme, &self.luns),
            };
            let Some(answer) = obstacle::answer(result, cx.now >= exclusion.deadline) else {
                return true;
            };
            self.out.push(Output::Answer(*request, answer));
            false
        });
    }

    fn announce(&mut self, cx: &Context) {
        let Some(boot) = cx.cluster.members.get(&cx.node) else {
            return;
        };
        if !cx.cluster.is_quorate || !self.surveys.is_complete() {
            return;
        }
        let claims = self.claims(cx.now);
        let has_reported = cx
            .peers
            .report(cx.node)
            .is_some_and(|report| !report.is_empty());
        // A cluster with neither reservations nor shared disks sends nothing.
        let has_subject = cx.scheme.is_some() || has_reported || !claims.is_empty();
        let has_plan = self.luns.values().any(Lun::has_plan);
        if has_subject && self.announcer.should_send(&claims, has_plan) {
            let report = self.report(cx);
            self.announcer
                .send(cx.now, cx.node, *boot, report, &mut self.out);
        }
    }
}

/// Queries.
impl Local {
    fn claims(&self, now: Instant) -> Claims {
        let watched = self.luns.iter().filter(|(_, lun)| lun.is_watched());
        watched
            .map(|(id, lun)| (id.clone(), lun.claim(now, self.held.contains(id))))
            .collect()
    }

    fn report(&self, cx: &Context) -> Report {
        let luns = self.luns.iter();
        luns.filter_map(|(id, lun)| Some((id.clone(), lun.entry(cx, self.held.contains(id))?)))
            .collect()
    }

    /// Whether the domain knows all that this node uses, and that its registrations have ended.
    fn is_announced(&self, cx: &Context) -> bool {
        cx.is_sound()
            && self.surveys.is_complete()
            && self.announcer.is_delivered(&self.claims(cx.now))
    }

    /// See [`Status::errors`].
    fn errors(&self, cx: &Context) -> Vec<String> {
        if cx.scheme.is_none() || !self.surveys.errors().is_empty() {
            return self.surveys.errors().to_vec();
        }
        if !self.surveys.is_complete() {
            return vec![UNSURVEYED.to_owned()];
        }
        // A LUN outside the set is the problem of the node that uses it.
        let mut errors = exclusion::unreachable_luns(cx, &self.luns, |_, claim| !claim.proposed);
        if errors.is_empty()
            && let Err(obstacle) = exclusion::check_any_lun(cx, &self.luns)
        {
            errors.push(obstacle.text);
        }
        errors
    }

    /// See [`Status::registered`].
    fn registered_nodes(&self, cx: &Context) -> BTreeSet<NodeId> {
        let Some(scheme) = cx.scheme else {
            return BTreeSet::new();
        };
        let has_all_keys = |node: &NodeId| {
            let mut required = self.luns.values().filter(|lun| lun.is_required(cx));
            required.all(|lun| lun.has_key_of(scheme, *node))
        };
        scheme.nodes.iter().copied().filter(has_all_keys).collect()
    }
}
