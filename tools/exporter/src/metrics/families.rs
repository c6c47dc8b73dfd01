// SPDX-License-Identifier: GPL-2.0-only
//! The metric families. Their names and labels are a stable interface; see docs/metrics.md.

use prometheus_client::metrics::MetricType;

#[derive(Debug, Clone, Copy)]
pub(super) struct Family {
    pub(super) id: &'static str,
    pub(super) kind: MetricType,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

impl Family {
    /// The exposed name, without a counter's `_total`.
    pub(super) fn name(self) -> String {
        let is_stock = self.id.starts_with("COROSYNC");
        let prefix = if is_stock { "ha_cluster" } else { "conclave" };
        format!("{prefix}_{}", self.id.to_lowercase())
    }
}

macro_rules! families {
    ($($id:ident: $kind:ident [$($label:ident)*] $help:literal;)*) => {
        $(pub(super) const $id: Family = Family {
            id: stringify!($id),
            kind: MetricType::$kind,
            labels: &[$(stringify!($label)),*],
            help: $help,
        };)*
    };
}

families! {
    DAEMON_UP: Gauge [daemon] "Whether the daemon answers.";
    HEALTH_CHECK: Gauge [name severity] "Whether the health check fails.";
    NODE_INFO: Gauge [cluster node version] "Always 1.";
    QUORATE: Gauge [] "Whether this node is quorate.";
    VIEW: Gauge [] "The number of the current view.";
    MEMBERS: Gauge [] "The number of members of the view.";
    MEMBER: Gauge [node] "Whether the node is a reachable member.";
    VOTES: Gauge [kind] "Votes: expected, total and quorum.";
    LOSSES_SURVIVED: Gauge [] "Member failures that quorum survives.";
    CONFIG_VERSION: Gauge [] "The version of the active configuration.";
    WITNESS_READY: Gauge [] "Whether the witness could resolve a tie.";
    DETECTION_SECONDS: Gauge [] "The silence after which a node has failed.";
    LONGEST_PAUSE_SECONDS: Gauge [] "The longest scheduling delay of cmand.";
    LONGEST_SILENCE_SECONDS: Gauge [peer] "The longest gap between heartbeats.";
    PACKETS_DROPPED: Counter [reason] "Packets that cmand discarded.";
    LINK_UP: Gauge [peer link] "Whether the link works in both directions.";
    LINK_SILENCE_SECONDS: Gauge [peer link] "The age of the last heartbeat.";
    LINK_ROUND_TRIP_SECONDS: Histogram [peer link] "Round trips of heartbeats.";
    FENCE_VICTIM: Gauge [node] "Whether the node must be fenced.";
    FENCE_VICTIM_AGE_SECONDS: Gauge [node] "How long the node has been a victim.";
    FENCE_EVENTS: Counter [event] "Fencing attempts and their results.";
    FENCE_LAST_TIMESTAMP_SECONDS: Gauge [node] "When the node was last fenced.";
    FENCE_LAST_DURATION_SECONDS: Gauge [node] "How long its last fencing took.";
    FENCE_DEVICE_UP: Gauge [device] "Whether the device passed its last check.";
    FENCE_DEVICE_CHECK_TIMESTAMP_SECONDS: Gauge [device] "When it was last checked.";
    LUN_PATHS: Gauge [lun state] "This node's paths that are up or down.";
    LUN_READ_AGE_SECONDS: Gauge [lun] "The time since this node's last successful read.";
    LUN_REGISTERED: Gauge [lun] "Whether it has this node's reservation key.";
    LUN_RESERVED: Gauge [lun] "Whether it has a reservation.";
    STORAGE_INFO: Gauge [lockspace kind mount_point] "A file system, volume group or array.";
    STORAGE_NODES: Gauge [lockspace] "The nodes that report having it.";
    STORAGE_OLDEST_WAIT_SECONDS: Gauge [lockspace] "The oldest wait for its own locks on any node.";
    DLM_LOCKSPACE_RUNNING: Gauge [lockspace] "0 while stopped or recovering.";
    DLM_LOCKSPACE_MEMBERS: Gauge [lockspace] "The members at its last start.";
    DLM_DELEGATED_FILES: Gauge [lockspace] "Files whose POSIX locks this node decides alone.";
    DLM_RECOVERIES: Counter [lockspace] "Recoveries that were started.";
    DLM_LAST_RECOVERY_SECONDS: Gauge [lockspace] "How long the last recovery took.";
    DLM_MODULE_UP: Gauge [] "Whether Conclave's module reports statistics.";
    DLM_LOCKS: Gauge [lockspace] "Locks known on this node.";
    DLM_RESOURCES: Gauge [lockspace] "Resources known on this node.";
    DLM_OPERATIONS: Counter [lockspace operation direction] "Lock operations.";
    DLM_WAITERS: Gauge [lockspace] "Lock requests that are waiting.";
    DLM_OLDEST_WAIT_SECONDS: Gauge [lockspace] "The age of the oldest waiting request.";
    DLM_WAIT_SECONDS: Histogram [lockspace] "Durations of finished waits.";
    DLM_READ_AHEAD: Counter [lockspace outcome] "Guessed locks: hit, conflict or expired.";
    DLM_PEER_PACKETS: Counter [peer kind] "Packets sent, received, resent or dropped.";
    DLM_PEER_STALLED_SECONDS: Gauge [peer] "How long packets have gone unacknowledged.";
    COROSYNC_QUORATE: Gauge [] "Whether this node is quorate.";
    COROSYNC_QUORUM_VOTES: Gauge [type] "Votes by type.";
    COROSYNC_MEMBER_VOTES: Gauge [node_id node local] "Votes of each member.";
    COROSYNC_RINGS: Gauge [ring_id node_id number address] "0 for a faulty link.";
    COROSYNC_RING_ERRORS: Gauge [] "The number of faulty links.";
}
