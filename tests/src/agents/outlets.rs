// SPDX-License-Identifier: GPL-2.0-only
//! Power devices that stay off until fenced switches them on, and the check that it does.

use fenced_core::node::Input;
use fenced_core::power::{self, Job};

use crate::Feature;
use crate::cluster::Cluster;
use crate::env::machine::CHECK_MS;
use crate::env::{Env, trace};
use crate::event::Event;
use crate::fenceds::power::switch;
use crate::line::{DaemonKind, Line};
use crate::violation::{Violation, broken};

/// Whether faults of the devices themselves are injected.
fn is_faulty(env: &Env) -> bool {
    let is_scripted = env.is_drilling || env.plan.has(Feature::SingleFault);
    env.plan.has(Feature::PowerSteps) && !env.healed && !is_scripted
}

/// Whether a device carries out an `off` although its agent fails.
pub(super) fn acts_after_failure(env: &mut Env) -> bool {
    is_faulty(env) && env.random.percent(30)
}

/// An agent begins to switch a machine off.
pub(super) fn begin_off(
    cluster: &mut Cluster,
    node: u32,
    victim: u32,
    limit_ms: u64,
) -> Result<(), Violation> {
    if !cluster.env.plan.has(Feature::PowerSteps) {
        return Ok(());
    }
    let cut = power::Cut {
        limit_ms,
        may_resume: false,
        is_transferable: true,
    };
    let input = Input::Power(power::Input::SwitchingOff(switch(victim), cut));
    cluster.fenceds.feed(&mut cluster.env, node, input)
}

/// A device carries out an agent's request.
pub(super) fn cut(cluster: &mut Cluster, victim: u32) {
    if !cluster.env.plan.has(Feature::PowerSteps) {
        return cluster.reset(victim);
    }
    cluster.power_off(victim);
    if !std::mem::replace(&mut cluster.env.machines[victim].is_switched_off, true) {
        cluster
            .env
            .after(CHECK_MS, Event::CheckOutlet { node: victim });
    }
}

pub(crate) fn switch_on(cluster: &mut Cluster, node: u32, process: u64, job: &Job) {
    let env = &mut cluster.env;
    let own = (DaemonKind::Fenced, process);
    let is_wanted = env.machines[node].power_jobs.remove(&(process, job.number));
    if !is_wanted || env.running(node, DaemonKind::Fenced) != Some(own) {
        return;
    }
    let victim = job.switch.node.0;
    let fails = is_faulty(env) && env.random.percent(20);
    if !fails && !job.only_reads {
        restore(env, victim);
    }
    let result = if fails || env.machines[victim].is_switched_off {
        Err("it is off".to_owned())
    } else {
        Ok(())
    };
    let ended = Input::Power(power::Input::Ended(job.number, result));
    env.send_line(node, own, own, Line::Fenced(ended));
}

fn restore(env: &mut Env, node: u32) {
    if std::mem::take(&mut env.machines[node].is_switched_off) {
        trace!(env, "node {node} is switched on");
        let boot_ms = env.random.within(500, 5_000) + env.plan.fencing.off_ms;
        env.after(boot_ms, Event::Boot { node });
    }
}

/// Some fenced must owe a machine that is off its `on`. The operator helps only if that fenced has
/// given up, and so reports the machine, or if its own machine is switched off too.
pub(crate) fn check(cluster: &mut Cluster, node: u32) -> Result<(), Violation> {
    let env = &mut cluster.env;
    if !env.machines[node].is_switched_off {
        return Ok(());
    }
    let mut is_owed = false;
    let mut will_be_paid = false;
    for debtor in env.machines.values() {
        let debts = debtor.disk.fence_files.owed.iter();
        for owed in debts.filter(|owed| owed.switch == switch(node)) {
            is_owed = true;
            will_be_paid |= owed.attempts_left > 0 && !debtor.is_switched_off;
        }
    }
    if !is_owed {
        return broken(format!(
            "node {node} is switched off, and no fenced knows it"
        ));
    }
    if will_be_paid {
        env.after(CHECK_MS, Event::CheckOutlet { node });
    } else {
        trace!(env, "the operator switches node {node} on");
        restore(env, node);
    }
    Ok(())
}
