// SPDX-License-Identifier: GPL-2.0-only
//! The domain's state as it is sent to a daemon that joins, and as each daemon keeps it for the
//! next domain: in parts, each small enough for one message of the group however it is encoded.

use serde::Deserialize;
use serde::Serialize;

use crate::NodeId;
use crate::past::Entry;
use crate::run::Run;
use crate::victim::Reason;
use crate::victim::Record;
use crate::victim::Victim;

/// Most that the entries of one part may weigh, bytes: what surrounds them in a message has room
/// beside them in a payload of cmand.
pub const PART_LIMIT: usize = cmand_view::PAYLOAD_LIMIT - 1024;

/// Longest text of a victim in JSON but for its reason, bytes.
const VICTIM_WEIGHT: usize = 384;

/// Longest text of what surrounds the first reason of a victim in JSON, bytes.
const FIRST_REASON_WEIGHT: usize = 32;

/// Longest text of a byte of a reason in JSON: a control character, escaped.
const ESCAPED: usize = 6;

/// Longest text of a record in JSON, bytes.
const RECORD_WEIGHT: usize = 384;

/// Longest text of what surrounds the record of an entry of the past in JSON, bytes.
const ENTRY_WEIGHT: usize = 96;

/// Longest text of what surrounds a name in JSON, bytes. A name has no character that is escaped.
const NAME_WEIGHT: usize = 16;

/// Longest text of a run in JSON, bytes.
const RUN_WEIGHT: usize = 128;

/// Longest text of a node in JSON, bytes.
const NODE_WEIGHT: usize = 16;

/// Some or all of what the domain knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// Nodes that must still be fenced, and why.
    pub victims: Vec<(NodeId, Victim)>,
    /// How each node was last fenced.
    pub history: Vec<(NodeId, Record)>,
    /// Victims that ceased to be one, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past: Vec<Entry>,
    /// Runs under way, by the victim they are against.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<(NodeId, Run)>,
    /// Founders that have not yet sent their saved state of earlier domains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<NodeId>,
    /// Cluster members that have not sent theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unheard: Vec<NodeId>,
}

impl Contents {
    /// All of it in parts; at least one.
    pub(crate) fn cut(self) -> Vec<Self> {
        let mut parts = vec![Self::default()];
        let mut weight = 0;
        let mut part_for = |parts: &mut Vec<Self>, more: usize| {
            if weight > 0 && weight + more > PART_LIMIT {
                parts.push(Self::default());
                weight = 0;
            }
            weight += more;
            parts.len() - 1
        };
        for (node, victim) in self.victims {
            let at = part_for(&mut parts, victim_weight(&victim));
            parts[at].victims.push((node, victim));
        }
        for entry in self.history {
            let at = part_for(&mut parts, RECORD_WEIGHT);
            parts[at].history.push(entry);
        }
        for entry in self.past {
            let at = part_for(&mut parts, entry_weight(&entry));
            parts[at].past.push(entry);
        }
        for entry in self.runs {
            let at = part_for(&mut parts, RUN_WEIGHT);
            parts[at].runs.push(entry);
        }
        for node in self.awaited {
            let at = part_for(&mut parts, NODE_WEIGHT);
            parts[at].awaited.push(node);
        }
        for node in self.unheard {
            let at = part_for(&mut parts, NODE_WEIGHT);
            parts[at].unheard.push(node);
        }
        parts
    }

    /// Not less than its length in JSON. The same at every daemon.
    pub(crate) fn weight(&self) -> usize {
        let victims = self.victims.iter().map(|(_, victim)| victim_weight(victim));
        victims.sum::<usize>()
            + self.past.iter().map(entry_weight).sum::<usize>()
            + self.history.len() * RECORD_WEIGHT
            + self.runs.len() * RUN_WEIGHT
            + (self.awaited.len() + self.unheard.len()) * NODE_WEIGHT
    }

    /// Whether there is nothing in any of its lists.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn victim_weight(victim: &Victim) -> usize {
    let first = victim.first_reason.as_ref();
    let first = first.map_or(0, |reason| FIRST_REASON_WEIGHT + reason_weight(reason));
    VICTIM_WEIGHT + reason_weight(&victim.reason) + first
}

fn entry_weight(entry: &Entry) -> usize {
    let names = [&entry.name, &entry.by_name].into_iter().flatten();
    let names_weight: usize = names.map(|name| NAME_WEIGHT + name.len()).sum();
    ENTRY_WEIGHT + RECORD_WEIGHT + names_weight + reason_weight(&entry.reason)
}

fn reason_weight(reason: &Reason) -> usize {
    match reason {
        Reason::Accused(reason) => reason.len() * ESCAPED,
        Reason::Failed | Reason::Unseen => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BootId;
    use crate::Incarnation;
    use crate::domain::LIMITS;
    use crate::domain::REASON_LIMIT;
    use crate::past::PAST_LIMIT;
    use crate::past::WHY_LIMIT;
    use crate::run::RunId;
    use crate::victim::CutOff;
    use crate::victim::How;
    use crate::victim::Place;
    use crate::wire::Message;
    use group_transfer::Mark;
    use group_transfer::Part;

    /// As long as it can be.
    fn victim() -> Victim {
        Victim {
            incarnation: Some(Incarnation(u64::MAX)),
            boot_id: Some(BootId([0xff; 16])),
            view: u64::MAX,
            reason: Reason::Accused("\u{1}".repeat(REASON_LIMIT)),
            place: place(),
            is_fenced: true,
            first_reason: None,
        }
    }

    fn place() -> Place {
        Place {
            view: u64::MAX,
            group_view: u64::MAX,
            count: u32::MAX,
        }
    }

    fn record() -> Record {
        Record {
            how: How::Override,
            by: NodeId(u32::MAX),
            at: u64::MAX,
            ended: Some(Incarnation(u64::MAX)),
            boot_id: Some(BootId([0xff; 16])),
            method: Some(u32::MAX),
            cut_off: Some(CutOff::Unfenced),
            took_ms: Some(u64::MAX),
            place: place(),
        }
    }

    fn entry() -> Entry {
        Entry {
            node: NodeId(u32::MAX),
            name: Some("n".repeat(63)),
            by_name: Some("n".repeat(63)),
            reason: Reason::Accused("\u{1}".repeat(WHY_LIMIT)),
            record: record(),
            is_refuted: true,
        }
    }

    fn state(nodes: u32) -> Contents {
        let ids = || (0..nodes).map(|index| NodeId(u32::MAX - index));
        let id = RunId {
            by: NodeId(u32::MAX),
            number: u64::MAX,
        };
        let run = Run {
            id,
            limit_ms: u64::MAX,
        };
        Contents {
            victims: ids().map(|node| (node, victim())).collect(),
            history: ids().map(|node| (node, record())).collect(),
            past: (0..PAST_LIMIT).map(|_| entry()).collect(),
            runs: ids().map(|node| (node, run)).collect(),
            awaited: ids().collect(),
            unheard: ids().collect(),
        }
    }

    #[test]
    fn no_state_is_one_empty_part() {
        let parts = Contents::default().cut();
        assert_eq!(parts, [Contents::default()]);
        assert!(parts[0].weight() == 0 && parts[0].is_empty());
    }

    #[test]
    fn parts_hold_all_and_each_fits_a_message() {
        for nodes in [1, 10, 200] {
            let parts = state(nodes).cut();
            assert!(parts.len() <= LIMITS.parts as usize);
            let weight: usize = parts.iter().map(Contents::weight).sum();
            assert!(weight <= LIMITS.snapshot_bytes);
            for part in &parts {
                assert!(part.weight() <= PART_LIMIT);
                let message = Message::of_part(Part {
                    as_of: Mark {
                        group_view: u64::MAX,
                        asks: u32::MAX,
                    },
                    index: u32::MAX,
                    count: u32::MAX,
                    content: part.clone(),
                });
                let bytes = message.encode().unwrap();
                assert!(bytes.len() <= cmand_view::PAYLOAD_LIMIT);
            }
            let mut all = Contents::default();
            for part in parts {
                all.victims.extend(part.victims);
                all.history.extend(part.history);
                all.past.extend(part.past);
                all.runs.extend(part.runs);
                all.awaited.extend(part.awaited);
                all.unheard.extend(part.unheard);
            }
            assert_eq!(all, state(nodes));
        }
    }
}
