// SPDX-License-Identifier: GPL-2.0-only
//! Debian's Pacemaker with a web service, for scenarios and benches. The caller starts corosync or
//! groupd, causes failures, and declares the moves and resets that they must lead to.

mod address;
mod cib;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use self::address::Address;
pub(crate) use self::cib::Fencing;
pub(crate) use self::cib::storage;
pub(crate) use self::cib::storage_without_lvm;
use crate::assets::Assets;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::program_of;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;

/// More time than Pacemaker needs for any recovery on a busy host.
const LIMIT: Duration = Duration::from_secs(180);

/// Requests the page at an address until it names the given node.
const BROWSER: &str = r#"use IO::Socket::INET; $SIG{PIPE} = "IGNORE";
    until ($page =~ /^$ARGV[1]$/m) {
        select undef, undef, undef, 0.01;
        my $server = IO::Socket::INET->new(PeerAddr => "$ARGV[0]:80", Timeout => 0.05) or next;
        print $server "GET / HTTP/1.0\r\n\r\n";
        $page = join "", <$server>;
    }"#;

/// Nodes with enough memory for Pacemaker.
pub(crate) fn spec(kind: Kind, nodes: u32) -> ClusterSpec {
    ClusterSpec {
        memory_mib: 768,
        cpus: 1,
        ..ClusterSpec::new(kind, nodes).with_image()
    }
}

/// Pacemaker on the nodes of a cluster.
#[derive(Debug)]
pub(crate) struct Pacemaker {
    cluster: Arc<Cluster>,
    cib: String,
    fencing: Fencing,
    busybox: Vec<u8>,
    address: Address,
    expected_resets: Vec<String>,
}

impl Pacemaker {
    /// Nothing runs yet. With `has_gfs2`, Pacemaker mounts the shared volume `data/web` for the web
    /// server, with the resources that vendors' guides create.
    pub(crate) fn new(
        assets: &Assets,
        cluster: &Arc<Cluster>,
        fencing: Fencing,
        has_gfs2: bool,
    ) -> Result<Self> {
        let address = Address::beside(cluster.node(1));
        Ok(Pacemaker {
            cluster: Arc::clone(cluster),
            cib: cib::render(cluster.nodes(), address.ip, fencing, has_gfs2),
            fencing,
            busybox: std::fs::read(assets.busybox()?).context("reading busybox")?,
            address,
            expected_resets: Vec::new(),
        })
    }

    /// Installs the CIB and the agents on a node that has booted.
    pub(crate) async fn prepare(&self, node: &Node) -> Result<()> {
        let (agent, cib) = (
            include_bytes!("pacemaker/web.sh"),
            "/var/lib/pacemaker/cib/cib.xml",
        );
        node.write_file("/usr/lib/ocf/resource.d/test/web", agent, 0o755)
            .await?;
        node.write_file("/opt/busybox", &self.busybox, 0o755)
            .await?;
        node.write_file(cib, self.cib.as_bytes(), 0o600).await?;
        let script =
            format!("chown hacluster:haclient {cib} && mkdir -p {MOUNT} /run/resource-agents");
        step(node, &script).await?;
        let has_our_agent = matches!(self.fencing, Fencing::Conclave | Fencing::Switch { .. });
        if has_our_agent {
            step(node, &format!("ln -sf {BIN}/fence_* /usr/sbin/")).await?;
        }
        let log = "tail -n +1 -F /var/log/pacemaker/pacemaker.log | grep --line-buffered -v info:";
        node.spawn_argv("pacemaker", &["sh", "-c", log])?;
        self.address.watch(node)
    }

    /// Prepares a node and starts Pacemaker without systemd.
    pub(crate) async fn start_on(&self, node: &Node) -> Result<()> {
        self.prepare(node).await?;
        node.spawn_argv("pacemakerd", &["pacemakerd"]).map(drop)
    }

    /// The same on all nodes. Returns the node that runs the service.
    pub(crate) async fn start(&self) -> Result<u32> {
        for node in self.cluster.nodes() {
            self.start_on(node).await?;
        }
        self.settle().await
    }

    /// Waits until all nodes are online and no action is pending, and then runs [`Self::check`].
    pub(crate) async fn settle(&self) -> Result<u32> {
        let names: Vec<&str> = self.cluster.nodes().iter().map(Node::name).collect();
        for node in self.cluster.nodes() {
            wait_for_status(node, &format!("Online: [ {} ]", names.join(" "))).await?;
        }
        wait_until_idle(self.cluster.node(1)).await?;
        self.check().await
    }

    /// Checks that the service answers, and that exactly the expected moves and resets have
    /// happened. Returns the node that runs the service.
    pub(crate) async fn check(&self) -> Result<u32> {
        let holder = self.cluster.node(self.address.holder().await?);
        self.browse(holder, holder.name()).await?;
        let events = self.cluster.power_log().events().into_iter();
        let resets = events.filter(|event| event.request.action.cuts_power());
        let resets: Vec<String> = resets.filter_map(|event| event.request.plug).collect();
        let expected = &self.expected_resets;
        ensure!(
            resets == *expected,
            "{resets:?} were reset instead of {expected:?}"
        );
        self.address.holder().await
    }

    /// Waits until `client` gets the page from a node whose name matches the pattern `server`.
    pub(crate) async fn browse(&self, client: &Node, server: &str) -> Result<()> {
        let program = program_of(&["perl", "-e", BROWSER, &self.address.ip.to_string(), server]);
        let answered = client.run(program, LIMIT).await?.ok();
        answered.map(drop).context("the web server does not answer")
    }

    /// Expects one more reset of this node by the power switch.
    pub(crate) fn expect_reset(&mut self, node: &Node) {
        self.expected_resets.push(node.name().to_owned());
    }

    /// Waits until the service has moved once, and returns its new node.
    pub(crate) async fn fails_over(&mut self) -> Result<u32> {
        self.address.expect_move();
        self.check().await
    }

    /// Moves the service to a node, unless it runs there.
    pub(crate) async fn move_to(&mut self, node: &Node) -> Result<()> {
        if self.check().await? != node.id() {
            step(node, "crm_resource -r service --move --node $(hostname)").await?;
            self.fails_over().await?;
            step(node, "crm_resource -r service --clear").await?;
        }
        ensure!(
            self.settle().await? == node.id(),
            "the service is on another node"
        );
        Ok(())
    }
}

/// Waits until `crm_mon` shows this text on a node.
pub(crate) async fn wait_for_status(node: &Node, text: &str) -> Result<()> {
    poll(
        node,
        &format!("crm_mon -1 | tee /dev/stderr | grep -F '{text}'"),
    )
    .await
}

/// Waits until the coordinator of a node's partition has nothing left to do.
pub(crate) async fn wait_until_idle(node: &Node) -> Result<()> {
    poll(
        node,
        "crmadmin -t 5s -S $(crmadmin -t 5s -qD) | grep S_IDLE",
    )
    .await
}

/// Waits until a script succeeds. Running Pacemaker's tools back to back would starve its daemons.
pub(crate) async fn poll(node: &Node, script: &str) -> Result<()> {
    let script = format!("{script} || ! sleep 1");
    node.wait_for_sh(&script, LIMIT).await.map(drop)
}
