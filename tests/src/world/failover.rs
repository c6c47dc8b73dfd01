// SPDX-License-Identifier: GPL-2.0-only
//! Single failures in a rack, with the times that `cman_tool init` writes.

use std::collections::BTreeMap;

use cluster_admin::report::{FenceKind, Method, Report};
use cluster_admin::verify::table::{Row, SingleFailure, Table};
use cmand_config::stock_timing;
use cmand_core::NodeId;
use kit::Random;

use super::*;
use crate::fenceds::tie_times;
use crate::racks::devices::{Devices, Speed};
use crate::racks::layout::{CONTROLLER, Layout, PDUS, Wiring};
use crate::racks::steps::{Device, DeviceStep};

const TIMEOUT_MS: u64 = 30_000;

const QUICK: Speed = Speed {
    login_ms: 100,
    switch_ms: 100,
};

/// For the agents, the ballot and the lockspace's recovery.
const SLACK_MS: u64 = 1_200;

struct Trial(World);

impl Trial {
    /// A cluster that has not booted yet. Its machines stay down once they have lost power.
    fn new(seed: u64, nodes: u32, methods: &[Wiring], fault: Option<PlantedFault>) -> Self {
        let features = Features::draw(seed, &[Feature::Racks], Feature::value_variants());
        let options = Options {
            nodes: Some(nodes),
            fault,
            ..Options::default()
        };
        let mut env = Env::new(seed, features, &options, false);
        let (plan, detection_ms) = (&mut env.plan, stock_timing::detection_ms(nodes as usize));
        (plan.file.two_node, plan.file.detection_ms) = (nodes == 2, detection_ms.into());
        (
            plan.network.links,
            plan.network.wire_ms,
            plan.network.lost_percent,
        ) = (1, 2, 0);
        (plan.daemon_ms, plan.sync_ms, plan.short_memory) = (2, 10, false);
        (plan.load.leaves, plan.load.client_ms, plan.own_file_percent) = (false, 2_000, 0);
        plan.fencing.off_ms = 1_000_000;
        plan.fencing.tie_delay_ms = Some(stock_timing::tie_delay_ms(0, detection_ms).into());
        plan.fencing.rack = Some(Layout {
            methods: methods.to_vec(),
            timeout_ms: TIMEOUT_MS,
            monitor_ms: 300_000,
        });
        env.files = vec![env.plan.file.clone()];
        let mut world = World::new(seed, env);
        for node in 1..=nodes {
            world.racks.machines[node] = Devices {
                controller: QUICK,
                pdus: QUICK,
                ..Devices::default()
            };
        }
        Self(world)
    }

    fn start(mut self) -> Self {
        for node in self.nodes() {
            self.0.cluster.env.after(0, Event::Boot { node });
        }
        let settled_ms = 25_000 + self.0.cluster.env.random.below(1_000);
        self.run(settled_ms, |_| false).unwrap();
        assert!(self.nodes().all(|node| self.0.cluster.is_locking(node)));
        self
    }

    fn nodes(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.0.cluster.env.plan.nodes
    }

    /// Returns the time until the condition held, if it did. No operator acts.
    fn run(
        &mut self,
        limit_ms: u64,
        is_done: impl Fn(&World) -> bool,
    ) -> Result<Option<u64>, Violation> {
        let began_ms = self.0.cluster.env.now_ms;
        while self.0.cluster.env.now_ms < began_ms + limit_ms {
            if is_done(&self.0) {
                return Ok(Some(self.0.cluster.env.now_ms - began_ms));
            }
            let cluster = &mut self.0.cluster;
            let Some((slot, event)) = cluster.env.events.pop() else {
                break;
            };
            cluster.env.now_ms = cluster.env.now_ms.max(slot.at_ms);
            let is_operator = matches!(
                event,
                Event::Operator { .. } | Event::Device(DeviceStep::Inspect(..))
            );
            if let Some(until) = cluster.paused_until(&event) {
                cluster.env.events.postpone(slot, until, event);
            } else if !is_operator
                && event
                    .boot()
                    .is_none_or(|(node, boot)| cluster.env.is_current_boot(node, boot))
            {
                self.0.dispatch(event)?;
            }
        }
        Ok(None)
    }

    /// The time until the other nodes have fenced this one, and lock again.
    fn failover_ms(&mut self, victim: u32) -> u64 {
        let others = Vec::from_iter(self.nodes().filter(|node| *node != victim));
        let is_over = |world: &World| {
            others.iter().all(|node| {
                let fenced = world.cluster.fenceds.nodes[*node].as_ref().unwrap();
                fenced.core.domain().record(NodeId(victim)).is_some()
                    && world.cluster.is_locking(*node)
            })
        };
        self.run(100_000, is_over).unwrap().expect("a failover")
    }

    /// What `cman_tool verify` says about a failure.
    fn prediction(&self, failure: SingleFailure) -> Row {
        let env = &self.0.cluster.env;
        let file = &env.plan.file;
        let mut text = format!(
            "[cluster]\nname = 'a'\ndetection_ms = {}\n[quorum]\ntwo_node = {}\n",
            file.detection_ms, file.two_node
        );
        text.extend(
            self.nodes().map(|id| {
                format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n")
            }),
        );
        let method = |name: &str| Method {
            name: name.to_owned(),
            kind: Some(FenceKind::Power),
            answers: Some(true),
            took_ms: QUICK.login_ms,
            asks_early: name == CONTROLLER.0,
            delay_ms: 0,
            limit_ms: TIMEOUT_MS,
            devices: [name.to_owned()].into(),
            steps: Vec::new(),
        };
        let ids = || self.nodes().map(NodeId);
        let report = |own| Report {
            methods: ids()
                .map(|id| (id, vec![method(CONTROLLER.0), method(PDUS.0)]))
                .collect(),
            turn_ms: ids()
                .map(|id| {
                    (
                        id,
                        tie_times(env).longest_wait_ms(own, id, file.detection_ms),
                    )
                })
                .collect(),
            ..Report::default()
        };
        let table = Table {
            config: &cmand_config::parse(&text).unwrap(),
            reports: &ids().map(|id| (id, report(id))).collect(),
            stopped: &[],
            broken_links: &[],
            proofs: &BTreeMap::new(),
        };
        table
            .rows()
            .into_iter()
            .find(|row| row.kind == failure)
            .unwrap()
    }

    fn is_up(&self, node: u32) -> bool {
        self.0.cluster.env.machines[node].up
    }
}

#[test]
fn failover_takes_as_long_as_verify_predicts() {
    for (seed, (nodes, victim)) in (1..).zip([(3, 3), (3, 1), (2, 1)]) {
        for (halts, is_silent) in [(true, false), (false, false), (true, true)] {
            let mut trial = Trial::new(seed, nodes, &[CONTROLLER, PDUS], None).start();
            let devices = &mut trial.0.racks.machines[victim];
            (devices.halts, devices.is_silent) = (halts, is_silent);
            let row = trial.prediction(match is_silent {
                true => SingleFailure::Power(NodeId(victim)),
                false => SingleFailure::Node(NodeId(victim)),
            });
            let predicted_ms = row.off_after_ms.filter(|_| halts).unwrap_or(row.after_ms);
            trial.0.cluster.power_off(victim);
            let took_ms = trial.failover_ms(victim);
            let case = format!(
                "n{victim} of {nodes}, {halts}, {is_silent}: {took_ms} of {predicted_ms} ms"
            );
            assert!(took_ms.abs_diff(predicted_ms) <= SLACK_MS, "{case}");
            assert!(
                took_ms < if halts && !is_silent { 3_000 } else { 14_000 },
                "{case}"
            );
        }
    }
}

#[test]
fn a_device_that_says_off_for_a_running_node_neither_evicts_nor_fences_it() {
    let pause = |fault| {
        let mut trial = Trial::new(1, 3, &[CONTROLLER, PDUS], fault);
        trial.0.racks.machines[3].has_moved = true;
        let mut trial = trial.start();
        trial.0.cluster.env.machines[3].paused_until = trial.0.cluster.env.now_ms + 6_000;
        trial.run(15_000, |_| false).map(|_| trial)
    };
    let violation = pause(Some(PlantedFault::DeviceUnchecked)).err().unwrap();
    assert!(
        violation.to_string().contains("counts as fenced"),
        "{violation}"
    );
    let mut trial = pause(None).unwrap();
    assert!(trial.0.cluster.is_locking(3));
    trial.0.cluster.env.network.set_side(3, 1);
    trial.failover_ms(3);
    assert!(!trial.is_up(3));
}

#[test]
fn another_node_pays_the_on_of_a_master_that_dies_in_the_recovery() {
    let mut trial = Trial::new(1, 3, &[CONTROLLER], None).start();
    trial.0.cluster.power_off(3);
    trial
        .run(20_000, |world| !world.racks.machines[3].off.is_empty())
        .unwrap()
        .unwrap();
    trial.0.cluster.power_off(1);
    let took_ms = trial
        .run(60_000, |world| world.racks.machines[3].off.is_empty())
        .unwrap();
    assert!(
        took_ms.is_some_and(|took_ms| took_ms > TIMEOUT_MS - 1_000),
        "{took_ms:?}"
    );
}

#[test]
fn an_on_between_two_supplies_fails_the_attempt() {
    let fence = |fault| {
        let mut trial = Trial::new(1, 5, &[PDUS], fault).start();
        trial.0.racks.machines[5].pdus.switch_ms = 1_000;
        trial.0.cluster.env.network.set_side(5, 1);
        let is_left_off = |world: &World| world.racks.machines[5].off.contains(&Device::Left);
        trial.run(30_000, is_left_off)?.unwrap();
        // n2 loses quorum and pays, while n1 waits for a slow login.
        trial.0.cluster.env.network.set_side(2, 2);
        trial.0.racks.machines[2].lost_percent = 100;
        trial.0.racks.machines[5].pdus = Speed {
            login_ms: 0,
            switch_ms: TIMEOUT_MS - 1_000,
        };
        trial.run(15_000, |_| false)?;
        trial.0.racks.machines[5].pdus = QUICK;
        trial.run(30_000, |world| !is_left_off(world))?.unwrap();
        trial.run(150_000, |world| !world.cluster.env.machines[5].up)
    };
    let violation = fence(Some(PlantedFault::SuppliesUnconfirmed)).unwrap_err();
    assert!(
        violation.to_string().contains("counts as fenced"),
        "{violation}"
    );
    assert!(fence(None).unwrap().is_some());
}

/// Whether both nodes of the stock stack end up off. They begin together, and the node that is not
/// preferred has a delay of 5 s. A node is cut if the request arrives while its sender has power.
fn both_off_on_stock(machines: [&Devices; 2]) -> bool {
    let against = |devices: &Devices, delay_ms: u64| {
        let Speed {
            login_ms,
            switch_ms,
        } = if devices.is_silent {
            devices.pdus
        } else {
            devices.controller
        };
        let earlier_ms = u64::from(devices.is_silent) * (TIMEOUT_MS + login_ms + switch_ms);
        let requested_ms = delay_ms + earlier_ms + login_ms;
        (requested_ms, requested_ms + switch_ms)
    };
    let ((asked_1, off_1), (asked_2, off_2)) =
        (against(machines[0], 5_000), against(machines[1], 0));
    asked_1 < off_2 && asked_2 < off_1
}

#[test]
#[ignore = "slow: it runs a cluster for each race"]
fn both_nodes_end_up_off_no_more_often_than_with_the_stock_delay() {
    let (mut ours, mut stock) = (0, 0);
    for seed in 0..400 {
        let mut random = Random::new(seed);
        let mut trial = Trial::new(seed, 2, &[CONTROLLER, PDUS], None);
        let mut speed = || Speed {
            login_ms: random.within(50, 2_500),
            switch_ms: random.within(50, 8_000),
        };
        let (controller, pdus) = (speed(), speed());
        // `init` measures queries, which do not show how long a device takes to switch.
        let fencing_ms = 3 * controller.login_ms.max(2 * pdus.login_ms);
        trial.0.cluster.env.plan.fencing.tie_delay_ms =
            Some(stock_timing::tie_delay_ms(fencing_ms, 6_600).into());
        for node in [1, 2] {
            trial.0.racks.machines[node] = Devices {
                controller,
                pdus,
                ..Devices::default()
            };
        }
        let mut trial = trial.start();
        let machines = &mut trial.0.racks.machines;
        for node in [1, 2] {
            machines[node].is_silent = random.percent(25);
        }
        stock += u32::from(both_off_on_stock([&machines[1], &machines[2]]));
        let directions: [&[(u32, u32)]; 3] = [&[(1, 2)], &[(2, 1)], &[(1, 2), (2, 1)]];
        for (from, to) in directions[random.index(3)] {
            trial.0.cluster.env.network.cut(*from, *to);
        }
        let is_one_off = |world: &World| {
            world
                .cluster
                .env
                .machines
                .values()
                .any(|machine| !machine.up)
        };
        trial.run(120_000, is_one_off).unwrap().unwrap();
        trial.run(10_000, |_| false).unwrap();
        ours += u32::from(!trial.is_up(1) && !trial.is_up(2));
    }
    println!("both nodes are off in {ours} races, and in {stock} with the stock delay");
    assert!(stock > 0 && ours <= stock);
}
