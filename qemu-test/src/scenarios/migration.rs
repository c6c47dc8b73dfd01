// SPDX-License-Identifier: GPL-2.0-only
//! Pacemaker without fenced, as it ships: follows `docs/pacemaker.md` from corosync to Conclave and
//! back, while the web server keeps running.
//!
//! Debian's dlm_controld controls Conclave's module under a GFS2 on shared LVM. Between the two
//! switches, a node goes into standby. Later it freezes, Pacemaker fences it with `fence_ipmilan`,
//! and it returns by itself.

mod changes;
mod fenced;
mod mounts;
mod service;

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

pub(super) use self::fenced::FENCED;
use self::mounts::Mounts;
use self::service::UntouchedService;
use super::installed;
use super::installed::HAS_OUR_MODULE;
use super::installed::HEALTH;
use super::pacemaker::make_storage;
use super::pacemaker_site::Controllers;
use super::pacemaker_site::PAGE;
use super::pacemaker_site::Site;
use super::pacemaker_site::cure_in;
use super::shared_log::IS_MOUNTED;
use super::walkthrough;
use super::walkthrough::Step;
use super::walkthrough::SystemDisk;
use super::walkthrough::section;
use super::walkthrough::sh;
use crate::pacemaker::poll;
use crate::provider::corosync_conf;
use crate::provider::wait_for_full_ring;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "migration",
    about: "docs/pacemaker.md: from corosync to groupd and back; GFS2, IPMI and a frozen node",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(3000),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The library that Debian 13's `dlm_stonith` cannot load.
const LIBRARY: &str = "libstonithd.so.26";

/// The remedy of `docs/known-issues.md` for a stock dlm_controld that misses SIGTERM.
const NO_HELPER: &str = "mkdir -p /etc/dlm && echo enable_helper=0 >>/etc/dlm/dlm.conf";

/// The setting of `docs/lvm.md`.
const USE_LVMLOCKD: &str = "echo 'global { use_lvmlockd = 1 }' >>/etc/lvm/lvmlocal.conf";

struct Migration {
    site: Site,
    mounts: Mounts,
}

async fn run(ctx: Ctx) -> Result<()> {
    let steps = section(PAGE, "Migrating")?;
    let (there, back) = steps.split_once("To go back:").context("no way back")?;
    let mut migration = Migration {
        site: Site::power_on(&ctx, 3, 0).await?,
        mounts: Mounts::of_clone("storage-clone"),
    };
    let n1 = migration.site.cluster.node(1).clone();
    ctx.timed("corosync", migration.start_stock()).await?;
    ctx.timed("mount", migration.create_mounts()).await?;
    migration.site.pacemaker.move_to(&n1).await?;
    let service = UntouchedService::watch(&n1).await?;

    ctx.timed("there", migration.follow(there)).await?;
    migration.on_all("pidof groupd && ! pidof corosync").await?;
    migration.on_all(HAS_OUR_MODULE).await?;
    ctx.timed("cure", migration.cure_dlm_stonith()).await?;
    ctx.timed("standby", migration.standby()).await?;
    ctx.timed("failure", migration.fail_and_return()).await?;

    ctx.timed("back", migration.follow(back)).await?;
    migration
        .on_all("pidof corosync && ! pidof groupd cmand fenced")
        .await?;
    migration.site.pacemaker.check().await?;
    service.check().await
}

impl Migration {
    /// Starts corosync and Pacemaker, and makes the file system.
    async fn start_stock(&self) -> Result<()> {
        let cluster = &self.site.cluster;
        let config = corosync_conf(cluster, true);
        let [n1, n2, n3] = [1, 2, 3].map(|id| self.site.install(cluster.node(id), &config));
        tokio::try_join!(n1, n2, n3)?;
        self.on_all(USE_LVMLOCKD).await?;
        self.on_all(NO_HELPER).await?;
        self.on_all("systemctl start corosync").await?;
        wait_for_full_ring(cluster).await?;
        sh(cluster.node(1), "modprobe dlm").await?;
        make_storage(cluster.node(1)).await?;
        self.on_all("systemctl start pacemaker").await?;
        self.site.pacemaker.settle().await.map(drop)
    }

    /// Runs the page's pcs commands, which are its indented lines.
    async fn create_mounts(&mut self) -> Result<()> {
        let lines = section(PAGE, "A file system as a resource")?.lines();
        let commands = Vec::from_iter(lines.filter(|line| line.starts_with("    ")));
        sh(self.site.cluster.node(1), &commands.join("\n")).await?;
        self.mounts.start(&self.site.cluster).await
    }

    /// Runs the commands of one switch, and does what the prose asks for between them. Returns
    /// the output of `cman_tool migrate`.
    async fn follow(&mut self, text: &str) -> Result<()> {
        let cluster = &self.site.cluster;
        for (who, step) in walkthrough::steps(text) {
            let Step::Command(command) = step else {
                continue;
            };
            if command.starts_with("cman_tool migrate") {
                // One node after the other, so that the two stacks run side by side.
                for node in cluster.nodes() {
                    sh(node, command).await?;
                }
                self.site.pacemaker.settle().await?;
                continue;
            }
            if command.ends_with("maintenance-mode --update true") {
                self.mounts.stop(cluster).await?;
            }
            let script =
                walkthrough::with_package_file(command).replace("apt install", "apt install -y");
            walkthrough::run(cluster, who, &format!("cd /root; {script}")).await?;
            if command.ends_with("maintenance-mode --delete") {
                self.mounts.start(cluster).await?;
            }
        }
        Ok(())
    }

    /// `migrate` has made the link that `health` asks for. [`Self::fail_and_return`] needs it.
    async fn cure_dlm_stonith(&self) -> Result<()> {
        let node = self.site.cluster.node(1);
        sh(node, &format!("rm /usr/lib/x86_64-linux-gnu/{LIBRARY}")).await?;
        poll(node, &format!("/usr/sbin/{HEALTH} | grep {LIBRARY}")).await?;
        let (_, health) = installed::run(node, HEALTH).await?;
        sh(node, cure_in(&health)?).await?;
        poll(node, &format!("/usr/sbin/{HEALTH} >&2")).await
    }

    async fn standby(&mut self) -> Result<()> {
        let node = self.site.cluster.node(3);
        sh(node, "crm_standby --update on").await?;
        poll(node, &format!("! {IS_MOUNTED} && ! pidof dlm_controld")).await?;
        sh(node, "crm_standby --update off").await?;
        self.mounts.log.append(node).await?;
        self.site.pacemaker.settle().await.map(drop)
    }

    /// n3 has written last, so the others need its lock and its journal.
    async fn fail_and_return(&mut self) -> Result<()> {
        let cluster = &self.site.cluster;
        let victim = cluster.node(3);
        let disk = SystemDisk::save(victim).await?;
        let reset = victim.next_boot();
        victim.pause().await?;
        self.site.pacemaker.expect_reset(victim);
        self.mounts.log.append(cluster.node(1)).await?;
        self.site.pacemaker.check().await?;

        reset.await?;
        self.site
            .boot_again(victim, &disk, Controllers::Reachable)
            .await?;
        self.mounts.log.append_everywhere(cluster).await?;
        sh(victim, &format!("pidof groupd; {HAS_OUR_MODULE}")).await?;
        self.site.pacemaker.settle().await.map(drop)
    }

    async fn on_all(&self, script: &str) -> Result<()> {
        walkthrough::run(&self.site.cluster, "all", script).await
    }
}
