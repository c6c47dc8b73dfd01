// SPDX-License-Identifier: GPL-2.0-only
//! The agreed history of the domain: former victims, and how and by whom each was cleared.
//!
//! For people who ask later. All daemons have the same entries, since each is added at its place in
//! the domain's order; there are [`PAST_LIMIT`] at most, and the oldest go first.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::Serialize;

use crate::BootId;
use crate::NodeId;
use crate::victim::Place;
use crate::victim::Reason;
use crate::victim::Record;

/// So many entries are kept: those of a bad day of a large cluster. With records of as many nodes
/// they fit one message of the group, which is how joiners get them nearly always.
pub const PAST_LIMIT: usize = 40;

/// Longest text kept of why a node was a victim, bytes.
pub const WHY_LIMIT: usize = 80;

/// A victim that ceased to be one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Id of the node that was fenced.
    pub node: NodeId,
    /// Its name at that time. A later node can get the same id. An older file has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The same for the node that fenced it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_name: Option<String>,
    /// Why it was a victim.
    pub reason: Reason,
    /// How it was fenced, by whom and when.
    pub record: Record,
    /// The node was heard later in the boot that had been fenced by this: it was not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_refuted: bool,
}

/// The entries, in the order in which they were agreed on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Past(BTreeMap<(Place, NodeId), Entry>);

impl Past {
    /// Adds an entry, which may be present already.
    pub(crate) fn add(&mut self, mut entry: Entry) {
        if let Reason::Accused(why) = &mut entry.reason {
            why.truncate(why.floor_char_boundary(WHY_LIMIT));
        }
        let key = (entry.record.place, entry.node);
        if let Some(known) = self.0.remove(&key) {
            entry.is_refuted |= known.is_refuted;
            entry.name = entry.name.or(known.name);
            entry.by_name = entry.by_name.or(known.by_name);
        }
        self.0.insert(key, entry);
        while self.0.len() > PAST_LIMIT {
            self.0.pop_first();
        }
    }

    /// Whether an entry would change anything.
    pub(crate) fn lacks(&self, entry: &Entry) -> bool {
        let key = (entry.record.place, entry.node);
        let is_kept = self.0.len() < PAST_LIMIT || self.0.keys().next() < Some(&key);
        match self.0.get(&key) {
            Some(known) => entry.is_refuted && !known.is_refuted,
            None => is_kept,
        }
    }

    /// The last report that this boot had ended was wrong.
    pub(crate) fn refute(&mut self, node: NodeId, boot_id: BootId) {
        let mut entries = self.0.values_mut().rev();
        let is_meant = |entry: &&mut Entry| {
            let record = &entry.record;
            entry.node == node && record.boot_id == Some(boot_id)
        };
        if let Some(entry) = entries.find(is_meant) {
            entry.is_refuted = true;
        }
    }

    /// The oldest first.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::victim::How;

    fn entry(view: u64, node: u32) -> Entry {
        Entry {
            node: NodeId(node),
            name: None,
            by_name: None,
            reason: Reason::Accused("x".repeat(WHY_LIMIT + 1)),
            record: Record {
                how: How::Agent,
                by: NodeId(1),
                at: 0,
                ended: None,
                boot_id: Some(BootId([1; 16])),
                method: Some(0),
                cut_off: None,
                took_ms: None,
                place: Place {
                    view,
                    ..Place::default()
                },
            },
            is_refuted: false,
        }
    }

    #[test]
    fn the_oldest_go_first_in_whatever_order_entries_are_added() {
        let views = 1..=PAST_LIMIT as u64 + 2;
        let mut some = Past::default();
        views.clone().for_each(|view| some.add(entry(view, 2)));
        let mut other = Past::default();
        views.rev().for_each(|view| other.add(entry(view, 2)));
        some.add(entry(2, 2));
        let all = |past: &Past| past.entries().cloned().collect::<Vec<_>>();
        assert_eq!(all(&some), all(&other));
        assert_eq!(all(&some)[0].record.place.view, 3);
        assert_eq!(all(&some).len(), PAST_LIMIT);
        assert!(!some.lacks(&entry(2, 2)) && !some.lacks(&entry(3, 2)) && some.lacks(&entry(3, 3)));
    }

    #[test]
    fn what_was_refuted_stays_so() {
        let mut past = Past::default();
        past.add(entry(1, 2));
        past.add(entry(2, 2));
        past.add(entry(3, 3));
        past.refute(NodeId(2), BootId([1; 16]));
        past.add(entry(2, 2));
        let refuted: Vec<bool> = past.entries().map(|entry| entry.is_refuted).collect();
        assert_eq!(refuted, [false, true, false]);
        let late = Entry {
            is_refuted: true,
            ..entry(1, 2)
        };
        assert!(past.lacks(&late) && !past.lacks(&entry(1, 2)));
    }
}
