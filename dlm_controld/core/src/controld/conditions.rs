// SPDX-License-Identifier: GPL-2.0-only
//! The conditions under which a lockspace goes on: the rule this crate is for. This module only
//! reads; the caller acts on the answer.

use crate::NodeId;
use crate::in_tree::Module;
use crate::lockspace::Kernel;
use crate::lockspace::Lockspace;
use crate::lockspace::Stage;
use crate::report::LockspaceReport;
use crate::report::Wait;

use super::Controld;

/// The step that a lockspace may take next.
pub(super) enum Step {
    Wait(Wait),
    Send,
    Start,
}

impl Controld {
    /// Whether a new lockspace may join its group. In a view without quorum it could not start, and
    /// would stop the members that are shutting down.
    pub(super) fn may_join(&self) -> bool {
        let has_votes = self.view.as_ref().is_none_or(|view| view.quorate);
        self.own.running().is_some() && has_votes && !self.halted && !self.awaits_unfencing
    }

    fn has_quorum(&self, lockspace: &Lockspace) -> bool {
        self.quorate || self.is_remnant && !lockspace.is_fresh()
    }

    /// A lockspace with the reason why its requests block, as all tools show it. That is the root
    /// cause, where [`Self::obstacle`] has the next step.
    pub(super) fn report_one(&self, name: &str, lockspace: &Lockspace) -> LockspaceReport {
        let (victims, has_quorum) = (&self.fencing.state().victims, self.has_quorum(lockspace));
        let wait = match self.obstacle(lockspace) {
            Some(Wait::Halted) => Wait::Halted,
            // A partitioned node gets no view, so no change is pending.
            _ if !has_quorum => Wait::Quorum,
            // A joining node does not know the failures for which the others wait.
            Some(Wait::Messages(_)) if lockspace.is_fresh() && !victims.is_empty() => {
                Wait::Fencing(victims.iter().copied().collect())
            }
            wait => wait.unwrap_or(Wait::None),
        };
        let mut report = lockspace.report(name, wait);
        // cmand suspends Conclave's module directly.
        report.stopped |= !has_quorum && self.config.module == Module::Conclave;
        report
    }

    pub(super) fn next_step(&self, lockspace: &Lockspace) -> Step {
        match self.obstacle(lockspace) {
            Some(wait) => Step::Wait(wait),
            None => match &lockspace.change {
                None => Step::Wait(Wait::None),
                Some(change) if !change.sent => Step::Send,
                Some(_) => Step::Start,
            },
        }
    }

    /// Asserts the rules at the top of the crate before a step is taken: before this node sends its
    /// START, and again before it starts the kernel on those of all members.
    pub(super) fn assert_may_take(&self, step: &Step, lockspace: &Lockspace) {
        let starts = match step {
            Step::Wait(_) => return,
            Step::Send => false,
            Step::Start => true,
        };
        assert!(
            self.has_quorum(lockspace) && !self.halted,
            "a lockspace goes on only with quorum"
        );
        assert_eq!(
            lockspace.kernel,
            Kernel::Stopped,
            "a change begins with a stopped kernel"
        );
        for (node, failure) in &lockspace.failures {
            assert!(
                failure.fenced && !self.fencing.is_victim(*node, failure.cause),
                "a lockspace goes on only when its failed members are fenced: node={node}"
            );
        }
        let change = lockspace.change.as_ref().expect("a step has its change");
        assert_eq!(change.sent, starts, "one START precedes each start");
        assert!(
            !starts || change.missing().is_empty(),
            "a kernel starts only on the STARTs of all members: {change:?}"
        );
    }

    /// The condition that blocks the pending change. Conditions are checked in the order of the
    /// steps, and the first that applies is reported.
    pub(super) fn obstacle(&self, lockspace: &Lockspace) -> Option<Wait> {
        match lockspace.stage {
            Stage::Waiting if self.awaits_unfencing && self.quorate => {
                return Some(Wait::Fencing(Vec::new()));
            }
            Stage::Waiting if !self.quorate => return Some(Wait::Quorum),
            Stage::Waiting => return Some(Wait::Protocol),
            // Nothing is sent to a group that is being left, and nothing started in it: cmand
            // refuses the one, and the other would be of a membership that is over.
            Stage::Joining | Stage::Leaving => return Some(Wait::Group),
            Stage::Member | Stage::Left => {}
        }
        let change = lockspace.change.as_ref()?;
        if self.halted {
            return Some(Wait::Halted);
        }
        if lockspace.kernel != Kernel::Stopped {
            return Some(Wait::Stop);
        }
        if lockspace.outdated {
            return Some(Wait::Group);
        }
        if !self.own.is_known_holder() {
            return Some(Wait::Announcement);
        }
        if self
            .view
            .as_ref()
            .is_none_or(|view| view.number < change.view)
        {
            return Some(Wait::View);
        }
        if !self.has_quorum(lockspace) {
            return Some(Wait::Quorum);
        }
        let unfenced = lockspace.unfenced();
        if !unfenced.is_empty() {
            return Some(Wait::Fencing(unfenced));
        }
        let unnoticed = lockspace.entries.failed();
        if !unnoticed.is_empty() {
            return Some(Wait::Fencing(unnoticed.iter().copied().collect()));
        }
        if !change.sent {
            return self.running_programs(lockspace, |node| lockspace.failures.contains_key(node));
        }
        let missing = change.missing();
        if !missing.is_empty() {
            return Some(Wait::Messages(missing));
        }
        if !change.is_all_fresh() {
            return None;
        }
        // Nobody here knows who failed before: any victim may be one of them.
        match self.fencing.outstanding(change.view) {
            Some(outstanding) if outstanding.is_empty() => {
                self.running_programs(lockspace, |_| true)
            }
            Some(outstanding) => Some(Wait::Fencing(outstanding.into_iter().collect())),
            None => Some(Wait::Fencing(Vec::new())),
        }
    }

    /// The wait for the fabric-fenced nodes that `had_locks` in this lockspace, if there is one.
    fn running_programs(
        &self,
        lockspace: &Lockspace,
        had_locks: impl Fn(&NodeId) -> bool,
    ) -> Option<Wait> {
        let stopping = self.fencing.state().stopping.iter().copied();
        let nodes = Vec::from_iter(stopping.filter(had_locks));
        let must_wait = !lockspace.guards_only_disks && !nodes.is_empty();
        must_wait.then_some(Wait::Programs(nodes))
    }
}
