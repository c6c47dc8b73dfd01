// SPDX-License-Identifier: GPL-2.0-only
//! The choice of masters where nodes keep unequal shares of the directory or where there is none:
//! ours and the distribution's lock manager must come to the same master for every name, or two
//! nodes hold incompatible locks. Then a node dies and comes back, and masters move.
//!
//! The distribution's masters most, and only waits itself: there a request that is refused before
//! its caller has noted it is used after it was freed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::load;
use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::lock_client::Client;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "directory",
    about: "either dlm.ko finds the same masters by weights and without directory; a node dies",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// A lockspace with a directory, and one without.
const SPACES: [&str; 2] = ["kept", "flat"];

/// Names that n1 has locked all the time.
const HELD: usize = 12;

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 3).with_image())
        .await?;
    let stack = Stack::new(&cluster, |id| match id {
        2 => Module::InTree,
        _ => Module::Ours,
    });
    // n1 keeps nothing, and of the others one keeps more.
    let stack = stack
        .with_node(1, "weight = 0")
        .with_node(2, "weight = 2")
        .with_dlm("nodir = [\"flat\"]");
    stack.start().await?;
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        for space in SPACES {
            let client = Client::start(node)?;
            client.create(space).await?;
            clients.push(client);
        }
    }
    for (space, nodir) in SPACES.iter().zip(["0", "1"]) {
        ctx.timed(space, load::no_update_is_lost(&cluster, space, &[1, 3]))
            .await
            .with_context(|| format!("in {space}"))?;
        for node in cluster.nodes() {
            let file = format!("/sys/kernel/dlm/{space}/nodir");
            let said = node.exec(&["cat", &file]).await?.ok()?.text();
            ensure!(said == nodir, "{}: {file} is {said}", node.name());
        }
    }
    let (holders, waiters) = (&clients[..2], &clients[2..4]);
    for client in holders {
        for n in 0..HELD {
            client.say(&format!("lock h{n} held-{n} EX")).await?;
            client.expect(&format!("ast h{n} status=0 mode=EX")).await?;
        }
    }
    for (holder, waiter) in holders.iter().zip(waiters) {
        waiter.say("lock w held-0 PR").await?;
        holder.expect_any("bast h0").await?;
    }
    masters_nothing(&cluster, 1).await?;
    held_elsewhere(&clients[4..]).await?;
    ctx.timed("death", death(&cluster, &stack)).await?;
    masters_nothing(&cluster, 1).await?;
    let node = cluster.node(3);
    node.wait_until_up().await?;
    stack.start_on(3).await?;
    let mut back = Vec::new();
    for space in SPACES {
        let client = Client::start(node)?;
        client.create(space).await?;
        back.push(client);
    }
    held_elsewhere(&back).await?;
    for (holder, waiter) in holders.iter().zip(waiters) {
        ensure!(!waiter.has("ast w "), "n2 was granted what n1 holds");
        for n in 0..HELD {
            holder.say(&format!("unlock h{n}")).await?;
        }
        waiter.expect_any("ast w status=0 mode=PR").await?;
        waiter.say("unlock w").await?;
    }
    for client in &back {
        for n in 0..HELD {
            client.say(&format!("lock l{n} held-{n} EX")).await?;
            client.expect(&format!("ast l{n} status=0 mode=EX")).await?;
        }
    }
    Ok(())
}

/// No other node is granted a lock that n1 holds.
async fn held_elsewhere(clients: &[Client]) -> Result<()> {
    for client in clients {
        for n in 0..HELD {
            client
                .say(&format!("lock t{n} held-{n} PR noqueue"))
                .await?;
            client.expect(&format!("ast t{n} status=EAGAIN")).await?;
        }
    }
    Ok(())
}

/// Without a directory a node without a share of it masters nothing.
async fn masters_nothing(cluster: &Arc<Cluster>, id: u32) -> Result<()> {
    let script = "grep '^rsb' /sys/kernel/debug/dlm/flat_all | cut -d' ' -f3";
    let masters = cluster.node(id).sh(script).await?.ok()?.text();
    let masters: Vec<&str> = masters.lines().collect();
    ensure!(
        masters.len() >= HELD && !masters.contains(&"0"),
        "n{id} has these masters of its resources: {masters:?}"
    );
    Ok(())
}

/// n3 dies under load, and what it was doing is sorted out.
async fn death(cluster: &Arc<Cluster>, stack: &Stack) -> Result<()> {
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    let mut loads = Vec::new();
    for space in SPACES {
        loads.push(load::load(cluster, space, 1)?);
        let _dies = load::load(cluster, space, 3)?;
    }
    cluster.node(3).power_off().await?;
    let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
    fenced
        .wait_for_line_after(since, STEP_LIMIT, cleared)
        .await?;
    for running in &loads {
        let end = running.wait(load::LOAD_LIMIT).await?;
        ensure!(end.code == Some(0), "{end:?}: {:?}", running.lines());
    }
    Ok(())
}
