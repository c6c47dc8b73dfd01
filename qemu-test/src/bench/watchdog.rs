// SPDX-License-Identifier: GPL-2.0-only
//! The time from a power cut until the node counts as fenced by its watchdog alone.
//!
//! The peer is Debian's Pacemaker with diskless sbd. The victim is never Pacemaker's coordinator.

use anyhow::Result;
use tokio::time::Instant;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::assets::Assets;
use crate::node::Node;
use crate::node::Running;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::provider::Provider;
use crate::shared_fs::step;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

/// Our `[watchdog]` settings, and the name of their figure. sbd always has its defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) name: &'static str,
    settings: &'static str,
}

pub(super) const DEFAULT: Case = Case {
    name: "fenced by watchdog",
    settings: "",
};

pub(super) const SHORTEST: Case = Case {
    name: "fenced by watchdog, shortest",
    settings: "lease_ms = 1000\ntimeout_s = 1\n",
};

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost(DEFAULT.name, "s").with_bar(Of::Ratio, 0.7),
    Figure::cost(SHORTEST.name, "s").with_bar(Of::Ours, 5.0),
];

/// Twice sbd's default timeout, as its manual recommends.
const STOCK: Fencing = Fencing::Watchdog { timeout_s: 10 };

const SBD: &str = "set -ae; . /etc/default/sbd; sbd -p /run/sbd.pid watch; exec pacemakerd";

pub(super) async fn measure(
    assets: &Assets,
    sample: &mut StackSample<'_>,
    case: Case,
) -> Result<()> {
    let cluster = &sample.cluster;
    for node in cluster.nodes() {
        step(node, "modprobe softdog").await?;
    }
    let seconds = match sample.side {
        Module::Ours => {
            let stack = Stack::new(cluster, |_| Module::Ours).fenced_by_watchdog(case.settings);
            stack.start().await?;
            for node in cluster.nodes() {
                stack.wait_for_no_victims(node.id()).await?;
            }
            cut(cluster.node(3), &stack.daemons(1)?.fenced, "how=agent").await?
        }
        Module::InTree => {
            let pacemaker = Pacemaker::new(assets, cluster, STOCK, false)?;
            Provider::corosync(cluster, true).start(cluster).await?;
            for node in cluster.nodes() {
                pacemaker.prepare(node).await?;
                node.spawn_argv("sbd", &["sh", "-c", SBD])?;
            }
            pacemaker.settle().await?;
            let coordinator = cluster.node(1).sh("crmadmin -qD").await?.ok()?.text();
            let coordinator = cluster.node_named(&coordinator)?;
            let tail = ["tail", "-s0.05", "-f", "/var/log/pacemaker/pacemaker.log"];
            let log = coordinator.spawn_argv("fencing", &tail)?;
            let victim = cluster.node(if coordinator.id() == 3 { 2 } else { 3 });
            cut(victim, &log, "was terminated").await?
        }
    };
    sample.add(case.name, seconds)
}

/// The seconds from the victim's power cut until these words appear in a survivor's log.
async fn cut(victim: &Node, log: &Running, words: &str) -> Result<f64> {
    let (since, start) = (log.position(), Instant::now());
    victim.power_off().await?;
    log.wait_for_line_after(since, STEP_LIMIT, |line| line.contains(words))
        .await?;
    Ok(start.elapsed().as_secs_f64())
}
