// SPDX-License-Identifier: GPL-2.0-only
//! The Debian package under systemd, on the kernels of Debian's stable releases with their in-tree
//! lock manager. The nodes follow `docs/lvm.md`, and then fail and reboot in several ways.
//!
//! A node's root is in memory, so every boot installs the package again and restores `/etc`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::plock_client::PlockClient;
use super::walkthrough;
use super::walkthrough::LIMIT;
use super::walkthrough::Step;
use super::walkthrough::sh;
use crate::cluster::Cluster;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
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

/// The settings that a disk would keep.
const SAVE: &str = "tar cf /run/disk.tar /etc/cluster /etc/fstab /etc/lvm /etc/systemd /srv/web \
                    --exclude '/srv/web/*'";

/// Creates files from short-lived processes, so that new lock requests never stop. Any error ends
/// it without the last line.
const CHURN: &str = "mkdir /srv/web/$(hostname); cd /srv/web/$(hostname); i=0
    until [ -e /run/stop ]; do i=$((i + 1)); touch $i & stat $i-no 2>&1 | grep -q 'No such'
        wait $!; echo $i; done; echo done";

struct Run {
    cluster: Arc<Cluster>,
    stack: Stack,
    package: Vec<u8>,
}

async fn run(ctx: Ctx, series: &'static str) -> Result<()> {
    let spec = ClusterSpec {
        series: Some(series),
        append: walkthrough::kernel_words(),
        ..ClusterSpec::new(ctx.kind(), 3)
            .with_shared_disk(768)
            .tolerant()
    };
    let cluster = ctx.boot(&spec).await?;
    let mut packages = walkthrough::packages(&ctx)?.into_iter();
    let package = packages.find(|(name, _)| name.starts_with("conclave_"));
    let run = Run {
        stack: Stack::new(&cluster, |_| Module::InTree),
        package: package.context("no package: cargo xtask deb")?.1,
        cluster,
    };
    let release = sh(run.cluster.node(1), "uname -r").await?;
    ensure!(release.starts_with(&format!("{series}.")), "{release}");
    let booted = async { tokio::try_join!(run.install(1), run.install(2), run.install(3)) };
    ctx.timed("systemd", booted).await?;
    ctx.timed("how-to", run.follow_how_to()).await?;
    sh(run.cluster.node(1), SAVE).await?;
    let disk = run.cluster.node(1).read_file("/run/disk.tar").await?;
    ctx.timed("waiter", run.kill_waiter()).await?;
    ctx.timed("churn", run.die_under_churn(&disk)).await?;
    ctx.timed("reboot", run.reboot_cleanly(&disk)).await?;
    ctx.timed("alone", run.boot_without_quorum(&disk)).await
}

impl Run {
    /// Installs the package and starts systemd after a script.
    async fn start(&self, id: u32, script: &str) -> Result<()> {
        let node = self.cluster.node(id);
        node.write_file("/run/conclave.deb", &self.package, 0o644)
            .await?;
        // As with a newly booted stock system, the units load the modules.
        let script = format!("dpkg -i /run/conclave.deb\n{script}");
        walkthrough::start_systemd(node, &script).await
    }

    async fn install(&self, id: u32) -> Result<()> {
        self.stack.prepare(id).await?;
        let enable = "rmmod dlm; systemctl --root=/ enable cmand fenced dlm_controld";
        self.start(id, enable).await?;
        walkthrough::wait_for_boot(self.cluster.node(id)).await?;
        self.stack.wait_for_view(id, &[1, 2, 3], LIMIT).await
    }

    /// Brings a node that was reset to the start of systemd, with its settings.
    async fn restore(&self, id: u32, disk: &[u8]) -> Result<()> {
        let node = self.cluster.node(id);
        node.wait_until_up().await?;
        node.write_file("/run/disk.tar", disk, 0o600).await?;
        self.start(id, "tar xf /run/disk.tar -C /").await
    }

    async fn wait_for_mount(&self, id: u32) -> Result<()> {
        let read = "grep grown /srv/web/large.name";
        self.cluster
            .node(id)
            .wait_for_sh(read, LIMIT)
            .await
            .map(drop)
    }

    async fn follow_how_to(&self) -> Result<()> {
        let [n1, n2, n3] = [1, 2, 3].map(|id| self.cluster.node(id));
        let how_to = HOW_TO
            .replace("virtio-shared", "virtio-shared1")
            .replace("alpha:", "conclave:");
        for (who, step) in walkthrough::steps(&how_to) {
            let Step::Command(command) = step else {
                continue;
            };
            if who == "all" {
                tokio::try_join!(sh(n1, command), sh(n2, command), sh(n3, command))?;
            } else {
                sh(walkthrough::named(&self.cluster, who)?, command).await?;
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

    /// n3 dies while the others make new lock requests. It then boots into a quorate cluster.
    async fn die_under_churn(&self, disk: &[u8]) -> Result<()> {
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
        self.restore(3, disk).await?;
        self.wait_for_mount(3).await
    }

    /// A node with an active shared volume group leaves without being fenced.
    async fn reboot_cleanly(&self, disk: &[u8]) -> Result<()> {
        let (node, fenced) = (
            self.cluster.node(2),
            self.cluster.power_log().events().len(),
        );
        let before = node.boot();
        node.spawn_argv("reboot", &["systemctl", "reboot"])?;
        self.stack.wait_for_view(1, &[1, 3], LIMIT).await?;
        self.stack.wait_for_no_victims(1).await?;
        let events = self.cluster.power_log().events();
        ensure!(events.len() == fenced, "n2 was fenced: {events:?}");
        let rebooted = || async { Ok(node.boot().is_some_and(|boot| Some(boot) != before)) };
        self.stack.wait("the reboot of n2", LIMIT, rebooted).await?;
        self.restore(2, disk).await?;
        self.wait_for_mount(2).await
    }

    /// After a total power failure, n1 boots alone. Its mount must wait for quorum, not fail.
    async fn boot_without_quorum(&self, disk: &[u8]) -> Result<()> {
        let [n1, n2, n3] = [1, 2, 3].map(|id| self.cluster.node(id));
        tokio::try_join!(n1.power_off(), n2.power_off(), n3.power_off())?;
        tokio::try_join!(n1.power_on(), n2.power_on(), n3.power_on())?;
        self.restore(1, disk).await?;
        n1.wait_for_sh("test -d /sys/kernel/dlm/lvm_global", LIMIT)
            .await?;
        ensure!(self.stack.status(1).await?["quorate"] == false);
        tokio::try_join!(self.restore(2, disk), self.restore(3, disk))?;
        for id in 1..=3 {
            self.wait_for_mount(id).await?;
        }
        Ok(())
    }
}
