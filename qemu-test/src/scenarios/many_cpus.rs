// SPDX-License-Identifier: GPL-2.0-only
//! GFS2 and programs on nodes with eight processors, under lockdep.

use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use anyhow::ensure;

use super::load::no_update_is_lost;
use super::lock_client::Client;
use super::read_ahead::counters;
use super::read_ahead::step;
use crate::bench::recovery::logged;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::FileSystem;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "gfs2-many-cpus",
    about: "eight processors create and delete files; the recovery thread does not spin",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const CPUS: u32 = 8;

/// The files of each processor.
const FILES: u32 = 100;

/// Idle resources expire in steps of 100 ms; the rest allows for passes that continue a batch.
const PASSES_PER_SECOND_MAX: f64 = 25.0;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 2)
        .with_image()
        .with_shared_disk(DISK_MIB);
    let spec = ClusterSpec {
        cpus: CPUS,
        memory_mib: 512,
        append: "slab_merge".to_owned(),
        ..spec.tolerant()
    };
    let cluster = ctx.boot(&spec).await?;
    let (one, two) = (cluster.node(1), cluster.node(2));
    let online = step(one, "nproc").await?;
    ensure!(online == CPUS.to_string(), "{online} processors are online");
    let stack = Stack::new(&cluster, |_| Module::Ours);
    stack.start().await?;
    // The first processor takes the disk's interrupts. If the host has fewer cores than the nodes,
    // a bulk writer elsewhere keeps it spinning on the queue's lock until RCU reports a stall.
    let FileSystem { load, make, .. } = GFS2_TOOLS;
    step(one, &format!("{load} && taskset -c 0 {make} {DISK}")).await?;
    for node in [one, two] {
        GFS2_TOOLS.mount_on(node).await?;
    }

    let begin = Instant::now();
    // One after the other: nodes that allocate from one resource group spoil each other's guesses.
    for node in [one, two] {
        ctx.timed("create", on_each_cpu(node, "create", node.id()))
            .await?;
    }
    // Of each file's two locks, one has a remote directory node on average.
    let outcomes @ [_, hits, ..] = counters(one).await?;
    ensure!(
        hits > u64::from(CPUS * FILES / 2),
        "most files were not guessed: {outcomes:?}"
    );
    // Each node lists and deletes the trees of the other.
    for verb in ["stat", "unlink"] {
        let both = async { tokio::try_join!(on_each_cpu(one, verb, 2), on_each_cpu(two, verb, 1)) };
        ctx.timed(verb, both).await?;
    }
    step(two, &format!("umount {MOUNT}")).await?;
    let (passes, seconds) = (logged(one, "passes").await?, begin.elapsed().as_secs_f64());
    ensure!(
        passes < PASSES_PER_SECOND_MAX * seconds,
        "the recovery thread made {passes} passes in {seconds:.0} s"
    );
    step(one, &format!("umount {MOUNT}")).await?;
    step(one, &format!("{} {DISK}", GFS2_TOOLS.check)).await?;

    let clients = [Client::start(one)?, Client::start(two)?];
    for client in &clients {
        client.create("load").await?;
    }
    ctx.timed("programs", no_update_is_lost(&cluster, "load", &[1, 2]))
        .await
}

/// Runs `fsload` on every processor at once, each on its own tree of the node `owner`.
async fn on_each_cpu(node: &Node, verb: &str, owner: u32) -> Result<()> {
    let script = format!(
        "for cpu in $(seq 0 {}); do taskset -c $cpu /opt/conclave/clients/fsload \
         {verb} {MOUNT}/{owner}.$cpu {FILES} 400 & done | grep -c '^{FILES} '",
        CPUS - 1
    );
    let done = step(node, &script).await?;
    ensure!(
        done == CPUS.to_string(),
        "{verb}: only {done} have finished"
    );
    Ok(())
}
