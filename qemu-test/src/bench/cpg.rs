// SPDX-License-Identifier: GPL-2.0-only
//! Process groups through the stock libcpg: groupd on cmand, and corosync, both with encryption.
//! The nodes are those of [`super::cluster`], and the same `cpgload` sends from the last one,
//! or from all.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use tokio::task::JoinSet;

use super::cluster::Cluster;
use super::cluster::LIMIT;
use super::cluster::REST;
use super::figure::Figure;
use super::figure::Of;
use super::figure::Sheet;
use super::namespaces::Daemon;
use super::namespaces::Namespaces;
use super::sample::Size;
use crate::assets::Assets;
use crate::stack::BIN;
use crate::stack::Module;

/// The figures of all parts; the last number in a name is that of the nodes.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("64 B p50, 3", "µs").with_bar(Of::Ratio, 1.0),
    Figure::cost("64 B p99, 3", "µs").with_bar(Of::Ratio, 1.0),
    Figure::rate("64 B, 3", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 KiB, 3", "MB/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("1 MiB, 3", "MB/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("64 B from all, 3", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::cost("64 B p50, 8", "µs"),
    Figure::cost("64 B p99, 8", "µs"),
    Figure::rate("64 B, 8", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 KiB, 8", "MB/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("1 MiB, 8", "MB/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("64 B from all, 8", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 B, 16", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 B from all, 16", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 B, 32", "1/s").with_bar(Of::Ratio, 2.0),
    Figure::rate("64 B from all, 32", "1/s").with_bar(Of::Ratio, 2.0),
];

/// Larger clusters are measured with short messages only.
const SMALL: u32 = 8;

/// Takes a sample of one side on `count` nodes.
pub(super) async fn measure(
    assets: &Assets,
    side: Module,
    count: u32,
    size: Size,
    sheet: &mut Sheet,
) -> Result<()> {
    let nodes = Arc::new(Namespaces::new(assets, count).await?);
    let _membership = Cluster::start(side, &nodes).await?;
    let _groupd = match side {
        Module::Ours => start_groupd(&nodes).await?,
        Module::InTree => Vec::new(),
    };
    tokio::time::sleep(REST).await;
    let mut add = |what: &str, value| sheet.add(side, &format!("{what}, {count}"), value);
    let seconds = size.pick(4, 1);
    if count <= SMALL {
        let [p50, _, p99] = load(&nodes, count, "latency", size.pick(5000, 20), 64).await?;
        add("64 B p50", p50)?;
        add("64 B p99", p99)?;
    }
    let [rate] = load(&nodes, count, "rate", seconds, 64).await?;
    add("64 B", rate)?;
    if count <= SMALL {
        for (name, bytes) in [("64 KiB", 1 << 16), ("1 MiB", 1 << 20)] {
            let [rate] = load(&nodes, count, "rate", seconds, bytes).await?;
            add(name, rate * f64::from(bytes) / 1e6)?;
        }
    }
    // This waits for the messages that the last run has queued.
    load::<3>(&nodes, count, "latency", 1, 64).await?;
    let mut senders = JoinSet::new();
    for node in nodes.all() {
        let nodes = Arc::clone(&nodes);
        senders.spawn(async move { load::<1>(&nodes, node, "all", seconds, count).await });
    }
    let rates = senders.join_all().await.into_iter();
    let total = rates.map(|it| it.map(|[rate]| rate)).sum::<Result<f64>>()?;
    add("64 B from all", total / f64::from(count))
}

async fn start_groupd(nodes: &Namespaces) -> Result<Vec<Daemon>> {
    let begin = Instant::now();
    let mut daemons = Vec::new();
    for node in nodes.all() {
        daemons.push(nodes.start(node, &[&format!("{BIN}/groupd")]).await?);
    }
    // Only the nodes that run groupd count towards its quorum.
    for daemon in &mut daemons {
        daemon
            .said(begin, LIMIT, |line| line.contains("quorate=yes"))
            .await?;
    }
    Ok(daemons)
}

/// Runs `cpgload`, and returns the numbers that it prints.
async fn load<const N: usize>(
    nodes: &Namespaces,
    node: u32,
    mode: &str,
    amount: u32,
    argument: u32,
) -> Result<[f64; N]> {
    let argv = [
        "/opt/conclave/clients/cpgload",
        mode,
        &amount.to_string(),
        &argument.to_string(),
    ];
    let output = nodes.run(node, &argv, LIMIT).await?;
    let numbers: Vec<f64> = output.split(' ').flat_map(str::parse).collect();
    numbers
        .try_into()
        .ok()
        .with_context(|| format!("cpgload printed {output:?}"))
}
