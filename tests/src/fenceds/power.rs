// SPDX-License-Identifier: GPL-2.0-only
//! Carries out what fenced's core decides about the devices that it has to switch on.

use fenced_core::NodeId;
use fenced_core::node::Input;
use fenced_core::plugs::{self, Check, Reading};
use fenced_core::power::{Output, Switch};

use crate::env::Env;
use crate::event::Event;
use crate::line::{Line, Process};

/// The one power method that each simulated node has.
pub(crate) fn switch(victim: u32) -> Switch {
    Switch {
        node: NodeId(victim),
        method: "power".to_owned(),
    }
}

pub(super) fn execute(env: &mut Env, node: u32, process: u64, output: Output) {
    match output {
        Output::Start(job) => {
            env.machines[node].power_jobs.insert((process, job.number));
            let delay_ms = env.random.within(10, 500);
            env.after(delay_ms, Event::SwitchOn { node, process, job });
        }
        Output::Cancel(number) => drop(env.machines[node].power_jobs.remove(&(process, number))),
        Output::Save(owed) => env.machines[node].disk.fence_files.owed = owed,
    }
}

/// The simulated devices report the truth, so no node answers after an "off".
pub(super) fn check_plug(env: &mut Env, node: u32, own: Process, check: Check) {
    let reading = match env.machines[check.switch.node.0].is_switched_off {
        true => Reading::Unknown,
        false => Reading::On,
    };
    let checked = Input::Plug(plugs::Input::Checked(check.switch, reading));
    env.send_line(node, own, own, Line::Fenced(checked));
}
