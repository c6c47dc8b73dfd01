// SPDX-License-Identifier: GPL-2.0-only
//! The web server and its address, which no step of a migration may interrupt.

use anyhow::Result;
use anyhow::ensure;

use crate::node::Node;
use crate::node::Running;
use crate::scenarios::walkthrough::sh;

const SERVER_PID: &str = "pgrep -o busybox";

/// The service on one node, since the call of [`UntouchedService::watch`].
pub(super) struct UntouchedService {
    node: Node,
    server_pid: String,
    address_changes: Running,
}

impl UntouchedService {
    pub(super) async fn watch(node: &Node) -> Result<Self> {
        Ok(UntouchedService {
            node: node.clone(),
            server_pid: sh(node, SERVER_PID).await?,
            address_changes: node.spawn_argv("ip", &["ip", "-4", "monitor", "address"])?,
        })
    }

    pub(super) async fn check(&self) -> Result<()> {
        let server_pid = sh(&self.node, SERVER_PID).await?;
        ensure!(
            server_pid == self.server_pid,
            "the web server was restarted"
        );
        let is_watching = self.address_changes.end().is_none();
        let changes = self.address_changes.lines();
        ensure!(is_watching && changes.is_empty(), "ip monitor: {changes:?}");
        Ok(())
    }
}
