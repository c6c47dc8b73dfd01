// SPDX-License-Identifier: GPL-2.0-only
//! docs/drbd.md with the packages and Debian's units: a cut replication link, a stale node that
//! boots, and a power cut. The second network is the replication link.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

use super::installed::check_resets;
use super::installed::expect;
use super::shared_log::SharedLog;
use super::walkthrough;
use super::walkthrough::Step;
use super::walkthrough::SystemDisk;
use super::walkthrough::UNPACK;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK_MIB;
use crate::spec::Kind;
use crate::stack;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "drbd",
    about: "docs/drbd.md: a cut replication link, a stale node that boots, a power cut",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

async fn run(ctx: Ctx) -> Result<()> {
    // After a fencing, DRBD 8.4's worker writes metadata in an RCU read-side section.
    ctx.watchdog().allow(": drbd_w_shared/");
    let mut spec = walkthrough::spec(&ctx, None).with_shared_disk(DISK_MIB);
    spec.nodes = 2;
    let cluster = ctx.boot(&spec.with_second_network().tolerant()).await?;
    let [n1, n2] = [1, 2].map(|id| cluster.node(id));
    let stack = Stack::new(&cluster, |_| Module::Ours)
        .with_one_network()
        .with_sections("[quorum]\ntwo_node = true\n");
    let config = stack.config().replace("\"conclave\"", "\"alpha\"");
    let both = async { tokio::try_join!(install(&ctx, n1, &config), install(&ctx, n2, &config)) };
    ctx.timed("install", both).await?;
    ctx.timed("page", follow_page(&cluster)).await?;
    let mut log = SharedLog::default();
    log.append_everywhere(&cluster).await?;
    ctx.timed("health", remove_policy(n1)).await?;

    let disk = SystemDisk::save(n2).await?;
    let reset = n2.next_boot();
    cluster.second_switch()?.cut(1, 2);
    ctx.timed("link", log.append(n1)).await?;
    check_resets(&cluster, &["n2"])?;
    reset.await?;

    disk.boot(&ctx, n2, &prepare(n2)).await?;
    ctx.timed("stale", refuse_promotion(n2)).await?;
    log.append(n1).await?;
    cluster.second_switch()?.heal_all();
    ctx.timed("resync", log.append(n2)).await?;
    until(n2, "drbdadm dstate shared | grep UpToDate/UpToDate").await?;

    log.append(n1).await?;
    n1.power_off().await?;
    ctx.timed("power", log.append(n2)).await?;
    check_resets(&cluster, &["n2", "n1"])
}

/// Loads the module, and gives the node one of the two disks.
fn prepare(node: &Node) -> String {
    let load = Module::Ours.load(node.kind());
    let disk = node.id();
    format!(
        "{load}; mkdir -p /dev/disk/by-id; ln -s shared{disk} /dev/disk/by-id/virtio-local
         systemctl mask ssh"
    )
}

async fn install(ctx: &Ctx, node: &Node, config: &str) -> Result<()> {
    walkthrough::copy_packages(ctx, node).await?;
    stack::configure(node, config).await?;
    walkthrough::start_systemd(node, &format!("{UNPACK}\n{}", prepare(node))).await?;
    walkthrough::follow_journal(node).await?;
    sh(node, "systemctl enable --now cmand fenced dlm_controld")
        .await
        .map(drop)
}

async fn follow_page(cluster: &Cluster) -> Result<()> {
    let mut page = include_str!("../../../docs/drbd.md").to_owned();
    for node in cluster.nodes() {
        let address = node.second_address().context("no second network")?;
        page = page.replace(&format!("198.51.100.{}", node.id()), &address.to_string());
    }
    for (who, step) in walkthrough::steps(&page) {
        for node in cluster.nodes() {
            match step {
                _ if who != "all" && who != node.name() => {}
                Step::File { path, text } => node.write_file(path, text.as_bytes(), 0o644).await?,
                Step::Await { command, text } => {
                    walkthrough::await_output(node, command, text).await?
                }
                Step::Command(command) => sh(node, command).await.map(drop)?,
            }
        }
    }
    Ok(())
}

async fn remove_policy(node: &Node) -> Result<()> {
    sh(node, "! cman_tool health | grep DRBD").await?;
    sh(node, "drbdsetup disk-options 0 --fencing=dont-care").await?;
    expect(node, "cman_tool health", 2, "DRBD_UNFENCED").await?;
    sh(node, "umount /srv/shared && ! mount /srv/shared").await?;
    sh(node, "dmesg | grep 'refused: drbd0 .*resource-and-stonith'").await?;
    sh(node, "drbdadm adjust shared && mount /srv/shared")
        .await
        .map(drop)
}

/// The node is a quorate member, so only the handler keeps it from resetting its peer.
async fn refuse_promotion(node: &Node) -> Result<()> {
    until(node, "grep WFConnection /proc/drbd").await?;
    until(node, "cman_tool wait --quorate").await?;
    sh(node, "! drbdadm primary shared").await?;
    until(node, "journalctl -t drbd-fence-peer | grep 'not fencing'").await
}
