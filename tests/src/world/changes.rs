// SPDX-License-Identifier: GPL-2.0-only
//! cmand's service thread, which runs [`Changes`] on simulated files. It sees the core's effects
//! late, as the real thread does.

use cmand_core::changes::{self, Action, Call, Changes, ConfigTask, Difference, FileRef, Outcome};
use cmand_core::{Effect, Instant, KeyNews, NodeId, seal::Fingerprint};

use super::keys::secret;
use super::process::{Line, News, Who};
use super::{Event, World, trace};
use crate::Mistake;
use crate::truth::{Violation, broken};

/// The settings of a file are its index in `World::files`, and so is its text.
type Index = usize;

/// An input of the service thread.
#[derive(Debug, Clone)]
pub(super) enum Input {
    Effect(Effect),
    Outcome(Outcome<Index>),
    Timeout,
}

pub(super) struct Service {
    pub(super) changes: Changes<Index>,
    /// The members of the last view that it handled.
    pub(super) members: Vec<u32>,
    /// The file by which the core counts votes. The file on disk follows later.
    pub(super) counted: Index,
    /// The file that the core was prepared for last.
    expected: Option<Index>,
    staged: Option<Index>,
    timer: Option<Instant>,
}

fn compare(old: &changes::File<Index>, new: &changes::File<Index>) -> Difference {
    let timeouts = |file: &changes::File<Index>| (file.live.detection_ms, file.live.answer_ms);
    if old.live == new.live {
        Difference::None
    } else if timeouts(old) == timeouts(new) {
        Difference::Votes
    } else {
        Difference::Live
    }
}

impl World {
    pub(super) fn new_service(&self, node: u32) -> Service {
        let machine = &self.machines[&node];
        let (key, staged) = (secret(machine.key), machine.staged_key.map(secret));
        let file = self.parsed(machine.file);
        Service {
            changes: Changes::new(NodeId(node), file, compare, key, staged),
            members: Vec::new(),
            counted: machine.file,
            expected: None,
            staged: None,
            timer: None,
        }
    }

    fn parsed(&self, index: Index) -> FileRef<Index> {
        FileRef::new(changes::File {
            text: index.to_string(),
            version: self.files[index].version,
            live: self.live_config(&self.files[index]),
            oversize: None,
            settings: index,
        })
    }

    pub(super) fn service(&mut self, node: u32) -> Option<&mut Service> {
        Some(&mut self.machine(node).cmand.as_mut()?.service)
    }

    /// Passes an effect of the core to the service thread.
    pub(super) fn notify_service(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        if effect == Effect::Reconfigured
            && let Some(service) = self.service(node)
        {
            let Some(file) = service.expected else {
                return broken(format!("node {node} counts by a file it did not vote for"));
            };
            service.counted = file;
        }
        self.enqueue(node, Input::Effect(effect));
        Ok(())
    }

    fn enqueue(&mut self, node: u32, input: Input) {
        if let Some(own) = self.running(node, Who::Cmand)
            && self.plan.has_changes()
        {
            self.say_to(node, own, own, Line::Notice(input));
        }
    }

    pub(super) fn wake_service(&mut self, node: u32, input: Input) -> Result<(), Violation> {
        if let (Input::Effect(Effect::View(view)), Some(service)) = (&input, self.service(node)) {
            service.members = view.members.iter().map(|member| member.node.0).collect();
            self.excuse_replacements(node, view);
        }
        self.run_changes(node, |changes, now| match input {
            Input::Effect(effect) => changes.handle_effect(&effect),
            Input::Outcome(outcome) => changes.handle_outcome(now, outcome),
            Input::Timeout => changes.handle_timeout(now),
        })
    }

    /// Feeds an input to a node's state machine, and executes its actions.
    pub(super) fn run_changes(
        &mut self,
        node: u32,
        input: impl FnOnce(&mut Changes<Index>, Instant),
    ) -> Result<(), Violation> {
        let now = Instant(self.now_ms);
        if let Some(service) = self.service(node) {
            input(&mut service.changes, now);
        }
        while let Some(action) = self.service(node).and_then(|it| it.changes.next_action()) {
            if let Some(outcome) = self.execute(node, action)?
                && let Some(service) = self.service(node)
            {
                service.changes.handle_outcome(now, outcome);
            }
        }
        if let (Some(own), Some(service)) = (self.running(node, Who::Cmand), self.service(node))
            && let Some(at) = service.changes.next_timeout()
            && service.timer.replace(at) != Some(at)
        {
            let timeout = Event::Line {
                node,
                boot: self.machine(node).boot,
                from: own,
                to: own,
                line: Box::new(Line::Notice(Input::Timeout)),
            };
            self.at(at.0, timeout);
        }
        Ok(())
    }

    fn execute(
        &mut self,
        node: u32,
        action: Action<Index>,
    ) -> Result<Option<Outcome<Index>>, Violation> {
        let later = Input::Outcome;
        match action {
            Action::Config(task) => return Ok(self.config_task(node, task)),
            Action::Key(task) => return self.key_task(node, task),
            Action::Call(call) => self.call_core(node, call)?,
            Action::Validate(it) => self.enqueue(node, later(Outcome::Validated(it, Ok(())))),
            Action::SyncState(of) => self.enqueue(node, later(Outcome::StateSynced(of, Ok(())))),
            Action::Rotated(Ok(_)) => self.check_rotated(node)?,
            Action::Report(changes::Event::ConfigActivated(_)) => {
                trace!(self, "node {node} uses file {}", self.machines[&node].file);
                self.tell_subscribers(node, &News::Config);
            }
            Action::Report(changes::Event::Undecodable(_, error)) => broken(error)?,
            Action::Report(_) | Action::Pushed(_) | Action::Rotated(Err(_)) => {
                trace!(self, "node {node} cmand: {action:?}");
            }
        }
        Ok(None)
    }

    fn call_core(&mut self, node: u32, call: Call<Index>) -> Result<(), Violation> {
        let mut proposed = None;
        if let Call::ExpectConfig(_, file) = &call {
            proposed = Some(file.settings);
        } else if let Call::AdoptConfig(file) = &call
            && let Some(cmand) = &mut self.machine(node).cmand
            && cmand.incarnation_of(node).is_none()
        {
            cmand.service.counted = file.settings;
            self.summary.offers += 1;
        } else if let (Call::ExpectKey(_, key), Some(Mistake::KeyEarly)) = (&call, self.mistake) {
            let news = KeyNews::InForce(Fingerprint::of(&key.0));
            self.notify_service(node, Effect::Key(news))?;
        }
        if let Some(Some(outcome)) = self.member(node, |core, now, fx| call.apply(core, now, fx))? {
            if let (Outcome::ConfigExpected(_, Ok(())), Some(it)) = (&outcome, self.service(node)) {
                it.expected = proposed;
            }
            self.enqueue(node, Input::Outcome(outcome));
        }
        Ok(())
    }

    fn config_task(&mut self, node: u32, task: ConfigTask<Index>) -> Option<Outcome<Index>> {
        Some(match task {
            ConfigTask::Parse(text) => {
                Outcome::Parsed(Ok(self.parsed(text.parse().expect("a text is an index"))))
            }
            ConfigTask::CountVotes(other, counts) => {
                let index = self.add_file(node, self.file_of(node).counting(other, counts));
                Outcome::Parsed(Ok(self.parsed(index)))
            }
            ConfigTask::Check(_) => Outcome::Checked(Ok(())),
            ConfigTask::Stage(file) => {
                self.service(node)?.staged = Some(file.settings);
                Outcome::Checked(Ok(()))
            }
            ConfigTask::Replace { file, .. } => {
                self.machine(node).file = file.settings;
                Outcome::Replaced(Ok(None))
            }
            ConfigTask::Commit => {
                let staged = self.service(node)?.staged.take();
                self.commit_file(node, staged.expect("a committed file was staged"));
                Outcome::Committed(Ok(()))
            }
            ConfigTask::Discard => {
                self.service(node)?.staged = None;
                return None;
            }
        })
    }
}
