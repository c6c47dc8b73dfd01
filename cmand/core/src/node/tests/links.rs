// SPDX-License-Identifier: GPL-2.0-only
//! Several links: what fails on some of them costs no view, and messages go on.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::DeadWire;
use crate::LinkId;
use crate::LinkState;
use crate::LinkStatus;
use crate::NodeId;
use crate::Standing;

use super::check::Payload;
use super::cluster::ANSWER_MS;
use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::GROUP;
use super::cluster::endpoint;

/// Ordered messages go on within this time when a link fails.
const GO_ON_MS: u64 = 100;

fn whole(seed: u64, count: u32, links: u8) -> Cluster {
    let mut cluster = Cluster::new(seed, count);
    cluster.links = links;
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    cluster.run(2 * DETECTION_MS);
    cluster
}

fn send(cluster: &mut Cluster, node: u32, number: u64, length: usize) {
    let payload = Payload(number, length);
    cluster.history.sent(NodeId(node), payload);
    let sent = cluster.with(NodeId(node), |core, now, fx| {
        core.send(now, GROUP, &payload.bytes(), fx)
    });
    sent.unwrap();
}

/// How long it takes until all have a message that is sent now.
fn delivered_ms(cluster: &mut Cluster, node: u32, number: u64, length: usize) -> Option<u64> {
    send(cluster, node, number, length);
    let count = cluster.nodes.len() as u32;
    cluster.run_until(5000, |cluster| {
        let has = |node| {
            let messages = cluster.history.messages(node);
            messages.last().is_some_and(|(_, last)| last.0 == number)
        };
        (1..=count).all(has)
    })
}

/// All are in the first view, and may act.
fn is_untouched(cluster: &Cluster) -> bool {
    let nodes = || (1..=cluster.nodes.len() as u32).map(|node| cluster.core(node));
    cluster.history.expelled.is_empty()
        && nodes().all(|core| {
            let status = core.status(cluster.now);
            status.quorate && status.view == 1 && status.standing == Standing::Member
        })
}

fn links(cluster: &Cluster, node: u32, other: u32) -> Vec<LinkStatus> {
    let mut status = cluster.core(node).status(cluster.now);
    status.nodes.remove(&NodeId(other)).unwrap().links
}

fn states(cluster: &Cluster, node: u32, other: u32) -> Vec<LinkState> {
    let links = links(cluster, node, other);
    links.iter().map(|link| link.state).collect()
}

fn used(cluster: &Cluster, node: u32, other: u32) -> Vec<u8> {
    let links = links(cluster, node, other);
    let used = links.iter().filter(|link| link.used);
    used.map(|link| link.endpoint.link.0).collect()
}

fn troubles(cluster: &Cluster, node: u32) -> String {
    cluster.core(node).status(cluster.now).troubles.join("; ")
}

#[test]
fn a_dead_switch_costs_no_view_and_messages_go_on_at_once() {
    for sender in 1..=3 {
        // At any time between two heartbeats.
        for ms in (0..DETECTION_MS / 8).step_by(9) {
            let mut cluster = whole(ms, 3, 2);
            assert!(delivered_ms(&mut cluster, sender, 1, 20).unwrap() < 20);
            cluster.run(ms);
            cluster.cut_link(0);
            for number in 2..6 {
                let took = delivered_ms(&mut cluster, sender, number, 20);
                assert!(
                    took.is_some_and(|took| took <= GO_ON_MS),
                    "message {number} of n{sender}, cut after {ms} ms: {took:?}"
                );
            }
            cluster.run(5 * DETECTION_MS);
            assert!(is_untouched(&cluster));
            assert_eq!(states(&cluster, 1, 3), [LinkState::Down, LinkState::Up]);
            assert_eq!(used(&cluster, 1, 3), [1]);
        }
    }
}

#[test]
fn under_load_a_dead_switch_leaves_no_long_gap_between_deliveries() {
    for cut_at in (50..50 + DETECTION_MS / 8).step_by(25) {
        let mut cluster = whole(cut_at, 3, 2);
        let (mut delivered, mut delivered_at) = ([0; 3], [0; 3]);
        for ms in 0..cut_at + 3 * GO_ON_MS {
            if ms == cut_at {
                cluster.cut_link(0);
            }
            for node in 1..=3 {
                send(&mut cluster, node, 3 * ms + u64::from(node), 64);
            }
            cluster.run(1);
            for (index, node) in (1..=3).enumerate() {
                let count = cluster.history.messages(node).len();
                if count > std::mem::replace(&mut delivered[index], count) {
                    delivered_at[index] = ms;
                }
                let gap = ms - delivered_at[index];
                assert!(gap <= GO_ON_MS, "n{node}, cut at {cut_at} ms, now {ms} ms");
            }
        }
        cluster.run(5 * DETECTION_MS);
        assert!(is_untouched(&cluster));
    }
}

/// Something is sent again after each pause, on all links. That must not make everybody go on so.
#[test]
fn messages_go_on_one_link_while_all_is_well() {
    let mut cluster = whole(9, 3, 2);
    for number in 1..=6 {
        let node = 1 + (number % 3) as u32;
        delivered_ms(&mut cluster, node, number, 100).unwrap();
        cluster.run(DETECTION_MS);
    }
    delivered_ms(&mut cluster, 2, 7, 100).unwrap();
    for node in 1..=3 {
        let core = cluster.core(node);
        for other in core.config.others() {
            assert!(!core.transport.is_in_doubt(other), "{node} to {other}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_stream_of_messages_has_no_longer_gap_when_a_link_fails() {
    for seed in 0..20 {
        let mut cluster = whole(seed, 4, 2);
        let (mut last, mut longest) = ([cluster.now; 4], 0);
        let mut had = [0; 4];
        for number in 1..=300 {
            if number == 100 + seed {
                cluster.cut_link(0);
            }
            send(&mut cluster, 1 + (number % 4) as u32, number, 200);
            for _ in 0..5 {
                cluster.run(1);
                for node in 0..4 {
                    let count = cluster.history.messages(node as u32 + 1).len();
                    if count > had[node] {
                        longest = longest.max(cluster.now.since(last[node]));
                        (had[node], last[node]) = (count, cluster.now);
                    }
                }
            }
        }
        cluster.run(500);
        assert!(longest <= GO_ON_MS, "seed {seed}: {longest} ms");
        assert_eq!(cluster.history.messages(3).len(), 300);
        assert!(is_untouched(&cluster));
    }
}

#[test]
fn an_operator_sees_a_link_that_is_down_and_when_it_is_back() {
    let wait = "; DLM traffic is blocked: it can use only this link";
    for (locks_on_link_0, more) in [(false, ""), (true, wait)] {
        let mut cluster = Cluster::new(1, 3);
        cluster.links = 2;
        cluster.locks_on_link_0 = locks_on_link_0;
        cluster.start_all();
        cluster.run_until(2000, Cluster::is_whole).unwrap();
        cluster.run(2 * DETECTION_MS);
        sees_a_link_that_is_down(cluster, &format!("link 0 to n2 is down{more}"));
    }
}

fn sees_a_link_that_is_down(mut cluster: Cluster, down: &str) {
    assert_eq!(troubles(&cluster, 1), "");
    assert_eq!(used(&cluster, 1, 2), [0]);
    for (from, to) in [(1, 2), (2, 1)] {
        let cut = (LinkId(0), NodeId(from), NodeId(to));
        cluster.cut_links.insert(cut);
    }
    cluster.run(2 * DETECTION_MS);
    assert_eq!(troubles(&cluster, 1), down);
    assert_eq!(states(&cluster, 3, 1), [LinkState::Up; 2]);
    cluster.run(10 * DETECTION_MS);
    cluster.heal();
    cluster.run(DETECTION_MS / 2);
    assert_eq!(states(&cluster, 1, 2), [LinkState::Unsteady, LinkState::Up]);
    assert_eq!(used(&cluster, 1, 2), [1]);
    cluster.run(2 * DETECTION_MS);
    assert_eq!(troubles(&cluster, 1), "");
    assert_eq!(used(&cluster, 1, 2), [0]);
    assert_eq!(used(&cluster, 2, 1), [0]);
    let told = cluster.history.logged(1);
    for line in [down, "link 0 to n2 works again"] {
        let count = told.iter().filter(|told| *told == line).count();
        assert_eq!(count, 1, "{line}: {told:?}");
    }
}

#[test]
fn a_node_that_pauses_does_not_speak_of_its_links() {
    let mut cluster = whole(13, 3, 2);
    cluster.cut_link(0);
    cluster.run(20 * DETECTION_MS);
    let before = [1, 2, 3].map(|node| cluster.history.logged(node).len());
    for ms in (500..800).step_by(30) {
        let until = cluster.now.after(ms);
        cluster.nodes.get_mut(&NodeId(1)).unwrap().paused_until = Some(until);
        cluster.run(3 * DETECTION_MS);
    }
    assert!(is_untouched(&cluster));
    for node in 1..=3 {
        let told = &cluster.history.logged(node)[before[node as usize - 1]..];
        let lines: Vec<&String> = told
            .iter()
            .filter(|line| line.starts_with("link "))
            .collect();
        assert!(lines.is_empty(), "n{node}: {lines:?}");
        assert_eq!(states(&cluster, node, node % 3 + 1)[0], LinkState::Down);
    }
    // Nor does a link that was dead seem to carry less than it does.
    cluster.heal();
    cluster.run(DETECTION_MS / 2);
    assert!(!troubles(&cluster, 1).contains("512 bytes"));
}

#[test]
fn a_link_that_works_in_one_direction_is_not_used() {
    let mut cluster = whole(2, 3, 2);
    let cut = (LinkId(0), NodeId(1), NodeId(2));
    cluster.cut_links.insert(cut);
    for number in 1..4 {
        let took = delivered_ms(&mut cluster, 2, number, 20).unwrap();
        assert!(took <= GO_ON_MS, "{took}");
    }
    cluster.run(3 * DETECTION_MS);
    assert_eq!(states(&cluster, 1, 2), [LinkState::Deaf, LinkState::Up]);
    assert_eq!(states(&cluster, 2, 1), [LinkState::Mute, LinkState::Up]);
    assert_eq!(
        (used(&cluster, 1, 2), used(&cluster, 2, 1)),
        (vec![1], vec![1])
    );
    assert_eq!(used(&cluster, 1, 3), [0]);
    assert!(troubles(&cluster, 1).starts_with("link 0 to n2 is one-way: packets to n2"));
    assert!(is_untouched(&cluster));
}

#[test]
fn two_links_that_work_in_one_direction_each_are_enough() {
    let mut cluster = whole(3, 2, 2);
    cluster.cut_links = [
        (LinkId(0), NodeId(2), NodeId(1)),
        (LinkId(1), NodeId(1), NodeId(2)),
    ]
    .into();
    cluster.run(5 * DETECTION_MS);
    assert!(is_untouched(&cluster));
    assert_eq!(
        (used(&cluster, 1, 2), used(&cluster, 2, 1)),
        (vec![0], vec![1])
    );
    for (number, node) in [(1, 1), (2, 2)] {
        let took = delivered_ms(&mut cluster, node, number, 3000).unwrap();
        assert!(took < 20, "{took}");
    }
}

#[test]
fn a_link_that_comes_and_goes_is_left_alone_after_a_while() {
    let mut cluster = whole(4, 3, 2);
    let changes = |cluster: &Cluster| {
        let status = cluster.core(1).status(cluster.now);
        status.counters.get("link_changes").copied().unwrap_or(0)
    };
    let before = changes(&cluster);
    let mut number = 0;
    for round in 0..60 {
        if round % 2 == 0 {
            cluster.cut_link(0);
        } else {
            cluster.heal();
        }
        for _ in 0..15 {
            number += 1;
            let took = delivered_ms(&mut cluster, 1 + (number % 3) as u32, number, 20);
            assert!(took.is_some_and(|took| took <= GO_ON_MS), "{took:?}");
            cluster.run(100);
        }
    }
    assert!(is_untouched(&cluster));
    let changes = changes(&cluster) - before;
    assert!(
        (2..=16).contains(&changes),
        "{changes} changes to two nodes"
    );
    cluster.cut_link(0);
    cluster.run(DETECTION_MS);
    cluster.heal();
    cluster.run(DETECTION_MS);
    let text = troubles(&cluster, 1);
    assert!(
        text.contains("link 0 to n2 is flapping or losing packets"),
        "{text}"
    );
}

#[test]
fn a_lossy_or_slow_link_is_avoided_while_there_is_a_better_one() {
    for (lossy, slow_ms) in [(30, 0), (0, 400)] {
        let mut cluster = whole(5, 3, 2);
        cluster.lossy.insert(LinkId(0), lossy);
        cluster.slow_ms.insert(LinkId(0), slow_ms);
        let mut slowest = 0;
        for number in 1..=200 {
            let took = delivered_ms(&mut cluster, 1 + (number % 3) as u32, number, 20);
            if number > 20 {
                slowest = slowest.max(took.unwrap());
            }
            cluster.run(50);
        }
        assert!(is_untouched(&cluster));
        assert!(
            slowest <= 2 * GO_ON_MS,
            "{slowest} ms at {lossy} % and {slow_ms} ms"
        );
    }
}

#[test]
fn the_priority_says_which_of_the_good_links_is_used() {
    let mut cluster = Cluster::new(6, 2);
    cluster.links = 3;
    for node in [1, 2] {
        let mut config = cluster.config(NodeId(node));
        config.priorities = BTreeMap::from([(LinkId(1), 5), (LinkId(2), 5)]);
        cluster.start_with(NodeId(node), config);
    }
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    cluster.run(DETECTION_MS);
    for (cut, expected) in [(None, 1), (Some(1), 2), (Some(2), 0)] {
        if let Some(cut) = cut {
            cluster.cut_link(cut);
        }
        cluster.run(DETECTION_MS);
        assert_eq!(used(&cluster, 1, 2), [expected]);
    }
}

#[test]
fn who_is_silent_on_all_links_is_out_as_soon_as_with_one() {
    let mut cluster = whole(7, 3, 3);
    cluster.crash(NodeId(3));
    let took = cluster.run_until(2000, |cluster| cluster.history.last_view(1).number == 2);
    assert!(
        took.is_some_and(|took| took < DETECTION_MS + 100),
        "{took:?}"
    );
    cluster.run(3 * DETECTION_MS);
    assert_eq!(
        troubles(&cluster, 1),
        "",
        "the links between the others are well"
    );
    assert_eq!(states(&cluster, 1, 3), [LinkState::Down; 3]);
}

#[test]
fn what_was_sent_on_one_link_does_not_prove_another_alive() {
    let mut cluster = whole(8, 3, 2);
    cluster.cut_link(0);
    cluster.run(3 * DETECTION_MS);
    cluster.record = true;
    for _ in 0..40 {
        cluster.run(DETECTION_MS / 8);
        let recorded = std::mem::take(&mut cluster.recorded);
        let on = std::mem::take(&mut cluster.recorded_on);
        // Somebody between the nodes carries fresh packets from the link that works to the other.
        for ((from, to, bytes), link) in recorded.into_iter().zip(on) {
            if link == LinkId(1) {
                cluster.cut_links.clear();
                let at = endpoint(from, LinkId(0)).address;
                cluster.receive(to, at, bytes);
                cluster.cut_link(0);
            }
        }
    }
    assert_eq!(states(&cluster, 1, 2), [LinkState::Down, LinkState::Up]);
    let status = cluster.core(1).status(cluster.now);
    assert!(status.counters["dropped_unauthenticated"] > 50);
    assert!(is_untouched(&cluster));
}

#[test]
fn large_messages_go_on_over_a_link_that_carries_less() {
    let mut cluster = Cluster::new(9, 3);
    cluster.links = 2;
    cluster.longest_on.insert(LinkId(1), 700);
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    cluster.run(5 * DETECTION_MS);
    let text = troubles(&cluster, 1);
    assert!(
        text.contains("larger than 512 bytes do not reach n2 on link 1"),
        "{text}"
    );
    cluster.cut_link(0);
    for number in 1..4 {
        let took = delivered_ms(&mut cluster, 2, number, 5000).unwrap();
        assert!(took <= GO_ON_MS, "{took}");
    }
}

/// Time passes while no lock messages get from or to n3.
fn run_without_wires(cluster: &mut Cluster, ms: u64, can_connect: bool) {
    let dead = |node: &u32| DeadWire {
        node: NodeId(*node),
        reason: "nothing is acknowledged".to_owned(),
        can_connect,
    };
    for _ in 0..ms / DETECTION_MS {
        for (node, peers) in [(1, &[3][..]), (2, &[3]), (3, &[1, 2])] {
            let wires: Vec<DeadWire> = peers.iter().map(dead).collect();
            if cluster.nodes[&NodeId(node)].core.is_some() {
                cluster.with(NodeId(node), |core, now, _| core.report_wires(now, &wires));
            }
        }
        cluster.run(DETECTION_MS);
    }
}

#[test]
fn a_dead_lock_wire_speaks_against_nobody_while_no_link_works_in_both_directions() {
    let mut cluster = whole(10, 3, 2);
    let others = [1, 2].map(|node| (LinkId(0), NodeId(3), NodeId(node)));
    let back = others.map(|(_, from, to)| (LinkId(1), to, from));
    cluster.cut_links = others.into_iter().chain(back).collect();
    let run = |cluster: &mut Cluster, ms| run_without_wires(cluster, ms, true);
    run(&mut cluster, 3 * ANSWER_MS);
    assert!(is_untouched(&cluster));
    let text = troubles(&cluster, 1);
    assert!(text.contains("no link works in both directions"), "{text}");
    // All is mended. Connections may need ten seconds, and then the limit is that of ever.
    cluster.heal();
    run(&mut cluster, 2 * ANSWER_MS - 3 * DETECTION_MS);
    assert!(is_untouched(&cluster));
    run(&mut cluster, 8 * DETECTION_MS);
    assert_eq!(cluster.history.expelled, [NodeId(3)]);
}

/// Heartbeats pass on link 1 and connections do not: a firewall, or a module that listens on link 0
/// only.
#[test]
fn nobody_goes_for_a_port_that_is_shut_on_another_link_while_link_0_is_down() {
    let mut cluster = whole(15, 3, 2);
    cluster.cut_link(0);
    run_without_wires(&mut cluster, 3 * ANSWER_MS, false);
    assert!(is_untouched(&cluster));
    let text = troubles(&cluster, 1);
    assert!(text.contains("the DLM connection to n3 is dead"), "{text}");
    // Connections on link 0 may need ten seconds, and then the limit is that of ever.
    cluster.heal();
    run_without_wires(&mut cluster, 2 * ANSWER_MS - 3 * DETECTION_MS, false);
    assert!(is_untouched(&cluster));
    run_without_wires(&mut cluster, 8 * DETECTION_MS, false);
    assert_eq!(cluster.history.expelled, [NodeId(3)]);
}

#[test]
fn who_is_connected_to_and_acknowledges_nothing_goes_whichever_link_is_down() {
    let mut cluster = whole(16, 3, 2);
    cluster.cut_link(0);
    cluster.run(2 * DETECTION_MS);
    run_without_wires(&mut cluster, ANSWER_MS + 4 * DETECTION_MS, true);
    assert_eq!(cluster.history.expelled, [NodeId(3)]);
}

/// Users switch to the reported link: it works in both directions, and each change is told once.
#[test]
fn the_best_link_to_each_node_is_told() {
    let mut cluster = whole(14, 3, 2);
    let told = |cluster: &Cluster| cluster.history.best_links.clone();
    let all_at = |cluster: &Cluster, link| {
        let told = told(cluster);
        told.len() == 6
            && told
                .values()
                .all(|links| links.last() == Some(&LinkId(link)))
    };
    assert!(all_at(&cluster, 0), "{:?}", told(&cluster));
    let mut expected = told(&cluster);
    // A late message takes others from a link, and is no reason to move.
    for (node, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.with(NodeId(node), |core, now, fx| {
            core.run(fx, |core, out| core.note_loss(now, NodeId(other), out));
        });
    }
    assert_eq!(used(&cluster, 1, 2), [1]);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(told(&cluster), expected);
    cluster.cut_link(0);
    let moved = cluster.run_until(2 * DETECTION_MS, |cluster| all_at(cluster, 1));
    assert!(
        moved.is_some_and(|ms| ms <= DETECTION_MS * 5 / 4),
        "{moved:?}"
    );
    cluster.heal();
    cluster.run(5 * DETECTION_MS);
    for links in expected.values_mut() {
        links.extend([LinkId(1), LinkId(0)]);
    }
    assert_eq!(told(&cluster), expected);
}

/// It works in both directions, so heartbeats alone would be no reason to leave it.
#[test]
fn a_link_that_loses_much_is_not_told_as_the_best_one_for_long() {
    for lossy in [30, 40, 50] {
        let mut cluster = whole(17, 3, 2);
        cluster.lossy.insert(LinkId(0), lossy);
        let told = |cluster: &Cluster| cluster.history.best_links[&(NodeId(1), NodeId(2))].clone();
        let mut elsewhere = 0;
        for _ in 0..100 {
            cluster.run(DETECTION_MS);
            elsewhere += usize::from(told(&cluster).last() == Some(&LinkId(1)));
        }
        let changes = told(&cluster).len() - 1;
        assert!(
            elsewhere >= 66 && changes <= 5,
            "{lossy} % lost: elsewhere {elsewhere} of 100 times, {changes} changes"
        );
    }
}

#[test]
fn a_node_with_a_wrong_address_on_one_link_is_taken_in_by_the_other() {
    let mut cluster = Cluster::new(11, 3);
    cluster.links = 2;
    cluster.strays.insert(endpoint(NodeId(33), LinkId(1)));
    for node in [1, 2] {
        // In the others' files n3 is elsewhere on link 1.
        let mut config = cluster.config(NodeId(node));
        let elsewhere = endpoint(NodeId(33), LinkId(1)).address;
        let n3 = config.nodes.get_mut(&NodeId(3)).unwrap();
        n3.addresses.insert(LinkId(1), elsewhere);
        cluster.start_with(NodeId(node), config);
    }
    cluster.start(NodeId(3));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    cluster.run(5 * DETECTION_MS);
    assert!(cluster.is_whole());
    assert!(cluster.history.refused.is_empty());
    assert_eq!(used(&cluster, 3, 1), [0]);
    assert!(troubles(&cluster, 1).contains("link 1 to n3 is down"));
    assert!(cluster.core(1).status(cluster.now).counters["dropped_wrong_address"] > 10);
}

#[test]
fn a_node_with_another_file_is_one_on_all_links_and_what_it_said_dies_with_no_link() {
    let mut cluster = Cluster::new(12, 3);
    cluster.links = 2;
    cluster.history.files_differ = true;
    cluster.nodes.get_mut(&NodeId(3)).unwrap().file = BTreeSet::from([NodeId(3)]);
    for node in [1, 2, 3] {
        cluster.start(NodeId(node));
    }
    cluster.run(3 * DETECTION_MS);
    let foreign = |cluster: &Cluster, node| cluster.core(node).status(cluster.now).foreign;
    assert_eq!(foreign(&cluster, 1).len(), 1, "{:?}", foreign(&cluster, 1));
    assert_eq!(foreign(&cluster, 3).len(), 2, "{:?}", foreign(&cluster, 3));
    // An operator lets n3 act as well: all stop.
    cluster.with(NodeId(3), |core, now, fx| core.accept_config(now, fx));
    cluster.run(3 * DETECTION_MS);
    assert!(!cluster.core(1).is_quorate(cluster.now));
    // One link dies, then n3 ends and comes back with the right file: nothing is left of it.
    cluster.cut_link(0);
    cluster.run(DETECTION_MS);
    cluster.crash(NodeId(3));
    let node = cluster.nodes.get_mut(&NodeId(3)).unwrap();
    node.file = (1..=3).map(NodeId).collect();
    cluster.start(NodeId(3));
    cluster.run(5 * DETECTION_MS);
    assert_eq!(foreign(&cluster, 1), Vec::<String>::new());
    assert!(cluster.core(1).is_quorate(cluster.now));
}

/// Between every two nodes something passes in each direction at any time, on whichever link: no
/// view is lost, and every message gets through.
#[test]
#[ignore = "slow"]
fn whatever_happens_to_links_costs_no_view_while_one_passes_in_each_direction() {
    for seed in 0..12 {
        let count = 2 + (seed % 4) as u32;
        let links = 2 + (seed / 4 % 3) as u8;
        let mut cluster = whole(seed, count, links);
        cluster.faults.delay_ms_max = [1, 5, 30][(seed % 3) as usize];
        let pairs: Vec<(NodeId, NodeId)> = (1..=count)
            .flat_map(|a| (1..=count).map(move |b| (NodeId(a), NodeId(b))))
            .filter(|(a, b)| a != b)
            .collect();
        for number in 1..=60 {
            cluster.cut_links.clear();
            for (from, to) in &pairs {
                let good = cluster.random.below(u64::from(links)) as u8;
                for link in (0..links).filter(|link| *link != good) {
                    if cluster.random.percent(70) {
                        cluster.cut_links.insert((LinkId(link), *from, *to));
                    }
                }
            }
            let sender = 1 + cluster.random.below(u64::from(count)) as u32;
            send(&mut cluster, sender, number, 100);
            let pause = 10 + cluster.random.below(700);
            cluster.run(pause);
            assert!(is_untouched(&cluster), "seed {seed} after {number}");
        }
        cluster.run(DETECTION_MS);
        for node in 1..=count {
            assert_eq!(cluster.history.messages(node).len(), 60, "seed {seed}");
        }
    }
}

/// Two links, of which the second takes 20 ms longer each way. Only these nodes measure.
fn measured(nodes: &[u32]) -> Cluster {
    let mut cluster = whole(1, 3, 2);
    for node in nodes {
        cluster.nodes.get_mut(&NodeId(*node)).unwrap().clock_us = Some(node << 30);
    }
    cluster.slow_ms.insert(LinkId(1), 20);
    cluster.faults.loss_percent = 10;
    cluster.record = true;
    cluster.run(10 * DETECTION_MS);
    cluster
}

#[test]
fn each_link_has_its_own_round_trip_time() {
    let cluster = measured(&[1, 2]);
    for (node, other) in [(1, 2), (2, 1)] {
        for (link, range) in [(0, 0..=6000), (1, 40_000..=46_000)] {
            let times = links(&cluster, node, other)[link].round_trips.unwrap();
            let count: u64 = times.buckets.iter().sum();
            assert!(
                count > 40 && range.contains(&(times.sum_us / count)),
                "{times:?}"
            );
            assert!(range.contains(&times.smoothed_us.unwrap()), "{times:?}");
        }
    }
    assert_eq!(links(&cluster, 1, 3)[0].round_trips, None);
    assert!(is_untouched(&cluster));
}

#[test]
fn measuring_round_trips_adds_and_reorders_no_packet() {
    let routes = |it: Cluster| {
        (
            Vec::from_iter(it.recorded.iter().map(|it| (it.0, it.1))),
            it.recorded_on,
        )
    };
    assert!(routes(measured(&[])) == routes(measured(&[1, 2, 3])));
}
