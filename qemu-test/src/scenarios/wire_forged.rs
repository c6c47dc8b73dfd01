// SPDX-License-Identifier: GPL-2.0-only
//! An ordinary user of a member, and a host that is none, speak on the lock wire as if they were a
//! node. Nothing they say changes anything: no lock moves, no connection in use breaks, and each
//! forgery is counted where the operator looks.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use guest_init::protocol::Run as Program;
use serde_json::Value;
use tokio::time::Instant;

use super::lock_client::Client;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wire-forged",
    about: "who speaks on the lock wire without the key of a node changes nothing",
    rungs: &[Kind::Uml, Kind::Kasan],
    limit: Duration::from_secs(180),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const LOCKSPACE: &str = "vault";

/// Connections that a flood holds: many times what a peer's guests may be.
const FLOOD: u32 = 64;

/// Last part of an address of the nodes' network that is no node's.
const STRANGER: u8 = 99;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    ctx.timed("view", stack.start()).await?;
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        let client = Client::start(node)?;
        client.create(LOCKSPACE).await?;
        clients.push(client);
    }
    let [holder, master, other] = &clients[..] else {
        bail!("three clients");
    };
    // n2 is the master: it had the name first.
    master.say("lock m door NL").await?;
    master.expect("ast m status=0").await?;
    holder.say("lock a door EX").await?;
    holder.expect("ast a status=0 mode=EX").await?;
    let before = wire(cluster.node(2), 1).await?;
    ensure!(before["wire"] == "authenticated", "{before}");
    ensure!(before["auth_failures"] == 0, "{before}");

    ctx.timed("forged", forge(&cluster)).await?;
    ctx.timed("stranger", stranger(&cluster)).await?;
    other.say("lock b door EX noqueue").await?;
    other.expect("ast b status=EAGAIN").await?;
    let after = wire(cluster.node(2), 1).await?;
    for unchanged in ["resets", "duplicates", "state", "suspicion"] {
        ensure!(after[unchanged] == before[unchanged], "{before} {after}");
    }
    ensure!(count(&after, "auth_failures")? >= 3, "{after}");

    ctx.timed("flood", flood(&cluster, &clients)).await?;
    for client in clients {
        client.release(LOCKSPACE).await?;
    }
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "{events:?}");
    stack.stop().await
}

/// The state of a peer on n1, as n1's own tool shows it.
async fn wire(node: &Node, peer: u32) -> Result<Value> {
    let status = json(node, "dlm_tool status --json").await?;
    let peers = status["wire"].as_array().cloned().unwrap_or_default();
    let mut peers = peers.into_iter();
    let found = peers.find(|entry| entry["node"] == peer);
    found.with_context(|| format!("{} knows no n{peer}: {status}", node.name()))
}

fn count(entry: &Value, name: &str) -> Result<u64> {
    let number = entry[name].as_u64();
    number.with_context(|| format!("no {name} in {entry}"))
}

async fn json(node: &Node, command: &str) -> Result<Value> {
    let program = program_of(&["sh", "-c", &format!("{BIN}/{command}")]);
    let text = node.run(program, STEP_LIMIT).await?.ok()?.text();
    serde_json::from_str(&text).with_context(|| format!("{command}: {text}"))
}

/// The forger as an ordinary user of a node.
fn forger(cluster: &Cluster, words: &str) -> Program {
    let target = cluster.node(2).address();
    let user = "setpriv --reuid=65534 --regid=65534 --clear-groups";
    let script = format!("exec {user} {BIN}/dlm-forge {target} 1 {words}");
    program_of(&["sh", "-c", &script])
}

/// A user of n1, which holds the lock, speaks to its master.
async fn forge(cluster: &Cluster) -> Result<()> {
    let locks = json(
        cluster.node(2),
        &format!("dlm_tool lockdump {LOCKSPACE} -M --json"),
    )
    .await?;
    let mut all = locks.as_array().into_iter().flatten();
    let copy = all.find(|lock| lock["node"] == 1);
    let copy = copy.with_context(|| format!("n2 has no lock of n1: {locks}"))?;
    let spaces = json(cluster.node(2), "dlm_tool ls --json").await?;
    let space = count(&spaces[0], "id")?;
    let unlock = format!(
        "unlock {space} {} {}",
        count(copy, "remote_id")?,
        count(copy, "id")?
    );
    for words in [unlock.as_str(), "end", "hello"] {
        let program = forger(cluster, words);
        let said = cluster.node(1).run(program, STEP_LIMIT).await?;
        let said = said.ok().with_context(|| words.to_owned())?.text();
        ensure!(
            !said.contains("answered with") || words == "hello",
            "{words}: {said}"
        );
    }
    Ok(())
}

/// A host without a place in the cluster.
async fn stranger(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(3);
    let target = cluster.node(2).address();
    let [a, b, c, _] = target.octets();
    let stranger = Ipv4Addr::new(a, b, c, STRANGER);
    let script = format!(
        "set -e; dev=$(ip -o route get {target} | sed 's/.* dev \\([^ ]*\\).*/\\1/')
         ip addr add {stranger}/16 dev $dev; ip route add {target}/32 dev $dev src {stranger}
         {BIN}/dlm-forge {target} 1 end
         ip route del {target}/32 dev $dev; ip addr del {stranger}/16 dev $dev"
    );
    let said = node.sh(&script).await?.ok()?.text();
    let is_refused = ["reset", "ended", "cut off"]
        .iter()
        .any(|end| said.contains(end));
    ensure!(is_refused, "{said:?}");
    Ok(())
}

/// A user of n1 holds as many connections as it likes; n1 and n2 go on, also over a new connection.
async fn flood(cluster: &Cluster, clients: &[Client]) -> Result<()> {
    let [holder, _, other] = clients else {
        bail!("three clients");
    };
    let program = Program {
        is_fed: true,
        ..forger(cluster, &format!("flood {FLOOD}"))
    };
    let flood = cluster.node(1).spawn("flood", program)?;
    flood
        .wait_for_line(STEP_LIMIT, |line| line.starts_with("holds"))
        .await?;
    let begin = Instant::now();
    loop {
        let entry = wire(cluster.node(2), 1).await?;
        if count(&entry, "refusals")? >= u64::from(FLOOD) - 8 {
            break;
        }
        ensure!(begin.elapsed() < STEP_LIMIT, "{entry}");
    }
    other.say("lock c door EX").await?;
    holder.expect_any("bast a").await?;
    holder.say("unlock a").await?;
    other.expect_any("ast c status=0 mode=EX").await?;
    flood.end_input().await?;
    flood.wait(STEP_LIMIT).await.map(drop)
}
