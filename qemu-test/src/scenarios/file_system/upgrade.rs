// SPDX-License-Identifier: GPL-2.0-only
//! A rolling upgrade from the last release, and the rollback of one node.
//!
//! The release's daemons, tools and module are built from git history. Each node is replaced while
//! the other two write to a GFS2 and run a lock load. In the mixed cluster, one node of each
//! version loses power and is fenced.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::KEPT;
use super::LOAD;
use super::Mounted;
use super::end_all;
use super::goes_on;
use crate::any_stack::AnyStack;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::load::no_update_is_lost;
use crate::scenarios::lock_client::Client;
use crate::scenarios::next_protocol::lock_all;
use crate::scenarios::plock_client::PlockClient;
use crate::scenarios::release::CURRENT;
use crate::scenarios::release::RELEASED;
use crate::scenarios::release::Version;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(in crate::scenarios) const UPGRADE: Scenario = Scenario {
    name: "upgrade",
    about: "the last release is upgraded node by node under GFS2 and lock load; one node rolls back",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(800),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const ALL: [u32; 3] = [1, 2, 3];

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx.boot(&RELEASED.spec(&ctx)?).await?;
    let mounted = Mounted {
        ctx: ctx.clone(),
        control: AnyStack::Ours(Stack::new(&cluster, |_| Module::Ours)),
        cluster,
        file_system: &GFS2_TOOLS,
    };
    let AnyStack::Ours(stack) = &mounted.control else {
        unreachable!("constructed above")
    };
    let all = Upgrade {
        mounted: &mounted,
        stack,
    };
    for id in ALL {
        RELEASED.start(stack, id).await?;
    }
    GFS2_TOOLS.make_on(stack.node(1)).await?;
    for id in ALL {
        all.mount(id).await?;
    }
    let sums = mounted.write_and_compare("released").await?;

    ctx.timed("n3", all.replace(3, CURRENT)).await?;
    // n1 runs the release and fences; its state file then has a history for the upgrade to read.
    all.fail(3, CURRENT).await?;
    ctx.timed("n1", all.replace(1, CURRENT)).await?;
    all.fail(2, RELEASED).await?;
    all.expect_token().await?;
    ctx.timed("n2", all.replace(2, CURRENT)).await?;
    // The release now starts from state files that the current version wrote.
    ctx.timed("rollback", all.replace(1, RELEASED)).await?;

    let history = stack.tool(1, "fence_tool history").await?.ok()?.text();
    let is_whole = history.contains("n2") && history.contains("n3");
    ensure!(is_whole, "the fencing history is incomplete: {history}");
    ensure!(mounted.resets() == 2, "a node was fenced without a failure");
    mounted.compare(&sums).await?;
    mounted.write_and_compare("mixed").await?;
    mounted.unmount_all().await?;
    mounted.check().await?;
    stack.stop().await
}

/// A cluster with a mounted GFS2 whose nodes run either version.
struct Upgrade<'a> {
    mounted: &'a Mounted,
    stack: &'a Stack,
}

impl Upgrade<'_> {
    async fn mount(&self, id: u32) -> Result<()> {
        self.stack.wait_for_view(id, &ALL, STEP_LIMIT).await?;
        self.stack.wait_for_no_victims(id).await?;
        self.mounted.mount(id).await
    }

    async fn expect_token(&self) -> Result<()> {
        let script = "dlm_tool join apps; dlm_tool lock apps a env 2>&1; dlm_tool leave apps";
        let output = self.stack.node(3).sh(script).await?.ok()?.text();
        ensure!(output.contains("CONCLAVE_TOKEN="), "no token: {output}");
        Ok(())
    }

    /// A node loses power under load, is fenced, and returns with the version that it had.
    async fn fail(&self, id: u32, version: Version) -> Result<()> {
        let load = self.mounted.fail_under_load(id, false).await?;
        self.stack.node(id).wait_until_up().await?;
        version.start(self.stack, id).await?;
        self.mount(id).await?;
        end_all(load).await
    }

    /// Replaces everything on a node that masters resources of the others. Their locks survive.
    async fn replace(&self, id: u32, version: Version) -> Result<()> {
        let others = [id % 3 + 1, (id + 1) % 3 + 1];
        let space = format!("load-{id}-{}", version.0);
        let mut clients = Vec::new();
        for (node, mode) in [(id, "NL"), (others[0], "NL"), (others[1], "EX")] {
            let client = Client::start(self.stack.node(node))?;
            client.create(&space).await?;
            lock_all(&client, id, mode, "status=0").await?;
            clients.push(client);
        }
        let keeper = PlockClient::start(self.stack.node(others[0]), KEPT).await?;
        keeper.expect("lock wr 0 0", "locked 0").await?;
        let replacement = async {
            clients[0].release(&space).await?;
            step(self.stack.node(id), &format!("umount {MOUNT}")).await?;
            self.stack.stop_on(id).await?;
            version.start(self.stack, id).await?;
            self.mount(id).await?;
            let client = Client::start(self.stack.node(id))?;
            client.create(&space).await?;
            lock_all(&client, id, "EX noqueue", "status=EAGAIN").await?;
            client.release(&space).await
        };
        self.under_load(others, &space, replacement).await?;
        self.mounted.is_kept_against(keeper, id).await?;
        for client in &clients[1..] {
            client.release(&space).await?;
        }
        for node in ALL {
            let status = self.stack.status(node).await?;
            ensure!(
                status["counters"]["dropped_malformed"] == 0,
                "n{node}: {status}"
            );
        }
        Ok(())
    }

    /// Runs `work` while two nodes write to the file system and add to counters in a lockspace.
    async fn under_load(
        &self,
        nodes: [u32; 2],
        space: &str,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut writers = Vec::new();
        for id in nodes {
            let writer = self
                .stack
                .node(id)
                .spawn_argv("load", &["sh", "-c", LOAD])?;
            goes_on(&writer).await?;
            writers.push(writer);
        }
        let is_done = AtomicBool::new(false);
        let locks = async {
            while !is_done.load(Ordering::Relaxed) {
                no_update_is_lost(&self.mounted.cluster, space, &nodes).await?;
            }
            Ok(())
        };
        let work = async {
            work.await?;
            is_done.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        tokio::try_join!(locks, work)?;
        for writer in &writers {
            goes_on(writer).await?;
        }
        end_all(writers).await
    }
}
