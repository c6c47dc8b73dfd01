// SPDX-License-Identifier: GPL-2.0-only
//! Joins the nodes' lists of their lockspaces and users.

use std::collections::BTreeMap;

use dlm_controld_client::users::Kind;
use dlm_controld_client::users::Member;
use dlm_controld_client::users::Usage;
use dlm_controld_client::users::Users;
use dlm_controld_core::NodeId;
use serde::Deserialize;
use serde::Serialize;

use crate::report::fit;
use crate::sources::Missing;
use crate::sources::Names;
use crate::sources::sources;

/// One node's part.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    /// Its lockspaces by name.
    pub lockspaces: BTreeMap<String, (Kind, Member)>,
    /// What it could not read.
    pub problems: Vec<String>,
    /// The processor time that reading took, in milliseconds.
    pub cost_ms: u64,
}

impl Answer {
    /// Encodes the answer, leaving out processes and locks if it would exceed `limit` bytes.
    #[must_use]
    pub fn encode(self, limit: usize) -> Vec<u8> {
        fit(self, limit, |answer, quota| {
            for (_, member) in answer.lockspaces.values_mut() {
                let before = member.processes.len() + member.locks.len();
                member.processes.truncate(quota);
                member.locks.truncate(quota);
                member.omitted += before - member.processes.len() - member.locks.len();
            }
            &mut answer.problems
        })
    }
}

/// The listing for clients.
#[must_use]
pub fn report(names: &Names, missing: &Missing, answers: BTreeMap<NodeId, Answer>) -> Users {
    let problems = |node| Some(answers.get(&node)?.problems.clone());
    let nodes = sources(names, missing, problems);
    let mut all = BTreeMap::new();
    for (name, (kind, member)) in answers.into_values().flat_map(|it| it.lockspaces) {
        let usage = all.entry(name).or_insert_with_key(|name| Usage {
            name: name.clone(),
            kind,
            members: Vec::new(),
        });
        // A node that is still joining may not know the kind.
        usage.kind = usage.kind.min(kind);
        usage.members.push(member);
    }
    let mut lockspaces = Vec::from_iter(all.into_values());
    lockspaces.sort_by_key(|usage| usage.kind);
    Users { nodes, lockspaces }
}
