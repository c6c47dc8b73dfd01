// SPDX-License-Identifier: GPL-2.0-only
//! A file on GFS2 to which the nodes append in turn. Each must find all earlier lines, also those
//! that only a dead node's journal has.

use anyhow::Result;
use anyhow::ensure;

use super::walkthrough::sh;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::poll;

/// Where the manual mounts the file system.
pub(super) const SHARED: &str = "/srv/shared";

/// Succeeds on a node that has mounted it.
pub(super) const IS_MOUNTED: &str = "grep gfs2 /proc/mounts";

/// The number of lines that the file must have.
#[derive(Debug, Default)]
pub(super) struct SharedLog {
    lines: usize,
}

impl SharedLog {
    /// Waits until the node has mounted the file system, and appends a line there.
    pub(super) async fn append(&mut self, node: &Node) -> Result<()> {
        poll(node, IS_MOUNTED).await?;
        let append = format!("cd {SHARED}; echo >>log; sync log; wc -l <log");
        let found = sh(node, &append).await?;
        self.lines += 1;
        ensure!(
            found == self.lines.to_string(),
            "{} finds {found} lines instead of {}",
            node.name(),
            self.lines
        );
        Ok(())
    }

    /// The same on each node in turn. The last one keeps the file's lock.
    pub(super) async fn append_everywhere(&mut self, cluster: &Cluster) -> Result<()> {
        for node in cluster.nodes() {
            self.append(node).await?;
        }
        Ok(())
    }
}
