// SPDX-License-Identifier: GPL-2.0-only
//! Nodes and votes change at random while nodes crash, are cut off and start again, with whatever
//! file they have: two parts never act for long, and in the end there is one cluster. A planted
//! mistake is found.

use std::collections::BTreeMap;

use crate::Fencing;
use crate::Instant;
use crate::NodeId;
use crate::Tie;

use super::cluster::Cluster;
use super::daemon::Planted;
use super::files::file;
use super::files::ties;

/// Machines, of which some are in no file at first.
pub(super) const MACHINES: u32 = 5;

/// The failure message of a run that does not settle.
pub(super) const NOT_WHOLE: &str = "not whole again";

/// Steps of a run, each of up to 400 ms.
const STEPS: u32 = 120;

pub(super) struct Run {
    pub(super) cluster: Cluster,
    /// Pending fencing for ties: the victim, the fencing node and the time.
    pub(super) agents: BTreeMap<NodeId, (Tie, Instant)>,
}

impl Run {
    fn new(seed: u64, planted: Option<Planted>) -> Self {
        let mut cluster = Cluster::new(seed, MACHINES);
        cluster.history.has_ties = true;
        cluster.desk.planted = planted;
        cluster.desk.offers = cluster.random.percent(50);
        cluster.desk.late_ms = [0, 10, 400][cluster.random.below(3) as usize];
        cluster.faults.loss_percent = [0, 0, 5][cluster.random.below(3) as usize];
        let count = 1 + cluster.random.below(4) as u32;
        let votes: Vec<(u32, u32)> = (1..=count).map(|node| (node, 1)).collect();
        let present = file(&votes, ties(votes.iter().map(|(_, votes)| *votes)));
        cluster.give(&present);
        for node in present.nodes.keys() {
            cluster.start(*node);
        }
        let agents = BTreeMap::new();
        Self { cluster, agents }
    }

    pub(super) fn any(&mut self) -> NodeId {
        NodeId(1 + self.cluster.random.below(MACHINES.into()) as u32)
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        let core = self.cluster.nodes[&node].core.as_ref();
        core.is_some_and(|core| core.next_timeout().is_some())
    }

    /// Somebody who may act, and is not paused.
    pub(super) fn acting(&self) -> Option<NodeId> {
        let mut nodes = self.cluster.nodes.iter();
        let acts = |(_, slot): &(&NodeId, &super::cluster::Node)| {
            let core = slot.core.as_ref().filter(|_| slot.paused_until.is_none());
            core.is_some_and(|core| core.is_quorate(self.cluster.now))
        };
        nodes.find(acts).map(|(node, _)| *node)
    }

    /// An operator changes something in the file that is in force.
    fn push(&mut self) {
        let Some(node) = self.acting() else {
            return;
        };
        let present = self.cluster.given(node).live.clone();
        let mut votes: BTreeMap<u32, u32> = BTreeMap::new();
        votes.extend(present.nodes.iter().map(|(id, node)| (id.0, node.votes)));
        for _ in 0..=self.cluster.random.below(2) {
            let other = self.any();
            if votes.contains_key(&other.0) && self.cluster.random.percent(60) {
                votes.remove(&other.0);
            } else {
                votes.insert(other.0, self.cluster.random.below(3) as u32);
            }
        }
        let votes: Vec<(u32, u32)> = votes.into_iter().collect();
        if votes.iter().all(|(_, votes)| *votes == 0) {
            return;
        }
        let new = file(&votes, ties(votes.iter().map(|(_, votes)| *votes)));
        // New machines may have the file before it is pushed. One that is refused goes again.
        let core = self.cluster.core(node.0);
        let is_taken = core.may_recount(&core.config.with(new.clone())).is_ok();
        let is_planted = self.cluster.desk.planted.is_some();
        let new = self.cluster.push(node, new);
        for slot in self.cluster.nodes.values_mut() {
            if slot.given.is_none() && (is_taken || is_planted) {
                slot.given = Some(new.clone());
            }
        }
    }

    /// A machine starts with what it has; now and then an operator copies it the present file.
    fn start(&mut self, node: NodeId) {
        let acting = self.acting().filter(|_| self.cluster.random.percent(50));
        if let Some(acting) = acting {
            let present = self.cluster.nodes[&acting].given.clone();
            self.cluster.nodes.get_mut(&node).unwrap().given = present;
        }
        let given = self.cluster.nodes[&node].given.as_ref();
        if given.is_some_and(|given| given.live.nodes.contains_key(&node)) {
            self.cluster.start(node);
        }
    }

    fn disturb(&mut self) {
        let node = self.any();
        match self.cluster.random.below(12) {
            0 | 1 => self.reset(node),
            2..=4 if !self.is_running(node) => self.start(node),
            5 => self.cluster.isolate(node.0),
            6 => {
                let other = self.any();
                self.cluster.cut.insert((node, other));
                self.cluster.cut.insert((other, node));
            }
            7 | 8 => self.cluster.cut.clear(),
            9 if self.is_running(node) => {
                let until = self.cluster.now.after(self.cluster.random.below(2500));
                self.cluster.nodes.get_mut(&node).unwrap().paused_until = Some(until);
            }
            10 if self.is_running(node) => {
                let left = |core: &mut crate::Core, now, fx: &mut Vec<_>| core.leave(now, true, fx);
                let _ = self.cluster.with(node, left);
            }
            _ => {}
        }
    }

    pub(super) fn reset(&mut self, node: NodeId) {
        self.agents.remove(&node);
        self.cluster.reset(node.0);
    }

    /// In a tie the other node is switched off, unless somebody was faster.
    fn fence(&mut self) {
        for id in 1..=MACHINES {
            let node = NodeId(id);
            let tie = self.cluster.nodes[&node].tie;
            let (Some(tie), true) = (tie, self.is_running(node)) else {
                self.agents.remove(&node);
                continue;
            };
            match self.agents.get(&node).copied() {
                // A cluster begins alone by an operator's word only.
                None if tie.view > 0 => {
                    let at = self.cluster.now.after(self.cluster.random.below(900));
                    self.agents.insert(node, (tie, at));
                }
                Some((known, at)) if known == tie && at <= self.cluster.now => {
                    self.reset(tie.node);
                    let how = Fencing {
                        by: node,
                        at: 7,
                        method: Some(0),
                    };
                    self.cluster.with(node, |core, now, fx| {
                        core.confirm_fenced(now, &tie, how, fx);
                    });
                }
                Some((known, _)) if known != tie => {
                    self.agents.remove(&node);
                }
                Some(_) | None => {}
            }
        }
    }

    pub(super) fn step(&mut self) {
        let pause_ms = 1 + self.cluster.random.below(400);
        self.cluster.run(pause_ms);
        self.fence();
        for node in (1..=MACHINES).map(NodeId) {
            if self.is_running(node) {
                self.cluster.name_victims(node);
            }
        }
    }

    /// After all faults an operator gives the newest file to all that are in it.
    pub(super) fn end(&mut self) {
        self.cluster.heal();
        for _ in 0..40 {
            self.step();
        }
        let files: Vec<_> = match self.acting() {
            Some(acting) => self.cluster.nodes[&acting].given.iter().cloned().collect(),
            None => self
                .cluster
                .desk
                .in_force
                .last()
                .into_iter()
                .cloned()
                .collect(),
        };
        let Some(newest) = files.first() else {
            return;
        };
        let is_acting = self.acting().is_some();
        for node in (1..=MACHINES).map(NodeId) {
            let slot = self.cluster.nodes.get_mut(&node).unwrap();
            let has_it = slot.given.as_ref() == Some(newest);
            slot.given = Some(newest.clone());
            if !newest.live.nodes.contains_key(&node) {
                self.cluster.crash(node);
            } else if !has_it || !is_acting || !self.is_running(node) {
                self.reset(node);
                self.cluster.start(node);
            }
        }
        if !is_acting {
            for node in newest.live.nodes.keys() {
                self.cluster
                    .with(*node, |core, now, fx| core.accept_config(now, fx));
            }
        }
        let is_whole = (0..100).any(|_| {
            self.step();
            for node in newest.live.nodes.keys() {
                if !self.is_running(*node) {
                    self.cluster.start(*node);
                }
            }
            self.cluster.is_whole()
        });
        assert!(is_whole, "{NOT_WHOLE}");
    }
}

/// How many files were taken.
fn run(seed: u64, planted: Option<Planted>) -> usize {
    let mut run = Run::new(seed, planted);
    for _ in 0..STEPS {
        run.step();
        if run.cluster.random.percent(35) {
            run.disturb();
        }
        if run.cluster.random.percent(15) {
            run.push();
        }
    }
    run.end();
    let answers = run.cluster.desk.answers.iter();
    answers.filter(|answer| answer.is_ok()).count()
}

pub(super) fn seeds(ordinary: u64) -> std::ops::Range<u64> {
    let seeds = std::env::var("CORE_TEST_SEEDS");
    0..seeds.map_or(ordinary, |seeds| seeds.parse().unwrap())
}

#[test]
fn two_parts_never_act_whatever_changes_and_fails() {
    if let Ok(seed) = std::env::var("CORE_TEST_SEED") {
        run(seed.parse().unwrap(), None);
        return;
    }
    let mut taken = 0;
    for seed in seeds(60) {
        let ended = std::panic::catch_unwind(|| run(seed, None));
        match ended {
            Ok(count) => taken += count,
            Err(panic) => {
                println!("failing: CORE_TEST_SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    assert!(taken > 60, "{taken} files taken");
}

#[test]
#[ignore = "slow"]
fn a_change_of_any_votes_at_once_is_found() {
    let found = |seed| {
        let run = || run(seed, Some(Planted::AnyVotes));
        let ended = std::panic::catch_unwind(run);
        // Two parts that act, and not merely a cluster that stands still.
        ended.is_err_and(|panic| {
            panic
                .downcast_ref::<String>()
                .is_none_or(|text| text != NOT_WHOLE)
        })
    };
    let by = (0..400).find(|seed| found(*seed));
    println!("seed {by:?}");
    assert!(by.is_some());
}
