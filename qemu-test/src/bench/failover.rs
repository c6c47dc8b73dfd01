// SPDX-License-Identifier: GPL-2.0-only
//! What a power cut keeps waiting: of three nodes that write to a shared GFS2 one is gone, and
//! another one wants to write to the file that it had.
//!
//! All figures but the last one are parts of the wait, from the cut on: the silence is seen, the
//! survivors have a new view, the dead node is fenced, its locks are free, its journal is replayed.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use tokio::time::Instant;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::any_stack::AnyStack;
use crate::node::Running;
use crate::node::program_of;
use crate::power::Action;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::stack::STEP_LIMIT;

/// The phases of the wait and its total: with each stack's default timeout, and with equal ones.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("silence seen", "s"),
    Figure::cost("view", "s"),
    Figure::cost("fenced", "s"),
    Figure::cost("locks recovered", "s"),
    Figure::cost("journal replayed", "s"),
    Figure::cost("first write", "s").with_bar(Of::Ratio, 0.4),
    Figure::cost("silence seen, equal", "s"),
    Figure::cost("view, equal", "s"),
    Figure::cost("fenced, equal", "s"),
    Figure::cost("locks recovered, equal", "s"),
    Figure::cost("journal replayed, equal", "s"),
    Figure::cost("first write, equal", "s"),
];

/// corosync's token timeout on three nodes: 3000 ms, and 650 ms for each node beyond two.
const COROSYNC_DETECTION: &str = "detection_ms = 3650";

/// The stock dlm_controld fences nobody for 30 s after a node has joined. The bench cuts the power
/// sooner than that, but stands for a cluster that has been running for a while.
pub(super) const NO_JOIN_DELAY: &str = "post_join_delay=0";

/// Which failure detection timeout our stack uses. corosync always has its default.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timeout {
    Default,
    Equal,
}

impl Timeout {
    /// The line for our `[cluster]`, and the end of the figures' names.
    pub(super) fn setting_and_suffix(self) -> (&'static str, &'static str) {
        match self {
            Timeout::Default => ("", ""),
            Timeout::Equal => (COROSYNC_DETECTION, ", equal"),
        }
    }
}

/// The node that dies, and one that goes on.
const VICTIM: u32 = 3;
const SURVIVOR: u32 = 1;

/// A line for the kernel's log.
const MARK: &str = "the power goes";

/// Writes a file of the node's own over and over.
pub(super) const LOAD: &str = "i=0; while i=$((i+1)); printf '%8d\\n' $i | \
                    dd of=/mnt/shared/load.$(hostname) conv=notrunc,fsync status=none; \
                    do echo wrote $i; done";

/// Cuts the power of the victim and measures until a survivor has written to its file.
pub(super) async fn measure(sample: &mut StackSample<'_>, timeout: Timeout) -> Result<()> {
    let (detection, suffix) = timeout.setting_and_suffix();
    let stack = sample.mount(detection, Some(["", NO_JOIN_DELAY])).await?;
    let cluster = std::sync::Arc::clone(&sample.cluster);
    for node in cluster.nodes() {
        let load = node.spawn("load", program_of(&["sh", "-c", LOAD]))?;
        let is_under_way = |line: &str| line == "wrote 20";
        load.wait_for_line(STEP_LIMIT, is_under_way).await?;
    }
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
        event.at >= cut && event.by.starts_with('n') && event.request.action == Action::Reboot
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
        sample.add(&format!("{}{suffix}", figure.name), time)?;
    }
    Ok(())
}
