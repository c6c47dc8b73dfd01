// SPDX-License-Identifier: GPL-2.0-only
//! What a machine is, has and runs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;
use serde::Deserialize;
use serde::Serialize;

use crate::request::Content;

/// The unit that runs the hooks.
pub const HOOKS: &str = "cman-hooks";

/// The reply to [`crate::request::Request::Inspect`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The highest version of the requests that the agent serves. This field never changes.
    pub version: u16,
    /// The kernel's host name.
    pub host_name: String,
    /// The kernel's boot id.
    pub boot: Option<String>,
    /// Without loopback and link-local ones.
    pub addresses: Vec<Address>,
    /// Whether it is a virtual machine.
    pub is_guest: bool,
    /// Whether the DLM is the kernel's own: the loaded module, or else the one that would load.
    /// `None` if there is no module.
    pub is_in_tree: Option<bool>,
    /// The text of `cluster.toml`.
    pub file: Option<String>,
    /// The content of the key file.
    pub key: Option<Content>,
    /// The content of [`fence_device::Proof::PATH`].
    pub proof: Option<Content>,
    /// The state of cmand, if it runs.
    pub cmand: Option<Running>,
    /// The names of the daemons that answer.
    pub answering: Vec<String>,
    /// The names of the kernel's lockspaces.
    pub lockspaces: Vec<String>,
    /// The mount points of the cluster file systems in `/etc/fstab`.
    #[serde(default)]
    pub mount_points: Vec<String>,
    /// The number of queues and checkpoints, if groupd has the state of the group services.
    pub stores: Option<usize>,
    /// The installed units.
    pub units: Vec<Unit>,
    /// Whether `corosync.service` is set up to run groupd.
    pub is_migrated: bool,
    /// Why cmand could not write its state file.
    pub state_error: Option<String>,
}

/// An address with the length of its network's prefix. In JSON they are a list of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(IpAddr, u8)", into = "(IpAddr, u8)")]
pub struct Address {
    /// The address.
    pub ip: IpAddr,
    /// The number of its bits that name the network.
    pub prefix_length: u8,
}

impl From<(IpAddr, u8)> for Address {
    fn from((ip, prefix_length): (IpAddr, u8)) -> Self {
        Self { ip, prefix_length }
    }
}

impl From<Address> for (IpAddr, u8) {
    fn from(address: Address) -> Self {
        (address.ip, address.prefix_length)
    }
}

/// An installed unit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    /// Its name, without `.service`.
    pub name: String,
    /// Whether it starts at boot.
    pub is_enabled: bool,
    /// Whether it runs, starts or stops. A daemon that fails at each start keeps its unit active.
    pub is_active: bool,
    /// Whether it cannot start again, because it is masked or its file is gone.
    pub is_masked: bool,
    /// The last words in its log, if its daemon has failed.
    pub failure: Option<String>,
}

/// The state of a running cmand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Running {
    /// Whether the node is quorate.
    pub is_quorate: bool,
    /// Why it is not.
    pub reason: String,
    /// The members of its last view.
    pub members: Vec<NodeId>,
    /// An unreachable member for which a maintenance window waits.
    pub awaited: Option<String>,
    /// The text of the active configuration.
    pub text: String,
    /// The fingerprint of the key in use.
    pub key: String,
    /// The open maintenance window.
    pub window: Option<Maintenance>,
    /// The reachable nodes, including this one.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The names of the daemons that have exited without a clean stop.
    pub failed_daemons: Vec<String>,
}

/// A node that cmand can reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Its incarnation, if it is a member.
    pub incarnation: Option<u64>,
    /// The links to it that work in both directions.
    pub links: Vec<u8>,
}

impl Running {
    pub(crate) fn reaches(&self, id: NodeId) -> bool {
        self.peers.contains_key(&id)
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.get(&id)
    }

    pub(crate) fn incarnation(&self, id: NodeId) -> Option<u64> {
        self.peer(id)?.incarnation
    }

    /// The reachable members.
    pub(crate) fn present(&self) -> Vec<NodeId> {
        let members = self.members.iter().copied();
        members.filter(|member| self.reaches(*member)).collect()
    }
}

impl Facts {
    /// The text of the active configuration, or else of the stored one.
    pub(crate) fn text(&self) -> Option<&String> {
        let active = self.cmand.as_ref().map(|cmand| &cmand.text);
        active.or(self.file.as_ref())
    }

    /// What [`Self::text`] means, unless it is invalid.
    pub(crate) fn config(&self) -> Option<Config> {
        cmand_config::parse(self.text()?).ok()
    }

    /// The fingerprint of the key in use, or else of the stored one.
    pub(crate) fn fingerprint(&self) -> Option<String> {
        let in_use = self.cmand.as_ref().map(|cmand| cmand.key.clone());
        in_use.or_else(|| self.key.as_ref().map(Content::fingerprint))
    }

    pub(crate) fn is_quorate(&self) -> bool {
        self.cmand.as_ref().is_some_and(|cmand| cmand.is_quorate)
    }

    /// What a new node loses if it lacks Conclave's module.
    pub(crate) fn module_warning(&self) -> Option<String> {
        if !self.has(Daemon::DlmControld) {
            return None;
        }
        let effect = match self.is_in_tree {
            Some(false) => return None,
            Some(true) => "it uses the kernel's own, whose DLM traffic is unencrypted",
            None => "its kernel has no DLM either, so it cannot mount cluster file systems",
        };
        Some(format!(
            "{} lacks Conclave's dlm.ko: {effect}; see /usr/share/doc/conclave/install.md",
            self.host_name
        ))
    }

    /// Whether the machine has any of a node's addresses.
    pub(crate) fn is_at(&self, node: &Node) -> bool {
        let has = |ip: IpAddr| self.addresses.iter().any(|own| own.ip == ip);
        node.addresses().any(|(_, ip)| ip.is_loopback() || has(ip))
    }

    fn unit(&self, name: &str) -> Option<&Unit> {
        self.units.iter().find(|unit| unit.name == name)
    }

    fn is_active(&self, name: &str) -> bool {
        self.unit(name).is_some_and(|unit| unit.is_active)
    }

    pub(crate) fn has(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some()
    }

    pub(crate) fn is_enabled(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some_and(|unit| unit.is_enabled)
    }

    /// Whether a daemon answers.
    pub(crate) fn runs(&self, daemon: Daemon) -> bool {
        if daemon == Daemon::Cmand {
            return self.cmand.is_some();
        }
        self.answering.iter().any(|name| name == daemon.name())
    }

    /// Whether a daemon runs, or systemd is trying to run it.
    pub(crate) fn is_started(&self, daemon: Daemon) -> bool {
        self.runs(daemon) || self.is_active(daemon.name())
    }

    /// Whether cmand has seen a daemon exit without a clean stop.
    pub(crate) fn has_crashed(&self, daemon: Daemon) -> bool {
        let mut failed = self.cmand.iter().flat_map(|cmand| &cmand.failed_daemons);
        failed.any(|name| name == daemon.name())
    }

    /// Why a daemon has failed, according to its log.
    pub(crate) fn failure_of(&self, daemon: Daemon) -> Option<&str> {
        self.unit(daemon.name())?.failure.as_deref()
    }

    pub(crate) fn runs_hooks(&self) -> bool {
        self.is_active(HOOKS)
    }

    /// Whether `corosync.service` is active, with corosync or with groupd.
    pub(crate) fn runs_corosync(&self) -> bool {
        self.is_active("corosync")
    }
}
