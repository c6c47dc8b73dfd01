// SPDX-License-Identifier: GPL-2.0-only
//! The key changes again and again while nodes crash, are cut off, pause and start again: no rule
//! is broken, a key that an operator was told of is never left for an older one, and an operator
//! who does what nodes say has one cluster in the end.

use crate::NodeId;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::daemon::secret;

const STEPS: u32 = 60;

struct Run {
    cluster: Cluster,
    /// The last key that somebody wanted.
    key: u8,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::with_files(seed, 3 + (seed % 3) as u32);
        cluster.desk.late_ms = [0, 10, 100][cluster.random.below(3) as usize];
        cluster.faults.loss_percent = [0, 2, 8][cluster.random.below(3) as usize];
        cluster.faults.double_percent = [0, 10][cluster.random.below(2) as usize];
        cluster.start_all();
        Self { cluster, key: 20 }
    }

    fn any(&mut self) -> NodeId {
        let count = self.cluster.nodes.len() as u64;
        NodeId(1 + self.cluster.random.below(count) as u32)
    }

    fn is_running(&self, node: NodeId) -> bool {
        let core = self.cluster.nodes[&node].core.as_ref();
        core.is_some_and(|core| core.next_timeout().is_some())
    }

    /// Somebody who may act.
    fn acting(&self) -> Option<NodeId> {
        let mut nodes = self.cluster.nodes.iter();
        let acts = |(_, slot): &(&NodeId, &super::cluster::Node)| {
            let core = slot.core.as_ref().filter(|_| slot.paused_until.is_none());
            core.is_some_and(|core| core.is_quorate(self.cluster.now))
        };
        nodes.find(acts).map(|(node, _)| *node)
    }

    fn step(&mut self) {
        let pause_ms = 1 + self.cluster.random.below(600);
        self.cluster.run(pause_ms);
        let node = self.any();
        match self.cluster.random.below(12) {
            0 | 1 => self.cluster.crash(node),
            2..=4 if !self.is_running(node) => self.cluster.start(node),
            5 => self.cluster.isolate(node.0),
            6 | 7 => self.cluster.cut.clear(),
            8 if self.is_running(node) => {
                let until = self.cluster.now.after(self.cluster.random.below(1500));
                self.cluster.nodes.get_mut(&node).unwrap().paused_until = Some(until);
            }
            _ => {
                if let Some(node) = self.acting() {
                    self.key += 1;
                    self.cluster.rotate(node, self.key);
                    // The next event happens in the middle of the rotation.
                    let pause_ms = self.cluster.random.below(60);
                    self.cluster.run(pause_ms);
                }
            }
        }
    }

    /// An operator starts what does not run, with the key of who may act.
    fn mend(&mut self) {
        let acting = self.acting();
        let view = acting.map(|node| self.cluster.core(node.0).status(self.cluster.now).view);
        let nodes: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        for node in nodes {
            let core = self.cluster.nodes[&node].core.as_ref();
            let own = core.map(|core| core.status(self.cluster.now).view);
            if view.is_some() && own == view && self.is_running(node) {
                continue;
            }
            self.cluster.crash(node);
            if let Some(acting) = acting {
                let key = self.cluster.nodes[&acting].disk.key.clone();
                self.cluster.nodes.get_mut(&node).unwrap().disk.key = key;
            }
            self.cluster.start(node);
        }
    }
}

/// How many keys were taken.
fn run(seed: u64) -> usize {
    let mut run = Run::new(seed);
    for _ in 0..STEPS {
        run.step();
    }
    run.cluster.heal();
    let is_well = |cluster: &Cluster| {
        let mut nodes = cluster.nodes.values();
        nodes.all(|node| node.core.is_some()) && cluster.is_whole() && cluster.has_one_key()
    };
    let is_mended = (0..6).any(|_| {
        let took = run.cluster.run_until(8 * DETECTION_MS, is_well);
        if took.is_none() {
            run.mend();
        }
        took.is_some()
    });
    let disks = run.cluster.nodes.values().map(|node| &node.disk);
    assert!(is_mended, "{:?}", disks.collect::<Vec<_>>());
    run.cluster.history.check_sequences();
    let taken: Vec<u8> = run.cluster.desk.rotated.iter().flatten().copied().collect();
    let present = &run.cluster.nodes[&NodeId(1)].disk.key;
    let number = (20..=run.key).find(|key| secret(*key) == *present);
    assert!(number >= taken.last().copied(), "{taken:?} and {number:?}");
    taken.len()
}

#[test]
#[ignore = "slow"]
fn keys_change_whatever_fails_and_never_back() {
    if let Ok(seed) = std::env::var("CORE_TEST_SEED") {
        run(seed.parse().unwrap());
        return;
    }
    let seeds = std::env::var("CORE_TEST_SEEDS");
    let mut taken = 0;
    for seed in 0..seeds.map_or(60, |seeds| seeds.parse().unwrap()) {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(count) => taken += count,
            Err(panic) => {
                println!("failing: CORE_TEST_SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    assert!(taken > 60, "{taken} keys taken");
}
