// SPDX-License-Identifier: GPL-2.0-only
//! The runs of agents against a rack, and what they do to its machines.

use fenced_core::Outcome;

use super::Racks;
use super::steps::{Action, Call, Device, DeviceStep, Owner, Step};
use crate::cluster::Cluster;
use crate::env::machine::CHECK_MS;
use crate::env::trace;
use crate::event::Event;
use crate::line::DaemonKind;
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// How soon a manager restarts a machine, ms.
const RESTART_MS: u64 = 200;

impl Racks {
    /// Starts the next agent of a call, or returns the outcomes of all.
    pub(super) fn continue_call(&self, cluster: &mut Cluster, call: Call, delay_ms: u64) {
        let Some(&device) = call.devices.front() else {
            let step = Step::Answer(call.owner, call.outcomes);
            return cluster.env.tell_rack(call.daemon, delay_ms, step);
        };
        let login_ms = self.machines[call.victim]
            .speed(device)
            .login_ms
            .min(call.timeout_ms);
        cluster.env.after(
            delay_ms + login_ms,
            Event::Device(DeviceStep::Request(Box::new(call))),
        );
    }

    pub(crate) fn device_step(
        &mut self,
        cluster: &mut Cluster,
        step: DeviceStep,
    ) -> Result<(), Violation> {
        match step {
            DeviceStep::Request(call) => self.serve(cluster, *call),
            DeviceStep::Switch {
                victim,
                device,
                is_on,
            } => self.switch(cluster, victim, device, is_on),
            DeviceStep::Inspect(victim, device) => return self.inspect(cluster, victim, device),
            DeviceStep::Probed(number, is_alive) => {
                if let Some((daemon, owner)) = self.probes.remove(&number) {
                    let outcome = if is_alive {
                        Outcome::Success
                    } else {
                        Outcome::Off
                    };
                    cluster
                        .env
                        .tell_rack(daemon, 0, Step::Answer(owner, vec![outcome]));
                }
            }
        }
        Ok(())
    }

    /// An agent is killed with its daemon, and when its operation or job is cancelled.
    fn is_running(&self, cluster: &Cluster, call: &Call) -> bool {
        let (node, process) = call.daemon;
        let is_wanted = match call.owner {
            Owner::Operation(run) => self.operations.contains_key(&(process, run)),
            Owner::Job(number) => cluster.env.machines[node]
                .power_jobs
                .contains(&(process, number)),
            Owner::Read(_) | Owner::Probe(_) | Owner::Monitor { .. } => true,
        };
        is_wanted
            && cluster.env.running(node, DaemonKind::Fenced) == Some((DaemonKind::Fenced, process))
    }

    fn serve(&mut self, cluster: &mut Cluster, mut call: Call) {
        let is_running = self.is_running(cluster, &call);
        let Some(device) = call.devices.pop_front().filter(|_| is_running) else {
            return;
        };
        let (env, victim) = (&mut cluster.env, call.victim);
        let devices = &self.machines[victim];
        let speed = devices.speed(device);
        let left_ms = call.timeout_ms.saturating_sub(speed.login_ms);
        let is_controller = device == Device::Controller;
        let is_faulty = !env.healed && env.random.percent(devices.lost_percent);
        // A faulty device loses either the request or the reply.
        let is_heard = left_ms > 0
            && !(devices.is_silent && is_controller)
            && !(is_faulty && env.random.percent(50));
        let is_off = devices.says_off(device, &env.machines[victim]);
        let switches = match call.action {
            Action::Status => false,
            Action::Off => !is_off,
            Action::On => !(devices.has_moved && is_controller),
        };
        if is_heard && switches {
            let is_on = call.action == Action::On;
            env.after(
                speed.switch_ms,
                Event::Device(DeviceStep::Switch {
                    victim,
                    device,
                    is_on,
                }),
            );
        }
        // The agent exits after the switch, and not in the same millisecond.
        let took_ms = u64::from(switches) * (speed.switch_ms + 1);
        let (outcome, took_ms) = if !is_heard || is_faulty || took_ms > left_ms {
            (Outcome::Failure("timed out".to_owned()), left_ms)
        } else if is_off && call.action != Action::On {
            (Outcome::Off, took_ms)
        } else {
            (Outcome::Success, took_ms)
        };
        trace!(
            env,
            "node {}: {:?} of {device:?} for node {victim}: {outcome:?}",
            call.daemon.0,
            call.action
        );
        call.outcomes.push(outcome);
        self.continue_call(cluster, call, took_ms);
    }

    pub(crate) fn switch(
        &mut self,
        cluster: &mut Cluster,
        victim: u32,
        device: Device,
        is_on: bool,
    ) {
        trace!(cluster.env, "{device:?} of node {victim} is on: {is_on}");
        let devices = &mut self.machines[victim];
        if is_on {
            devices.off.remove(&device);
        } else if devices.off.insert(device) {
            cluster
                .env
                .after(CHECK_MS, Event::Device(DeviceStep::Inspect(victim, device)));
            if devices.restarts && device == Device::Controller {
                cluster.env.after(
                    RESTART_MS,
                    Event::Device(DeviceStep::Switch {
                        victim,
                        device,
                        is_on: true,
                    }),
                );
            }
        }
        cluster.env.machines[victim].is_switched_off = !devices.has_power();
        if !devices.has_power() {
            cluster.env.summary[Count::Fenced] += u64::from(cluster.env.machines[victim].up);
            cluster.power_off(victim);
        } else if is_on {
            let boot_ms = cluster.env.random.within(500, 5_000) + cluster.env.plan.fencing.off_ms;
            cluster.env.after(boot_ms, Event::Boot { node: victim });
        }
    }

    /// Some fenced must owe a device that is off its "on". The operator helps only if that fenced
    /// has given up, and so reports the device, or if its own machine is switched off too.
    fn inspect(
        &mut self,
        cluster: &mut Cluster,
        victim: u32,
        device: Device,
    ) -> Result<(), Violation> {
        if !self.machines[victim].off.contains(&device) {
            return Ok(());
        }
        let (mut is_owed, mut will_be_paid) = (false, false);
        for debtor in cluster.env.machines.values() {
            for owed in &debtor.disk.fence_files.owed {
                if owed.switch.node.0 == victim
                    && self.layout.devices(&owed.switch.method).contains(&device)
                {
                    is_owed = true;
                    will_be_paid |= owed.attempts_left > 0 && !debtor.is_switched_off;
                }
            }
        }
        if !is_owed {
            return broken(format!(
                "{device:?} of node {victim} is off, and no fenced knows it"
            ));
        }
        if will_be_paid {
            cluster
                .env
                .after(CHECK_MS, Event::Device(DeviceStep::Inspect(victim, device)));
        } else {
            trace!(cluster.env, "the operator switches node {victim} on");
            self.switch(cluster, victim, device, true);
        }
        Ok(())
    }
}
