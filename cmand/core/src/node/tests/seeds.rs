// SPDX-License-Identifier: GPL-2.0-only
//! Faults first (safety), then none (liveness). `CORE_TEST_SEED=n` runs one seed,
//! `CORE_TEST_SEEDS=n` that many, `CORE_TEST_PRINT=1` shows every effect.

use crate::LinkId;
use crate::NodeId;
use crate::RememberedConfig;

use super::check::Payload;
use super::cluster::Cluster;
use super::cluster::Faults;
use super::cluster::GROUP;

/// Seeds in an ordinary test run; a release build does 2000 in seconds.
const SEEDS: u64 = 60;

/// Time after the last fault in which everything must be in order again:
/// detection, agreement, and two incarnations joining one after the other.
const LIVENESS_MS: u64 = 12_000;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

struct Run {
    cluster: Cluster,
    payloads: u64,
    /// Whether nodes crash and start again in this run.
    restarts: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed, 1);
        let count = 1 + cluster.random.below(5);
        cluster = Cluster::new(seed, u32::try_from(count).unwrap());
        cluster.faults = Faults {
            loss_percent: [0, 0, 2, 10, 25][cluster.random.below(5) as usize],
            double_percent: [0, 0, 5, 20][cluster.random.below(4) as usize],
            delay_ms_max: [1, 3, 20, 80][cluster.random.below(4) as usize],
        };
        let restarts = cluster.random.percent(60);
        cluster.links = [1, 1, 2, 3][(seed % 4) as usize];
        for node in cluster.nodes.values_mut() {
            if !seed.is_multiple_of(3) {
                node.sync_ms = [0, 5, 50, 400][cluster.random.below(4) as usize];
            }
        }
        Self {
            cluster,
            payloads: 0,
            restarts,
        }
    }

    fn any(&mut self) -> NodeId {
        let count = self.cluster.nodes.len() as u64;
        NodeId(u32::try_from(1 + self.cluster.random.below(count)).unwrap())
    }

    fn is_running(&self, node: NodeId) -> bool {
        let core = self.cluster.nodes[&node].core.as_ref();
        core.is_some_and(|core| core.next_timeout().is_some())
    }

    fn send(&mut self, node: NodeId) {
        if !self.is_running(node) || self.cluster.nodes[&node].paused_until.is_some() {
            return;
        }
        self.payloads += 1;
        let length = match self.cluster.random.below(20) {
            0 => 5000,
            1 => 1300,
            _ => 20,
        };
        let payload = Payload(self.payloads, length);
        // Noted before: a lone node delivers at once.
        self.cluster.history.sent(node, payload);
        let sent = self.cluster.with(node, |core, now, fx| {
            core.send(now, GROUP, &payload.bytes(), fx)
        });
        if sent.is_err() {
            self.cluster.history.unsend(node);
        }
    }

    fn fault(&mut self) {
        let (a, b) = (self.any(), self.any());
        match self.cluster.random.below(12) {
            0 if self.restarts => self.cluster.crash(a),
            1 if self.restarts && self.is_running(a) => {
                let incarnation = self.cluster.core(a.0).status(self.cluster.now).incarnation;
                self.cluster.crash(a);
                self.cluster.say_last_words(a, incarnation);
            }
            2 | 3 if self.restarts && !self.is_running(a) => self.cluster.start(a),
            4 => {
                self.cluster.cut.insert((a, b));
            }
            5 => {
                self.cluster.cut.insert((a, b));
                self.cluster.cut.insert((b, a));
            }
            6 => self.cluster.isolate(a.0),
            7 => self.split(),
            8 | 9 => self.cluster.cut.clear(),
            10 => {
                let pause = 100 + self.cluster.random.below(3000);
                let until = self.cluster.now.after(pause);
                self.cluster.nodes.get_mut(&a).unwrap().paused_until = Some(until);
            }
            11 if self.restarts && self.is_running(a) => {
                let _ = self
                    .cluster
                    .with(a, |core, now, fx| core.leave(now, true, fx));
            }
            _ => {}
        }
    }

    /// Something happens to one of several links.
    fn link_fault(&mut self) {
        let (a, b) = (self.any(), self.any());
        let link = self.cluster.random.below(u64::from(self.cluster.links)) as u8;
        match self.cluster.random.below(8) {
            0 | 1 => self.cluster.cut_link(link),
            2 => {
                self.cluster.cut_links.insert((LinkId(link), a, b));
            }
            3 => {
                let percent = 10 + self.cluster.random.below(60);
                self.cluster.lossy.insert(LinkId(link), percent);
            }
            4 => {
                let slow_ms = self.cluster.random.below(300);
                self.cluster.slow_ms.insert(LinkId(link), slow_ms);
            }
            _ => {
                self.cluster.cut_links.clear();
                self.cluster.lossy.clear();
                self.cluster.slow_ms.clear();
            }
        }
    }

    fn split(&mut self) {
        let ids: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        let left: Vec<bool> = ids
            .iter()
            .map(|_| self.cluster.random.percent(50))
            .collect();
        for (index, a) in ids.iter().enumerate() {
            for (other, b) in ids.iter().enumerate() {
                if left[index] != left[other] {
                    self.cluster.cut.insert((*a, *b));
                }
            }
        }
    }

    fn faulty(&mut self) {
        self.cluster.start_all();
        for _ in 0..40 {
            let pause = 20 + self.cluster.random.below(500);
            self.cluster.run(pause);
            for _ in 0..self.cluster.random.below(6) {
                let node = self.any();
                self.send(node);
            }
            if self.cluster.random.percent(50) {
                self.fault();
            }
            if self.cluster.links > 1 {
                self.link_fault();
            }
        }
    }

    /// If a founder crashes before it installs the first view, most nodes may lack history. That
    /// looks like lost state files, so the members must wait for an operator.
    fn reset_as_advised(&mut self) -> bool {
        let cluster = &mut self.cluster;
        let slots = cluster.nodes.values();
        let blank = slots.filter(|it| it.remembered == RememberedConfig::Nothing);
        if blank.count() * 2 < cluster.nodes.len() {
            return false;
        }
        let mut advised = Vec::from_iter(cluster.nodes.keys().map(|node| node.0));
        advised.retain(|node| super::ties::reason(cluster, *node).contains("`reboot -nf`"));
        advised.iter().for_each(|node| cluster.reset(*node));
        !advised.is_empty()
    }

    /// After the faults: an operator starts what ended.
    fn healed(&mut self) {
        self.cluster.heal();
        let whole = loop {
            let ended: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
            for node in ended {
                if !self.is_running(node) {
                    self.cluster.start(node);
                }
            }
            let whole = self.cluster.run_until(LIVENESS_MS, |cluster| {
                let running = |node: &super::cluster::Node| {
                    let core = node.core.as_ref();
                    core.is_some_and(|core| core.next_timeout().is_some())
                };
                cluster.is_whole() || !cluster.nodes.values().all(running)
            });
            if whole.is_none() && self.reset_as_advised() {
                continue;
            }
            if whole.is_none() || self.cluster.is_whole() {
                break whole;
            }
        };
        if whole.is_none() {
            for (node, slot) in &self.cluster.nodes {
                let status = slot.core.as_ref().map(|core| core.status(self.cluster.now));
                println!("n{node}: {status:?}");
            }
        }
        assert!(whole.is_some(), "rule 6: not whole again");
    }
}

fn run(seed: u64, is_stateless: bool) {
    let mut run = Run::new(seed);
    run.cluster.has_fencing = !is_stateless;
    run.cluster.is_stateless = is_stateless;
    run.faulty();
    run.healed();
    for node in 1..=run.cluster.nodes.len() {
        run.send(NodeId(u32::try_from(node).unwrap()));
    }
    // The last suspicion of the faults may still take effect.
    run.healed();
    run.cluster.history.check_sequences();
    assert!(!is_stateless || run.cluster.history.expelled.is_empty());
}

#[test]
fn seeded_runs_keep_every_rule() {
    run_seeds(SEEDS, false);
}

#[test]
#[ignore = "slow"]
fn stateless_nodes_keep_every_rule_and_are_never_expelled() {
    run_seeds(SEEDS / 2, true);
}

fn run_seeds(count: u64, is_stateless: bool) {
    if let Some(seed) = number("CORE_TEST_SEED") {
        return run(seed, is_stateless);
    }
    for seed in 0..number("CORE_TEST_SEEDS").unwrap_or(count) {
        if let Err(panic) = std::panic::catch_unwind(|| run(seed, is_stateless)) {
            println!("failing: CORE_TEST_SEED={seed}");
            std::panic::resume_unwind(panic);
        }
    }
}
