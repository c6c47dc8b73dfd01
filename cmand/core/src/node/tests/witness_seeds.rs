// SPDX-License-Identifier: GPL-2.0-only
//! Ties among crashes, clean leaves, witness faults and changes of the witness. The history checks
//! that no view has two successors. After the faults, a half must survive the loss of the other.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use super::cluster::Cluster;
use super::files::file;
use super::files::ties;
use super::recount_seeds::MACHINES;
use super::recount_seeds::Run;
use super::recount_seeds::seeds;
use super::ties::members;
use super::ties::quorate;
use crate::NodeId;
use crate::Ties;

/// The votes of a cluster, and the ways to split it evenly.
type Layout = (&'static [u32], &'static [&'static [u32]]);

const LAYOUTS: [Layout; 4] = [
    (&[1, 1], &[&[1], &[2]]),
    (&[1, 1, 1, 1], &[&[1, 2], &[2, 4], &[2, 3]]),
    (&[0, 1, 1], &[&[2], &[1, 2]]),
    (&[1, 2, 1], &[&[2], &[1, 3]]),
];

fn pick<T: Copy>(cluster: &mut Cluster, from: &[T]) -> T {
    from[cluster.random.below(from.len() as u64) as usize]
}

fn disturb(run: &mut Run, (votes, halves): Layout, forgets: bool) {
    let cluster = &mut run.cluster;
    let node = NodeId(1 + cluster.random.below(votes.len() as u64) as u32);
    let half = pick(cluster, halves);
    match cluster.random.below(24) {
        0 => run.reset(node),
        1 => cluster.isolate(node.0),
        2 | 3 => cluster.partition(half),
        4 | 5 => cluster.cut.clear(),
        6 => drop(cluster.witnesses.mute.insert(node)),
        7 => drop(cluster.witnesses.deaf.insert(node)),
        8 | 9 => cluster.witnesses.heal(),
        10 => cluster.witnesses.delay_ms = pick(cluster, &[300, 5000]),
        11..=14 => {
            cluster.witnesses.restart();
            cluster.witnesses.disks.retain(|_, _| !forgets);
        }
        15 if cluster.is_awake(node) => {
            let until = cluster.now.after(cluster.random.below(2500));
            cluster.nodes.get_mut(&node).unwrap().paused_until = Some(until);
        }
        kind @ 16..=18 if cluster.is_awake(node) => {
            if kind == 16 {
                let _ = cluster.with(node, |core, now, fx| core.leave(now, true, fx));
            } else {
                let mut live = cluster.given(node).live.clone();
                live.ties = match cluster.random.below(4) {
                    0 => ties(votes.iter().copied()),
                    id => Ties::Witness(id.into()),
                };
                cluster.push(node, live);
            }
            // A partition in the middle of the agreement.
            let ms = cluster.random.below(20);
            cluster.run(ms);
            if cluster.random.percent(50) {
                cluster.partition(half);
            }
        }
        _ => {}
    }
}

/// Returns the number of grants that nodes received.
fn run(seed: u64, forgets: bool) -> usize {
    let mut cluster = Cluster::new(seed, MACHINES);
    let layout @ (votes, halves) = pick(&mut cluster, &LAYOUTS);
    let live = file(
        &Vec::from_iter((1..).zip(votes.iter().copied())),
        Ties::Witness(1),
    );
    (cluster.history.has_ties, cluster.desk.offers) = (true, true);
    cluster.faults.loss_percent = pick(&mut cluster, &[0, 0, 5]);
    let sync_ms = pick(&mut cluster, &[0, 0, 5, 200]);
    cluster
        .nodes
        .values_mut()
        .for_each(|it| it.sync_ms = sync_ms);
    cluster.give(&live);
    cluster.desk.in_force.push(cluster.given(NodeId(1)));
    let agents = BTreeMap::new();
    let mut run = Run { cluster, agents };
    for _ in 0..200 {
        for node in live.nodes.keys() {
            if !run.is_running(*node) && run.cluster.random.percent(30) {
                run.reset(*node);
                run.cluster.start(*node);
            }
        }
        run.step();
        if run.cluster.random.percent(60) {
            disturb(&mut run, layout, forgets);
        }
    }
    run.cluster.witnesses.heal();
    run.end();
    let mut cluster = run.cluster;
    cluster.run(3000);
    if matches!(cluster.core(1).config.ties, Ties::Witness(_)) {
        let half = pick(&mut cluster, halves);
        let lost = live.nodes.keys().filter(|it| !half.contains(&it.0));
        lost.for_each(|node| cluster.reset(node.0));
        cluster.run(2500);
        assert!(quorate(&cluster, half[0]), "{half:?} does not survive");
        assert_eq!(members(&cluster, half[0]), half);
    }
    cluster.history.check_sequences();
    let log = (1..=MACHINES).flat_map(|node| cluster.history.logged(node));
    log.filter(|line| line.contains("chose this half")).count()
}

#[test]
fn no_view_has_two_successors_and_a_half_survives() {
    if let Ok(seed) = std::env::var("CORE_TEST_SEED") {
        run(seed.parse().unwrap(), false);
        return;
    }
    let grants = seeds(40).map(|seed| {
        catch_unwind(|| run(seed, false)).unwrap_or_else(|_| panic!("CORE_TEST_SEED={seed}"))
    });
    let grants: usize = grants.sum();
    assert!(grants > 60, "{grants} grants");
}

#[test]
fn a_witness_that_forgets_is_found() {
    let mut failures = (0..200).filter_map(|seed| catch_unwind(|| run(seed, true)).err());
    assert!(failures.any(|it| {
        it.downcast::<String>()
            .is_ok_and(|it| it.contains("rule 1"))
    }));
}
