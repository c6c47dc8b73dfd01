// SPDX-License-Identifier: GPL-2.0-only
//! Settings that work on corosync, and can harm a cluster on Conclave.

use std::path::Path;

use cluster_import::CibFacts;
use cluster_import::Proposal;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_config::Config;
use cmand_config::Layout;
use cmand_config::corosync::CIB;
use cmand_config::corosync::DLM_CONTROLD_PID;

use super::dlm_stonith;

pub(crate) const DEVICE: &str = "the quorum device in corosync.conf has no effect, so half of the \
    nodes cannot continue alone. Disable corosync-qdevice on all nodes, and start witnessd on its \
    HOST. Run `witnessd enrol CLUSTER` there, and pipe its output into `cman_tool witness add \
    HOST` on one node";

pub(crate) const IGNORED_QUORUM: &str = "no-quorum-policy is ignore, but the nodes of a minority \
    do not see each other here, so they would fence each other or run resources twice; run \
    `crm_attribute --name no-quorum-policy --update stop`";

pub(crate) const LAST_MAN_STANDING: &str = "last_man_standing lowers no votes without fenced; \
    remove it from corosync.conf, and use `corosync-quorumtool -e` after a failure";

const NO_FAILOVER: &str = "corosync.conf has two_node, but the survivor of a failure would lose \
    quorum; run `cman_tool config edit`, and set tie_is_quorate in [groupd] to true, or to false \
    if that is intended";

/// Whether two nodes can reach each other and still lack a majority.
pub(crate) fn has_large_minority(layout: &Layout) -> bool {
    let mut votes = Vec::from_iter(layout.nodes.values().map(|node| node.votes));
    votes.sort_unstable();
    let expected = layout.spare_votes + votes.iter().sum::<u32>();
    matches!(votes[..], [one, other, ..] if one + other < cmand_quorum::majority(expected))
}

/// The CIB that Pacemaker has stored on this node.
pub(crate) fn stored_cib() -> CibFacts {
    read_cib(&std::fs::read(CIB).unwrap_or_default())
}

pub(crate) fn read_cib(cib: &[u8]) -> CibFacts {
    CibFacts::read(cib).unwrap_or_default()
}

/// Whether the nodes of a minority would each run the resources.
pub(crate) fn ignores_quorum(cib: &CibFacts, config: &Config) -> bool {
    cib.quorum_policy.as_deref() == Some("ignore") && has_large_minority(&Layout::of(config))
}

/// The health warnings, which groupd publishes.
pub(super) fn warnings(file: &Proposal, active: &Config) -> Vec<Finding> {
    let cib = stored_cib();
    let mut all = Vec::new();
    let mut warn = |check: Check, message: &str| all.push(check.fails(message));
    if file.has_device && active.quorum.witness.is_none() {
        warn(Check::WITNESS_UNAVAILABLE, DEVICE);
    }
    if ignores_quorum(&cib, active) {
        warn(Check::QUORUM_POLICY, IGNORED_QUORUM);
    }
    if active.fence.enabled {
        return all;
    }
    if active.lacks_tie_key() {
        warn(Check::CONFIG_MISMATCH, NO_FAILOVER);
    }
    if file.layout.last_man_standing_s.is_some() {
        warn(Check::CONFIG_MISMATCH, LAST_MAN_STANDING);
    }
    for message in &file.ineffective {
        warn(
            Check::CONFIG_MISMATCH,
            &format!("in corosync.conf, {message}"),
        );
    }
    let uses_dlm = cib.has_controld || Path::new(DLM_CONTROLD_PID).exists();
    if uses_dlm && let Some(fault) = dlm_stonith::fault() {
        warn(Check::PACEMAKER_FENCING, &fault.to_string());
    }
    all
}
