// SPDX-License-Identifier: GPL-2.0-only
//! Collects one report from all nodes. Each function also returns the processor time that it cost
//! them, which limits how often an unprivileged user gets a new one.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dlm_controld_client::Status;
use dlm_controld_client::blockers::Blockers;
use dlm_controld_client::hot::Hot;
use dlm_controld_client::hot::SAMPLE;
use dlm_controld_client::users::Users;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::exchange::Answers;
use dlm_controld_core::waits::exchange::MESSAGE_LIMIT;
use dlm_waits::Findings;
use dlm_waits::report::NodeReport;
use dlm_waits::report::Space;
use dlm_waits::report::Wanted;
use dlm_waits::sources::Missing;
use dlm_waits::sources::Names;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::local::Local;
use super::peers::Peers;
use super::readers::Question;

/// Bytes of all answers of a round together.
const ROUND_BYTES: usize = 1024 * 1024;

/// Whether a wait report has paths. Finding them keeps a mount busy for a moment.
#[derive(PartialEq, Eq)]
pub(super) enum Paths {
    Find,
    Skip,
}

/// What this node knows before it asks.
struct Survey {
    /// `None` if the daemon's loop does not answer.
    status: Option<Box<Status>>,
    lockspaces: BTreeMap<String, Space>,
    names: Names,
    missing: Missing,
}

impl Survey {
    /// Without `names`, the nodes go by their ids.
    async fn take(local: &Arc<Local>, names: Option<&Names>) -> Self {
        let own = Arc::clone(local);
        let overview = spawn_blocking(move || own.overview().ok()).await;
        let (status, lockspaces) = overview.ok().flatten().unzip();
        let ids = status.iter().flat_map(|it| &it.nodes).map(|it| it.node);
        let numbered = ids.map(|node| (node, format!("node {node}")));
        Self {
            names: names.cloned().unwrap_or_else(|| numbered.collect()),
            status,
            lockspaces: lockspaces.unwrap_or_default(),
            missing: Missing::new(),
        }
    }

    fn is_quorate(&self) -> bool {
        self.status.as_ref().is_none_or(|status| status.quorate)
    }

    /// The size of one node's answer.
    fn limit(&self) -> usize {
        (ROUND_BYTES / self.names.len().max(1)).min(MESSAGE_LIMIT)
    }

    /// Asks all nodes, and notes those that may have locks but give no answer.
    async fn ask<T: DeserializeOwned>(
        &mut self,
        peers: &Peers,
        question: &Question,
    ) -> BTreeMap<NodeId, T> {
        // Group messages are not delivered without quorum.
        let nodes = self.names.keys().copied().filter(|_| self.is_quorate());
        let answers = peers.ask(nodes.collect(), question).await;
        let answers = decode(answers, "did not answer", &mut self.missing);
        let mut expected = BTreeSet::new();
        expected.extend(self.lockspaces.values().flat_map(|space| &space.members));
        if let Some(status) = &self.status {
            let nodes = status.nodes.iter();
            let in_doubt = nodes.filter(|it| !status.quorate || it.must_be_fenced.is_some());
            expected.extend(in_doubt.map(|it| it.node).chain(status.daemons.clone()));
        }
        expected.retain(|node| !answers.contains_key(node));
        self.note_absent(expected);
        answers
    }

    fn note_absent(&mut self, nodes: BTreeSet<NodeId>) {
        let Some(status) = &self.status else { return };
        for node in nodes {
            let reason = match status.daemons.contains(&node) {
                _ if !status.quorate => "cannot be asked without quorum",
                true => "its dlm_controld does not report waits",
                false => "the node or its dlm_controld is down",
            };
            self.missing.entry(node).or_insert(reason);
        }
    }
}

/// Asks the nodes for their waits, then for details, and fenced for progress.
pub(super) async fn blockers(
    local: &Arc<Local>,
    peers: &Peers,
    names: Option<&Names>,
    paths: Paths,
) -> (Blockers, Duration) {
    let mut survey = Survey::take(local, names).await;
    let limit = survey.limit();
    let mut findings = Findings {
        reports: survey.ask(peers, &Question::Waits { limit }).await,
        ..Findings::default()
    };
    let nodes = findings.reports.keys().copied().collect();
    if survey.status.is_some() {
        // The state of the lockspaces is known even if the kernel does not answer.
        let fallback = NodeReport {
            lockspaces: std::mem::take(&mut survey.lockspaces),
            ..NodeReport::default()
        };
        findings.reports.entry(local.node).or_insert(fallback);
    }
    let members = findings.spaces().flat_map(|(.., space)| &space.members);
    let absent = members.filter(|node| !findings.reports.contains_key(node));
    survey.note_absent(absent.copied().collect());
    (findings.names, findings.missing) = (survey.names, survey.missing);

    let is_stalled = findings.spaces().any(|(.., space)| space.stall.is_some());
    let own = Arc::clone(local);
    let fencing = is_stalled.then(|| spawn_blocking(move || own.fencing()));
    let mut wanted = findings.wanted();
    wanted.objects.retain(|_, _| paths == Paths::Find);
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

/// Asks for the lockspaces, with or without their processes and locks.
pub(super) async fn users(
    local: &Arc<Local>,
    peers: &Peers,
    names: &Names,
    has_holders: bool,
) -> (Users, Duration) {
    let mut survey = Survey::take(local, Some(names)).await;
    let question = match (has_holders, survey.limit()) {
        (true, limit) => Question::Users { limit },
        (false, _) => Question::Storage,
    };
    let answers: BTreeMap<_, dlm_waits::users::Answer> = survey.ask(peers, &question).await;
    let costs = answers.values().map(|answer| answer.cost_ms);
    let cost = Duration::from_millis(costs.fold(0, u64::saturating_add));
    let report = dlm_waits::users::report(names, &survey.missing, answers);
    (report, cost)
}

/// Has all nodes take a sample.
pub(super) async fn hot(local: &Arc<Local>, peers: &Peers, names: &Names) -> (Hot, Duration) {
    let mut survey = Survey::take(local, Some(names)).await;
    let answers = survey.ask(peers, &Question::Hot).await;
    let report = dlm_waits::hot::report(names, &survey.missing, &answers);
    (report, SAMPLE)
}

fn decode<T: DeserializeOwned>(
    answers: Answers,
    silence: &'static str,
    missing: &mut Missing,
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
