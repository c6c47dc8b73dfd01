// SPDX-License-Identifier: GPL-2.0-only
//! The list of checks. Names are a stable interface, and each has a section in docs/health.md.

use schemars::JsonSchema;
use serde::Deserialize;
use serde::Deserializer;
use serde::Serialize;

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// No check has failed.
    Ok = 0,
    /// The cluster works, with a reduced margin.
    Warning = 1,
    /// Work is blocked, or a node or its data is at risk.
    Critical = 2,
}

impl Severity {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Check {
    /// Its stable name, such as `LINK_DOWN`.
    pub name: &'static str,
    /// The severity of a failure.
    pub severity: Severity,
    /// What to do about a failure, unless the finding knows better.
    #[serde(skip)]
    pub remedy: &'static str,
}

macro_rules! checks {
    ($($name:ident: $severity:ident, $remedy:literal;)* => $list:ident, $about:literal) => {
        impl Check {
            $(#[doc = $remedy] pub const $name: Self = Self {
                name: stringify!($name),
                severity: Severity::$severity,
                remedy: $remedy,
            };)*

            #[doc = $about]
            pub const $list: &[Self] = &[$(Self::$name),*];
        }
    };
}

checks! {
    DAEMON_DOWN: Critical, "run `cman_tool start`";
    DAEMON_UNRESPONSIVE: Critical, "check the daemon with `systemctl status`, and the node's load";
    INQUORATE: Critical, "switch the missing nodes on, or restore the network to them";
    EXPELLED: Critical, "reset this node";
    SECOND_CLUSTER: Critical, "find out which cluster has the data, and stop the other one";
    EVICTION_RISK: Critical, "restore the daemon or the DLM connection";
    STATE_FILE: Critical, "check the file system of /var/lib/cluster";
    MODULE_MISSING: Critical, "install dlm.ko for the running kernel; `modprobe dlm` says why it does not load";
    FENCE_PENDING: Critical, "run `fence_tool why NODE`";
    FENCE_FALSE_SUCCESS: Critical, "correct the node's plug, and check shared storage";
    WATCHDOG_LEASE: Critical, "run `fence_tool watchdog status`; this node may be reset";
    LOCKSPACE_BLOCKED: Critical, "restore quorum or complete the fencing; see `dlm_tool ls`";
    FS_WITHDRAWN: Critical, "read the kernel log and repair the cause; then reboot the node";
    STORAGE_UNPROTECTED: Critical, "run `fence_tool storage status`; fencing would fail";
    STORAGE_STALLED: Critical, "restore the node's paths to the LUN, or fence the node";
    DRBD_UNFENCED: Critical, "set `fencing resource-and-stonith` and a fence-peer handler";
    STORAGE_VOLATILE: Warning, "enable persistent reservations on the target, or fence by power";
    STORAGE_DEGRADED: Warning, "run `fence_tool storage status` and `multipath -ll`";
    NEXT_KERNEL: Warning, "run `dkms autoinstall -k RELEASE` before you reboot";
    MOUNT_WAITING: Warning, "read the kernel log, and run `dlm_tool blockers`";
    LOCKSPACE_RECOVERING: Warning, "if this lasts, run `dlm_tool ls -n` on each member";
    FS_RECOVERING: Warning, "if this lasts, read the kernel log of each node that has it mounted";
    POSIX_LOCK_LIMIT: Warning, "find the program that holds them with `dlm_tool plocks NAME`";
    NODE_DOWN: Warning, "start the node, or read `cman_tool status` on it";
    MAINTENANCE: Warning, "run `cman_tool maintenance end` when the work is done";
    QUORUM_MARGIN: Warning, "start the missing nodes, or add a node or a witness";
    QUORUM_POLICY: Warning, "set Pacemaker's no-quorum-policy to stop or freeze";
    HEARTBEAT_MARGIN: Warning, "find the packet loss or the pause, or raise detection_ms";
    REALTIME_REFUSED: Warning, "give cmand a real-time budget, and restart it";
    LINK_DOWN: Warning, "repair the network, unless `cman_tool links` shows that the link is up again";
    LINK_MTU: Warning, "set the same MTU along the whole path";
    WITNESS_UNAVAILABLE: Warning, "check witnessd and the network to it; enrol with a reinstalled one by `cman_tool witness add`";
    WATCHDOG_DEGRADED: Warning, "run `fence_tool watchdog status` on the affected node";
    FENCE_CONFIG: Warning, "correct the fencing with `cman_tool config edit`";
    PACEMAKER_FENCING: Warning, "run the command in the message";
    FENCE_UNPROVED: Warning, "run `cman_tool drill`";
    FENCE_DEVICE_FAILING: Warning, "repair the device, or give a new password to `cman_tool config secrets`; then run `cman_tool verify`";
    FENCE_POWER_OFF: Warning, "repair the device, and switch the node on there, unless it is to stay off";
    FENCE_DEVICE_UNTESTED: Warning, "run `cman_tool verify`, and set monitor_s for the device";
    GROUP_MEMORY: Warning, "run `cman_tool groups`, and delete what is abandoned";
    CONFIG_MISMATCH: Warning, "compare the nodes' files with `cman_tool config diff`";
    KEY_MISMATCH: Warning, "copy the key file of a member to the node that lacks the key";
    MIXED_RELEASES: Warning, "finish the upgrade: on one node at a time, stop its services and restart the daemons";
    OTHER_WARNING: Warning, "follow the message, and read cmand's log";
    => ALL, "The checks of `health`, the critical ones first."
}

checks! {
    FOREIGN_NODE: Critical, "check that the node's name leads ssh to the right machine";
    UNCHECKED: Critical, "restore access to the node, and repeat the command";
    CONFIG_INVALID: Critical, "correct the file";
    PORT_BLOCKED: Critical, "open the port in the firewalls between the nodes";
    NODE_SETUP: Warning, "correct the machine's setup";
    => OF_COMMANDS, "The checks that only `verify`, `config check` and the procedures make."
}

impl Check {
    /// The check with this name. One of another release is [`Self::OTHER_WARNING`].
    #[must_use]
    pub fn named(name: &str) -> Self {
        let mut all = Self::ALL.iter().chain(Self::OF_COMMANDS);
        *all.find(|it| it.name == name)
            .unwrap_or(&Self::OTHER_WARNING)
    }
}

impl<'de> Deserialize<'de> for Check {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Named {
            #[serde(default)]
            name: String,
        }
        Ok(Self::named(&Named::deserialize(from)?.name))
    }
}
