// SPDX-License-Identifier: GPL-2.0-only
//! Wrong edits attack the border of the permissive rules. Whatever the operators write into the
//! files, the views that issue tokens or allow lockspaces must stay one sequence.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::permissive::SETTLE_MS;
use super::permissive::listing;
use super::recount_seeds::seeds;
use crate::LiveConfig;
use crate::NodeId;
use crate::Ties;
use crate::ViewId;

const ALL: [u32; 5] = [1, 2, 3, 4, 5];

struct Run {
    cluster: Cluster,
    /// The files that were ever in use.
    files: Vec<LiveConfig>,
    latest: ViewId,
}

impl Run {
    fn some_nodes(&mut self) -> Vec<u32> {
        let mask = 1 + self.cluster.random.below(31);
        ALL.into_iter()
            .filter(|it| mask >> (it - 1) & 1 == 1)
            .collect()
    }

    fn some_file(&mut self) -> LiveConfig {
        if self.cluster.random.percent(50) {
            let at = self.cluster.random.below(self.files.len() as u64);
            return self.files[at as usize].clone();
        }
        let nodes = self.some_nodes();
        let ties = match self.cluster.random.below(3) {
            0 if nodes.len() == 2 => Ties::Fencing,
            1 => Ties::Witness(9),
            _ => Ties::Nobody,
        };
        self.files.push(listing(&nodes, ties));
        self.files.last().unwrap().clone()
    }

    fn step(&mut self) {
        let (mut file, nodes) = (self.some_file(), self.some_nodes());
        let listed = Vec::from_iter(
            nodes
                .iter()
                .copied()
                .filter(|it| file.nodes.contains_key(&NodeId(*it))),
        );
        let cluster = &mut self.cluster;
        let awake = listed
            .iter()
            .copied()
            .find(|it| cluster.is_awake(NodeId(*it)));
        match (cluster.random.below(9), awake) {
            (0, _) => cluster.partition(&nodes),
            (1, _) => cluster.heal(),
            (2, _) => cluster.crash(NodeId(nodes[0])),
            (3, Some(node)) => cluster.impose(node, &file),
            (4 | 5, Some(node)) => {
                ALL.map(NodeId)
                    .into_iter()
                    .filter(|it| !file.nodes.contains_key(it))
                    .for_each(|it| cluster.isolate(it.0));
                cluster.run(3 * DETECTION_MS);
                cluster.push(NodeId(node), file);
            }
            (kind, _) => {
                // Otherwise the operator turns fenced on.
                file.is_permissive = kind != 6;
                listed
                    .iter()
                    .for_each(|it| cluster.restart_with(*it, &file));
            }
        }
        let limit = if cluster.random.percent(25) {
            20
        } else {
            5 * DETECTION_MS
        };
        let ms = cluster.random.below(limit);
        cluster.run(ms);
    }

    /// A broadcast stands for a claim of a token.
    fn check(&mut self, node: NodeId) {
        let cluster = &mut self.cluster;
        if !cluster.is_awake(node) {
            return;
        }
        let recorded = cluster.witnesses.disks.get(&9).map_or(0, |it| it.number);
        cluster.with(node, |core, now, fx| {
            core.witness_recorded(now, 9, recorded, fx)
        });
        let core = cluster.core(node.0);
        let Some(view) = core
            .state()
            .view_id()
            .filter(|_| core.is_quorate(cluster.now))
        else {
            return;
        };
        assert!(!(view.is_provisional() && core.config.has_fencing));
        let payload = super::check::Payload(cluster.random.next_u64(), 8);
        cluster.history.sent(node, payload);
        if cluster
            .with(node, |core, now, fx| {
                core.send(now, super::cluster::GROUP, &payload.bytes(), fx)
            })
            .is_err()
        {
            return cluster.history.unsend(node);
        }
        cluster.run(15);
        if cluster.is_awake(node)
            && cluster.core(node.0).state().view_id() == Some(view)
            && !view.is_provisional()
            && cluster.history.messages(node.0).contains(&(node, payload))
        {
            assert!(
                view == self.latest || view.number > self.latest.number,
                "{view:?} after {:?}",
                self.latest
            );
            self.latest = view;
        }
    }
}

fn run(seed: u64) {
    let first = listing(&ALL, Ties::Nobody);
    let mut run = Run {
        cluster: Cluster::permissive(seed, &first),
        files: vec![first],
        latest: ViewId::default(),
    };
    for _ in 0..20 {
        run.step();
        ALL.into_iter().for_each(|it| run.check(NodeId(it)));
    }
    // Any file forms its cluster, whatever the other nodes do.
    let file = run.some_file();
    let nodes = Vec::from_iter(file.nodes.keys().map(|it| it.0));
    run.cluster.heal();
    nodes
        .iter()
        .for_each(|it| run.cluster.restart_with(*it, &file));
    run.cluster.run(SETTLE_MS);
    run.cluster.forms(&nodes);
    run.check(NodeId(nodes[0]));
}

#[test]
fn no_edit_breaks_the_order_of_tokens() {
    if let Ok(seed) = std::env::var("CORE_TEST_SEED") {
        return run(seed.parse().unwrap());
    }
    for seed in seeds(15) {
        std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("CORE_TEST_SEED={seed}"));
    }
}
