// SPDX-License-Identifier: GPL-2.0-only
//! What this node reports of a LUN: the claim that peers act on, and the problems for operators.

use std::collections::BTreeMap;

use cmand_view::Instant;

use super::Lun;
use crate::Scheme;
use crate::context::Context;
use crate::probe::Probe;
use crate::report::Entry;
use crate::report::Kind;
use crate::report::LIST_LIMIT;
use crate::report::LunClaim;

/// A problem as a report carries it.
type ReportedProblem = (Kind, String);

impl Lun {
    /// Whether this node may be writing to it. A mount that waits for the LUN's admission does not:
    /// it must not keep this node from being fenced.
    fn is_in_use(&self, is_held: bool) -> bool {
        let awaits_admission = self.is_starting && !self.is_in_set;
        is_held || self.disk.is_active && !awaits_admission
    }

    pub(crate) fn claim(&self, now: Instant, is_held: bool) -> LunClaim {
        LunClaim {
            wanted: self.is_wanted(),
            proposed: !self.is_in_set,
            readable: self.is_readable(now),
            in_use: self.is_in_use(is_held),
            registering: self.is_registering(),
            registered: self.access.is_registered(&self.disk) && !self.is_registering(),
            initiators: self.disk.initiators.clone(),
        }
    }

    /// `None` if the LUN is not watched.
    pub(crate) fn entry(&self, cx: &Context, is_held: bool) -> Option<Entry> {
        let probe = self.probe.as_ref()?;
        let paths = probe.paths(cx.now, &self.disk);
        let mut problems = Vec::from_iter(self.path_problem(cx.now, probe, &paths));
        if let Some(scheme) = cx.scheme {
            problems.extend(self.reservation_problems(cx, scheme, is_held));
        }
        let state = cx.scheme.and(self.access.state());
        let is_on_lun = |key: &_| state.is_some_and(|state| state.keys.contains(key));
        Some(Entry {
            claim: self.claim(cx.now, is_held),
            users: self.disk.users.values().take(LIST_LIMIT).cloned().collect(),
            key: self.access.key().filter(is_on_lun),
            reserved: state.is_some_and(|state| state.reserved.is_some()),
            read_age_ms: probe.age_ms(cx.now),
            problems,
            paths: paths.into_iter().take(LIST_LIMIT).collect(),
        })
    }

    fn path_problem(
        &self,
        now: Instant,
        probe: &Probe,
        paths: &BTreeMap<String, bool>,
    ) -> Option<ReportedProblem> {
        let id = &self.id;
        if let Some(stalled_ms) = probe.stalled_ms(now) {
            let kind = if self.is_wanted() {
                Kind::Stalled
            } else {
                Kind::Degraded
            };
            let seconds = stalled_ms / 1000;
            return Some((
                kind,
                format!("LUN {id} has not answered a read for {seconds} s"),
            ));
        }
        let failed = paths.values().filter(|works| !**works).count();
        let text = format!("LUN {id} has lost {failed} of {} paths", paths.len());
        (failed > 0).then_some((Kind::Degraded, text))
    }

    fn reservation_problems(
        &self,
        cx: &Context,
        scheme: &Scheme,
        is_held: bool,
    ) -> Vec<ReportedProblem> {
        let id = &self.id;
        let mut found = Vec::new();
        if self.is_required(cx) || self.is_in_use(is_held) {
            found.extend(self.protection_problem(cx, scheme));
        }
        if !self.is_required(cx) {
            return found;
        }
        for node in cx.cluster.survivors() {
            let is_silent = cx.peers.report(node).is_none();
            if is_silent && self.is_wanted() && self.locks_out(scheme, node) {
                let text = format!(
                    "node {node} cannot write to LUN {id}; start or upgrade its fenced, or list \
                     the LUN"
                );
                found.push((Kind::Degraded, text));
            }
        }
        let state = self.access.state();
        if state.is_some_and(|state| state.reserved.is_some() && !state.is_persistent) {
            let text = format!("LUN {id} would lose its reservations in a restart of the target");
            found.push((Kind::Volatile, text));
        }
        if let Some(error) = self.access.multipath_error()
            && self.disk.map.is_some()
        {
            found.push((Kind::Degraded, format!("LUN {id}: {error}")));
        }
        found
    }

    fn protection_problem(&self, cx: &Context, scheme: &Scheme) -> Option<ReportedProblem> {
        let state = self.access.state();
        if let Err(obstacle) = self.check_protected(cx, scheme, state) {
            return Some((Kind::Unprotected, obstacle.text));
        }
        let obstacle = self.check_owners(scheme, state?).err()?;
        Some((Kind::Unprotected, obstacle.text))
    }
}
