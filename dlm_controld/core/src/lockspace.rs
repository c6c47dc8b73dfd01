// SPDX-License-Identifier: GPL-2.0-only
//! One lockspace: its group's newest change and what its kernel does.
//!
//! Holds what is known and says what could be done next; [`crate::Controld`]
//! decides and does it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_uapi::lock::LSFL_FS;
use dlm_uapi::lock::LsFlags;

use crate::Departure;
use crate::GroupView;
use crate::NodeId;
use crate::fencing::Cause;
use crate::in_tree::Entries;
use crate::report::ChangeReport;
use crate::report::LockspaceReport;
use crate::report::NodeReport;
use crate::report::Wait;
use crate::wire::Directory;

/// Where this node stands with the lockspace's group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The daemons have not agreed on a protocol yet.
    Waiting,
    /// Asked cmand to join.
    Joining,
    /// In the group: messages and group views of the lockspace reach this node.
    Member,
    /// Asked cmand to leave; a member until the last group view.
    Leaving,
    /// No member any more; the kernel stops.
    Left,
}

/// The state of the lockspace in the kernel, according to the commands given so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kernel {
    /// Stopped, or never started.
    Stopped,
    /// Told to stop.
    Stopping,
    /// Told to start.
    Started,
}

/// The outcome of the kernel's join request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Join {
    /// The task in the kernel still waits for its answer.
    Open,
    /// Answered, or the kernel waits for an answer no more.
    Closed,
}

/// A change that has not been started yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    /// Number of the first group view that was merged into it.
    pub(crate) first: u64,
    /// Number of the group view whose members it has.
    pub(crate) number: u64,
    /// Number of the cluster view that was in force when the group changed.
    pub(crate) view: u64,
    pub(crate) members: Vec<NodeId>,
    /// Whether the own START was sent.
    pub(crate) sent: bool,
    /// The STARTs received, by sender.
    pub(crate) starts: BTreeMap<NodeId, Ready>,
}

/// The contents of a member's START.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ready {
    /// The member does not know which nodes failed before.
    pub(crate) fresh: bool,
    pub(crate) directory: Directory,
}

impl Change {
    /// Members whose START is not in.
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        let missing = self
            .members
            .iter()
            .filter(|node| !self.starts.contains_key(node));
        missing.copied().collect()
    }

    /// Whether nobody knows who failed before.
    pub(crate) fn is_all_fresh(&self) -> bool {
        self.starts.values().all(|ready| ready.fresh)
    }
}

/// A member that failed since recovery last ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    /// Whether it is known to be fenced. Once it was, it stays so unless fenced
    /// names the node again: it may have answered in the boot that was fenced.
    pub(crate) fenced: bool,
}

/// The history of another node in this lockspace, for status output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Past {
    pub(crate) departure: Option<Departure>,
    pub(crate) added: u64,
    pub(crate) removed: u64,
}

/// A lockspace that this node's kernel asked for.
#[derive(Debug, Clone)]
pub(crate) struct Lockspace {
    pub(crate) id: u32,
    pub(crate) flags: u32,
    /// Its locks protect shared disks, which a fabric-fenced node cannot write to. Those of other
    /// programs can protect anything.
    pub(crate) guards_only_disks: bool,
    /// Number of the kernel's last join of this name: an answer that finds nobody says which one it
    /// was for.
    pub(crate) incarnation: u64,
    pub(crate) stage: Stage,
    pub(crate) kernel: Kernel,
    pub(crate) join: Join,
    /// The kernel asked to leave and waits for an answer; with the wish that
    /// others recover as after a failure.
    pub(crate) leave: Option<bool>,
    /// Nobody in the kernel wants it any more, and nobody waits for an answer.
    pub(crate) abandoned: bool,
    /// The kernel has it no longer and asked for one of the same name, with these flags: that one
    /// begins when this one has ended.
    pub(crate) again: Option<u32>,
    pub(crate) change: Option<Change>,
    /// A member has departed from the cluster view, and the group view that says so is still due.
    /// Only with the in-tree module.
    pub(crate) outdated: bool,
    /// What the in-tree module knows of the members.
    pub(crate) entries: Entries,
    /// The last change that was started.
    pub(crate) started: Option<ChangeReport>,
    /// The kernel was started without directory, and cannot go back.
    pub(crate) nodir: bool,
    /// Members that failed since recovery last ended here.
    pub(crate) failures: BTreeMap<NodeId, Failure>,
    /// Members that departed since the last start.
    pub(crate) departed: BTreeSet<NodeId>,
    /// Members that said they leave and want recovery.
    pub(crate) releasing: BTreeSet<NodeId>,
    pub(crate) past: BTreeMap<NodeId, Past>,
    /// A start is on its way to the kernel.
    pub(crate) starting: bool,
    /// The kernel was started and has not said that recovery ended.
    pub(crate) recovering: bool,
}

impl Lockspace {
    pub(crate) fn new(name: &str, flags: u32, incarnation: u64) -> Self {
        Self {
            id: crate::global_id(name),
            flags,
            guards_only_disks: LsFlags::from_raw(flags).has(LSFL_FS) || name.starts_with("lvm_"),
            incarnation,
            stage: Stage::Waiting,
            kernel: Kernel::Stopped,
            join: Join::Open,
            leave: None,
            abandoned: false,
            again: None,
            change: None,
            outdated: false,
            entries: Entries::default(),
            started: None,
            nodir: false,
            failures: BTreeMap::new(),
            departed: BTreeSet::new(),
            releasing: BTreeSet::new(),
            past: BTreeMap::new(),
            starting: false,
            recovering: false,
        }
    }

    /// Whether the kernel wants it no longer, or has it no longer.
    pub(crate) fn is_unwanted(&self) -> bool {
        self.leave.is_some() || self.abandoned
    }

    /// Whether a node is a member of the newest change, and this node is too.
    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        let pending = self.change.as_ref().map(|change| &change.members);
        let members = pending.or(self.started.as_ref().map(|started| &started.members));
        self.stage != Stage::Left && members.is_some_and(|members| members.contains(&node))
    }

    /// Asserts rule 4 at the top of the crate, after each input.
    pub(crate) fn assert_stopped_for_change(&self) {
        assert!(
            self.change.is_none() || self.kernel != Kernel::Started,
            "a kernel is told to stop as soon as its group changes"
        );
    }

    /// Whether the kernel was never started in it.
    pub(crate) fn is_fresh(&self) -> bool {
        self.started.is_none()
    }

    /// Takes a group view that this node is in; `lost` are those whose daemon
    /// failed before it joined. Returns the members whose daemon failed.
    pub(crate) fn note_change(&mut self, group: &GroupView, lost: &[NodeId]) -> Vec<NodeId> {
        self.outdated = false;
        let mut daemons = Vec::new();
        for node in lost {
            self.note_departure(*node, Departure::ProcessFailed, group);
            daemons.push(*node);
        }
        for (node, why) in &group.departed {
            self.note_departure(*node, *why, group);
            if *why == Departure::ProcessFailed {
                daemons.push(*node);
            }
        }
        for node in &group.joined {
            let past = self.past.entry(*node).or_default();
            *past = Past {
                added: group.number,
                ..Past::default()
            };
        }
        for node in &group.members {
            self.past.entry(*node).or_insert(Past {
                added: group.number,
                ..Past::default()
            });
        }
        let first = self
            .change
            .as_ref()
            .map_or(group.number, |change| change.first);
        self.change = Some(Change {
            first,
            number: group.number,
            view: group.view,
            members: group.members.clone(),
            sent: false,
            starts: BTreeMap::new(),
        });
        daemons
    }

    fn note_departure(&mut self, node: NodeId, why: Departure, group: &GroupView) {
        let releasing = self.releasing.remove(&node);
        let cause = match why {
            Departure::Left => releasing.then_some(Cause::Released),
            Departure::NodeFailed => Some(Cause::Node { view: group.view }),
            Departure::ProcessFailed => Some(Cause::Daemon),
        };
        if let Some(cause) = cause {
            let fenced = cause == Cause::Released;
            self.failures.insert(node, Failure { cause, fenced });
        }
        self.departed.insert(node);
        let past = self.past.entry(node).or_default();
        past.departure = Some(why);
        past.removed = group.number;
    }

    /// Failed members that are not known to be fenced.
    pub(crate) fn unfenced(&self) -> Vec<NodeId> {
        let unfenced = self.failures.iter().filter(|(_, failure)| !failure.fenced);
        unfenced.map(|(node, _)| *node).collect()
    }

    /// Members that left and asked for recovery.
    pub(crate) fn released(&self) -> Vec<NodeId> {
        let released = self
            .failures
            .iter()
            .filter(|(_, failure)| failure.cause == Cause::Released);
        released.map(|(node, _)| *node).collect()
    }

    /// ChangeReport of the pending change against the last one that was started.
    pub(crate) fn figures(&self, change: &Change) -> ChangeReport {
        let before = self
            .started
            .as_ref()
            .map_or(&[][..], |started| &started.members);
        let is_new = |node: &&NodeId| !before.contains(node) || self.departed.contains(node);
        let removed = before.iter().filter(|node| self.departed.contains(node));
        let failed = self
            .failures
            .keys()
            .filter(|node| self.departed.contains(node));
        ChangeReport {
            first: change.first,
            number: change.number,
            members: change.members.clone(),
            joined: change.members.iter().filter(is_new).count(),
            removed: removed.count(),
            failed: failed.count(),
        }
    }

    /// Everything about it, for people.
    pub(crate) fn report(&self, name: &str, wait: Wait) -> LockspaceReport {
        LockspaceReport {
            name: name.to_owned(),
            id: self.id,
            flags: self.flags,
            joining: self.join == Join::Open,
            leaving: self.leave.is_some(),
            stopped: self.kernel != Kernel::Started,
            recovering: self.recovering,
            started: self.started.clone(),
            pending: self.change.as_ref().map(|change| self.figures(change)),
            wait,
            nodes: self
                .past
                .iter()
                .map(|(node, past)| self.report_node(*node, past))
                .collect(),
        }
    }

    fn report_node(&self, node: NodeId, past: &Past) -> NodeReport {
        let started = self
            .started
            .as_ref()
            .map_or(&[][..], |started| &started.members);
        let members = self
            .change
            .as_ref()
            .map_or(started, |change| &change.members);
        NodeReport {
            node,
            member: members.contains(&node),
            departure: past.departure,
            start: match &self.change {
                Some(change) => change.starts.contains_key(&node),
                None => started.contains(&node),
            },
            added: past.added,
            removed: past.removed,
            check_fence: self
                .failures
                .get(&node)
                .is_some_and(|failure| !failure.fenced),
        }
    }
}
