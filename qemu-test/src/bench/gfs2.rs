// SPDX-License-Identifier: GPL-2.0-only
//! Work on a GFS2 that three nodes have mounted: 10,000 empty files in one directory, by one node
//! and by two; and direct writes at random places, by all three in files of their own.
//!
//! With two nodes each looks at and removes the files that the other one made, so every lock has to
//! move. The writes need no lock after the first one: they show the disk. At last one node does its
//! work again with `lock_nolock`: no lock manager can make it faster than that.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::node::Node;
use crate::node::program_of;
use crate::shared_fs::DISK;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;

const fn rate(name: &'static str) -> Figure {
    Figure::rate(name, "1/s").with_bar(Of::Ratio, 1.1)
}

/// Operations a second of all nodes together; the number in a name is that of the nodes.
pub(super) const FIGURES: &[Figure] = &[
    rate("create, 1"),
    rate("stat, 1"),
    rate("unlink, 1"),
    rate("create, 2"),
    rate("stat, 2"),
    rate("unlink, 2"),
    rate("random write, 3"),
    Figure::rate("create, nolock", "1/s"),
    Figure::rate("stat, nolock", "1/s"),
    Figure::rate("unlink, nolock", "1/s"),
];

/// More time than one kind of operation takes on a busy host.
const LIMIT: Duration = Duration::from_secs(400);

/// Takes a sample of all figures.
pub(super) async fn measure(sample: &mut StackSample<'_>) -> Result<()> {
    sample.mount(None).await?;
    let nodes = sample.cluster.nodes().to_vec();
    let count = sample.size.pick(10_000, 30);
    for workers in [1, 2] {
        for (verb, shift) in [("create", 0), ("stat", 1), ("unlink", 1)] {
            let rate = together(&nodes[..workers], verb, shift, count).await?;
            sample.add(&format!("{verb}, {workers}"), rate)?;
        }
    }
    let rate = together(&nodes, "write", 0, count).await?;
    sample.add("random write, 3", rate)?;
    for node in &nodes {
        let unmount = program_of(&["umount", MOUNT]);
        node.run(unmount, LIMIT).await?.ok()?;
    }
    let mount = format!("{},lockproto=lock_nolock {DISK} {MOUNT}", GFS2_TOOLS.mount);
    nodes[0]
        .sh(&format!("{mount} && rm -f {MOUNT}/*"))
        .await?
        .ok()?;
    for verb in ["create", "stat", "unlink"] {
        let rate = together(&nodes[..1], verb, 0, count).await?;
        sample.add(&format!("{verb}, nolock"), rate)?;
    }
    Ok(())
}

/// Shares `count` operations among nodes. Each takes the files of the node `shift` places on.
async fn together(nodes: &[Node], verb: &str, shift: usize, count: usize) -> Result<f64> {
    let each = count / nodes.len();
    let mut programs = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        let prefix = format!("{MOUNT}/{}", (at + shift) % nodes.len());
        let argv = [
            "/opt/conclave/clients/fsload",
            verb,
            &prefix,
            &each.to_string(),
        ];
        programs.push(node.spawn_argv("fsload", &argv)?);
    }
    let mut longest_s = 0.0_f64;
    for program in programs {
        let end = program.wait(LIMIT).await?;
        let said = program.lines().concat();
        ensure!(end.code == Some(0), "fsload {verb}: {said}");
        longest_s = longest_s.max(said.parse().context(said)?);
    }
    Ok((each * nodes.len()) as f64 / longest_s)
}
