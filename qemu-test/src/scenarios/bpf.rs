// SPDX-License-Identifier: GPL-2.0-only
//! The BPF programs on the distribution's kernel: `dlm_tool trace` on either lock manager, and a
//! cmand that gets no processor, with the kernel's help and without.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::time::sleep;

use super::lock_client::Client;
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
    name: "bpf",
    about: "a starved cmand accuses nobody whose packets the kernel saw; dlm_tool trace",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// So long that this scenario can act within a grace, which is half of it, on emulated machines.
const DETECTION: Duration = Duration::from_secs(6);

/// Keeps the only processor from cmand for more than half of the detection time.
const HOG: &str =
    "cp /bin/sh /run/hog; chrt -f 99 timeout 4 chrt -f 98 /run/hog -c 'while :; do :; done'";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx.boot(&ClusterSpec::new(ctx.kind(), 2)).await?;
    // Neither of two has a majority, so nobody is fenced for an accusation.
    let stack = Stack::new(&cluster, |id| {
        [Module::Ours, Module::InTree][id as usize - 1]
    })
    .with_cluster(&format!(
        "bpf = true\ndetection_ms = {}",
        DETECTION.as_millis()
    ));
    ctx.timed("view", stack.start()).await?;
    ctx.timed("trace", trace_both(&stack)).await?;

    let (cmand, peer) = (stack.daemons(1)?.cmand, stack.daemons(2)?.cmand);
    says(&cmand, 0, "recording packet arrivals").await?;
    cluster.node(1).sh(HOG).await?;
    says(&cmand, 0, "another task occupied the CPU task=hog").await?;
    let accuses = ctx.timed("helped", accuses_when_starved(&stack, &cmand, &peer));
    ensure!(
        !accuses.await?,
        "n2 is accused although the kernel saw its packets"
    );

    stack.stop_on(1).await?;
    let script = format!("exec setpriv --bounding-set=-bpf,-sys_admin {BIN}/cmand");
    let cmand = cluster
        .node(1)
        .spawn_argv("cmand", &["sh", "-c", &script])?;
    says(&cmand, 0, "record packet arrivals during a pause").await?;
    let accuses = ctx.timed("alone", accuses_when_starved(&stack, &cmand, &peer));
    ensure!(
        accuses.await?,
        "these pauses lead to no accusation, so they show nothing"
    );
    Ok(())
}

async fn says(program: &Running, since: usize, text: &str) -> Result<()> {
    let said = program.wait_for_line_after(since, STEP_LIMIT, |line| line.contains(text));
    said.await.map(drop)
}

/// The cmand of n1 pauses twice, and gets no answer in the moment between. Returns whether it takes
/// n2 for silent then, which has been sending all through the second pause.
async fn accuses_when_starved(stack: &Stack, cmand: &Running, peer: &Running) -> Result<bool> {
    let (stop, go) = (Signal::SIGSTOP as i32, Signal::SIGCONT as i32);
    stack.wait_for_view(1, &[1, 2], STEP_LIMIT).await?;
    let since = cmand.position();
    peer.kill(stop).await?;
    // It has read the last heartbeat when it has answered.
    stack.status(1).await?;
    cmand.kill(stop).await?;
    sleep(DETECTION * 2 / 3).await;
    cmand.kill(go).await?;
    says(cmand, since, "this node was not scheduled").await?;
    cmand.kill(stop).await?;
    peer.kill(go).await?;
    sleep(DETECTION * 7 / 6).await;
    cmand.kill(go).await?;
    for id in [2, 1] {
        stack.wait_for_view(id, &[1, 2], STEP_LIMIT).await?;
    }
    let lines = cmand.lines();
    Ok(lines[since..]
        .iter()
        .any(|line| line.contains("node silent")))
}

/// Each node waits once for a lock of the other, and is in its way once.
async fn trace_both(stack: &Stack) -> Result<()> {
    let script = format!(
        "mount -t tracefs none /sys/kernel/tracing; \
         exec {BIN}/dlm_tool trace seen --seconds 600 --json >/run/trace"
    );
    let mut nodes = Vec::new();
    for node in [stack.node(1), stack.node(2)] {
        let client = Client::start(node)?;
        client.create("seen").await?;
        let tool = node.spawn_argv("trace", &["sh", "-c", &script])?;
        says(&tool, 0, "until Ctrl-C").await?;
        nodes.push((node, client, tool));
    }
    let (one, two) = (&nodes[0].1, &nodes[1].1);
    for (holder, waiter) in [(one, two), (two, one)] {
        holder.say("lock held door EX").await?;
        holder.expect("ast held status=0").await?;
        waiter.say("lock wanted door PR").await?;
        holder.expect("bast held").await?;
        holder.say("unlock held").await?;
        holder.expect("ast held status=EUNLOCK").await?;
        waiter.expect("ast wanted status=0").await?;
        waiter.say("unlock wanted").await?;
        waiter.expect("ast wanted status=EUNLOCK").await?;
    }
    for (node, client, tool) in nodes {
        tool.stop(STEP_LIMIT).await?;
        let report: Value = serde_json::from_str(&node.read_text("/run/trace").await?)?;
        let door = &report["resources"][0];
        let counts = ["requests", "refused", "waiting", "basts"].map(|key| door[key].as_u64());
        let has_times = ["wait", "hold"]
            .iter()
            .all(|key| door[key]["max_us"].as_u64() > Some(0));
        let is_right = door["name"] == "door" && counts == [2, 0, 0, 1].map(Some) && has_times;
        ensure!(is_right, "{}: {report}", node.name());
        client.release("seen").await?;
    }
    Ok(())
}
