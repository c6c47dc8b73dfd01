// SPDX-License-Identifier: GPL-2.0-only
//! Faults after which the cluster must return by itself, without losing a healthy node.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::ties;
use super::ties::members;
use super::ties::quorate;
use super::ties::reason;
use super::witness_ties::continues;
use super::witness_ties::leave;
use super::witness_ties::whole;
use crate::NodeId;
use crate::Standing;
use crate::Ties;
use crate::groups::GROUP_LIMIT;

#[test]
fn a_half_with_a_read_only_disk_leaves_the_grant_to_the_other() {
    for (healthy, deaf) in [(&[1][..], &[2][..]), (&[1, 2], &[3, 4])] {
        let mut cluster = whole(&vec![1; healthy.len() * 2]);
        cluster.nodes.values_mut().last().unwrap().write_error = Some("read-only".into());
        for from in healthy {
            cluster
                .cut
                .extend(deaf.iter().map(|to| (NodeId(*from), NodeId(*to))));
        }
        continues(&mut cluster, healthy);
        cluster.run(2 * DETECTION_MS);
        assert!(reason(&cluster, deaf[0]).contains("can write its state file"));
    }
}

#[test]
fn an_outage_that_ends_just_before_the_timeout_evicts_nobody() {
    let interval_ms = DETECTION_MS / 8;
    for is_one_way in [false, true] {
        for phase_ms in (0..interval_ms).step_by(10) {
            let mut cluster = ties::whole(&[1, 1, 1], Ties::Nobody);
            cluster.run(phase_ms);
            cluster.cut.extend([1, 2].map(|to| (NodeId(3), NodeId(to))));
            if !is_one_way {
                cluster.isolate(3);
            }
            // The outage may have begun up to one interval after the last heartbeat.
            cluster.run(DETECTION_MS - interval_ms - interval_ms / 4);
            cluster.heal();
            cluster.run(4 * DETECTION_MS);
            assert_eq!(cluster.history.views(1).len(), 1, "{is_one_way} {phase_ms}");
        }
    }
}

#[test]
fn a_rebooted_peer_restores_quorum_without_a_wait_for_its_old_incarnation() {
    let mut cluster = ties::whole(&[1, 1], Ties::Nobody);
    cluster.crash(NodeId(2));
    cluster.run(5 * DETECTION_MS);
    cluster.reset(2);
    cluster.start(NodeId(2));
    assert!(cluster.run_until(DETECTION_MS, Cluster::is_whole).is_some());
}

#[test]
fn a_failed_test_write_evicts_nobody() {
    let mut cluster = whole(&[1, 1]);
    cluster.nodes.get_mut(&NodeId(2)).unwrap().write_error = Some("read-only".into());
    cluster.cut.insert((NodeId(1), NodeId(2)));
    cluster.run(DETECTION_MS * 2 / 3);
    cluster.heal();
    cluster.run(10 * DETECTION_MS);
    assert!(cluster.is_whole() && cluster.history.views(1).len() == 1);
}

#[test]
fn a_joiner_with_a_later_number_does_not_expel_the_only_member() {
    for rule in [Ties::Fencing, Ties::Witness(7)] {
        let mut cluster = ties::whole(&[1, 1], rule);
        leave(&mut cluster, 2);
        continues(&mut cluster, &[1]);
        cluster.reset(2);
        cluster.nodes.get_mut(&NodeId(2)).unwrap().floor += 1000;
        cluster.start(NodeId(2));
        continues(&mut cluster, &[1, 2]);
        assert_eq!(cluster.history.last_view(1).joined, [NodeId(2)]);
    }
}

#[test]
fn an_expelled_node_asks_one_peer_at_a_time_and_only_without_quorum() {
    let mut cluster = ties::whole(&[1; 5], Ties::Nobody);
    let asked = |it: &Cluster| {
        Vec::from_iter((1..=4).filter(|id| it.nodes[&NodeId(*id)].resets.contains(&NodeId(5))))
    };
    cluster.isolate(5);
    continues(&mut cluster, &[1, 2, 3, 4]);
    cluster.heal();
    cluster.run(6 * DETECTION_MS);
    assert_eq!(cluster.core(5).state().standing(), Standing::Expelled);
    assert!(asked(&cluster).is_empty());
    [1, 3, 4].into_iter().for_each(|node| cluster.reset(node));
    cluster.start(NodeId(1));
    cluster.run(6 * DETECTION_MS);
    assert_eq!(asked(&cluster), [1]);
    cluster.run(cluster.core(5).config.answer_ms);
    assert_eq!(asked(&cluster), [1, 2]);
}

#[test]
fn an_outage_that_ends_just_in_time_for_some_nodes_evicts_none() {
    for outage_ms in (DETECTION_MS * 6 / 10..DETECTION_MS).step_by(50) {
        let mut cluster = ties::whole(&[1; 3], Ties::Nobody);
        (1..=3).for_each(|node| cluster.isolate(node));
        cluster.run(outage_ms);
        cluster.heal();
        cluster.isolate(3);
        cluster.run(DETECTION_MS / 4);
        cluster.heal();
        cluster.run(2 * DETECTION_MS);
        assert!(
            quorate(&cluster, 3) && members(&cluster, 1) == [1, 2, 3],
            "{outage_ms}"
        );
    }
}

#[test]
fn groups_of_dead_clients_make_room_unless_they_guard_locks() {
    let mut cluster = ties::whole(&[1; 2], Ties::Nobody);
    let jobs = (0..GROUP_LIMIT + 10).map(|it| format!("job{it}"));
    for name in ["dlm:ls:a".to_owned()].into_iter().chain(jobs) {
        cluster.with(NodeId(1), |core, now, fx| {
            core.join_group(now, &name, fx).unwrap();
            core.fail_group(now, &name, fx).unwrap();
        });
        cluster.run(20);
    }
    for (name, lost) in [("new", &[][..]), ("dlm:ls:a", &[NodeId(1)])] {
        cluster
            .with(NodeId(2), |core, now, fx| core.join_group(now, name, fx))
            .unwrap();
        cluster.run(20);
        let view = cluster.history.groups(2).pop().unwrap();
        assert_eq!((&*view.group, &*view.lost), (name, lost));
    }
    let announced = cluster
        .history
        .groups(1)
        .into_iter()
        .filter(|it| it.group == "job0");
    assert_eq!(announced.count(), 2, "no client sees the purge");
}

/// n1 is the isolated remnant of a shutdown, and n2 and n3 have formed a new cluster.
fn remnant_and_second_cluster() -> Cluster {
    let mut cluster = ties::whole(&[1; 3], Ties::Nobody);
    for node in [3, 2] {
        leave(&mut cluster, node);
        cluster.run(DETECTION_MS);
        cluster.reset(node);
    }
    cluster.isolate(1);
    (2..=3).for_each(|node| cluster.start(NodeId(node)));
    continues(&mut cluster, &[2, 3]);
    cluster
}

#[test]
fn a_remnant_does_not_supersede_a_second_cluster_with_its_view_number() {
    let mut cluster = remnant_and_second_cluster();
    let [remnant, second] = [1, 3].map(|node| cluster.history.last_view(node).number);
    assert_eq!(remnant, second);
    // Nobody would fence n3, which may hold locks.
    cluster.reset(2);
    cluster.heal();
    cluster.isolate(3);
    cluster.start(NodeId(2));
    cluster.run(5 * DETECTION_MS);
    assert_eq!(cluster.core(1).state().standing(), Standing::Expelled);
}

#[test]
fn two_stale_views_do_not_advise_starting_each_other() {
    let mut cluster = remnant_and_second_cluster();
    cluster.replace(NodeId(2));
    cluster.run(2 * DETECTION_MS);
    cluster.heal();
    cluster.start(NodeId(2));
    cluster.run(10 * DETECTION_MS);
    for node in [1, 3] {
        let reason = ties::reason(&cluster, node);
        assert!(
            reason.contains(&format!(": reset n{node} with")),
            "{reason}"
        );
    }
    for node in [1, 3] {
        cluster.reset(node);
        cluster.start(NodeId(node));
    }
    continues(&mut cluster, &[1, 2, 3]);
}
