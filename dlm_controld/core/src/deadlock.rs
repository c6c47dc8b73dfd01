// SPDX-License-Identifier: GPL-2.0-only
//! Distributed deadlock detection for the DLM locks of programs.
//!
//! The lowest member of a lockspace runs a search at intervals. Each step is one round of
//! [`crate::waits::exchange`], and every member must reply with [`answer`].
//!
//! | Step | The members | The search continues if |
//! | --- | --- | --- |
//! | discover | report the queues that they master | a request has waited long enough |
//! | search | also report the owners of those locks | the wait-for graph has a cycle |
//! | confirm | report the same again | the unchanged locks still form a cycle |
//! | refuse | fail the victims with `EDEADLK` | |
//!
//! Nodes report at different times, so one round can show a cycle that never existed. Every wait
//! and every grant has its own stamp. A lock with the same stamp in both rounds did not change
//! between them, so a confirmed cycle existed as a whole when the second round began.
//!
//! A refusal can break other cycles too. A search therefore picks one victim in each strongly
//! connected component, and members answer in order, so the next search sees the refusal. A change
//! of lockspace members invalidates all questions, so two nodes never search at the same time.

mod graph;
mod member;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde::Serialize;

use self::graph::Graph;
pub use self::member::Answer;
pub use self::member::Kernel;
pub use self::member::LOCKS_MAX;
pub use self::member::Question;
use self::member::Victim;
pub use self::member::answer;
use crate::Instant;
use crate::NodeId;
use crate::report::LockspaceReport;

/// The pause after a refusal, in which the victim can release its locks.
const AFTER_REFUSAL_MS: u64 = 500;

/// The maximum number of lock ids in a question, so that it fits into a message.
const IDS_MAX: usize = 10_000;

/// The period between two recoveries of a lockspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    change: u64,
    members: BTreeSet<NodeId>,
}

impl Epoch {
    /// The only epoch of a lockspace that never has another member.
    #[must_use]
    pub fn alone(node: NodeId) -> Self {
        let members = [node].into();
        Self { change: 0, members }
    }

    /// The current epoch, or `None` if the lockspace is not running.
    #[must_use]
    pub fn of(report: &LockspaceReport) -> Option<Self> {
        let is_running = !report.stopped && !report.recovering && !report.leaving;
        let started = report.started.as_ref().filter(|_| is_running)?;
        Some(Self {
            change: started.number,
            members: started.members.iter().copied().collect(),
        })
    }
}

/// The detector for one lockspace on one node.
#[derive(Debug)]
pub struct Detector {
    node: NodeId,
    lockspace: String,
    due: Instant,
    search: Option<(Step, Question)>,
    /// Earlier victims that still wait. After a recovery, the master cannot cancel a conversion
    /// that has lost its old mode, so the next search must choose another request.
    tried: BTreeSet<Victim>,
}

#[derive(Debug)]
enum Step {
    Discover,
    Search,
    Confirm(Graph),
    Refuse,
}

impl Detector {
    /// A detector whose first search is due immediately.
    #[must_use]
    pub fn new(node: NodeId, lockspace: &str) -> Self {
        Self {
            node,
            lockspace: lockspace.to_owned(),
            due: Instant(0),
            search: None,
            tried: BTreeSet::new(),
        }
    }

    /// When to call [`Self::handle_timeout`]; `None` while a question is open.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.search.is_none().then_some(self.due)
    }

    /// Starts a search for requests that have waited `wait_ms`, if one is due on this node. The
    /// caller sends the question to [`Question::members`].
    pub fn handle_timeout(
        &mut self,
        now: Instant,
        epoch: Option<Epoch>,
        wait_ms: u32,
    ) -> Option<Question> {
        self.next_timeout().filter(|due| *due <= now)?;
        self.due = Instant(now.0 + interval_ms(wait_ms));
        let question = Question {
            lockspace: self.lockspace.clone(),
            epoch: epoch.filter(|epoch| epoch.members.first() == Some(&self.node))?,
            wait_ms,
            locks: Vec::new(),
            victims: Vec::new(),
        };
        self.search = Some((Step::Discover, question.clone()));
        Some(question)
    }

    /// Takes the result of the open question, and returns the next one. A missing answer ends the
    /// search.
    pub fn handle_answers(
        &mut self,
        now: Instant,
        answers: &BTreeMap<NodeId, Answer>,
    ) -> Option<Question> {
        let (step, mut question) = self.search.take()?;
        self.due = Instant(now.0 + interval_ms(question.wait_ms));
        if !answers.keys().eq(question.members()) {
            return None;
        }
        let next = match step {
            Step::Discover => {
                let locks = answers.values().flat_map(Answer::queued_locks);
                question.locks = locks.take(IDS_MAX).collect();
                (!question.locks.is_empty()).then_some(Step::Search)?
            }
            Step::Search => {
                let graph = Graph::new(answers);
                self.tried.retain(|victim| graph.contains(victim));
                let has_cycle = !graph.victims(&self.tried).is_empty();
                has_cycle.then_some(Step::Confirm(graph))?
            }
            Step::Confirm(first) => {
                let graph = Graph::new(answers).unchanged_since(&first);
                question.locks.clear();
                question.victims = graph.victims(&self.tried);
                self.tried.extend(&question.victims);
                (!question.victims.is_empty()).then_some(Step::Refuse)?
            }
            Step::Refuse => {
                self.due = self.due.min(Instant(now.0 + AFTER_REFUSAL_MS));
                return None;
            }
        };
        self.search = Some((next, question.clone()));
        Some(question)
    }

    /// Whether the open question is the confirming round.
    #[must_use]
    pub fn is_confirming(&self) -> bool {
        matches!(self.search, Some((Step::Confirm(_), _)))
    }
}

/// The pause between two searches.
fn interval_ms(wait_ms: u32) -> u64 {
    u64::from(wait_ms / 2).clamp(1, 30_000)
}
