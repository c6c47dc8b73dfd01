// SPDX-License-Identifier: GPL-2.0-only
//! Allocations fail in the lock manager's threads and in the programs that call it: an operation
//! without memory is refused or tried again, and nothing is lost.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::load;
use crate::bench::load::Bench;
use crate::bench::load::Create;
use crate::bench::load::DropAll;
use crate::bench::load::Mode;
use crate::bench::load::Take;
use crate::bench::load::with_module;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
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
    name: "short-memory",
    about: "allocations fail everywhere in our dlm.ko, also while a node dies: nothing is lost",
    rungs: &[Kind::Uml, Kind::Kasan],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Every tenth allocation of marked tasks fails, those that could wait too.
const FAIL: &str = "cd /sys/kernel/debug/failslab && echo Y >task-filter \
    && echo N >ignore-gfp-wait && echo 0 >verbose && echo -1 >times && echo 10 >probability";

/// The lock manager's own threads are marked.
const MARK: &str = "for p in /proc/[0-9]*; do case $(cat $p/comm 2>/dev/null) in (dlm*) \
    test $(readlink $p/exe) || { echo 1 >$p/make-it-fail; cat $p/comm; } ;; esac; done";

/// How many of a hundred fail.
const HOW_MANY: &str = "/sys/kernel/debug/failslab/probability";

/// Lockspaces that come and go meanwhile.
const SPACES: u32 = 8;

/// As `udevadm trigger` does.
const TELL_AGAIN: &str = "for device in /sys/class/misc/dlm_*; do echo add >$device/uevent; done";

/// More often than one of them is refused for want of memory.
const TRIES: u32 = 300;

/// The next thousand allocations that cannot wait fail, in kernel threads and in new programs.
const STARVE: &str = "for p in /proc/[0-9]*; do test $(readlink $p/exe) || \
    echo 1 >$p/make-it-fail; done 2>/dev/null; \
    for t in /proc/1/task/*; do echo 1 >$t/make-it-fail; done; \
    cd /sys/kernel/debug/failslab && echo Y >task-filter && echo Y >ignore-gfp-wait \
    && echo 0 >verbose && echo 1000 >times && echo 100 >probability";

/// Succeeds when all failures of [`starve`] have happened.
pub(super) const IS_FED: &str = "grep -qx 0 /sys/kernel/debug/failslab/times";

/// Makes far more allocations fail in a row than a program's request would wait for.
pub(super) async fn starve(node: &Node) -> Result<()> {
    node.sh(STARVE).await?.ok().map(drop)
}

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let module = ctx.host().assets.uml_bench_module(spec.kind)?;
    let cluster = ctx.boot(&with_module(spec, module)).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    stack.start().await?;
    for node in cluster.nodes() {
        Client::start(node)?.create("load").await?;
        node.sh(FAIL).await?.ok()?;
        let marked = node.sh(MARK).await?.ok()?.text();
        ensure!(marked.contains("dlm_recoverd"), "marked only {marked:?}");
    }
    ctx.timed("load", loads_end(&cluster, &[1, 2, 3])).await?;
    ctx.timed("spaces", come_and_go(cluster.node(2))).await?;
    ctx.timed("death", dies(&cluster, &stack)).await?;
    for node in &cluster.nodes()[..2] {
        node.sh(&format!("echo 0 >{HOW_MANY}")).await?.ok()?;
    }
    loads_end(&cluster, &[1, 2]).await?;
    ctx.timed("kernel", kernel_user(cluster.node(1))).await
}

/// No call of a kernel user fails, however many allocations do.
async fn kernel_user(node: &Node) -> Result<()> {
    let bench = Bench::load(node).await?;
    let name = || "kernel".to_owned();
    let create = Create {
        lockspace: name(),
        softirq: false,
        lvb_len: 32,
    };
    bench.run(&create, STEP_LIMIT).await?;
    starve(node).await?;
    let take = Take {
        lockspace: name(),
        tag: name(),
        count: 2000,
        first: 0,
        mode: Mode::Ex,
        depth: 64,
    };
    let taken = bench.run(&take, STEP_LIMIT).await?;
    ensure!(taken.count == take.count, "{taken:?}");
    node.sh(IS_FED).await?.ok()?;
    starve(node).await?;
    let all = DropAll {
        lockspace: name(),
        tag: name(),
        depth: 64,
    };
    let dropped = bench.run(&all, STEP_LIMIT).await?;
    ensure!(dropped.count == take.count, "{dropped:?}");
    Ok(())
}

/// A load whose system calls fail for want of memory, too.
fn load(node: &Node) -> Result<Running> {
    let seed = node.id().to_string();
    let mut command = load::command("load", &seed).to_vec();
    command.push("may-fail");
    node.spawn("dlmload", program_of(&command))
}

/// A program creates and releases lockspaces; each step is refused or done, and done in the end.
async fn come_and_go(node: &Node) -> Result<()> {
    // This takes hundreds of allocations: if every tenth failed, it would never finish.
    node.sh(&format!("echo 1 >{HOW_MANY}")).await?.ok()?;
    let client = Client::start(node)?;
    client.say("may-fail").await?;
    client.expect("ok may-fail").await?;
    for number in 0..SPACES {
        for command in [
            format!("create s{number}"),
            format!("release s{number} force"),
        ] {
            let mut tries = 0;
            loop {
                client.say(&command).await?;
                let answer = client.expect(&command[..command.len().min(9)]).await?;
                if answer.contains("ok ") {
                    break;
                }
                if answer.contains("errno=2 ") {
                    // There was no memory for the word that there is a device.
                    node.sh(TELL_AGAIN).await?.ok()?;
                }
                tries += 1;
                ensure!(tries < TRIES, "{command:?} is refused for ever: {answer}");
            }
        }
    }
    node.sh(&format!("echo 10 >{HOW_MANY}")).await?.ok()?;
    Ok(())
}

async fn end(load: &Running) -> Result<()> {
    let end = load.wait(load::LOAD_LIMIT).await?;
    ensure!(end.code == Some(0), "{end:?}: {:?}", load.lines());
    Ok(())
}

async fn loads_end(cluster: &Cluster, nodes: &[u32]) -> Result<()> {
    let loads: Result<Vec<Running>> = nodes.iter().map(|id| load(cluster.node(*id))).collect();
    for load in &loads? {
        end(load).await?;
    }
    Ok(())
}

/// A node dies under load: the recovery has too little memory, and completes.
async fn dies(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    let loads = [1, 2, 3].map(|id| load(cluster.node(id)));
    let [first, second, _dies] = loads;
    cluster.node(3).power_off().await?;
    let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
    fenced
        .wait_for_line_after(since, STEP_LIMIT, cleared)
        .await?;
    for load in [first?, second?] {
        end(&load).await.context("after the death of a node")?;
    }
    Ok(())
}
