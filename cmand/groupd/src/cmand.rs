// SPDX-License-Identifier: GPL-2.0-only
//! The connection to cmand. It never blocks, so that clients learn when cmand hangs.

mod link;

use std::io;
use std::path::Path;

use anyhow::Result;
use anyhow::anyhow;
use anyhow::bail;
use cluster_rt::client::ServerFrame;
use cluster_rt::config;
use cmand_client::Event;
use cmand_client::LinkState;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::binary;
use groupd_core::Cluster;
use groupd_core::GROUP;
use groupd_core::Groupd;
use groupd_core::Host;
use groupd_core::Instant;
use groupd_core::Node;
use groupd_core::NodeId;
use groupd_core::Reachability;

pub(crate) use link::Link;

#[derive(Debug)]
pub(crate) struct Cmand {
    pub(crate) link: Link,

    /// When the unanswered poll was sent.
    polled_at: Option<Instant>,
}

impl Cmand {
    pub(crate) fn connect(path: &Path, node: NodeId) -> io::Result<Self> {
        Ok(Self {
            link: Link::connect(path, node, GROUP, true)?,

            polled_at: None,
        })
    }

    /// Asks for the state of the nodes. The answer proves that cmand's membership thread runs.
    pub(crate) fn poll(&mut self, now: Instant) {
        if self.polled_at.is_none() {
            self.polled_at = Some(now);
            self.link.ask(Request::Nodes);
            self.link.ask(Request::Status);
        }
    }

    /// Passes cmand's output to the core. Returns whether that included a configuration.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        core: &mut Groupd,
        host: &mut dyn Host,
    ) -> Result<bool> {
        self.link.read()?;
        let mut is_reconfigured = false;
        while let Some(body) = self.link.take_body()? {
            if let Some((_, from, payload)) = binary::decode_message(body) {
                core.handle_message(now, from, payload, host);
                continue;
            }
            match serde_json::from_slice(body)? {
                ServerFrame::Event(event) => self.handle_event(now, event, core, host),
                ServerFrame::Reply { id, reply } => match reply {
                    Ok(Reply::Config(text)) => match cluster(&text) {
                        Ok(cluster) => {
                            core.configure(cluster, host);
                            is_reconfigured = true;
                        }
                        Err(error) => tracing::error!("{error}"),
                    },
                    Ok(Reply::Status(status)) => {
                        core.handle_blocked(!status.quorate && status.total_votes >= status.quorum);
                        core.handle_mismatches(!status.quorate && !status.foreign.is_empty(), host);
                        let window = status.maintenance.map(|it| window(&it, core.cluster()));
                        core.handle_window(now, window);
                    }
                    Ok(Reply::Nodes(nodes)) => {
                        if let Some(sent_at) = self.polled_at.take() {
                            core.handle_poll(sent_at, reachability(&nodes), host);
                        }
                    }
                    Ok(_) => {}
                    Err(refusal) => self.link.handle_refusal(id, &refusal)?,
                },
            }
        }
        Ok(is_reconfigured)
    }

    fn handle_event(&mut self, now: Instant, event: Event, core: &mut Groupd, host: &mut dyn Host) {
        self.link.handle_event(&event);
        match event {
            Event::View(view) => core.handle_view(now, view, host),
            Event::Quorum { quorate, .. } => {
                core.handle_quorum(quorate);
                // It may lack votes, or be blocked.
                self.link.ask(Request::Status);
            }
            Event::Group(group) if group.members.contains(&core.node()) => core.handle_group(group),
            // groupd is about to exit. Pacemaker may reset the node if it sees a loss of quorum.
            Event::Group(_) => {}
            Event::Expelled { reason } => {
                tracing::error!(
                    reason,
                    "this node was expelled; it is inquorate until it is reset"
                );

                core.handle_disconnect(now, host);
            }

            Event::Config { .. } => self.link.ask(Request::Config),
            Event::Ping
            | Event::Message { .. }
            | Event::Returned { .. }
            | Event::Tie(_)
            | Event::Remnant
            | Event::Late(_)
            | Event::PeerExpelled { .. } => {}
        }
    }
}

/// Asks cmand for this node's id and the configuration, and waits for the answers.
pub(crate) fn identify(path: &Path) -> Result<(NodeId, Cluster)> {
    let ask = |request| cmand_client::call(path, &request);
    match (ask(Request::Status)?, ask(Request::Config)?) {
        (Reply::Status(status), Reply::Config(text)) => Ok((status.node, cluster(&text)?)),
        _ => bail!("cmand sent an unexpected reply"),
    }
}

fn window(open: &cmand_client::Maintenance, cluster: &Cluster) -> (Vec<NodeId>, u64) {
    let covered = cluster
        .nodes
        .iter()
        .filter(|it| open.nodes.contains(&it.1.name));
    (covered.map(|it| *it.0).collect(), open.left_s * 1000)
}

fn reachability(nodes: &[cmand_client::Node]) -> Reachability {
    let working = [LinkState::Own, LinkState::Up, LinkState::Unsteady];
    let links = |node: &cmand_client::Node| {
        let links = node
            .links
            .iter()
            .filter(|link| working.contains(&link.state));
        (node.node, links.map(|link| link.link).collect())
    };
    nodes.iter().filter(|node| node.heard).map(links).collect()
}

pub(crate) fn cluster(text: &str) -> Result<Cluster> {
    let config = config::parse(text).map_err(|errors| {
        anyhow!(
            "cannot parse cmand's configuration: {}; after an upgrade, stop Pacemaker on this \
             node and restart groupd",
            errors[0]
        )
    })?;
    let node = |node: &config::Node| {
        let (name, addresses) = (node.name.clone(), node.addresses().collect());
        (
            NodeId(node.id),
            Node {
                name,
                votes: node.votes,
                addresses,
            },
        )
    };
    let consensus_ms = consensus_ms(&config);
    Ok(Cluster {
        is_permissive: config.is_permissive(),
        nodes: config.nodes.iter().map(node).collect(),
        name: config.cluster.name,
        config_version: config.cluster.config_version,
        expected_votes: config.cluster.expected_votes,
        absent: config
            .quorum
            .absent
            .iter()
            .map(|(id, votes)| (NodeId(*id), *votes))
            .collect(),
        two_node: config.quorum.two_node,
        has_witness: config.quorum.witness.is_some(),
        has_watchdog: config.watchdog.is_some(),
        wait_for_all: config.quorum.wait_for_all,
        last_man_standing: config.quorum.last_man_standing_s.is_some(),
        auto_tie_breaker: config.quorum.tie_breaker.is_some(),
        detection_ms: config.cluster.detection_ms,
        consensus_ms,
        hold_ms: config.groupd.hold_ms,
        tie_is_quorate: config.groupd.tie_is_quorate,
        has_fenced: config.fence.enabled,
        socket_group: config.groupd.socket_group,
        key_file: config.cluster.key_file,
    })
}

/// Assumes corosync's default ratio between `token` and `consensus`.
fn consensus_ms(config: &config::Config) -> u32 {
    if !config.groupd.includes_consensus {
        return 0;
    }
    let detection_ms = config.cluster.detection_ms;
    detection_ms - config::stock_timing::token_share_ms(detection_ms)
}
