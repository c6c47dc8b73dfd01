// SPDX-License-Identifier: GPL-2.0-only
//! The remedies that depend on the setup and on the state of the cluster.
//!
//! A remedy names one command, which must work in that state. Under Pacemaker, `cman_tool start`,
//! `restart` and `node add` refuse, so they are never advised there.

use cluster_rt::daemons::Daemon;
use cmand_client::health::Topic;

use super::Check;
use crate::Setup;
use crate::snapshot::Cmand;
use crate::snapshot::Fenced;
use crate::snapshot::Snapshot;

pub(super) struct Remedies<'a> {
    setup: Setup,
    cmand: Option<&'a Cmand>,
    fenced: Option<&'a Fenced>,
}

impl<'a> Remedies<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        Self {
            setup: snapshot.setup,
            cmand: snapshot.cmand.as_ref().ok(),
            fenced: snapshot.fenced.as_ref().ok(),
        }
    }

    /// For a daemon of this node.
    pub(super) fn daemon_down(&self, daemon: Daemon) -> String {
        match self.cmand {
            Some(cmand) if self.setup != Setup::UnderCorosync => start(&cmand.status.name),
            Some(_) | None => self.setup.how_to_start(daemon),
        }
    }

    pub(super) fn unreachable(&self, node: &str) -> String {
        let window = self
            .cmand
            .and_then(|cmand| cmand.status.maintenance.as_ref());
        let mut domain = self.fenced.iter().flat_map(|fenced| &fenced.status.nodes);
        if window.is_some_and(|window| window.nodes.iter().any(|covered| covered == node)) {
            format!("bring {node} back before the maintenance window ends")
        } else if self.cmand.is_some_and(|cmand| !cmand.status.quorate) {
            self.inquorate()
        } else if domain.any(|listed| listed.victim && listed.name == node) {
            format!("once {node} is fenced, switch it on")
        } else if self.setup == Setup::UnderCorosync {
            format!("switch {node} on; if it is on, run `systemctl start corosync` there")
        } else {
            format!("switch {node} on; if it is on, run `cman_tool start {node}`")
        }
    }

    /// A node with an old key or another configuration reaches the others, so the network is not
    /// the cause.
    pub(super) fn inquorate(&self) -> String {
        let Some(cmand) = self.cmand else {
            return Check::INQUORATE.remedy.to_owned();
        };
        let mut warnings = cmand.health.warnings.iter();
        if warnings.any(|(topic, _)| *topic == Topic::Key) {
            self.other_key()
        } else if !cmand.status.foreign.is_empty() {
            self.mismatch()
        } else if self.setup == Setup::UnderCorosync {
            Check::INQUORATE.remedy.to_owned()
        } else {
            format!(
                "{}; then run `cman_tool start`. If they stay down, see \
                 /usr/share/doc/conclave/lost-quorum.md",
                Check::INQUORATE.remedy
            )
        }
    }

    /// For two nodes that refuse each other's configuration.
    pub(super) fn mismatch(&self) -> String {
        let repair = self.repair("configuration");
        repair.unwrap_or_else(|| Check::CONFIG_MISMATCH.remedy.to_owned())
    }

    fn other_key(&self) -> String {
        let repair = self.repair("key");
        repair.unwrap_or_else(|| Check::KEY_MISMATCH.remedy.to_owned())
    }

    /// Advises to copy the members' files to the node that is left out.
    fn repair(&self, what: &str) -> Option<String> {
        let cmand = self.cmand.filter(|_| self.setup != Setup::UnderCorosync)?;
        if !cmand.status.quorate {
            return Some(format!(
                "if the other nodes have the right {what}, run `cman_tool node add {}` on one of \
                 them",
                cmand.status.name
            ));
        }
        let missing = Vec::from_iter(cmand.nodes.iter().filter(|node| !node.member));
        match missing[..] {
            [] => Some(
                "if that machine was removed from the cluster, run `cman_tool node remove` with \
                 its name"
                    .to_owned(),
            ),
            [node] => Some(format!("run `cman_tool node add {}`", node.name)),
            _ => Some("run `cman_tool node add` with the name of that node".to_owned()),
        }
    }

    pub(super) fn restart(&self) -> &'static str {
        match self.setup {
            Setup::UnderCorosync => "restart the cluster on one node at a time",
            Setup::Alone | Setup::Unconfigured => "run `cman_tool restart`",
        }
    }

    /// For a warning of the member `node`; `None` if the remedy of its check applies.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few topics have their own")]
    pub(super) fn of_topic(&self, topic: Topic, node: &str) -> Option<String> {
        let is_alone = self.setup != Setup::UnderCorosync;
        Some(match topic {
            Topic::Restart => self.restart().to_owned(),
            Topic::Daemon if is_alone => start(node),
            Topic::Daemon | Topic::Unresponsive => format!("run `cman_tool health` on {node}"),
            Topic::Key => self.other_key(),
            Topic::KeyFile if is_alone => format!("run `cman_tool node add {node}`"),
            Topic::SecretsFile if is_alone => restore_secrets(node),
            Topic::ConfigFile if is_alone => format!(
                "to apply the edit, run `cman_tool config edit --file {}` on {node}; to discard \
                 it, run `cman_tool node add {node}`",
                cluster_rt::config::PATH
            ),
            _ => return None,
        })
    }
}

/// For a node that cannot use the `options_file` of a fence device.
#[must_use]
pub fn restore_secrets(node: &str) -> String {
    format!("if the file is missing, run `cman_tool node add {node}`; otherwise correct it")
}

fn start(node: &str) -> String {
    format!("run `cman_tool start {node}`, which says why if a daemon cannot start")
}
