// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool fence --wait`: whether a node was fenced since that was asked for.
//!
//! It proves little that the node is no victim: a tie may end by itself, and a fenced that has just
//! joined does not know yet which nodes are victims. The proof is a new entry of the history that
//! all fence daemons keep.

use std::time::Duration;
use std::time::Instant;
use std::time::SystemTime;

use anyhow::bail;
use cmand_client::NodeId;
use fenced_client::Past;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_client::Wait;
use fenced_client::Why;

use crate::OTHER;
use crate::Options;
use crate::ask;

/// How often it is asked.
const PAUSE: Duration = Duration::from_millis(200);

/// The state of a node before its fencing was requested.
pub(crate) struct Before {
    why: Why,
    /// Seconds since the epoch.
    at: u64,
    begun: Instant,
    limit: Duration,
}

impl Before {
    /// Asks fenced, and waits until it knows the state of the domain. `limit`: for that and the
    /// fencing.
    pub(crate) fn ask(options: &Options, node: NodeId, limit: Duration) -> anyhow::Result<Self> {
        let begun = Instant::now();
        loop {
            let why = why(options, node)?;
            // Where no view ever was, a tie is decided without the domain.
            if is_known(&why) || why.tie.is_some() {
                let at = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
                return Ok(Self {
                    why,
                    at: at.map_or(0, |since| since.as_secs()),
                    begun,
                    limit,
                });
            }
            if begun.elapsed() >= limit {
                bail!(
                    "fenced is still waiting for the fence domain's state; nothing was done. \
                     Check quorum with `cman_tool status`"
                );
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Waits until the node is fenced.
    pub(crate) fn until_fenced(&self, options: &Options) -> anyhow::Result<()> {
        loop {
            let why = why(options, self.why.node)?;
            let is_fenced = why.last.as_ref().is_some_and(|last| self.is_news(last));
            if is_known(&why) && !why.victim && is_fenced {
                return Ok(());
            }
            if self.begun.elapsed() >= self.limit {
                let (limit, name, failure) = (self.limit.as_secs(), &why.name, &why.failure);
                if is_known(&why) && !why.victim {
                    bail!(
                        "{name} was not fenced within {limit} s and is no longer a victim; \
                         repeat the command if it must be fenced"
                    );
                }
                bail!("{name} was not fenced within {limit} s; fenced keeps trying. {failure}");
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Whether this was done later.
    fn is_news(&self, last: &Past) -> bool {
        if !is_known(&self.why) {
            // Only this node can have decided the tie, and its clock is this one.
            return last.by == self.why.by && last.at >= self.at;
        }
        // An entry that was only refuted since is not a new fencing.
        let refuted = last.refuted;
        let known = self.why.last.clone();
        known.map(|known| Past { refuted, ..known }).as_ref() != Some(last)
    }
}

fn is_known(why: &Why) -> bool {
    why.wait != Wait::Messages
}

fn why(options: &Options, node: NodeId) -> anyhow::Result<Why> {
    let Reply::Why(why) = ask(options, &Request::Why { node })? else {
        bail!(OTHER);
    };
    Ok(*why)
}
