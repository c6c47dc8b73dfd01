// SPDX-License-Identifier: GPL-2.0-only
//! One of two GFS2 nodes loses its power. A third machine runs our witness, or corosync's qnetd.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use tokio::time::Instant;

use super::failover::LOAD;
use super::failover::NO_JOIN_DELAY;
use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::distribution::Distribution;
use crate::node::program_of;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("fenced, n1 of two", "s"),
    Figure::cost("first write, n1 of two", "s").with_bar(Of::Ratio, 0.2),
    Figure::cost("fenced, n2 of two", "s"),
    Figure::cost("first write, n2 of two", "s").with_bar(Of::Ratio, 0.2),
];

const THIRD: u32 = 3;

/// Cuts the victim's power, and measures until its peer has written to the victim's file.
pub(super) async fn measure(sample: &mut StackSample<'_>, victim: u32) -> Result<()> {
    let cluster = std::sync::Arc::clone(&sample.cluster);
    match sample.side {
        Module::Ours => {
            start_with_witness(&Stack::new(&cluster, |_| Module::Ours).without_node(THIRD)).await?
        }
        Module::InTree => {
            let stack = Distribution::new(&cluster, |_| Module::InTree);
            stack.with_dlm(NO_JOIN_DELAY).start_with_qnetd().await?;
        }
    }
    GFS2_TOOLS.make_on(cluster.node(1)).await?;
    for node in [1, 2].map(|id| cluster.node(id)) {
        GFS2_TOOLS.mount_on(node).await?;
        let load = node.spawn_argv("load", &["sh", "-c", LOAD])?;
        load.wait_for_line(STEP_LIMIT, |line| line == "wrote 20")
            .await?;
    }

    let cut = Instant::now();
    cluster.node(victim).power_off().await?;
    let script = format!("echo alive | dd of={MOUNT}/load.n{victim} conv=notrunc,fsync");
    let survivor = cluster.node(if victim == 1 { 2 } else { 1 });
    survivor
        .run(program_of(&["sh", "-c", &script]), 2 * STEP_LIMIT)
        .await?
        .ok()?;
    let written = cut.elapsed();
    let events = cluster.power_log().events();
    let fenced = events
        .iter()
        .find(|event| event.at >= cut && event.request.action.cuts_power());
    let fenced = fenced.context("the victim was not fenced")?.at - cut;
    ensure!(
        fenced < written,
        "written after {written:?}, fenced after {fenced:?}"
    );
    sample.add(&format!("fenced, n{victim} of two"), fenced.as_secs_f64())?;
    sample.add(
        &format!("first write, n{victim} of two"),
        written.as_secs_f64(),
    )
}

async fn start_with_witness(stack: &Stack) -> Result<()> {
    let third = stack.node(THIRD);
    let token = stack.tool(THIRD, "witnessd enrol conclave").await?.ok()?;
    third.spawn_argv("witnessd", &[&format!("{BIN}/witnessd"), "serve"])?;
    stack.start().await?;
    let add = format!(
        "echo {} | cman_tool witness add {}",
        token.text(),
        third.address()
    );
    stack.tool(1, &add).await?.ok().map(drop)
}
