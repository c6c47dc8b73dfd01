// SPDX-License-Identifier: GPL-2.0-only
//! Debian's `corosync-*` programs on groupd, in a cluster without fenced.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::provider::Provider;
use crate::provider::wait_for_full_ring;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "corosync-tools",
    about: "corosync's tools work on groupd; a partition sends SNMP traps",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Commands for n1 in order, each with a part of its output.
const COMMANDS: &[(&str, &str)] = &[
    (
        "corosync-quorumtool -s",
        "Total votes: 3 Quorum: 2 Flags: Quorate",
    ),
    ("corosync-quorumtool -l", "1 1 n1 (local) 2 1 n2 3 1 n3"),
    ("! corosync-quorumtool -v 5", "CS_ERR_NOT_SUPPORTED"),
    ("corosync-cmapctl", "nodelist.node.2.name (str) = n3"),
    (
        "corosync-cmapctl -s my.key i16 7; corosync-cmapctl -g my.key",
        "(i16) = 7",
    ),
    (
        "corosync-cmapctl -D my.; ! corosync-cmapctl -g my.key",
        "CS_ERR_NOT_EXIST",
    ),
    ("corosync-cpgtool -n", "watch"),
    ("corosync-cpgtool", " 1 (10.77."),
    (
        "corosync-cfgtool -s",
        "1: localhost nodeid: 2: connected nodeid: 3: connected",
    ),
    ("corosync-cfgtool -n", "nodeid: 3 reachable"),
    ("corosync-cfgtool -a 2", "10.77."),
    ("corosync-cfgtool -R", "Done"),
    (
        "! setpriv --reuid 7 --regid 7 --clear-groups corosync-cmapctl",
        "CS_ERR_ACCESS",
    ),
    ("corosync-cmapctl -s uidgid.gid.7 u8 1", ""),
    (
        "setpriv --reuid 7 --regid 7 --clear-groups corosync-cmapctl",
        "conclave",
    ),
];

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 3).with_image())
        .await?;
    let provider = Provider::unfenced(&cluster, "config_version = 1");
    ctx.timed("ring", provider.start(&cluster)).await?;
    let node = cluster.node(1);
    let member = node.spawn_argv("watch", &["corotest", "watch"])?;
    prints(&member, 0, "cpg change").await?;
    for (command, wanted) in COMMANDS {
        shows(node, command, wanted).await?;
    }
    ctx.timed("push", push(&cluster)).await?;
    ctx.timed("traps", traps(&cluster)).await?;
    step(node, "corosync-cfgtool -H").await?;
    node.wait_for_sh("! pidof groupd && pidof cmand", STEP_LIMIT)
        .await
        .map(drop)
}

/// Checks that a command succeeds and prints `wanted`. Any white space counts as one blank.
pub(super) async fn shows(node: &Node, command: &str, wanted: &str) -> Result<()> {
    let output = node.sh(&format!("{command} 2>&1")).await?.ok()?.text();
    let words: Vec<&str> = output.split_whitespace().collect();
    ensure!(
        words.join(" ").contains(wanted),
        "{command}: no {wanted:?} in\n{output}"
    );
    Ok(())
}

async fn prints(program: &Running, since: usize, text: &str) -> Result<()> {
    let line = program.wait_for_line_after(since, STEP_LIMIT, |line| line.contains(text));
    line.await.map(drop)
}

/// A tracker on one node sees the configuration that another node pushes.
async fn push(cluster: &Cluster) -> Result<()> {
    let track = "sleep 300 | stdbuf -oL corosync-cmapctl -t totem.config_version";
    let tracker = cluster
        .node(1)
        .spawn_argv("tracker", &["sh", "-c", track])?;
    prints(&tracker, 0, "to finish").await?;
    let push = "sed 's/config_version = 1/config_version = 2/' /etc/cluster/cluster.toml >/tmp/new
                cman_tool config push /tmp/new";
    step(cluster.node(2), push).await?;
    prints(&tracker, 0, "totem.config_version (u64) = 2").await
}

/// n3 is partitioned off and rejoins without a reset, which n1 reports by SNMP.
async fn traps(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(1);
    let receive = "MIBS= snmptrapd -f -Lo -n -C --disableAuthorization=yes udp:127.0.0.1:162";
    let receiver = node.spawn_argv("snmptrapd", &["sh", "-c", receive])?;
    prints(&receiver, 0, "NET-SNMP version").await?;
    node.spawn_argv("notifyd", &["corosync-notifyd", "-fosn", "-m", "127.0.0.1"])?;
    prints(&receiver, 0, "\"quorate\"").await?;
    cluster.node(3).isolate();
    prints(&receiver, 0, "\"left\"").await?;
    let alone = "corosync-quorumtool -s | grep -z 'Nodes: *1.*Quorate: *No'";
    cluster.node(3).wait_for_sh(alone, STEP_LIMIT).await?;
    node.wait_for_sh("corosync-cfgtool -s | grep '3:.*disconnected'", STEP_LIMIT)
        .await?;
    let since = receiver.position();
    cluster.node(3).rejoin();
    prints(&receiver, since, "\"joined\"").await?;
    wait_for_full_ring(cluster).await
}
