// SPDX-License-Identifier: GPL-2.0-only
//! Conversions between PR and CW, as for direct I/O on GFS2, are in flight when their master dies.
//!
//! One survivor has the in-tree module. n1 leaves the barrier first, and so becomes the new master.
//! With our module under QEMU it has 128 shards, and the old master 16.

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
    name: "middle-conversions",
    about: "unanswered conversions between PR and CW survive their master, with both modules",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, 2)),
};

pub(super) const INTREE: Scenario = Scenario {
    name: "middle-conversions-intree",
    about: "the same with the in-tree module as the new master",
    run: |ctx| Box::pin(run(ctx, 1)),
    ..SCENARIO
};

const RESOURCES: usize = 32;

async fn run(ctx: Ctx, in_tree: u32) -> Result<()> {
    let is_large = in_tree != 1 && ctx.kind() == Kind::Qemu;
    let spec = ClusterSpec {
        large_nodes: if is_large { &[1] } else { &[] },
        ..ClusterSpec::new(ctx.kind(), 3).with_image().tolerant()
    };
    let cluster = ctx.boot(&spec).await?;
    let possible = cluster
        .node(1)
        .read_text("/sys/devices/system/cpu/possible")
        .await?;
    ensure!(
        !is_large || possible.trim() == "0-127",
        "possible CPUs: {possible}"
    );
    let stack = Stack::new(&cluster, |id| {
        if id == in_tree {
            Module::InTree
        } else {
            Module::Ours
        }
    });
    stack.start().await?;
    let modes = |number: usize| [("PR", "CW"), ("CW", "PR")][number / 2 % 2];
    let mut clients = Vec::new();
    for id in [3, 1, 2] {
        let client = Client::start(cluster.node(id))?;
        client.create("images").await?;
        for it in 0..RESOURCES {
            client
                .say(&format!("lock {it:02} image{it:02} {}", modes(it).0))
                .await?;
            client.expect(&format!("ast {it:02} status=0")).await?;
        }
        clients.push(client);
    }
    let (converter, blocker) = (
        |it: usize| &clients[1 + it % 2],
        |it: usize| &clients[2 - it % 2],
    );

    // The master stays a member, and only its lock traffic is lost.
    let mute = "ip rule add ipproto tcp blackhole";
    cluster.node(3).sh(mute).await?.ok()?;
    for it in 0..RESOURCES {
        converter(it)
            .say(&format!("convert {it:02} {} quecvt", modes(it).1))
            .await?;
        converter(it).expect("ok convert").await?;
    }
    cluster.node(3).power_off().await?;
    for it in 0..RESOURCES {
        let granted = format!("ast {it:02} status=0 mode={}", modes(it).1);
        blocker(it).expect_any(&format!("bast {it:02}")).await?;
        ensure!(
            !converter(it).has(&granted),
            "{granted} beside the other mode"
        );
        blocker(it).say(&format!("unlock {it:02}")).await?;
        converter(it).expect_any(&granted).await?;
    }
    Ok(())
}
