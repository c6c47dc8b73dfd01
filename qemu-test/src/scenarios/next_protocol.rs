// SPDX-License-Identifier: GPL-2.0-only
//! A rolling upgrade to a future release, whose protocols take effect once all members have them.
//!
//! The next release is a build whose daemons know a later protocol and put a field more into their
//! heartbeats and into the messages of the fence domain. The earlier module is ours without its
//! extensions of the lock protocol. At the end a kernel update leaves one node without our module.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::load::no_update_is_lost;
use super::lock_client::Client;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "next-protocol",
    about: "daemons and module are replaced node by node in use; new protocols wait for all",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const LOCKSPACE: &str = "vault";

const ALL: [u32; 3] = [1, 2, 3];

/// Resources that get a new master at each step: enough that each survivor masters some.
const NAMES: u32 = 12;

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 3).with_image())
        .await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    let earlier = format!("{} extensions=0", Module::Ours.load(ctx.kind()));
    for id in ALL {
        stack.prepare_with(id, &earlier).await?;
        stack.start_daemons(id).await?;
    }
    let mut clients = Vec::new();
    for id in ALL {
        clients.push(join(&stack, id).await?);
    }
    let before = protocols(&stack, 1).await?;
    // The survivors are both earlier, then one of each, then both later.
    for id in [3, 2, 1] {
        for other in ALL {
            let now = protocols(&stack, other).await?;
            ensure!(
                now == before,
                "n{other} uses {now:?} before n{id} is upgraded"
            );
        }
        let load = async {
            match id {
                1 => Ok(()),
                _ => no_update_is_lost(&cluster, LOCKSPACE, &[1, 5 - id]).await,
            }
        };
        let both = async { tokio::try_join!(upgrade(&stack, &mut clients, id), load) };
        ctx.timed(&format!("n{id}"), both).await?;
    }
    let after = before.map(|old| old + 1);
    for id in ALL {
        let look = || async { Ok(protocols(&stack, id).await? == after) };
        stack.wait("the later protocols", STEP_LIMIT, look).await?;
    }
    clients[2].release(LOCKSPACE).await?;
    ctx.timed("kernel", lose_module(&stack, 3)).await?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "{events:?}");
    Ok(())
}

async fn join(stack: &Stack, id: u32) -> Result<Client> {
    stack.wait_for_view(id, &ALL, STEP_LIMIT).await?;
    let client = Client::start(stack.node(id))?;
    client.create(LOCKSPACE).await?;
    Ok(client)
}

/// The protocols that the three daemons use on a node. Its cmand has understood every packet, and
/// its fenced every message, or it would have ended.
async fn protocols(stack: &Stack, id: u32) -> Result<[u64; 3]> {
    let cmand = stack.status(id).await?;
    ensure!(
        cmand["counters"]["dropped_malformed"] == 0,
        "n{id}: {cmand}"
    );
    let fenced = json(stack.node(id), "fence_tool ls --json").await?;
    let dlm_controld = json(stack.node(id), "dlm_tool status --json").await?;
    Ok([cmand, fenced, dlm_controld].map(|status| status["protocol"].as_u64().unwrap_or(0)))
}

/// Replaces everything on a node that masters resources of the others. Their locks stay.
async fn upgrade(stack: &Stack, clients: &mut [Client], id: u32) -> Result<()> {
    let at = id as usize - 1;
    let [one, other] = [(at + 1) % 3, (at + 2) % 3];
    for (client, mode) in [(at, "NL"), (one, "NL"), (other, "EX")] {
        lock_all(&clients[client], id, mode, "status=0").await?;
    }
    clients[at].release(LOCKSPACE).await?;
    stack.stop_on(id).await?;
    stack.use_featured(id).await?;
    stack.start_on(id).await?;
    clients[at] = join(stack, id).await?;
    let knows = || async {
        let domain = json(stack.node(id), "fence_tool ls --json").await?;
        Ok(domain["wait"] == "none" && domain["members"] == serde_json::json!(ALL))
    };
    let what = format!("n{id} knows the fence domain's state");
    stack.wait(&what, STEP_LIMIT, knows).await?;
    lock_all(&clients[at], id, "EX noqueue", "status=EAGAIN").await
}

/// Requests the resources of one step, and expects this result for each.
pub(super) async fn lock_all(client: &Client, step: u32, how: &str, result: &str) -> Result<()> {
    for number in 0..NAMES {
        let name = format!("r{step}.{number}");
        client.say(&format!("lock {name} {name} {how}")).await?;
        client.expect(&format!("ast {name} {result}")).await?;
    }
    Ok(())
}

/// A node comes back with the kernel's own lock manager: every status says so.
async fn lose_module(stack: &Stack, id: u32) -> Result<()> {
    stack.stop_on(id).await?;
    let in_tree = Module::InTree.load(stack.node(id).kind());
    stack.prepare_with(id, &in_tree).await?;
    stack.start_daemons(id).await?;
    let said = format!("n{id} runs the in-tree dlm.ko");
    for node in ALL {
        for command in ["cman_tool status", "dlm_tool status", "fence_tool ls"] {
            let look = || async { Ok(stack.tool(node, command).await?.text().contains(&said)) };
            stack
                .wait(&format!("n{node}: {command}"), STEP_LIMIT, look)
                .await?;
        }
    }
    Ok(())
}
