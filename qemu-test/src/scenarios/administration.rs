// SPDX-License-Identifier: GPL-2.0-only
//! One script of an administrator's commands, under systemd and with pcsd, on corosync and on
//! Conclave. Both must give the exit status, nodes, placement and resets that the script lists.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::walkthrough;
use super::walkthrough::sh;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::poll;
use crate::pacemaker::spec;
use crate::power::Action;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;
use crate::spec::MEMORY_MAX_MIB;
use crate::stack::BIN;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "administration",
    about: "pcs, crm and corosync's tools create, change and destroy a cluster on Conclave",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(3000),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, true)),
};

pub(super) const STOCK: Scenario = Scenario {
    name: "administration-stock",
    about: "the same commands have the same results on corosync",
    run: |ctx| Box::pin(run(ctx, false)),
    ..SCENARIO
};

const SCRIPT: &str = include_str!("administration.txt");

const UNITS: [(&str, &str); 3] = [
    (
        "cmand",
        include_str!("../../../cmand/systemd/cmand.service"),
    ),
    (
        "fenced",
        include_str!("../../../fenced/systemd/fenced.service"),
    ),
    (
        "groupd",
        include_str!("../../../cmand/groupd/systemd/groupd.service"),
    ),
];

/// What a node's disk keeps across a reset.
const SAVE: &str = "cd /; tar cf run/disk.tar --ignore-failed-read etc/cluster etc/corosync \
    etc/pacemaker etc/systemd var/lib/cluster var/lib/corosync var/lib/pacemaker/cib var/lib/pcsd";

/// A line of the script.
#[derive(Debug)]
struct Step<'a> {
    node: &'a str,
    command: &'a str,
    status: &'a str,
    online: Vec<&'a str>,
    service: &'a str,
    resets: usize,
}

impl<'a> Step<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (outcome, action) = line.split_once('|')?;
        let (node, command) = action.trim().split_once("# ")?;
        let [status, online, service, resets] = Vec::from_iter(outcome.split_whitespace())[..]
        else {
            return None;
        };
        Some(Self {
            node,
            command,
            status,
            online: online.split(',').filter(|it| *it != "-").collect(),
            service,
            resets: resets.parse().ok()?,
        })
    }

    async fn run(&self, cluster: &Cluster) -> Result<()> {
        let script = format!("set +e; ({}) 2>&1 </dev/null; echo status $?", self.command);
        let output = sh(walkthrough::named(cluster, self.node)?, &script).await?;
        let status = output.trim_end().rsplit("status ").next();
        ensure!(status == Some(self.status), "it printed:\n{output}");
        Ok(())
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        if let Some(observer) = self.online.first() {
            let online = format!("Online: [ {} ]", self.online.join(" "));
            let service = match self.service {
                "-" => "! grep 'service.*Started' /run/status".to_owned(),
                node => format!("grep 'service.*Started {node}$' /run/status"),
            };
            let script = format!(
                "crmadmin -t 5s -S $(crmadmin -t 5s -qD) | grep S_IDLE && crm_mon -1 >/run/status &&
                 cat /run/status >&2 && grep -F '{online}' /run/status && {service}"
            );
            poll(
                walkthrough::named(cluster, observer)?,
                &format!("{{ {script}; }}"),
            )
            .await?;
        } else {
            for node in cluster.nodes() {
                poll(node, "! pidof pacemakerd corosync groupd cmand fenced").await?;
            }
        }
        let events = cluster.power_log().events().into_iter();
        let resets = events.filter(|it| matches!(it.request.action, Action::Reboot | Action::Off));
        let resets = resets.count();
        ensure!(resets == self.resets, "there were {resets} resets");
        Ok(())
    }
}

fn steps() -> Result<Vec<Step<'static>>> {
    let lines = SCRIPT
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    lines.map(|line| Step::parse(line).context(line)).collect()
}

async fn run(ctx: Ctx, is_ours: bool) -> Result<()> {
    let mut spec = spec(ctx.kind(), 3);
    spec.memory_mib = MEMORY_MAX_MIB;
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    let install = async |id| {
        let node = cluster.node(id);
        boot(&cluster, node, "rm /etc/corosync/corosync.conf").await?;
        if is_ours {
            sh(node, "cman_tool migrate --without-fenced").await?;
        }
        anyhow::Ok(())
    };
    ctx.timed("install", async {
        tokio::try_join!(install(1), install(2), install(3))
    })
    .await?;
    let (victim, mut resets) = (cluster.node(3), 0);
    for step in steps()? {
        let mut disk = None;
        if std::mem::replace(&mut resets, step.resets) < step.resets {
            sh(victim, SAVE).await?;
            disk = Some(victim.read_file("/run/disk.tar").await?);
        }
        let done = async {
            step.run(&cluster).await?;
            step.check(&cluster).await
        };
        ctx.timed(step.command, done).await?;
        if let Some(disk) = disk {
            victim.wait_until_up().await?;
            victim.write_file("/run/disk.tar", &disk, 0o600).await?;
            boot(&cluster, victim, "tar xf /run/disk.tar -C /").await?;
        }
    }
    let server = if is_ours { "groupd" } else { "corosync" };
    sh(cluster.node(1), &format!("pidof {server}"))
        .await
        .map(drop)
}

/// Installs both stacks, runs a script, and starts systemd and pcsd. A node gets a second address.
async fn boot(cluster: &Cluster, node: &Node, script: &str) -> Result<()> {
    for (name, text) in UNITS {
        let path = format!("/usr/lib/systemd/system/{name}.service");
        node.write_file(&path, text.as_bytes(), 0o644).await?;
    }
    let hosts = cluster
        .nodes()
        .iter()
        .map(|it| format!("{} {}\n", it.address(), it.name()));
    let (hosts, id, address) = (String::from_iter(hosts), node.id(), node.address());
    let install = format!(
        "cp {BIN}/cman* {BIN}/groupd {BIN}/fence_vm /usr/sbin
         echo '127.0.0.1 localhost\n{hosts}' >/etc/hosts; echo hacluster:secret | chpasswd
         ip address add 10.78.0.{id}/24 dev $(ip -o address show to {address} | cut -d' ' -f2)
         echo PCSD_WORKER_COUNT=1 >>/etc/default/pcsd; mkdir -p /run/resource-agents"
    );
    sh(node, &install).await?;
    walkthrough::start_systemd(node, script).await?;
    walkthrough::wait_for_boot(node).await?;
    node.spawn_argv("journal", &["journalctl", "-f", "-n", "all"])?;
    sh(node, "systemctl start pcsd").await.map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_line_is_a_step() {
        assert!(super::steps().unwrap().len() >= 40);
    }
}
