// SPDX-License-Identifier: GPL-2.0-only
//! Whether a LUN's reservations let this node write, and keep a victim from writing.

use std::collections::BTreeSet;

use cmand_view::NodeId;

use super::Lun;
use super::changes::is_obsolete;
use crate::Scheme;
use crate::access::Abort;
use crate::context::Context;
use crate::disk::Error;
use crate::disk::Reservations;
use crate::disk::Type;
use crate::obstacle::Obstacle;
use crate::obstacle::refuse;
use crate::obstacle::wait;

/// The end of a message: the target's error, if there is one.
fn cause(error: Option<&Error>) -> String {
    error.map(|error| format!(": {error}")).unwrap_or_default()
}

impl Lun {
    /// Checks that this node may begin to write.
    pub(crate) fn check_usable(&self, cx: &Context, scheme: &Scheme) -> Result<(), Obstacle> {
        self.check_protected(cx, scheme, self.access.fresh_state(cx.now))?;
        self.check_all_paths_read(cx)
    }

    /// Checks that a victim cannot write.
    pub(crate) fn check_excludes(
        &self,
        cx: &Context,
        scheme: &Scheme,
        victim: NodeId,
    ) -> Result<(), Obstacle> {
        let id = &self.id;
        self.check_supported()?;
        // Another node may have a path, and gets its turn after this failure.
        if self.access.is_lost(cx.now) {
            let cause = cause(self.access.read_error());
            return refuse(format!("this node has no working path to LUN {id}{cause}"));
        }
        let state = self.check_reserved(cx, scheme, self.access.fresh_state(cx.now))?;
        if let Some(entry) = cx.peers.entry(victim, id)
            && entry.claim.in_use
        {
            self.check_distinct(cx, victim, &entry.claim.initiators)?;
        }
        for (path, state) in self.access.fresh_states() {
            if let Some(key) = scheme.key_of(victim, state) {
                self.check_abort_not_missing()?;
                let cause = cause(self.access.change_error());
                let path = &path.name;
                return wait(format!("LUN {id} still has the key {key} on {path}{cause}"));
            }
        }
        self.check_all_paths_read(cx)?;
        if self.access.is_aborting() {
            return wait(format!("LUN {id} has not finished PREEMPT AND ABORT"));
        }
        debug_assert!(
            self.access.fresh_states().all(|(_, state)| {
                state.reserved.is_some() && scheme.key_of(victim, state).is_none()
            }),
            "invariant 7"
        );
        self.check_owners(scheme, state)
    }

    /// Checks that all of this node's paths can write, and that the LUN could be fenced.
    pub(super) fn check_protected(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: Option<&Reservations>,
    ) -> Result<(), Obstacle> {
        let id = &self.id;
        self.check_abort_not_missing()?;
        let state = self.check_reserved(cx, scheme, state)?;
        let cause = cause(self.access.change_error());
        if let Some(key) = state.keys.iter().find(|key| is_obsolete(cx, scheme, **key)) {
            wait(format!(
                "LUN {id} has the key {key} of a fenced or removed node{cause}"
            ))
        } else if !self.access.is_registered(&self.disk) || self.is_registering() {
            wait(format!("LUN {id} has a path that is not registered{cause}"))
        } else if self.access.abort() != Abort::Proved {
            wait(format!(
                "LUN {id} has not answered a test of PREEMPT AND ABORT{cause}"
            ))
        } else {
            Ok(())
        }
    }

    /// Checks that only registered nodes of this cluster can write, and that this node is one.
    fn check_reserved<'a>(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: Option<&'a Reservations>,
    ) -> Result<&'a Reservations, Obstacle> {
        let id = &self.id;
        let state = self.check_suitable(cx, scheme, state)?;
        self.check_in_set(cx)?;
        let cause = cause(self.access.change_error().or(self.access.read_error()));
        if scheme.key_of(cx.node, state).is_none() {
            return wait(format!("LUN {id} does not have this node's key{cause}"));
        }
        if let Some(path) = self.access.dissenting_path() {
            return wait(format!(
                "LUN {id} is reserved, but not on {}: the target's ports do not share their \
                 reservations, so it cannot fence",
                path.name
            ));
        }
        if state.reserved.is_some() {
            return Ok(state);
        }
        self.check_abort_not_missing()?;
        match self.unregistered_member(cx, scheme, state) {
            Some(node) => wait(format!(
                "LUN {id} is not reserved, because node {node} has not registered"
            )),
            None => wait(format!("LUN {id} is not reserved{cause}")),
        }
    }

    /// Checks that the LUN answers, and that nothing keeps the cluster from reserving it.
    fn check_suitable<'a>(
        &self,
        cx: &Context,
        scheme: &Scheme,
        state: Option<&'a Reservations>,
    ) -> Result<&'a Reservations, Obstacle> {
        let id = &self.id;
        self.check_supported()?;
        self.check_distinct(cx, cx.node, &self.disk.initiators)?;
        let Some(state) = state.filter(|_| !self.access.is_down()) else {
            let cause = cause(self.access.read_error());
            return wait(format!("LUN {id} does not answer{cause}"));
        };
        if scheme.has_joined(state) || !self.may_join(scheme, state) {
            self.check_owners(scheme, state)?;
        }
        match state.reserved {
            Some(kind @ Type(number)) if !kind.is_shared() => refuse(format!(
                "LUN {id} is reserved for a single host (type {number})"
            )),
            Some(_) | None => Ok(state),
        }
    }

    pub(crate) fn check_in_set(&self, cx: &Context) -> Result<(), Obstacle> {
        if self.is_in_set {
            return Ok(());
        }
        let node = self.blind_member(cx).unwrap_or(cx.node);
        wait(format!(
            "LUN {} is not protected, because node {node} cannot read it; present it to all nodes",
            self.id
        ))
    }

    fn check_supported(&self) -> Result<(), Obstacle> {
        if self.access.is_down() && self.access.read_error() == Some(&Error::Unsupported) {
            return refuse(format!(
                "LUN {} does not support persistent reservations",
                self.id
            ));
        }
        Ok(())
    }

    fn check_abort_not_missing(&self) -> Result<(), Obstacle> {
        match self.access.abort() {
            Abort::Missing(_) => refuse(format!(
                "LUN {} rejects PREEMPT AND ABORT, so it cannot fence; use another target, or \
                 fence by power",
                self.id
            )),
            Abort::Unproved | Abort::Proved => Ok(()),
        }
    }

    fn check_all_paths_read(&self, cx: &Context) -> Result<(), Obstacle> {
        match self.access.unread_path(cx.now) {
            Some(path) => wait(format!("LUN {} has not answered on {}", self.id, path.name)),
            None => Ok(()),
        }
    }

    /// Checks that the target can tell a node with these initiator names from all others.
    pub(super) fn check_distinct(
        &self,
        cx: &Context,
        node: NodeId,
        names: &BTreeSet<String>,
    ) -> Result<(), Obstacle> {
        let id = &self.id;
        for (other, claim) in cx.peers.claims(id).filter(|(other, _)| *other != node) {
            if let Some(name) = names.intersection(&claim.initiators).next() {
                return refuse(format!(
                    "LUN {id}: nodes {node} and {other} share the initiator name {name}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that all keys are this cluster's, which is invariant 6. An unknown key could be one
    /// that a node had under an earlier configuration.
    pub(super) fn check_owners(
        &self,
        scheme: &Scheme,
        state: &Reservations,
    ) -> Result<(), Obstacle> {
        match scheme.foreign_key(state) {
            Some(key) => refuse(format!(
                "LUN {} has the key {key}, which is not from this cluster; if it is a retired \
                 machine's, remove it with `sg_persist --out --preempt`",
                self.id
            )),
            None => Ok(()),
        }
    }
}
