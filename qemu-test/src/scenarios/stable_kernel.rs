// SPDX-License-Identifier: GPL-2.0-only
//! The Debian package under systemd, on the kernels of Debian's stable releases with their in-tree
//! lock manager. The nodes follow `docs/lvm.md`, and then fail and reboot in several ways.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::plock_client::PlockClient;
use super::walkthrough;
use super::walkthrough::LIMIT;
use super::walkthrough::Step;
use super::walkthrough::SystemDisk;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const LINUX_6_1: Scenario = Scenario {
    name: "linux-6.1",
    about: "the package, lvmlockd and GFS2 under systemd on Debian 12's kernel and its dlm.ko",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(2400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, "6.1")),
};

pub(super) const LINUX_6_12: Scenario = Scenario {
    name: "linux-6.12",
    about: "the same on Debian 13's kernel",
    run: |ctx| Box::pin(run(ctx, "6.12")),
    ..LINUX_6_1
};

const HOW_TO: &str = include_str!("../../../docs/lvm.md");

/// Creates files from short-lived processes, so that new lock requests never stop. Any error ends
/// it without the last line.
const CHURN: &str = "mkdir /srv/web/$(hostname); cd /srv/web/$(hostname); sync . ..; i=0
    until [ -e /run/stop ]; do i=$((i + 1)); touch $i & stat $i-no 2>&1 | grep -q 'No such'
        wait $!; echo $i; done; echo done";

/// Secure Boot locks the kernel down, which closes some of the module's files in debugfs.
const DUMP_UNDER_LOCKDOWN: &str = "cd /sys/kernel; dump() { dlm_tool lockdump lvm_data | sort; }
    mountpoint debug || mount -t debugfs none debug
    mountpoint security || mount -t securityfs none security
    dump >/run/before; grep 'gr PR' /run/before; echo integrity >security/lockdown
    if cat debug/dlm/lvm_data_locks; then exit 1; fi
    dump | diff /run/before -; dlm_tool lockdebug lvm_data | grep Granted";

/// Holds once a node has mounted the file system.
const IS_MOUNTED: &str = "test -s /srv/web/large.name";

struct Run<'a> {
    ctx: &'a Ctx,
    cluster: Arc<Cluster>,
    stack: Stack,
}

async fn run(ctx: Ctx, series: &'static str) -> Result<()> {
    let spec = walkthrough::spec(&ctx, Some(series)).tolerant();
    let cluster = ctx.boot(&spec).await?;
    let run = Run {
        ctx: &ctx,
        stack: Stack::new(&cluster, |_| Module::InTree),
        cluster,
    };
    let release = sh(run.cluster.node(1), "uname -r").await?;
    ensure!(release.starts_with(&format!("{series}.")), "{release}");
    // A node that starts much later than the others is fenced, so all install first.
    tokio::try_join!(run.install(1), run.install(2), run.install(3))?;
    let booted = async { tokio::try_join!(run.start(1), run.start(2), run.start(3)) };
    ctx.timed("systemd", booted).await?;
    ctx.timed("how-to", run.follow_how_to()).await?;
    ctx.timed("refresh", run.run_on_request()).await?;
    ctx.timed("waiter", run.kill_waiter()).await?;
    sh(run.cluster.node(1), DUMP_UNDER_LOCKDOWN).await?;
    let [n2, n3] = [2, 3].map(|id| SystemDisk::save(run.cluster.node(id)));
    let (n2, n3) = tokio::try_join!(n2, n3)?;
    ctx.timed("churn", run.die_under_churn()).await?;
    ctx.timed("back", run.boot_and_mount(3, &n3, "")).await?;
    ctx.timed("reboot", run.reboot_cleanly()).await?;
    ctx.timed("alone", run.boot_without_quorum(&n2, &n3)).await
}

impl Run<'_> {
    async fn install(&self, id: u32) -> Result<()> {
        let node = self.cluster.node(id);
        self.stack.prepare(id).await?;
        walkthrough::copy_packages(self.ctx, node).await?;
        // The package's scripts are slow under emulation, so only one node runs them.
        let install = match id {
            1 => {
                "cp /usr/sbin/dlm_tool /root/stock_dlm_tool
                dpkg -i /root/conclave_*.deb /root/conclave-base_*.deb"
            }
            _ => walkthrough::UNPACK,
        };
        sh(node, install).await.map(drop)
    }

    async fn start(&self, id: u32) -> Result<()> {
        let node = self.cluster.node(id);
        // The units load the module.
        let enable = "rmmod dlm; systemctl --root=/ enable cmand fenced dlm_controld";
        walkthrough::start_systemd(node, enable).await?;
        walkthrough::wait_for_boot(node).await?;
        self.stack.wait_for_view(id, &[1, 2, 3], LIMIT).await
    }

    async fn boot_and_mount(&self, id: u32, disk: &SystemDisk, script: &str) -> Result<()> {
        let node = self.cluster.node(id);
        disk.boot(self.ctx, node, script).await?;
        until(node, IS_MOUNTED).await
    }

    async fn follow_how_to(&self) -> Result<()> {
        let [n2, n3] = [2, 3].map(|id| self.cluster.node(id));
        let how_to = HOW_TO
            .replace("virtio-shared", "virtio-shared1")
            .replace("alpha:", "conclave:");
        for (who, step) in walkthrough::steps(&how_to) {
            if let Step::Command(command) = step {
                walkthrough::run(&self.cluster, who, command).await?;
            }
        }
        // More than the volume held before n1 extended it.
        sh(
            n2,
            "fallocate -l 420M /srv/web/large; echo grown >/srv/web/large.name",
        )
        .await?;
        sh(n3, "rm /srv/web/large").await.map(drop)
    }

    /// Debian's lvmlockd lacks libdlmcontrol, so the stock tool sends a request in its place.
    async fn run_on_request(&self) -> Result<()> {
        let request = "/root/stock_dlm_tool run_start 'lvm lvs data/missing'";
        sh(self.cluster.node(1), request).await?;
        let has_run = "journalctl -u dlm_controld | grep 'Failed to find .*data/missing'";
        until(self.cluster.node(2), has_run).await?;
        until(self.cluster.node(3), has_run).await
    }

    /// The request of a process that is killed while it waits must not be granted later.
    async fn kill_waiter(&self) -> Result<()> {
        let (node, file) = (self.cluster.node(1), "/srv/web/locked");
        let holder = PlockClient::start(self.cluster.node(2), file).await?;
        holder.expect("lock wr 0 10", "locked 0").await?;
        let waiter = PlockClient::start(node, file).await?;
        waiter.expect("wait wr 0 10", "waiting 0").await?;
        let waits = "dlm_tool plocks web | grep WAITING";
        node.wait_for_sh(waits, LIMIT).await?;
        waiter.kill().await?;
        node.wait_for_sh(&format!("! {waits}"), LIMIT).await?;
        holder.expect("unlock 0 10", "unlocked 0").await?;
        let next = PlockClient::start(self.cluster.node(3), file).await?;
        next.expect("lock wr 0 10", "locked 0").await?;
        tokio::try_join!(holder.quit(), next.quit()).map(drop)
    }

    /// n3 dies while the others make new lock requests.
    async fn die_under_churn(&self) -> Result<()> {
        let mut loads = Vec::new();
        for node in self.cluster.nodes() {
            let load = node.spawn_argv("churn", &["sh", "-ec", CHURN])?;
            load.wait_for_line(LIMIT, |line| line == "20").await?;
            loads.push(load);
        }
        self.cluster.node(3).power_off().await?;
        self.stack.wait_for_view(1, &[1, 2], LIMIT).await?;
        self.stack.wait_for_no_victims(1).await?;
        // Needs the dead node's locks and its journal replayed.
        sh(self.cluster.node(1), "touch /srv/web/n3/after").await?;
        for (node, load) in self.cluster.nodes().iter().zip(&loads[..2]) {
            sh(node, "touch /run/stop").await?;
            load.wait_for_line(LIMIT, |line| line == "done").await?;
        }
        Ok(())
    }

    /// A node with an active shared volume group leaves without being fenced.
    async fn reboot_cleanly(&self) -> Result<()> {
        let (node, fenced) = (
            self.cluster.node(2),
            self.cluster.power_log().events().len(),
        );
        let before = node.boot();
        node.spawn_argv("reboot", &["systemctl", "reboot"])?;
        let rebooted = || async { Ok(node.boot().is_some_and(|boot| Some(boot) != before)) };
        self.stack.wait("the reboot of n2", LIMIT, rebooted).await?;
        self.stack.wait_for_view(1, &[1, 3], LIMIT).await?;
        self.stack.wait_for_no_victims(1).await?;
        let events = self.cluster.power_log().events();
        ensure!(events.len() == fenced, "n2 was fenced: {events:?}");
        Ok(())
    }

    /// The other nodes lose power, and n2 boots alone. Only its mount may wait for quorum.
    async fn boot_without_quorum(&self, second: &SystemDisk, third: &SystemDisk) -> Result<()> {
        let [n1, n2, n3] = [1, 2, 3].map(|id| self.cluster.node(id));
        tokio::try_join!(n1.power_off(), n3.power_off())?;
        n3.power_on().await?;
        // n1 stays away and is fenced at startup, which need not take a minute.
        let sooner = "sed -i /post_join_delay_ms/d /etc/cluster/cluster.toml";
        second.boot(self.ctx, n2, sooner).await?;
        until(n2, "test -d /sys/kernel/dlm/lvm_global").await?;
        until(n2, "systemctl is-active systemd-user-sessions").await?;
        ensure!(self.stack.status(2).await?["quorate"] == false);
        self.boot_and_mount(3, third, sooner).await?;
        until(n2, IS_MOUNTED).await
    }
}
