// SPDX-License-Identifier: GPL-2.0-only
//! What a power cut keeps waiting: of three nodes that write to a shared GFS2 one is gone, and
//! another one wants to write to the file that it had.
//!
//! The phases count from the cut: the silence is seen, the survivors have a new view, the dead node
//! is fenced, its locks are free, its journal is replayed. A shorter timeout always fails over
//! sooner, so `tolerance` also measures which outages each stack survives.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use tokio::time::Instant;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::any_stack::AnyStack;
use crate::cluster::Cluster;
use crate::node::Running;
use crate::node::program_of;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::stack::STEP_LIMIT;

pub(super) const FIRST_WRITE: &str = "first write";
pub(super) const SURVIVED: &str = "longest survived outage";
pub(super) const EXCESS: &str = "first write minus that outage";

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("silence seen", "s"),
    Figure::cost("view", "s"),
    Figure::cost("fenced", "s"),
    Figure::cost("locks recovered", "s"),
    Figure::cost("journal replayed", "s"),
    Figure::cost(FIRST_WRITE, "s").with_bar(Of::Ours, 6.0),
    Figure::rate(SURVIVED, "s"),
    Figure::cost(EXCESS, "s").with_bar(Of::Ratio, 0.1),
];

/// With this timeout, cmand survives about the same outages as corosync with its defaults. The
/// figure [`SURVIVED`] shows how well that holds.
const EQUAL_TOLERANCE: &str = "detection_ms = 5800";

/// The stock dlm_controld fences nobody for 30 s after a node has joined. The bench cuts the power
/// sooner than that, but stands for a cluster that has been running for a while.
pub(super) const NO_JOIN_DELAY: &str = "post_join_delay=0";

/// The node that dies, and one that goes on.
pub(super) const VICTIM: u32 = 3;
const SURVIVOR: u32 = 1;

/// A fault begins this long after a heartbeat. That is the average case: half of cmand's heartbeat
/// interval, and about half of the time for which an idle corosync holds the token.
const AFTER_HEARTBEAT: Duration = Duration::from_millis(360);

/// A line for the kernel's log.
const MARK: &str = "the power goes";

/// Writes a file of the node's own over and over.
pub(super) const LOAD: &str = "i=0; while i=$((i+1)); printf '%8d\\n' $i | \
                    dd of=/mnt/shared/load.$(hostname) conv=notrunc,fsync status=none; \
                    do echo wrote $i; done";

/// Starts the stack, and a writer on every node.
pub(super) async fn start(sample: &StackSample<'_>) -> Result<AnyStack> {
    let stack = sample
        .mount(EQUAL_TOLERANCE, Some(["", NO_JOIN_DELAY]))
        .await?;
    for node in sample.cluster.nodes() {
        let load = node.spawn("load", program_of(&["sh", "-c", LOAD]))?;
        let is_under_way = |line: &str| line == "wrote 20";
        load.wait_for_line(STEP_LIMIT, is_under_way).await?;
    }
    Ok(stack)
}

/// Returns midway between two heartbeats of the victim. Power cuts and outages both begin there, so
/// that the difference of their figures does not depend on chance.
pub(super) async fn await_mid_interval(cluster: &Cluster) -> Result<()> {
    tokio::time::timeout(STEP_LIMIT, cluster.switch().next_udp_from(VICTIM))
        .await
        .context("the victim sends no heartbeats")??;
    tokio::time::sleep(AFTER_HEARTBEAT).await;
    Ok(())
}

/// Cuts the power of the victim and measures until a survivor has written to its file.
pub(super) async fn measure(sample: &mut StackSample<'_>) -> Result<()> {
    let stack = start(sample).await?;
    let cluster = std::sync::Arc::clone(&sample.cluster);
    let survivor = cluster.node(SURVIVOR);
    let kernels = [SURVIVOR, SURVIVOR + 1]
        .map(|id| cluster.node(id).spawn_argv("kmsg", &["cat", "/dev/kmsg"]));
    let kernels: Vec<Running> = kernels.into_iter().collect::<Result<_>>()?;
    let daemon = |id| match &stack {
        AnyStack::Ours(stack) => stack.daemons(id).map(|all| all.cmand),
        AnyStack::Distribution(stack) => stack.daemons(id).map(|all| all.corosync),
    };
    let (silence, view) = match &stack {
        AnyStack::Ours(_) => ("node silent: node=3", "failed=3"),
        AnyStack::Distribution(_) => ("A processor failed", "failed: 3"),
    };
    let membership = [daemon(SURVIVOR)?, daemon(SURVIVOR + 1)?];
    let since = membership.each_ref().map(|daemon| daemon.position());
    // What the kernels said of journals before this was of the mounts.
    for (id, kernel) in (SURVIVOR..).zip(&kernels) {
        let node = cluster.node(id);
        node.sh(&format!("echo {MARK} >/dev/kmsg")).await?.ok()?;
        let is_mark = |line: &str| line.ends_with(MARK);
        kernel.wait_for_line(STEP_LIMIT, is_mark).await?;
    }
    let marks: Vec<usize> = kernels.iter().map(Running::position).collect();

    await_mid_interval(&cluster).await?;
    let cut = Instant::now();
    cluster.node(VICTIM).power_off().await?;
    let elapsed = || cut.elapsed().as_secs_f64();
    let said = async |index: usize, words: &str| {
        let has_words = |line: &str| line.contains(words);
        let line = membership[index].wait_for_line_after(since[index], STEP_LIMIT, has_words);
        line.await.map(|_| elapsed())
    };
    // One survivor may learn it from the other.
    let seen = async {
        tokio::select! {
            first = said(0, silence) => first,
            second = said(1, silence) => second,
        }
    };
    let recovered = async {
        let of_space = format!("dlm: {}: dlm_recover ", GFS2_TOOLS.lockspace);
        let is_end = |line: &str| line.contains(&of_space) && line.contains(" done: ");
        kernels[0]
            .wait_for_line_after(marks[0], STEP_LIMIT, is_end)
            .await?;
        anyhow::Ok(elapsed())
    };
    let replayed = async {
        let is_end = |line: &str| line.contains("gfs2: ") && line.ends_with(": Done");
        tokio::select! {
            Ok(_) = kernels[0].wait_for_line_after(marks[0], STEP_LIMIT, is_end) => Ok(elapsed()),
            Ok(_) = kernels[1].wait_for_line_after(marks[1], STEP_LIMIT, is_end) => Ok(elapsed()),
            else => anyhow::bail!("nobody replayed the journal"),
        }
    };
    let written = async {
        let script = format!("echo alive | dd of={MOUNT}/load.n{VICTIM} conv=notrunc,fsync");
        let program = program_of(&["sh", "-c", &script]);
        survivor.run(program, 2 * STEP_LIMIT).await?.ok()?;
        anyhow::Ok(elapsed())
    };
    let (seen, view, recovered, replayed, written) =
        tokio::try_join!(seen, said(0, view), recovered, replayed, written)?;
    let events = cluster.power_log().events();
    let fenced = events.iter().find(|event| {
        event.at >= cut && event.by.starts_with('n') && event.request.action.cuts_power()
    });
    let fenced = fenced
        .context("the victim was not fenced")?
        .at
        .duration_since(cut)
        .as_secs_f64();
    ensure!(
        fenced < written,
        "written after {written} s, fenced after {fenced} s"
    );
    let times = [seen, view, fenced, recovered, replayed, written];
    for (figure, time) in FIGURES.iter().zip(times) {
        sample.add(figure.name, time)?;
    }
    Ok(())
}
