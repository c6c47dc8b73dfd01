// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool blockers` explains waits of libdlm programs and on GFS2, also while nodes fail.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;

use super::lock_client::Client;
use super::plock_client::PlockClient;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const OURS: Scenario = Scenario {
    name: "blockers",
    about: "dlm_tool blockers follows waits to a holder, a cycle or failed fencing",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, Module::Ours)),
};

pub(super) const INTREE: Scenario = Scenario {
    name: "blockers-intree",
    about: "dlm_tool blockers on the in-tree module",
    run: |ctx| Box::pin(run(ctx, Module::InTree)),
    ..OURS
};

/// Long enough for several reports before a stopped node or daemon is evicted.
const TIMEOUTS: &str = "detection_ms = 15000\nanswer_ms = 120000";

async fn run(ctx: Ctx, module: Module) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec.with_shared_disk(DISK_MIB)).await?;
    let stack = Stack::new(&cluster, |_| module).with_cluster(TIMEOUTS);
    ctx.timed("view", stack.start()).await?;
    shows(&stack, 1, &["no waiting requests found"]).await?;
    let unknown = stack.tool(1, "dlm_tool blockers web").await?;
    ensure!(!unknown.is_ok(), "{}", unknown.text());
    let _programs = ctx.timed("programs", programs(&stack)).await?;
    ctx.timed("files", files(&stack)).await?;
    ctx.timed("failures", failures(&stack)).await
}

/// Waits until one report on a node contains all these texts.
async fn shows(stack: &Stack, id: u32, texts: &[&str]) -> Result<()> {
    let look = || async {
        let report = stack.tool(id, "dlm_tool blockers").await?.ok()?.text();
        for text in texts {
            ensure!(report.contains(text), "no {text:?} on n{id} in:\n{report}");
        }
        Ok(true)
    };
    stack.wait("the report", STEP_LIMIT, look).await
}

/// Each node's program holds one lock and waits for that of the node before it.
async fn programs(stack: &Stack) -> Result<Vec<Client>> {
    let (mut clients, mut who) = (Vec::new(), Vec::new());
    for id in 1..=3 {
        let client = Client::start(stack.node(id))?;
        let ready = client.expect_any("ready pid=").await?;
        let (_, pid) = ready.split_once('=').context("no pid")?;
        who.push(format!("n{id} pid {pid} (dlmtest)"));
        client.create("web").await?;
        client.say(&format!("lock own r{id} EX")).await?;
        client.expect("ast own status=0").await?;
        clients.push(client);
    }
    clients[1].say("lock next r1 PR").await?;
    clients[2].say("lock next r2 EX").await?;
    let root = format!("{} blocks:\n  {} waits ", who[0], who[1]);
    let middle = format!(
        "for PR on \"r1\" in web; held EX by {}\n    {} waits ",
        who[0], who[2]
    );
    for id in 1..=3 {
        shows(stack, id, &[&root, &middle]).await?;
    }
    clients[0].say("lock next r3 EX").await?;
    shows(
        stack,
        2,
        &[&format!("possible deadlock: {}", who.join(", "))],
    )
    .await?;

    let daemon = stack.daemons(3)?.dlm_controld;
    daemon.kill(Signal::SIGSTOP as i32).await?;
    let rest = "no blocker reported by master n3:";
    shows(
        stack,
        1,
        &[
            "warning: n3: did not answer",
            rest,
            "\"r2\" in web; held EX by n2",
        ],
    )
    .await?;
    daemon.kill(Signal::SIGCONT as i32).await?;
    Ok(clients)
}

/// A POSIX lock waits for a process that waits for a flock.
async fn files(stack: &Stack) -> Result<()> {
    GFS2_TOOLS.make_on(stack.node(1)).await?;
    let mut clients = Vec::new();
    for id in 1..=3 {
        GFS2_TOOLS.mount_on(stack.node(id)).await?;
        clients.push(PlockClient::start(stack.node(id), &format!("{MOUNT}/<b>\n\x1b")).await?);
    }
    let inode = stack
        .tool(1, &format!("stat -c %i {MOUNT}/*"))
        .await?
        .ok()?
        .text();
    clients[0].expect("flock ex", "flocked").await?;
    clients[1].expect("lock wr 0 10", "locked 0").await?;
    clients[1].tell("flock-wait ex").await?;
    clients[2].tell("wait rd 5 0").await?;
    let holder = clients[0].begins("ready").await?.replace("ready", "n1 pid");
    let file = format!(r"inode {inode} ({MOUNT}/<b>\n\u{{1b}}) in shared");
    let flock = format!("GFS2 flock of {file}; held EX by {holder} (plocktest)\n    n3 pid ");
    let posix = format!("for RD on bytes 5-EOF of {file}; held WR by n2 pid ");
    shows(stack, 3, &[&flock, &posix]).await?;

    let nobody = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    let report = json(
        stack.node(2),
        &format!("{nobody} dlm_tool blockers shared --json"),
    )
    .await?;
    let text = report.to_string();
    // GFS2 may be waiting for a lock of its own at that moment.
    let waits = report["waits"].as_array().into_iter().flatten();
    let number: u64 = inode.parse()?;
    let own = waits.filter(|wait| wait["resource"]["inode"] == number);
    ensure!(own.count() == 2, "{text}");
    ensure!(
        !text.contains("plocktest") && !text.contains(MOUNT),
        "{text}"
    );
    for client in clients {
        client.quit().await?;
    }
    Ok(())
}

/// n3 stops with a cached inode lock and cannot be fenced. After its recovery, n1 loses quorum.
async fn failures(stack: &Stack) -> Result<()> {
    let file = format!("{MOUNT}/log");
    for id in [1, 2] {
        stack
            .tool(id, &format!("mount --bind /bin/false {BIN}/fence_vm"))
            .await?
            .ok()?;
    }
    // The first user of a resource becomes its master.
    let inode = stack
        .tool(1, &format!("touch {file}; stat -c %i {file}"))
        .await?
        .ok()?
        .text();
    stack.tool(3, &format!("echo line >>{file}")).await?.ok()?;
    stack.node(3).pause().await?;
    let reader = stack.node(1).spawn_argv("cat", &["cat", &file])?;
    let wait = format!("on GFS2 inode {inode} ({file}) in shared; held EX by n3");
    shows(stack, 1, &["(cat) waits", &wait, "n3: did not answer"]).await?;
    let root = "lockspace shared: recovery waits until n3 is fenced; fencing failed: method power";
    shows(
        stack,
        2,
        &[
            root,
            "(cat) waits",
            &wait,
            "n3: the node or its dlm_controld is down",
        ],
    )
    .await?;

    stack.node(3).power_off().await?;
    stack.tool(1, "fence_tool ack --yes n3").await?.ok()?;
    reader.wait(STEP_LIMIT).await?;
    shows(stack, 2, &["(dlmtest) blocks:"]).await?;
    stack.node(2).power_off().await?;
    let alone = [
        "web: n1 has no quorum",
        "on \"r1\"",
        "n2: cannot be asked without quorum",
    ];
    shows(stack, 1, &alone).await
}
