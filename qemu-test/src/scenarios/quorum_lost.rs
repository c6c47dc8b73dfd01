// SPDX-License-Identifier: GPL-2.0-only
//! A node with lockspaces is cut off from the others, which fence it from the storage and go on
//! without it. It runs and has its locks, and must grant nothing from the moment it is told that it
//! has no quorum; nor come back before it was reset and an operator has had its storage switched
//! on.

use std::time::Duration;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use super::lock_client::Client;
use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "quorum-lost",
    about: "a node that is cut off and fenced from storage grants nothing after it was told",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(240),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node that is cut off.
const CUT: u32 = 3;

const LOCKSPACE: &str = "vault";

/// Opens and shuts the way to storage, and leaves machines their power.
const SWITCH: &str = r#"#!/bin/sh
case "$*" in *metadata*)
    echo '<resource-agent name="san"><parameters><parameter name="plug"/></parameters><actions>'
    echo '<action name="on"/><action name="off"/></actions></resource-agent>'
    exit 0 ;;
esac
sed -n 's/^\(action\|plug\)=//p' | tr '\n' ' ' >>/run/san
"#;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).fenced_by("agent = \"/run/switch\"\n");
    for id in 1..=3 {
        install(&cluster, id).await?;
    }
    ctx.timed("view", stack.start()).await?;
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        let client = Client::start(node)?;
        client.create(LOCKSPACE).await?;
        clients.push(client);
    }
    let [first, second, _] = &clients[..] else {
        bail!("three clients");
    };
    let asking = Asking::begin(&cluster).await?;
    first.say("lock b door EX").await?;
    first.expect("ok lock b").await?;
    ctx.timed("cut", cut_off(&cluster, &stack, &asking)).await?;
    ctx.timed("recovered", async {
        first.expect_any("ast b status=0 mode=EX").await?;
        second.say("lock c cellar EX").await?;
        second.expect("ast c status=0 mode=EX").await.map(drop)
    })
    .await?;
    asking.was_answered_nothing()?;
    ctx.timed("back", come_back(&cluster, &stack)).await
}

/// The requests to the node that is cut off: the lock held before, and the operation wanted then.
/// Each has a program of its own, as each waits for its answer.
const QUESTIONS: [(&str, &str); 4] = [
    ("lock x door EX", "convert x PR"),
    ("lock x cellar EX", "unlock x"),
    ("lock x attic NL", "convert x EX"),
    ("", "lock x shed EX"),
];

/// Programs on the node that is cut off.
struct Asking {
    clients: Vec<Client>,
}

impl Asking {
    async fn begin(cluster: &Cluster) -> Result<Self> {
        let mut clients = Vec::new();
        for (lock, _) in QUESTIONS {
            let client = Client::start(cluster.node(CUT))?;
            client.say(&format!("open {LOCKSPACE}")).await?;
            client.expect("ok open").await?;
            if !lock.is_empty() {
                client.say(lock).await?;
                client.expect("ast x status=0").await?;
            }
            clients.push(client);
        }
        Ok(Asking { clients })
    }

    async fn ask(&self) -> Result<()> {
        for (client, (_, question)) in self.clients.iter().zip(QUESTIONS) {
            client.say(question).await?;
        }
        Ok(())
    }

    fn was_answered_nothing(&self) -> Result<()> {
        for (client, (lock, question)) in self.clients.iter().zip(QUESTIONS) {
            let before = usize::from(!lock.is_empty());
            let answers = client.count(" ast x ");
            ensure!(
                answers == before,
                "{question:?} was answered without quorum"
            );
        }
        Ok(())
    }
}

/// The switch's programme on a node that has booted.
pub(super) async fn install(cluster: &Cluster, id: u32) -> Result<()> {
    let node = cluster.node(id);
    node.write_file("/run/switch", SWITCH.as_bytes(), 0o755)
        .await
}

/// Cuts its links, and has it asked for everything once it knows that it has no quorum.
async fn cut_off(cluster: &Cluster, stack: &Stack, asking: &Asking) -> Result<()> {
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    cluster.node(CUT).isolate();
    stack.wait_for_quorate(CUT, false).await?;
    stack.wait_for_closed(CUT, LOCKSPACE).await?;
    asking.ask().await?;
    let direct = ["/opt/conclave/clients/devfuzz", LOCKSPACE, "stopped"];
    cluster.node(CUT).exec(&direct).await?.ok()?;
    let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
    fenced
        .wait_for_line_after(since, STEP_LIMIT, cleared)
        .await?;
    let done = cluster.node(1).read_text("/run/san").await?;
    ensure!(done == "off n3 " || done == "n3 off ", "{done:?}");
    Ok(())
}

/// The node's links are restored and the node is reset. It is kept out until an operator speaks.
async fn come_back(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(CUT);
    node.rejoin();
    let unfence = format!("fence_tool unfence {CUT} --yes");
    node.reset().await?;
    node.wait_until_up().await?;
    install(cluster, CUT).await?;
    stack.start_on(CUT).await?;
    stack.wait_for_view(1, &[1, 2], STEP_LIMIT).await?;
    stack.tool(1, &unfence).await?.ok()?;
    let done = cluster.node(1).read_text("/run/san").await?;
    ensure!(done.contains("on n3") || done.contains("n3 on"), "{done:?}");
    for id in 1..=3 {
        stack.wait_for_view(id, &[1, 2, 3], STEP_LIMIT).await?;
    }
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "{events:?}");
    Ok(())
}
