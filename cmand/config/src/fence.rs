// SPDX-License-Identifier: GPL-2.0-only
//! How nodes are fenced: sections `[[node.fence]]` and `[[fence_device]]`.

use std::path::PathBuf;

use super::Action;
use super::Options;

/// A section `[[node.fence]]`: succeeds when all its devices do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceMethod {
    /// Its name, for logs.
    pub name: String,
    /// Its devices, used in this order.
    pub devices: Vec<FenceUse>,
    /// How often it is tried before the next one is.
    pub attempts: u32,
    /// How long all attempts together may take, seconds; none: as long as their agents may.
    pub timeout_s: Option<u32>,
    /// Wait this long, milliseconds, before the first run against the node begins with this method.
    pub delay_base_ms: u32,
    /// Wait up to this long, milliseconds, how long being left to chance; not less than the base.
    pub delay_max_ms: u32,
    /// Line of the file where it begins.
    pub line: usize,
}

/// The use of a fence device against one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceUse {
    /// Name of the [`FenceDevice`].
    pub device: String,
    /// The device's action on the node; `None` means the action that its agent does best, reboot or
    /// off.
    pub action: Option<Action>,
    /// Options of the agent for this node, such as `plug`, without the action.
    pub options: Options,
}

/// A section `[[fence_device]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceDevice {
    /// Name by which methods refer to the device.
    pub name: String,
    /// The agent: a name on `PATH`, or an absolute path.
    pub agent: String,
    /// How long one run of the agent may take.
    pub timeout_s: u32,
    /// The interval of the device's periodic check, seconds; 0: the default.
    pub monitor_s: u32,
    /// The device is asked for the status of a member that has missed a heartbeat.
    pub ask_early: bool,
    /// The default action, for uses of the device that name none.
    pub action: Option<Action>,
    /// Options passed with every use, without the action.
    pub options: Options,
    /// File with more of them, all secret, one `name=value` a line.
    pub options_file: Option<PathBuf>,
    /// Credential of the service manager with more of them, in the same form.
    pub credential: Option<String>,
    /// Line of the file where it begins.
    pub line: usize,
}
