// SPDX-License-Identifier: GPL-2.0-only
//! Key files, the operator who rotates the key, and the checker of two rules:
//!
//! 1. No node activates a key before all members of its view have it on disk, except for those that
//!    joined in place of lost members.
//! 2. A rotation is reported as complete only after all members have put the key in their key file.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::View;
use cmand_core::changes::{KeyTask, Outcome};
use cmand_core::seal::Secret;

use super::membership::Update;
use super::{Event, World, trace};
use crate::truth::{Violation, broken};

/// The number of the key that all machines have at first.
pub(super) const FIRST_KEY: u8 = 7;

/// The longest pause between two rotations, ms.
const ROTATE_MS: u64 = 8_000;

/// The share of writes to key files that fail, percent.
const WRITE_FAILS_PERCENT: u64 = 4;

/// The history of all keys, by number.
#[derive(Default)]
pub(super) struct KeyHistory {
    generated: u8,
    /// The key that each node's operator waits for.
    requested: BTreeMap<u32, u8>,
    /// The nodes that have staged a key, or are excused.
    staged: BTreeMap<u8, BTreeSet<u32>>,
    /// The nodes that have had a key in their key file.
    activated: BTreeMap<u8, BTreeSet<u32>>,
}

pub(super) fn secret(number: u8) -> Secret {
    Secret(vec![number; 32])
}

impl World {
    pub(super) fn rotate_key(&mut self) -> Result<(), Violation> {
        let Some(node) = self.operator_node(ROTATE_MS, Event::Rotate) else {
            return Ok(());
        };
        self.keys.generated += 1;
        let (key, mut is_ok) = (FIRST_KEY + self.keys.generated, false);
        trace!(self, "node {node} rotates to key {key}");
        self.run_changes(node, |it, now| is_ok = it.rotate(now, secret(key)).is_ok())?;
        self.keys.requested.extend(is_ok.then_some((node, key)));
        Ok(())
    }

    pub(super) fn key_task<S>(
        &mut self,
        node: u32,
        task: KeyTask,
    ) -> Result<Option<Outcome<S>>, Violation> {
        trace!(self, "node {node} cmand: {task:?}");
        let fails = !self.healed && self.random.percent(WRITE_FAILS_PERCENT);
        match task {
            KeyTask::Random => {
                let bytes = [(); 2].map(|()| [self.random.below(256) as u8; 32]);
                return Ok(Some(Outcome::Random(Ok(bytes))));
            }
            KeyTask::Discard => {
                self.machine(node).staged_key = None;
                return Ok(None);
            }
            KeyTask::Stage { .. } | KeyTask::Commit(_) if fails => {
                return Ok(Some(Outcome::KeyWritten(Err("I/O error".to_owned()))));
            }
            KeyTask::Stage { new, .. } => {
                self.machine(node).staged_key = Some(new.0[0]);
                self.keys.staged.entry(new.0[0]).or_default().insert(node);
            }
            KeyTask::Commit(key) => self.commit_key(node, key.0[0])?,
        }
        Ok(Some(Outcome::KeyWritten(Ok(()))))
    }

    /// After a loss the members may need joiners for quorum, and then admit them in a rotation.
    pub(super) fn excuse_replacements(&mut self, node: u32, view: &View) {
        if let Some(key) = self.machines[&node].staged_key
            && !view.departed.is_empty()
        {
            let joined = view.joined.iter().map(|it| it.0);
            self.keys.staged.entry(key).or_default().extend(joined);
        }
    }

    fn commit_key(&mut self, node: u32, key: u8) -> Result<(), Violation> {
        if !self.keys.activated.contains_key(&key)
            && let Some(other) = self.member_outside(node, &self.keys.staged[&key])
        {
            return broken(format!("node {node} uses key {key}, which {other} lacks"));
        }
        self.machine(node).staged_key = None;
        self.write_key(node, key);
        self.update(node, Update::Key(key));
        Ok(())
    }

    pub(super) fn check_rotated(&mut self, node: u32) -> Result<(), Violation> {
        self.summary.rotations += 1;
        let key = self.keys.requested[&node];
        match self.member_outside(node, &self.keys.activated[&key]) {
            Some(other) => broken(format!("key {key} is confirmed, but node {other} lacks it")),
            None => Ok(()),
        }
    }

    fn member_outside(&self, node: u32, set: &BTreeSet<u32>) -> Option<u32> {
        let members = &self.machines[&node].cmand.as_ref()?.service.members;
        members.iter().copied().find(|other| !set.contains(other))
    }

    fn write_key(&mut self, node: u32, key: u8) {
        self.machine(node).key = key;
        self.keys.activated.entry(key).or_default().insert(node);
    }

    /// The operator copies the cluster's key to a machine that has missed a rotation. A machine
    /// that has staged the key gets no help. Returns whether the key was copied.
    pub(super) fn copy_key(&mut self, node: u32) -> bool {
        let quorate = self.acting().into_iter().map(|it| self.machines[&it].key);
        let newest = self.machines.values().map(|machine| machine.key).max();
        let key = quorate.max().or(newest).unwrap_or(FIRST_KEY);
        let machine = self.machine(node);
        let is_missing = machine.key != key && machine.staged_key != Some(key);
        if is_missing {
            trace!(self, "node {node} is given key {key} by its operator");
            self.write_key(node, key);
        }
        is_missing
    }
}
