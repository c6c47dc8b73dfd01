// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks of a file system: how many locks and unlocks a second, with every one agreed on by
//! the group (`alone`), and with files that nodes may keep for themselves (`owned`).
//!
//! | Figure | Who |
//! | --- | --- |
//! | one process | locks and unlocks a byte of its own, on one of two nodes |
//! | 16 processes | the same side by side, in one file |
//! | ping-pong | a process of each node: each wants the byte that the other has just had |

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::figure::Figure;
use super::figure::Of;
use super::figure::median;
use super::stacks::StackSample;
use crate::node::Node;
use crate::node::program_of;
use crate::scenarios::plock_client::PlockClient;
use crate::shared_fs::MOUNT;
use crate::stack::STEP_LIMIT;

/// Times what the distribution's stack does.
const BAR: f64 = 1.5;

const fn rate(name: &'static str) -> Figure {
    Figure::rate(name, "1/s").with_bar(Of::Ratio, BAR)
}

/// The figures of this bench: locks and unlocks a second.
pub(super) const FIGURES: &[Figure] = &[
    rate("alone, one process"),
    rate("alone, 16 processes"),
    rate("alone, ping-pong"),
    rate("owned, one process"),
    rate("owned, 16 processes"),
    rate("owned, ping-pong"),
];

/// Whether nodes may keep files.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    name: &'static str,
    settings: [&'static str; 2],
}

/// Every lock is agreed on.
pub(super) const ALONE: Case = Case {
    name: "alone",
    settings: ["plock_ownership = false", "plock_ownership=0"],
};

/// Nodes keep files that they use alone.
pub(super) const OWNED: Case = Case {
    name: "owned",
    settings: ["plock_ownership = true", "plock_ownership=1"],
};

/// The program of ctdb; it says once a second how many locks it took.
const PING_PONG: &str = "/opt/conclave/clients/ping_pong";

impl Case {
    /// The name, which is the prefix of the figures.
    pub(super) fn name(self) -> &'static str {
        self.name
    }

    /// Takes a sample of its figures.
    pub(super) async fn measure(self, sample: &mut StackSample<'_>) -> Result<()> {
        sample.mount("", Some(self.settings)).await?;
        let nodes = sample.cluster.nodes().to_vec();
        let count = sample.size.pick(1000, 100);
        let one = spun(&nodes[0], 1, count).await?;
        let many = spun(&nodes[0], 16, count / 8).await?;
        let seconds = sample.size.pick(8, 3);
        let passed = ping_pong(&nodes, seconds).await?;
        for (what, value) in [
            ("one process", one),
            ("16 processes", many),
            ("ping-pong", passed),
        ] {
            sample.add(&format!("{}, {what}", self.name), value)?;
        }
        Ok(())
    }
}

/// Locks and unlocks a second of so many processes of a node, each `count` times.
async fn spun(node: &Node, processes: usize, count: u64) -> Result<f64> {
    let file = format!("{MOUNT}/spun.{processes}");
    let mut clients = Vec::new();
    for _ in 0..processes {
        clients.push(PlockClient::start(node, &file).await?);
    }
    // The first lock of a file may find it somebody else's.
    clients[0].ask("spin 10").await?;
    for client in &clients {
        client.tell(&format!("spin {count}")).await?;
    }
    let mut rate = 0.0;
    for client in clients {
        let words = format!("spun {count} in ");
        let line = client.begins(&words).await?;
        let us = line
            .strip_prefix(&words)
            .and_then(|rest| rest.strip_suffix(" us"));
        let us: f64 = us.with_context(|| line.clone())?.parse()?;
        rate += 2.0 * count as f64 * 1e6 / us;
        client.quit().await?;
    }
    Ok(rate)
}

/// Locks a second of one of the nodes while all pass the bytes of a file round.
async fn ping_pong(nodes: &[Node], seconds: usize) -> Result<f64> {
    let bytes = nodes.len() + 1;
    // The program ends its lines for a terminal.
    let script = format!("{PING_PONG} {MOUNT}/ping-pong {bytes} | stdbuf -o0 tr '\\r' '\\n'");
    let mut players = Vec::new();
    for node in nodes {
        players.push(node.spawn("ping_pong", program_of(&["sh", "-c", &script]))?);
    }
    let rate = |line: &str| line.trim().strip_suffix(" locks/sec")?.parse::<f64>().ok();
    // Until all play, there is nobody to wait for.
    let player = players.last().context("no nodes")?;
    let limit = STEP_LIMIT + Duration::from_secs(seconds as u64);
    let mut rates = Vec::new();
    let mut since = player.position();
    while rates.len() < seconds {
        let is_rate = |line: &str| rate(line).is_some();
        let line = player.wait_for_line_after(since, limit, is_rate).await?;
        rates.extend(rate(&line));
        since = player.position();
    }
    for node in nodes {
        node.sh("pkill ping_pong").await?.ok()?;
    }
    for player in &players {
        player.wait(STEP_LIMIT).await?;
    }
    let steady = &rates[1..];
    ensure!(
        steady.iter().all(|rate| *rate > 0.0),
        "nothing passed: {rates:?}"
    );
    Ok(median(steady))
}
