// SPDX-License-Identifier: GPL-2.0-only
//! Collects one report: asks the nodes for their waits, then for details, and fenced for progress.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dlm_controld_client::blockers::Blockers;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::exchange::Answers;
use dlm_controld_core::waits::exchange::MESSAGE_LIMIT;
use dlm_waits::Findings;
use dlm_waits::report::NodeReport;
use dlm_waits::report::Wanted;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::local::Local;
use super::peers::Peers;
use super::readers::Question;
use super::requesters::Names;

/// Bytes of all answers of a round together.
const ROUND_BYTES: usize = 1024 * 1024;

/// Returns the report, and the processor time that the nodes spent on it.
pub(super) async fn gather(
    local: &Arc<Local>,
    peers: &Peers,
    names: Names,
) -> (Blockers, Duration) {
    let own = Arc::clone(local);
    let overview = spawn_blocking(move || own.overview().ok())
        .await
        .ok()
        .flatten();
    let mut findings = Findings {
        names: (*names).clone(),
        ..Findings::default()
    };
    // Group messages are not delivered without quorum.
    let is_quorate = overview.as_ref().is_none_or(|(status, _)| status.quorate);
    let nodes: BTreeSet<NodeId> = names.keys().copied().filter(|_| is_quorate).collect();
    let limit = (ROUND_BYTES / names.len().max(1)).min(MESSAGE_LIMIT);

    let answers = peers.ask(nodes, &Question::Waits { limit }).await;
    findings.reports = decode(answers, "did not answer", &mut findings.missing);
    let nodes = findings.reports.keys().copied().collect();
    if let Some((status, lockspaces)) = overview {
        // The state of the lockspaces is known even if the kernel does not answer.
        let fallback = NodeReport {
            lockspaces,
            ..NodeReport::default()
        };
        findings.reports.entry(local.node).or_insert(fallback);
        let members = findings.spaces().flat_map(|(.., space)| &space.members);
        let expected: BTreeSet<NodeId> = members.chain(&status.daemons).copied().collect();
        for node in expected
            .into_iter()
            .filter(|node| !findings.reports.contains_key(node))
        {
            findings
                .missing
                .entry(node)
                .or_insert(match status.daemons.contains(&node) {
                    _ if !is_quorate => "cannot be asked without quorum",
                    true => "its dlm_controld does not report waits",
                    false => "the node or its dlm_controld is down",
                });
        }
    }

    let is_stalled = findings.spaces().any(|(.., space)| space.stall.is_some());
    let own = Arc::clone(local);
    let fencing = is_stalled.then(|| spawn_blocking(move || own.fencing()));
    let wanted = findings.wanted();
    if wanted != Wanted::default() {
        let answers = peers.ask(nodes, &Question::Details { wanted, limit }).await;
        findings.details = decode(
            answers,
            "did not describe its processes",
            &mut findings.missing,
        );
    }
    if let Some(fencing) = fencing {
        findings.fencing = fencing.await.unwrap_or_default();
    }
    let costs = findings.reports.values().map(|report| report.cost_ms);
    let costs = costs.chain(findings.details.values().map(|details| details.cost_ms));
    (
        findings.report(),
        Duration::from_millis(costs.fold(0, u64::saturating_add)),
    )
}

fn decode<T: DeserializeOwned>(
    answers: Answers,
    silence: &'static str,
    missing: &mut BTreeMap<NodeId, &'static str>,
) -> BTreeMap<NodeId, T> {
    for node in answers.silent {
        missing.entry(node).or_insert(silence);
    }
    let mut decoded = BTreeMap::new();
    for (node, bytes) in answers.received {
        if let Ok(answer) = serde_json::from_slice(&bytes) {
            decoded.insert(node, answer);
        } else {
            missing.insert(node, "sent an answer that this release cannot decode");
        }
    }
    decoded
}
