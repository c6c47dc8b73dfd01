// SPDX-License-Identifier: GPL-2.0-only
//! corosync as the specification of groupd: `tests/clients/corotest.c` runs the same scripts on
//! both, and must print the same. `docs/internals/test-rig.md` lists what is not compared.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::provider::Provider;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "corosync-oracle",
    about: "the stock client libraries get the same results from groupd as from corosync",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// For one script. The bursts move 250 MiB through the cluster.
const SCRIPT_LIMIT: Duration = Duration::from_secs(400);

async fn run(ctx: Ctx) -> Result<()> {
    let theirs = transcript(&ctx, "corosync", |cluster| {
        Provider::corosync(cluster, false)
    })
    .await?;
    let ours = transcript(&ctx, "groupd", |cluster| Provider::unfenced(cluster, "")).await?;
    if ours == theirs {
        return Ok(());
    }
    let pairs = theirs.lines().zip(ours.lines());
    let equal = pairs.take_while(|(theirs, ours)| theirs == ours).count();
    let [theirs, ours] = [&theirs, &ours].map(|text| text.lines().nth(equal).unwrap_or("the end"));
    bail!(
        "line {} of transcript.txt is {ours:?} with groupd, {theirs:?} with corosync",
        equal + 1
    )
}

/// Runs all scripts on a new cluster, and saves their output beside its logs.
async fn transcript(ctx: &Ctx, name: &str, provider: fn(&Cluster) -> Provider) -> Result<String> {
    let spec = ClusterSpec {
        // /dev/shm gets half, and each cpg connection needs 3 MiB there.
        memory_mib: 1536,
        cpus: 1,
        ..ClusterSpec::new(ctx.kind(), 3).with_image()
    };
    let cluster = ctx.boot(&spec).await?;
    let scripts = async {
        let provider = provider(&cluster);
        provider.start(&cluster).await?;
        let script = format!("cpg {} 6", ctx.seed());
        let mut outputs = together(&cluster, &[1, 1, 2, 2, 3, 3], &script).await?;
        outputs.extend(together(&cluster, &[1, 1, 2, 3], "burst 4").await?);
        if matches!(provider, Provider::Unfenced(_)) {
            check_memory(cluster.node(1)).await?;
        }
        for node in cluster.nodes() {
            let seed = ctx.seed().wrapping_mul(3).wrapping_add(node.id().into());
            outputs.push(client(node.clone(), format!("cmap {seed}")).await?);
        }
        outputs.push(client(cluster.node(2).clone(), "status".to_owned()).await?);
        outputs.push(client(cluster.node(1).clone(), "limits".to_owned()).await?);
        outputs.extend(partitions(&cluster).await?);
        outputs.push(client(cluster.node(1).clone(), "orphan".to_owned()).await?);
        Ok(outputs.join("\n"))
    };
    let text = ctx.timed(name, scripts).await?;
    std::fs::write(cluster.dir().join("transcript.txt"), &text)?;
    cluster.shutdown().await?;
    Ok(text)
}

async fn client(node: Node, arguments: String) -> Result<String> {
    // Through a file, because each line would be a message on the control channel.
    let script = format!("corotest {arguments} >/tmp/out.$$ && cat /tmp/out.$$");
    let output = node
        .run(program_of(&["sh", "-c", &script]), SCRIPT_LIMIT)
        .await?;
    Ok(output.ok()?.text())
}

/// After the bursts: groupd has held one copy of the largest for its two members, and returned it.
async fn check_memory(node: &Node) -> Result<()> {
    let output = node.sh("cat /proc/$(pidof groupd)/status").await?;
    let status = output.ok()?.text();
    let mib = |field: &str| -> Option<u64> {
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(line.split_whitespace().next()?.parse::<u64>().ok()? / 1024)
    };
    let (peak, now) = mib("VmHWM:")
        .zip(mib("VmRSS:"))
        .context("no memory sizes")?;
    ensure!(
        (100..150).contains(&(peak - now)) && now < 64,
        "groupd needed {peak} MiB for a burst of 128 MiB, and still has {now} MiB"
    );
    Ok(())
}

/// Runs a script with one process for each entry of `nodes`.
async fn together(cluster: &Cluster, nodes: &[u32], script: &str) -> Result<Vec<String>> {
    let mut clients: JoinSet<_> = nodes
        .iter()
        .map(|id| client(cluster.node(*id).clone(), script.to_owned()))
        .collect();
    let mut outputs = Vec::new();
    while let Some(output) = clients.join_next().await {
        outputs.push(output??);
    }
    outputs.sort();
    Ok(outputs)
}

/// Splits the cluster into single nodes, and merges two of them. With three, corosync's
/// intermediate rings would depend on which link comes up first.
async fn partitions(cluster: &Cluster) -> Result<Vec<String>> {
    let mut watchers = Vec::new();
    for node in cluster.nodes() {
        let watcher = node.spawn_argv("watch", &["corotest", "watch"])?;
        sees_ring(&watcher, 0, "1 2 3").await?;
        watchers.push(watcher);
    }
    for watcher in &watchers {
        watcher
            .wait_for_line(STEP_LIMIT, |line| line.contains("joined 3/"))
            .await?;
    }
    change(&watchers, &["1 2", "1 2", "3"], || {
        cluster.node(3).isolate()
    })
    .await?;
    change(&watchers, &["1", "2"], || cluster.switch().cut(1, 2)).await?;
    change(&watchers, &["1 2", "1 2"], || cluster.switch().heal(1, 2)).await?;
    let mut lines: Vec<String> = watchers.iter().flat_map(Running::lines).collect();
    // Events on different connections have no order.
    lines.sort_by_key(|line| line.starts_with("quorum"));
    Ok(lines)
}

async fn change(watchers: &[Running], rings: &[&str], cause: impl FnOnce()) -> Result<()> {
    let positions: Vec<usize> = watchers.iter().map(Running::position).collect();
    cause();
    for ((watcher, since), members) in watchers.iter().zip(positions).zip(rings) {
        sees_ring(watcher, since, members).await?;
    }
    Ok(())
}

async fn sees_ring(watcher: &Running, since: usize, members: &str) -> Result<()> {
    let quorum = format!("quorum {}", u8::from(members.contains(' ')));
    let members = format!("members {members}");
    for event in ["cpg ring", &quorum] {
        let is_it = |line: &str| line.starts_with(event) && line.ends_with(&members);
        watcher
            .wait_for_line_after(since, STEP_LIMIT, is_it)
            .await?;
    }
    Ok(())
}
