// SPDX-License-Identifier: GPL-2.0-only
//! Derives log lines and the status field `last_failure` from the domain's effects and the
//! agents' results. No decision depends on it.

use std::collections::BTreeSet;

use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::sequence::Done;
use fenced_core::victim::Record;

use crate::report;
use crate::settings::Settings;

#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The error, and the victim if there was one.
    last_failure: (String, Option<NodeId>),
    /// Victims whose current attempt is not logged, because many have failed before it.
    quiet: BTreeSet<NodeId>,
}

impl Journal {
    /// The last error of this node's agents since a victim was fenced; empty if there is none.
    pub(crate) fn last_failure(&self) -> &str {
        &self.last_failure.0
    }

    pub(crate) fn last_failed(&self) -> Option<NodeId> {
        self.last_failure.1
    }

    pub(crate) fn record(&mut self, effect: &Effect, domain: &Domain, settings: &Settings) {
        let name = |node: &NodeId| settings.name(*node);
        match effect {
            Effect::Accused { node, reason } => {
                tracing::info!(%node, name = name(node), %reason, "must be fenced");
            }
            Effect::Fence {
                node,
                attempt,
                verbose: true,
                is_tie,
                ..
            } => {
                tracing::info!(%node, name = name(node), attempt, is_tie, "fencing");
                self.quiet.remove(node);
            }
            Effect::Fence { node, .. } => {
                self.quiet.insert(*node);
            }
            Effect::Announced { node, run, step } => {
                tracing::debug!(%node, by = %run.by, step, "agent announced");
            }
            Effect::Failed { node, run, error } => {
                tracing::debug!(%node, by = %run.by, error, "operation ended without success");
            }
            Effect::ResetRequested { node } => tracing::warn!(
                %node, name = name(node),
                "resetting an expelled node at its request, so that its votes can restore quorum"
            ),
            Effect::TieOpened { node, delay_ms } => tracing::warn!(
                %node, name = name(node), delay_ms,
                "tie: the other node must be fenced before this node regains quorum"
            ),
            Effect::Cleared { node, record } => {
                let (how, by) = (report::how(record.how), record.by);
                tracing::info!(%node, name = name(node), %how, %by, "fenced");
                self.last_failure = (String::new(), None);
            }
            Effect::Returned { node, record } => log_false_success(*node, record, settings),
            Effect::Known => {
                let members = domain.members().len();
                tracing::info!(members, "fence domain state synchronized");
            }
            Effect::Unheard { nodes } => tracing::warn!(
                nodes = Vec::from_iter(nodes.iter().map(name)).join(","),
                "continuing without the saved victims of these members; check that fenced runs there"
            ),
            Effect::GaveUp { heard, bytes } => {
                let why = "too many messages were buffered during the state transfer";
                tracing::warn!(heard, bytes, why, "requesting the fence domain state again");
            }
            Effect::Unsent(large) => {
                let remedy = "run `fence_tool ack` for victims that you have verified to be off";
                tracing::error!(
                    %large, remedy,
                    "cannot send the fence domain state to joining nodes: it is too large"
                );
            }
            Effect::Send(_)
            | Effect::Begin { .. }
            | Effect::Abandon { .. }
            | Effect::Spare { .. }
            | Effect::TieBroken { .. }
            | Effect::Open { .. }
            | Effect::Changed
            | Effect::Answered { .. } => {}
        }
    }

    /// Records the end of this node's operation against `node`.
    pub(crate) fn record_result(
        &mut self,
        node: NodeId,
        result: &Result<Done, String>,
        settings: &Settings,
    ) {
        let name = settings.name(node);
        match result {
            Ok(done) => {
                let method = &done.name;
                tracing::info!(%node, name, method, "agent reports success");
                for why in &done.failures {
                    let text = "an earlier fence method failed; fix it before it is needed again";
                    tracing::warn!(%node, name, %why, "{text}");
                }
            }
            Err(why) => {
                if !self.quiet.contains(&node) {
                    tracing::error!(%node, name, %why, "fencing failed; retrying");
                }
                self.last_failure = (format!("{name}: {why}"), Some(node));
            }
        }
    }

    pub(crate) fn record_unfencing_error(&mut self, why: String) {
        tracing::error!(%why, "cannot unfence this node; retrying");
        self.last_failure = (why, None);
    }
}

fn log_false_success(node: NodeId, record: &Record, settings: &Settings) {
    let method = settings.plan.method_name(node, record.method);
    let (how, by) = (report::how(record.how), record.by);
    let remedy = "check that the plug belongs to the node, and check shared storage for corruption";
    tracing::error!(
        %node, name = settings.name(node), method, %how, %by, remedy,
        "false fencing success: the node is reachable in a boot that should have ended"
    );
}
