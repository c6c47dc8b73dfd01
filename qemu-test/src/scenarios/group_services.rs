// SPDX-License-Identifier: GPL-2.0-only
//! The library's group examples on three nodes. Those on n3 are killed, and then partitioned off.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;

use super::corosync_tools::shows;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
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
    name: "group-services",
    about: "the examples of the group services, through a kill and a partition",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const EXAMPLES: &str = "/opt/conclave/examples";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 3).with_image())
        .await?;
    let provider = Provider::unfenced(&cluster, "config_version = 1");
    ctx.timed("ring", provider.start(&cluster)).await?;
    ctx.timed("kill", lose_n3(&cluster, "kill")).await?;
    ctx.timed("partition", lose_n3(&cluster, "partition"))
        .await?;
    ctx.timed("access", access(&cluster)).await
}

async fn prints(program: &Running, text: &str) -> Result<()> {
    let line = program.wait_for_line(STEP_LIMIT, |line| line.contains(text));
    line.await.map(drop)
}

async fn answer(program: &Running, prompt: &str, line: &str) -> Result<()> {
    prints(program, prompt).await?;
    program.send_line(line).await
}

/// The examples of one node, with one group name.
struct Examples<'a>(&'a Node, &'a str);

impl Examples<'_> {
    /// Returns once the example has joined.
    async fn start(&self, example: &str, arguments: &str) -> Result<Running> {
        let script = format!("exec {EXAMPLES}/{example} {} {arguments} 2>&1", self.1);
        let mut program = program_of(&["sh", "-c", &script]);
        program.is_fed = true;
        let program = self.0.spawn(example, program)?;
        prints(&program, "joined").await?;
        Ok(program)
    }

    async fn participant(&self, more: &str) -> Result<Running> {
        let arguments = format!("{} /tmp/{} {more}", self.0.name(), self.1);
        self.start("transaction", &arguments).await
    }

    async fn shows(&self, example: &str, arguments: &str, wanted: &str) -> Result<()> {
        let command = format!("{EXAMPLES}/{example} {} {arguments} 2>&1 | cat", self.1);
        shows(self.0, &command, wanted).await
    }
}

/// n3's members fail in the middle of each service, and then return.
async fn lose_n3(cluster: &Cluster, fault: &str) -> Result<()> {
    let [n1, n2, n3] = [1, 2, 3].map(|id| Examples(cluster.node(id), fault));
    let both = async |example, arguments| {
        anyhow::Ok([
            n3.start(example, arguments).await?,
            n1.start(example, arguments).await?,
        ])
    };
    let [group3, group] = both("group", "").await?;
    let [barrier3, barrier] = both("barrier", "3").await?;
    let [events3, events] = both("events", "news").await?;
    n2.shows("events", "news early", "subscribers: 2").await?;
    let [vote3, vote] = both("vote", "").await?;
    answer(&n2.start("vote", "lunch").await?, "lunch", "no").await?;
    answer(&vote, "lunch", "yes").await?;
    n2.shows("queue", "job", "joined").await?;
    let queue3 = n3.start("queue", "").await?;
    prints(&queue3, "delivery 1 of job").await?;
    let queue = n1.start("queue", "").await?;
    n3.shows("checkpoint", "a=1", "a=1").await?;
    let participants = [n1.participant("").await?, n2.participant("").await?];
    let initiator = n3.participant("pay n1 n2").await?;
    answer(&initiator, "Prepare pay", "yes").await?;
    prints(&initiator, "voted").await?;

    let victims = [group3, barrier3, events3, initiator, vote3, queue3];
    if fault == "kill" {
        for victim in &victims {
            victim.kill(Signal::SIGKILL as i32).await?;
            victim.wait(STEP_LIMIT).await?;
        }
    } else {
        partition(&n3, &victims).await?;
    }

    prints(&group, "on node 3: Failed").await?;
    prints(&barrier, "on node 3 failed").await?;
    prints(&vote, "1 yes, 1 no, 1 absent").await?;
    answer(&queue, "delivery 2 of job", "done").await?;
    n2.shows("events", "news late", "subscribers: 1").await?;
    prints(&events, "on node 2: late").await?;
    n2.shows("checkpoint", "b=2", "a=1 b=2").await?;
    for participant in &participants {
        answer(participant, "Prepare pay", "yes").await?;
    }
    for participant in &participants {
        prints(participant, "Commit pay").await?;
    }

    n3.0.rejoin();
    wait_for_full_ring(cluster).await?;
    // groupd's two connections to cmand return independently.
    n3.0.wait_for_sh(&format!("{EXAMPLES}/checkpoint other"), STEP_LIMIT)
        .await?;
    n3.shows("checkpoint", "", "a=1 b=2").await?;
    prints(&n3.participant("").await?, "Commit pay").await?;
    both("barrier", "3").await?;
    n2.shows("barrier", "3", "passed round 1").await?;
    for node in cluster.nodes() {
        node.wait_for_sh(&format!("! ls /tmp/{fault}/*.tx"), STEP_LIMIT)
            .await?;
    }
    Ok(())
}

/// Nothing succeeds in the minority, not even when corosync's clients have their singleton ring.
async fn partition(n3: &Examples<'_>, programs: &[Running; 6]) -> Result<()> {
    n3.0.isolate();
    // The last two are reading their input.
    for program in &programs[4..] {
        program.send_line("yes").await?;
    }
    for program in programs {
        prints(program, "not quorate").await?;
    }
    n3.0.wait_for_sh("corosync-quorumtool -s | grep 'Nodes: *1'", STEP_LIMIT)
        .await?;
    n3.shows("checkpoint", "a=wrong", "not quorate").await
}

/// A pushed `socket_group` admits a user, who still cannot reach libcpg's groups.
async fn access(cluster: &Cluster) -> Result<()> {
    let (node, user) = (cluster.node(1), "setpriv --reuid 7 --regid 7 --groups 77");
    let read = format!("{user} {EXAMPLES}/checkpoint kill");
    shows(node, &format!("! {read}"), "socket_group").await?;
    let push = r#"sed 's/version = 1/version = 2/' /etc/cluster/cluster.toml >/tmp/new
                  printf '[groupd]\nsocket_group = "77"\n' >>/tmp/new
                  cman_tool config push /tmp/new"#;
    step(cluster.node(2), push).await?;
    node.wait_for_sh(&read, STEP_LIMIT).await?;
    shows(node, &format!("! {user} corosync-cmapctl"), "CS_ERR_ACCESS").await?;

    let cpg = node.spawn_argv("watch", &["corotest", "watch"])?;
    prints(&cpg, "cpg change").await?;
    let namesake = Examples(node, "watch").start("group", "").await?;
    prints(&namesake, "members: 1").await?;
    prints(&namesake, "hello").await?;
    let members = node.sh("corosync-cpgtool").await?.ok()?.text();
    ensure!(
        members.matches("(10.77.").count() == 1,
        "libcpg sees programs:\n{members}"
    );
    Ok(())
}
