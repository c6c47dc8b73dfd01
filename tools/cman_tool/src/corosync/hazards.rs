// SPDX-License-Identifier: GPL-2.0-only
//! Settings that work on corosync, and can harm a cluster on Conclave.

use cluster_import::Proposal;
use cluster_observe::health::Check;
use cmand_config::Config;
use cmand_config::Layout;
use cmand_config::corosync::CIB;

pub(crate) const DEVICE: &str = "the quorum device in corosync.conf has no effect, so half of the \
    nodes cannot continue alone. Disable corosync-qdevice on all nodes, and start witnessd on its \
    HOST. Run `witnessd enrol CLUSTER` there, and pipe its output into `cman_tool witness add \
    HOST` on one node";

pub(crate) const IGNORED_QUORUM: &str = "no-quorum-policy is ignore, but the nodes of a minority \
    do not see each other here, so they would fence each other or run resources twice; run \
    `crm_attribute --name no-quorum-policy --update stop`";

/// Whether two nodes can reach each other and still lack a majority.
pub(crate) fn has_large_minority(layout: &Layout) -> bool {
    let mut votes = Vec::from_iter(layout.nodes.values().map(|it| it.votes));
    votes.sort_unstable();
    let expected = layout.spare_votes + votes.iter().sum::<u32>();
    matches!(votes[..], [one, other, ..] if one + other < cmand_quorum::majority(expected))
}

/// The `no-quorum-policy` that Pacemaker has stored on this node.
pub(crate) fn stored_policy() -> Option<String> {
    cluster_import::quorum_policy(&std::fs::read(CIB).ok()?)
}

/// The health warnings, which groupd publishes.
pub(super) fn warnings(file: &Proposal, active: &Config) -> Vec<(Check, &'static str)> {
    let mut all = Vec::new();
    if file.has_device && active.quorum.witness.is_none() {
        all.push((Check::WITNESS_UNAVAILABLE, DEVICE));
    }
    if has_large_minority(&Layout::of(active)) && stored_policy().as_deref() == Some("ignore") {
        all.push((Check::QUORUM_POLICY, IGNORED_QUORUM));
    }
    all
}
