// SPDX-License-Identifier: GPL-2.0-only
//! cmand's reports to fenced: whether a node is alive, whether a fenced node is heard again, and
//! that a node is kept out of the view.

use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::scenarios::whole;

/// Asks n1 about n3, and says what and when it answered.
fn probed(cluster: &mut Cluster, boot: Option<crate::BootId>, ms: u64) -> Option<(bool, u64)> {
    cluster.history.probed.clear();
    cluster
        .with(NodeId(1), |core, now, fx| {
            core.probe(now, 7, NodeId(3), boot, fx)
        })
        .unwrap();
    let took = cluster.run_until(ms, |cluster| !cluster.history.probed.is_empty());
    took.map(|took| (cluster.history.probed == [(7, true)], took))
}

#[test]
fn a_node_lives_if_it_answers_what_was_sent_after_the_question() {
    let mut cluster = whole(3);
    let boot = Some(crate::BootId([3; 16]));
    let (alive, took) = probed(&mut cluster, boot, 1000).unwrap();
    assert!(alive && took <= DETECTION_MS / 4 + 10, "{alive} {took}");
    assert!(probed(&mut cluster, None, 1000).unwrap().0);
    let other = Some(crate::BootId([9; 16]));
    let (alive, _) = probed(&mut cluster, other, 1000).unwrap();
    assert!(!alive, "another boot of it has ended");
    // Its last answers are on the way when it is switched off.
    cluster.faults.delay_ms_max = 60;
    cluster.run(500);
    cluster.crash(NodeId(3));
    let (alive, took) = probed(&mut cluster, boot, 1000).unwrap();
    assert!(!alive && took >= DETECTION_MS / 16, "{took}");
    assert!(took <= DETECTION_MS / 4 + 80, "{took}");
    let (alive, took) = probed(&mut cluster, boot, 1000).unwrap();
    assert!(!alive && took == 0, "it was silent already: {took}");
    cluster.start(NodeId(3));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    assert!(probed(&mut cluster, None, 1000).unwrap().0, "it is back");
}

#[test]
fn a_node_that_was_not_scheduled_does_not_call_another_one_silent_for_that() {
    let mut cluster = whole(3);
    cluster.history.probed.clear();
    cluster
        .with(NodeId(1), |core, now, fx| {
            core.probe(now, 7, NodeId(3), None, fx)
        })
        .unwrap();
    let until = cluster.now.after(700);
    cluster.nodes.get_mut(&NodeId(1)).unwrap().paused_until = Some(until);
    cluster.run_until(2000, |cluster| !cluster.history.probed.is_empty());
    assert_eq!(cluster.history.probed, [(7, true)]);
}

/// All but n3 are told that this boot of it was fenced.
fn fenced(cluster: &mut Cluster, boot: u8) {
    let ended = [(NodeId(3), crate::BootId([boot; 16]))];
    for node in [1, 2] {
        cluster.with(NodeId(node), |core, now, _| core.watch_ended(now, &ended));
    }
}

#[test]
fn a_boot_that_is_heard_after_it_was_fenced_is_told_of() {
    // In the last of them it is expelled before it has answered anybody.
    for seed in (0..30).chain([490]) {
        let mut cluster = Cluster::new(seed, 3);
        cluster.faults.delay_ms_max = 20;
        cluster.start_all();
        cluster.run_until(3000, Cluster::is_whole).unwrap();
        cluster.isolate(3);
        cluster.run(3000);
        fenced(&mut cluster, 3);
        cluster.run(3000);
        assert_eq!(cluster.history.returned, [], "it is silent");
        // Packets of one direction may come before those of the other.
        let (there, back) = ((NodeId(1), NodeId(3)), (NodeId(3), NodeId(1)));
        match seed % 3 {
            0 => cluster.cut = [there].into(),
            1 => cluster.cut = [back].into(),
            _ => cluster.cut.clear(),
        }
        cluster.run(seed * 10);
        cluster.heal();
        cluster.run(1000);
        assert_eq!(cluster.history.expelled, [NodeId(3)]);
        let returned = &cluster.history.returned;
        let by_any = [1, 2].map(|node| returned.contains(&(NodeId(node), NodeId(3))));
        assert!(by_any.contains(&true), "seed {seed}");
    }
}

#[test]
fn a_boot_that_goes_on_is_told_of_once_in_a_while() {
    let mut cluster = whole(3);
    cluster.nodes.get_mut(&NodeId(3)).unwrap().joins = false;
    fenced(&mut cluster, 3);
    cluster.run(crate::detector::REPEAT_MS - 1000);
    // It was fenced again, and that was no better.
    cluster.with(NodeId(1), |core, now, _| core.watch_ended(now, &[]));
    fenced(&mut cluster, 3);
    let told = |cluster: &Cluster| {
        let of_first = cluster.history.returned.iter();
        of_first.filter(|(by, _)| *by == NodeId(1)).count()
    };
    assert_eq!(told(&cluster), 1);
    cluster.run(2000);
    assert_eq!(told(&cluster), 2);
    // And this time it was.
    cluster.crash(NodeId(3));
    cluster.run(crate::detector::REPEAT_MS * 2);
    assert_eq!(told(&cluster), 2);
}

#[test]
fn neither_another_boot_nor_a_recording_nor_an_early_answer_accuses() {
    let mut cluster = whole(3);
    fenced(&mut cluster, 9);
    cluster.run(2000);
    assert_eq!(cluster.history.returned, [], "another boot");
    cluster.record = true;
    cluster.run(1000);
    cluster.record = false;
    let recorded = cluster.recorded.clone();
    cluster.crash(NodeId(3));
    fenced(&mut cluster, 3);
    for _ in 0..20 {
        for (from, to, bytes) in &recorded {
            cluster.inject(*from, *to, bytes.clone());
        }
        cluster.run(200);
    }
    assert_eq!(cluster.history.returned, [], "recordings");
    // Its last answers are on the way when it is switched off.
    for ms in (0..DETECTION_MS / 4).step_by(10) {
        let mut cluster = whole(3);
        cluster.faults.delay_ms_max = 60;
        cluster.run(500 + ms);
        cluster.crash(NodeId(3));
        fenced(&mut cluster, 3);
        cluster.run(1000);
        assert_eq!(cluster.history.returned, [], "after {ms} ms");
    }
}

/// The last node is reset twice, and then reverted to a snapshot of its first boot. Returns the
/// number of the view in the snapshot.
fn revert(cluster: &mut Cluster, id: u32) -> u64 {
    let (node, view) = (NodeId(id), cluster.history.last_view(id).number);
    let snapshot = cluster.nodes.get_mut(&node).unwrap().core.take();
    for _ in 0..2 {
        cluster.reset(id);
        cluster.start(node);
        cluster.run_until(10_000, Cluster::is_whole).unwrap();
    }
    cluster.reset(id);
    cluster.run(3000);
    cluster.history.stale.clear();
    cluster.revive(id, snapshot);
    view
}

#[test]
fn a_boot_that_was_replaced_long_ago_is_told_of_with_its_view() {
    let mut cluster = whole(3);
    let view = revert(&mut cluster, 3);
    cluster.run(2000);
    assert_eq!(cluster.history.stale, [(NodeId(3), view); 2]);
    // Its fencing was a lie.
    fenced(&mut cluster, 3);
    cluster.run(2000);
    assert_eq!(cluster.history.returned.len(), 2);
}

#[test]
fn a_recording_of_a_boot_that_was_replaced_is_not_told_of() {
    let mut cluster = whole(3);
    cluster.record = true;
    cluster.run(1000);
    cluster.record = false;
    revert(&mut cluster, 3);
    cluster.crash(NodeId(3));
    for (from, to, bytes) in cluster.recorded.clone() {
        cluster.inject(from, to, bytes);
    }
    cluster.run(1000);
    assert_eq!(cluster.history.stale, []);
}

/// These nodes are told to keep n3 out, in this boot or in any.
fn keep_out(cluster: &mut Cluster, nodes: &[u32], boot: Option<u8>) {
    let kept = [(NodeId(3), boot.map(|boot| crate::BootId([boot; 16])))];
    for node in nodes {
        cluster.with(NodeId(*node), |core, now, fx| core.keep_out(now, &kept, fx));
    }
}

fn members(cluster: &Cluster) -> Vec<u32> {
    let view = cluster.history.last_view(1);
    view.members.iter().map(|member| member.node.0).collect()
}

#[test]
fn who_is_kept_out_stays_out_until_it_may_and_has_another_boot() {
    // One of the two is enough: it may be the other who proposes.
    for knowing in [&[1, 2][..], &[1], &[2]] {
        let mut cluster = whole(3);
        cluster.crash(NodeId(3));
        cluster.run(2000);
        keep_out(&mut cluster, knowing, None);
        for boot in [3, 9] {
            let mut config = cluster.config(NodeId(3));
            config.boot = crate::BootId([boot; 16]);
            cluster.start_with(NodeId(3), config);
            cluster.run(5000);
            assert_eq!(members(&cluster), [1, 2], "{knowing:?} boot {boot}");
            assert!(cluster.core(1).is_quorate(cluster.now));
            assert!(cluster.core(2).is_quorate(cluster.now));
            cluster.crash(NodeId(3));
        }
        // It may come back, but not in the boot that was cut off.
        keep_out(&mut cluster, knowing, Some(3));
        cluster.start(NodeId(3));
        cluster.run(5000);
        assert_eq!(members(&cluster), [1, 2], "{knowing:?}");
        cluster.crash(NodeId(3));
        let mut config = cluster.config(NodeId(3));
        config.boot = crate::BootId([9; 16]);
        cluster.start_with(NodeId(3), config);
        cluster.run(5000);
        assert_eq!(members(&cluster), [1, 2, 3], "{knowing:?}");
    }
}

#[test]
fn a_member_that_is_kept_out_is_one_no_longer() {
    for kept in [3, 1] {
        let mut cluster = whole(3);
        let others: Vec<u32> = (1..=3).filter(|node| *node != kept).collect();
        let boot = Some(crate::BootId([kept as u8; 16]));
        for node in &others {
            cluster.with(NodeId(*node), |core, now, fx| {
                core.keep_out(now, &[(NodeId(kept), boot)], fx);
            });
        }
        cluster.run(3000);
        let view = cluster.history.last_view(2);
        let members: Vec<u32> = view.members.iter().map(|member| member.node.0).collect();
        assert_eq!(members, others);
        assert_eq!(view.number, 2, "in one step");
        assert_eq!(cluster.history.expelled, [NodeId(kept)]);
        let told = cluster.history.logged(2);
        let lines = told
            .iter()
            .filter(|line| line.contains("barred from rejoining"));
        assert_eq!(lines.count(), 1, "{told:?}");
    }
}

#[test]
fn a_barred_node_is_reported_even_if_it_is_expelled_before_its_first_proof() {
    let mut cluster = whole(3);
    cluster.isolate(3);
    cluster.run(3000);
    keep_out(&mut cluster, &[1, 2], Some(3));
    let heal = |cluster: &mut Cluster, peer| {
        cluster.cut.remove(&(NodeId(3), NodeId(peer)));
        cluster.cut.remove(&(NodeId(peer), NodeId(3)));
        cluster.run(1000);
    };
    heal(&mut cluster, 2);
    assert_eq!(cluster.history.expelled, [NodeId(3)]);
    heal(&mut cluster, 1);
    let log = cluster.history.logged(1);
    let lines = log.iter().filter(|line| line.contains("is barred"));
    assert_eq!(lines.count(), 1, "{log:?}");
}
