// SPDX-License-Identifier: GPL-2.0-only
//! The distribution's cluster software on the nodes of a cluster, as its packages have it: corosync
//! for membership, and its `dlm_controld`, which steers whichever lock manager is loaded. Nodes are
//! fenced by our agent for virtual machines, as by any other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use nix::sys::signal::Signal;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::provider::Provider;
use crate::provider::corosync_conf;
use crate::provider::wait_beside;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;

/// How long `dlm_controld` has to act on a signal before it gets the next.
const SIGNAL_INTERVAL: Duration = Duration::from_secs(2);

/// The daemons of one node.
#[derive(Clone, Debug)]
pub struct Daemons {
    /// The daemon for membership and quorum.
    pub corosync: Running,
    /// Lockspaces, fencing and POSIX locks.
    pub dlm_controld: Running,
}

/// Debian's corosync and dlm_controld on the nodes of a cluster.
#[derive(Debug)]
pub struct Distribution {
    cluster: Arc<Cluster>,
    /// The lock manager of each node.
    module: fn(u32) -> Module,
    provider: Provider,
    dlm_conf: String,
    daemons: Mutex<BTreeMap<u32, Daemons>>,
}

impl Distribution {
    /// Nothing runs yet; each node will load its lock manager.
    #[must_use]
    pub fn new(cluster: &Arc<Cluster>, module: fn(u32) -> Module) -> Self {
        Distribution {
            cluster: Arc::clone(cluster),
            module,
            provider: Provider::corosync(cluster, false),
            dlm_conf: dlm_conf(cluster),
            daemons: Mutex::default(),
        }
    }

    /// The same with cmand and groupd in place of corosync.
    #[must_use]
    pub fn on_groupd(mut self) -> Self {
        self.provider = Provider::unfenced(&self.cluster, "");
        self
    }

    /// The same with this token timeout, whatever the number of nodes.
    #[must_use]
    pub fn with_token(mut self, token: Duration) -> Self {
        let lines = format!("token: {}\n token_coefficient: 0", token.as_millis());
        self.provider =
            Provider::Corosync(corosync_conf(&self.cluster, false).replace("token: 3000", &lines));
        self
    }

    /// The same with this `dlm.conf`. A pair gets `two_node`, so that the survivor can fence.
    #[must_use]
    pub fn fenced_by(mut self, dlm_conf: String) -> Self {
        if self.cluster.nodes().len() == 2 {
            let config = corosync_conf(&self.cluster, false);
            self.provider =
                Provider::Corosync(config.replace("votequorum", "votequorum\n two_node: 1"));
        }
        self.dlm_conf = dlm_conf;
        self
    }

    /// The same with a line more in `dlm.conf`.
    #[must_use]
    pub fn with_dlm(mut self, line: &str) -> Self {
        self.dlm_conf = format!("{line}\n{}", self.dlm_conf);
        self
    }

    /// Starts everything on all nodes, and waits until they are one quorate cluster.
    pub async fn start(&self) -> Result<()> {
        for node in self.cluster.nodes() {
            self.start_corosync(node).await?;
        }
        for node in self.cluster.nodes() {
            self.start_dlm_controld(node).await?;
        }
        Ok(())
    }

    /// The same, but the last machine is no member and runs qnetd, without TLS.
    pub async fn start_with_qnetd(mut self) -> Result<()> {
        let (server, members) = self.cluster.nodes().split_last().context("no nodes")?;
        server.sh("mkdir -p /run/corosync-qnetd").await?.ok()?;
        let qnetd = server.spawn_argv("qnetd", &["corosync-qnetd", "-f", "-s", "off"])?;
        wait_beside(server, &qnetd, "corosync-qnetd-tool -s").await?;
        let config = corosync_conf(&self.cluster, false);
        let (config, _last) = config.rsplit_once(" node {").context("no node list")?;
        let device = format!(
            "votequorum\n device {{\n model: net\n votes: 1\n \
             net {{\n host: {}\n tls: off\n }}\n }}",
            server.address()
        );
        self.provider = Provider::Corosync(config.replace("votequorum", &device) + "}\n");
        for node in members {
            self.start_corosync(node).await?;
            node.sh("mkdir -p /run/corosync-qdevice").await?.ok()?;
            node.spawn_argv("qdevice", &["corosync-qdevice", "-f"])?;
        }
        let has_vote = format!(
            "corosync-quorumtool -s | grep 'Total votes: *{}'",
            members.len() + 1
        );
        for node in members {
            node.wait_for_sh(&has_vote, STEP_LIMIT).await?;
            self.start_dlm_controld(node).await?;
        }
        Ok(())
    }

    /// The same on one node that has booted (again).
    pub async fn start_on(&self, id: u32) -> Result<()> {
        let node = self.cluster.node(id);
        self.start_corosync(node).await?;
        self.start_dlm_controld(node).await
    }

    async fn start_corosync(&self, node: &Node) -> Result<()> {
        node.write_file("/etc/dlm/dlm.conf", self.dlm_conf.as_bytes(), 0o644)
            .await?;
        node.sh(&(self.module)(node.id()).load(node.kind()))
            .await?
            .ok()?;
        node.sh("mkdir -p /var/log/dlm_controld /run/dlm_controld")
            .await?
            .ok()?;
        let corosync = self.provider.start_on(node).await?;
        let mut all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(
            node.id(),
            Daemons {
                dlm_controld: corosync.clone(),
                corosync,
            },
        );
        Ok(())
    }

    async fn start_dlm_controld(&self, node: &Node) -> Result<()> {
        let quorate = "corosync-quorumtool -s | grep -q '^Quorate: *Yes'";
        node.wait_for_sh(quorate, STEP_LIMIT).await?;
        // Nodes that were never seen are off or about to come: none of them has anything.
        let argv = [
            "/usr/sbin/dlm_controld",
            "-D",
            "--enable_startup_fencing",
            "0",
        ];
        let daemon = node.spawn("dlm_controld", program_of(&argv))?;
        // The last that it tells a lock manager before there are lockspaces; it answers before
        // that.
        let local = format!("/sys/kernel/config/dlm/cluster/comms/{}/local", node.id());
        wait_beside(node, &daemon, &format!("grep -q 1 {local}")).await?;
        let mut all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        let daemons = all
            .get_mut(&node.id())
            .context("corosync was not started")?;
        daemons.dlm_controld = daemon;
        Ok(())
    }

    /// The daemons of a node.
    pub fn daemons(&self, id: u32) -> Result<Daemons> {
        let all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&id)
            .cloned()
            .with_context(|| format!("nothing was started on n{id}"))
    }

    /// Stops the daemons of one node cleanly, and leaves its modules loaded.
    pub async fn stop_daemons(&self, id: u32) -> Result<()> {
        let daemons = self.daemons(id)?;
        stop_dlm_controld(&daemons.dlm_controld).await?;
        daemons.corosync.stop(STEP_LIMIT).await.map(drop)
    }

    /// Ends the daemons of all nodes in good order and unloads the lock manager.
    pub async fn stop(&self) -> Result<()> {
        for node in self.cluster.nodes() {
            stop_dlm_controld(&self.daemons(node.id())?.dlm_controld).await?;
            node.sh(Module::UNLOAD).await?.ok()?;
        }
        for node in self.cluster.nodes() {
            self.daemons(node.id())?.corosync.stop(STEP_LIMIT).await?;
        }
        Ok(())
    }
}

/// Sends SIGTERM until the daemon has ended. Version 4.3.0 acts on the signal only when its `poll`
/// returns, and sleeps on if it came just before that call or was taken by its other thread. That
/// was seen when the same signal had just ended its helper.
async fn stop_dlm_controld(daemon: &Running) -> Result<()> {
    let mut end = std::pin::pin!(daemon.wait(STEP_LIMIT));
    loop {
        // Fails if it has just ended; if for another reason, the wait does.
        let _ = daemon.kill(Signal::SIGTERM as i32).await;
        if let Ok(end) = tokio::time::timeout(SIGNAL_INTERVAL, &mut end).await {
            return end.map(drop);
        }
    }
}

pub(crate) fn dlm_conf(cluster: &Cluster) -> String {
    let mut text = format!("device vm {BIN}/fence_vm action=reboot\n");
    for node in cluster.nodes() {
        text += &format!("connect vm node={} plug={}\n", node.id(), node.name());
    }
    text
}
