// SPDX-License-Identifier: GPL-2.0-only
//! Debian's Pacemaker under systemd, with groupd as `corosync.service` and a web server on GFS2.
//! Every failure hits the node that runs the service.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::corosync_tools::shows;
use super::systemd;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::poll;
use crate::pacemaker::spec;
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
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pacemaker",
    about: "stock Pacemaker on groupd: power cut, partition, failed stop, standby, restarts",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const UNIT: &[u8] = include_bytes!("../../../cmand/groupd/systemd/groupd.service");

/// The operator's commands to replace corosync.
const ACTIVATE: &str = "mkdir -p /etc/systemd/system/corosync.service.d
    ln -s /usr/lib/systemd/system/groupd.service \
        /etc/systemd/system/corosync.service.d/conclave.conf";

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
        stack: Stack::new(&cluster, |_| Module::Ours),
        pacemaker: Pacemaker::new(&ctx.host().assets, &cluster, Fencing::Conclave, true)?,
        cluster,
    };
    step(site.cluster.node(1), &format!("{} {DISK}", GFS2_TOOLS.make)).await?;
    ctx.timed("start", site.boot(site.cluster.nodes())).await?;
    ctx.timed("kill", site.kill_groupd()).await?;
    ctx.timed("restart", site.restart_groupd()).await?;
    ctx.timed("standby", site.standby()).await?;
    ctx.timed("tools", tools(site.cluster.node(1))).await?;
    for (name, failure) in [
        ("stop", Failure::FailedStop),
        ("partition", Failure::Partition),
    ] {
        let victim = ctx.timed(name, site.fail(failure)).await?;
        ctx.timed("rejoin", site.boot(&[victim])).await?;
    }
    ctx.timed("power", site.fail(Failure::PowerCut))
        .await
        .map(drop)
}

async fn tools(node: &Node) -> Result<()> {
    step(node, "pidof groupd && ! pidof corosync").await?;
    shows(node, "pcs status", "Online: [ n1 n2 n3 ]").await?;
    shows(node, "pcs status nodes corosync", "Online: n1 n2 n3").await?;
    shows(node, "crm status", "Started: [ n1 n2 n3 ]").await
}

impl Site {
    async fn boot(&self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            node.wait_until_up().await?;
            node.write_file("/usr/lib/systemd/system/groupd.service", UNIT, 0o644)
                .await?;
            step(node, ACTIVATE).await?;
            self.pacemaker.prepare(node).await?;
        }
        // Close together, or startup fencing resets the last node.
        for node in nodes {
            systemd::begin(node, &self.stack).await?;
        }
        for node in nodes {
            poll(node, "systemctl is-active dlm_controld").await?;
            let log = "journalctl -f -n all -u cmand -u fenced -u dlm_controld -u corosync";
            node.spawn_argv("journal", &["sh", "-c", log])?;
            step(node, "systemctl start corosync").await?;
        }
        // Pacemaker would fence a node that is still booting.
        wait_for_full_ring(&self.cluster).await?;
        for node in nodes {
            step(node, "systemctl start pacemaker").await?;
        }
        self.pacemaker.settle().await.map(drop)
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
        step(&self.holder().await?, "systemctl restart corosync").await?;
        self.pacemaker.fails_over().await?;
        self.pacemaker.settle().await.map(drop)
    }

    /// In maintenance mode, the service keeps running while systemd replaces a crashed groupd.
    async fn kill_groupd(&self) -> Result<()> {
        let node = self.holder().await?;
        let server = async || anyhow::Ok(node.sh("pgrep -o busybox").await?.ok()?.text());
        let before = server().await?;
        step(&node, "crm_attribute -n maintenance-mode -v true").await?;
        wait_until_idle(&node).await?;
        let kill = "old=$(pidof pacemaker-controld) && kill -KILL $(pidof groupd) &&
                    tail -f --pid $old /dev/null";
        step(&node, kill).await?;
        wait_until_idle(&node).await?;
        step(&node, "crm_attribute -n maintenance-mode -v false").await?;
        self.pacemaker.settle().await?;
        ensure!(server().await? == before, "the web server was restarted");
        Ok(())
    }
}
