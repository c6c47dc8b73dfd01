// SPDX-License-Identifier: GPL-2.0-only
//! Pacemaker and fenced on two nodes, of which n1 wins every fence race. It keeps its own service
//! running, and takes over that of n2 only after the reset. A node that boots into a partition does
//! nothing, unless the operator unblocks it.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::walkthrough;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::spec;
use crate::pacemaker::wait_for_status;
use crate::pacemaker::wait_until_idle;
use crate::provider::Provider;
use crate::provider::corosync_conf;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pacemaker-two-node",
    about: "Pacemaker on two nodes with fenced: partitions, and a cold start during one",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const TWO_NODE: &str = "[quorum]\ntwo_node = true\n";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx.boot(&spec(ctx.kind(), 2)).await?;
    let provider = Provider::fenced(Stack::new(&cluster, |_| Module::Ours).with_sections(TWO_NODE));
    let mut pacemaker = Pacemaker::new(&ctx.host().assets, &cluster, Fencing::Conclave, false)?;
    let (winner, loser) = (cluster.node(1), cluster.node(2));
    provider.start(&cluster).await?;
    ctx.timed("start", pacemaker.start()).await?;
    pacemaker.move_to(winner).await?;
    let server = async || anyhow::Ok(winner.sh("pgrep -o busybox").await?.ok()?.text());
    let before = server().await?;

    loser.isolate();
    pacemaker.expect_reset(loser);
    ctx.timed("partition", wait_for_status(winner, "OFFLINE: [ n2 ]"))
        .await?;
    pacemaker.check().await?;

    loser.wait_until_up().await?;
    provider.start_on(loser).await?;
    pacemaker.start_on(loser).await?;
    ctx.timed("cold", wait_for_status(loser, "partition WITHOUT quorum"))
        .await?;
    wait_until_idle(loser).await?;
    pacemaker.check().await?;

    loser.rejoin();
    ctx.timed("merge", pacemaker.settle()).await?;
    ensure!(server().await? == before, "the web server was restarted");

    pacemaker.move_to(loser).await?;
    loser.isolate();
    pacemaker.expect_reset(loser);
    ctx.timed("takeover", pacemaker.fails_over()).await?;

    winner.power_off().await?;
    loser.wait_until_up().await?;
    provider.start_on(loser).await?;
    pacemaker.start_on(loser).await?;
    ctx.timed("unblock", unblock(&cluster, loser)).await?;
    pacemaker.fails_over().await.map(drop)
}

/// The operator starts one node while the other stays off.
async fn unblock(cluster: &Cluster, node: &Node) -> Result<()> {
    // pcs takes the names of the missing nodes from this file.
    let config = corosync_conf(cluster, false);
    node.write_file("/etc/corosync/corosync.conf", config.as_bytes(), 0o644)
        .await?;
    wait_for_status(node, "partition WITHOUT quorum").await?;
    wait_until_idle(node).await?;
    walkthrough::sh(node, "pcs quorum unblock --yes").await?;
    wait_for_status(node, "partition with quorum").await
}
