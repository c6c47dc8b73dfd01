// SPDX-License-Identifier: GPL-2.0-only
//! A *recount* is a change of nodes or votes. It changes the quorum rule, so a view activates it.
//!
//! ```text
//!            stored             all voted yes             view decided
//!   (none) ---------> prepared ---------------> committed ------------> active
//!      ^                 |                          |
//!      +-----------------+--------------------------+  a no vote, or a different view
//! ```
//! That view has the members of its predecessor, and names the new rule in [`Value::takes`]. The
//! old rule decides it, like any other successor, so all members reach the same outcome. A member
//! stores the new digest before it votes yes: after a power cut it must not form a cluster by a
//! rule that the others have replaced. [`cmand_quorum`] has the safety argument.

use cmand_quorum::Rule;

use crate::Config;
use crate::Member;
use crate::ViewId;
use crate::wire::Value;

#[derive(Debug)]
pub(super) struct Recount {
    /// Only the successor of this view can activate the change.
    base: ViewId,
    config: Config,
    digest: u64,
    is_committed: bool,
    /// So is the view that activates it.
    pub(super) is_provisional: bool,
}

impl Recount {
    pub(super) fn new(base: ViewId, config: Config, is_provisional: bool) -> Self {
        Self {
            base,
            digest: config.majorities(),
            config,
            is_committed: false,
            is_provisional,
        }
    }

    pub(super) fn commit(&mut self, config: &Config) {
        self.is_committed |= self.digest == config.majorities();
    }

    pub(super) fn is_committed(&self) -> bool {
        self.is_committed
    }

    pub(super) fn into_config(self) -> Config {
        self.config
    }

    /// The digest that a successor of `view` with these members must carry.
    pub(super) fn due(&self, view: &Value, next: &[Member]) -> Option<u64> {
        let fits = self.base == view.id && view.incarnations().eq(next.iter().copied());
        (self.is_committed && fits).then_some(self.digest)
    }

    /// The new rule, if `next` activates this change and no node joins or departs in it.
    pub(super) fn rule_for(&self, view: &Value, next: &Value) -> Option<Rule> {
        let fits = next.takes == Some(self.digest)
            && next.base == Some(self.base)
            && view.id == self.base
            && next.departed.is_empty()
            && next.members.iter().all(|(_, joins)| !joins)
            && next.incarnations().eq(view.incarnations());
        fits.then(|| self.config.rule())
    }
}
