// SPDX-License-Identifier: GPL-2.0-only
//! Ties in a cluster with a quorum witness.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::ties::{self, confirm, members, quorate, reason, tie, wait_for_tie};
use crate::Departure;
use crate::NodeId;
use crate::Priorities;
use crate::Ties;

const ID: u128 = 7;

pub(super) fn whole(votes: &[u32]) -> Cluster {
    let mut cluster = ties::whole(votes, Ties::Witness(ID));
    cluster.run(DETECTION_MS);
    cluster
}

fn without_contact(votes: &[u32]) -> Cluster {
    let mut cluster = whole(votes);
    cluster.witnesses.mute.extend(cluster.nodes.keys());
    cluster
}

pub(super) fn leave(cluster: &mut Cluster, node: u32) {
    let result = cluster.with(NodeId(node), |core, now, fx| core.leave(now, true, fx));
    result.unwrap();
}

/// How long it takes until exactly these nodes form a quorate view.
#[track_caller]
pub(super) fn continues(cluster: &mut Cluster, half: &[u32]) -> u64 {
    let is_in = |it: &Cluster, node| quorate(it, node) && members(it, node) == half;
    let took = cluster.run_until(6000, |it| half.iter().all(|node| is_in(it, *node)));
    took.expect("a view of the half")
}

#[test]
fn either_half_survives_the_other_as_soon_as_it_notices() {
    for (half, lost) in [(&[1][..], &[2][..]), (&[2], &[1]), (&[3, 4], &[1, 2])] {
        let mut cluster = whole(&vec![1; half.len() * 2]);
        lost.iter().for_each(|node| cluster.reset(*node));
        let took = continues(&mut cluster, half);
        assert!(took <= DETECTION_MS + 50, "{half:?}: {took} ms");
        let gone = &cluster.history.last_view(half[0]).departed[0];
        assert_eq!((gone.why, gone.fenced), (Departure::NodeFailed, None));
    }
}

#[test]
fn the_higher_priority_wins_and_the_loser_does_not_fence() {
    for (winner, loser) in [(1, 2), (2, 1)] {
        let mut cluster = whole(&[1, 1]);
        for node in [1, 2].map(NodeId) {
            let (nodes, delay_ms) = ([(NodeId(winner), 5)].into(), 500);
            cluster.with(node, |it, _, _| {
                it.set_priorities(Priorities { nodes, delay_ms })
            });
        }
        cluster.isolate(1);
        continues(&mut cluster, &[winner]);
        cluster.run(200);
        assert!(reason(&cluster, loser).contains("higher fence priority"));
        cluster.run(5000);
        assert!(reason(&cluster, loser).contains("the witness chose other nodes"));
        assert_eq!(tie(&cluster, loser), None);
    }
}

#[test]
fn a_refusal_outlasts_a_restore_of_the_witness_and_a_new_plan() {
    let mut cluster = whole(&[1, 1, 1, 1]);
    for (from, to) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
        cluster.cut.insert((NodeId(from), NodeId(to)));
        cluster.cut.insert((NodeId(to), NodeId(from)));
    }
    cluster.witnesses.mute = [3, 4].map(NodeId).into();
    continues(&mut cluster, &[1, 2]);
    cluster.witnesses.heal();
    let is_refused = |cluster: &Cluster| reason(cluster, 3).contains("chose other nodes");
    cluster.run_until(3000, is_refused).unwrap();

    cluster.witnesses.disks.clear();
    cluster.witnesses.restart();
    let link = [(NodeId(3), NodeId(4)), (NodeId(4), NodeId(3))];
    cluster.cut.extend(link);
    cluster.witnesses.mute = [NodeId(4)].into();
    cluster.run(2 * DETECTION_MS);
    cluster.cut.retain(|cut| !link.contains(cut));
    cluster.run(3 * DETECTION_MS);
    assert!(!quorate(&cluster, 3));
}

#[test]
fn a_node_with_groupd_outranks_a_higher_priority() {
    for (winner, loser) in [(1, 2), (2, 1)] {
        let mut cluster = whole(&[1, 1]);
        for node in [1, 2].map(NodeId) {
            let (nodes, delay_ms) = ([(NodeId(loser), 5)].into(), 500);
            cluster.with(node, |it, _, _| {
                it.set_priorities(Priorities { nodes, delay_ms })
            });
        }
        ties::serve(&mut cluster, winner);
        cluster.isolate(1);
        assert!(continues(&mut cluster, &[winner]) < DETECTION_MS + 500);
    }
}

#[test]
fn a_site_shuts_down_or_fails_node_by_node_without_the_witness() {
    let mut cluster = without_contact(&[1, 1]);
    leave(&mut cluster, 1);
    continues(&mut cluster, &[2]);
    for end in [leave, Cluster::reset] {
        let mut cluster = without_contact(&[1; 4]);
        end(&mut cluster, 1);
        continues(&mut cluster, &[2, 3, 4]);
        end(&mut cluster, 2);
        continues(&mut cluster, &[3, 4]);
    }
}

#[test]
fn a_half_whose_member_may_have_left_does_not_continue() {
    for (votes, side) in [(&[1; 2][..], &[2][..]), (&[1; 4], &[3, 4])] {
        let mut unopposed = 0;
        for cut_ms in 0..10 {
            let mut cluster = whole(votes);
            cluster.witnesses.mute.extend((1..side[0]).map(NodeId));
            leave(&mut cluster, *side.last().unwrap());
            cluster.run(cut_ms);
            cluster.partition(side);
            cluster.run(6000);
            unopposed += u32::from(quorate(&cluster, 1));
            assert!(!quorate(&cluster, side[0]));
        }
        assert!((1..10).contains(&unopposed), "{unopposed}");
    }
}

#[test]
fn a_tie_that_heals_after_a_grant_does_not_cost_the_next_one() {
    for (asker, other) in [(1, 2), (2, 1)] {
        let mut cluster = whole(&[1, 1]);
        cluster.witnesses.mute.insert(NodeId(other));
        cluster.witnesses.deaf.insert(NodeId(asker));
        cluster.isolate(1);
        cluster.run(2000);
        assert_eq!(cluster.witnesses.disks[&ID].nodes, [NodeId(asker)]);
        assert!(reason(&cluster, asker).contains("waiting for the witness"));
        cluster.heal();
        cluster.run(2000);
        cluster.witnesses.heal();
        cluster.reset(asker);
        continues(&mut cluster, &[other]);
    }
}

#[test]
fn another_member_asks_if_the_proposer_cannot_reach_the_witness() {
    let mut cluster = without_contact(&[1; 4]);
    cluster.witnesses.mute.remove(&NodeId(4));
    cluster.partition(&[1, 2]);
    continues(&mut cluster, &[3, 4]);
}

#[test]
fn a_fabric_fenced_member_leaves_the_witness_to_the_other() {
    let mut cluster = whole(&[1, 1]);
    cluster.witnesses.mute.insert(NodeId(2));
    for node in [1, 2].map(NodeId) {
        cluster.with(node, |it, now, fx| {
            it.keep_out(now, &[(NodeId(1), None)], fx)
        });
    }
    cluster.run(6000);
    cluster.witnesses.heal();
    continues(&mut cluster, &[2]);
}

#[test]
fn a_restarted_peer_ends_a_tie_without_the_witness() {
    let mut cluster = without_contact(&[1, 1]);
    cluster.reset(2);
    cluster.run(3000);
    assert!(!quorate(&cluster, 1));
    cluster.start(NodeId(2));
    continues(&mut cluster, &[1, 2]);
}

#[test]
fn one_node_starts_alone_only_after_an_operator_has_fenced_the_other() {
    let mut cluster = whole(&[1, 1]);
    cluster.reset(1);
    cluster.reset(2);
    cluster.start(NodeId(1));
    cluster.run(5000);
    assert!(!quorate(&cluster, 1));
    let tie = wait_for_tie(&mut cluster, 1);
    confirm(&mut cluster, 1, &tie, None);
    continues(&mut cluster, &[1]);
    assert!(cluster.witnesses.disks.is_empty());
}

#[test]
fn view_numbers_pass_the_record_of_the_witness() {
    let mut cluster = whole(&[1, 1]);
    let mut report = |witness, view| {
        cluster.with(NodeId(2), |it, now, fx| {
            it.witness_recorded(now, witness, view, fx)
        });
        cluster.run(2000);
        cluster.history.last_view(1).number
    };
    let first = report(ID, 0);
    assert_eq!([report(ID + 1, 50), report(ID, u64::MAX)], [first; 2]);
    let next = report(ID, 50);
    assert!(next > 50);
    assert_eq!(report(ID, 50), next);
}
