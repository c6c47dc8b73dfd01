// SPDX-License-Identifier: GPL-2.0-only
//! The machines of a Pacemaker user: Debian's complete boot, its corosync, Pacemaker and
//! dlm_controld, IPMI controllers, and Conclave's module. The package `conclave-base` lies in
//! `/root`, and the scenario installs it.

use std::sync::Arc;

use anyhow::Context;
use anyhow::Result;

use super::walkthrough;
use super::walkthrough::RESTORE;
use super::walkthrough::SystemDisk;
use super::walkthrough::sh;
use crate::bmc;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::spec;
use crate::scenario::Ctx;
use crate::shared_fs::DISK_MIB;
use crate::spec::MEMORY_MAX_MIB;
use crate::spec::UML_MODULE;

/// The manual's page for this setup.
pub(super) const PAGE: &str = include_str!("../../../docs/pacemaker.md");

const PACKAGE: &str = "conclave-base_";

/// Whether a node reaches the IPMI controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Controllers {
    Reachable,
    Unreachable,
}

/// The machines, and what Pacemaker is expected to have done on them.
pub(super) struct Site {
    pub(super) cluster: Arc<Cluster>,
    pub(super) pacemaker: Pacemaker,
}

impl Site {
    /// Powers the machines on. Pacemaker will wait `delay_s` before it fences n1.
    pub(super) async fn power_on(ctx: &Ctx, nodes: u32, delay_s: u32) -> Result<Self> {
        let mut spec = spec(ctx.kind(), nodes).with_shared_disk(DISK_MIB);
        spec.memory_mib = MEMORY_MAX_MIB;
        spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
        spec.files = walkthrough::packages(ctx, PACKAGE)?;
        let cluster = ctx.boot(&spec).await?;
        let fencing = Fencing::Ipmi { delay_s };
        Ok(Site {
            pacemaker: Pacemaker::new(&ctx.host().assets, &cluster, fencing, false)?,
            cluster,
        })
    }

    /// Boots a node for the first time. corosync and Pacemaker are enabled, but not started.
    pub(super) async fn install(&self, node: &Node, corosync_conf: &str) -> Result<()> {
        self.equip(node, Controllers::Reachable).await?;
        let path = "/etc/corosync/corosync.conf";
        node.write_file(path, corosync_conf.as_bytes(), 0o644)
            .await?;
        node.write_file("/etc/corosync/authkey", &[7; 256], 0o400)
            .await?;
        walkthrough::start_whole_systemd(node, "").await?;
        walkthrough::follow_journal(node).await?;
        let enable = "SYSTEMCTL_SKIP_SYSV=1 systemctl enable corosync pacemaker";
        sh(node, enable).await.map(drop)
    }

    /// Restores the system disk, which a test node loses at a reset. The units do the rest.
    pub(super) async fn boot_again(
        &self,
        node: &Node,
        disk: &SystemDisk,
        controllers: Controllers,
    ) -> Result<()> {
        node.wait_until_up().await?;
        self.equip(node, controllers).await?;
        disk.insert(node).await?;
        let script = format!("dpkg -x /root/{PACKAGE}*.deb /\n{RESTORE}");
        walkthrough::start_whole_systemd(node, &script).await?;
        walkthrough::follow_journal(node).await
    }

    async fn equip(&self, node: &Node, controllers: Controllers) -> Result<()> {
        match controllers {
            Controllers::Reachable => bmc::connect(&self.cluster, node).await?,
            Controllers::Unreachable => bmc::disconnect(node).await?,
        }
        self.pacemaker.prepare(node).await?;
        // No package has a module for User Mode Linux, so this does what such a package would.
        let module =
            format!("install -D -m 644 {UML_MODULE} /lib/modules/$(uname -r)/updates/dlm.ko");
        sh(node, &format!("{module}; depmod")).await.map(drop)
    }
}

/// The command that a text names as the cure for Debian 13's `dlm_stonith`.
pub(super) fn cure_in(text: &str) -> Result<&str> {
    let start = text.find("ln -s");
    let start = start.with_context(|| format!("no cure for dlm_stonith in:\n{text}"))?;
    let rest = &text[start..];
    let end = rest.find(['`', '\n']).unwrap_or(rest.len());
    Ok(&rest[..end])
}
