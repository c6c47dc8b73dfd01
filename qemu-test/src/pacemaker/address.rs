// SPDX-License-Identifier: GPL-2.0-only
//! The checker of the service address: it is never up on two nodes.
//!
//! A node reports every 20 ms while it has the address. If two nodes have it, their reports
//! alternate, which shows as more moves than the scenario expects.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use tokio::sync::watch;

use super::LIMIT;
use crate::node::Node;

/// Only a local address can be bound.
const REPORTER: &str = r#"use Socket; $| = 1;
    while (socket my $probe, AF_INET, SOCK_DGRAM, 0) {
        print "up\n" if bind $probe, sockaddr_in(0, inet_aton($ARGV[0]));
        select undef, undef, undef, 0.02;
    }"#;

/// The service address and the nodes that have had it.
#[derive(Debug)]
pub(super) struct Address {
    pub(super) ip: Ipv4Addr,
    holders: watch::Sender<Vec<u32>>,
    expected_moves: usize,
}

impl Address {
    /// An unused address on the network of this node.
    pub(super) fn beside(node: &Node) -> Self {
        let [a, b, c, _] = node.address().octets();
        Address {
            ip: Ipv4Addr::new(a, b, c, 100),
            holders: watch::Sender::default(),
            expected_moves: 0,
        }
    }

    /// Follows a node until its next reset.
    pub(super) fn watch(&self, node: &Node) -> Result<()> {
        let reporter =
            node.spawn_argv("address", &["perl", "-e", REPORTER, &self.ip.to_string()])?;
        let (id, holders) = (node.id(), self.holders.clone());
        tokio::spawn(async move {
            let (mut seen, day) = (0, Duration::from_secs(86_400));
            while reporter
                .wait_for_line_after(seen, day, |line| line == "up")
                .await
                .is_ok()
            {
                seen = reporter.position();
                holders.send_modify(|holders| {
                    holders.push(id);
                    holders.dedup();
                });
            }
        });
        Ok(())
    }

    /// Expects the address to come up on another node.
    pub(super) fn expect_move(&mut self) {
        self.expected_moves += 1;
    }

    /// Waits for the expected moves and a fresh report, and returns the node that has the address.
    pub(super) async fn holder(&self) -> Result<u32> {
        let (mut reports, moves) = (self.holders.subscribe(), self.expected_moves);
        let moved = tokio::time::timeout(LIMIT, async {
            while reports.changed().await.is_ok() && reports.borrow().len() <= moves {}
        })
        .await;
        let holders = self.holders.borrow();
        let history = format!(
            "expected {moves} moves of the address; it was on {:?}",
            *holders
        );
        moved.with_context(|| history.clone())?;
        ensure!(holders.len() == moves + 1, history);
        Ok(holders[moves])
    }
}
