// SPDX-License-Identifier: GPL-2.0-only
//! Shares this node's health warnings with the other members, and keeps theirs.
//!
//! A task asks cmand and fenced as a client would. A result that differs from the last delivered
//! one is multicast, so a healthy cluster sends nothing.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::daemons::Daemon;
use cmand_client::health::PeerWarning;
use cmand_client::health::Topic;
use cmand_core::Effect;
use cmand_core::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

const INTERVAL: Duration = Duration::from_secs(3);
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Limits the backlog while the total order stalls, or a member cannot read warnings.
const RESEND_POLLS: u32 = 10;

/// Tells these messages from the others that cmand multicasts.
const PREFIX: &[u8] = b"warnings ";

/// A node shares this many warnings at most, and this many characters of each.
const COUNT_MAX: usize = 16;
const LENGTH_MAX: usize = 400;

type Warnings = Vec<(Topic, String)>;

pub(super) struct Peers {
    me: NodeId,
    polls: mpsc::Receiver<Warnings>,
    /// What each member has last delivered, this node included.
    known: BTreeMap<NodeId, Warnings>,
    /// A member has joined, and lacks this node's warnings.
    has_joiner: bool,
    /// Polls to skip, unless the last multicast is delivered first.
    pause: u32,
}

impl Peers {
    pub(super) fn new(me: NodeId, socket: &Path) -> Self {
        let (sender, polls) = mpsc::channel(1);
        tokio::spawn(poll(socket.to_owned(), sender));
        Self {
            me,
            polls,
            known: BTreeMap::new(),
            has_joiner: false,
            pause: 0,
        }
    }

    pub(super) fn warnings(&self) -> Vec<PeerWarning> {
        let others = self.known.iter().filter(|(node, _)| **node != self.me);
        let all = others.flat_map(|(&node, warnings)| {
            let warning = move |(topic, message)| PeerWarning {
                node,
                topic,
                message,
            };
            warnings.iter().cloned().map(warning)
        });
        all.collect()
    }

    /// Returns `true` if the effect delivered warnings, which concern nobody else.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few effects matter here")]
    pub(super) fn consume(&mut self, effect: &Effect) -> bool {
        match effect {
            Effect::Told { from, payload } => {
                let Some(json) = payload.strip_prefix(PREFIX) else {
                    return false;
                };
                if *from == self.me {
                    self.pause = 0;
                }
                let warnings = serde_json::from_slice(json).unwrap_or_default();
                self.known.insert(*from, warnings);
                return true;
            }
            Effect::View(view) => {
                let continues =
                    |it: &NodeId| view.member(*it).is_some() && !view.joined.contains(it);
                self.known.retain(|node, _| continues(node));
                self.has_joiner |= !view.joined.is_empty();
                self.pause = 0;
            }
            Effect::Rejoining { .. } => self.known.clear(),
            _ => {}
        }
        false
    }

    /// Waits until this node's warnings are to be multicast. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            let warnings = self.polls.recv().await?;
            let delivered = self.known.get(&self.me).map_or(&[][..], Vec::as_slice);
            let is_news = warnings != delivered || self.has_joiner && !warnings.is_empty();
            self.pause = self.pause.saturating_sub(1);
            if is_news && self.pause == 0 {
                (self.has_joiner, self.pause) = (false, RESEND_POLLS);
                return Some([PREFIX, &serde_json::to_vec(&warnings).ok()?].concat());
            }
        }
    }
}

async fn poll(cmand: PathBuf, sender: mpsc::Sender<Warnings>) {
    while let Ok(permit) = sender.reserve().await {
        tokio::time::sleep(INTERVAL).await;
        if let Some(mut warnings) = collect(&cmand).await {
            warnings.truncate(COUNT_MAX);
            for (_, message) in &mut warnings {
                *message = message.chars().take(LENGTH_MAX).collect();
            }
            permit.send(warnings);
        }
    }
}

async fn collect(cmand: &Path) -> Option<Warnings> {
    let reply = ask(Daemon::Cmand, cmand, &cmand_client::Request::Health).await?;
    let Ok(cmand_client::Reply::Health(health)) = reply else {
        return None;
    };
    let down = |name: &str| (Topic::Daemon, format!("{name} is not running"));
    let mut failed = health.failed_daemons;
    let mut all = health.warnings;
    // Every member finds these by itself.
    let common = [
        Topic::Eviction,
        Topic::Admission,
        Topic::Module,
        Topic::Votes,
    ];
    all.retain(|(topic, _)| !common.contains(topic));
    if health.fencing_enabled {
        failed.retain(|name| name != Daemon::Fenced.name());
        match ask(Daemon::Fenced, cmand, &fenced_client::Request::Status).await {
            Some(Ok(fenced_client::Reply::Status(status))) => all.extend(of_fenced(*status)),
            Some(Err(CallError::NotRunning { .. })) => all.push(down(Daemon::Fenced.name())),
            Some(_) | None => all.push((Topic::Daemon, "fenced does not answer".to_owned())),
        }
    }
    let groupd = cmand_client::health::groupd_warnings(cmand).into_iter();
    let mismatches = groupd.filter(|(check, _)| check == "CONFIG_MISMATCH");
    all.extend(mismatches.map(|(_, text)| (Topic::Config, text)));
    all.splice(..0, failed.iter().map(|name| down(name)));
    Some(all)
}

fn of_fenced(status: fenced_client::Status) -> impl Iterator<Item = (Topic, String)> {
    let failing = status
        .devices
        .into_iter()
        .filter(|it| it.at != 0 && !it.answers);
    let failing = failing.map(|it| format!("device {}: {}", it.name, it.failure));
    let complaints = status
        .complaints
        .into_iter()
        .map(|it| (Topic::FenceConfig, it));
    failing.map(|it| (Topic::FenceDevice, it)).chain(complaints)
}

/// `None` after a timeout.
async fn ask<R: DeserializeOwned>(
    daemon: Daemon,
    cmand: &Path,
    request: &impl Serialize,
) -> Option<Result<R, CallError>> {
    let call = async {
        let (mut sender, mut receiver) =
            client::connect(daemon.name(), &daemon.socket(cmand)).await?;
        sender.send(request).await?;
        loop {
            if let ServerFrame::<R, ()>::Reply { reply, .. } = receiver.next().await? {
                return Ok(reply?);
            }
        }
    };
    tokio::time::timeout(ANSWER_LIMIT, call).await.ok()
}
