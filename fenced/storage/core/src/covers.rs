// SPDX-License-Identifier: GPL-2.0-only
//! The check before a lockspace uses a disk. Such a request is a *cover*.
//!
//! With reservations, it waits until they protect the lockspace's LUNs. Without, it only refuses
//! what a survey finds unsafe.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Instant;

use crate::Output;
use crate::context::Context;
use crate::disk::Disk;
use crate::disk::LunId;
use crate::io::Outbox;
use crate::lun::Lun;
use crate::obstacle;
use crate::obstacle::Obstacle;
use crate::obstacle::refuse;
use crate::obstacle::wait;
use crate::surveys::Surveys;

/// How long a cover waits while this node is quorate. That lets the other nodes finish a rescan.
pub(crate) const COVER_MS: u64 = 30_000;

/// How long a cover waits for its survey in a cluster without reservations. It then succeeds.
const SURVEY_MS: u64 = 5_000;

/// The state of a cover's lockspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It writes nothing until the cover has succeeded.
    Starting,
    /// It writes to its new LUNs whatever the answer is.
    Running,
}

#[derive(Debug)]
struct Cover {
    lockspace: String,
    stage: Stage,
    /// The logical time of the request. Only a later survey has the lockspace's disks.
    asked: u64,
    asked_at: Instant,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Covers {
    /// By the number of their request.
    waiting: BTreeMap<u64, Cover>,
    /// The lockspaces that were refused, while surveys still show them.
    refused: BTreeSet<String>,
}

impl Covers {
    pub(crate) fn add(
        &mut self,
        now: Instant,
        request: u64,
        lockspace: String,
        stage: Stage,
        out: &mut Outbox,
    ) {
        self.refused.remove(&lockspace);
        let cover = Cover {
            lockspace,
            stage,
            asked: out.tick(),
            asked_at: now,
            deadline: now.after(COVER_MS),
        };
        self.waiting.insert(request, cover);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The lockspaces that wait to start.
    pub(crate) fn lockspaces(&self) -> impl Iterator<Item = &String> {
        let all = self.waiting.values();
        all.filter(|cover| cover.stage == Stage::Starting)
            .map(|cover| &cover.lockspace)
    }

    /// Whether every lockspace on this disk is waiting or refused, so that none can write.
    pub(crate) fn holds_back(&self, disk: &Disk) -> bool {
        disk.users.keys().all(|user| {
            self.refused.contains(user) || self.lockspaces().any(|lockspace| lockspace == user)
        })
    }

    /// Answers the requests that are decided. `is_announced`: the domain has this node's claims.
    pub(crate) fn answer(
        &mut self,
        cx: &Context,
        luns: &BTreeMap<LunId, Lun>,
        surveys: &Surveys,
        is_announced: bool,
        out: &mut Outbox,
    ) {
        self.refused.retain(|lockspace| {
            luns.values()
                .any(|lun| lun.disk.users.contains_key(lockspace))
        });
        self.waiting.retain(|request, cover| {
            if !cx.is_sound() {
                cover.deadline = cx.now.after(COVER_MS);
            }
            let result = cover.check(cx, luns, surveys, is_announced);
            let Some(answer) = obstacle::answer(result, cx.now >= cover.deadline) else {
                return true;
            };
            if answer.is_err() && cover.stage == Stage::Starting {
                self.refused.insert(cover.lockspace.clone());
            }
            out.push(Output::Answer(*request, answer));
            false
        });
    }
}

impl Cover {
    fn check(
        &self,
        cx: &Context,
        luns: &BTreeMap<LunId, Lun>,
        surveys: &Surveys,
        is_announced: bool,
    ) -> Result<(), Obstacle> {
        if cx.scheme.is_none() && cx.now.since(self.asked_at) >= SURVEY_MS {
            return Ok(());
        }
        if !surveys.has_resolved(&self.lockspace, self.asked) {
            return wait("fenced has not found its disks; a disk or `pvs` may hang");
        }
        if let Some(reason) = surveys.refusal(&self.lockspace) {
            return refuse(reason);
        }
        let Some(scheme) = cx.scheme else {
            return Ok(());
        };
        let used = luns
            .values()
            .filter(|lun| lun.disk.users.contains_key(&self.lockspace));
        obstacle::all(used.map(|lun| lun.check_usable(cx, scheme)))?;
        if !is_announced {
            return wait("the other nodes have not received the list of its disks");
        }
        Ok(())
    }
}
