// SPDX-License-Identifier: GPL-2.0-only
//! The control protocol of fenced-watchdog, in the framing of `cluster_rt::client`.
//!
//! Every request is answered with a [`Status`] or a refusal. Closing a connection changes nothing.
//! The daemon reads no configuration: [`Arm`] carries all settings.

use std::path::PathBuf;

use cmand_view::Incarnation;
pub use cmand_view::watchdog::Disk;
use serde::Deserialize;
use serde::Serialize;

use crate::Driver;
use crate::Terms;
use crate::holder::Phase;
use crate::marks::Marks;
use crate::marks::Peer;

/// The name of the daemon and of its unit.
pub const DAEMON: &str = "fenced-watchdog";

/// The default path of the control socket.
pub const SOCKET: &str = "/run/cluster/fenced-watchdog.sock";

/// A request. Only root can connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Checks the disks, starts the device and calls [`crate::Holder::arm`], with the timeout
    /// adapted to the driver. Survivors must wait by the [`Status::terms`] of the reply.
    ArmDriver {
        /// The settings.
        arm: Arm,
        /// Selects the device by [`Driver::identity`], in place of [`Arm::device`].
        identity: Option<String>,
    },
    /// Calls [`crate::Holder::renew`].
    Renew {
        /// The incarnation that armed.
        incarnation: Incarnation,
        /// The start of the lease, in milliseconds of `CLOCK_BOOTTIME`.
        granted_ms: u64,
    },
    /// Calls [`crate::Holder::disarm`], and stops the device.
    Disarm {
        /// The incarnation that armed.
        incarnation: Incarnation,
    },
    /// Calls [`crate::Holder::surrender`].
    Surrender,
    /// Replaces the claims that the pill disks are compared with.
    Peers(Vec<Peer>),
    /// Changes nothing.
    Status,
}

/// The settings of one incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arm {
    /// The incarnation of cmand.
    pub incarnation: Incarnation,
    /// The node's name, which selects its slot on the disks.
    pub node: String,
    /// The watchdog device.
    pub device: PathBuf,
    /// The configured terms.
    pub terms: Terms,
    /// The operator guarantees that this node, if it is a virtual machine, is never paused.
    pub allow_guest: bool,
    /// Up to three poison-pill disks.
    pub disks: Vec<Disk>,
}

/// The state of the daemon after a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Status {
    /// Whether the device is fed, and why.
    pub phase: Phase,
    /// The armed terms.
    pub terms: Option<Terms>,
    /// The remaining time of the lease.
    pub lease_left_ms: Option<u64>,
    /// One warning for each disk that has a fault, and then those about the driver.
    pub warnings: Vec<String>,
    /// The armed poison-pill disks.
    #[serde(default)]
    pub disks: Vec<DiskStatus>,
    /// The armed device.
    #[serde(default)]
    pub driver: Option<Driver>,
    /// The version of the daemon.
    #[serde(default)]
    pub version: Option<String>,
}

impl Status {
    /// The marks that this node can announce.
    #[must_use]
    pub fn marks(&self) -> Marks {
        let mut disks = Vec::from_iter(&self.disks);
        disks.sort_by_key(|disk| &disk.uuid);
        Marks(std::array::from_fn(|rank| {
            disks.get(rank).map_or(0, |disk| disk.mark)
        }))
    }
}

/// The state of a poison-pill disk on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct DiskStatus {
    /// The block device.
    pub path: PathBuf,
    /// Its configured UUID.
    pub uuid: String,
    /// The last mark that this node has written to the disk, or 0.
    pub mark: u64,
    /// Why the disk is unusable, unwritable, stalled or not shared.
    pub fault: Option<String>,
}

impl DiskStatus {
    /// The fault, with the disk's path.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let fault = self.fault.as_ref()?;
        Some(format!("pill disk {}: {fault}", self.path.display()))
    }
}
