// SPDX-License-Identifier: GPL-2.0-only
//! A parsed configuration file, and the rules for which file may follow which.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::LinkId;
use crate::LiveConfig;
use crate::NodeId;
use crate::member_cannot_move;

/// A parsed configuration file.
#[derive(Debug, PartialEq, Eq)]
pub struct File<S> {
    /// The text that nodes send to each other.
    pub text: String,
    /// Its `config_version`.
    pub version: u32,
    /// The core's settings.
    pub live: LiveConfig,
    /// The error message, if the text is too large to send.
    pub oversize: Option<String>,
    /// All settings. Only the driver reads them.
    pub settings: S,
}

/// A shared [`File`].
pub type FileRef<S> = Arc<File<S>>;

/// Compares the settings of an old and a new file, without their versions. Must be pure.
pub type Compare<S> = fn(&File<S>, &File<S>) -> Difference;

/// How the settings of two files differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Difference {
    /// Not at all.
    None,
    /// Only in votes.
    Votes,
    /// In other settings that a running cluster can change.
    Live,
    /// In this setting, which needs a restart for this reason.
    Restart(String, &'static str),
}

impl Difference {
    /// A change of votes is not validated, so that an old error cannot block it.
    #[must_use]
    pub fn needs_validation(&self) -> bool {
        !matches!(self, Self::None | Self::Votes)
    }
}

/// The first error in a text.
#[derive(Debug, Clone)]
pub struct ParseError {
    /// Its line, or 0 if it concerns the whole text.
    pub line: usize,
    /// The complete message, which may quote the text.
    pub message: String,
}

impl<S> File<S> {
    /// The name of a node, for messages.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        let known = self.live.nodes.get(&node);
        known.map_or_else(|| format!("node {node}"), |node| node.name.clone())
    }

    /// The address on link 0, by which the DLM identifies a node.
    fn address(&self, node: NodeId) -> Option<&SocketAddr> {
        self.live.nodes.get(&node)?.addresses.get(&LinkId(0))
    }

    /// Checks that the running node `me` can switch to `new`, whatever its version.
    pub(super) fn check_switch(
        &self,
        new: &Self,
        me: NodeId,
        compare: Compare<S>,
    ) -> Result<(), String> {
        let name = self.name(me);
        if let Difference::Restart(what, why) = compare(self, new) {
            Err(format!(
                "{what} cannot change while the cluster is running: {why}"
            ))
        } else if !new.live.nodes.contains_key(&me) {
            Err(format!(
                "cannot remove {name} while it is a member: stop cmand on {name} first"
            ))
        } else if new.address(me) != self.address(me)
            && !(self.live.is_permissive
                && self.live.nodes[&me].shares_address(&new.live.nodes[&me]))
        {
            Err(member_cannot_move(&name))
        } else {
            Ok(())
        }
    }

    /// Checks a file that a member adopts without a vote. The core has not checked it, and it may
    /// have been edited by hand. `pinned` are the members and the victims.
    pub(super) fn check_without_vote(&self, new: &Self, pinned: &[NodeId]) -> Result<(), String> {
        // No node joins with different nodes or votes, so such a file is about to be superseded.
        if !new.live.counts_as(&self.live) {
            return Err("its nodes or votes differ from the active ones".to_owned());
        }
        // Both nodes may be up, and the kernel refuses an address that another node has.
        let reuses_address = |node: &NodeId| {
            let others = self.live.nodes.iter().filter(|(other, _)| *other != node);
            let mut addresses = others.flat_map(|(_, other)| other.addresses.values());
            addresses.any(|address| Some(address) == new.address(*node))
        };
        if new.live.nodes.keys().any(reuses_address) {
            return Err("it gives a node the previous address of another node".to_owned());
        }
        let moves = |node: &&NodeId| new.address(**node) != self.address(**node);
        match pinned.iter().find(moves) {
            Some(node) => Err(format!(
                "it changes the address of {}, which is a member or must be fenced",
                self.name(*node)
            )),
            None => Ok(()),
        }
    }
}
