// SPDX-License-Identifier: GPL-2.0-only
//! The records of a node that must be fenced, and of how it was cleared.
//!
//! Plain data that the domain keeps and its messages carry.

use serde::Deserialize;
use serde::Serialize;

use crate::BootId;
use crate::Fencing;
use crate::Incarnation;
use crate::Member;
use crate::NodeId;

/// When something was agreed on, in the order that all fence daemons of the cluster have ever
/// agreed in: only one fence domain at a time has a majority, and numbers of views only grow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// Number of the cluster view in force.
    pub view: u64,
    /// Number of the view of the fence daemons' group.
    pub group_view: u64,
    /// How many changes the group agreed on since that group view.
    pub count: u32,
}

impl Place {
    /// Said by a daemon that knows no places.
    fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

/// Why somebody is a victim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The node failed as a member.
    Failed,
    /// It was not a member when the domain was founded; what it does is unknown.
    Unseen,
    /// A member asked for it, for the reason in here.
    Accused(String),
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Failed => f.write_str("failed"),
            Self::Unseen => f.write_str("not seen since the fence domain was formed"),
            Self::Accused(reason) => f.write_str(reason),
        }
    }
}

/// A node that may still write to shared storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Victim {
    /// The incarnation that is to be ended; none if it was never seen.
    pub incarnation: Option<Incarnation>,
    /// The boot that is to be ended; none if it was never seen.
    pub boot_id: Option<BootId>,
    /// Number of the cluster view that made it a victim.
    pub view: u64,
    /// Why it is one.
    pub reason: Reason,
    /// When it became one.
    #[serde(default, skip_serializing_if = "Place::is_unknown")]
    pub place: Place,
    /// It was fenced in that boot before it was accused: nothing is to be done but to say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fenced: bool,
    /// Why it was a victim already when it failed as a member, usually because it was being fenced.
    /// Only the history uses this; `reason` takes part in decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_reason: Option<Reason>,
}

impl Victim {
    /// Why it became a victim in the first place.
    pub(crate) fn cause(&self) -> Reason {
        self.first_reason.as_ref().unwrap_or(&self.reason).clone()
    }

    /// Whether this member is the victim after a reboot. Another incarnation of cmand
    /// on the same boot proves nothing: what the node held it may still hold.
    pub(crate) fn is_over(&self, member: &Member) -> bool {
        match (self.incarnation, self.boot_id) {
            (Some(incarnation), Some(boot_id)) => {
                member.incarnation != incarnation && member.boot != boot_id
            }
            // Never seen: a member that cmand let in holds nothing.
            (None, _) | (_, None) => true,
        }
    }
}

/// How a victim ceased to be one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// A fence agent said so.
    Agent,
    /// The node came back after a reboot of its own.
    Member,
    /// An operator said so.
    Override,
}

/// How a node was last fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// By an agent, by its own reboot, or by an operator's word.
    pub how: How,
    /// Node whose agent or operator did it; the fenced node itself where it came back by a reboot.
    pub by: NodeId,
    /// When, seconds since the epoch on the clock of that node; 0 where it came back by a reboot.
    pub at: u64,
    /// The incarnation that was ended; none if it was never seen.
    pub ended: Option<Incarnation>,
    /// The boot that must not be heard any more; none where none was seen, or where it may go on:
    /// it is back after a reboot, or an operator knew that it runs. One that was cut off from
    /// storage may be heard, and is kept out of views.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<BootId>,
    /// The index among the node's methods, in their order in the configuration; none if no agent
    /// fenced the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<u32>,
    /// The node was cut off from storage, and its power was not touched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off: Option<CutOff>,
    /// How long the node had been a victim, milliseconds on the clock of the node that fenced it;
    /// none if no agent did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// When that was agreed on.
    #[serde(default, skip_serializing_if = "Place::is_unknown")]
    pub place: Place,
}

impl Record {
    /// A record that names no incarnation, boot or method.
    pub(crate) fn new(how: How, by: NodeId, at: u64) -> Self {
        Self {
            how,
            by,
            at,
            ended: None,
            boot_id: None,
            method: None,
            cut_off: None,
            took_ms: None,
            place: Place::default(),
        }
    }

    /// The record of a victim that has rejoined after a reboot.
    pub(crate) fn of_reboot(node: NodeId, victim: &Victim) -> Self {
        Self {
            ended: victim.incarnation,
            ..Self::new(How::Member, node, 0)
        }
    }

    /// The record of the loser of a tie.
    pub(crate) fn of_tie(
        fencing: Fencing,
        ended: Option<Incarnation>,
        boot_id: Option<BootId>,
    ) -> Self {
        let Fencing { by, at, method } = fencing;
        let how = method.map_or(How::Override, |_| How::Agent);
        Self {
            ended,
            boot_id,
            method,
            ..Self::new(how, by, at)
        }
    }

    /// Whether the power of the node was off: nothing that ran there runs on.
    pub(crate) fn is_of_power(&self) -> bool {
        match self.how {
            How::Member => true,
            // An operator who knew that it runs is believed for the victim alone.
            How::Agent | How::Override => self.cut_off.is_none() && self.boot_id.is_some(),
        }
    }
}

/// The step that a node that was cut off still needs to be a member again, beside another boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CutOff {
    /// Its storage is to be switched on again.
    Fenced,
    /// Nothing: its storage is on again, and another boot is enough.
    Unfenced,
}

/// The result of a successful run of agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Success {
    /// The index among the node's methods, in their order in the configuration.
    pub method: u32,
    /// The step that the node still needs; none: the method switched power, and the boot has ended.
    pub cut_off: Option<CutOff>,
}
