// SPDX-License-Identifier: GPL-2.0-only
//! Maintenance windows: what they postpone, and what ends them.

use super::cluster::Cluster;
use super::recount;
use super::scenarios::whole;
use super::ties;
use super::ties::members;
use super::ties::tie;
use super::witness_ties;
use crate::NodeId;
use crate::RequestError;
use crate::Ties;

const WINDOW_MS: u32 = 30_000;

fn request(cluster: &mut Cluster, at: u32, nodes: &[u32], ms: u32) -> Result<(), RequestError> {
    let nodes = Vec::from_iter(nodes.iter().copied().map(NodeId));
    cluster.with(NodeId(at), |core, now, fx| {
        core.set_window(now, &nodes, ms, fx)
    })
}

fn open(cluster: &mut Cluster, nodes: &[u32]) {
    cluster.run(1000);
    request(cluster, 1, nodes, WINDOW_MS).unwrap();
    let is_confirmed = |it: &Cluster| it.core(1).status(it.now).uninformed.is_empty();
    assert!(!is_confirmed(cluster) && cluster.run_until(500, is_confirmed).is_some());
}

fn until_members(cluster: &mut Cluster, at: u32, nodes: &[u32]) -> u64 {
    cluster
        .run_until(60_000, |it| members(it, at) == nodes)
        .expect("a new view")
}

#[test]
fn an_unplugged_node_returns_in_the_same_view_under_every_tie_rule() {
    let clusters = [
        whole(3),
        ties::whole(&[1, 1], Ties::Fencing),
        witness_ties::whole(&[1, 1]),
    ];
    for mut cluster in clusters {
        for covered in [1, 2] {
            open(&mut cluster, &[covered]);
            let view = cluster.history.last_view(1).number;
            cluster.isolate(covered);
            cluster.run(20_000);
            assert!(ties::reason(&cluster, covered).contains("maintenance window"));
            assert_eq!((tie(&cluster, 1), tie(&cluster, 2)), (None, None));
            assert!(cluster.witnesses.disks.is_empty());
            cluster.heal();
            cluster.run(15_000);
            assert!(cluster.is_whole() && cluster.core(2).status(cluster.now).window.is_none());
            assert_eq!(cluster.history.last_view(1).number, view);
        }
    }
}

#[test]
fn a_dead_node_is_evicted_when_the_window_is_over_or_ended_anywhere() {
    let mut cluster = whole(3);
    open(&mut cluster, &[]);
    cluster.reset(3);
    let took = until_members(&mut cluster, 1, &[1, 2]);
    assert!((30_000..32_000).contains(&took), "{took}");

    let mut cluster = whole(3);
    open(&mut cluster, &[3]);
    cluster.reset(3);
    cluster.run(5000);
    request(&mut cluster, 2, &[], 0).unwrap();
    assert!(until_members(&mut cluster, 1, &[1, 2]) < 2000);
}

#[test]
fn a_death_notice_a_new_boot_and_an_uncovered_failure_do_not_wait() {
    let faults: [fn(&mut Cluster); 3] = [
        |it| {
            let incarnation = it.core(5).status(it.now).incarnation;
            it.crash(NodeId(5));
            it.say_last_words(NodeId(5), incarnation);
        },
        |it| {
            it.reset(5);
            it.start(NodeId(5));
        },
        |it| it.reset(4),
    ];
    for fault in faults {
        let mut cluster = whole(5);
        open(&mut cluster, &[5]);
        let view = cluster.history.last_view(1).number;
        fault(&mut cluster);
        assert!(
            cluster
                .run_until(4000, |it| it.history.last_view(1).number > view)
                .is_some()
        );
        assert_eq!(cluster.core(1).status(cluster.now).window, None);
    }
}

#[test]
fn both_nodes_of_a_tie_count_from_the_loss_of_contact() {
    for pause_ms in [0, 9000] {
        let mut cluster = ties::whole(&[1, 1], Ties::Fencing);
        open(&mut cluster, &[2]);
        cluster.isolate(2);
        cluster.nodes.get_mut(&NodeId(2)).unwrap().paused_until = Some(cluster.now.after(pause_ms));
        cluster.run(10_000);
        request(&mut cluster, 1, &[], 0).unwrap();
        cluster.run_until(2000, |it| tie(it, 1).is_some()).unwrap();
        let early = cluster.now.0 - tie(&cluster, 1).unwrap().postponed_ms;
        assert_eq!(tie(&cluster, 2), None);
        cluster
            .run_until(30_000, |it| tie(it, 2).is_some())
            .unwrap();
        let late = cluster.now.0 - tie(&cluster, 2).unwrap().postponed_ms;
        assert!(early.abs_diff(late) < 500, "{early} {late}");
    }
}

#[test]
fn a_window_may_end_before_the_first_heartbeat_of_a_returning_node() {
    let mut cluster = whole(3);
    open(&mut cluster, &[3]);
    cluster.isolate(3);
    cluster.run(5000);
    cluster.heal();
    request(&mut cluster, 1, &[], 0).unwrap();
    cluster.run(5000);
    assert!(cluster.is_whole());
}

/// n2 returns to one peer after the other. In between, the operator changes the window.
fn survives_during_its_return(change: fn(&mut Cluster, u32)) {
    for (first, delay_ms) in [1, 3]
        .into_iter()
        .flat_map(|it| [0, 300, 900].map(|ms| (it, ms)))
    {
        let mut cluster = whole(3);
        open(&mut cluster, &[2]);
        let view = cluster.history.last_view(1).number;
        cluster.isolate(2);
        cluster.run(10_000);
        cluster
            .cut
            .retain(|(from, to)| ![from.0, to.0].contains(&first));
        cluster.run(600 + delay_ms);
        change(&mut cluster, first);
        cluster.run(1500);
        cluster.heal();
        cluster.run(5000);
        assert!(cluster.is_whole(), "{first} {delay_ms}");
        assert_eq!(cluster.history.last_view(1).number, view);
    }
}

#[test]
fn a_window_may_end_while_a_node_returns() {
    survives_during_its_return(|cluster, _| request(cluster, 1, &[], 0).unwrap());
}

#[test]
fn the_next_nodes_window_may_begin_while_a_node_returns() {
    survives_during_its_return(|cluster, at| request(cluster, at, &[3], WINDOW_MS).unwrap());
}

#[test]
fn a_replaced_window_does_not_protect_a_node_that_then_fails() {
    let mut cluster = whole(3);
    open(&mut cluster, &[2]);
    open(&mut cluster, &[3]);
    cluster.reset(2);
    assert!(until_members(&mut cluster, 1, &[1, 3]) < 2000);
}

#[test]
fn the_failure_of_one_link_waits_only_if_it_belongs_to_a_covered_node() {
    for (covered, cut) in (1..=3).flat_map(|it| [(1, 2), (1, 3), (2, 3)].map(|cut| (it, cut))) {
        let mut cluster = whole(3);
        open(&mut cluster, &[covered]);
        let view = cluster.history.last_view(covered).number;
        let (a, b) = (NodeId(cut.0), NodeId(cut.1));
        cluster.cut.extend([(a, b), (b, a)]);
        cluster.run(20_000);
        cluster.heal();
        cluster.run(15_000);
        assert_eq!(
            cluster.history.last_view(covered).number == view,
            [cut.0, cut.1].contains(&covered),
            "{covered} {cut:?}"
        );
    }
}

#[test]
fn a_deaf_node_is_evicted_despite_the_window_of_another() {
    let mut cluster = whole(3);
    open(&mut cluster, &[2]);
    cluster.cut.extend([1, 2].map(|it| (NodeId(it), NodeId(3))));
    assert!(until_members(&mut cluster, 1, &[1, 2]) < 10_000);
}

#[test]
fn a_change_of_votes_keeps_the_window() {
    let mut cluster = recount::cluster(1, 3, &[(1, 1), (2, 1), (3, 1)], Ties::Nobody);
    open(&mut cluster, &[3]);
    let view = cluster.history.last_view(1).number;
    recount::push(&mut cluster, &[(1, 2), (2, 1), (3, 1)], Ties::Nobody).unwrap();
    cluster.run(2000);
    assert!(cluster.history.last_view(1).number > view);
    cluster.reset(3);
    assert!(until_members(&mut cluster, 1, &[1, 2]) > 20_000);
}

#[test]
fn a_window_is_not_changed_behind_the_back_of_a_silent_member() {
    let mut cluster = whole(3);
    open(&mut cluster, &[3]);
    cluster.isolate(3);
    cluster.run(5000);
    let refusal = request(&mut cluster, 1, &[3], WINDOW_MS).unwrap_err();
    assert!(
        refusal.to_string().contains("n3 is unreachable"),
        "{refusal}"
    );
}

#[test]
fn a_window_needs_quorum_and_members() {
    let refusal = |it: &mut Cluster, nodes| request(it, 1, nodes, 1000).unwrap_err().to_string();
    let mut cluster = whole(3);
    cluster.reset(3);
    until_members(&mut cluster, 1, &[1, 2]);
    assert!(refusal(&mut cluster, &[3]).contains("n3 is not a member"));
    cluster.isolate(1);
    cluster.run(3000);
    assert!(refusal(&mut cluster, &[]).contains("inquorate"));
}
