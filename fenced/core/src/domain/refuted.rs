// SPDX-License-Identifier: GPL-2.0-only
//! The methods that have reported a false success.
//!
//! Such a method probably switches another machine, so it is not used against the same boot again.
//! A push or an operator's request to fence the node allows it once more.
//!
//! This is not replicated state. The daemon that sees a
//! refutation announces it, and all daemons repeat it when another one joins. Otherwise the machine
//! behind the wrong plug would rejoin, become the fence master, and switch itself off.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::effect::Effect;
use crate::BootId;
use crate::NodeId;
use crate::wire::Message;

/// The methods that one boot of a node has survived.
#[derive(Debug, Default)]
struct Survived {
    /// `None` if the node was never a member, so that its boot is unknown.
    boot: Option<BootId>,
    /// Indexes among the node's methods.
    methods: BTreeSet<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Refuted(BTreeMap<NodeId, Survived>);

impl Refuted {
    pub(super) fn contains(&self, node: NodeId, boot: Option<BootId>, method: u32) -> bool {
        self.of_boot(node, boot)
            .is_some_and(|survived| survived.methods.contains(&method))
    }

    fn of_boot(&self, node: NodeId, boot: Option<BootId>) -> Option<&Survived> {
        self.0.get(&node).filter(|survived| survived.boot == boot)
    }

    pub(super) fn add(
        &mut self,
        node: NodeId,
        boot: Option<BootId>,
        methods: impl IntoIterator<Item = u32>,
    ) {
        let survived = self.0.entry(node).or_default();
        if survived.boot != boot {
            survived.boot = boot;
            survived.methods.clear();
        }
        survived.methods.extend(methods);
    }

    /// The message that tells the other daemons which methods this boot has survived.
    pub(super) fn announcement(&self, node: NodeId, boot: Option<BootId>) -> Option<Effect> {
        let survived = self.of_boot(node, boot)?;
        if survived.methods.is_empty() {
            return None;
        }
        Some(Effect::Send(Message::End {
            node,
            run: 0,
            why: String::new(),
            suspended: survived.methods.clone(),
            boot_id: boot,
        }))
    }

    /// A known boot keeps its entry, because the result that cleared it may be refuted too.
    pub(super) fn note_cleared(&mut self, node: NodeId) {
        if self.of_boot(node, None).is_some() {
            self.forget(node);
        }
    }

    pub(super) fn remove(&mut self, node: NodeId, method: u32) {
        if let Some(survived) = self.0.get_mut(&node) {
            survived.methods.remove(&method);
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}
