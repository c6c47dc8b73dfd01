// SPDX-License-Identifier: GPL-2.0-only
//! Debian's Pacemaker under systemd, with groupd as `corosync.service` and a web server on GFS2.
//! Pacemaker controls dlm_controld and LVM, and n3 has the in-tree module. Every failure hits the
//! node that runs the service.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::corosync_tools::shows;
use super::lvmlockd::LVM_CONF;
use super::systemd;
use super::walkthrough;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::poll;
use crate::pacemaker::spec;
use crate::pacemaker::wait_for_status;
use crate::pacemaker::wait_until_idle;
use crate::provider::wait_for_full_ring;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pacemaker",
    about: "stock Pacemaker on groupd: power cut, partition, failed stop, standby, restarts",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const UNIT: &[u8] = include_bytes!("../../../cmand/groupd/systemd/groupd.service");

#[derive(Clone, Copy)]
enum Failure {
    PowerCut,
    Partition,
    FailedStop,
}

struct Site {
    cluster: Arc<Cluster>,
    stack: Stack,
    pacemaker: Pacemaker,
}

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = spec(ctx.kind(), 3).with_shared_disk(DISK_MIB);
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    let mut site = Site {
        stack: Stack::new(&cluster, |id| {
            if id == 3 {
                Module::InTree
            } else {
                Module::Ours
            }
        }),
        pacemaker: Pacemaker::new(&ctx.host().assets, &cluster, Fencing::Conclave, true)?,
        cluster,
    };
    let nodes = site.cluster.nodes().to_vec();
    ctx.timed("boot", site.boot(&nodes)).await?;
    ctx.timed("storage", make_storage(&nodes[0])).await?;
    ctx.timed("start", site.start(&nodes)).await?;
    ctx.timed("leave", site.leave()).await?;
    ctx.timed("kill", site.kill_groupd("KILL")).await?;
    ctx.timed("hang", site.kill_groupd("STOP")).await?;
    ctx.timed("restart", site.restart_groupd()).await?;
    ctx.timed("standby", site.standby()).await?;
    ctx.timed("tools", tools(site.cluster.node(1))).await?;
    for (name, failure) in [
        ("stop", Failure::FailedStop),
        ("partition", Failure::Partition),
        ("power", Failure::PowerCut),
    ] {
        let victim = [ctx.timed(name, site.fail(failure)).await?];
        ctx.timed("boot", site.boot(&victim)).await?;
        ctx.timed("rejoin", site.start(&victim)).await?;
    }
    ctx.timed("confirm", site.confirm()).await
}

pub(super) async fn prepare_lvm(node: &Node) -> Result<()> {
    // The lvmlockd agent deletes the line with this key.
    let config = LVM_CONF.replace("locking_type = 1", "");
    node.write_file("/etc/lvm/lvm.conf", config.as_bytes(), 0o644)
        .await?;
    step(node, "modprobe dm_mod; mkdir -p /run/lvm /run/lock/lvm").await
}

/// Makes the GFS2 on `data/web`, with either stack's dlm_controld.
pub(super) async fn make_storage(node: &Node) -> Result<()> {
    let script = format!(
        "set -ex; dlm_controld -s 0
         until grep -q . /sys/kernel/config/dlm/cluster/cluster_name; do sleep 0.2; done
         lvmlockd -g dlm
         vgcreate --shared data {DISK}; lvcreate -Zn -n web -l 100%FREE data
         {} /dev/data/web
         vgchange -an data; vgchange --lockstop; lvmlockctl --stop-lockspaces --wait 1
         until test -z \"$(dlm_tool ls)\"; do sleep 0.2; done
         kill $(pidof lvmlockd dlm_controld)
         while pidof lvmlockd dlm_controld; do sleep 0.2; done",
        GFS2_TOOLS.make
    );
    walkthrough::sh(node, &script).await.map(drop)
}

async fn tools(node: &Node) -> Result<()> {
    step(node, "pidof groupd && ! pidof corosync").await?;
    shows(node, "dlm_tool dump_config", "enable_quorum_lockspace=1").await?;
    step(node, "dlm_tool set_config enable_quorum_lockspace=0").await?;
    shows(node, "pcs status", "Online: [ n1 n2 n3 ]").await?;
    shows(node, "pcs status nodes corosync", "Online: n1 n2 n3").await?;
    shows(node, "crm status", "Started: [ n1 n2 n3 ]").await
}

impl Site {
    /// Starts systemd and `corosync.service`. No unit of Conclave is enabled.
    async fn boot(&self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            node.wait_until_up().await?;
            node.write_file("/usr/lib/systemd/system/groupd.service", UNIT, 0o644)
                .await?;
            prepare_lvm(node).await?;
            self.pacemaker.prepare(node).await?;
            // `migrate` finds the units relative to its own file.
            let script = format!(
                "systemctl --root=/ disable --quiet cmand fenced dlm_controld
                 cp --remove-destination {BIN}/cman_tool /usr/sbin"
            );
            systemd::begin_after(node, &self.stack, &script).await?;
        }
        for node in nodes {
            poll(node, "systemctl is-active multi-user.target").await?;
            let log = "journalctl -f -n all -u cmand -u fenced -u dlm_controld -u corosync";
            node.spawn_argv("journal", &["sh", "-c", log])?;
            let start = "cman_tool migrate && ! pidof cmand && systemctl start corosync";
            walkthrough::sh(node, start).await?;
        }
        // Pacemaker would fence a node that is still booting.
        wait_for_full_ring(&self.cluster).await
    }

    async fn start(&self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            step(node, "systemctl start pacemaker").await?;
        }
        for node in nodes {
            poll(node, "grep gfs2 /proc/mounts").await?;
            step(
                node,
                "systemctl is-active fenced && systemctl is-active dlm_controld",
            )
            .await?;
        }
        self.pacemaker.settle().await.map(drop)
    }

    /// `pcs cluster stop` ends a node's membership. With cmand alone, it is still offline for
    /// Pacemaker, and does not keep a resource from starting.
    async fn leave(&mut self) -> Result<()> {
        let node = self.holder().await?;
        let other = self.cluster.node(node.id() % 3 + 1).clone();
        walkthrough::sh(&node, "pcs cluster stop").await?;
        self.pacemaker.fails_over().await?;
        poll(&node, "! pidof cmand groupd fenced dlm_controld").await?;
        step(&node, "systemctl start cmand").await?;
        self.stack
            .wait_for_view(other.id(), &[1, 2, 3], STEP_LIMIT)
            .await?;
        let create = "pcs resource create new ocf:pacemaker:Dummy";
        walkthrough::sh(&other, create).await?;
        poll(&other, "crm_resource -r new --locate | grep 'running on'").await?;
        wait_for_status(&other, &format!("OFFLINE: [ {} ]", node.name())).await?;
        walkthrough::sh(&node, "pcs cluster start").await?;
        self.start(&[node]).await
    }

    async fn holder(&self) -> Result<Node> {
        Ok(self.cluster.node(self.pacemaker.check().await?).clone())
    }

    /// Returns the node that was reset.
    async fn fail(&mut self, failure: Failure) -> Result<Node> {
        let victim = self.holder().await?;
        let other = self.cluster.node(victim.id() % 3 + 1);
        match failure {
            Failure::PowerCut => victim.power_off().await?,
            Failure::Partition => victim.isolate(),
            Failure::FailedStop => {
                step(&victim, "touch /run/web.stuck").await?;
                step(other, "crm_resource -r service --ban").await?;
            }
        }
        self.pacemaker.expect_reset(&victim);
        self.pacemaker.fails_over().await?;
        step(other, "crm_resource -r service --clear").await?;
        victim.rejoin();
        Ok(victim)
    }

    /// The power switch fails together with the node, and the operator confirms that it is off.
    async fn confirm(&mut self) -> Result<()> {
        let victim = self.holder().await?;
        let other = self.cluster.node(victim.id() % 3 + 1).clone();
        for node in self.cluster.nodes() {
            step(node, &format!("mount --bind /bin/false {BIN}/fence_vm")).await?;
        }
        victim.power_off().await?;
        let is_blocked = "dlm_tool ls | grep 'new status.*fencing'";
        poll(&other, is_blocked).await?;
        wait_for_status(&other, "UNCLEAN").await?;
        let confirm = format!(
            "{is_blocked}; pcs stonith confirm {} --force",
            victim.name()
        );
        walkthrough::sh(&other, &confirm).await?;
        self.pacemaker.fails_over().await?;
        poll(&other, &format!("! {is_blocked}")).await
    }

    async fn standby(&mut self) -> Result<()> {
        let node = self.holder().await?;
        step(&node, "crm_standby -v on").await?;
        self.pacemaker.fails_over().await?;
        poll(&node, "! grep gfs2 /proc/mounts").await?;
        step(&node, "crm_standby -v off").await?;
        self.pacemaker.settle().await.map(drop)
    }

    /// An upgrade of Debian's corosync package does this. systemd restarts Pacemaker as well.
    async fn restart_groupd(&mut self) -> Result<()> {
        walkthrough::sh(&self.holder().await?, "systemctl restart corosync").await?;
        self.pacemaker.fails_over().await?;
        self.pacemaker.settle().await.map(drop)
    }

    /// In maintenance mode, the service keeps running while systemd replaces a groupd that has
    /// crashed or hangs.
    async fn kill_groupd(&self, signal: &str) -> Result<()> {
        let node = self.holder().await?;
        let server = async || anyhow::Ok(node.sh("pgrep -o busybox").await?.ok()?.text());
        let before = server().await?;
        let cmand = walkthrough::sh(&node, "systemctl show -P InvocationID cmand").await?;
        step(&node, "crm_attribute -n maintenance-mode -v true").await?;
        wait_until_idle(&node).await?;
        let kill = format!(
            "old=$(pidof pacemaker-controld); kill -{signal} $(pidof groupd)
             tail -f --pid $old /dev/null"
        );
        walkthrough::sh(&node, &kill).await?;
        wait_until_idle(&node).await?;
        step(&node, "crm_attribute -n maintenance-mode -v false").await?;
        self.pacemaker.settle().await?;
        ensure!(server().await? == before, "the web server was restarted");
        shows(&node, "systemctl show -P InvocationID cmand", &cmand).await?;
        Ok(())
    }
}
