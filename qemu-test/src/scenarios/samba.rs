// SPDX-License-Identifier: GPL-2.0-only
//! Follows `docs/samba.md` with Debian's Samba and CTDB, and cuts the power of CTDB's leader.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::init::mount_as_in_guide;
use super::installed;
use super::walkthrough;
use super::walkthrough::Step;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "samba",
    about: "docs/samba.md: every public address serves the same data, also after a power cut",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(2400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PAGE: &str = include_str!("../../../docs/samba.md");

/// Stands for `apt install`, because the nodes have no package archive. Their interfaces cannot
/// report a link, and their kernel has no packet filter, so they get neither ethtool nor iptables.
const INSTALL: &str = r#"mount -m -r /opt/conclave/samba/root.erofs /run/packages
    mount -t overlay -o lowerdir=/usr:/run/packages/usr packages /usr
    cd /run/packages; cp -r etc/ctdb /etc; cp -r var /; mkdir -p /etc/samba /run/samba
    echo 'ethtool() { echo "Link detected: yes"; }' >>/etc/ctdb/script.options
    systemctl daemon-reload"#;

/// The last bytes of the page's public addresses.
const PUBLIC: [u8; 3] = [201, 202, 203];

/// Samba's locks exclude each other only if all nodes print the same, nonzero number.
const FSID: &str = "stat -f -c %i /srv/shared";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = installed::spec(&ctx, 3);
    spec.memory_mib = 768;
    let cluster = installed::boot_as(&ctx, &spec).await?;
    ctx.timed("guide", mount_as_in_guide(&cluster)).await?;
    ctx.timed("page", follow_page(&cluster)).await?;
    let fsid = sh(cluster.node(1), FSID).await?;
    ensure!(fsid != "0", "GFS2 has no fsid");
    walkthrough::run(&cluster, "all", &format!("test $({FSID}) = {fsid}")).await?;

    // CTDB numbers the nodes from 0.
    let number: u32 = sh(cluster.node(1), "ctdb leader").await?.parse()?;
    let (leader, client) = (cluster.node(number + 1), cluster.node((number + 1) % 3 + 1));
    let address = await_one_address(leader).await?;
    sh(client, "head -c 3M /dev/urandom >/run/data").await?;
    sh(client, &smbclient(&address, "put /run/data data")).await?;
    for read in reads(client) {
        sh(client, &read).await?;
    }

    leader.power_off().await?;
    let failover = async {
        for read in reads(client) {
            until(client, &read).await?;
        }
        anyhow::Ok(())
    };
    ctx.timed("failover", failover).await?;
    sh(client, &smbclient(&address, "put /run/data after")).await?;
    sh(client, "cmp /run/data /srv/shared/files/after").await?;
    let is_fenced = format!("fence_tool history | grep '{} *fenced by'", leader.name());
    until(client, &is_fenced).await
}

async fn follow_page(cluster: &Cluster) -> Result<()> {
    let n1 = cluster.node(1);
    let interface = format!("ip -o address show to {} | cut -d' ' -f2", n1.address());
    // The rig's clients share the nodes' network.
    let page = PAGE
        .replace("10.77.1.", &prefix(n1))
        .replace("192.0.2.", &prefix(n1))
        .replace("eth1", &sh(n1, &interface).await?);
    for (who, step) in walkthrough::steps(&page) {
        match step {
            Step::File { path, text } => {
                for node in cluster.nodes() {
                    node.write_file(path, text.as_bytes(), 0o644).await?;
                }
            }
            Step::Await { command, text } => {
                for node in cluster.nodes() {
                    walkthrough::await_output(node, command, text).await?;
                }
                // An address that is still to move would break a connection.
                for node in cluster.nodes() {
                    await_one_address(node).await?;
                }
            }
            Step::Command(command) if command.starts_with("apt install") => {
                walkthrough::run(cluster, who, INSTALL).await?
            }
            Step::Command(command) => walkthrough::run(cluster, who, command).await?,
        }
    }
    Ok(())
}

/// The first three bytes of the nodes' addresses, with a final dot.
fn prefix(node: &Node) -> String {
    format!("10.77.{}.", node.address().octets()[2])
}

/// Waits until a node has exactly one public address, and returns it.
async fn await_one_address(node: &Node) -> Result<String> {
    let list = format!("ip -o address | grep -o '{}20[0-9]/'", prefix(node));
    until(node, &format!("test $({list} | wc -l) = 1")).await?;
    let found = sh(node, &list).await?;
    let address = found.strip_suffix('/').context("no public address")?;
    Ok(address.to_owned())
}

fn smbclient(address: &str, command: &str) -> String {
    format!("smbclient //{address}/share -U ada%change-me -c '{command}'")
}

/// For each public address, a script that succeeds if it serves the client's data.
fn reads(client: &Node) -> [String; 3] {
    PUBLIC.map(|last| {
        let get = smbclient(&format!("{}{last}", prefix(client)), "get data /run/read");
        format!("rm -f /run/read && {get} && cmp /run/data /run/read")
    })
}
