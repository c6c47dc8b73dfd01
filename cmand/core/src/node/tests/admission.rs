// SPDX-License-Identifier: GPL-2.0-only
//! The causes that the status gives for a node that is not admitted, or for a bad link.

use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::scenarios::whole;

/// n1 and n2 have a view. n3 starts after `prepare`, and waits.
fn joining(prepare: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(NodeId(1));
    cluster.start(NodeId(2));
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    prepare(&mut cluster);
    cluster.start(NodeId(3));
    cluster.run(5 * DETECTION_MS);
    cluster
}

#[test]
fn a_joiner_and_the_members_name_the_member_that_it_cannot_reach() {
    for (from, to, cause) in [
        (3, 2, "n2 does not receive this node's packets, although n1"),
        (2, 3, "n2 never seen, although n1"),
    ] {
        let cluster = joining(|cluster| cluster.cut.extend([(NodeId(from), NodeId(to))]));
        let reason = cluster.core(3).status(cluster.now).reason;
        assert!(reason.contains(cause), "{reason}");
        let troubles = cluster.core(1).status(cluster.now).troubles;
        assert_eq!(troubles, ["n3 is not admitted: it has no contact with n2"]);
    }
}

#[test]
fn a_joiner_names_the_member_that_keeps_it_out() {
    let cluster = joining(|cluster| {
        let kept = [(NodeId(3), None)];
        cluster.with(NodeId(2), |core, now, fx| core.keep_out(now, &kept, fx));
    });
    let reason = cluster.core(3).status(cluster.now).reason;
    assert!(reason.starts_with("joining: n2 does not admit"), "{reason}");
}

#[test]
fn a_founder_names_the_nodes_that_do_not_reach_each_other() {
    let mut cluster = Cluster::new(1, 5);
    cluster.cut.insert((NodeId(2), NodeId(3)));
    (1..=3).for_each(|node| cluster.start(NodeId(node)));
    cluster.run(3 * DETECTION_MS);
    let reason = cluster.core(1).status(cluster.now).reason;
    assert!(reason.contains("n2 has no contact with n3"), "{reason}");
}

#[test]
fn packet_loss_is_not_reported_as_a_small_mtu() {
    for percent in [10, 25, 40] {
        let mut cluster = whole(2);
        cluster.lossy_to.insert((NodeId(1), NodeId(2)), percent);
        for _ in 0..400 {
            cluster.run(250);
            let troubles = cluster.core(1).status(cluster.now).troubles;
            assert!(troubles.is_empty(), "{percent} %: {troubles:?}");
        }
    }
}
