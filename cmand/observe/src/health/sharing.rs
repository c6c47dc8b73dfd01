// SPDX-License-Identifier: GPL-2.0-only
//! The findings that members share. cmand multicasts them, each as a topic and a message.

use cmand_client::health::Topic;

use super::Check;
use super::Finding;
use super::Subject;
use crate::snapshot::Snapshot;

/// The findings that the other members cannot make themselves, the critical ones first.
#[must_use]
pub fn shared(snapshot: &Snapshot) -> Vec<(Topic, String)> {
    let findings = super::check(snapshot).into_iter();
    findings
        .filter_map(|finding| Some((finding.topic?, finding.message)))
        .collect()
}

/// For people: a finding that several nodes report appears once, with their names. `own` is the
/// name of this node.
#[must_use]
pub fn merged(findings: &[Finding], own: &str) -> Vec<Finding> {
    let is_equal = |one: &Finding, other: &Finding| {
        one.check == other.check && one.original_message() == other.original_message()
    };
    let mut merged = Vec::new();
    for (place, finding) in findings.iter().enumerate() {
        if findings[..place]
            .iter()
            .any(|earlier| is_equal(earlier, finding))
        {
            continue;
        }
        let equal = findings.iter().filter(|other| is_equal(other, finding));
        // The remedy of this node's finding needs no login elsewhere.
        let local = equal.clone().find(|other| other.peer.is_none());
        let mut finding = local.unwrap_or(finding).clone();
        let mut reporters = Vec::from_iter(equal.map(|other| other.peer.as_deref().unwrap_or(own)));
        reporters.sort_unstable();
        reporters.dedup();
        if reporters.len() > 1 {
            let names = reporters.join(", ");
            finding.message = format!("{names} report: {}", finding.original_message());
        }
        merged.push(finding);
    }
    merged
}

pub(super) fn of_topic(topic: Topic, message: &str) -> Finding {
    let files = [
        Topic::ConfigFile,
        Topic::KeyFile,
        Topic::SecretsFile,
        Topic::Heuristics,
        Topic::Drill,
    ];
    let finding = Check::of_topic(topic).fails(message);
    if topic == Topic::WatchdogDriver {
        finding.about(Subject::WatchdogDriver)
    } else if files.contains(&topic) {
        finding.about(Subject::Files)
    } else {
        finding
    }
}
