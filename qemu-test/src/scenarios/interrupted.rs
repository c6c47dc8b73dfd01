// SPDX-License-Identifier: GPL-2.0-only
//! Joins and leaves of a lockspace that are broken off while the cluster cannot agree: by SIGINT,
//! by the time limit of the tool, one behind the other. Quorum comes back, and nothing of them is
//! left: no daemon has ended, nobody is reset, the next join and leave work. Then a join that is
//! killed under the distribution's daemons, which know lockspaces by their names only.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use crate::cluster::Cluster;
use crate::distribution::Distribution;
use crate::node::Output;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::lock_client::Client;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "interrupted",
    about: "joins and leaves broken off without quorum leave nothing behind",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(180),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The exit status of `timeout` when the time is over.
const TIMED_OUT: i32 = 124;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    ctx.timed("view", stack.start()).await?;

    ctx.timed("join", async {
        pause(&cluster, &stack, true).await?;
        let asked = tool(&cluster, "timeout -s INT 2", "join beta").await?;
        ensure!(asked.exit.code == Some(TIMED_OUT), "{asked:?}");
        pause(&cluster, &stack, false).await?;
        works(&cluster, "join").await
    })
    .await?;

    ctx.timed("leave", async {
        pause(&cluster, &stack, true).await?;
        let asked = tool(&cluster, "timeout -s INT 2", "leave beta").await?;
        ensure!(asked.exit.code == Some(TIMED_OUT), "{asked:?}");
        let asked = tool(&cluster, "", "join beta --timeout 2").await?;
        ensure!(asked.exit.code == Some(255), "{asked:?}");
        let said = String::from_utf8_lossy(&asked.stderr).into_owned();
        ensure!(said.contains("timed out after 2 s (wait quorum)"), "{said}");
        pause(&cluster, &stack, false).await?;
        works(&cluster, "join").await?;
        works(&cluster, "leave").await
    })
    .await?;

    let gone = tool(&cluster, "", "ls beta").await?;
    ensure!(gone.exit.code == Some(1), "{gone:?}");
    stack.stop().await?;
    let distribution = Distribution::new(&cluster, |_| Module::Ours);
    ctx.timed("corosync", distribution.start()).await?;
    ctx.timed("killed", killed(&cluster)).await?;
    distribution.stop().await?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "{events:?}");
    Ok(())
}

/// A program that joins is killed while the ring of corosync stands still, for less than its
/// members bear. Another one joins at once.
async fn killed(cluster: &Cluster) -> Result<()> {
    let (node, others) = (cluster.node(1), [2, 3].map(|id| cluster.node(id)));
    let (killed, next) = (Client::start(node)?, Client::start(node)?);
    for other in others {
        other.pause().await?;
    }
    killed.say("create gamma").await?;
    let asks = "dmesg | grep -q 'dlm: gamma: joining the lockspace group'";
    node.wait_for_sh(asks, STEP_LIMIT).await?;
    killed.kill().await?;
    next.say("create gamma").await?;
    for other in others {
        other.resume().await?;
    }
    next.expect("ok create gamma").await?;
    next.release("gamma").await
}

async fn tool(cluster: &Cluster, before: &str, arguments: &str) -> Result<Output> {
    let script = format!("{before} {BIN}/dlm_tool {arguments}");
    let program = program_of(&["sh", "-c", &script]);
    cluster.node(1).run(program, STEP_LIMIT).await
}

async fn works(cluster: &Cluster, verb: &str) -> Result<()> {
    let done = tool(cluster, "", &format!("{verb} beta")).await?;
    done.ok().map(drop)
}

/// Takes the quorum from node 1, or gives it back: nobody goes on without it, so the view stays.
async fn pause(cluster: &Cluster, stack: &Stack, is_paused: bool) -> Result<()> {
    for id in [2, 3] {
        let node = cluster.node(id);
        match is_paused {
            true => node.pause().await?,
            false => node.resume().await?,
        }
    }
    stack.wait_for_quorate(1, !is_paused).await.map(drop)
}
