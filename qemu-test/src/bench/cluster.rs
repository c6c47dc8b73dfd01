// SPDX-License-Identifier: GPL-2.0-only
//! Membership daemons alone, cmand and Debian's corosync, both with encryption and their default
//! timeouts, on namespaces of this host.
//!
//! Messages are sent by a member of a group with 64 bytes each, on the last node, which decides on
//! no order; the time is that until the message is back at its sender, so until all nodes have it.

use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::figure::Figure;
use super::figure::Of;
use super::figure::Sheet;
use super::namespaces::Daemon;
use super::namespaces::Namespaces;
use super::sample::Size;
use crate::assets::Assets;
use crate::stack::BIN;
use crate::stack::Module;

/// How many nodes there are; one part of the bench for each.
pub(super) const SIZES: [u32; 4] = [3, 8, 16, 32];

/// All figures, part by part; the number in a name is that of the nodes.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("silent node, 3", "s").with_bar(Of::Ours, 1.1),
    Figure::cost("killed daemon, 3", "s").with_bar(Of::Ours, 0.1),
    Figure::cost("message p50, 3", "µs").with_bar(Of::Ratio, 0.7),
    Figure::cost("message p90, 3", "µs").with_bar(Of::Ratio, 1.0),
    Figure::rate("messages, 3", "1/s").with_bar(Of::Ratio, 1.5),
    Figure::cost("idle, 3", "% CPU").with_bar(Of::Ratio, 0.5),
    Figure::cost("memory, 3", "MB").with_bar(Of::Ours, 8.0),
    Figure::cost("silent node, 8", "s").with_bar(Of::Ours, 1.1),
    Figure::cost("killed daemon, 8", "s").with_bar(Of::Ours, 0.1),
    Figure::cost("message p50, 8", "µs"),
    Figure::cost("message p90, 8", "µs"),
    Figure::rate("messages, 8", "1/s").with_bar(Of::Ratio, 1.2),
    Figure::cost("idle, 8", "% CPU"),
    Figure::cost("memory, 8", "MB").with_bar(Of::Ours, 8.0),
    Figure::cost("silent node, 16", "s").with_bar(Of::Ours, 1.1),
    Figure::cost("killed daemon, 16", "s").with_bar(Of::Ours, 0.1),
    Figure::cost("message p50, 16", "µs"),
    Figure::cost("message p90, 16", "µs"),
    Figure::rate("messages, 16", "1/s").with_bar(Of::Ratio, 1.2),
    Figure::cost("idle, 16", "% CPU").with_bar(Of::Ratio, 0.5),
    Figure::cost("memory, 16", "MB").with_bar(Of::Ours, 8.0),
    Figure::cost("silent node, 32", "s").with_bar(Of::Ours, 1.1),
    Figure::cost("killed daemon, 32", "s").with_bar(Of::Ours, 0.1),
    Figure::cost("message p50, 32", "µs"),
    Figure::cost("message p90, 32", "µs"),
    Figure::rate("messages, 32", "1/s"),
    Figure::cost("idle, 32", "% CPU").with_bar(Of::Ours, 0.3),
    Figure::cost("memory, 32", "MB").with_bar(Of::Ours, 8.0),
];

/// More than any step takes: 32 nodes of corosync need a minute to give up one.
pub(super) const LIMIT: Duration = Duration::from_secs(180);

/// Processes of normal priority that work while times of messages are taken.
const BUSY: usize = 4;

/// After its members are complete a cluster has this time to come to rest.
pub(super) const REST: Duration = Duration::from_secs(2);

/// The daemons of one side on all nodes.
pub(super) struct Cluster<'a> {
    side: Module,
    nodes: &'a Namespaces,
    daemons: Vec<Daemon>,
}

/// Takes a sample of one side on so many nodes.
pub(super) async fn measure(
    assets: &Assets,
    side: Module,
    count: u32,
    size: Size,
    sheet: &mut Sheet,
) -> Result<()> {
    let nodes = Namespaces::new(assets, count).await?;
    let mut cluster = Cluster::start(side, &nodes).await?;
    let mut add = |what: &str, value| sheet.add(side, &format!("{what}, {count}"), value);

    tokio::time::sleep(REST).await;
    add("idle", cluster.idle(size.pick(10, 1)).await?)?;
    add("memory", cluster.memory()?)?;
    let busy = nodes.busy(BUSY)?;
    let [half, most] = cluster.latency(size.pick(2000, 20)).await?;
    drop(busy);
    add("message p50", half)?;
    add("message p90", most)?;
    add("messages", cluster.rate(size.pick(5, 1)).await?)?;
    add("killed daemon", cluster.lose_daemon().await?)?;
    add("silent node", cluster.lose_node().await?)
}

impl Cluster<'_> {
    /// Starts a daemon on each node; all are members of one view when this returns.
    pub(super) async fn start(side: Module, nodes: &Namespaces) -> Result<Cluster<'_>> {
        let mut cluster = Cluster {
            side,
            nodes,
            daemons: Vec::new(),
        };
        let begin = Instant::now();
        for node in nodes.all() {
            cluster.configure(node)?;
            let daemon = cluster.start_on(node).await?;
            cluster.daemons.push(daemon);
        }
        let count = cluster.daemons.len();
        let whole = cluster.seen_by(count, begin, count).await;
        whole.context("forming the cluster")?;
        Ok(cluster)
    }

    /// Both with what their documentation begins with, and nothing that is not needed.
    fn configure(&self, node: u32) -> Result<()> {
        let nodes = self.nodes.all();
        match self.side {
            Module::Ours => {
                let mut text = "[cluster]\nname = \"bench\"\nkey_file = \"/run/key\"\n".to_owned();
                for id in nodes {
                    let address = Namespaces::address(id);
                    text += &format!(
                        "[[node]]\nid = {id}\nname = \"n{id}\"\naddress = \"{address}\"\n"
                    );
                }
                self.nodes.write(node, "/run/key", &[7; 32])?;
                self.nodes.write(node, "/run/cluster.toml", text.as_bytes())
            }
            Module::InTree => {
                let mut text =
                    "totem {\n version: 2\n cluster_name: bench\n crypto_cipher: aes256\n \
                     crypto_hash: sha256\n}\nquorum {\n provider: corosync_votequorum\n}\n\
                     logging {\n to_stderr: yes\n to_syslog: no\n}\nnodelist {\n"
                        .to_owned();
                for id in nodes {
                    let address = Namespaces::address(id);
                    text += &format!(
                        " node {{\n  nodeid: {id}\n  name: n{id}\n  ring0_addr: {address}\n }}\n"
                    );
                }
                text += "}\n";
                self.nodes.write(node, "/etc/corosync/authkey", &[7; 256])?;
                let path = "/etc/corosync/corosync.conf";
                self.nodes.write(node, path, text.as_bytes())
            }
        }
    }

    async fn start_on(&self, node: u32) -> Result<Daemon> {
        let (program, name) = (format!("{BIN}/cmand"), format!("n{node}"));
        let ours = [
            &program,
            "--config",
            "/run/cluster.toml",
            "--node",
            &name,
            "--kernel",
            "off",
        ];
        let argv = match self.side {
            Module::Ours => &ours[..],
            Module::InTree => &["corosync", "-f"],
        };
        self.nodes.start(node, argv).await
    }

    /// When the last of the first so many nodes said, after an instant, that it is in a view of so
    /// many members.
    async fn seen_by(&mut self, count: usize, since: Instant, members: usize) -> Result<Instant> {
        let side = self.side;
        let is_it = |line: &str| says_view(side, line) == Some(members);
        let mut last = since;
        for (daemon, node) in self.daemons.iter_mut().take(count).zip(self.nodes.all()) {
            let seen = daemon.said(since, LIMIT, is_it).await;
            last = last.max(seen.with_context(|| format!("node {node}: {members} members"))?);
        }
        Ok(last)
    }

    /// Processor time of a daemon while nothing happens, percent.
    async fn idle(&self, seconds: u64) -> Result<f64> {
        let total = || {
            self.daemons
                .iter()
                .map(Daemon::cpu_time)
                .sum::<Result<f64>>()
        };
        let (begin, before) = (Instant::now(), total()?);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let used = total()? - before;
        Ok(100.0 * used / begin.elapsed().as_secs_f64() / self.daemons.len() as f64)
    }

    fn memory(&self) -> Result<f64> {
        let total: f64 = self
            .daemons
            .iter()
            .map(Daemon::resident)
            .sum::<Result<f64>>()?;
        Ok(total / self.daemons.len() as f64)
    }

    /// Runs the load of this side on the last node: the numbers it prints.
    async fn load(&self, what: &str, count: u32) -> Result<Vec<f64>> {
        let program = match self.side {
            Module::Ours => format!("{BIN}/group-load"),
            Module::InTree => "/opt/conclave/clients/cpgload".to_owned(),
        };
        let argv = [&program, what, &count.to_string()];
        let last = *self.nodes.all().end();
        let said = self.nodes.run(last, &argv, LIMIT).await?;
        let numbers = said.split(' ').map(str::parse).collect::<Result<_, _>>();
        numbers.with_context(|| format!("{program}: {said:?}"))
    }

    /// The median and the 90th percentile of message latency, µs.
    async fn latency(&self, count: u32) -> Result<[f64; 2]> {
        let numbers = self.load("latency", count).await?;
        numbers
            .first_chunk()
            .copied()
            .context("two numbers are printed")
    }

    async fn rate(&self, seconds: u32) -> Result<f64> {
        let numbers = self.load("rate", seconds).await?;
        ensure!(numbers.len() == 1, "one number is printed");
        Ok(numbers[0])
    }

    /// Seconds from the death of the last node's daemon until all others have a view without it. It
    /// is started again.
    async fn lose_daemon(&mut self) -> Result<f64> {
        let count = self.daemons.len();
        let begin = Instant::now();
        let mut victim = self.daemons.pop().context("there are nodes")?;
        victim.kill().await?;
        let seen = self.seen_by(count - 1, begin, count - 1).await?;
        let again = Instant::now();
        let daemon = self.start_on(*self.nodes.all().end()).await?;
        self.daemons.push(daemon);
        let whole = self.seen_by(count, again, count).await;
        whole.context("starting a daemon again")?;
        tokio::time::sleep(REST).await;
        Ok((seen - begin).as_secs_f64())
    }

    /// The same for a node whose cable is pulled.
    async fn lose_node(&mut self) -> Result<f64> {
        let count = self.daemons.len();
        let begin = Instant::now();
        self.nodes.plug(*self.nodes.all().end(), "down").await?;
        let seen = self.seen_by(count - 1, begin, count - 1).await?;
        Ok((seen - begin).as_secs_f64())
    }
}

/// The number of members, if a line of the log tells of a view.
fn says_view(side: Module, line: &str) -> Option<usize> {
    match side {
        Module::Ours => {
            let members = line.split("view: view=").nth(1)?.split("members=").nth(1)?;
            Some(members.split(' ').next()?.split(',').count())
        }
        Module::InTree => {
            let count = line.split("[QUORUM] Members[").nth(1)?;
            count.split(']').next()?.parse().ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_are_read_from_both_logs() {
        let ours = "INFO view: view=3 members=1,2 joined=none left=none failed=3 quorate=yes";
        let theirs = "Dec 18 17:30:01 [9] n1 corosync notice  [QUORUM] Members[2]: 1 2";
        assert_eq!(says_view(Module::Ours, ours), Some(2));
        assert_eq!(says_view(Module::InTree, theirs), Some(2));
        for line in ["", "group view: members=1", "[QUORUM] Sync members[2]: 1 2"] {
            assert_eq!(says_view(Module::Ours, line), None);
            assert_eq!(says_view(Module::InTree, line), None);
        }
    }

    #[test]
    fn each_size_has_each_figure() {
        for size in SIZES {
            let of_size = |figure: &&Figure| figure.name.ends_with(&format!(", {size}"));
            assert_eq!(
                FIGURES.iter().filter(of_size).count(),
                FIGURES.len() / SIZES.len()
            );
        }
    }
}
