// SPDX-License-Identifier: GPL-2.0-only
//! Process groups through the stock libcpg: groupd on cmand, and corosync, both with encryption.
//! The nodes are those of [`super::cluster`], and the same `cpgload` sends from the last one.

use std::time::Instant;

use anyhow::Context;
use anyhow::Result;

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

/// The figures of both parts; the last number in a name is that of the nodes.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("64 B p50, 3", "µs").with_bar(Of::Ratio, 1.0),
    Figure::cost("64 B p99, 3", "µs").with_bar(Of::Ratio, 1.0),
    Figure::rate("64 B, 3", "1/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("64 KiB, 3", "MB/s").with_bar(Of::Ratio, 1.0),
    Figure::rate("1 MiB, 3", "MB/s").with_bar(Of::Ratio, 1.0),
    Figure::cost("64 B p50, 8", "µs"),
    Figure::cost("64 B p99, 8", "µs"),
    Figure::rate("64 B, 8", "1/s").with_bar(Of::Ratio, 1.5),
    Figure::rate("64 KiB, 8", "MB/s").with_bar(Of::Ratio, 1.0),
    Figure::rate("1 MiB, 8", "MB/s").with_bar(Of::Ratio, 1.0),
];

/// Takes a sample of one side on `count` nodes.
pub(super) async fn measure(
    assets: &Assets,
    side: Module,
    count: u32,
    size: Size,
    sheet: &mut Sheet,
) -> Result<()> {
    let nodes = Namespaces::new(assets, count).await?;
    let _membership = Cluster::start(side, &nodes).await?;
    let _groupd = match side {
        Module::Ours => start_groupd(&nodes).await?,
        Module::InTree => Vec::new(),
    };
    tokio::time::sleep(REST).await;
    let mut add = |what: &str, value| sheet.add(side, &format!("{what}, {count}"), value);
    let [p50, _, p99] = load(&nodes, "latency", size.pick(5000, 20), 64).await?;
    add("64 B p50", p50)?;
    add("64 B p99", p99)?;
    let seconds = size.pick(4, 1);
    let [rate] = load(&nodes, "rate", seconds, 64).await?;
    add("64 B", rate)?;
    for (name, bytes) in [("64 KiB", 1 << 16), ("1 MiB", 1 << 20)] {
        let [rate] = load(&nodes, "rate", seconds, bytes).await?;
        add(name, rate * f64::from(bytes) / 1e6)?;
    }
    Ok(())
}

async fn start_groupd(nodes: &Namespaces) -> Result<Vec<Daemon>> {
    let begin = Instant::now();
    let mut daemons = Vec::new();
    for node in nodes.all() {
        let mut daemon = nodes.start(node, &[&format!("{BIN}/groupd")]).await?;
        daemon
            .said(begin, LIMIT, |line| line.contains("quorate=yes"))
            .await?;
        daemons.push(daemon);
    }
    Ok(daemons)
}

/// Runs `cpgload`, and returns the numbers that it prints.
async fn load<const N: usize>(
    nodes: &Namespaces,
    mode: &str,
    amount: u32,
    bytes: u32,
) -> Result<[f64; N]> {
    let argv = [
        "/opt/conclave/clients/cpgload",
        mode,
        &amount.to_string(),
        &bytes.to_string(),
    ];
    let output = nodes.run(*nodes.all().end(), &argv, LIMIT).await?;
    let numbers: Vec<f64> = output.split(' ').flat_map(str::parse).collect();
    numbers
        .try_into()
        .ok()
        .with_context(|| format!("cpgload printed {output:?}"))
}
