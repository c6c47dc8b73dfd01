// SPDX-License-Identifier: GPL-2.0-only
//! The heartbeat intervals, from which fenced's waits and the tools' predictions also follow.

/// Heartbeats per detection time: a node is suspected when this many in a row
/// are lost or late.
const BEATS: u64 = 8;

/// The same in a large cluster while none is lost. With fewer, the heartbeat that replaces a lost
/// one would come when its sender is already late.
const CALM_BEATS: u64 = 3;

/// The longest intervals, whatever the detection time: a probe of a fenced node takes up to three
/// long ones, and fenced waits ten seconds for it.
const SHORT_INTERVAL_MS_MAX: u64 = 1250;
const LONG_INTERVAL_MS_MAX: u64 = 2500;

/// A cluster with more nodes sends fewer heartbeats while none is lost.
const SMALL_CLUSTER: usize = 8;

/// The time between two heartbeats while one is missing.
#[must_use]
pub fn short_interval_ms(detection_ms: u64) -> u64 {
    (detection_ms / BEATS).clamp(1, SHORT_INTERVAL_MS_MAX)
}

/// The longest time between two heartbeats.
#[must_use]
pub fn interval_ms(detection_ms: u64, node_count: usize) -> u64 {
    if node_count > SMALL_CLUSTER {
        (detection_ms / CALM_BEATS).clamp(1, LONG_INTERVAL_MS_MAX)
    } else {
        short_interval_ms(detection_ms)
    }
}

/// The silence after which a heartbeat is clearly missing, so that fenced asks the node's device.
#[must_use]
pub fn missed_ms(detection_ms: u64, node_count: usize) -> u64 {
    interval_ms(detection_ms, node_count) * 3 / 2
}

/// The silence that confirms a fence device's report that a node is off: two intervals, and a
/// margin for the heartbeat that follows a lost one.
#[must_use]
pub fn stopped_ms(detection_ms: u64, node_count: usize) -> u64 {
    interval_ms(detection_ms, node_count) * 17 / 8
}
