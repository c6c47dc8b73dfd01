// SPDX-License-Identifier: GPL-2.0-only
//! The daemon's settings from the configuration.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::hash::Hasher;
use std::hash::RandomState;
use std::path::Path;
use std::sync::Arc;

use cluster_rt::config::Config;
use cluster_rt::config::IdentityError;
use cluster_rt::config::Node;
use fence_agent::AgentCall;
use fence_agent::Plan;
use fence_agent::PlanError;
use fenced_core::NodeId;
use fenced_core::node::Digest;
use fenced_core::turns::TieTimes;
use pill_disk::Disks;
use sha2::Digest as _;
use sha2::Sha256;

use crate::watchdog::Watchdog;

/// The daemon's settings from the configuration.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Name of the cluster.
    pub(crate) cluster: String,
    /// The `config_version` of the file.
    pub(crate) version: u32,
    pub(crate) domain: fenced_core::Config,
    pub(crate) plan: Plan,
    pub(crate) storage: storage_core::Settings,
    pub(crate) self_reboot: bool,
    pub(crate) watchdog: Option<Arc<Watchdog>>,
    /// cmand reports ties between two voters. With a witness it does so only at bootstrap.
    pub(crate) two_node: bool,
}

impl Settings {
    /// `credentials`: the directory in which the service manager leaves secrets.
    ///
    /// # Errors
    /// When fenced is disabled, this machine is none of the configured nodes, or secrets of a
    /// device cannot be read.
    pub(crate) fn new(
        config: &Config,
        name: Option<&str>,
        credentials: Option<&Path>,
    ) -> Result<Self, SettingsError> {
        if !config.fence.enabled {
            return Err(SettingsError::Disabled);
        }
        let own = config.local_node(name)?;
        let node = NodeId(own.id);
        let plan = Plan::new(config, credentials)?;
        let goes_first = |other: &Node| {
            let rank = |node: &Node| (Reverse(node.fence_priority), node.id);
            rank(other) < rank(own)
        };
        let is_undefined =
            |node: &Node| config.fence.skip_undefined && !config.has_fence_method(node);
        let those = |is_meant: &dyn Fn(&Node) -> bool| {
            let nodes = config.nodes.iter().filter(|node| is_meant(node));
            nodes.map(|node| NodeId(node.id)).collect()
        };
        let watchdog = config
            .watchdog
            .as_ref()
            .map(|it| Watchdog::new(it, &own.name));
        let scheme = plan.scheme(&config.cluster.name, node);
        Ok(Self {
            self_reboot: config.storage.self_reboot && scheme.is_some(),
            storage: storage_core::Settings {
                scheme,
                timeout_ms: config.storage.timeout_s.map(|it| u64::from(it) * 1000),
            },
            cluster: config.cluster.name.clone(),
            version: config.cluster.config_version,
            domain: fenced_core::Config {
                node,
                nodes: those(&|_| true),
                names: config
                    .nodes
                    .iter()
                    .map(|node| (NodeId(node.id), node.name.clone()))
                    .collect(),
                post_fail_delay_ms: config.fence.post_fail_delay_ms.into(),
                post_join_delay_ms: config.fence.post_join_delay_ms.into(),
                clean_start: config.fence.clean_start,
                undefined: those(&is_undefined),
                devices: devices(&plan),
                yields_to: those(&goes_first),
                readable: BTreeMap::new(),
                retry_ms_max: fenced_core::domain::RETRY_MS_MAX,
                detection_ms: config.cluster.detection_ms.into(),
                tie: tie_times(config),
                // After so long cmand has a silent daemon's node put out, if the others can do
                // without.
                deputy_ms: config.cluster.answer_ms.into(),
                recall_ms: u64::from(config.cluster.answer_ms)
                    .max(config.fence.post_join_delay_ms.into()),
                limits: fenced_core::domain::LIMITS,
            },
            plan,
            watchdog: watchdog.transpose()?.map(Arc::new),
            two_node: config.quorum.two_node || config.quorum.witness.is_some(),
        })
    }

    pub(crate) fn for_core(&self) -> fenced_core::node::Settings {
        let unfencing = self.domain.nodes.iter().filter_map(|node| {
            let calls = self.plan.unfencing_at_start(*node);
            (!calls.is_empty()).then(|| (*node, digest(&calls)))
        });
        fenced_core::node::Settings {
            domain: self.domain.clone(),
            unfencing: unfencing.collect(),
            storage: Some(self.storage.clone()),
        }
    }

    pub(crate) fn name(&self, node: NodeId) -> &str {
        self.domain.names.get(&node).map_or("?", String::as_str)
    }

    /// For records that outlast the removal of a node from the configuration.
    pub(crate) fn name_or_id(&self, node: NodeId) -> String {
        (self.domain.names.get(&node).cloned()).unwrap_or_else(|| format!("id {node}"))
    }

    /// Fetches the agents' metadata, and derives the settings that depend on it.
    pub(crate) async fn prepare(&mut self) {
        self.plan.ask_agents().await;
        self.time_attempts();
        self.domain.readable = self.plan.readable();
    }

    /// Notes how long an attempt against each node may take in a tie.
    fn time_attempts(&mut self) {
        for node in &self.domain.nodes {
            let attempt = self.plan.tie_attempt(*node, Disks::TIMEOUT);
            self.domain.tie.attempts.insert(*node, attempt);
        }
    }

    /// Logs the errors and warnings of the fencing plan.
    pub(crate) fn complain(&self) {
        for complaint in &self.plan.complaints {
            if complaint.refuses() {
                let text = "fencing may fail; correct cluster.toml or install the agent";
                tracing::error!(%complaint, "{text}");
            } else {
                tracing::warn!(%complaint, "fencing configuration warning");
            }
        }
    }

    /// Whether a running daemon can switch between the two: the replicated state is valid only
    /// for the same cluster and node names.
    pub(crate) fn is_of_same_cluster(&self, other: &Self) -> bool {
        self.cluster == other.cluster
            && self.domain.node == other.domain.node
            && self.renamed(other).is_empty()
    }

    /// The ids that have a different node name in `other`.
    pub(crate) fn renamed(&self, other: &Self) -> BTreeSet<NodeId> {
        let is_other = |(node, name): &(&NodeId, &String)| {
            let known = other.domain.names.get(node);
            known.is_some_and(|known| known != *name)
        };
        let names = self.domain.names.iter().filter(is_other);
        names.map(|(node, _)| *node).collect()
    }
}

/// The times of a tie, without those that depend on the agents' metadata.
fn tie_times(config: &Config) -> TieTimes {
    TieTimes {
        head_start_ms: config.fence.tie_delay_ms.map(u64::from),
        attempts: BTreeMap::new(),
        chance: RandomState::new().build_hasher().finish(),
    }
}

/// The devices that fence each node, by numbers.
fn devices(plan: &Plan) -> BTreeMap<NodeId, BTreeSet<u32>> {
    let of = plan
        .methods
        .keys()
        .map(|node| (*node, plan.devices_of(*node)));
    let of: Vec<_> = of.collect();
    let all: BTreeSet<&String> = of.iter().flat_map(|(_, devices)| devices).collect();
    let numbers: BTreeMap<&String, u32> = all.into_iter().zip(0..).collect();
    let numbered = |(node, devices): &(NodeId, BTreeSet<String>)| {
        let devices = devices.iter().filter_map(|device| numbers.get(device));
        (*node, devices.copied().collect())
    };
    of.iter().map(numbered).collect()
}

/// The configuration cannot be used on this machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error(
        "the configuration has `enabled = false` in [fence], so this cluster runs no fenced; \
         disable fenced.service, or remove that line on all nodes while the cluster is stopped"
    )]
    Disabled,
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    Disks(#[from] pill_disk::Error),
}

fn digest(calls: &[AgentCall]) -> Digest {
    let mut hash = Sha256::new();
    for call in calls {
        for text in [&call.agent, &call.options.lines()] {
            hash.update(text.len().to_le_bytes());
            hash.update(text);
        }
    }
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
        [cluster]
        name = "alpha"
        [fence]
        skip_undefined = true
        [[node]]
        id = 1
        name = "n1"
        address = "192.0.2.1"
        [[node.fence]]
        name = "power"
        devices = [ { device = "pdu", plug = "1" } ]
        [[node]]
        id = 2
        name = "n2"
        address = "192.0.2.2"
        fence_priority = 5
        [[node.fence]]
        name = "power"
        devices = [ { device = "pdu", plug = "2" }, { device = "bmc", ip = "192.0.2.102" } ]
        [[node]]
        id = 3
        name = "n3"
        address = "192.0.2.3"
        [[fence_device]]
        name = "pdu"
        agent = "fence_pdu"
        [[fence_device]]
        name = "bmc"
        agent = "fence_bmc"
    "#;

    fn domain(node: &str, text: &str) -> fenced_core::Config {
        let config = cluster_rt::config::parse(text).unwrap();
        Settings::new(&config, Some(node), None).unwrap().domain
    }

    #[test]
    fn a_removed_node_is_named_by_its_id() {
        let config = cluster_rt::config::parse(TEXT).unwrap();
        let settings = Settings::new(&config, Some("n1"), None).unwrap();
        let names = [3, 4].map(|id| settings.name_or_id(NodeId(id)));
        assert_eq!(names, ["n3", "id 4"]);
    }

    #[test]
    fn the_higher_priority_is_spared_and_of_two_with_the_same_the_lower_id() {
        let yields_to = |node| {
            let domain = domain(node, TEXT);
            domain
                .yields_to
                .iter()
                .map(|node| node.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(yields_to("n1"), [2]);
        assert!(yields_to("n2").is_empty());
        assert_eq!(yields_to("n3"), [1, 2]);
    }

    #[test]
    fn only_who_has_no_method_is_trusted_to_be_off_and_only_if_that_is_said() {
        assert!(domain("n1", TEXT).undefined.iter().eq([&NodeId(3)]));
        let text = TEXT.replace("skip_undefined = true", "");
        assert!(domain("n1", &text).undefined.is_empty());
    }

    #[test]
    fn nodes_on_one_strip_have_a_device_in_common() {
        let devices = domain("n1", TEXT).devices;
        let of = |node| &devices[&NodeId(node)];
        assert_eq!(of(1).intersection(of(2)).count(), 1);
        assert_eq!((of(1).len(), of(2).len(), of(3).len()), (1, 2, 0));
    }
}
