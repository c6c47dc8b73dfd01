// SPDX-License-Identifier: GPL-2.0-only
//! Nodes crash, are cut off, fenced, replaced and started again, while the votes of those that are
//! away are not counted: two parts never act for long, and in the end all count again. That a
//! cluster begins only with all its nodes is needed for it: without, two parts are found.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::NodeId;

use super::cluster::Cluster;
use super::files::file;
use super::files::ties;
use super::recount_seeds::MACHINES;
use super::recount_seeds::NOT_WHOLE;
use super::recount_seeds::Run;
use super::recount_seeds::seeds;

const WINDOW_MS: u64 = 2500;

/// Steps of a run, each of up to 400 ms.
const STEPS: u32 = 300;

fn begin(seed: u64, waits_for_all: bool) -> Run {
    let mut cluster = Cluster::new(seed, MACHINES);
    cluster.history.has_ties = true;
    cluster.desk.offers = true;
    cluster.desk.late_ms = [0, 10, 400][cluster.random.below(3) as usize];
    cluster.faults.loss_percent = [0, 0, 5][cluster.random.below(3) as usize];
    let votes: Vec<(u32, u32)> = (1..=MACHINES).map(|node| (node, 1)).collect();
    let mut present = file(&votes, ties(votes.iter().map(|(_, votes)| *votes)));
    present.wait_for_all = waits_for_all;
    present.absent.window_ms = Some(WINDOW_MS);
    cluster.give(&present);
    cluster.start_all();
    let agents = BTreeMap::new();
    Run { cluster, agents }
}

impl Run {
    /// The members of the view that acts.
    fn part(&self) -> BTreeSet<NodeId> {
        let view = self
            .acting()
            .map(|node| self.cluster.history.last_view(node.0));
        let members = view.into_iter().flat_map(|view| &view.members);
        members.map(|member| member.node).collect()
    }

    fn harm(&mut self) {
        let (node, part) = (self.any(), self.part());
        match self.cluster.random.below(12) {
            0 => self.reset(node),
            // Two that have one supply.
            1..=3 => {
                let other = self.any();
                self.reset(node);
                self.reset(other);
            }
            4 if self.is_running(node) => {
                let until = self.cluster.now.after(self.cluster.random.below(2500));
                self.cluster.nodes.get_mut(&node).unwrap().paused_until = Some(until);
            }
            5 if self.is_running(node) => {
                let left = |core: &mut crate::Core, now, fx: &mut Vec<_>| core.leave(now, true, fx);
                let _ = self.cluster.with(node, left);
            }
            // A new machine gets the file of one that is off. The disk of the last one that acted
            // is the only one that has the number of its view.
            6 | 7 if part.iter().any(|other| *other != node) => {
                let mut slots = self.cluster.nodes.iter();
                let off = slots.find(|(other, slot)| **other != node && slot.core.is_none());
                if let Some(given) = off.map(|(_, slot)| slot.given.clone()) {
                    self.agents.remove(&node);
                    self.cluster.replace(node);
                    self.cluster.nodes.get_mut(&node).unwrap().given = given;
                }
            }
            // All others have power again, and do not hear those who act.
            8..=10 => {
                let all = (1..=MACHINES).map(NodeId);
                for other in all.filter(|other| !part.contains(other)) {
                    let both = part.iter().flat_map(|one| [(*one, other), (other, *one)]);
                    self.cluster.cut.extend(both);
                }
                self.start_stopped();
            }
            _ => {
                self.cluster.cut.clear();
                self.start_stopped();
            }
        }
    }

    /// A node outside the acting part is fenced sooner or later.
    fn fence_lost(&mut self) {
        let part = self.part();
        let all = (1..=MACHINES).map(NodeId);
        let lost: Vec<NodeId> = all.filter(|node| !part.contains(node)).collect();
        for node in lost {
            let is_lost = !part.is_empty() && self.is_running(node);
            if is_lost && self.cluster.has_failed(node) && self.cluster.random.percent(30) {
                self.reset(node);
            }
        }
    }

    fn start_stopped(&mut self) {
        for node in (1..=MACHINES).map(NodeId) {
            if !self.is_running(node) {
                self.cluster.start(node);
            }
        }
    }

    /// After all faults all nodes start, and nobody helps where enough of them know the count.
    fn recover(&mut self) {
        self.cluster.heal();
        for _ in 0..100 {
            self.start_stopped();
            self.step();
        }
        if self.acting().is_none() {
            let newest = self.cluster.desk.in_force.last().cloned();
            for node in (1..=MACHINES).map(NodeId) {
                self.reset(node);
                let slot = self.cluster.nodes.get_mut(&node).unwrap();
                slot.given = newest.clone().or(slot.given.take());
                self.cluster.start(node);
                self.cluster
                    .with(node, |core, now, fx| core.accept_config(now, fx));
            }
        }
        let is_well = (0..400).any(|_| {
            self.start_stopped();
            self.step();
            let mut nodes = self.cluster.nodes.values();
            let counts_all = |core: &crate::Core| core.config.absent.votes.is_empty();
            self.cluster.is_whole() && nodes.all(|node| node.core.as_ref().is_some_and(counts_all))
        });
        assert!(is_well, "{NOT_WHOLE}");
    }
}

/// The fewest votes that were expected.
fn run(seed: u64, waits_for_all: bool) -> u32 {
    let mut run = begin(seed, waits_for_all);
    for _ in 0..20 {
        run.step();
    }
    let mut quiet = 0;
    for _ in 0..STEPS {
        run.step();
        run.fence_lost();
        if quiet == 0 {
            run.harm();
            // Long enough now and then for the count to follow.
            quiet = run.cluster.random.below(90);
        }
        quiet = quiet.saturating_sub(1);
    }
    run.recover();
    let taken = run.cluster.desk.in_force.iter();
    let fewest = taken.map(|file| file.live.expected_votes).min();
    fewest.unwrap_or(MACHINES)
}

#[test]
#[ignore = "slow"]
fn two_parts_never_act_whoever_is_away() {
    if let Ok(seed) = std::env::var("CORE_TEST_SEED") {
        run(seed.parse().unwrap(), true);
        return;
    }
    let mut fewest = BTreeMap::new();
    for seed in seeds(40) {
        match std::panic::catch_unwind(|| run(seed, true)) {
            Ok(votes) => *fewest.entry(votes).or_insert(0) += 1,
            Err(panic) => {
                println!("failing: CORE_TEST_SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    println!("runs by the fewest votes expected: {fewest:?}");
    assert!(fewest.keys().any(|votes| *votes == 2), "{fewest:?}");
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_begins_without_all_is_found() {
    let found = |seed| {
        let ended = std::panic::catch_unwind(|| run(seed, false));
        ended.is_err_and(|panic| {
            let text = panic.downcast_ref::<String>();
            text.is_none_or(|text| text != NOT_WHOLE)
        })
    };
    let by = (0..400).find(|seed| found(*seed));
    println!("seed {by:?}");
    assert!(by.is_some());
}
