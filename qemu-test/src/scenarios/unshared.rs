// SPDX-License-Identifier: GPL-2.0-only
//! A member of a lockspace dies, and its fencing takes as long as we like. Meanwhile programs go on
//! with resources that only their node has locked; operations on shared resources wait. The same
//! while the node comes back and joins.

use std::time::Duration;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use super::lock_client::Client;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "unshared",
    about: "what a node alone has locked goes on while another one dies, is fenced and joins",
    rungs: &[Kind::Uml, Kind::Kasan, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node that dies.
const VICTIM: u32 = 3;

const LOCKSPACE: &str = "pool";

/// Fences when it is let.
const AGENT: &str =
    "#!/bin/sh\nwhile test -e /run/hold; do sleep 0.1; done\nexec fence_vm \"$@\"\n";

/// How often a lock is taken and given up in a stop.
const ROUNDS: usize = 20;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).fenced_by("agent = \"/run/agent\"\n");
    for node in cluster.nodes() {
        install(node).await?;
    }
    ctx.timed("view", stack.start()).await?;
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        let client = Client::start(node)?;
        client.create(LOCKSPACE).await?;
        clients.push(client);
    }
    let [first, second, third] = &clients[..] else {
        bail!("three clients");
    };
    // Another program, since one that waits for a lock manager that is stopped does nothing else.
    let patient = Client::start(cluster.node(1))?;
    patient.say(&format!("open {LOCKSPACE}")).await?;
    patient.expect("ok open").await?;
    take(first, "own", "cellar", "EX").await?;
    take(first, "mine", "door", "CR").await?;
    take(second, "theirs", "door", "NL").await?;
    take(third, "lost", "attic", "EX").await?;

    ctx.timed("stopped", die(&cluster, &stack)).await?;
    patient.say("lock w door NL").await?;
    ctx.timed("rounds", go_on(first, ROUNDS)).await?;
    ensure!(!patient.has("ast w"), "a shared resource went on in a stop");
    let web = &json(cluster.node(1), &format!("dlm_tool ls {LOCKSPACE} --json")).await?[0];
    ensure!(web["stopped"] == true, "not stopped any more: {web}");

    for id in [1, 2] {
        cluster.node(id).sh("rm /run/hold").await?.ok()?;
    }
    ctx.timed("recovered", patient.expect_any("ast w status=0"))
        .await?;
    nobody_waited(&cluster, &[1, 2]).await?;
    ctx.timed("return", come_back(&cluster, &stack, first))
        .await?;
    nobody_waited(&cluster, &[1, 2, 3]).await
}

async fn install(node: &Node) -> Result<()> {
    node.write_file("/run/agent", AGENT.as_bytes(), 0o755).await
}

async fn take(client: &Client, lock: &str, resource: &str, mode: &str) -> Result<()> {
    client
        .say(&format!("lock {lock} {resource} {mode}"))
        .await?;
    let answer = format!("ast {lock} status=0 mode={mode}");
    client.expect(&answer).await.map(drop)
}

/// Everything that can be done with a resource that nobody else uses.
async fn go_on(client: &Client, rounds: usize) -> Result<()> {
    for _ in 0..rounds {
        for mode in ["NL", "EX"] {
            client.say(&format!("convert own {mode}")).await?;
            client
                .expect(&format!("ast own status=0 mode={mode}"))
                .await?;
        }
        // Nobody has it locked for a moment.
        client.say("unlock own").await?;
        client.expect("ast own status=EUNLOCK").await?;
        take(client, "own", "cellar", "EX").await?;
    }
    Ok(())
}

/// Takes its power from a node; the others stop, and wait until it is fenced.
async fn die(cluster: &Cluster, stack: &Stack) -> Result<()> {
    for id in [1, 2] {
        cluster.node(id).sh("touch /run/hold").await?.ok()?;
    }
    let daemon = stack.daemons(1)?.dlm_controld;
    let since = daemon.position();
    cluster.node(VICTIM).power_off().await?;
    let waits = |line: &str| line.contains("waiting") && line.contains("fencing of 3");
    daemon
        .wait_for_line_after(since, STEP_LIMIT, waits)
        .await
        .map(drop)
}

/// The node joins again while a program of another one goes on.
async fn come_back(cluster: &Cluster, stack: &Stack, client: &Client) -> Result<()> {
    let node = cluster.node(VICTIM);
    node.wait_until_up().await?;
    install(node).await?;
    stack.start_on(VICTIM).await?;
    stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await?;
    let back = Client::start(node)?;
    let joined = back.create(LOCKSPACE);
    tokio::pin!(joined);
    loop {
        tokio::select! {
            biased;
            done = &mut joined => return done,
            done = go_on(client, 1) => done?,
        }
    }
}

/// The module counts operations that waited for no other node's sake.
async fn nobody_waited(cluster: &Cluster, ids: &[u32]) -> Result<()> {
    for id in ids {
        let command = format!("dlm_tool lockdebug {LOCKSPACE} --json");
        let all = json(cluster.node(*id), &command).await?;
        ensure!(all["waits"] == 0, "n{id}: {} waited", all["waits"]);
    }
    Ok(())
}
