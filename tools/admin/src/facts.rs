// SPDX-License-Identifier: GPL-2.0-only
//! What a machine is, has and runs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_client::NewKey;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_view::Fingerprint;
use serde::Deserialize;
use serde::Serialize;

/// The unit that runs the hooks.
pub const HOOKS: &str = "cman-hooks";

/// The reply to [`crate::request::Request::Inspect`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The agent's [`crate::request::VERSION`].
    #[serde(default)]
    pub version: u32,
    /// The kernel's host name.
    pub host_name: String,
    /// The kernel's boot id.
    pub boot: Option<String>,
    /// With their prefix lengths, and without loopback and link-local ones.
    pub addresses: Vec<(IpAddr, u8)>,
    /// Whether it is a virtual machine.
    pub is_guest: bool,
    /// Whether the DLM is the kernel's own: the loaded module, or else the one that would load.
    pub is_in_tree: Option<bool>,
    /// The text of `cluster.toml`.
    pub file: Option<String>,
    /// The content of the key file.
    pub key: Option<NewKey>,
    /// The content of [`fence_device::Proof::PATH`].
    pub proof: Option<NewKey>,
    /// The state of cmand, if it runs.
    pub cmand: Option<Running>,
    /// The names of the kernel's lockspaces.
    pub lockspaces: Vec<String>,
    /// The number of queues and checkpoints, if groupd has the state of the group services.
    pub stores: Option<usize>,
    /// The installed units.
    pub units: Vec<Unit>,
    /// Whether `corosync.service` is set up to run groupd.
    #[serde(default)]
    pub is_migrated: bool,
}

/// An installed unit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    /// Its name, without `.service`.
    pub name: String,
    /// Whether it starts at boot.
    pub is_enabled: bool,
    /// Whether it runs, starts or stops.
    pub is_active: bool,
    /// Whether it cannot start again, because it is masked or its file is gone.
    #[serde(default)]
    pub is_masked: bool,
}

/// The state of a running cmand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Running {
    /// Whether the node is quorate.
    pub is_quorate: bool,
    /// The members of its last view.
    pub members: Vec<u32>,
    /// A silent member for which a maintenance window waits.
    pub awaited: Option<String>,
    /// The text of the active configuration.
    pub text: String,
    /// The fingerprint of the key in use.
    pub key: Option<String>,
    /// The open maintenance window.
    pub window: Option<Maintenance>,
    /// The reachable nodes, including this one. Version 0 does not report them.
    pub peers: Option<BTreeMap<u32, Peer>>,
}

/// A node that cmand can reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Its incarnation, if it is a member.
    pub incarnation: Option<u64>,
    /// The links to it that work in both directions.
    pub links: Vec<u8>,
}

pub(crate) fn fingerprint(key: &NewKey) -> String {
    Fingerprint::of(&key.0).to_string()
}

impl Running {
    pub(crate) fn hears(&self, id: u32) -> bool {
        self.peers
            .as_ref()
            .map_or(self.members.contains(&id), |it| it.contains_key(&id))
    }

    pub(crate) fn incarnation(&self, id: u32) -> Option<u64> {
        self.peers.as_ref()?.get(&id)?.incarnation
    }

    /// The reachable members.
    pub(crate) fn present(&self) -> Vec<NodeId> {
        self.members
            .iter()
            .copied()
            .filter(|it| self.hears(*it))
            .map(NodeId)
            .collect()
    }
}

impl Facts {
    /// The active configuration, or else the stored one.
    pub(crate) fn config(&self) -> Option<Config> {
        cmand_config::parse(
            self.cmand
                .as_ref()
                .map(|it| &it.text)
                .or(self.file.as_ref())?,
        )
        .ok()
    }

    /// The fingerprint of the key in use, or else of the stored one.
    pub(crate) fn fingerprint(&self) -> Option<String> {
        self.cmand
            .as_ref()
            .and_then(|it| it.key.clone())
            .or_else(|| self.key.as_ref().map(fingerprint))
    }

    /// What a new node loses if it lacks Conclave's module.
    pub(crate) fn module_warning(&self) -> Option<String> {
        let effect = match self.is_in_tree {
            Some(false) => return None,
            Some(true) => "it uses the kernel's own, whose DLM traffic is unencrypted",
            None => "its kernel has no DLM either, so it cannot mount cluster file systems",
        };
        self.has(Daemon::DlmControld).then(|| {
            format!(
                "{} lacks Conclave's dlm.ko: {effect}; see /usr/share/doc/conclave/install.md",
                self.host_name
            )
        })
    }

    /// Whether the machine has any of a node's addresses.
    pub(crate) fn is_at(&self, node: &cmand_config::Node) -> bool {
        node.addresses()
            .any(|(_, it)| it.is_loopback() || self.addresses.iter().any(|own| own.0 == it))
    }

    fn unit(&self, name: &str) -> Option<&Unit> {
        self.units.iter().find(|it| it.name == name)
    }

    pub(crate) fn has(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some()
    }

    pub(crate) fn is_enabled(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some_and(|it| it.is_enabled)
    }

    pub(crate) fn runs(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some_and(|it| it.is_active)
    }

    pub(crate) fn runs_hooks(&self) -> bool {
        self.unit(HOOKS).is_some_and(|it| it.is_active)
    }

    /// Whether `corosync.service` is active, with corosync or with groupd.
    pub(crate) fn runs_corosync(&self) -> bool {
        self.unit("corosync").is_some_and(|it| it.is_active)
    }
}
