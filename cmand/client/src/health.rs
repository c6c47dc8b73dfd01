// SPDX-License-Identifier: GPL-2.0-only
//! cmand's input to the health checks.

use std::path::Path;

use serde::Deserialize;
use serde::Serialize;

/// Warnings and margins, as this node sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The entries of [`crate::Status::troubles`], and the warnings that only health shows.
    pub warnings: Vec<(Topic, String)>,
    /// The silence after which a node counts as failed.
    pub detection_ms: u64,
    /// The latest late heartbeat of each node. For this node, it is a scheduling pause.
    pub silences: Vec<Silence>,
    /// How many simultaneous member failures the cluster survives in the worst case.
    pub losses_survived: usize,
    /// Names of the members whose failure alone would stop the cluster.
    pub indispensable: Vec<String>,
    /// Whether `[fence] enabled` is set.
    pub fencing_enabled: bool,
    /// Names of the nodes without a fence method.
    pub unfenceable: Vec<String>,
    /// The problems that the other members have found on themselves.
    pub peers: Vec<PeerWarning>,
    /// Names of the local daemons that have exited without leaving their groups, and are not back.
    pub failed_daemons: Vec<String>,
}

impl Health {
    /// Whether another member reports that it cannot use the witness.
    #[must_use]
    pub fn lacks_witness(&self, node: crate::NodeId) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|it| it.node == node && it.topic == Topic::Witness)
    }
}

/// A warning of another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerWarning {
    /// The member.
    pub node: crate::NodeId,
    /// What the warning is about.
    pub topic: Topic,
    /// Its text, in which "this node" is that member.
    pub message: String,
}

/// A silence of at least half the detection time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// The silent node.
    pub node: crate::NodeId,
    /// Its length.
    pub silent_ms: u64,
    /// The time since it ended.
    pub age_ms: u64,
}

/// What a warning is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// A hung daemon or a dead DLM connection, which can lead to an eviction.
    Eviction,
    /// The state file.
    Storage,
    /// A reachable node that cannot join.
    Admission,
    /// A node without Conclave's module.
    Module,
    /// A failed or lossy link.
    Link,
    /// A link that drops large packets.
    Mtu,
    /// The cluster key.
    Key,
    /// Votes that do not count.
    Votes,
    /// The configuration.
    Config,
    /// The quorum witness.
    Witness,
    /// A watchdog setting or a poison-pill disk.
    Watchdog,
    /// This node's watchdog lease.
    Lease,
    /// A daemon that is not running.
    Daemon,
    /// A fence device that fails its check.
    FenceDevice,
    /// An error in the configuration of fencing.
    FenceConfig,
    /// Real-time scheduling was refused.
    Scheduling,
    /// A weakness of the watchdog's driver, which does not endanger the lease.
    WatchdogDriver,
    /// `cluster.toml` differs from the active configuration.
    ConfigFile,
    /// The key file lacks the key in use.
    KeyFile,
    /// A fence device's `options_file` is unusable.
    SecretsFile,
    /// The witness's heuristics program. The witness itself stays usable.
    Heuristics,
    /// This node's last fence drill has not passed.
    Drill,
    /// Another cluster of the same name sends packets to this node.
    SecondCluster,
    /// A daemon that does not answer.
    Unresponsive,
    /// A lockspace that is blocked on that member alone.
    Lockspace,
    /// A file system that has withdrawn.
    Withdrawal,
    /// The quorum of groupd's clients.
    Quorum,
    /// A changed setting that takes effect when a daemon restarts.
    Restart,
    /// A file system that hangs.
    Hang,
    /// A file system of `/etc/fstab` that is not mounted.
    Mount,
    /// A mount option that endangers data.
    MountOption,
    /// A host name with which cmand could not start again.
    HostName,
    /// A topic that this release does not know.
    #[serde(other)]
    Other,
}

/// groupd's warnings, each with the name of its health check. `cmand` is cmand's socket.
///
/// groupd has no public socket, so it keeps files with lines of `CHECK MESSAGE`.
#[must_use]
pub fn groupd_warnings(cmand: &Path) -> Vec<(String, String)> {
    let files = ["groupd.warnings", "groupd.memory"].map(|name| cmand.with_file_name(name));
    let text = String::from_iter(files.iter().flat_map(std::fs::read_to_string));
    let lines = text.lines().filter_map(|it| it.split_once(' '));
    lines
        .map(|(check, text)| (check.to_owned(), text.to_owned()))
        .collect()
}
