// SPDX-License-Identifier: GPL-2.0-only
//! Deadlock detection for programs that use the distribution's libdlm, in a lockspace that mixes
//! both modules.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lock_client::Client;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "deadlock",
    about: "one request of a cycle fails with EDEADLK on either module, and no other request does",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const REFUSED: &str = "status=EDEADL";

/// More requests than one netlink reply holds.
const BYSTANDERS: usize = 60;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let module = |id| {
        if id == 3 {
            Module::InTree
        } else {
            Module::Ours
        }
    };
    let stack = Stack::new(&cluster, module)
        .with_cluster("detection_ms = 15000")
        .with_dlm("deadlock_detection = [\"db\"]\ndeadlock_wait_ms = 500");
    ctx.timed("view", stack.start()).await?;
    let start = async |id, lockspace| {
        let client = Client::start(stack.node(id))?;
        client.create(lockspace).await.map(|()| client)
    };
    let ring = [
        start(1, "db").await?,
        start(2, "db").await?,
        start(3, "db").await?,
    ];

    // These requests are older than all victims, so every search sees them.
    let (unwatched, exempt) = (start(1, "other").await?, start(2, "db").await?);
    let bystander = start(1, "db").await?;
    for (client, flag) in [(&unwatched, ""), (&exempt, "nodlckwt")] {
        hold(client, "own").await?;
        request(client, &format!("again own EX {flag}")).await?;
    }
    for number in 0..BYSTANDERS {
        request(&bystander, &format!("b{number} own PR")).await?;
    }

    for (index, client) in ring.iter().enumerate() {
        hold(client, &format!("r{index}")).await?;
        request(client, &format!("again r{index} EX")).await?;
        ctx.timed("self", client.expect(REFUSED)).await?;
    }
    ctx.timed("ring", break_ring(&ring)).await?;
    for client in [unwatched, exempt, bystander] {
        ensure!(!client.has(REFUSED), "an exempt request was refused");
    }
    Ok(())
}

/// Each client requests the resource of the next. The others proceed once the victim unlocks.
async fn break_ring(ring: &[Client; 3]) -> Result<()> {
    for (index, client) in ring.iter().enumerate() {
        request(client, &format!("next r{} EX", (index + 1) % 3)).await?;
    }
    let mut index = tokio::select! {
        line = ring[0].expect(REFUSED) => line.map(|_| 0),
        line = ring[1].expect(REFUSED) => line.map(|_| 1),
        line = ring[2].expect(REFUSED) => line.map(|_| 2),
    }?;
    for _survivor in 0..2 {
        ring[index].say("unlock held").await?;
        index = (index + 2) % 3;
        ring[index].expect("ast next status=0").await?;
    }
    Ok(())
}

async fn hold(client: &Client, resource: &str) -> Result<()> {
    request(client, &format!("held {resource} EX")).await?;
    client.expect("ast held status=0").await.map(drop)
}

async fn request(client: &Client, arguments: &str) -> Result<()> {
    client.say(&format!("lock {arguments}")).await?;
    client.expect("ok lock").await.map(drop)
}
