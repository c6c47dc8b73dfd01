// SPDX-License-Identifier: GPL-2.0-only
//! Machines as an administrator finds them after the installation: with systemd, sshd, the programs
//! and the module, and without a configuration.

use std::sync::Arc;

use anyhow::Result;
use anyhow::ensure;
use tokio::task::JoinSet;

use super::walkthrough;
use super::walkthrough::sh;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::MOUNT;
use crate::spec::ClusterSpec;
use crate::stack::BIN;
use crate::stack::Module;

const UNITS: [(&str, &str); 7] = [
    (
        "cmand",
        include_str!("../../../cmand/systemd/cmand.service"),
    ),
    (
        "fenced",
        include_str!("../../../fenced/systemd/fenced.service"),
    ),
    (
        "fenced-watchdog",
        include_str!("../../../fenced/watchdog/systemd/fenced-watchdog.service"),
    ),
    (
        "dlm_controld",
        include_str!("../../../dlm_controld/systemd/dlm_controld.service"),
    ),
    (
        "groupd",
        include_str!("../../../cmand/groupd/systemd/groupd.service"),
    ),
    (
        "cman-hooks",
        include_str!("../../../tools/cman_tool/systemd/cman-hooks.service"),
    ),
    (
        "witnessd",
        include_str!("../../../cmand/witness/systemd/witnessd.service"),
    ),
];

/// A busy host causes late heartbeats.
pub(super) const HEALTH: &str = "cman_tool health --ignore HEARTBEAT_MARGIN";

/// Succeeds if the loaded lock manager is Conclave's, which is built outside the kernel's tree.
pub(super) const HAS_OUR_MODULE: &str = "grep O /sys/module/dlm/taint";

pub(super) async fn boot(ctx: &Ctx, count: u32) -> Result<Arc<Cluster>> {
    boot_as(ctx, &spec(ctx, count)).await
}

pub(super) fn spec(ctx: &Ctx, count: u32) -> ClusterSpec {
    let mut spec = ClusterSpec::new(ctx.kind(), count)
        .with_image()
        .with_shared_disk(DISK_MIB);
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    (spec.cpus, spec.memory_mib) = (1, 512);
    spec
}

pub(super) async fn boot_as(ctx: &Ctx, spec: &ClusterSpec) -> Result<Arc<Cluster>> {
    let cluster = ctx.boot(spec).await?;
    let mut boots = JoinSet::new();
    for id in 1..=spec.nodes {
        let cluster = Arc::clone(&cluster);
        boots.spawn(async move { install(&cluster, cluster.node(id)).await });
    }
    let all = async { boots.join_all().await.into_iter().collect::<Result<()>>() };
    ctx.timed("systemd", all).await?;
    Ok(cluster)
}

pub(super) async fn install(cluster: &Cluster, node: &Node) -> Result<()> {
    install_after(cluster, node, "").await
}

/// The same, with a script that runs before systemd starts.
pub(super) async fn install_after(cluster: &Cluster, node: &Node, first: &str) -> Result<()> {
    for (name, text) in UNITS {
        let path = format!("/usr/lib/systemd/system/{name}.service");
        node.write_file(&path, text.as_bytes(), 0o644).await?;
    }
    let load = Module::Ours.load(node.kind());
    let script =
        format!("{first}\nln -sf {BIN}/* /usr/sbin; {load}; modprobe gfs2; mkdir -p {MOUNT}");
    walkthrough::start_systemd(node, &script).await?;
    walkthrough::follow_journal(node).await?;
    walkthrough::start_sshd(cluster, node).await
}

/// Runs a command, and keeps what it prints in the node's journal.
pub(super) async fn run(node: &Node, command: &str) -> Result<(u8, String)> {
    let script = format!(
        "set +e; ({command}) >/run/out 2>&1 </dev/null; echo $?; cat /run/out
         systemd-cat -t operator </run/out"
    );
    let output = sh(node, &script).await?;
    let (status, text) = output.split_once('\n').unwrap_or((&output, ""));
    Ok((status.parse()?, text.to_owned()))
}

/// Runs a command that must exit with this status, and print this text.
pub(super) async fn expect(node: &Node, command: &str, status: u8, text: &str) -> Result<()> {
    let (found, output) = run(node, command).await?;
    let is_right = found == status && output.contains(text);
    ensure!(
        is_right,
        "`{command}` should print {text:?}, and exited with {found}:\n{output}"
    );
    Ok(())
}

/// Makes a GFS2 for the cluster `alpha`, and mounts it on these nodes.
pub(super) async fn share(nodes: &[&Node]) -> Result<()> {
    sh(
        nodes[0],
        &format!("mkfs.gfs2 -O -p lock_dlm -t alpha:shared -j 4 -J 8 {DISK}"),
    )
    .await?;
    for node in nodes {
        sh(node, &format!("mount {DISK} {MOUNT}")).await?;
    }
    Ok(())
}

pub(super) fn check_resets(cluster: &Cluster, expected: &[&str]) -> Result<()> {
    let events = cluster.power_log().events().into_iter();
    let resets = events.filter(|it| it.request.action.cuts_power());
    let resets = Vec::from_iter(resets.filter_map(|it| it.request.plug));
    ensure!(
        resets == expected,
        "{resets:?} were reset instead of {expected:?}"
    );
    Ok(())
}
