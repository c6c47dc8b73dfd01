// SPDX-License-Identifier: GPL-2.0-only
//! The GFS2 that Pacemaker mounts. It is stopped for each switch, and must return with its data.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::pacemaker::poll;
use crate::pacemaker::wait_until_idle;
use crate::scenarios::shared_log::SharedLog;
use crate::scenarios::walkthrough::sh;

/// The cloned resource, and a file on its file system.
pub(super) struct Mounts {
    clone: &'static str,
    pub(super) log: SharedLog,
}

impl Mounts {
    pub(super) fn of_clone(clone: &'static str) -> Self {
        Mounts {
            clone,
            log: SharedLog::default(),
        }
    }

    /// Starts the resource, and writes on every node.
    pub(super) async fn start(&mut self, cluster: &Cluster) -> Result<()> {
        self.set_role(cluster, "Started").await?;
        self.log.append_everywhere(cluster).await?;
        wait_until_idle(cluster.node(1)).await
    }

    pub(super) async fn stop(&self, cluster: &Cluster) -> Result<()> {
        self.set_role(cluster, "Stopped").await?;
        for node in cluster.nodes() {
            poll(node, "! pidof dlm_controld").await?;
        }
        wait_until_idle(cluster.node(1)).await
    }

    async fn set_role(&self, cluster: &Cluster, role: &str) -> Result<()> {
        let clone = self.clone;
        let command = format!("crm_resource -r {clone} --meta -p target-role -v {role}");
        sh(cluster.node(1), &command).await.map(drop)
    }
}
