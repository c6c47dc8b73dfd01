// SPDX-License-Identifier: GPL-2.0-only
//! The settings of the fence domain.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use group_transfer::Limits;

use crate::NodeId;
use crate::plugs::Readable;
use crate::power::Switch;
use crate::turns::RETRY_DELAY_MS;
use crate::turns::TieTimes;

/// The most that a joiner keeps while the state is on its way: more changes than hundreds of nodes
/// make in minutes, and the victims of ten times as many nodes as a cluster can have.
pub const LIMITS: Limits = Limits {
    heard: 4096,
    heard_bytes: 1 << 20,
    parts: 64,
    snapshot_bytes: 1 << 20,
};

/// The daemon's [`Config::retry_ms_max`].
pub const RETRY_MS_MAX: u64 = 30_000;

/// Settings of the domain.
#[derive(Debug, Clone)]
pub struct Config {
    /// Id of this node in the configuration.
    pub node: NodeId,
    /// All configured nodes.
    pub nodes: BTreeSet<NodeId>,
    /// Their names, for the history.
    pub names: BTreeMap<NodeId, String>,
    /// Wait this long after a failure, milliseconds.
    pub post_fail_delay_ms: u64,
    /// Wait this long for nodes that were never seen, milliseconds.
    pub post_join_delay_ms: u64,
    /// Trust that nodes never seen are off.
    pub clean_start: bool,
    /// Nodes that are trusted to be off when they were never seen, since nobody could fence them.
    pub undefined: BTreeSet<NodeId>,
    /// The devices that fence each node, by numbers. Against two nodes that share one agents run
    /// one after the other: many devices serve one login at a time.
    pub devices: BTreeMap<NodeId, BTreeSet<u32>>,
    /// The power methods that can be asked for a node's status.
    pub readable: BTreeMap<Switch, Readable>,
    /// The longest time from one failing attempt against a node to the next, milliseconds.
    pub retry_ms_max: u64,
    /// A node is silent for this long before cmand tells of a tie, milliseconds.
    pub detection_ms: u64,
    /// In a tie with one of these, unless cmand prefers a node, wait longer: it goes first, and
    /// is spared.
    pub yields_to: BTreeSet<NodeId>,
    /// The times from which the turns in a tie follow.
    pub tie: TieTimes,
    /// When a victim has been one for so long, the daemon after the master has it fenced, too,
    /// milliseconds.
    pub deputy_ms: u64,
    /// How long a new domain waits for the saved state of the cluster's members, milliseconds.
    pub recall_ms: u64,
    /// The limits on buffering during a state transfer; the same at all daemons.
    pub limits: Limits,
}

impl Config {
    pub(super) fn share_a_device(&self, one: NodeId, other: NodeId) -> bool {
        let both = self.devices.get(&one).zip(self.devices.get(&other));
        both.is_some_and(|(ours, theirs)| !ours.is_disjoint(theirs))
    }

    /// The time from the start of an attempt to that of the next, after this many failures.
    ///
    /// A wrong password fails at once, and a device locks an account after a few failed logins in
    /// a minute. An agent that times out has used the time up, so a silent device costs no more.
    pub(super) fn backoff_ms(&self, failures: u32) -> u64 {
        match failures {
            0 | 1 => 0,
            2 => self.retry_ms_max.min(4 * RETRY_DELAY_MS),
            _ => self.retry_ms_max,
        }
    }

    /// Whether startup fencing skips this node.
    pub(super) fn trusts_unseen(&self, node: NodeId) -> bool {
        self.clean_start || self.undefined.contains(&node)
    }
}
