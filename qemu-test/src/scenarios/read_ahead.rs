// SPDX-License-Identifier: GPL-2.0-only
//! Lock read-ahead on a GFS2 with and without an in-tree node, and with more files than fit into
//! memory.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "gfs2-read-ahead",
    about: "guesses and claims hit, yield and expire; reclaim evicts locks; fsck is clean",
    rungs: &[Kind::Uml, Kind::Kasan],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const LIMIT: Duration = Duration::from_secs(400);

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3)
        .with_image()
        .with_shared_disk(DISK_MIB);
    let cluster = ctx
        .boot(&ClusterSpec {
            append: "slab_merge".to_owned(),
            ..spec.tolerant()
        })
        .await?;
    let stack = Stack::new(&cluster, |id| {
        if id == 3 {
            Module::InTree
        } else {
            Module::Ours
        }
    });
    stack.start().await?;
    let first = cluster.node(1);
    GFS2_TOOLS.make_on(first).await?;
    for node in cluster.nodes() {
        GFS2_TOOLS.mount_on(node).await?;
    }
    ctx.timed("hits", hits(first)).await?;
    for peer in &cluster.nodes()[1..] {
        ctx.timed("conflicts", conflicts(first, peer)).await?;
    }
    let is_settled = || async {
        let [guesses, outcomes @ ..] = counters(first).await?;
        Ok(guesses == outcomes.iter().sum::<u64>())
    };
    stack
        .wait("the expiry of all guesses", LIMIT, is_settled)
        .await?;
    ctx.timed("claims", claims(cluster.nodes())).await?;
    ctx.timed("pressure", pressure(first, cluster.node(2)))
        .await?;
    let complaints = cluster
        .node(3)
        .sh("dmesg | grep -E 'dlm: .*(receive_|find_rsb|_lookup)'")
        .await?
        .text();
    ensure!(complaints.is_empty(), "the in-tree node logs {complaints}");
    // GFS2 takes `ls_sem` in reclaim, and holds it while the lock manager destroys a workqueue,
    // as the in-tree one does too. It has no glock left by then, but lockdep sees a cycle.
    step(first, "echo 0 >/proc/sys/kernel/prove_locking").await?;
    for node in cluster.nodes() {
        step(node, &format!("umount {MOUNT}")).await?;
    }
    step(first, &format!("{} {DISK}", GFS2_TOOLS.check)).await?;
    stack.stop().await
}

/// Beside an in-tree node, only second locks are guessed. That needs a remote directory node for
/// both locks of a file, which four files in nine have: about 270 of 600.
async fn hits(node: &Node) -> Result<()> {
    fsload(node, "create", "own", 600).await?;
    let [guesses, hits, ..] = counters(node).await?;
    ensure!(
        hits > 200 && guesses < hits + 50,
        "{hits} hits of {guesses}"
    );
    Ok(())
}

/// The peer masters the guessed second locks, of which 1,000 files have about 450.
async fn conflicts(node: &Node, peer: &Node) -> Result<()> {
    fsload(peer, "create", peer.name(), 1000).await?;
    let before = counters(node).await?;
    fsload(node, "stat", peer.name(), 1000).await?;
    let after = counters(node).await?;
    ensure!(
        after[2] > before[2] && after[0] - before[0] < 600,
        "{before:?}, then {after:?}"
    );
    Ok(())
}

/// While the in-tree node is away, claims serve the scattered inodes of a mail spool.
/// Half of their 800 names have a remote directory node. The in-tree node returns while both others
/// deliver to the same maildirs.
async fn claims(nodes: &[Node]) -> Result<()> {
    let [first, second, in_tree] = nodes else {
        anyhow::bail!("not three nodes");
    };
    let treeload = async |node, verb: &str, count: u64| {
        let script = format!("/opt/conclave/clients/treeload {verb} {MOUNT}/mail {count} 40000");
        step(node, &script).await
    };
    step(in_tree, &format!("umount {MOUNT}")).await?;
    treeload(second, "deliver", 400).await?;
    step(second, &format!("umount {MOUNT}")).await?;
    GFS2_TOOLS.mount_on(second).await?;
    let before = counters(first).await?;
    treeload(first, "scan", 0).await?;
    let after = counters(first).await?;
    let (guesses, hits) = (after[0] - before[0], after[1] - before[1]);
    ensure!(
        hits > 350 && guesses < hits + 50,
        "{hits} hits of {guesses}"
    );
    tokio::try_join!(
        treeload(first, "deliver", 200),
        treeload(second, "deliver", 200),
        GFS2_TOOLS.mount_on(in_tree)
    )?;
    let found = treeload(in_tree, "scan", 0).await?;
    ensure!(found.starts_with("800 "), "{found}");
    step(first, &format!("rm -r {MOUNT}/mail")).await.map(drop)
}

/// Reclaim unlocks remote and local locks, while new ones are requested and guessed.
async fn pressure(node: &Node, peer: &Node) -> Result<()> {
    const FILES: u64 = 8000;
    fsload(peer, "create", "theirs", FILES).await?;
    for daemon in ["fenced", "dlm_controld"] {
        let is_resident = format!("grep 'VmLck:.*[1-9]' /proc/$(pidof {daemon})/status");
        step(node, &is_resident).await?;
    }
    let load = async {
        tokio::try_join!(
            fsload(node, "stat", "theirs", FILES),
            fsload(node, "create", "many", FILES)
        )?;
        fsload(node, "stat", "many", FILES).await
    };
    while_reclaiming(node, load).await?;
    let cached: u64 = step(node, "grep -c ' n:5/' /sys/kernel/debug/gfs2/*/glocks")
        .await?
        .parse()?;
    ensure!(cached < FILES * 3 / 2, "reclaim left {cached} inodes");
    Ok(())
}

/// Keeps reclaim busy during `load` by reading the disk, which is larger than the node's memory.
///
/// Pinning memory instead can hang GFS2 on Linux 7.3, which leaks the pages that it reads. Once no
/// clean page is left, a transaction waits for kswapd, which cannot evict inodes until it ends.
async fn while_reclaiming(node: &Node, load: impl Future<Output = Result<()>>) -> Result<()> {
    let read = format!("until test -e /tmp/done; do cat {DISK} >/dev/null || exit; done");
    let load_then_stop = async {
        load.await?;
        step(node, "touch /tmp/done").await
    };
    tokio::try_join!(step(node, &read), load_then_stop).map(drop)
}

/// The guesses, hits, conflicts and expired guesses of a node.
pub(super) async fn counters(node: &Node) -> Result<[u64; 4]> {
    let status = json(node, "dlm_tool status --json").await?;
    let all = status["read_ahead"]
        .get(GFS2_TOOLS.lockspace)
        .context("no guesses")?;
    Ok(["guesses", "hits", "conflicts", "expired"].map(|name| all[name].as_u64().unwrap_or(0)))
}

async fn fsload(node: &Node, verb: &str, tree: &str, count: u64) -> Result<()> {
    let done = step(
        node,
        &format!("/opt/conclave/clients/fsload {verb} {MOUNT}/{tree} {count} 400"),
    )
    .await?;
    ensure!(
        done.starts_with(&format!("{count} ")),
        "{verb} {tree}: {done}"
    );
    Ok(())
}

pub(super) async fn step(node: &Node, script: &str) -> Result<String> {
    Ok(node
        .run(program_of(&["sh", "-c", script]), LIMIT)
        .await?
        .ok()?
        .text())
}
