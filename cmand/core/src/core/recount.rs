// SPDX-License-Identifier: GPL-2.0-only
//! Other nodes or votes while the cluster runs: majorities are counted by them, so members do not
//! take them one after the other, but with a view.
//!
//! ```text
//!             expected                 all agreed              the view is decided
//!   (nothing) --------> remembered ---------------> proposed ----------------------> in force
//!       ^                   |                          |
//!       +-------------------+--------------------------+  an objection, or another view
//! ```
//! The view has the members of the one before and says what they take with it ([`Value::takes`]).
//! It is decided by the old count, as every successor of that view is, so there is one end for all.
//! A member agrees only after it has remembered the new file: should the power fail, it founds no
//! view with the old one, which the others may have left. What makes that safe is in `quorum`.

use super::Core;
use crate::Config;
use crate::Effect;
use crate::Instant;
use crate::LiveConfig;
use crate::Member;
use crate::Sink;
use crate::ViewId;
use crate::wire::Value;

/// A configuration with other nodes or votes that this node may agree to.
#[derive(Debug)]
pub(super) struct Recount {
    live: LiveConfig,
    pub(super) config: Config,
    /// Its digest, by which the view names it.
    majorities: u64,
    /// Only the view that follows this one can bring it.
    view: ViewId,
    /// All members agreed.
    is_agreed: bool,
}

impl Core {
    pub(super) fn expect_recount(
        &mut self,
        new: Config,
        live: &LiveConfig,
        fx: &mut dyn Sink,
    ) -> Result<(), String> {
        let view = self.may_recount(&new)?;
        if !self.forget_recount(fx) {
            return Err("another change of nodes or votes is in progress; try again".to_owned());
        }
        self.expect(view, new, live, fx);
        Ok(())
    }

    fn expect(&mut self, view: ViewId, new: Config, live: &LiveConfig, fx: &mut dyn Sink) {
        let majorities = new.majorities();
        self.recount = Some(Recount {
            live: live.clone(),
            config: new,
            majorities,
            view,
            is_agreed: false,
        });
        self.remember_majorities(majorities, fx);
    }

    /// A planted mistake: whatever the rule says.
    #[cfg(test)]
    pub(super) fn expect_unchecked(
        &mut self,
        live: &LiveConfig,
        fx: &mut dyn Sink,
    ) -> Result<(), String> {
        let view = self.view_id().ok_or("this node is not a cluster member")?;
        let new = self.config.with(live.clone());
        self.others.expected = Some(new.digest());
        self.expect(view, new, live, fx);
        Ok(())
    }

    /// Forgets an expected change unless a view may bring it yet. `false`: one may.
    pub(super) fn forget_recount(&mut self, fx: &mut dyn Sink) -> bool {
        let Some(recount) = &self.recount else {
            return true;
        };
        let pending = self.acceptor.pending.as_ref();
        let is_pending = pending.is_some_and(|(_, value)| value.takes.is_some());
        // An expelled node does not know how the others went on.
        if recount.is_agreed || is_pending || self.standing.is_end() {
            return false;
        }
        self.recount = None;
        self.remember_majorities(self.majorities, fx);
        true
    }

    /// All members agreed to the change with this digest.
    pub(super) fn agree_on_recount(&mut self, majorities: u64) {
        let recount = self.recount.as_mut();
        if let Some(recount) = recount.filter(|recount| recount.majorities == majorities) {
            recount.is_agreed = true;
        }
    }

    /// Whether the change that is expected has other nodes or votes.
    pub(super) fn expects_recount(&self) -> bool {
        self.recount.is_some()
    }

    /// The recount that a successor of the present view with these members must carry, if any.
    pub(super) fn due_recount(&self, members: &[Member]) -> Option<u64> {
        let recount = self.recount.as_ref().filter(|recount| recount.is_agreed)?;
        let installed = self.view.as_ref()?;
        let present = installed.value.members.iter().map(|(member, _)| member);
        let is_same = recount.view == installed.value.id && present.eq(members);
        is_same.then_some(recount.majorities)
    }

    /// The change that a value brings, if this node expects it and the value has the members of the
    /// view before: who leaves or joins, does so in another view.
    pub(super) fn recount_of(&self, value: &Value) -> Option<&Recount> {
        let recount = self.recount.as_ref()?;
        let installed = self.view.as_ref()?;
        let stay = value.members.iter().all(|(_, joins)| !joins);
        let members = |value: &Value| -> Vec<Member> {
            value.members.iter().map(|(member, _)| *member).collect()
        };
        let is_meant = value.takes == Some(recount.majorities)
            && value.base == Some(recount.view)
            && installed.value.id == recount.view
            && value.departed.is_empty();
        (is_meant && stay && members(value) == members(&installed.value)).then_some(recount)
    }

    /// A node outside the view that brings a change was heard with the previous file. The node
    /// counts again when it reports the present file.
    fn forget_joiners(&mut self, value: &Value) {
        let remotes = self.peers.iter_mut();
        let remotes = remotes.filter_map(|(node, peer)| Some((*node, peer.remote.as_mut()?)));
        for (_, remote) in remotes.filter(|(node, remote)| !value.has(*node, remote.incarnation)) {
            remote.beat = None;
        }
    }

    /// A successor of the present view is decided: it brings the change, or there is none.
    pub(super) fn end_recount(&mut self, now: Instant, value: &Value, fx: &mut dyn Sink) {
        let Some(recount) = self.recount.take() else {
            assert!(value.takes.is_none(), "who accepts a change expects it");
            return;
        };
        if value.takes.is_some() {
            assert_eq!(
                value.takes,
                Some(recount.majorities),
                "one change in a view"
            );
            self.go_by(now, recount.live, fx);
            self.forget_joiners(value);
            fx.push(Effect::Reconfigured);
        } else {
            self.others.expected = None;
            self.remember_majorities(self.majorities, fx);
        }
    }
}
