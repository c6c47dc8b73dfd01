// SPDX-License-Identifier: GPL-2.0-only
//! A link that drops large packets without a word: groups go on, a node that dies is missed and
//! fenced, and the status names the link.

use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::switch::Link;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "mtu",
    about: "a link that drops large packets holds up neither groups nor fencing",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(180),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// An Ethernet frame of 1300 bytes with its header.
const FRAME: usize = 1314;

/// So many groups with long names that a view does not fit a packet.
const LOCKSPACES: u32 = 16;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    ctx.timed("view", stack.start()).await?;
    ctx.timed("join", each_lockspace(&cluster, "join")).await?;

    for (from, to) in [(1, 2), (2, 1)] {
        let link = Link {
            longest: Some(FRAME),
            ..Link::default()
        };
        cluster.switch().set_link(from, to, link);
    }
    ctx.timed("found", is_told(&stack, true)).await?;
    // The first view that is made over that link.
    ctx.timed("fenced", async {
        cluster.node(3).power_off().await?;
        for id in [1, 2] {
            stack.wait_for_view(id, &[1, 2], STEP_LIMIT).await?;
            stack.wait_for_no_victims(id).await?;
        }
        Ok(())
    })
    .await?;
    ctx.timed("leave", each_lockspace(&cluster, "leave"))
        .await?;
    cluster.switch().heal_all();
    ctx.timed("mended", is_told(&stack, false)).await?;
    cluster.node(3).wait_until_up().await?;
    stack.start_on(3).await?;
    stack.wait_for_view(3, &[1, 2, 3], STEP_LIMIT).await?;
    stack.stop().await
}

async fn each_lockspace(cluster: &Cluster, verb: &str) -> Result<()> {
    let name = "a-lockspace-whose-name-is-as-long-as-names-may-be-in-a-cluster";
    let all = format!(
        "i=10; while [ $i -lt {} ]; do {BIN}/dlm_tool {verb} {}$i || exit 1; i=$((i + 1)); done",
        10 + LOCKSPACES,
        &name[..60]
    );
    cluster.node(1).sh(&all).await?.ok().map(drop)
}

/// Waits until the status of both ends names the link, or does not any more.
async fn is_told(stack: &Stack, told: bool) -> Result<()> {
    for (id, other) in [(1, "n2"), (2, "n1")] {
        let text = format!("do not reach {other}");
        let look = || async {
            let troubles = stack.status(id).await?["troubles"].to_string();
            Ok(troubles.contains(&text) == told)
        };
        let what = format!("n{id} says {told:?} of {text:?}");
        stack.wait(&what, STEP_LIMIT, look).await?;
    }
    Ok(())
}
