// SPDX-License-Identifier: GPL-2.0-only
//! Debian's Pacemaker on our daemons and on corosync: the time from a power cut until a web server
//! answers from another node, and the memory of the daemons beneath Pacemaker.
//!
//! The victim is never Pacemaker's coordinator, so neither side needs an election.

use anyhow::Context;
use anyhow::Result;
use tokio::time::Instant;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::assets::Assets;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::provider::Provider;
use crate::stack::Module;
use crate::stack::Stack;

/// Which failure detection timeout our stack uses. corosync always has its default.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timeout {
    Default,
    /// corosync's token timeout on three nodes, without its consensus.
    Equal,
}

impl Timeout {
    /// The line for our `[cluster]`, and the end of the figures' names.
    fn setting_and_suffix(self) -> (&'static str, &'static str) {
        match self {
            Timeout::Default => ("", ""),
            Timeout::Equal => ("detection_ms = 3650", ", equal"),
        }
    }
}

/// With each stack's default detection time, and with equal ones.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("service back", "s").with_bar(Of::Ratio, 0.35),
    Figure::cost("memory", "MB").with_bar(Of::Ratio, 0.25),
    Figure::cost("service back, equal", "s"),
    Figure::cost("memory, equal", "MB"),
];

/// Takes a sample of one side.
pub(super) async fn measure(
    assets: &Assets,
    sample: &mut StackSample<'_>,
    timeout: Timeout,
) -> Result<()> {
    let (detection, suffix) = timeout.setting_and_suffix();
    let cluster = std::sync::Arc::clone(&sample.cluster);
    let (provider, fencing) = match sample.side {
        Module::Ours => {
            let stack = Stack::new(&cluster, |_| Module::Ours).with_cluster(detection);
            (Provider::fenced(stack), Fencing::Conclave)
        }
        Module::InTree => (
            Provider::corosync(&cluster, true),
            Fencing::Switch { delay_s: 0 },
        ),
    };
    let mut pacemaker = Pacemaker::new(assets, &cluster, fencing, false)?;
    provider.start(&cluster).await?;
    pacemaker.start().await?;
    let coordinator = cluster.node(1).sh("crmadmin -qD").await?.ok()?.text();
    let coordinator = cluster.node_named(&coordinator)?;
    let victim = cluster.node(if coordinator.id() == 3 { 2 } else { 3 });
    pacemaker.move_to(victim).await?;
    sample.add(&format!("memory{suffix}"), resident_mb(coordinator).await?)?;

    let cut = Instant::now();
    victim.power_off().await?;
    pacemaker
        .browse(coordinator, &format!("n[^{}]", victim.id()))
        .await?;
    sample.add(
        &format!("service back{suffix}"),
        cut.elapsed().as_secs_f64(),
    )?;
    pacemaker.expect_reset(victim);
    pacemaker.fails_over().await.map(drop)
}

/// Includes the ring buffers that the daemons share with their clients.
async fn resident_mb(node: &Node) -> Result<f64> {
    let sizes = node
        .sh("ps -o rss= -p \"$(pidof corosync cmand groupd)\"")
        .await?
        .ok()?
        .text();
    let kib: Result<f64, _> = sizes.split_whitespace().map(str::parse::<f64>).sum();
    Ok(kib.with_context(|| format!("ps printed {sizes:?}"))? * 1024.0 / 1e6)
}
