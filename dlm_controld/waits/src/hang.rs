// SPDX-License-Identifier: GPL-2.0-only
//! Follows a file system's long wait to its root cause.

use std::collections::BTreeSet;

use dlm_controld_client::blockers::Blockers;
use dlm_controld_client::blockers::Waiter;
use dlm_controld_client::hang::Cause;
use dlm_controld_core::NodeId;

use crate::names;
use crate::names::Role;

/// Why the file system of a lockspace hangs on the node `own`.
#[must_use]
pub fn cause(report: &Blockers, lockspace: &str, own: NodeId, is_frozen: bool) -> Cause {
    let waits = || report.waits.iter().filter(|it| it.lockspace == lockspace);
    // Each node but the one that froze it waits for the freeze lock.
    let freeze = waits().filter(|wait| role(wait) == Role::Freeze);
    let mut freezers = freeze.flat_map(|wait| &wait.blockers);
    let freezer = freezers.find(|it| !it.queued && it.mode == "EX");
    let freezer = freezer.map(|it| it.process.node);
    let is_complete = report.nodes.iter().all(|node| node.problems.is_empty());
    if let Some(node) = freezer.or((is_frozen && is_complete).then_some(own)) {
        return Cause::Frozen { node };
    }
    let mut next = waits().find(|it| it.process.node == own && role(it) != Role::Program);
    let mut seen = BTreeSet::new();
    while let Some(wait) = next {
        if !seen.insert(wait.id) {
            return Cause::Deadlock;
        }
        if let Some(root) = wait.blockers.iter().find(|it| it.waits.is_empty()) {
            let description = wait.resource.description.as_deref();
            return Cause::Held {
                resource: description.unwrap_or("a program's lock").to_owned(),
                node: root.process.node,
                pid: root.process.pid,
            };
        }
        let first = wait.depends_on().next();
        next = report.waits.iter().find(|other| Some(other.id) == first);
    }
    Cause::Unknown
}

fn role(wait: &Waiter) -> Role {
    let resource = &wait.resource;
    let name = match &resource.name_hex {
        Some(digits) => hex::decode(digits).unwrap_or_default(),
        None => resource.name.clone().into_bytes(),
    };
    names::decode(&wait.lockspace, &name).map_or(Role::Program, |meaning| meaning.role)
}
