// SPDX-License-Identifier: GPL-2.0-only
//! Daemons that are killed without a word, and daemons that are stopped and keep their sockets. The
//! others hear of the first at once, from the kernel that saw the socket close, and put the node of
//! the second out when it has not answered for long enough. Either way a lockspace goes on.

use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;

use crate::cluster::Cluster;
use crate::node::Running;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "hung-daemon",
    about: "a killed cmand is missed at once, a node with a stopped daemon is put out",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(240),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The shortest that may be configured.
const ANSWER_MS: &str = "answer_ms = 5000";

/// A killed cmand is missed within this time. A heartbeat of before is up to 125 ms older.
const TOLD_MS: u64 = 100 + 125;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).with_cluster(ANSWER_MS);
    ctx.timed("view", stack.start()).await?;
    for id in 1..=3 {
        join(&cluster, id).await?;
    }
    ctx.timed("killed", killed(&ctx, &cluster, &stack, 3))
        .await?;
    // The fence master, and one that others wait for at the next change of the lockspace.
    let fenced = stack.daemons(1)?.fenced;
    ctx.timed("fenced", stopped(&cluster, &stack, 1, &fenced))
        .await?;
    let dlm_controld = stack.daemons(2)?.dlm_controld;
    ctx.timed("dlm_controld", stopped(&cluster, &stack, 2, &dlm_controld))
        .await?;
    for node in cluster.nodes() {
        node.sh(&format!("{BIN}/dlm_tool leave web")).await?.ok()?;
    }
    ctx.phase("silence", stack.longest_silence().await?);
    stack.stop().await
}

async fn join(cluster: &Cluster, id: u32) -> Result<()> {
    let join = format!("{BIN}/dlm_tool join web");
    cluster.node(id).sh(&join).await?.ok().map(drop)
}

fn resets(cluster: &Cluster, id: u32) -> usize {
    let events = cluster.power_log().events();
    let resets = events
        .iter()
        .filter(|event| event.request.action.cuts_power() && event.reply.ok);
    let name = format!("n{id}");
    resets
        .filter(|event| event.request.plug.as_deref() == Some(&name))
        .count()
}

/// A node is reset once; it comes back, and its lockspace with it.
async fn comes_back(cluster: &Cluster, stack: &Stack, id: u32, before: usize) -> Result<()> {
    let what = format!("n{id} is reset");
    let is_reset = || async { Ok(resets(cluster, id) > before) };
    stack.wait(&what, STEP_LIMIT, is_reset).await?;
    let node = cluster.node(id);
    node.wait_until_up().await?;
    stack.start_on(id).await?;
    for other in 1..=3 {
        stack.wait_for_view(other, &[1, 2, 3], STEP_LIMIT).await?;
    }
    join(cluster, id).await?;
    ensure!(
        resets(cluster, id) == before + 1,
        "{:?}",
        cluster.power_log().events()
    );
    Ok(())
}

/// cmand of a node is killed: another one says within a tenth of a second that it is gone.
async fn killed(ctx: &Ctx, cluster: &Cluster, stack: &Stack, id: u32) -> Result<()> {
    let witness = stack.daemons(1)?.cmand;
    let (since, before) = (witness.position(), resets(cluster, id));
    let start = Instant::now();
    stack
        .daemons(id)?
        .cmand
        .kill(Signal::SIGKILL as i32)
        .await?;
    let ended = format!("exited without a clean leave: node={id} ");
    let line = witness
        .wait_for_line_after(since, STEP_LIMIT, |line| line.contains(&ended))
        .await?;
    // With the way of the signal and of the line through this host.
    ctx.phase("told", start.elapsed());
    let silent_ms = line.rsplit_once("silent_ms=").map(|(_, ms)| ms.trim());
    let silent_ms: u64 = silent_ms
        .and_then(|ms| ms.parse().ok())
        .with_context(|| line.clone())?;
    ensure!(silent_ms <= TOLD_MS, "{line}");
    comes_back(cluster, stack, id, before).await
}

/// A daemon is stopped. The status of another node says so, and that node is put out and reset.
async fn stopped(cluster: &Cluster, stack: &Stack, id: u32, daemon: &Running) -> Result<()> {
    let before = resets(cluster, id);
    let other = id % 3 + 1;
    daemon.kill(Signal::SIGSTOP as i32).await?;
    let text = format!("a daemon on n{id} has not responded for ");
    let is_told = || async {
        let status = stack.status(other).await?;
        let troubles = status["troubles"].as_array().cloned().unwrap_or_default();
        let mut texts = troubles.iter().filter_map(serde_json::Value::as_str);
        Ok(texts.any(|trouble| trouble.starts_with(&text)))
    };
    stack.wait(&text, STEP_LIMIT, is_told).await?;
    comes_back(cluster, stack, id, before).await
}
