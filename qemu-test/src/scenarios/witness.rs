// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes with a quorum witness, GFS2 and the stock `fence_scsi`. A third machine runs the
//! witness, and exports the disk by iSCSI on a second network, which is never partitioned.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::fence_scsi;
use super::late_write::Writers;
use crate::cluster::Cluster;
use crate::node::Running;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "witness",
    about: "two nodes with a witness, fence_scsi and GFS2 survive six partitions and a lost site",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(3600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Both cases occur before and after a restart of the witness.
const PARTITIONS: u32 = 6;
const WITNESS: u32 = 3;
const DISK: &str = "/dev/sda";
const CONFIG: &str = "/etc/cluster/cluster.toml";
const STATE: &str = "/run/witness";

/// The size of the file system, which leaves the end of the disk to [`Writers`].
const BLOCKS: u32 = 16_000;

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    if ctx.kind() == Kind::Qemu {
        spec = spec.tolerant();
    }
    spec.append = "bdev_allow_write_mounted=1".to_owned();
    let cluster = ctx.boot(&spec.with_second_network()).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours)
        .without_node(WITNESS)
        .with_one_network()
        .with_node(1, "fence_priority = 10")
        .fenced_by(fence_scsi::DEVICE);
    let mut witness = ctx.timed("start", start(&stack)).await?;
    ctx.timed("partitions", async {
        for round in 1..=PARTITIONS {
            partition(&cluster, &stack, round).await?;
            if round % 3 == 0 {
                witness.kill(9).await?;
                witness.wait(STEP_LIMIT).await?;
                witness = serve(&stack).await?;
            }
        }
        Ok(())
    })
    .await?;
    ctx.timed("site", lose_site(&stack)).await?;
    let check = format!(
        "set -e; seq {} | cmp - {MOUNT}/rounds; umount {MOUNT}; {} {DISK}",
        PARTITIONS + 1,
        GFS2_TOOLS.check
    );
    step(stack.node(2), &check).await
}

/// Starts the cluster without a witness, and enrols it while the file system is mounted.
async fn start(stack: &Stack) -> Result<Running> {
    let third = stack.node(WITNESS);
    step(third, fence_scsi::EXPORT).await?;
    for id in [1, 2] {
        fence_scsi::login(third, stack.node(id)).await?;
    }
    let make = format!("mkfs.gfs2 -O -K -p lock_dlm -t conclave:shared -j 2 -J 8 {DISK} {BLOCKS}");
    step(stack.node(1), &make).await?;
    stack.start().await?;
    for id in [1, 2] {
        mount(stack, id).await?;
    }
    let enrol = format!("mkdir -m 700 {STATE} && witnessd --state {STATE} enrol conclave");
    let token = stack.tool(WITNESS, &enrol).await?.ok()?.text();
    let witness = serve(stack).await?;
    let add = format!("echo '{token}' | cman_tool witness add {}", third.address());
    stack.tool(1, &add).await?.ok()?;
    Ok(witness)
}

async fn serve(stack: &Stack) -> Result<Running> {
    let argv = [&format!("{BIN}/witnessd"), "--state", STATE, "serve"];
    let witness = stack.node(WITNESS).spawn_argv("witnessd", &argv)?;
    let is_ready = |line: &str| line.contains("listening");
    witness.wait_for_line(STEP_LIMIT, is_ready).await?;
    Ok(witness)
}

async fn mount(stack: &Stack, id: u32) -> Result<()> {
    let node = stack.node(id);
    // Polling without a pause would take half of an emulated processor from the agent.
    let has_key = format!("sg_persist -n -i -k -d {DISK} | grep 0xc0de{id:08x} || ! sleep 1");
    node.wait_for_sh(&has_key, STEP_LIMIT).await?;
    let mount = format!("mount -t gfs2 -o noatime {DISK} {MOUNT}");
    step(
        node,
        &format!("modprobe gfs2 && mkdir -p {MOUNT} && {mount}"),
    )
    .await
}

/// The victim appends to a file and keeps its lock, then starts to write to the raw disk.
async fn load(stack: &Stack, victim: u32, heir: u32, round: u32) -> Result<Writers> {
    let append = format!("echo {round} >>{MOUNT}/rounds && sync -f {MOUNT}");
    step(stack.node(victim), &append).await?;
    Writers::start(stack.node(victim), stack.node(heir), DISK).await
}

/// In odd rounds n1 loses the witness too. In even rounds both nodes ask, and n1 has priority.
async fn partition(cluster: &Cluster, stack: &Stack, round: u32) -> Result<()> {
    let (victim, heir, reason) = match round % 2 {
        1 => (1, 2, "waiting for the witness"),
        _ => (2, 1, "the witness chose other nodes"),
    };
    let (node, writers) = (stack.node(victim), load(stack, victim, heir, round).await?);
    if victim == 1 {
        cluster.switch().cut(victim, WITNESS);
    }
    cluster.switch().cut(victim, heir);
    writers.taken_over().await?;
    let is_cut_off = "dmesg | grep -i 'reservation conflict'";
    node.wait_for_sh(is_cut_off, STEP_LIMIT).await?;
    let explains = format!("{BIN}/cman_tool status --json | grep '{reason}'");
    node.wait_for_sh(&explains, STEP_LIMIT).await?;
    step(
        stack.node(heir),
        &format!("seq {round} | cmp - {MOUNT}/rounds"),
    )
    .await?;
    node.reset().await?;
    writers.check().await?;

    cluster.switch().heal_all();
    node.wait_until_up().await?;
    fence_scsi::login(stack.node(WITNESS), node).await?;
    stack.prepare(victim).await?;
    let config = stack.node(heir).read_file(CONFIG).await?;
    node.write_file(CONFIG, &config, 0o600).await?;
    stack.start_daemons(victim).await?;
    stack.wait_for_view(victim, &[1, 2], STEP_LIMIT).await?;
    mount(stack, victim).await
}

/// n1's first fence method becomes a BMC that shares its address and its power, and both fail.
async fn lose_site(stack: &Stack) -> Result<()> {
    let method = "[[node.fence]]\nname = \"bmc\"\ndevices = [{ device = \"bmc\" }]\n[[node.fence]]";
    let config = stack.node(2).read_text(CONFIG).await?;
    let config = format!(
        "{}\n[[fence_device]]\nname = \"bmc\"\nagent = \"fence_ipmilan\"\ntimeout_s = 5\n\
         options = {{ ip = \"{}\", username = \"fence\", password = \"unused\" }}\n",
        config
            .replacen("[[node.fence]]", method, 1)
            .replace("config_version = ", "config_version = 1"),
        stack.node(1).address()
    );
    stack
        .node(2)
        .write_file("/root/new.toml", config.as_bytes(), 0o600)
        .await?;
    stack
        .tool(2, "cman_tool config push --timeout 50 /root/new.toml")
        .await?
        .ok()?;
    let writers = load(stack, 1, 2, PARTITIONS + 1).await?;
    let fenced = stack.daemons(2)?.fenced;
    let since = fenced.position();
    stack.node(1).power_off().await?;
    writers.taken_over().await?;
    let log = fenced.lines()[since..].join("\n");
    ensure!(log.contains("bmc"), "the BMC was not tried: {log}");
    writers.check().await
}
