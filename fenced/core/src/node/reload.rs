// SPDX-License-Identifier: GPL-2.0-only
//! When a new configuration applies.
//!
//! Victims do not defer it, except as [`Obstacle`] describes, because it may fix their fencing. A
//! running operation keeps its old settings.
//!
//! A configuration may reuse an id for another machine. Nothing is fenced under that id until that
//! configuration is active, because the old methods would act on the previous machine.

use std::collections::BTreeSet;

use super::io::Digest;
use super::io::Obstacle;
use super::io::Settings;
use crate::NodeId;
use crate::domain::Domain;

#[derive(Debug)]
pub(super) struct Reload {
    active: Settings,
    prepared: Option<Settings>,
    renamed: BTreeSet<NodeId>,
}

impl Reload {
    pub(super) fn new(active: Settings) -> Self {
        Self {
            active,
            prepared: None,
            renamed: BTreeSet::new(),
        }
    }

    pub(super) fn own_unfencing(&self) -> Option<Digest> {
        self.active.unfencing.get(&self.active.domain.node).copied()
    }

    pub(super) fn is_renamed(&self, node: NodeId) -> bool {
        self.renamed.contains(&node)
    }

    pub(super) fn note_read(&mut self, renamed: BTreeSet<NodeId>, is_usable: bool) {
        self.renamed = renamed;
        self.prepared.take_if(|_| is_usable);
    }

    pub(super) fn prepare(&mut self, settings: Settings) {
        self.prepared = Some(settings);
    }

    pub(super) fn obstacle(&self, domain: &Domain) -> Option<Obstacle> {
        let (old, new) = (&self.active, self.prepared.as_ref()?);
        let is_affected = |node: &NodeId| {
            let is_changed = old.unfencing.get(node) != new.unfencing.get(node);
            // Only a newer configuration has the methods for a new node.
            old.domain.nodes.contains(node)
                && !self.is_renamed(*node)
                && (is_changed || !new.domain.nodes.contains(node))
        };
        let victim = domain.victims().find(|(node, _)| is_affected(node));
        domain
            .tie()
            .map(|_| Obstacle::Tie)
            .or(victim.map(|_| Obstacle::Victim))
    }

    /// Activates and returns the prepared settings, unless they have to wait.
    pub(super) fn poll(&mut self, domain: &Domain) -> Option<&Settings> {
        let is_ready = self.obstacle(domain).is_none();
        self.active = self.prepared.take_if(|_| is_ready)?;
        Some(&self.active)
    }
}
