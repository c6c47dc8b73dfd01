// SPDX-License-Identifier: GPL-2.0-only
//! `docs/guide.md` from its first command to its last, out of the document: three machines with
//! systemd get the packages and a GFS2, one dies, and comes back by itself.
//!
//! The root of a test node is in memory. So the files that the guide has changed are put back after
//! the reset, before systemd begins; nothing else is done for that node.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::walkthrough;
use super::walkthrough::LIMIT;
use super::walkthrough::Step;
use super::walkthrough::named;
use super::walkthrough::sh;
use super::walkthrough::steps;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK_MIB;
use crate::spec::ClusterSpec;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "guide",
    about: "docs/guide.md with the packages, up to a GFS2 node that dies and returns by itself",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1800),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const GUIDE: &str = include_str!("../../../docs/guide.md");

/// Packs what a disk would have kept.
const SAVE: &str =
    "{ dpkg -L $(dpkg-query -Wf '${Package} ' 'conclave' \"conclave-dlm-module-$(uname -r)\")
    find /etc/cluster /etc/fstab /etc/systemd /var/lib/cluster /usr/lib/modules/*/modules.*
    echo /srv/shared; } |
    tar cf /run/disk.tar -I 'gzip -1' --no-recursion --ignore-failed-read -T -";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_shared_disk(DISK_MIB);
    spec.append = walkthrough::kernel_words();
    let cluster = ctx.boot(&spec).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    for (name, bytes) in walkthrough::packages(&ctx)? {
        for node in cluster.nodes() {
            node.write_file(&format!("/root/{name}"), &bytes, 0o644)
                .await?;
        }
    }
    let booted = async { tokio::try_join!(boot(n1, ""), boot(n2, ""), boot(n3, "")) };
    ctx.timed("systemd", booted).await?;
    // Our disk and network have other names than those of the guide.
    let network = format!("10.77.{}.", n1.address().octets()[2]);
    let guide = GUIDE
        .replace("virtio-shared", "virtio-shared1")
        .replace("10.77.1.", &network);
    let mut disk = Vec::new();
    for (who, step) in steps(&guide) {
        match step {
            Step::File { path, text } => {
                named(&cluster, who)?
                    .write_file(path, text.as_bytes(), 0o644)
                    .await?;
            }
            Step::Command(command) if who == "all" => {
                tokio::try_join!(sh(n1, command), sh(n2, command), sh(n3, command))?;
            }
            Step::Command(command) if command.contains("sysrq-trigger") => {
                sh(n3, SAVE).await?;
                disk = n3.read_file("/run/disk.tar").await?;
                named(&cluster, who)?.spawn_argv("sysrq", &["sh", "-c", command])?;
            }
            Step::Command(command) => follow(&cluster, named(&cluster, who)?, command).await?,
        }
    }
    n3.wait_until_up().await?;
    n3.write_file("/run/disk.tar", &disk, 0o600).await?;
    ctx.timed("back", boot(n3, "tar xf /run/disk.tar -C /"))
        .await?;
    n3.wait_for_sh("grep 'without n3' /srv/shared/hello", LIMIT)
        .await?;
    let status = sh(n3, "dlm_tool status").await?;
    ensure!(
        status.contains("wire 1 authenticated"),
        "not our module: {status}"
    );
    Ok(())
}

async fn boot(node: &Node, script: &str) -> Result<()> {
    walkthrough::start_systemd(node, script).await?;
    walkthrough::wait_for_boot(node).await
}

/// Runs a command on one node. The nodes have no ssh, so `scp` is done for them.
async fn follow(cluster: &Cluster, node: &Node, command: &str) -> Result<()> {
    let words: Vec<&str> = command.split(' ').collect();
    let ["scp", files @ .., to] = &words[..] else {
        return sh(node, command).await.map(drop);
    };
    let (to, directory) = to.split_once(':').context("scp without a node")?;
    for file in files {
        let path = format!("{directory}{}", file.rsplit('/').next().unwrap_or(file));
        named(cluster, to)?
            .write_file(&path, &node.read_file(file).await?, 0o600)
            .await?;
    }
    Ok(())
}
