// SPDX-License-Identifier: GPL-2.0-only
//! pcs changes a migrated cluster that runs fenced and has GFS2 mounted. No node may be reset.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::poll;
use crate::pacemaker::wait_for_status;
use crate::scenarios::walkthrough;
use crate::scenarios::walkthrough::sh;

const TOML: &str = "/etc/cluster/cluster.toml";

/// Changes the key and the token timeout, and then removes n3 and adds it again.
pub(super) async fn run(cluster: &Cluster) -> Result<()> {
    let (n1, n3) = (cluster.node(1), cluster.node(3));
    for node in cluster.nodes() {
        walkthrough::start_sshd(cluster, node).await?;
        let script = "echo hacluster:secret | chpasswd; cp /etc/cluster/cluster.key /root/old.key
            echo PCSD_WORKER_COUNT=1 >>/etc/default/pcsd; systemctl start pcsd";
        sh(node, script).await?;
    }
    let script = "pcs host auth n1 n2 n3 -u hacluster -p secret; pcs cluster authkey corosync
        pcs cluster config update totem token=4000 token_coefficient=0";
    sh(n1, script).await?;
    // The token timeout, plus its default consensus of 1.2 times as much.
    let has_changed = format!(
        "! cmp /etc/cluster/cluster.key /root/old.key && grep 'detection_ms = 8800' {TOML}"
    );
    for node in cluster.nodes() {
        poll(node, &has_changed).await?;
    }
    sh(n1, &format!("sed /^config_version/d {TOML} >/root/n3.toml")).await?;
    sh(n1, "pcs cluster node remove n3").await?;
    wait_for_status(n1, "2 nodes configured").await?;
    sh(n1, &format!("! grep '\"n3\"' {TOML}")).await?;
    add(n1, n3).await
}

/// The steps of "Adding and removing nodes" for a cluster with fenced.
async fn add(member: &Node, new: &Node) -> Result<()> {
    sh(member, "cman_tool config edit --file /root/n3.toml").await?;
    poll(member, "grep 'name: n3' /etc/corosync/corosync.conf").await?;
    let script = format!(
        "cd /etc; ssh {} tar c -C /etc --ignore-failed-read cluster corosync pacemaker/authkey |
            tar x
         cman_tool migrate; pcs cluster start",
        member.name()
    );
    sh(new, &script).await.map(drop)
}
