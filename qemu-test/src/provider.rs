// SPDX-License-Identifier: GPL-2.0-only
//! The daemons that serve corosync's client libraries on a node: corosync, or groupd on cmand.

use anyhow::Result;
use anyhow::bail;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::TOLERANT_DETECTION;
use crate::stack::configure;
use crate::stack::daemon_with;

/// A server for corosync's clients, with its configuration.
#[derive(Debug)]
pub(crate) enum Provider {
    /// Debian's corosync, with this `corosync.conf`.
    Corosync(String),
    /// Only cmand and groupd, with this `cluster.toml`.
    Unfenced(String),
    /// All our daemons.
    Fenced(Stack),
}

impl Provider {
    /// corosync with its default timeouts, unless the cluster must tolerate a loaded host.
    pub(crate) fn corosync(cluster: &Cluster, is_encrypted: bool) -> Self {
        Provider::Corosync(corosync_conf(cluster, is_encrypted))
    }

    /// groupd in a cluster without fenced. `more` continues the section `[cluster]`.
    pub(crate) fn unfenced(cluster: &Cluster, more: &str) -> Self {
        let mut text = "[cluster]\nname = \"conclave\"\n".to_owned();
        if cluster.is_tolerant() && !more.contains("detection_ms") {
            text += TOLERANT_DETECTION;
        }
        text += &format!("{more}\n[fence]\nenabled = false\n");
        for node in cluster.nodes() {
            let (id, name, address) = (node.id(), node.name(), node.address());
            text += &format!("[[node]]\nid = {id}\nname = \"{name}\"\naddress = \"{address}\"\n");
        }
        Provider::Unfenced(text)
    }

    /// groupd beside the other daemons of a stack.
    pub(crate) fn fenced(stack: Stack) -> Self {
        Provider::Fenced(stack.with_groupd())
    }

    /// Starts the daemons on all nodes, and waits until they form one quorate ring.
    pub(crate) async fn start(&self, cluster: &Cluster) -> Result<()> {
        for node in cluster.nodes() {
            self.start_on(node).await?;
        }
        wait_for_full_ring(cluster).await
    }

    /// Starts the daemons on a node, and returns the one that clients connect to.
    pub(crate) async fn start_on(&self, node: &Node) -> Result<Running> {
        match self {
            Provider::Corosync(config) => start_corosync(node, config).await,
            Provider::Unfenced(config) => {
                configure(node, config).await?;
                daemon_with(node, "cmand", &[]).await?;
                daemon_with(node, "groupd", &[]).await
            }
            Provider::Fenced(stack) => {
                let groupd = stack.start_on(node.id()).await?.groupd;
                Ok(groupd.expect("the stack was made with groupd"))
            }
        }
    }
}

/// The `corosync.conf` of [`Provider::corosync`].
pub(crate) fn corosync_conf(cluster: &Cluster, is_encrypted: bool) -> String {
    let (cipher, hash) = match is_encrypted {
        true => ("aes256", "sha256"),
        false => ("none", "none"),
    };
    let token = if cluster.is_tolerant() { 10_000 } else { 3000 };
    let mut text = format!(
        "totem {{\n version: 2\n cluster_name: conclave\n transport: knet\n token: {token}\n\
         crypto_cipher: {cipher}\n crypto_hash: {hash}\n}}\n\
         quorum {{\n provider: corosync_votequorum\n}}\n\
         logging {{\n to_stderr: yes\n to_syslog: no\n to_logfile: no\n}}\nnodelist {{\n"
    );
    for node in cluster.nodes() {
        let (id, name, address) = (node.id(), node.name(), node.address());
        text +=
            &format!(" node {{\n  nodeid: {id}\n  name: {name}\n  ring0_addr: {address}\n }}\n");
    }
    text + "}\n"
}

/// Waits until every node reports a quorate ring of all nodes.
pub(crate) async fn wait_for_full_ring(cluster: &Cluster) -> Result<()> {
    let count = cluster.nodes().len();
    let script = format!("corosync-quorumtool -s | grep -z 'Nodes: *{count}.*Quorate: *Yes'");
    for node in cluster.nodes() {
        node.wait_for_sh(&script, STEP_LIMIT).await?;
    }
    Ok(())
}

async fn start_corosync(node: &Node, config: &str) -> Result<Running> {
    node.write_file("/etc/corosync/corosync.conf", config.as_bytes(), 0o644)
        .await?;
    node.write_file("/etc/corosync/authkey", &[7; 256], 0o600)
        .await?;
    node.sh("mkdir -p /var/log/corosync /var/lib/corosync /run/corosync")
        .await?
        .ok()?;
    let corosync = node.spawn_argv("corosync", &["corosync", "-f"])?;
    // corosync answers once it has formed any membership.
    wait_beside(node, &corosync, "corosync-quorumtool -s | grep -q Nodes:").await?;
    Ok(corosync)
}

/// Waits until a script succeeds. Fails if the daemon exits first.
pub(crate) async fn wait_beside(node: &Node, daemon: &Running, script: &str) -> Result<()> {
    tokio::select! {
        ready = node.wait_for_sh(script, STEP_LIMIT) => ready.map(drop),
        end = daemon.wait(STEP_LIMIT) => {
            let lines = daemon.lines().join("\n");
            bail!("{}: a daemon ended: {end:?}: {lines}", node.name())
        }
    }
}
