// SPDX-License-Identifier: GPL-2.0-only
//! Drills: emergency procedures, and faults at which two rules meet.
//!
//! Random faults rarely make a sequence of five steps, and allow no statement about who must
//! survive. A drill starts in a healthy cluster, with random nodes and times. The cluster must then
//! become whole without any further help. A run has several drills, and then random faults, so that
//! whatever a procedure leaves behind meets them.

mod faults;
mod procedures;
mod script;

use script::Script;

use crate::cluster::Cluster;
use crate::env::trace;
use crate::event::Event;
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// The interval at which a step is tried, ms.
const POLL_MS: u64 = 20;

/// The timeout of a step, ms.
const STEP_MS: u64 = 120_000;

/// The drills of one run.
const COUNT: u64 = 2;

/// Writes the steps of a drill around one node. `None`: it does not suit the configuration.
type Drill = fn(&mut Script, &mut Cluster, u32) -> Option<()>;

const ALL: [(&str, Drill); 9] = [
    ("wrong plug", faults::wrong_plug),
    ("restart in a ballot", faults::restart_in_ballot),
    ("changing preference", faults::changing_preference),
    ("second cluster", faults::second_cluster),
    ("window", procedures::window),
    ("unblock", procedures::unblock),
    ("start alone", procedures::start_alone),
    ("remove lost nodes", procedures::remove_lost_nodes),
    ("wiped numbers", faults::wiped_numbers),
];

#[derive(Default)]
pub(crate) struct Drills {
    /// `None` until the cluster has first been whole.
    current: Option<(&'static str, Script)>,
    step_at_ms: u64,
}

impl Drills {
    pub(crate) fn advance(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let (name, script) = self.current.get_or_insert_with(|| {
            let mut script = Script::default();
            script.recover();
            ("start", script)
        });
        let now_ms = cluster.env.now_ms;
        while script.step(cluster, now_ms - self.step_at_ms)? {
            self.step_at_ms = now_ms;
        }
        if now_ms - self.step_at_ms > STEP_MS {
            return broken(format!(
                "the drill {name:?} is stuck, {} steps before its end",
                script.left()
            ));
        }
        if script.left() == 0 {
            cluster.env.summary[Count::Drills] += u64::from(*name != "start");
            self.current = draw(cluster);
        }
        cluster.env.is_drilling = self.current.is_some();
        let next = if self.current.is_some() {
            Event::Drill
        } else {
            Event::Disturb
        };
        cluster.env.after(POLL_MS, next);
        Ok(())
    }
}

fn draw(cluster: &mut Cluster) -> Option<(&'static str, Script)> {
    let tries = if cluster.env.summary[Count::Drills] < COUNT {
        4 * ALL.len()
    } else {
        0
    };
    (0..tries).find_map(|_| {
        let (name, drill) = cluster.env.random.pick(&ALL)?;
        let node = cluster.env.random.within(1, cluster.env.plan.nodes.into()) as u32;
        let mut script = Script::default();
        drill(&mut script, cluster, node)?;
        script.recover();
        trace!(cluster.env, "drill: {name}, node {node}");
        Some((name, script))
    })
}
