// SPDX-License-Identifier: GPL-2.0-only
//! Nodes whose protocol is below the minimum.

use cmand_view::protocols::CMAND;
use cmand_view::protocols::TOO_OLD;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use crate::NodeId;

/// Three nodes that have started together.
fn with_outdated(nodes: &[u32]) -> Cluster {
    let mut cluster = Cluster::new(1, 3);
    for node in nodes {
        cluster.nodes.get_mut(&NodeId(*node)).unwrap().protocol = CMAND.min - 1;
    }
    cluster.start_all();
    cluster.run(10 * DETECTION_MS);
    cluster
}

#[test]
fn a_cluster_rejects_an_outdated_node_and_tells_it_the_upgrade_step() {
    let cluster = with_outdated(&[3]);
    let status = cluster.core(1).status(cluster.now);
    assert!(status.quorate && status.members == 2, "{status:?}");
    let refusals = &cluster.history.refused;
    assert!(refusals[0].ends_with(TOO_OLD), "{refusals:?}");
}

#[test]
fn a_node_that_was_upgraded_too_early_says_so_and_stops_no_other() {
    let cluster = with_outdated(&[2, 3]);
    let status = cluster.core(1).status(cluster.now);
    assert!(!status.quorate);
    let cause = format!("n2 {TOO_OLD}");
    assert!(status.reason.contains(&cause), "{}", status.reason);
    assert_eq!(cluster.history.refused, Vec::<String>::new());
}
