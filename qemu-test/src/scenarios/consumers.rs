// SPDX-License-Identifier: GPL-2.0-only
//! The manual's programs, built and installed as their readers do it.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "consumers",
    about: "a crate outside the checkout and the Python wheel, on the stand-in and on three nodes",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PAGE: &str = include_str!("../../../docs/python.md");
const TESTS: &str = include_str!("../../../tools/conclave/python/tests/test_node.py");

const PYTHON: &str = "/tmp/env/bin/python";

/// The nodes have no pip, so it runs from its own wheel.
const INSTALL: &str = "cd /opt/conclave/consumers && python3 -m venv --without-pip /tmp/env &&
    /tmp/env/bin/python $(echo pip-*.whl)/pip install --no-index conclave_cluster-*.whl";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 3).with_image())
        .await?;
    for node in cluster.nodes() {
        node.sh(INSTALL).await?.ok()?;
    }
    let source = PAGE.split("```").find_map(|it| it.strip_prefix("python"));
    let source = source.context("no Python example")?;
    ctx.timed("stand-in", on_stand_in(cluster.node(1), source))
        .await?;
    let module = |id| [Module::InTree, Module::Ours][id as usize % 2];
    let stack = Stack::new(&cluster, module).with_groupd();
    let stack = stack.with_dlm("deadlock_detection = [\"apps\"]\ndeadlock_wait_ms = 500");
    stack.start().await?;
    for id in 1..=3 {
        stack.tool(id, "dlm_tool join apps").await?.ok()?;
    }
    let n1 = cluster.node(1);
    let first = token(
        &n1.sh("/opt/conclave/consumers/first-lock")
            .await?
            .ok()?
            .text(),
    )?;
    for node in [n1, cluster.node(2)] {
        let tests = node.run(program_of(&[PYTHON, "-c", TESTS]), 6 * STEP_LIMIT);
        ctx.timed("tests", tests).await?.ok()?;
    }

    let argv = [PYTHON, "-c", source];
    let mut programs = Vec::new();
    for node in cluster.nodes() {
        programs.push((node, node.spawn_argv("python", &argv)?));
    }
    let mut tokens = vec![first];
    for _ in 0..2 {
        let leaders = || {
            Vec::from_iter(programs.iter().enumerate().filter_map(|(at, (_, it))| {
                Some((
                    at,
                    it.lines()
                        .into_iter()
                        .find(|line| line.starts_with("leading"))?,
                ))
            }))
        };
        let has_leader = || async { Ok(!leaders().is_empty()) };
        stack.wait("a leader", STEP_LIMIT, has_leader).await?;
        let leaders = leaders();
        ensure!(leaders.len() == 1, "{leaders:?}");
        tokens.push(token(&leaders[0].1)?);
        programs.remove(leaders[0].0).0.power_off().await?;
    }
    ensure!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    Ok(())
}

/// An ordinary user runs the same programs before the node has a module or a daemon.
async fn on_stand_in(node: &Node, program: &str) -> Result<()> {
    let script = r#"set -e; cd "$CONCLAVE_LOCAL"; /opt/conclave/consumers/first-lock | grep token
        "$0" -c "$1"
        for copy in 1 2 3; do "$0" -c "$2" >>output & copies="$copies $!"; done
        until grep leading output; do sleep 0.1; done
        kill $copies"#;
    let user = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    let start = format!("{user} conclave-local run --deadlock-wait-ms 500 sh -c");
    let argv = start.split(' ').chain([script, PYTHON, TESTS, program]);
    let output = node.run(program_of(&Vec::from_iter(argv)), 6 * STEP_LIMIT);
    output.await?.ok().map(drop)
}

fn token(line: &str) -> Result<u64> {
    let (_, number) = line.split_once("token ").context(line.to_owned())?;
    Ok(number.parse()?)
}
