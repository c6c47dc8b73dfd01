// SPDX-License-Identifier: GPL-2.0-only
//! The table of checks. Names are a stable interface, and each has a section in docs/health.md.

use cmand_client::health::Topic;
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

/// What a failed check of `health` means for `verify`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weight {
    /// It can keep a failure from being survived.
    Error,
    /// It is only mentioned.
    Minor,
}

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Check {
    /// Its stable name, such as `LINK_DOWN`.
    pub name: &'static str,
    /// The severity of a failure.
    pub severity: Severity,
    /// What a failure means for `verify`.
    #[serde(skip)]
    pub weight: Weight,
    /// The topics under which the other members learn of a failure, the usual one first.
    #[serde(skip)]
    pub(super) shared_as: &'static [Topic],
    /// The topics of cmand's warnings that every member has, so that none shares them.
    #[serde(skip)]
    pub(super) found_by_all: &'static [Topic],
    /// What to do about a failure, unless the finding knows better.
    #[serde(skip)]
    pub remedy: &'static str,
}

macro_rules! checks {
    (
        $($name:ident: $severity:ident, $weight:ident, [$($shared:ident),*], [$($common:ident),*],
            $remedy:literal;)*
        => $list:ident, $about:literal
    ) => {
        impl Check {
            $(#[doc = $remedy] pub const $name: Self = Self {
                name: stringify!($name),
                severity: Severity::$severity,
                weight: Weight::$weight,
                shared_as: &[$(Topic::$shared),*],
                found_by_all: &[$(Topic::$common),*],
                remedy: $remedy,
            };)*

            #[doc = $about]
            pub const $list: &[Self] = &[$(Self::$name),*];
        }
    };
}

// The columns are the fields of `Check`.
checks! {
    DAEMON_DOWN: Critical, Error, [Daemon], [],
        "run `cman_tool start`";
    DAEMON_UNRESPONSIVE: Critical, Error, [Unresponsive], [],
        "check the daemon with `systemctl status`, and the node's load";
    INQUORATE: Critical, Error, [Quorum], [],
        "switch the missing nodes on, or restore the network to them";
    EXPELLED: Critical, Error, [], [],
        "reset this node";
    SECOND_CLUSTER: Critical, Error, [SecondCluster], [],
        "find out which cluster has the data, and stop the other one";
    EVICTION_RISK: Critical, Error, [], [Eviction],
        "restore the daemon or the DLM connection";
    STATE_FILE: Critical, Error, [Storage], [],
        "check the file system of /var/lib/cluster";
    MODULE_MISSING: Critical, Error, [Module], [Module],
        "install dlm.ko for the running kernel; `modprobe dlm` says why it does not load";
    FENCE_PENDING: Critical, Error, [], [],
        "run `fence_tool why NODE`";
    FENCE_FALSE_SUCCESS: Critical, Error, [], [],
        "correct the node's plug, and check shared storage";
    WATCHDOG_LEASE: Critical, Error, [Lease], [],
        "run `fence_tool watchdog status`; this node may be reset";
    LOCKSPACE_BLOCKED: Critical, Error, [Lockspace], [],
        "restore quorum or complete the fencing; see `dlm_tool ls`";
    FS_WITHDRAWN: Critical, Error, [Withdrawal], [],
        "read the kernel log and repair the cause; then reboot the node";
    FS_BLOCKED: Critical, Error, [Hang], [],
        "run `dlm_tool blockers`";
    MOUNT_OPTIONS: Critical, Error, [MountOption], [],
        "remove that option, and unmount and mount the file system";
    STORAGE_UNPROTECTED: Critical, Error, [], [],
        "run `fence_tool storage status`; fencing would fail";
    STORAGE_STALLED: Critical, Error, [], [],
        "restore the node's paths to the LUN, or fence the node";
    DRBD_UNFENCED: Critical, Error, [], [],
        "set `fencing resource-and-stonith` and a fence-peer handler";
    STORAGE_VOLATILE: Warning, Error, [], [],
        "enable persistent reservations on the target, or fence by power";
    STORAGE_DEGRADED: Warning, Error, [], [],
        "run `fence_tool storage status` and `multipath -ll`";
    FS_NOT_MOUNTED: Warning, Minor, [Mount], [],
        "mount it, or mark its line in /etc/fstab as noauto";
    HOST_NAME: Warning, Error, [HostName], [],
        "restore the host name with `hostnamectl hostname`";
    NEXT_KERNEL: Warning, Error, [], [],
        "run `dkms autoinstall -k RELEASE` before you reboot";
    MOUNT_WAITING: Warning, Error, [], [],
        "read the kernel log, and run `dlm_tool blockers`";
    LOCKSPACE_RECOVERING: Warning, Error, [], [],
        "if this lasts, run `dlm_tool ls -n` on each member";
    FS_RECOVERING: Warning, Minor, [], [],
        "if this lasts, read the kernel log of each node that has it mounted";
    POSIX_LOCK_LIMIT: Warning, Error, [], [],
        "find the program that holds them with `dlm_tool plocks NAME`";
    NODE_DOWN: Warning, Error, [], [Admission],
        "start the node, or read `cman_tool status` on it";
    MAINTENANCE: Warning, Minor, [], [],
        "run `cman_tool maintenance end` when the work is done";
    QUORUM_MARGIN: Warning, Error, [], [Votes],
        "start the missing nodes, or add a node or a witness";
    QUORUM_POLICY: Warning, Error, [], [],
        "set Pacemaker's no-quorum-policy to stop or freeze";
    HEARTBEAT_MARGIN: Warning, Minor, [], [],
        "find the packet loss or the pause, or raise detection_ms";
    REALTIME_REFUSED: Warning, Minor, [Scheduling], [],
        "give cmand a real-time budget, and restart it";
    LINK_DOWN: Warning, Error, [Link], [],
        "repair the network, unless `cman_tool links` shows that the link is up again";
    LINK_MTU: Warning, Minor, [Mtu], [],
        "set the same MTU along the whole path";
    WITNESS_UNAVAILABLE: Warning, Error, [Witness, Heuristics], [],
        "check witnessd and the network to it; enrol with a reinstalled one by `cman_tool witness add`";
    WATCHDOG_DEGRADED: Warning, Error, [Watchdog, WatchdogDriver], [],
        "run `fence_tool watchdog status` on the affected node";
    FENCE_CONFIG: Warning, Error, [FenceConfig, SecretsFile], [],
        "correct the fencing with `cman_tool config edit`";
    PACEMAKER_FENCING: Warning, Error, [], [],
        "run the command in the message";
    FENCE_UNPROVED: Warning, Error, [Drill], [],
        "run `cman_tool drill`";
    FENCE_DEVICE_FAILING: Warning, Error, [FenceDevice], [],
        "repair the device, or give a new password to `cman_tool config secrets`; then run `cman_tool verify`";
    FENCE_POWER_OFF: Warning, Minor, [], [],
        "repair the device, and switch the node on there, unless it is to stay off";
    FENCE_DEVICE_UNTESTED: Warning, Minor, [], [],
        "run `cman_tool verify`, and set monitor_s for the device";
    GROUP_MEMORY: Warning, Error, [], [],
        "run `cman_tool groups`, and delete what is abandoned";
    CONFIG_MISMATCH: Warning, Error, [Config, ConfigFile, Restart], [],
        "compare the nodes' files with `cman_tool config diff`";
    KEY_MISMATCH: Warning, Error, [Key, KeyFile], [],
        "copy the key file of a member to the node that lacks the key";
    MIXED_RELEASES: Warning, Minor, [], [],
        "finish the upgrade: on one node at a time, stop its services and restart the daemons";
    OTHER_WARNING: Warning, Error, [Other], [],
        "follow the message, and read cmand's log";
    => ALL, "The checks of `health`, the critical ones first."
}

checks! {
    FOREIGN_NODE: Critical, Error, [], [],
        "check that the node's name leads ssh to the right machine";
    UNCHECKED: Critical, Error, [], [],
        "restore access to the node, and repeat the command";
    CONFIG_INVALID: Critical, Error, [], [],
        "correct the file";
    PORT_BLOCKED: Critical, Error, [], [],
        "open the port in the firewalls between the nodes";
    NODE_SETUP: Warning, Error, [], [],
        "correct the machine's setup";
    => OF_COMMANDS, "The checks that only `verify`, `config check` and the procedures make."
}

impl Check {
    /// The check that a warning of cmand or of another member fails.
    pub(super) fn of_topic(topic: Topic) -> Self {
        let has = |it: &&Self| it.shared_as.contains(&topic) || it.found_by_all.contains(&topic);
        *Self::ALL.iter().find(has).unwrap_or(&Self::OTHER_WARNING)
    }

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
