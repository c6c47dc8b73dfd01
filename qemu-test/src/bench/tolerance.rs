// SPDX-License-Identifier: GPL-2.0-only
//! The longest network outage of one node that the cluster of `failover` survives.
//!
//! A bisection finds it. Each trial has a new cluster, because both stacks remember an outage.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::failover;
use super::sample::Size;
use super::stacks::StackSample;
use crate::shared_fs::MOUNT;

/// The range of the search: half and all of corosync's token plus consensus.
const SHORTEST: Duration = Duration::from_secs(4);
const LONGEST: Duration = Duration::from_secs(8);

/// The node whose port is blocked.
const VICTIM: u32 = 3;

/// By this time after the start of an outage, both stacks have evicted a node, if they do.
const EVICTED_BY: Duration = Duration::from_secs(15);

/// The in-tree module warns in this function when it sends to a node that was evicted, and GFS2 may
/// then panic. The stock dlm_controld closes that connection before it stops the lockspace.
const SENT_TO_EVICTED_NODE: &str = "dlm_midcomms_get_mhandle";

/// Finds the limit. `trial` runs [`survives`] on a new cluster.
pub(super) async fn search(
    size: Size,
    mut trial: impl AsyncFnMut(Duration) -> Result<bool>,
) -> Result<Duration> {
    let mut survived = SHORTEST;
    let mut fatal = LONGEST;
    for _ in 0..size.pick(4, 1) {
        let length = (survived + fatal) / 2;
        let is_survived = match trial(length).await {
            Err(error) if format!("{error:#}").contains(SENT_TO_EVICTED_NODE) => false,
            result => result?,
        };
        if is_survived {
            survived = length;
        } else {
            fatal = length;
        }
    }
    Ok((survived + fatal) / 2)
}

/// Blocks the victim's switch port for this long, and returns whether no node is fenced.
pub(super) async fn survives(sample: &StackSample<'_>, length: Duration) -> Result<bool> {
    let _stack = failover::start(sample).await?;
    let cluster = &sample.cluster;
    failover::await_mid_interval(cluster).await?;
    let began = Instant::now();
    for peer in 1..VICTIM {
        cluster.switch().cut(peer, VICTIM);
    }
    tokio::time::sleep(length).await;
    cluster.switch().heal_all();
    tokio::time::sleep_until(began + EVICTED_BY).await;

    // A node that is evicted late cannot write, and loses its power during the attempt.
    let write = format!("echo alive | dd of={MOUNT}/load.n1 conv=notrunc,fsync");
    let written = cluster.node(VICTIM).sh(&write).await;
    if failover::has_cut_power(cluster) {
        return Ok(false);
    }
    written?.ok()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    /// Searches a cluster whose kernel prints `warning` after an outage of more than 5 s.
    async fn search_with(warning: &str) -> Result<Duration> {
        let trial = async |length| {
            if length <= Duration::from_secs(5) {
                return Ok(true);
            }
            Err(anyhow!("console of n2: WARNING: {warning}").context("logs in here"))
        };
        search(Size::Full, trial).await
    }

    #[tokio::test]
    async fn a_message_to_an_evicted_node_counts_as_not_survived() {
        let limit = search_with("at dlm_midcomms_get_mhandle+0xa2/0x310 [dlm]").await;
        assert_eq!(limit.unwrap().as_millis(), 5125);
    }

    #[tokio::test]
    async fn any_other_warning_gives_no_figure() {
        assert!(search_with("at gfs2_withdraw+0x10/0x80").await.is_err());
    }
}
