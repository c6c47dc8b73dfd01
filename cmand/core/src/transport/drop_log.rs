// SPDX-License-Identifier: GPL-2.0-only
//! Rate-limited logging of dropped packets.
//!
//! Each reason has one limit per configured address and one for all other addresses together. No
//! sender can fill the log, and a flood from one address does not hide the drops of a peer.

use std::collections::BTreeMap;
use std::mem::take;
use std::net::SocketAddr;

use crate::Event;
use crate::Instant;
use crate::env::Output;
use crate::seal::Drop;

/// The shortest time between two lines with the same reason and sender.
const INTERVAL_MS: u64 = 10_000;

#[derive(Debug)]
struct Line {
    /// Drops that are not logged yet.
    more: u64,
    last_from: SocketAddr,
    logged_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct DropLog(BTreeMap<(Drop, Option<SocketAddr>), Line>);

impl DropLog {
    pub(super) fn note(
        &mut self,
        now: Instant,
        reason: Drop,
        from: SocketAddr,
        is_peer: bool,
        out: &mut Output,
    ) {
        let key = (reason, is_peer.then_some(from));
        if let Some(line) = self.0.get_mut(&key) {
            (line.more, line.last_from) = (line.more + 1, from);
            return;
        }
        let line = Line {
            more: 0,
            last_from: from,
            logged_at: now,
        };
        self.0.insert(key, line);
        out.report(Event::DropsBegan { reason, from });
    }

    /// Reports the drops of each completed interval, and forgets the senders that had none.
    pub(super) fn summarize(&mut self, now: Instant, out: &mut Output) {
        self.0.retain(|&(reason, _), line| {
            if now.since(line.logged_at) < INTERVAL_MS {
                return true;
            }
            let more = take(&mut line.more);
            if more > 0 {
                out.report(Event::DropsContinued {
                    reason,
                    more,
                    last_from: line.last_from,
                });
            }
            line.logged_at = now;
            more > 0
        });
    }
}
