// SPDX-License-Identifier: GPL-2.0-only
//! The lockspaces that wait for the protection of their LUNs. Such a request is a *cover*.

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
use crate::obstacle::wait;
use crate::surveys::Surveys;

/// How long a cover waits while this node is quorate. That lets the other nodes finish a rescan.
pub(crate) const COVER_MS: u64 = 30_000;

#[derive(Debug)]
struct Cover {
    lockspace: String,
    /// The logical time of the request. Only a later survey has the lockspace's disks.
    asked: u64,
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
    pub(crate) fn add(&mut self, now: Instant, request: u64, lockspace: String, out: &mut Outbox) {
        self.refused.remove(&lockspace);
        let cover = Cover {
            lockspace,
            asked: out.tick(),
            deadline: now.after(COVER_MS),
        };
        self.waiting.insert(request, cover);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The waiting lockspaces.
    pub(crate) fn lockspaces(&self) -> impl Iterator<Item = &String> {
        self.waiting.values().map(|cover| &cover.lockspace)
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
            if answer.is_err() {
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
        let Some(scheme) = cx.scheme else {
            return Ok(());
        };
        if !surveys.has_resolved(&self.lockspace, self.asked) {
            return wait("fenced has not found its disks; a disk or `pvs` may hang");
        }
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
