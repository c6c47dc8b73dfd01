// SPDX-License-Identifier: GPL-2.0-only
//! What scenarios need to follow a page of the manual on nodes with systemd and the packages.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use guest_init::handover;

use super::systemd::PRUNE;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;

/// More time than one command or a boot takes on an emulated machine.
pub(super) const LIMIT: Duration = Duration::from_secs(400);

/// Mounts wait for their disks by udev.
const UDEV: &str = "mkdir sysinit.target.wants multi-user.target.wants
    ln -s ../systemd-udevd.service ../systemd-udev-trigger.service sysinit.target.wants
    ln -s ../systemd-udevd-kernel.socket ../systemd-udevd-control.socket sockets.target.wants
    ln -s ../remote-fs.target multi-user.target.wants";

/// One thing that the reader of the guide does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Command(&'a str),
    File { path: &'a str, text: &'a str },
}

/// All steps, each with its node or `all`.
pub(super) fn steps(guide: &str) -> Vec<(&str, Step<'_>)> {
    let mut steps = Vec::new();
    let mut parts = guide.split("```");
    while let (Some(prose), Some(block)) = (parts.next(), parts.next()) {
        let (language, text) = block.split_once('\n').unwrap_or_default();
        let remark: Vec<&str> = prose.lines().last().unwrap_or("").split(' ').collect();
        if let ["<!--", "file:", who, path, "-->"] = remark[..] {
            steps.push((who, Step::File { path, text }));
        } else if language == "console" {
            let commands = text.lines().filter_map(|line| line.split_once("# "));
            steps.extend(commands.map(|(who, command)| (who, Step::Command(command))));
        }
    }
    steps
}

pub(super) fn named<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Node> {
    let node = cluster.nodes().iter().find(|node| node.name() == name);
    node.with_context(|| format!("the guide has a node {name:?}"))
}

pub(super) async fn sh(node: &Node, script: &str) -> Result<String> {
    let program = program_of(&["env", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script]);
    Ok(node.run(program, LIMIT).await?.ok()?.text())
}

/// The kernel command line for systemd. On a busy host, udev finds a disk later than systemd would
/// wait for it.
pub(super) fn kernel_words() -> String {
    format!(
        "node.init=systemd systemd.unit=multi-user.target systemd.default_device_timeout_sec={}",
        LIMIT.as_secs()
    )
}

/// The names and contents of the built Debian packages.
pub(super) fn packages(ctx: &Ctx) -> Result<Vec<(String, Vec<u8>)>> {
    let mut packages = Vec::new();
    let directory = ctx.host().assets.target().join("deb/out");
    for entry in std::fs::read_dir(directory).context("no packages: cargo xtask deb")? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if name.ends_with(".deb") && !name.contains("dbgsym") {
            packages.push((name, std::fs::read(entry.path())?));
        }
    }
    Ok(packages)
}

/// Starts systemd after a script.
pub(super) async fn start_systemd(node: &Node, script: &str) -> Result<()> {
    let (id, name, go) = (node.id(), node.name(), handover::GO);
    let identity = format!("echo {id:032x} >/etc/machine-id; echo {name} >/etc/hostname");
    let script = format!("{identity}\n{PRUNE}\n{UDEV}\n{script}\ntouch {go}");
    sh(node, &script).await.map(drop)
}

pub(super) async fn wait_for_boot(node: &Node) -> Result<()> {
    let is_up = "systemctl is-active multi-user.target && udevadm settle";
    node.wait_for_sh(is_up, LIMIT).await.map(drop)
}
