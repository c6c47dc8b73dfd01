// SPDX-License-Identifier: GPL-2.0-only
//! The timeline of the last failure.
//!
//! Each survivor times its own steps from the moment at which it installed the view, and multicasts
//! this [`Account`]. All members merge the same accounts, so no two clocks are ever compared.

use std::collections::BTreeMap;

use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::events::Node;
use serde::Deserialize;
use serde::Serialize;

use crate::NodeId;

/// Distinguishes an account from cmand's other broadcasts, which are JSON objects.
const PREFIX: &[u8] = b"account";

/// What one survivor saw of a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The view that removed the failed nodes.
    pub view: u64,
    /// When it was installed, in milliseconds since the epoch.
    pub time_ms: u64,
    /// The failed nodes.
    pub failed: Vec<Node>,
    /// The nodes that continued into the view.
    pub survivors: Vec<Node>,
    /// Events, each with its time in milliseconds after the view.
    pub events: Vec<(i64, Event)>,
    /// How many events did not fit.
    pub omitted: u64,
}

impl Account {
    /// The payload of the broadcast.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("strings and numbers can be written as JSON");
        [PREFIX, &json].concat()
    }

    /// `None` if the payload is not a valid account.
    #[must_use]
    pub fn decode(payload: &[u8]) -> Option<Self> {
        serde_json::from_slice(payload.strip_prefix(PREFIX)?).ok()
    }
}

/// The last failure, from the last heartbeat to the end of recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Timeline {
    /// The view that removed the failed nodes.
    pub view: u64,
    /// When it was installed, in milliseconds since the epoch on the lowest reporting node's clock.
    pub time_ms: u64,
    /// The failed nodes.
    pub failed: Vec<Node>,
    /// The steps so far, in order.
    pub steps: Vec<Step>,
    /// At least this many steps were left out, because there were too many.
    pub omitted: u64,
    /// Survivors whose steps are missing: they have not reported, or have left since.
    pub missing: Vec<Node>,
}

/// One step of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Step {
    /// Milliseconds since the first step.
    pub at_ms: u64,
    /// Milliseconds since the previous step.
    pub took_ms: u64,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

impl Timeline {
    /// Merges the accounts of the latest failure; `None` if there are none.
    #[must_use]
    pub fn merge(accounts: &BTreeMap<NodeId, Account>) -> Option<Self> {
        let view = accounts.values().map(|it| it.view).max()?;
        let latest = accounts.iter().filter(|(_, it)| it.view == view);
        let latest: BTreeMap<u32, &Account> = latest.map(|(node, it)| (node.0, it)).collect();
        let first = latest.values().next()?;
        let missing = first
            .survivors
            .iter()
            .filter(|it| !latest.contains_key(&it.id));
        Some(Self {
            view,
            time_ms: first.time_ms,
            failed: first.failed.clone(),
            steps: steps(select(&latest)),
            omitted: latest.values().map(|it| it.omitted).max()?,
            missing: missing.cloned().collect(),
        })
    }
}

/// Takes an event that several nodes saw from the lowest one. Only the node that runs an agent
/// reports its attempts.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "other kinds need no special rule"
)]
fn select<'a>(accounts: &BTreeMap<u32, &'a Account>) -> Vec<(i64, &'a Event)> {
    let (mut sources, mut selected) = (BTreeMap::new(), Vec::new());
    for (from, account) in accounts {
        for (at, event) in &account.events {
            let (kind, actor) = match event.kind {
                Kind::FenceAttempt | Kind::FenceMethodFailed => (event.kind, Some(from)),
                // The start and the end must come from the same clock.
                Kind::RecoveryDone => (Kind::RecoveryStarted, None),
                kind => (kind, None),
            };
            let node = event.node.as_ref().map(|node| node.id);
            let subject = (kind as u8, actor, node, &event.lockspace);
            if *sources.entry(subject).or_insert(from) == from {
                selected.push((*at, event));
            }
        }
    }
    selected
}

fn steps(mut events: Vec<(i64, &Event)>) -> Vec<Step> {
    // Nodes install a view at slightly different times. That must not put one node's recovery
    // before another's report of the fencing that it waited for.
    let fenced = events.iter().filter(|(_, it)| it.kind == Kind::Fenced);
    let fenced = fenced.map(|(at, _)| *at).min().unwrap_or(i64::MIN);
    for (at, _) in events.iter_mut().filter(|(_, it)| it.lockspace.is_some()) {
        *at = fenced.max(*at);
    }
    events.sort_by_key(|(at, event)| (*at, event.lockspace.is_some()));
    let start = events.first().map_or(0, |(at, _)| *at);
    let mut previous = start;
    let step = |(at, event): (i64, &Event)| Step {
        at_ms: at.abs_diff(start),
        took_ms: at.abs_diff(std::mem::replace(&mut previous, at)),
        event: event.clone(),
    };
    events.into_iter().map(step).collect()
}
