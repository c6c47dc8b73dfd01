// SPDX-License-Identifier: GPL-2.0-only
//! Shares reports among clients, so that many cost the cluster no more than one.
//!
//! A privileged client gets a report that was collected after its request. Unprivileged clients are
//! answered together, at intervals, and get the last report again if that was expensive.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_rt::server::ClientId;
use cluster_rt::server::Peer;
use dlm_controld_client::Reply;
use dlm_controld_client::blockers::Blockers;
use dlm_controld_client::hot::Hot;
use dlm_controld_client::users::Users;
use dlm_controld_core::NodeId;
use dlm_users::files::entries;
use dlm_users::files::name;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

/// A report is reused for this multiple of the processor time that it cost all nodes together.
const REUSE_FACTOR: u32 = 10;
const REUSE_LIMIT: Duration = Duration::from_secs(60);

pub(super) type Names = Arc<BTreeMap<NodeId, String>>;

/// A client's request, with the configuration that was active when it arrived.
pub(crate) struct Requester {
    pub(crate) client: ClientId,
    pub(crate) id: u64,
    pub(crate) is_privileged: bool,
    pub(crate) public_names: bool,
    pub(crate) peer: Peer,
    pub(crate) names: Names,
}

/// What clients can ask all nodes for.
pub(super) trait Report: Clone + Default {
    /// The shortest time between two answers to unprivileged clients.
    const INTERVAL: Duration = Duration::from_secs(1);

    /// The reply to a client that may see the names of only the `readable` lockspaces' locks, or
    /// all names if that is `None`.
    fn reply(self, cached_ms: u64, readable: Option<&BTreeSet<String>>) -> Reply;
}

impl Report for Blockers {
    fn reply(mut self, cached_ms: u64, readable: Option<&BTreeSet<String>>) -> Reply {
        self.cached_ms = cached_ms;
        readable.into_iter().for_each(|names| self.redact(names));
        Reply::Blockers(Box::new(self))
    }
}

impl Report for Hot {
    fn reply(mut self, cached_ms: u64, readable: Option<&BTreeSet<String>>) -> Reply {
        self.cached_ms = cached_ms;
        readable.into_iter().for_each(|names| self.redact(names));
        Reply::Hot(self)
    }
}

/// Only privileged clients can ask for the form that has names.
impl Report for Users {
    const INTERVAL: Duration = Duration::from_millis(100);

    fn reply(self, _: u64, _: Option<&BTreeSet<String>>) -> Reply {
        Reply::Users(self)
    }
}

/// Answers requests until their channel closes. `gather` returns a report and its cost.
pub(super) async fn serve<R: Report>(
    mut requests: UnboundedReceiver<Requester>,
    gather: impl AsyncFn(Names) -> (R, Duration),
    reply: impl Fn(&Requester, &Reply),
) {
    let mut last = R::default();
    let [mut collected, mut expires, mut next_turn] = [Instant::now(); 3];
    while let Some(first) = requests.recv().await {
        let names = Arc::clone(&first.names);
        let mut requesters = vec![first];
        while requesters
            .last()
            .is_some_and(|requester| !requester.is_privileged)
            && let Ok(Some(requester)) = tokio::time::timeout_at(next_turn, requests.recv()).await
        {
            requesters.push(requester);
        }
        requesters.extend(std::iter::from_fn(|| requests.try_recv().ok()));
        next_turn = Instant::now() + R::INTERVAL;
        let mut cached_ms = 0;
        if requesters.iter().any(|requester| requester.is_privileged) || Instant::now() >= expires {
            let cost;
            (last, cost) = gather(names).await;
            collected = Instant::now();
            expires = collected + cost.saturating_mul(REUSE_FACTOR).min(REUSE_LIMIT);
        } else {
            cached_ms = u64::try_from(collected.elapsed().as_millis()).unwrap_or(u64::MAX);
        }
        let mut answers = BTreeMap::new();
        for requester in requesters {
            let sees_all = requester.is_privileged || requester.public_names;
            let readable = (!sees_all).then(|| readable_lockspaces(requester.peer));
            let answer = answers.entry(readable);
            let answer = answer.or_insert_with_key(|it| last.clone().reply(cached_ms, it.as_ref()));
            reply(&requester, answer);
        }
    }
}

/// The lockspaces whose devices this client can open.
fn readable_lockspaces(peer: Peer) -> BTreeSet<String> {
    let status = std::fs::read(format!("/proc/{}/status", peer.pid)).unwrap_or_default();
    let groups = groups_in(&String::from_utf8_lossy(&status), peer.uid);
    let can_open = |name: &String| {
        std::fs::metadata(format!("/dev/dlm_{name}")).is_ok_and(|device| {
            let read_write = if device.uid() == peer.uid {
                0o600
            } else if groups.contains(&device.gid()) {
                0o060
            } else {
                0o006
            };
            device.mode() & read_write == read_write
        })
    };
    let lockspaces = entries(Path::new("/sys/kernel/dlm"));
    let names = lockspaces.iter().map(|directory| name(directory));
    names.filter(can_open).collect()
}

/// The groups in a process's status. None if its id has meanwhile passed to another user.
fn groups_in(status: &str, uid: u32) -> Vec<u32> {
    let ids = |key: &str| -> Vec<u32> {
        let lines = status.lines().filter_map(|line| line.strip_prefix(key));
        let words = lines.flat_map(str::split_whitespace);
        words.filter_map(|word| word.parse().ok()).collect()
    };
    if ids("Uid:") != [uid; 4] {
        return Vec::new();
    }
    [ids("Gid:"), ids("Groups:")].concat()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[test]
    fn groups_count_only_for_the_user_that_has_connected() {
        let status = "Name:\tx\nUid:\t7\t7\t7\t7\nGid:\t8\t8\t8\t8\nGroups:\t9 10\n";
        assert!(
            [8, 9, 10]
                .iter()
                .all(|id| groups_in(status, 7).contains(id))
        );
        assert!(groups_in(status, 6).is_empty());
    }

    #[tokio::test]
    async fn only_privileged_clients_repeat_an_expensive_round_or_see_names_by_default() {
        let ((ask, requests), (reply, mut replies)) = (unbounded_channel(), unbounded_channel());
        let rounds = Cell::new(0);
        let gather = async |_| {
            rounds.set(rounds.get() + 1);
            (Blockers::default(), REUSE_LIMIT)
        };
        let service = serve(requests, gather, |_, answer| {
            let is_redacted = matches!(answer, Reply::Blockers(report) if report.redacted);
            reply.send((rounds.get(), is_redacted)).unwrap();
        });
        let clients = async move {
            for (is_privileged, public_names, expected) in [
                (false, false, (1, true)),
                (false, true, (1, false)),
                (true, false, (2, false)),
            ] {
                for id in 0..30 {
                    let (client, names) = (ClientId(id), Names::default());
                    ask.send(Requester {
                        client,
                        id,
                        is_privileged,
                        public_names,
                        peer: Peer { uid: 1, pid: 0 },
                        names,
                    })
                    .unwrap();
                }
                for _ in 0..30 {
                    assert_eq!(replies.recv().await, Some(expected));
                }
            }
        };
        tokio::join!(service, clients);
    }
}
