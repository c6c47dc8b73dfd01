// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes that vote are cut from each other, and each wants to have the other one reset: exactly
//! one is, again and again, and the other one goes on. It is the one that uses lockspaces which
//! survives, whatever its id. Then both lose their power, and each in turn boots alone.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lock_client::Client;
use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

/// Each node wins once.
pub(super) const SHORT: Scenario = Scenario {
    name: "fence-race",
    about: "two nodes are cut from each other: one is reset, the one with lockspaces goes on",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, 2, &[])),
};

/// The same many times, and the boots.
pub(super) const LONG: Scenario = Scenario {
    name: "two-node",
    about: "the same twenty times; then both die, and each waits alone for its operator",
    limit: Duration::from_secs(1500),
    run: |ctx| Box::pin(run(ctx, 20, &[1, 2])),
    ..SHORT
};

async fn run(ctx: Ctx, rounds: u32, loners: &[u32]) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 2).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).with_sections("[quorum]\ntwo_node = true\n");
    ctx.timed("view", stack.start()).await?;
    for round in 1..=rounds {
        let winner = 1 + round % 2;
        let name = format!("cut{round}");
        ctx.timed(&name, race(&cluster, &stack, winner)).await?;
    }
    for id in loners {
        ctx.timed("alone", boot_alone(&cluster, &stack, *id))
            .await?;
    }
    Ok(())
}

/// Both lose their power and one boots. It neither acts nor fences until its operator says so.
async fn boot_alone(cluster: &Cluster, stack: &Stack, id: u32) -> Result<()> {
    let (node, other) = (cluster.node(id), cluster.node(3 - id));
    tokio::try_join!(node.power_off(), other.power_off())?;
    let before = cluster.power_log().events().len();
    node.power_on().await?;
    node.wait_until_up().await?;
    stack.start_on(id).await?;
    let look = || async {
        Ok(stack
            .tool(id, "fence_tool ls")
            .await?
            .text()
            .contains("operator"))
    };
    stack
        .wait("a tie that waits for the operator", STEP_LIMIT, look)
        .await?;
    let status = stack.status(id).await?;
    let command = format!("fence_tool fence {}", other.id());
    let says_how = status["reason"].to_string().contains(&command);
    ensure!(status["quorate"] == false && says_how, "{status}");
    let events = cluster.power_log().events();
    ensure!(events.len() == before, "{events:?}");
    stack.tool(id, &format!("{command} --yes")).await?.ok()?;
    stack.wait_for_view(id, &[id], STEP_LIMIT).await?;
    Client::start(node)?.create("work").await?;
    other.wait_until_up().await?;
    stack.start_on(other.id()).await?;
    stack.wait_for_view(other.id(), &[1, 2], STEP_LIMIT).await
}

async fn race(cluster: &Cluster, stack: &Stack, winner: u32) -> Result<()> {
    let loser = 3 - winner;
    let client = Client::start(cluster.node(winner))?;
    client.create("work").await?;
    // Once both have seen the loser join and leave, both know whose work counts.
    let visitor = Client::start(cluster.node(loser))?;
    visitor.create("work").await?;
    visitor.release("work").await?;
    let is_alone =
        || async {
            let all = stack::json(cluster.node(winner), "dlm_tool ls --json").await?;
            Ok(all[0]["change"]["members"] == serde_json::json!([winner])
                && all[0]["stopped"] == false)
        };
    stack.wait("the winner alone", STEP_LIMIT, is_alone).await?;
    let before = cluster.power_log().events().len();
    cluster.switch().cut(1, 2);
    stack.wait_for_view(winner, &[winner], STEP_LIMIT).await?;
    client.say("lock a door EX").await?;
    client.expect("ast a status=0 mode=EX").await?;
    let events = cluster.power_log().events();
    let resets = events[before..].iter();
    let resets: Vec<_> = resets
        .filter(|event| event.request.action.cuts_power())
        .map(|event| (event.by.clone(), event.request.plug.clone()))
        .collect();
    let wanted = (format!("n{winner}"), Some(format!("n{loser}")));
    ensure!(resets == [wanted], "{resets:?}");
    cluster.switch().heal(1, 2);
    cluster.node(loser).wait_until_up().await?;
    stack.start_on(loser).await?;
    for id in [1, 2] {
        stack.wait_for_view(id, &[1, 2], STEP_LIMIT).await?;
    }
    stack.wait_for_no_victims(winner).await?;
    client.release("work").await
}
