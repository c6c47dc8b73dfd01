// SPDX-License-Identifier: GPL-2.0-only
//! A `two_node` pair under Pacemaker without fenced, as it ships, with GFS2 on Conclave's module.
//!
//! n1 wins a fence race and takes the service over. n2 boots into the partition, and mounts nothing
//! while n1 is unfenced, even after an unblock. After a power failure, n1 returns alone, and mounts
//! once the operator has run `pcs quorum unblock`.

use std::time::Duration;

use anyhow::Result;

use super::installed::HAS_OUR_MODULE;
use super::pacemaker_site::Controllers;
use super::pacemaker_site::PAGE;
use super::pacemaker_site::Site;
use super::pacemaker_site::cure_in;
use super::shared_log::IS_MOUNTED;
use super::shared_log::SHARED;
use super::shared_log::SharedLog;
use super::walkthrough::SystemDisk;
use super::walkthrough::sh;
use crate::node::Node;
use crate::pacemaker::storage_without_lvm;
use crate::pacemaker::wait_for_status;
use crate::pacemaker::wait_until_idle;
use crate::provider::corosync_conf;
use crate::provider::wait_for_full_ring;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::GFS2_TOOLS;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pacemaker-two-node-stonith",
    about: "a packaged pair without fenced: a fence race, and GFS2 after `pcs quorum unblock`",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// n1's lead in a fence race. It is more than `fence_ipmilan` takes on a busy host.
const LEAD_S: u32 = 20;

struct Pair {
    site: Site,
    log: SharedLog,
    n1: Node,
    n2: Node,
}

async fn run(ctx: Ctx) -> Result<()> {
    let site = Site::power_on(&ctx, 2, LEAD_S).await?;
    let mut pair = Pair {
        log: SharedLog::default(),
        n1: site.cluster.node(1).clone(),
        n2: site.cluster.node(2).clone(),
        site,
    };
    ctx.timed("install", pair.install()).await?;
    ctx.timed("start", pair.start()).await?;
    ctx.timed("partition", pair.partition()).await?;
    ctx.timed("unfenced", pair.unblock_beside_running_peer())
        .await?;
    ctx.timed("power", pair.lose_power()).await
}

impl Pair {
    async fn install(&self) -> Result<()> {
        let config = corosync_conf(&self.site.cluster, true)
            .replace("corosync_votequorum", "corosync_votequorum\n two_node: 1");
        let script = format!(
            "apt install -y /root/conclave-base_*.deb; cman_tool migrate --without-fenced; {}",
            cure_in(PAGE)?
        );
        let install = async |node: &Node| {
            self.site.install(node, &config).await?;
            sh(node, &script).await
        };
        tokio::try_join!(install(&self.n1), install(&self.n2)).map(drop)
    }

    /// Ends with GFS2 on both nodes, and the service on n2.
    async fn start(&mut self) -> Result<()> {
        sh(&self.n1, &format!("{} {DISK}", GFS2_TOOLS.make)).await?;
        self.on_both("systemctl start corosync").await?;
        wait_for_full_ring(&self.site.cluster).await?;
        self.on_both("systemctl start pacemaker").await?;
        self.site.pacemaker.settle().await?;
        let configure = format!(
            "crm_attribute --name no-quorum-policy --update freeze
             cibadmin --create --scope resources --xml-text \"{}\"",
            storage_without_lvm(SHARED)
        );
        sh(&self.n1, &configure).await?;
        self.log.append_everywhere(&self.site.cluster).await?;
        self.on_both(HAS_OUR_MODULE).await?;
        self.site.pacemaker.move_to(&self.n2).await
    }

    /// Ends with n2 booted, partitioned and inquorate. It cannot reach n1's controller.
    async fn partition(&mut self) -> Result<()> {
        let disk = SystemDisk::save(&self.n2).await?;
        let reset = self.n2.next_boot();
        self.n2.isolate();
        self.site.pacemaker.expect_reset(&self.n2);
        reset.await?;
        self.site.pacemaker.fails_over().await?;
        self.log.append(&self.n1).await?;
        self.boot_alone(&self.n2, &disk).await?;
        self.site.pacemaker.check().await.map(drop)
    }

    /// The operator takes the first step of `pcs quorum unblock`, but confirms nothing.
    async fn unblock_beside_running_peer(&mut self) -> Result<()> {
        let unblock = "corosync-cmapctl -s quorum.cancel_wait_for_all u8 1";
        sh(&self.n2, unblock).await?;
        wait_for_status(&self.n2, "partition with quorum").await?;
        wait_for_status(&self.n2, "Failed Fencing Actions").await?;
        wait_for_status(&self.n2, "n1: UNCLEAN").await?;
        let has_no_storage = format!("! {IS_MOUNTED} && ! pidof dlm_controld");
        sh(&self.n2, &has_no_storage).await?;
        self.log.append(&self.n1).await?;
        self.site.pacemaker.check().await.map(drop)
    }

    /// Both nodes and their controllers lose power. n1 returns long before n2.
    async fn lose_power(&mut self) -> Result<()> {
        let first_disk = SystemDisk::save(&self.n1).await?;
        let second_disk = SystemDisk::save(&self.n2).await?;
        self.n2.power_off().await?;
        self.n1.power_off().await?;
        self.n2.rejoin();

        self.n1.power_on().await?;
        self.boot_alone(&self.n1, &first_disk).await?;
        sh(&self.n1, "pcs quorum unblock --yes").await?;
        self.log.append(&self.n1).await?;
        sh(&self.n1, HAS_OUR_MODULE).await?;

        self.n2.power_on().await?;
        self.site
            .boot_again(&self.n2, &second_disk, Controllers::Reachable)
            .await?;
        self.log.append_everywhere(&self.site.cluster).await?;
        self.site.pacemaker.settle().await.map(drop)
    }

    /// Boots a node that reaches neither its peer nor the controllers. It must mount nothing.
    async fn boot_alone(&self, node: &Node, disk: &SystemDisk) -> Result<()> {
        self.site
            .boot_again(node, disk, Controllers::Unreachable)
            .await?;
        wait_for_status(node, "partition WITHOUT quorum").await?;
        wait_until_idle(node).await?;
        sh(node, &format!("! {IS_MOUNTED}")).await.map(drop)
    }

    async fn on_both(&self, script: &str) -> Result<()> {
        tokio::try_join!(sh(&self.n1, script), sh(&self.n2, script)).map(drop)
    }
}
