// SPDX-License-Identifier: GPL-2.0-only
//! Selects the local events that belong to one failure. Pure; times are milliseconds since boot.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most events are no part of a failure"
)]

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::events::Node;
use cluster_rt::events::Record;
use cmand_client::timeline::Account;
use cmand_core::NodeId;
use cmand_core::View;

/// Events in an account. Beyond that, it keeps the first and the latest half.
pub(super) const EVENT_LIMIT: usize = 64;

/// An incident without a victim ends after this time without an event.
pub(super) const QUIET_MS: u64 = 10 * 60 * 1000;

#[derive(Clone, Copy, Default)]
struct Contact {
    reachable_at: u64,
    /// While it is unreachable: its last heartbeat, and when that was noticed.
    lost: Option<(u64, u64)>,
}

/// The failure detector's latest reports.
#[derive(Default)]
pub(super) struct Contacts(BTreeMap<NodeId, Contact>);

impl Contacts {
    pub(super) fn record(&mut self, now: u64, event: &cmand_core::Event) {
        match *event {
            cmand_core::Event::NodeReachable { node } => {
                self.0.insert(
                    node,
                    Contact {
                        reachable_at: now,
                        lost: None,
                    },
                );
            }
            cmand_core::Event::NodeUnreachable { node, silent_ms } => {
                self.0.entry(node).or_default().lost = Some((now.saturating_sub(silent_ms), now));
            }
            _ => {}
        }
    }
}

pub(super) struct Incident {
    me: NodeId,
    account: Account,
    view_at: u64,
    changed_at: u64,
    /// When each failed node last became reachable. Earlier events belong to another failure.
    since: BTreeMap<u32, u64>,
    /// When each victim was first accused.
    accused: BTreeMap<u32, u64>,
    unfenced: BTreeSet<u32>,
    recovering: BTreeSet<Option<String>>,
}

impl Incident {
    pub(super) fn new(
        me: NodeId,
        view: &View,
        (now, time_ms): (u64, u64),
        contacts: &Contacts,
        name: &dyn Fn(NodeId) -> String,
    ) -> Self {
        let named = |node: NodeId| Node {
            id: node.0,
            name: name(node),
        };
        let failed: Vec<_> = view.failed().map(|it| named(it.node)).collect();
        let members = view.members.iter().map(|it| it.node);
        let survivors = members.filter(|node| !view.joined.contains(node));
        let mut incident = Self {
            me,
            account: Account {
                view: view.number,
                time_ms,
                failed: failed.clone(),
                survivors: survivors.map(named).collect(),
                events: Vec::new(),
                omitted: 0,
            },
            view_at: now,
            changed_at: now,
            since: BTreeMap::new(),
            accused: BTreeMap::new(),
            unfenced: BTreeSet::new(),
            recovering: BTreeSet::new(),
        };
        for Node { id, name } in failed {
            let contact = contacts.0.get(&NodeId(id)).copied().unwrap_or_default();
            incident.since.insert(id, contact.reachable_at);
            if let Some((heartbeat, noticed)) = contact.lost {
                let event = |kind, text| Event::about(kind, id, &name, text);
                incident.push(
                    heartbeat,
                    event(Kind::LastHeartbeat, "sent its last heartbeat"),
                );
                incident.push(noticed, event(Kind::NodeUnreachable, "is unreachable"));
            }
        }
        incident.push(
            now,
            Event::new(Kind::View, format!("view {} installed", view.number)),
        );
        incident
    }

    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    /// Whether further events are expected.
    pub(super) fn is_open(&self, now: u64) -> bool {
        !self.unfenced.is_empty() || now < self.changed_at + QUIET_MS
    }

    /// Adds the events that belong to this failure, and returns whether there were any.
    pub(super) fn extend(&mut self, records: Vec<Record>) -> bool {
        let mut has_changed = false;
        for Record { boot_ms, event, .. } in records {
            if self.track(boot_ms, &event) {
                self.push(boot_ms, event);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Follows victims and lockspaces, and returns whether the event belongs to this failure.
    fn track(&mut self, at: u64, event: &Event) -> bool {
        let node = event.node.as_ref().map_or(0, |node| node.id);
        match event.kind {
            Kind::Witness => at <= self.view_at && self.since.values().all(|since| at >= *since),
            Kind::FenceRequired if !self.has_survived(node) => {
                // The victim of an earlier view still delays this recovery.
                self.unfenced.insert(node);
                let belongs = at >= *self.since.get(&node).unwrap_or(&self.view_at);
                if belongs {
                    self.accused.entry(node).or_insert(at);
                }
                belongs
            }
            Kind::FenceAttempt => event.by == Some(self.me.0) && self.concerns(node, at),
            Kind::FenceMethodFailed | Kind::FenceFailed => self.concerns(node, at),
            Kind::Fenced => {
                self.unfenced.remove(&node);
                self.concerns(node, at)
            }
            Kind::RecoveryStarted if event.failed.iter().any(|it| self.concerns(*it, at)) => {
                self.recovering.insert(event.lockspace.clone());
                true
            }
            Kind::RecoveryDone => self.recovering.remove(&event.lockspace),
            _ => false,
        }
    }

    fn has_survived(&self, node: u32) -> bool {
        self.account.survivors.iter().any(|it| it.id == node)
    }

    /// Fencing precedes the view in a tie, and when a member is accused.
    fn concerns(&self, node: u32, at: u64) -> bool {
        let was_accused = self.accused.get(&node).is_some_and(|since| at >= *since);
        was_accused || (at >= self.view_at && !self.has_survived(node))
    }

    fn push(&mut self, at: u64, event: Event) {
        let events = &mut self.account.events;
        if events.len() == EVENT_LIMIT {
            events.remove(EVENT_LIMIT / 2);
            self.account.omitted += 1;
        }
        events.push((at.wrapping_sub(self.view_at).cast_signed(), event));
        self.changed_at = self.changed_at.max(at);
    }
}
