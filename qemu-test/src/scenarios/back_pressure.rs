// SPDX-License-Identifier: GPL-2.0-only
//! A program floods a paused peer with direct requests. They must fail instead of sleeping or
//! queueing without limit, and every accepted one must complete when the peer resumes.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use crate::bench::drive::Driver;
use crate::bench::drive::RECOVERY_LIMIT;
use crate::bench::drive::STEP_LIMIT;
use crate::bench::drive::SpaceSpec;
use crate::bench::drive::Wire;
use crate::bench::load;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "back-pressure",
    about: "direct requests to a congested peer fail at once, and none is lost",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(240),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 2).with_image();
    let spec = load::with_module(spec, ctx.host().assets.uml_bench_module(ctx.kind())?);
    let cluster = ctx.boot(&spec).await?;
    let mut driver = Driver::start(&cluster, Module::Ours, Wire::Authenticated).await?;
    driver
        .form(&SpaceSpec::for_programs("flood"), &[1, 2])
        .await?;
    cluster.node(2).pause().await?;
    let argv = ["/opt/conclave/clients/devfuzz", "flood", "congested"];
    let flood = cluster.node(1).spawn_argv("devfuzz", &argv)?;
    let first = flood.wait_for_line(STEP_LIMIT, |_| true).await?;
    ensure!(first.starts_with("refused after"), "{first}");
    cluster.node(2).resume().await?;
    let last = flood.wait_for_line(STEP_LIMIT, |line| line.ends_with(" failed"));
    ensure!(last.await?.ends_with(" 0 failed"), "{:?}", flood.lines());
    driver
        .form(&SpaceSpec::for_programs("program"), &[1, 2])
        .await?;
    exit_beside_a_paused_master(cluster.node(1), cluster.node(2)).await
}

/// The program exits without waiting, queues one window of unlocks, and loses the rest later.
async fn exit_beside_a_paused_master(node: &Node, master: &Node) -> Result<()> {
    const LOCKS: u64 = 5000;
    const LEFT: &str = "$(grep -c ^lkb /sys/kernel/debug/dlm/program_all)";
    let _first = hoard(master, LOCKS).await?;
    let program = hoard(node, LOCKS).await?;
    node.wait_for_sh(
        "! grep -q . /sys/kernel/debug/dlm/program_waiters",
        STEP_LIMIT,
    )
    .await?;
    master.pause().await?;
    program.end_input().await?;
    program.wait(STEP_LIMIT).await?;
    let queued: u64 = node
        .sh("cat /sys/kernel/debug/dlm/comms/2/send_queue_count")
        .await?
        .ok()?
        .text()
        .parse()?;
    ensure!(queued == 1024, "{queued} packets are queued");
    node.sh(&format!("test {LEFT} = {LOCKS}")).await?.ok()?;
    master.resume().await?;
    node.wait_for_sh(&format!("test {LEFT} = 0"), STEP_LIMIT)
        .await
        .map(drop)
}

/// Starts a program that holds `count` locks in the lockspace `program` until its input ends.
async fn hoard(node: &Node, count: u64) -> Result<Running> {
    let mut program = program_of(&[
        "/opt/conclave/clients/lockhoard",
        "program",
        &count.to_string(),
        "hold",
    ]);
    program.is_fed = true;
    let program = node.spawn("lockhoard", program)?;
    let result = program.wait_for_line(RECOVERY_LIMIT, |_| true).await?;
    ensure!(result.ends_with(" ok"), "lockhoard: {result}");
    Ok(program)
}
