// SPDX-License-Identifier: GPL-2.0-only
//! Carries out what fenced's core decides about the devices that it has to switch on.

use fenced_core::NodeId;
use fenced_core::power::{Output, Switch};

use crate::Feature;
use crate::env::Env;
use crate::event::Event;
use crate::racks::steps::Step;

/// The one power method that each simulated node has.
pub(crate) fn switch(victim: u32) -> Switch {
    Switch {
        node: NodeId(victim),
        method: "power".to_owned(),
    }
}

pub(super) fn execute(env: &mut Env, node: u32, process: u64, output: Output) {
    match output {
        Output::Start(job) if env.plan.has(Feature::Racks) => {
            env.machines[node].power_jobs.insert((process, job.number));
            env.tell_rack((node, process), 0, Step::Pay(job));
        }
        Output::Start(job) => {
            env.machines[node].power_jobs.insert((process, job.number));
            let delay_ms = env.random.within(10, 500);
            env.after(delay_ms, Event::SwitchOn { node, process, job });
        }
        Output::Cancel(number) => drop(env.machines[node].power_jobs.remove(&(process, number))),
        Output::Save(owed) => env.machines[node].disk.fence_files.owed = owed,
    }
}
