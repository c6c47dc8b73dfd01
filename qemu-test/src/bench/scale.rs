// SPDX-License-Identifier: GPL-2.0-only
//! How the cost of locks and of membership changes grows with the number of nodes.
//!
//! Each node masters the same number of resources, and holds a lock on each resource of the next
//! node. The last node then leaves and joins again, and the second fails. Bytes and CPU time are
//! means over the members after the change.

use std::sync::Arc;

use anyhow::Context;
use anyhow::Result;

use super::drive::Driver;
use super::drive::Recovery;
use super::drive::SpaceSpec;
use super::drive::all;
use super::figure::Figure;
use super::figure::Of;
use super::load::Mode;
use super::recovery::ms;
use super::remote::SPACE;
use super::remote::messages_during;
use super::remote::sent;
use super::remote::take;
use super::sample::Sample;

/// Memory of each node.
pub(super) const MEMORY_MIB: u32 = 192;

/// The node that fails. It shares no resource with the node that leaves.
const VICTIM: u32 = 2;

const fn figure(name: &'static str, unit: &'static str) -> Figure {
    Figure::cost(name, unit).with_bar(Of::Ratio, 1.0)
}

macro_rules! figures {
    ($($nodes:literal),*) => {
        &[$(
            figure(concat!("new resource, ", $nodes), "messages"),
            figure(concat!("remote lock, ", $nodes), "messages"),
            figure(concat!("leave bytes, ", $nodes), "B/node"),
            figure(concat!("leave cpu, ", $nodes), "ms/node"),
            figure(concat!("join bytes, ", $nodes), "B/node"),
            figure(concat!("join cpu, ", $nodes), "ms/node"),
            figure(concat!("failure bytes, ", $nodes), "B/node"),
            figure(concat!("failure cpu, ", $nodes), "ms/node"),
        )*]
    };
}

/// The number in a name is the number of nodes.
pub(super) const FIGURES: &[Figure] = figures!(4, 8, 16);

/// Takes a sample of each figure for one cluster size.
pub(super) async fn measure(sample: &mut Sample<'_>, nodes: u32) -> Result<()> {
    let members: Vec<u32> = (1..=nodes).collect();
    let space = SpaceSpec::new(SPACE, true);
    sample.driver.form(&space, &members).await?;
    let count = sample.size.pick(1000, 100);
    for (name, shift) in [("new resource", 0), ("remote lock", 1)] {
        let takes = members.iter().map(async |id| {
            let tag = format!("of{:02}", (id + shift) % nodes);
            take(&sample.driver.bench(*id)?, &tag, count, Mode::Pr).await
        });
        let messages = messages_during(sample.cluster.nodes(), all(takes)).await?;
        let per_lock = messages.iter().sum::<f64>() / (count * u64::from(nodes)) as f64;
        sample.add(&format!("{name}, {nodes}"), per_lock)?;
    }
    sample.driver.measure_cpu();
    let leave = async |driver: &mut Driver| {
        let recovery = driver.leave(SPACE, nodes).await?;
        recovery.context("no member is left")
    };
    change(sample, "leave", leave).await?;
    change(sample, "join", async |it| it.join(SPACE, nodes).await).await?;
    change(sample, "failure", async |it| it.die(SPACE, VICTIM).await).await
}

async fn change(
    sample: &mut Sample<'_>,
    name: &str,
    event: impl AsyncFnOnce(&mut Driver) -> Result<Recovery>,
) -> Result<()> {
    let cluster = Arc::clone(&sample.cluster);
    let before = all(cluster.nodes().iter().map(|node| sent(node, "tx_bytes"))).await?;
    let recovery = event(&mut sample.driver).await?;
    let mut bytes = 0;
    for (node, before) in cluster.nodes().iter().zip(before) {
        if recovery.nodes.contains_key(&node.id()) {
            bytes += sent(node, "tx_bytes").await? - before;
        }
    }
    let (nodes, members) = (cluster.nodes().len(), recovery.nodes.len() as f64);
    sample.add(&format!("{name} bytes, {nodes}"), bytes as f64 / members)?;
    sample.add(&format!("{name} cpu, {nodes}"), ms(recovery.cpu) / members)
}
