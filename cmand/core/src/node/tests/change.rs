// SPDX-License-Identifier: GPL-2.0-only
//! Changes of the configuration while the cluster runs.

use crate::LinkId;
use crate::LinkState;
use crate::LiveConfig;
use crate::NodeId;
use crate::Standing;
use crate::Ties;
use crate::wire::TELL_LIMIT;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::endpoint;
use super::files::file;

fn whole(seed: u64, count: u32, links: u8) -> Cluster {
    let mut cluster = Cluster::new(seed, count);
    cluster.links = links;
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    cluster.run(2 * DETECTION_MS);
    cluster
}

fn live(count: u32, links: u8, detection_ms: u64) -> LiveConfig {
    let votes: Vec<(u32, u32)> = (1..=count).map(|node| (node, 1)).collect();
    let mut live = file(&votes, Ties::Nobody);
    for (node, config) in &mut live.nodes {
        let links = (0..links).map(LinkId);
        let addresses = links.map(|link| (link, endpoint(*node, link).address));
        config.addresses = addresses.collect();
    }
    live.detection_ms = detection_ms;
    live
}

/// All nodes take a change, each so much later than the one before.
fn take(cluster: &mut Cluster, live: &LiveConfig, apart_ms: u64) {
    let nodes: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    for node in &nodes {
        let expects = cluster.with(*node, |core, _, fx| core.expect_config(live, fx));
        expects.unwrap();
    }
    for node in nodes {
        cluster.run(apart_ms);
        cluster.with(node, |core, now, fx| {
            core.take_config(now, live.clone(), fx)
        });
    }
}

fn is_untouched(cluster: &Cluster) -> bool {
    cluster.history.expelled.is_empty()
        && (1..=cluster.nodes.len() as u32).all(|node| {
            let status = cluster.core(node).status(cluster.now);
            status.quorate
                && status.view == 1
                && status.standing == Standing::Member
                && status.foreign.is_empty()
        })
}

#[test]
fn another_detection_time_is_taken_one_after_the_other_and_costs_no_view() {
    // As late as seconds apart: a disk may be slow.
    for (detection_ms, apart_ms) in [(200, 0), (200, 700), (200, 3000), (5000, 0), (5000, 3000)] {
        let mut cluster = whole(1, 3, 1);
        take(&mut cluster, &live(3, 1, detection_ms), apart_ms);
        for _ in 0..20 {
            cluster.run(DETECTION_MS / 4);
            assert!(is_untouched(&cluster), "{detection_ms} {apart_ms}");
        }
        cluster.crash(NodeId(3));
        let took = cluster.run_until(9000, |cluster| cluster.history.last_view(1).number == 2);
        let took = took.unwrap();
        let expected = detection_ms / 2..detection_ms + detection_ms / 4 + 100;
        assert!(expected.contains(&took), "{took} ms of {detection_ms}");
        // A node with the old file is not admitted; a node with the new file is.
        cluster.start(NodeId(3));
        cluster.run(3 * detection_ms + 3000);
        assert_eq!(cluster.history.last_view(1).members.len(), 2);
        let foreign = cluster.core(1).status(cluster.now).foreign;
        assert!(foreign[0].contains("detection_ms is 1000"), "{foreign:?}");
        cluster.crash(NodeId(3));
        let mut config = cluster.config(NodeId(3));
        config.detection_ms = detection_ms;
        cluster.start_with(NodeId(3), config);
        cluster.run(5 * detection_ms + 1000);
        assert_eq!(cluster.history.last_view(1).members.len(), 3);
    }
}

#[test]
fn who_has_taken_a_much_longer_detection_time_is_not_silent_for_those_who_have_not() {
    for (detection_ms, back_ms) in [(10_000, 1000), (30_000, 200)] {
        let mut cluster = whole(5, 3, 1);
        cluster.faults.loss_percent = 10;
        for detection_ms in [detection_ms, back_ms] {
            take(&mut cluster, &live(3, 1, detection_ms), 4000);
            for _ in 0..20 {
                cluster.run(DETECTION_MS);
                assert!(is_untouched(&cluster), "{detection_ms}");
            }
            cluster.faults.loss_percent = 0;
        }
    }
}

#[test]
fn a_second_change_while_heartbeats_from_before_the_first_are_under_way_costs_no_view() {
    let mut cluster = whole(6, 3, 1);
    cluster.slow_ms.insert(LinkId(0), 300);
    cluster.run(2 * DETECTION_MS);
    for detection_ms in [4000, 2000] {
        take(&mut cluster, &live(3, 1, detection_ms), 5);
    }
    for _ in 0..200 {
        cluster.run(50);
        assert!(is_untouched(&cluster));
    }
}

#[test]
fn a_heartbeat_that_was_overtaken_does_not_say_which_file_its_node_has() {
    let mut cluster = whole(7, 3, 2);
    cluster.slow_ms.insert(LinkId(1), 400);
    cluster.run(2 * DETECTION_MS);
    take(&mut cluster, &live(3, 2, 2 * DETECTION_MS), 0);
    for _ in 0..200 {
        cluster.run(5);
        assert!(is_untouched(&cluster));
    }
}

#[test]
fn after_a_loss_of_power_a_cluster_begins_with_the_file_of_before_and_with_the_new_one() {
    for detection_ms in [DETECTION_MS, 500] {
        let mut cluster = whole(8, 3, 1);
        take(&mut cluster, &live(3, 1, 500), 100);
        cluster.run(2000);
        for node in 1..=3 {
            cluster.reset(node);
        }
        for node in 1..=3 {
            let mut config = cluster.config(NodeId(node));
            config.detection_ms = detection_ms;
            cluster.start_with(NodeId(node), config);
        }
        cluster.run(5000);
        assert!(
            cluster.core(1).status(cluster.now).quorate,
            "{detection_ms}"
        );
    }
}

#[test]
fn a_change_that_is_not_taken_leaves_everything_as_it_was() {
    let mut cluster = whole(2, 3, 1);
    let change = live(3, 1, 4000);
    for node in 1..=3 {
        let expects = cluster.with(NodeId(node), |core, _, fx| core.expect_config(&change, fx));
        expects.unwrap();
    }
    cluster.run(3000);
    for node in 1..=3 {
        cluster.with(NodeId(node), |core, _, fx| core.forget_config(fx));
    }
    cluster.run(3000);
    assert!(is_untouched(&cluster));
    cluster.crash(NodeId(3));
    let mut config = cluster.config(NodeId(3));
    config.detection_ms = 4000;
    cluster.start_with(NodeId(3), config);
    cluster.run(9000);
    assert_eq!(
        cluster.history.last_view(1).members.len(),
        2,
        "another file"
    );
}

#[test]
fn a_link_comes_moves_and_goes_while_the_cluster_runs() {
    let mut cluster = whole(3, 3, 1);
    let states = |cluster: &Cluster| {
        let status = cluster.core(1).status(cluster.now);
        let links = status.nodes[&NodeId(2)].links.iter();
        links.map(|link| link.state).collect::<Vec<_>>()
    };
    take(&mut cluster, &live(3, 2, DETECTION_MS), 400);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(states(&cluster), [LinkState::Up; 2]);
    cluster.cut_link(0);
    cluster.run(3 * DETECTION_MS);
    assert!(is_untouched(&cluster));
    cluster.heal();
    cluster.run(3 * DETECTION_MS);
    // Its priority says that it is used, and then it goes.
    let mut preferred = live(3, 2, DETECTION_MS);
    preferred.priorities.insert(LinkId(1), 9);
    take(&mut cluster, &preferred, 200);
    cluster.run(DETECTION_MS);
    let status = cluster.core(1).status(cluster.now);
    assert!(status.nodes[&NodeId(2)].links[1].used);
    take(&mut cluster, &live(3, 1, DETECTION_MS), 400);
    cluster.run(3 * DETECTION_MS);
    assert_eq!(states(&cluster), [LinkState::Up]);
    assert!(is_untouched(&cluster));
}

#[test]
fn a_new_link_is_a_trouble_only_if_it_does_not_work_after_a_detection_time() {
    for is_cut in [false, true] {
        let mut cluster = whole(3, 3, 1);
        if is_cut {
            cluster.cut_link(1);
        }
        take(&mut cluster, &live(3, 2, DETECTION_MS), 10);
        let has_trouble = |cluster: &Cluster| {
            (1..=3).any(|node| !cluster.core(node).status(cluster.now).troubles.is_empty())
        };
        let after_ms = cluster.run_until(3 * DETECTION_MS, has_trouble);
        // The first node took the file 20 ms before the last.
        assert_eq!(after_ms, is_cut.then_some(DETECTION_MS - 20));
    }
}

#[test]
fn the_longest_word_is_told_to_all_with_loss_and_across_a_view() {
    let long: Vec<u8> = (0..TELL_LIMIT).map(|byte| (byte % 251) as u8).collect();
    for (count, sender) in [(1, 1), (3, 1), (5, 2)] {
        let mut cluster = whole(11, count, 1);
        cluster.faults.loss_percent = 2;
        let told = cluster.with(NodeId(sender), |core, now, fx| core.tell(now, &long, fx));
        told.unwrap();
        if count == 5 {
            cluster.crash(NodeId(5));
        }
        cluster.run(5 * DETECTION_MS);
        for node in 1..=count.min(4) {
            let told = cluster.history.told.get(&NodeId(node));
            let told = told.map_or(&[][..], Vec::as_slice);
            assert!(told == std::slice::from_ref(&long), "{node} of {count}");
        }
    }
}

#[test]
fn what_is_told_to_all_comes_in_one_order_and_joins_no_group() {
    let mut cluster = Cluster::new(4, 3);
    for node in cluster.nodes.values_mut() {
        node.joins = false;
    }
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    for number in 0..10_u8 {
        let node = NodeId(1 + u32::from(number) % 3);
        cluster
            .with(node, |core, now, fx| core.tell(now, &[number], fx))
            .unwrap();
    }
    cluster.run(500);
    let told = |node| cluster.history.told.get(&NodeId(node)).unwrap();
    assert_eq!(told(1).len(), 10);
    assert_eq!((told(1), told(1)), (told(2), told(3)));
    assert!(cluster.core(1).groups().is_empty());
}

/// The file of three nodes with the third one at an address where nobody is.
fn moved(cluster: &mut Cluster) -> LiveConfig {
    let mut live = live(3, 1, DETECTION_MS);
    let there = endpoint(NodeId(33), LinkId(0));
    let third = live.nodes.get_mut(&NodeId(3)).unwrap();
    third.addresses.insert(there.link, there.address);
    cluster.strays.extend([there]);
    live
}

#[test]
fn a_node_moves_only_when_it_is_no_member_and_no_victim() {
    let mut cluster = whole(9, 3, 1);
    let live = moved(&mut cluster);
    let expect = |cluster: &mut Cluster, victims: &[NodeId]| {
        cluster.with(NodeId(1), |core, _, fx| {
            core.keep_listed(9, victims);
            core.expect_config(&live, fx)
        })
    };
    let refusal = expect(&mut cluster, &[]).unwrap_err();
    assert!(refusal.contains("stop the daemons on n3"), "{refusal}");
    cluster.crash(NodeId(3));
    cluster.run(3 * DETECTION_MS);
    let refusal = expect(&mut cluster, &[NodeId(3)]).unwrap_err();
    assert!(refusal.contains("n3 must be fenced first"), "{refusal}");
    expect(&mut cluster, &[]).unwrap();
}

#[test]
fn a_node_does_not_join_at_its_old_address_while_members_take_its_move() {
    for is_taken in [true, false] {
        let mut cluster = whole(10, 3, 1);
        let live = moved(&mut cluster);
        cluster.crash(NodeId(3));
        cluster.run(3 * DETECTION_MS);
        for node in [NodeId(1), NodeId(2)] {
            cluster.with(node, |core, _, fx| {
                core.keep_listed(9, &[]);
                core.expect_config(&live, fx).unwrap();
            });
        }
        cluster.start(NodeId(3));
        cluster.run(2 * DETECTION_MS);
        assert_eq!(cluster.history.last_view(1).number, 2);
        for node in [NodeId(1), NodeId(2)] {
            cluster.with(node, |core, now, fx| match is_taken {
                true => core.take_config(now, live.clone(), fx),
                false => core.forget_config(fx),
            });
        }
        cluster.run(DETECTION_MS);
        let view = cluster.history.last_view(1);
        let expected = if is_taken { (2, 2) } else { (3, 3) };
        assert_eq!((view.number, view.members.len()), expected);
    }
}

#[test]
fn a_node_that_is_about_to_join_while_timers_change_is_offered_the_file() {
    let mut cluster = Cluster::new(1, 3);
    cluster.desk.offers = true;
    let mut file = super::files::file(&[(1, 1), (2, 1), (3, 1)], crate::Ties::Nobody);
    cluster.give(&file);
    cluster.start(NodeId(1));
    cluster.start(NodeId(2));
    cluster.run(3000);
    cluster.start(NodeId(3));
    cluster.run(150);
    file.detection_ms *= 2;
    cluster.push(NodeId(1), file.clone());
    cluster.run(15_000);
    assert_eq!(cluster.given(NodeId(3)).live, file);
    assert_eq!(cluster.history.last_view(1).members.len(), 3);
}

#[test]
fn a_node_that_missed_a_view_and_a_push_in_a_partition_rejoins() {
    let mut cluster = Cluster::with_files(1, 3);
    (cluster.has_fencing, cluster.is_stateless) = (false, true);
    cluster.desk.offers = true;
    cluster.start_all();
    cluster.run(3000);
    cluster.isolate(3);
    cluster.run(3000);
    let mut file = cluster.given(NodeId(1)).live.clone();
    file.detection_ms *= 2;
    cluster.push(NodeId(1), file.clone());
    cluster.run(3000);
    assert_eq!(cluster.desk.answers, [Ok(())]);
    cluster.heal();
    cluster.run_until(20_000, Cluster::is_whole).unwrap();
    assert_eq!(cluster.given(NodeId(3)).live, file);
}

#[test]
fn a_member_that_cannot_sync_its_state_file_votes_no() {
    let mut cluster = Cluster::with_files(1, 3);
    cluster.start_all();
    cluster.run(3000);
    cluster.nodes.get_mut(&NodeId(2)).unwrap().write_error = Some("read-only".to_owned());
    cluster.push(NodeId(1), file(&[(1, 2), (2, 1), (3, 1)], Ties::Nobody));
    cluster.run(500);
    assert_eq!(cluster.desk.answers, [Err("n2: read-only".to_owned())]);
    assert!(cluster.nodes.values().all(|it| it.daemon.staged.is_none()));
}

#[test]
fn a_presented_file_neither_moves_a_victim_nor_reuses_an_address() {
    for (host, victims, refusal) in [
        (33, &[][..], None),
        (33, &[NodeId(3)], Some("changes the address of n3")),
        (1, &[], Some("previous address of another node")),
    ] {
        let mut cluster = Cluster::with_files(1, 3);
        cluster.start(NodeId(1));
        cluster.start(NodeId(2));
        cluster.run(3000);
        let mut live = moved(&mut cluster);
        let there = endpoint(NodeId(host), LinkId(0));
        live.nodes.get_mut(&NodeId(3)).unwrap().addresses = [(there.link, there.address)].into();
        let text = &cluster.desk.write(2, live).text;
        let payload = format!(r#"{{"present":{{"text":"{text}"}}}}"#).into_bytes();
        cluster.drive(NodeId(2), |changes, _| changes.set_victims(victims));
        let sent = cluster.with(NodeId(1), |core, now, fx| core.tell(now, &payload, fx));
        sent.unwrap();
        cluster.run(100);
        assert_eq!(cluster.given(NodeId(2)).version == 2, refusal.is_none());
        assert!(cluster.warnings(2).contains(refusal.unwrap_or_default()));
    }
}

#[test]
fn a_member_that_cannot_save_a_committed_file_warns() {
    let mut cluster = Cluster::with_files(1, 3);
    cluster.start_all();
    cluster.run_until(2000, Cluster::is_whole).unwrap();
    for is_full in [true, false] {
        cluster.nodes.get_mut(&NodeId(3)).unwrap().disk.is_full = is_full;
        cluster.push(NodeId(1), live(3, 1, DETECTION_MS));
        cluster.run(2 * DETECTION_MS);
        assert_eq!(cluster.desk.answers.pop(), Some(Ok(())));
        assert_eq!(cluster.warnings(3).contains("saved: no space"), is_full);
        assert_eq!(cluster.warnings(1), "");
    }
}
