// SPDX-License-Identifier: GPL-2.0-only
//! The node entries of the in-tree module, and rule 6 of the crate. The daemon's threads keep the
//! order of effects on nodes and lockspaces, so the model takes each effect when it is emitted.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_core::Departure;
use dlm_controld_core::Effect;
use dlm_controld_core::GROUP_PREFIX;
use dlm_controld_core::GroupView;
use dlm_controld_core::Incarnation;
use dlm_controld_core::Member;
use dlm_controld_core::NodeId;
use dlm_controld_core::Start;

#[derive(Default)]
struct Space {
    running: bool,
    /// The members, each with the serial number of its entry when it was added.
    members: BTreeMap<NodeId, u64>,
    /// Members that said they will withdraw.
    withdrawing: BTreeSet<NodeId>,
    /// Members that failed or withdrew since the last start.
    unrecovered: BTreeSet<NodeId>,
}

/// One node's in-tree module.
#[derive(Default)]
pub(crate) struct Entries {
    release_recover: bool,
    serial: u64,
    entries: BTreeMap<NodeId, (Incarnation, u64)>,
    spaces: BTreeMap<String, Space>,
}

impl Entries {
    pub(crate) fn new(release_recover: bool) -> Self {
        Self {
            release_recover,
            ..Self::default()
        }
    }

    fn space(&mut self, group: &str) -> Option<&mut Space> {
        self.spaces.get_mut(group.strip_prefix(GROUP_PREFIX)?)
    }

    /// A member announces that it withdraws.
    pub(crate) fn note_leaving(&mut self, group: &str, node: NodeId) {
        if let Some(space) = self.space(group) {
            space.withdrawing.insert(node);
        }
    }

    pub(crate) fn note_group(&mut self, group: &GroupView) {
        if let Some(space) = self.space(&group.group) {
            for (node, why) in &group.departed {
                if space.withdrawing.remove(node) || *why != Departure::Left {
                    space.unrecovered.insert(*node);
                }
            }
        }
    }

    pub(crate) fn take(&mut self, effect: &Effect) -> Result<(), String> {
        if let Effect::SetNodes { members } = effect {
            return self.set(members);
        } else if let Effect::RenewNode { node } = effect {
            let incarnation = self.remove(*node)?;
            self.add(*node, incarnation);
        } else if let Effect::Start(start) = effect {
            return self.start(start);
        } else if let Effect::Stop { lockspace, .. } = effect {
            self.spaces.entry(lockspace.clone()).or_default().running = false;
        } else if let Effect::Forget { lockspace } = effect {
            self.spaces.remove(lockspace);
        }
        Ok(())
    }

    /// The kernel refused a start, because the lockspace is gone.
    pub(crate) fn note_refused(&mut self, lockspace: &str) {
        self.spaces.remove(lockspace);
    }

    fn set(&mut self, members: &[Member]) -> Result<(), String> {
        for (node, (incarnation, _)) in self.entries.clone() {
            let is_it = |one: &Member| (one.node, one.incarnation) == (node, incarnation);
            if !members.iter().any(is_it) {
                self.remove(node)?;
            }
        }
        for member in members {
            if !self.entries.contains_key(&member.node) {
                self.add(member.node, member.incarnation);
            }
        }
        Ok(())
    }

    fn add(&mut self, node: NodeId, incarnation: Incarnation) {
        self.serial += 1;
        self.entries.insert(node, (incarnation, self.serial));
    }

    fn remove(&mut self, node: NodeId) -> Result<Incarnation, String> {
        for (name, space) in &self.spaces {
            if space.running && space.members.contains_key(&node) {
                return Err(format!("{name} loses the entry of its member {node}"));
            }
        }
        let entry = self.entries.remove(&node);
        Ok(entry.ok_or(format!("node {node} has no entry"))?.0)
    }

    fn start(&mut self, start: &Start) -> Result<(), String> {
        let name = &start.lockspace;
        let serial = |node: &NodeId| self.entries.get(node).map(|(_, serial)| *serial);
        let space = self.spaces.entry(name.clone()).or_default();
        for node in std::mem::take(&mut space.unrecovered) {
            let is_told = self.release_recover
                && start.released.contains(&node)
                && !start.members.contains(&node);
            let before = space.members.get(&node).copied();
            if !is_told && before.is_some() && before == serial(&node) {
                return Err(format!("{name} takes node {node} for cleanly gone"));
            }
        }
        space.members.clear();
        for node in &start.members {
            let serial = serial(node).ok_or(format!("{name} starts without an entry for {node}"));
            space.members.insert(*node, serial?);
        }
        space.running = true;
        Ok(())
    }
}
