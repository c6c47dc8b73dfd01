// SPDX-License-Identifier: GPL-2.0-only
//! The tasks of this daemon's fencing operations, and the step that each has reached.

use std::collections::BTreeMap;
use std::time::Duration;
use std::time::Instant;

use fence_agent::Progress;
use fence_agent::Purpose;
use fenced_core::NodeId;
use fenced_core::Wait;
use tokio::task::AbortHandle;

use crate::permit::Permit;

/// Dropping it kills its agent.
#[derive(Debug)]
struct Operation {
    node: NodeId,
    purpose: Purpose,
    task: AbortHandle,
    /// The agent that waits for its announcement.
    next: Option<(Progress, Permit)>,
    /// The last agent that was started; `None` during the initial delay.
    current: Option<Progress>,
    /// The start of the delay or of that agent, and its longest duration.
    timing: (Instant, Duration),
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The operations, by number.
#[derive(Debug, Default)]
pub(crate) struct Operations(BTreeMap<u64, Operation>);

impl Operations {
    /// Replaces any operation with the same purpose and node, whose result would not count.
    pub(crate) fn add(
        &mut self,
        run: u64,
        (purpose, node): (Purpose, NodeId),
        delay: Duration,
        task: AbortHandle,
    ) {
        self.cancel(purpose, node);
        let operation = Operation {
            node,
            purpose,
            task,
            next: None,
            current: None,
            timing: (Instant::now(), delay),
        };
        self.0.insert(run, operation);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether there was such an operation.
    pub(crate) fn cancel(&mut self, purpose: Purpose, node: NodeId) -> bool {
        let matching = self
            .0
            .extract_if(.., |_, it| (it.purpose, it.node) == (purpose, node));
        matching.count() > 0
    }

    pub(crate) fn remove(&mut self, run: u64) -> Option<Purpose> {
        Some(self.0.remove(&run)?.purpose)
    }

    pub(crate) fn hold(&mut self, run: u64, progress: Progress, permit: Permit) {
        self.0
            .entry(run)
            .and_modify(|it| it.next = Some((progress, permit)));
    }

    /// Starts the agent that an operation holds.
    pub(crate) fn release(&mut self, run: u64) -> Option<(Purpose, &Progress)> {
        let operation = self.0.get_mut(&run)?;
        let (progress, permit) = operation.next.take()?;
        operation.timing = (Instant::now(), progress.limit);
        permit.give(operation.timing.0);
        Some((operation.purpose, operation.current.insert(progress)))
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.0
            .values()
            .filter_map(|it| Some((it.node, it.current.as_ref()?)))
    }

    /// The step of the newest operation against a node, and the most time that it has left.
    pub(crate) fn wait(&self, node: NodeId) -> Option<(Wait, Duration)> {
        let Operation {
            current, timing, ..
        } = self.0.values().rfind(|it| it.node == node)?;
        let wait = current.as_ref().map_or(Wait::Delay, |_| Wait::Fencing);
        Some((wait, timing.1.saturating_sub(timing.0.elapsed())))
    }
}
