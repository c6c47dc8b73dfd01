// SPDX-License-Identifier: GPL-2.0-only
//! Disks that are slow, fail, or lose unsynced writes in a power cut.

use crate::NodeId;

use super::cluster::ANSWER_MS;
use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::Node;
use super::scenarios::whole;

fn node(cluster: &mut Cluster, id: u32) -> &mut Node {
    cluster.nodes.get_mut(&NodeId(id)).unwrap()
}

fn members(cluster: &Cluster, id: u32) -> Vec<u32> {
    let members = &cluster.core(id).state().value().unwrap().members;
    members.iter().map(|(member, _)| member.node.0).collect()
}

#[test]
fn a_power_cut_right_after_a_view_change_does_not_give_the_old_view_a_second_successor() {
    let mut cluster = whole(3);
    node(&mut cluster, 2).sync_ms = 300;
    cluster.isolate(3);
    let decided = cluster.run_until(5000, |cluster| members(cluster, 1) == [1, 2]);
    decided.unwrap();
    cluster.reset(2);
    cluster.cut.clear();
    cluster.isolate(1);
    cluster.start(NodeId(2));
    cluster.run(5 * DETECTION_MS);
    assert_eq!(members(&cluster, 3), [1, 2, 3]);
    assert!(!cluster.core(3).is_quorate(cluster.now));
}

#[test]
fn a_slow_disk_delays_a_view_and_evicts_nobody() {
    for slow in [1, 3] {
        let mut cluster = whole(5);
        node(&mut cluster, slow).sync_ms = ANSWER_MS - DETECTION_MS;
        cluster.crash(NodeId(5));
        cluster.run(ANSWER_MS - DETECTION_MS);
        assert_eq!(members(&cluster, 2), [1, 2, 3, 4, 5]);
        assert_eq!(cluster.core(2).membership.pending(), None, "promised early");
        let troubles = cluster.core(slow).status(cluster.now).troubles;
        assert!(
            troubles[0].contains("has not finished after"),
            "{troubles:?}"
        );
        cluster.run(6 * DETECTION_MS);
        assert_eq!(members(&cluster, 2), [1, 2, 3, 4]);
    }
}

#[test]
fn a_member_whose_disk_fails_or_hangs_is_evicted_at_the_next_view_change() {
    for (bad, hangs) in [(1, false), (3, false), (1, true), (3, true)] {
        let mut cluster = whole(5);
        if hangs {
            node(&mut cluster, bad).sync_ms = 100 * ANSWER_MS;
        } else {
            node(&mut cluster, bad).write_error = Some("read-only".to_owned());
        }
        cluster.crash(NodeId(5));
        cluster.run(u64::from(hangs) * ANSWER_MS + 5 * DETECTION_MS);
        let others: Vec<u32> = (1..=4).filter(|id| *id != bad).collect();
        assert_eq!(members(&cluster, 2), others, "n{bad}, {hangs}");
    }
}

#[test]
fn a_node_that_cannot_write_is_not_admitted_until_it_can_and_holds_nobody_up() {
    let mut cluster = Cluster::new(1, 3);
    node(&mut cluster, 1).write_error = Some("no space".to_owned());
    cluster.start_all();
    cluster.run(5 * DETECTION_MS);
    assert_eq!(cluster.history.views(2).len(), 1);
    assert_eq!(members(&cluster, 2), [2, 3]);
    let reason = cluster.core(1).status(cluster.now).reason;
    assert!(reason.contains("cmand.view failed: no space"), "{reason}");
    let troubles = cluster.core(2).status(cluster.now).troubles;
    let expected = "n1 is not admitted: it cannot write its state file cmand.view";
    assert_eq!(troubles, [expected]);
    node(&mut cluster, 1).write_error = None;
    cluster.run_until(7000, Cluster::is_whole).unwrap();
}
