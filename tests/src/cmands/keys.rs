// SPDX-License-Identifier: GPL-2.0-only
//! Key files, the operator who rotates the key, and the checker of two rules:
//!
//! 1. No node activates a key before all members of its view have it on disk, except for those that
//!    were admitted because quorum needed them.
//! 2. A rotation is reported as complete only after all members have put the key in their key file.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::View;
use cmand_core::changes::{KeyTask, Outcome};

use super::{Cmands, update};
use crate::env::machine::{FIRST_KEY, secret};
use crate::env::{Env, trace};
use crate::event::Update;
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// The share of writes to key files that fail, percent.
const WRITE_FAILS_PERCENT: u64 = 4;

/// The history of all keys, by number.
#[derive(Default)]
pub(crate) struct KeyHistory {
    generated: u8,
    /// The key that each node's operator waits for.
    requested: BTreeMap<u32, u8>,
    /// The nodes that have staged a key, or are excused.
    staged: BTreeMap<u8, BTreeSet<u32>>,
    /// The nodes that have had a key in their key file.
    activated: BTreeMap<u8, BTreeSet<u32>>,
}

impl Cmands {
    pub(crate) fn rotate(&mut self, env: &mut Env, node: u32) -> Result<(), Violation> {
        self.keys.generated += 1;
        let (key, mut is_ok) = (FIRST_KEY + self.keys.generated, false);
        trace!(env, "node {node} rotates to key {key}");
        self.run_changes(env, node, |it, now| {
            is_ok = it.rotate(now, secret(key)).is_ok()
        })?;
        self.keys.requested.extend(is_ok.then_some((node, key)));
        Ok(())
    }

    pub(super) fn key_task<S>(
        &mut self,
        env: &mut Env,
        node: u32,
        task: KeyTask,
    ) -> Result<Option<Outcome<S>>, Violation> {
        trace!(env, "node {node} cmand: {task:?}");
        let fails = !env.healed && env.random.percent(WRITE_FAILS_PERCENT);
        match task {
            KeyTask::Random => {
                let bytes = [(); 2].map(|()| [env.random.below(256) as u8; 32]);
                return Ok(Some(Outcome::Random(Ok(bytes))));
            }
            KeyTask::Discard => {
                env.machines[node].disk.staged_key = None;
                return Ok(None);
            }
            KeyTask::Stage { .. } | KeyTask::Commit(_) if fails => {
                return Ok(Some(Outcome::KeyWritten(Err("I/O error".to_owned()))));
            }
            KeyTask::Stage { new, .. } => {
                env.machines[node].disk.staged_key = Some(new.0[0]);
                self.keys.staged.entry(new.0[0]).or_default().insert(node);
            }
            KeyTask::Commit(key) => self.commit_key(env, node, key.0[0])?,
        }
        Ok(Some(Outcome::KeyWritten(Ok(()))))
    }

    /// After a loss the members may need joiners for quorum, and then admit them in a rotation.
    pub(super) fn excuse_replacements(&mut self, env: &Env, node: u32, view: &View) {
        let stayers = view
            .members
            .iter()
            .map(|it| it.node)
            .filter(|it| !view.joined.contains(it));
        if let Some(key) = env.machines[node].disk.staged_key
            && !env.file_of(node).is_majority(stayers)
        {
            let joined = view.joined.iter().map(|it| it.0);
            self.keys.staged.entry(key).or_default().extend(joined);
        }
    }

    fn commit_key(&mut self, env: &mut Env, node: u32, key: u8) -> Result<(), Violation> {
        if !self.keys.activated.contains_key(&key)
            && let Some(other) = self.member_outside(node, &self.keys.staged[&key])
        {
            return broken(format!("node {node} uses key {key}, which {other} lacks"));
        }
        env.machines[node].disk.staged_key = None;
        self.write_key(env, node, key);
        update(env, node, Update::Key(key));
        Ok(())
    }

    pub(super) fn check_rotated(&self, env: &mut Env, node: u32) -> Result<(), Violation> {
        env.summary[Count::Rotations] += 1;
        let key = self.keys.requested[&node];
        match self.member_outside(node, &self.keys.activated[&key]) {
            Some(other) => broken(format!("key {key} is confirmed, but node {other} lacks it")),
            None => Ok(()),
        }
    }

    fn member_outside(&self, node: u32, set: &BTreeSet<u32>) -> Option<u32> {
        let members = &self.nodes[node].as_ref()?.service.members;
        members.iter().copied().find(|other| !set.contains(other))
    }

    fn write_key(&mut self, env: &mut Env, node: u32, key: u8) {
        env.machines[node].disk.key = key;
        self.keys.activated.entry(key).or_default().insert(node);
    }

    /// The operator copies the cluster's key to a machine that has missed a rotation. A machine
    /// that has staged the key gets no help. Returns whether the key was copied.
    pub(crate) fn copy_key(&mut self, env: &mut Env, node: u32) -> bool {
        let quorate = self
            .quorate_nodes()
            .into_iter()
            .map(|it| env.machines[it].disk.key);
        let newest = env.machines.values().map(|machine| machine.disk.key).max();
        let key = quorate.max().or(newest).unwrap_or(FIRST_KEY);
        let is_missing =
            env.machines[node].disk.key != key && env.machines[node].disk.staged_key != Some(key);
        if is_missing {
            trace!(env, "node {node} is given key {key} by its operator");
            self.write_key(env, node, key);
        }
        is_missing
    }
}
