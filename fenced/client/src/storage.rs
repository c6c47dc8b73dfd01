// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's shared storage, as one fenced knows it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_client::NodeId;
use serde::Deserialize;
use serde::Serialize;

/// The LUNs of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Storage {
    /// Whether the cluster fences by reservation. If not, keys are not read.
    pub reservations: bool,
    /// The LUNs, ordered by id.
    pub luns: Vec<Lun>,
    /// The problems of all nodes.
    pub problems: Vec<Problem>,
}

/// A shared disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Lun {
    /// Its WWID. A disk without one is named after its serial number or its user.
    pub id: String,
    /// The file systems, volume groups and arrays on it, on any node.
    pub users: BTreeSet<String>,
    /// The nodes that report it.
    pub nodes: Vec<Access>,
}

/// One node's access to a LUN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Access {
    /// Id of the node in the configuration.
    pub node: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    /// Whether the node uses the LUN, or its configuration lists it.
    pub wanted: bool,
    /// Its SCSI devices or NVMe controllers, and whether each works.
    pub paths: BTreeMap<String, bool>,
    /// Its key in hexadecimal; null if the LUN does not have it.
    pub key: Option<String>,
    /// Whether its last read showed a reservation.
    pub reserved: bool,
    /// Milliseconds since its last known successful read; null if there was none.
    pub read_age_ms: Option<u64>,
}

/// A problem with shared storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Problem {
    /// Its class.
    pub kind: Kind,
    /// The name of the node that has it; null for this node.
    pub peer: Option<String>,
    /// What is wrong.
    pub message: String,
}

/// The class of a [`Problem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Fencing by reservation would fail.
    Unprotected,
    /// Reads do not complete.
    Stalled,
    /// The target would lose its reservations in a restart.
    Volatile,
    /// A lesser problem, such as a failed path.
    #[serde(other)]
    Degraded,
}
