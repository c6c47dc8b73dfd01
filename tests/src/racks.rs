// SPDX-License-Identifier: GPL-2.0-only
//! Fencing with real steps: drives fenced's [`Sequence`], its questions and its debts against
//! controllers and PDUs, as its shell does.
//!
//! `agents.rs` instead treats a whole operation as one agent, which can do what no device does.

mod agents;
pub(crate) mod devices;
pub(crate) mod layout;
pub(crate) mod steps;

use std::collections::BTreeMap;

use fenced_core::node::Input;
use fenced_core::power::{self, Switch};
use fenced_core::sequence::{Notice, Role, Sequence, Task};
use fenced_core::{BootId, Effect, Instant, NodeId, Outcome, plugs};
use kit::Random;

use self::devices::Devices;
use self::layout::{Layout, readable};
use self::steps::{Action, Call, Daemon, Device, Owner, Step};
use crate::PlantedFault;
use crate::cluster::Cluster;
use crate::cmands::RACK_PROBES;
use crate::env::Env;
use crate::env::machine::boot_id;
use crate::line::DaemonKind;
use crate::per_node::PerNode;
use crate::plan::Plan;
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// How long the end of an agent may take to be heard of, ms.
const AFTER_MS: u64 = 2_000;

struct Operation {
    victim: NodeId,
    boot: Option<BootId>,
    is_tie: bool,
    sequence: Sequence,
}

pub(crate) struct Racks {
    layout: Layout,
    pub(crate) machines: PerNode<Devices>,
    /// By the process of their fenced, and their number.
    operations: BTreeMap<(u64, u64), Operation>,
    /// The open probes, by number.
    probes: BTreeMap<u64, (Daemon, Owner)>,
    last_probe: u64,
}

impl Racks {
    pub(crate) fn new(seed: u64, plan: &Plan) -> Self {
        let mut random = Random::new(seed.rotate_left(23));
        let mut machines = PerNode::new(plan.nodes);
        for node in 1..=plan.nodes {
            machines[node] = Devices::draw(&mut random);
        }
        Self {
            layout: plan
                .fencing
                .rack
                .clone()
                .unwrap_or_else(|| Layout::draw(&mut random)),
            machines,
            operations: BTreeMap::new(),
            probes: BTreeMap::new(),
            last_probe: 0,
        }
    }

    /// Begins and ends operations.
    pub(crate) fn operate(
        &mut self,
        cluster: &mut Cluster,
        node: u32,
        process: u64,
        effect: &Effect,
    ) -> Result<(), Violation> {
        let Some(fenced) = cluster.fenceds.nodes[node]
            .as_ref()
            .filter(|fenced| fenced.process == process)
        else {
            return Ok(());
        };
        let mut end = |victim, is_tie| {
            self.operations.retain(|(owner, _), other| {
                (*owner, other.victim, other.is_tie) != (process, victim, is_tie)
            });
        };
        if let Effect::Fence {
            node: victim,
            run,
            is_tie,
            ..
        } = *effect
        {
            end(victim, is_tie);
            let mut methods = self.layout.for_core(confirms(&cluster.env));
            fenced
                .core
                .arrange(Instant(cluster.env.now_ms), victim, &mut methods);
            let operation = Operation {
                victim,
                boot: fenced.core.domain().boot_of(victim),
                is_tie,
                sequence: Sequence::new(victim, methods),
            };
            self.operations.insert((process, run), operation);
            self.advance(cluster, (node, process), run, Outcome::Success)?;
        } else if let Effect::Begin { run, .. } = *effect {
            self.advance(cluster, (node, process), run, Outcome::Success)?;
        } else if let Effect::Spare { node } | Effect::Cleared { node, .. } = *effect {
            end(node, matches!(effect, Effect::Spare { .. }));
        } else if let Effect::Abandon { run, .. } = *effect {
            self.operations.remove(&(process, run));
        }
        Ok(())
    }

    fn advance(
        &mut self,
        cluster: &mut Cluster,
        daemon: Daemon,
        run: u64,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        let (node, process) = daemon;
        let Some(operation) = self.operations.get_mut(&(process, run)) else {
            return Ok(());
        };
        let (victim, boot, owner) = (operation.victim, operation.boot, Owner::Operation(run));
        let (notices, task) = operation
            .sequence
            .advance(Instant(cluster.env.now_ms), outcome);
        for notice in notices {
            if let Notice::Input(input) = notice {
                cluster.fenceds.feed(&mut cluster.env, node, input)?;
            }
        }
        match task {
            Task::Announce { limit_ms, .. } => {
                let limit_ms = limit_ms + AFTER_MS;
                let ready = Input::AgentReady {
                    node: victim,
                    run,
                    limit_ms,
                    step: String::new(),
                };
                cluster.fenceds.feed(&mut cluster.env, node, ready)?;
            }
            Task::Run { at, timeout_ms } => {
                let (_, devices) = self.layout.methods[at.method as usize];
                let (role, device) = Layout::steps(devices, confirms(&cluster.env))[at.step];
                let action = if role == Role::Confirm {
                    Action::Status
                } else {
                    Action::Off
                };
                let call = Call {
                    timeout_ms,
                    ..self.call(daemon, owner, victim, action, &[device])
                };
                self.continue_call(cluster, call, 0);
            }
            Task::Probe => self.probe(cluster, daemon, owner, (victim, boot))?,
            Task::Pause(pause_ms) => {
                cluster.env.tell_rack(
                    daemon,
                    pause_ms,
                    Step::Answer(owner, vec![Outcome::Success]),
                );
            }
            Task::Watchdog(_) => return broken("a rack has no watchdog".to_owned()),
            Task::Finish(result) => {
                self.operations.remove(&(process, run));
                let machine = &cluster.env.machines[victim.0];
                if result.is_ok() && machine.up && boot == Some(boot_id(victim.0, machine.boot)) {
                    return broken(format!("the running node {victim} counts as fenced"));
                }
                let (result, at) = (result.map(|done| done.success), cluster.env.now_ms / 1_000);
                cluster.fenceds.feed(
                    &mut cluster.env,
                    node,
                    Input::Fenced {
                        node: victim,
                        run,
                        result,
                        at,
                    },
                )?;
            }
        }
        Ok(())
    }

    fn call(
        &self,
        daemon: Daemon,
        owner: Owner,
        victim: NodeId,
        action: Action,
        devices: &[Device],
    ) -> Call {
        Call {
            daemon,
            owner,
            victim: victim.0,
            action,
            devices: devices.iter().copied().collect(),
            timeout_ms: self.layout.timeout_ms,
            outcomes: Vec::new(),
        }
    }

    /// Runs an agent for each device of a method.
    fn call_all(
        &self,
        cluster: &mut Cluster,
        daemon: Daemon,
        owner: Owner,
        switch: &Switch,
        action: Action,
    ) {
        let devices = self.layout.devices(&switch.method);
        self.continue_call(
            cluster,
            self.call(daemon, owner, switch.node, action, devices),
            0,
        );
    }

    fn probe(
        &mut self,
        cluster: &mut Cluster,
        daemon: Daemon,
        owner: Owner,
        (victim, boot): (NodeId, Option<BootId>),
    ) -> Result<(), Violation> {
        self.last_probe += 1;
        let token = RACK_PROBES + self.last_probe;
        self.probes.insert(self.last_probe, (daemon, owner));
        // If cmand has stopped, fenced is about to exit.
        let started = cluster
            .cmands
            .call(&mut cluster.env, daemon.0, |core, now, fx| {
                core.probe(now, token, victim, boot, fx)
            });
        started.map(drop)
    }

    pub(crate) fn step(
        &mut self,
        cluster: &mut Cluster,
        node: u32,
        process: u64,
        step: Step,
    ) -> Result<(), Violation> {
        if cluster.env.running(node, DaemonKind::Fenced) != Some((DaemonKind::Fenced, process)) {
            return Ok(());
        }
        let daemon = (node, process);
        match step {
            Step::Ask(plugs::Output::Read(switch)) => {
                self.call_all(
                    cluster,
                    daemon,
                    Owner::Read(switch.clone()),
                    &switch,
                    Action::Status,
                );
            }
            Step::Ask(plugs::Output::Probe(switch, boot)) => {
                let target = (switch.node, Some(boot));
                return self.probe(cluster, daemon, Owner::Probe(switch), target);
            }
            Step::Ask(plugs::Output::ReportOff(_)) => unreachable!("that goes to cmand"),
            Step::Pay(job) => {
                let action = if job.only_reads {
                    Action::Status
                } else {
                    Action::On
                };
                self.call_all(cluster, daemon, Owner::Job(job.number), &job.switch, action);
            }
            Step::Monitor if cluster.env.mistake == Some(PlantedFault::DeviceUnchecked) => {}
            Step::Monitor => {
                cluster
                    .env
                    .tell_rack(daemon, self.layout.monitor_ms, Step::Monitor);
                let switches = readable(
                    cluster.env.plan.nodes,
                    cluster.env.plan.fencing.rack.as_ref(),
                )
                .into_keys();
                for switch in switches.filter(|switch| switch.node.0 != node) {
                    let owner = Owner::Monitor {
                        switch: switch.clone(),
                        began_ms: cluster.env.now_ms,
                    };
                    self.call_all(cluster, daemon, owner, &switch, Action::Status);
                }
            }
            Step::Answer(owner, outcomes) => return self.answer(cluster, daemon, owner, outcomes),
        }
        Ok(())
    }

    fn answer(
        &mut self,
        cluster: &mut Cluster,
        daemon: Daemon,
        owner: Owner,
        mut outcomes: Vec<Outcome>,
    ) -> Result<(), Violation> {
        let (env, (node, process)) = (&mut cluster.env, daemon);
        let is_success = outcomes.iter().all(|outcome| *outcome == Outcome::Success);
        let input = match owner {
            Owner::Operation(run) => return self.advance(cluster, daemon, run, outcomes.remove(0)),
            Owner::Job(number) => {
                env.machines[node].power_jobs.remove(&(process, number));
                Input::Power(match outcomes.contains(&Outcome::Off) {
                    true => power::Input::StillOff(number, "it is off".to_owned()),
                    false if is_success => power::Input::Ended(number, Ok(())),
                    false => power::Input::Ended(number, Err("it has failed".to_owned())),
                })
            }
            Owner::Read(switch) => {
                let victim = &env.machines[switch.node.0];
                if env.mistake == Some(PlantedFault::DeviceUnchecked)
                    && victim.paused_until <= env.now_ms
                {
                    outcomes = vec![Outcome::Success];
                }
                env.summary[Count::FoundOff] += u64::from(outcomes == [Outcome::Off]);
                Input::Plug(plugs::Input::Read(switch, outcomes))
            }
            Owner::Probe(switch) => Input::Plug(plugs::Input::Probed(switch, is_success)),
            Owner::Monitor { switch, began_ms } => {
                let took_ms = (env.now_ms - began_ms) / outcomes.len() as u64;
                for outcome in outcomes {
                    let checked = plugs::Input::Checked {
                        switch: switch.clone(),
                        outcome,
                        took_ms,
                    };
                    cluster.fenceds.feed(env, node, Input::Plug(checked))?;
                }
                return Ok(());
            }
        };
        cluster.fenceds.feed(env, node, input)
    }
}

/// Whether a method with several devices reads their status after the last "off".
fn confirms(env: &Env) -> bool {
    env.mistake != Some(PlantedFault::SuppliesUnconfirmed)
}
