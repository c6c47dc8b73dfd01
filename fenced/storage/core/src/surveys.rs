// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the list of this node's LUNs current, with one survey at a time.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;

use crate::STALL_MS;
use crate::Scheme;
use crate::disk::ALL_GROUPS;
use crate::disk::Answer;
use crate::disk::Job;
use crate::disk::LunId;
use crate::disk::Outcome;
use crate::disk::Scope;
use crate::disk::Survey;
use crate::io::Outbox;
use crate::lun::Lun;

/// A successful survey.
#[derive(Debug, Clone, Copy)]
struct Finished {
    /// The logical time at which it began.
    number: u64,
    ended_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Surveys {
    /// The number of the running survey.
    job: Option<u64>,
    is_due: bool,
    last: Option<Finished>,
    /// The logical time of the last change of the configuration.
    configured: u64,
    /// See [`Survey::errors`].
    errors: Vec<String>,
    /// See [`Survey::unresolved`].
    unresolved: BTreeSet<String>,
    /// See [`Survey::refusals`].
    refusals: BTreeMap<String, String>,
}

impl Surveys {
    pub(crate) fn request(&mut self) {
        self.is_due = true;
    }

    pub(crate) fn reconfigure(&mut self, out: &mut Outbox) {
        self.is_due = true;
        self.configured = out.tick();
    }

    /// Whether a survey has succeeded under the active configuration.
    pub(crate) fn is_complete(&self) -> bool {
        self.last.is_some_and(|last| last.number > self.configured)
    }

    /// Whether jobs are being executed, so that a missing read is the disk's fault.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        self.last
            .is_some_and(|last| now.since(last.ended_at) < STALL_MS)
    }

    /// Whether a survey that began after this logical time has found a lockspace's disks.
    pub(crate) fn has_resolved(&self, lockspace: &str, since: u64) -> bool {
        self.last.is_some_and(|last| last.number > since) && !self.unresolved.contains(lockspace)
    }

    /// Why the last survey has found the disks of a starting lockspace unsafe.
    pub(crate) fn refusal(&self, lockspace: &str) -> Option<&String> {
        self.refusals.get(lockspace)
    }

    /// Whether the last survey had the disks of all volume groups that it asked for.
    pub(crate) fn has_resolved_all(&self) -> bool {
        self.unresolved.is_empty()
    }

    pub(crate) fn errors(&self) -> &[String] {
        &self.errors
    }

    /// Starts a survey if one is due. `starting` are the lockspaces that wait for a cover, and
    /// `has_luns` says that this daemon has once held all its LUNs.
    pub(crate) fn poll<'a>(
        &mut self,
        scheme: Option<&Scheme>,
        starting: impl Iterator<Item = &'a String>,
        has_luns: bool,
        out: &mut Outbox,
    ) {
        if self.job.is_some() || !self.is_due {
            return;
        }
        self.is_due = false;
        let mut scope = Scope {
            starting: starting.cloned().collect(),
            ..Scope::default()
        };
        if let Some(scheme) = scheme {
            scope.listed = Some(scheme.listed.keys().cloned().collect());
            scope.needs_whole = scheme.is_native;
            scope.groups = groups_to_look_up(scheme, &scope.starting, has_luns);
        }
        self.job = Some(out.start(Job::Survey(scope)));
    }

    /// Takes the result of the running survey out of `done`.
    pub(crate) fn collect(
        &mut self,
        now: Instant,
        done: &mut BTreeMap<u64, Outcome>,
        luns: &mut BTreeMap<LunId, Lun>,
        out: &mut Outbox,
    ) {
        let Some((number, outcome)) = self.job.and_then(|job| done.remove_entry(&job)) else {
            return;
        };
        self.job = None;
        match outcome {
            Ok(Answer::Survey(survey)) => {
                self.last = Some(Finished {
                    number,
                    ended_at: now,
                });
                self.apply(survey, luns, out);
            }
            Ok(Answer::Done | Answer::Keys(_)) => {}
            Err(error) => self.errors = vec![format!("cannot list the disks: {error}")],
        }
    }

    fn apply(&mut self, survey: Survey, luns: &mut BTreeMap<LunId, Lun>, out: &mut Outbox) {
        self.errors = survey.errors;
        self.unresolved = survey.unresolved;
        self.refusals = survey.refusals;
        luns.retain(|id, lun| survey.disks.contains_key(id) || lun.is_registering());
        for (id, disk) in survey.disks {
            let lun = luns.entry(id).or_insert_with_key(|id| Lun::new(id.clone()));
            if lun.disk != disk {
                lun.disk = disk;
                lun.invalidate(out);
            }
        }
    }
}

/// A derived key shows that a LUN is this cluster's, but a configured one does not. A cluster with
/// configured keys therefore asks LVM when a group starts, or it could not write to an idle LUN
/// that it has reserved earlier. `fence_scsi` without a list begins with all groups, as the agent
/// does.
fn groups_to_look_up(
    scheme: &Scheme,
    starting: &BTreeSet<String>,
    has_luns: bool,
) -> BTreeSet<String> {
    if scheme.key.is_none() {
        return BTreeSet::new();
    }
    let groups = starting
        .iter()
        .filter_map(|lockspace| lockspace.strip_prefix("lvm_"));
    let mut groups: BTreeSet<String> = groups
        .filter(|name| *name != "global")
        .map(str::to_owned)
        .collect();
    if !scheme.is_native && scheme.listed.is_empty() && !has_luns {
        groups.insert(ALL_GROUPS.to_owned());
    }
    groups
}
