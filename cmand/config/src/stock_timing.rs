// SPDX-License-Identifier: GPL-2.0-only
//! How long corosync and the stock dlm_controld wait before they give up on a node. New
//! configurations get these times, so that they survive every outage that the stock stack survives.

use cmand_view::heartbeats;

use crate::DELAY_MS_MAX;
use crate::DETECTION_MS_MAX;

/// The default of `token` since corosync 3.1.
pub const TOKEN_MS: u32 = 3000;

/// What corosync adds to `token` for each node beyond two, by default.
pub const TOKEN_COEFFICIENT_MS: u32 = 650;

/// The wait for missing nodes at startup. The stock dlm_controld waits for 30 s, but it begins to
/// count only at the first mount.
pub const POST_JOIN_DELAY_MS: u32 = 40_000;

/// The shortest fencing delay that sites commonly give to the preferred node of a pair.
const HEAD_START_MS: u64 = 5000;

/// The `tie_delay_ms` that leaves the preferred node this head start, but at least the usual one.
/// That node may notice the tie one heartbeat interval after its peer.
#[must_use]
pub fn tie_delay_ms(head_start_ms: u64, detection_ms: u32) -> u32 {
    let apart_ms = heartbeats::short_interval_ms(detection_ms.into());
    let delay_ms = head_start_ms.max(HEAD_START_MS).saturating_add(apart_ms);
    delay_ms.min(DELAY_MS_MAX.into()) as u32
}

/// corosync's token timeout in a cluster of this size.
#[must_use]
pub fn token_timeout_ms(token_ms: u32, coefficient_ms: u32, node_count: usize) -> u64 {
    let further_nodes = node_count.saturating_sub(2) as u64;
    u64::from(token_ms) + further_nodes * u64::from(coefficient_ms)
}

/// The default of `consensus`, for which corosync waits after the token timeout.
#[must_use]
pub fn consensus_ms(token_timeout_ms: u64) -> u64 {
    token_timeout_ms * 6 / 5
}

/// The token timeout whose default consensus makes up the rest of this detection time.
#[must_use]
pub fn token_share_ms(detection_ms: u32) -> u32 {
    detection_ms * 5 / 11
}

/// After how long corosync evicts a silent node with its default settings.
#[must_use]
pub fn detection_ms(node_count: usize) -> u32 {
    let token_ms = token_timeout_ms(TOKEN_MS, TOKEN_COEFFICIENT_MS, node_count);
    let total_ms = token_ms + consensus_ms(token_ms);
    total_ms.min(DETECTION_MS_MAX.into()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_detection_time_is_token_plus_consensus() {
        assert_eq!([1, 2, 3, 64].map(detection_ms), [6600, 6600, 8030, 60_000]);
        assert_eq!([6600, 8030].map(token_share_ms), [3000, 3650]);
    }
}
