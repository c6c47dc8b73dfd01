// SPDX-License-Identifier: GPL-2.0-only
//! Tests the table of `cman_tool verify`: for random configurations, injects each row's failure,
//! and compares the outcome and the time. `SEEDS=N` runs more.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_admin::report::FenceKind;
use cluster_admin::report::Method;
use cluster_admin::report::Report;
use cluster_admin::verify::table::Outcome;
use cluster_admin::verify::table::Row;
use cluster_admin::verify::table::SingleFailure;
use cluster_admin::verify::table::Table;
use cmand_config::Config;
use cmand_config::TieBreaker;
use cmand_core::Breaker;
use cmand_core::NodeId;

use super::*;
use crate::fenceds::AGENT_MS;
use crate::fenceds::tie_times;
use crate::file::DETECTION_MS;

/// For a ballot, the liveness probe and the lockspace's recovery.
const SLACK_MS: u64 = 1_500;

/// A row's time passes on the survivors' clocks, which can run at this rate.
const SLOWEST_PERCENT: u64 = 95;

/// How long a failure lasts. It covers the wait for any watchdog.
const WATCH_MS: u64 = 25_000;

struct Trial {
    world: World,
    nodes: Vec<u32>,
    /// The route to the witness uses link 0.
    shares_switch: bool,
}

impl Trial {
    /// A cluster in which every node is locking.
    fn new(seed: u64) -> Self {
        let mut random = kit::Random::new(seed);
        let mut with = vec![
            Feature::Votes,
            Feature::Witness,
            Feature::Watchdog,
            Feature::Pill,
        ];
        with.retain(|_| random.percent(35));
        with.push(Feature::Drills);
        let mut env = Env::new(
            seed,
            Features::draw(seed, &with, Feature::value_variants()),
            &Options::default(),
            false,
        );
        let plan = &mut env.plan;
        (
            plan.network.links,
            plan.network.wire_ms,
            plan.network.clear_wire,
        ) = (random.within(1, 2) as u8, 3, false);
        (plan.daemon_ms, plan.sync_ms, plan.short_memory) = (2, 10, false);
        // The parser refuses a diskless watchdog for two voters without a witness.
        if plan.fencing.has_watchdog
            && plan.file.voters().count() == 2
            && plan.file.witness.is_none()
        {
            plan.fencing.pill_disks = 1;
        }
        let nodes = Vec::from_iter(1..=plan.nodes);
        nodes
            .iter()
            .for_each(|&node| env.after(0, Event::Boot { node }));
        let mut trial = Self {
            world: World::new(seed, env),
            nodes,
            shares_switch: random.percent(50),
        };
        trial.run(8_000, |_| {});
        assert!(
            trial
                .nodes
                .iter()
                .all(|it| trial.world.cluster.is_locking(*it)),
            "seed {seed}"
        );
        trial
    }

    /// No operator acts, and a machine that goes down stays down.
    fn run(&mut self, time_ms: u64, mut observe: impl FnMut(&Cluster)) {
        let end_ms = self.world.cluster.env.now_ms + time_ms;
        while self.world.cluster.env.now_ms < end_ms {
            let env = &mut self.world.cluster.env;
            let Some((slot, event)) = env.events.pop() else {
                return;
            };
            env.now_ms = env.now_ms.max(slot.at_ms);
            let is_repair = matches!(event, Event::Operator { .. })
                || matches!(event, Event::Boot { node } if env.machines[node].boot > 0);
            if !is_repair
                && event
                    .boot()
                    .is_none_or(|(node, boot)| env.is_current_boot(node, boot))
            {
                self.world.dispatch(event).unwrap();
            }
            observe(&self.world.cluster);
        }
    }

    fn config(&self) -> Config {
        let plan = &self.world.cluster.env.plan;
        let mut text = format!(
            "[cluster]\nname = 'a'\n[quorum]\ntwo_node = {}\n",
            plan.file.two_node
        );
        for (id, votes) in &plan.file.votes {
            text += &format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\nvotes = {votes}\naddress = '10.0.0.{id}'\n"
            );
            text.extend((plan.network.links > 1).then(|| format!("ring1_addr = '10.0.1.{id}'\n")));
        }
        text.extend(plan.fencing.has_watchdog.then_some("[watchdog]\n"));
        let disk = "disks = [{ path = '/pill', uuid = '5b1c7a0e-3f42-4d8b-9a66-0c2d9e41f7b3' }]";
        text.extend((plan.fencing.pill_disks > 0).then_some(disk));
        let mut edit = cmand_config::Edit::of(&text).unwrap();
        if plan.file.witness.is_some() {
            edit.set_any_witness();
        }
        let mut config = cmand_config::parse(&edit.to_string()).unwrap();
        config.quorum.tie_breaker = plan.file.breaker.as_ref().map(|it| match it {
            Breaker::Lowest => TieBreaker::Lowest,
            Breaker::Highest => TieBreaker::Highest,
            Breaker::FirstOf(all) => TieBreaker::FirstOf(all.iter().map(|it| it.0).collect()),
        });
        config
    }

    /// With a watchdog, the simulator first loses up to an agent's time to a failing power device.
    fn rows(&self) -> Vec<Row> {
        let cluster = &self.world.cluster;
        let has_watchdog = cluster.env.plan.fencing.has_watchdog;
        let method = |means, answers| Method {
            name: format!("{means:?}"),
            kind: Some(means),
            answers: Some(answers),
            took_ms: 0,
            asks_early: false,
            delay_ms: 0,
            limit_ms: AGENT_MS,
            devices: ["bmc".to_owned()].into(),
            steps: Vec::new(),
        };
        let methods = vec![
            method(FenceKind::Power, !has_watchdog),
            method(FenceKind::Watchdog, has_watchdog),
        ];
        let report = |own: u32| Report {
            methods: self
                .nodes
                .iter()
                .map(|it| (NodeId(*it), methods.clone()))
                .collect(),
            watchdog_wait_ms: cluster.watchdogs.nodes[own].terms.map(|it| it.wait_ms()),
            turn_ms: self
                .nodes
                .iter()
                .filter(|it| **it != own)
                .map(|it| {
                    (
                        NodeId(*it),
                        tie_times(&cluster.env).longest_wait_ms(
                            NodeId(own),
                            NodeId(*it),
                            DETECTION_MS,
                        ),
                    )
                })
                .collect(),
            reaches_witness: true,
            witness_avoids: (u8::from(self.shares_switch)..2).collect(),
            ..Report::default()
        };
        let reports = &self
            .nodes
            .iter()
            .map(|it| (NodeId(*it), report(*it)))
            .collect();
        Table {
            config: &self.config(),
            reports,
            stopped: &[],
            broken_links: &[],
            proofs: &BTreeMap::new(),
        }
        .rows()
    }

    /// Returns the outcome for the other nodes, and the time until the last of them was locking.
    fn inject(mut self, failure: SingleFailure) -> (Outcome, u64) {
        let (cluster, mut others) = (&mut self.world.cluster, self.nodes.clone());
        match failure {
            SingleFailure::Node(NodeId(node)) | SingleFailure::Power(NodeId(node)) => {
                cluster.env.plan.fencing.agent_fails_percent =
                    100 * u64::from(failure == SingleFailure::Power(NodeId(node)));
                cluster.power_off(node);
                others.retain(|it| *it != node);
            }
            SingleFailure::Link(link) => {
                for from in &others {
                    others
                        .iter()
                        .for_each(|to| cluster.env.network.cut_link(link, *from, *to));
                }
            }
            SingleFailure::Witness => {}
        }
        if failure == SingleFailure::Witness
            || failure == SingleFailure::Link(0) && self.shares_switch
        {
            others
                .iter()
                .for_each(|it| cluster.witnesses.cut_node(*it, true, true));
        }
        let (began_ms, mut took_ms) = (cluster.env.now_ms, 0);
        let locking = |cluster: &Cluster| {
            others
                .iter()
                .filter(|it| cluster.env.machines[**it].up && cluster.is_locking(**it))
                .count()
        };
        // One node may have to fence all others in turn.
        let turns = if matches!(failure, SingleFailure::Link(_)) {
            2
        } else {
            1
        };
        self.run(WATCH_MS * turns, |cluster| {
            if locking(cluster) < others.len() {
                took_ms = cluster.env.now_ms - began_ms;
            }
        });
        let running = others
            .iter()
            .filter(|it| self.world.cluster.env.machines[**it].up)
            .count();
        let outcome = match (locking(&self.world.cluster), running) {
            (count, _) if count == others.len() => Outcome::Continue,
            (1, 1) => Outcome::OneContinues,
            (0, 0) => Outcome::Reset,
            (0, count) if count == others.len() => Outcome::Wait,
            _ => Outcome::Unknown,
        };
        (outcome, took_ms)
    }
}

#[test]
#[ignore = "slow: it runs a cluster for each row"]
fn each_row_of_verify_comes_true() {
    let (mut seen, mut wrong) = (BTreeSet::new(), Vec::new());
    for seed in 0..std::env::var("CORE_TEST_SEEDS").map_or(40, |it| it.parse().unwrap()) {
        let trial = Trial::new(seed);
        for row in trial.rows() {
            let (outcome, took_ms) = Trial::new(seed).inject(row.kind);
            let limit_ms = row.after_ms * 100 / SLOWEST_PERCENT
                + SLACK_MS
                + AGENT_MS * u64::from(row.fence_kind == Some(FenceKind::Power));
            if outcome != row.outcome || row.survived && took_ms > limit_ms {
                let (
                    Row {
                        failure, effect, ..
                    },
                    file,
                ) = (&row, &trial.world.cluster.env.plan.file);
                wrong.push(format!("seed {seed}, {failure}: {outcome:?} after {took_ms} of {limit_ms} ms: {effect}: {file:?}"));
            }
            seen.insert(format!("{outcome:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(seen.len() >= 3, "{seen:?}");
}
