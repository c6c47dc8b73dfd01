// SPDX-License-Identifier: GPL-2.0-only
//! Daemons that end without a leave, and words that are not what they seem.

use std::net::SocketAddr;

use crate::Departure;
use crate::Incarnation;
use crate::LinkId;
use crate::NodeId;
use crate::seal::Keys;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::address;

fn whole(count: u32) -> Cluster {
    let mut cluster = Cluster::new(3, count);
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    // Long enough for a node to be left behind at once.
    cluster.run(2 * DETECTION_MS);
    cluster
}

fn incarnation(cluster: &Cluster, node: u32) -> Incarnation {
    cluster.core(node).status(cluster.now).incarnation
}

/// From a port of the kernel's.
fn place(node: u32) -> SocketAddr {
    SocketAddr::new(address(NodeId(node)).ip(), 40_000)
}

fn word(incarnation: Incarnation, from: u32, to: u32) -> Vec<u8> {
    Keys::new("alpha", &[7; 32]).last_word(NodeId(from), incarnation, NodeId(to), LinkId(0))
}

fn say(cluster: &mut Cluster, node: u32, incarnation: Incarnation) {
    cluster.say_last_words(NodeId(node), incarnation);
}

#[test]
fn a_daemon_that_ended_is_out_of_the_view_at_once() {
    for victim in 1..=3 {
        let mut cluster = whole(3);
        let gone = incarnation(&cluster, victim);
        cluster.crash(NodeId(victim));
        say(&mut cluster, victim, gone);
        let other = if victim == 1 { 2 } else { 1 };
        let took = cluster.run_until(2000, |cluster| cluster.history.last_view(other).number == 2);
        assert!(took.is_some_and(|took| took < 50), "{took:?}");
        let departed = &cluster.history.last_view(other).departed;
        assert_eq!(departed[0].member.incarnation, gone);
        assert_eq!(departed[0].why, Departure::NodeFailed);
        // The next incarnation joins as after any other failure.
        cluster.start(NodeId(victim));
        assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    }
}

#[test]
fn one_that_was_not_told_follows_those_that_were() {
    let mut cluster = whole(3);
    let gone = incarnation(&cluster, 3);
    cluster.crash(NodeId(3));
    cluster.receive(NodeId(1), place(3), word(gone, 3, 1));
    let took = cluster.run_until(2000, |cluster| cluster.history.last_view(2).number == 2);
    assert!(took.is_some_and(|took| took < 50), "{took:?}");
}

/// Nobody is told anything twice, whatever network is left and however often it is said.
#[test]
fn one_link_is_enough_and_more_words_change_nothing() {
    for cut in 0..2 {
        let mut cluster = Cluster::new(3, 3);
        cluster.links = 2;
        cluster.start_all();
        cluster.run_until(2000, Cluster::is_whole).unwrap();
        cluster.run(2 * DETECTION_MS);
        cluster.cut_link(cut);
        cluster.run(DETECTION_MS);
        let gone = incarnation(&cluster, 3);
        cluster.crash(NodeId(3));
        say(&mut cluster, 3, gone);
        let took = cluster.run_until(2000, |cluster| cluster.history.last_view(1).number == 2);
        assert!(
            took.is_some_and(|took| took < 50),
            "link {cut} is cut: {took:?}"
        );
        let mut status = cluster.core(1).status(cluster.now);
        assert_eq!(status.counters["last_words"], 1);
        say(&mut cluster, 3, gone);
        // The module says them on link 0 too, so they come twice there.
        *status.counters.get_mut("packets_in").unwrap() += if cut == 0 { 1 } else { 2 };
        assert_eq!(
            cluster.core(1).status(cluster.now).counters,
            status.counters
        );
    }
}

#[test]
fn the_incarnation_is_never_a_member_again_whatever_it_says() {
    let mut cluster = whole(3);
    let ended = incarnation(&cluster, 3);
    // The daemon lives on: nobody believes it.
    say(&mut cluster, 3, ended);
    cluster.run(3 * DETECTION_MS);
    let view = cluster.history.last_view(1);
    assert!(view.member(NodeId(3)).is_none());
    assert!(!cluster.core(3).status(cluster.now).quorate);
    assert!(cluster.core(1).status(cluster.now).counters["dropped_retired_life"] > 0);
}

#[test]
fn words_that_are_forged_foreign_old_or_from_elsewhere_change_nothing() {
    let mut cluster = whole(3);
    let old = incarnation(&cluster, 3);
    cluster.crash(NodeId(3));
    say(&mut cluster, 3, old);
    cluster.start(NodeId(3));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    let view = cluster.history.last_view(1).number;
    let present = incarnation(&cluster, 3);

    // Recorded, and said again of the incarnation before.
    say(&mut cluster, 3, old);
    // Of an incarnation that was never there.
    say(&mut cluster, 3, Incarnation(present.0 + 1));
    // For another node, with another key, changed, and from another machine.
    let (to, from) = (NodeId(1), place(3));
    cluster.receive(to, from, word(present, 3, 2));
    let forged = Keys::new("alpha", &[8; 32]).last_word(NodeId(3), present, to, LinkId(0));
    cluster.receive(to, from, forged);
    let mut changed = word(old, 3, 1);
    changed[16..24].copy_from_slice(&present.0.to_le_bytes());
    cluster.receive(to, from, changed);
    cluster.receive(to, address(NodeId(2)), word(present, 3, 1));

    cluster.run(3 * DETECTION_MS);
    assert!(cluster.is_whole());
    assert_eq!(cluster.history.last_view(1).number, view);
}

#[test]
fn the_status_says_what_is_missing() {
    let mut cluster = whole(3);
    for gone in [2, 3] {
        let incarnation = incarnation(&cluster, gone);
        cluster.crash(NodeId(gone));
        say(&mut cluster, gone, incarnation);
    }
    cluster.run(10);
    let status = cluster.core(1).status(cluster.now);
    assert!(!status.quorate);
    let reason =
        "2 of 3 votes needed, 1 reachable: n2 is not running cmand, n3 is not running cmand";
    assert_eq!(status.reason, reason);
}
