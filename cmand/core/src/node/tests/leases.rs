// SPDX-License-Identifier: GPL-2.0-only
//! Watchdog leases. The whole-cluster simulator tests them with real resets.

use cmand_view::watchdog::Armed;
use cmand_view::watchdog::Lease;
use cmand_view::watchdog::Terms;
use cmand_view::watchdog::marks::Claim;
use cmand_view::watchdog::marks::Marks;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::GROUP;
use crate::Breaker;
use crate::Instant;
use crate::NodeId;
use crate::RequestError;
use crate::Standing;
use crate::Ties;

const ARMED: Armed = Armed {
    terms: Terms::DEFAULT,
    disks: None,
};

fn start(cluster: &mut Cluster, id: u32) {
    cluster.nodes.get_mut(&NodeId(id)).unwrap().joins = false;
    cluster.start(NodeId(id));
    cluster.with(NodeId(id), |core, _, _| core.arm(ARMED));
    cluster
        .with(NodeId(id), |core, now, fx| core.join_group(now, GROUP, fx))
        .unwrap();
}

fn confirm(cluster: &mut Cluster, id: u32) {
    cluster.run_until(5000, |it| is_leased(it, id)).unwrap();
    cluster.with(NodeId(id), |core, now, fx| core.confirm_lease(now, fx));
}

fn standby(count: u32, ties: Ties) -> Cluster {
    let mut cluster = Cluster::new(1, count);
    (cluster.ties, cluster.history.has_ties) = (ties, true);
    (1..=count).for_each(|id| start(&mut cluster, id));
    cluster.run(3 * DETECTION_MS);
    cluster
}

fn leased(count: u32, ties: Ties) -> Cluster {
    let mut cluster = standby(count, ties);
    (1..=count).for_each(|id| confirm(&mut cluster, id));
    cluster
}

fn lease(cluster: &Cluster, id: u32) -> Instant {
    cluster.nodes[&NodeId(id)].lease.unwrap_or_default()
}

fn is_leased(cluster: &Cluster, id: u32) -> bool {
    cluster.now.since(lease(cluster, id)) < DETECTION_MS / 2
}

/// Revokes a lease, and returns the answer after the members have reported.
fn revoke(cluster: &mut Cluster, by: u32, victim: u32) -> Lease {
    revoke_with_claim(cluster, by, victim).0
}

fn revoke_with_claim(cluster: &mut Cluster, by: u32, victim: u32) -> (Lease, Option<Claim>) {
    let target = (NodeId(victim), Some(cluster.config(NodeId(victim)).boot));
    let query = |it: &mut Cluster| {
        it.with(NodeId(by), |core, now, fx| {
            core.query_lease(now, target, true, fx)
        })
    };
    query(cluster);
    cluster.run(10);
    query(cluster)
}

/// The time from which `by` waits, after a check that the victim has no later lease.
#[track_caller]
fn wait_start(cluster: &mut Cluster, by: u32, victim: u32) -> Instant {
    wait_start_under(cluster, by, victim, ARMED.terms)
}

#[track_caller]
fn wait_start_under(cluster: &mut Cluster, by: u32, victim: u32, terms: Terms) -> Instant {
    let answer = revoke(cluster, by, victim);
    let Lease::Revoked { armed, elapsed_ms } = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(armed, Armed { terms, ..ARMED });
    let start = Instant(cluster.now.0 - elapsed_ms);
    assert!(lease(cluster, victim) <= start);
    start
}

#[test]
fn the_wait_counts_from_the_silence_and_not_from_its_detection() {
    let mut cluster = leased(3, Ties::Nobody);
    cluster.isolate(3);
    let silent_at = cluster.now;
    cluster.run(3 * DETECTION_MS);
    assert!(wait_start(&mut cluster, 1, 3) <= silent_at.after(10));
    assert!(is_leased(&cluster, 1) && is_leased(&cluster, 2));
}

#[test]
fn the_wait_covers_the_grants_of_other_members_even_after_their_restart() {
    for restarts in [false, true] {
        let mut cluster = leased(3, Ties::Nobody);
        cluster.cut.insert((NodeId(3), NodeId(1)));
        let cut_at = cluster.now;
        cluster.run(4 * DETECTION_MS);
        assert!(lease(&cluster, 3) > cut_at.after(DETECTION_MS));
        if restarts {
            cluster.reset(2);
            start(&mut cluster, 2);
            cluster.run(4 * DETECTION_MS);
            confirm(&mut cluster, 2);
            // A report does not say whether the terms cover the driver.
            wait_start_under(&mut cluster, 2, 3, ARMED.terms.for_unknown_driver());
        }
        wait_start(&mut cluster, 1, 3);
    }
}

fn announce(cluster: &mut Cluster, id: u32, marks: [u64; 3]) {
    cluster.with(NodeId(id), |core, now, fx| {
        core.announce_marks(now, Marks(marks), fx)
    });
    cluster.run(10);
}

#[test]
fn a_claim_has_the_highest_marks_that_any_member_has_received() {
    let mut cluster = leased(3, Ties::Nobody);
    announce(&mut cluster, 3, [5, 5, 0]);
    announce(&mut cluster, 3, [4, 6, 0]);
    cluster.cut.insert((NodeId(3), NodeId(1)));
    announce(&mut cluster, 3, [7, 0, 0]);
    cluster.isolate(3);
    cluster.run(3 * DETECTION_MS);
    let own = cluster.core(1).pill_claims().last().unwrap().2.claim;
    assert_eq!(own.marks, Marks([5, 6, 0]));
    let (boot, marks) = (cluster.config(NodeId(3)).boot, Marks([7, 6, 0]));
    let claim = revoke_with_claim(&mut cluster, 1, 3).1;
    assert_eq!(claim, Some(Claim { boot, marks }));
}

#[test]
fn a_node_in_standby_has_neither_quorum_nor_a_tie() {
    let mut cluster = standby(2, Ties::Fencing);
    confirm(&mut cluster, 1);
    assert_eq!(
        [1, 2].map(|id| cluster.core(id).is_quorate(cluster.now)),
        [true, false]
    );
    cluster.isolate(2);
    cluster.run(2 * DETECTION_MS);
    assert_eq!(
        [1, 2].map(|id| cluster.nodes[&NodeId(id)].tie.is_some()),
        [true, false]
    );
    wait_start(&mut cluster, 1, 2);
}

#[test]
fn a_revoked_member_is_expelled_and_so_is_a_later_cmand_of_its_boot() {
    let mut cluster = leased(3, Ties::Nobody);
    assert_eq!(revoke(&mut cluster, 3, 1), Lease::Pending(Some(ARMED)));
    cluster.run(3 * DETECTION_MS);
    wait_start(&mut cluster, 3, 1);
    cluster.crash(NodeId(1));
    start(&mut cluster, 1);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(cluster.core(1).state().standing(), Standing::Expelled);
}

#[test]
fn clean_leaves_reset_nobody_and_end_the_proof() {
    let mut cluster = leased(3, Ties::Nobody);
    for id in [3, 2] {
        cluster
            .with(NodeId(id), |core, now, fx| {
                core.leave_group(now, GROUP, fx)?;
                // This one group needs no clean leave.
                core.join_group_stateless(now, "groupd:programs", fx)?;
                core.fail_group(now, "groupd:programs", fx)?;
                core.leave(now, true, fx)
            })
            .unwrap();
        cluster.run(3 * DETECTION_MS);
        if id == 3 {
            assert_eq!(revoke(&mut cluster, 1, 3), Lease::Unarmed);
        }
    }
    assert!(!cluster.core(1).is_quorate(cluster.now) && is_leased(&cluster, 1));
}

#[test]
fn a_node_whose_client_has_failed_cannot_leave() {
    let mut cluster = leased(3, Ties::Nobody);
    cluster
        .with(NodeId(3), |core, now, fx| core.fail_group(now, GROUP, fx))
        .unwrap();
    cluster.run(DETECTION_MS);
    let result = cluster.with(NodeId(3), |core, now, fx| core.leave(now, true, fx));
    assert_eq!(result, Err(RequestError::Armed(GROUP.to_owned())));
}

#[test]
fn the_terms_of_an_earlier_membership_prove_nothing() {
    let mut cluster = leased(3, Ties::Nobody);
    cluster.crash(NodeId(3));
    cluster.start(NodeId(3));
    cluster.run_until(5000, Cluster::is_whole).unwrap();
    cluster.isolate(3);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(revoke(&mut cluster, 1, 3), Lease::Unarmed);
}

#[test]
fn a_half_needs_the_joiners_of_a_view_that_it_has_accepted() {
    let mut cluster = leased(2, Ties::Breaker(Breaker::Lowest));
    cluster.reset(2);
    cluster.run(3 * DETECTION_MS);
    assert!(is_leased(&cluster, 1));
    start(&mut cluster, 2);
    cluster.nodes.get_mut(&NodeId(1)).unwrap().sync_ms = 5 * DETECTION_MS;
    cluster
        .run_until(20_000, |it| it.core(1).membership.pending().is_some())
        .unwrap();
    cluster.isolate(2);
    cluster.run(DETECTION_MS * 3 / 4);
    assert!(!is_leased(&cluster, 1));
}

#[test]
fn a_slow_disk_during_a_view_change_costs_the_majority_no_lease() {
    let mut cluster = leased(3, Ties::Nobody);
    cluster.nodes.get_mut(&NodeId(2)).unwrap().sync_ms = 5 * DETECTION_MS;
    cluster.reset(3);
    let lapses = |it: &Cluster| !is_leased(it, 1) || !is_leased(it, 2);
    assert_eq!(cluster.run_until(15 * DETECTION_MS, lapses), None);
}

#[test]
fn the_chosen_half_keeps_its_lease_while_its_disks_stall() {
    for count in [2, 4] {
        let mut cluster = leased(count, Ties::Witness(7));
        let half = Vec::from_iter(1..=count / 2);
        cluster
            .nodes
            .values_mut()
            .for_each(|it| it.sync_ms = 7 * DETECTION_MS);
        cluster
            .witnesses
            .mute
            .extend((count / 2 + 1..=count).map(NodeId));
        cluster.partition(&half);
        cluster.run(5 * DETECTION_MS / 2);
        cluster.witnesses.heal();
        for _ in 0..4 {
            assert_eq!(
                Vec::from_iter((1..=count).filter(|id| is_leased(&cluster, *id))),
                half
            );
            assert!(!cluster.core(1).is_quorate(cluster.now));
            cluster.run(DETECTION_MS);
        }
    }
}

#[test]
fn a_half_allows_for_a_ballots_lease_whose_granters_it_has_lost() {
    let mut cluster = leased(4, Ties::Witness(7));
    cluster.nodes.get_mut(&NodeId(1)).unwrap().sync_ms = 20 * DETECTION_MS;
    cluster.witnesses.mute.extend([3, 4].map(NodeId));
    cluster.partition(&[1, 2]);
    cluster.run(6 * DETECTION_MS);
    assert!(is_leased(&cluster, 1));
    cluster.heal();
    cluster.isolate(1);
    super::witness_ties::continues(&mut cluster, &[2, 3, 4]);
    cluster.reset(2);
    super::witness_ties::continues(&mut cluster, &[3, 4]);
    let Lease::Revoked { elapsed_ms, .. } = revoke(&mut cluster, 3, 1) else {
        panic!("the lease is still pending");
    };
    assert!(elapsed_ms <= cluster.now.since(lease(&cluster, 1)));
}

#[test]
fn an_evicted_node_ends_its_standby_so_that_it_is_reset() {
    let mut cluster = standby(3, Ties::Nobody);
    (1..=2).for_each(|id| confirm(&mut cluster, id));
    cluster.isolate(3);
    cluster.run(3 * DETECTION_MS);
    cluster.heal();
    let is_expelled = |it: &Cluster| it.core(3).state().standing() == Standing::Expelled;
    cluster.run_until(5000, is_expelled).unwrap();
    assert!(is_leased(&cluster, 3));
}

#[test]
fn a_node_in_standby_advises_a_reset_if_its_peer_has_lost_its_state() {
    let mut cluster = standby(2, Ties::Fencing);
    cluster.replace(NodeId(2));
    start(&mut cluster, 2);
    cluster.run(10 * DETECTION_MS);
    let reason = super::ties::reason(&cluster, 1);
    assert!(reason.contains("first watchdog lease"), "{reason}");
    assert!(reason.contains("n2 is joining"), "{reason}");
    assert!(reason.contains("reset n1 with"), "{reason}");
    cluster.reset(1);
    start(&mut cluster, 1);
    (1..=2).for_each(|id| confirm(&mut cluster, id));
    cluster.run_until(5000, Cluster::is_whole).unwrap();
}
