// SPDX-License-Identifier: GPL-2.0-only
//! Configuration changes while the cluster runs: an operator who pushes files, and the part of
//! cmand that agrees on them and keeps them.
//!
//! The agreement and the core are the source that runs. The steps between them follow
//! `cmand/src/service/configuration.rs`, and they hear of the core's effects late, as that thread
//! does. The text of a file is its index among all files of the run.

use std::cmp::Ordering;

use cmand_core::agreement::{Agreement, Step, Word};
use cmand_core::{Absent, Effect, LiveConfig, NodeConfig, NodeId};

use super::machine::{Machine, Unrest};
use super::membership::Cmand;
use super::network::endpoint;
use super::process::{Line, News, Who};
use super::{Event, World, trace};
use crate::file::File;
use crate::truth::{Violation, broken};

/// The longest pause between two pushes, ms.
const PUSH_MS: u64 = 6_000;

/// When all is healed, an operator looks this often for files that only a person can mend, ms.
pub(super) const LOOK_MS: u64 = 40_000;

/// The part of a running cmand that has to do with its file.
pub(super) struct Clerk {
    agreement: Agreement,
    /// The file with other votes that the core agreed to last.
    expected: Option<usize>,
    /// The file that all agreed to, until it is in force.
    awaited: Option<usize>,
    /// The file by which the core counts votes; the file on the disk follows it late.
    pub(super) counted: usize,
}

impl Clerk {
    pub(super) fn new(node: u32, file: usize) -> Self {
        Self {
            agreement: Agreement::new(NodeId(node)),
            expected: None,
            awaited: None,
            counted: file,
        }
    }
}

fn index_of(text: &str) -> usize {
    text.parse().expect("the text of a file is its index")
}

impl World {
    /// The file on the disk of a machine.
    pub(super) fn file_of(&self, node: u32) -> &File {
        &self.files[self.machines[&node].file]
    }

    /// A file as the core takes it.
    pub(super) fn live_config(&self, file: &File) -> LiveConfig {
        let nodes = file.votes.keys().map(|id| {
            let address = |link| (link, endpoint(id.0, link).address);
            let config = NodeConfig {
                name: format!("n{id}"),
                addresses: self.links().map(address).collect(),
                votes: file.votes_of(*id),
                locks_on_link_0: self.plan.clear_wire,
            };
            (*id, config)
        });
        let absent = file.absent.iter().map(|node| (*node, file.votes[node]));
        LiveConfig {
            nodes: nodes.collect(),
            expected_votes: file.expected_votes(),
            ties: file.ties(),
            wait_for_all: file.wait_for_all,
            absent: Absent {
                votes: absent.collect(),
                window_ms: file.window_ms,
            },
            priorities: Default::default(),
            detection_ms: file.detection_ms,
            answer_ms: file.answer_ms,
        }
    }

    fn clerk(&mut self, node: u32) -> Option<&mut Clerk> {
        Some(&mut self.machine(node).cmand.as_mut()?.clerk)
    }

    /// The nodes that may act for the cluster.
    fn acting(&self) -> Vec<u32> {
        let acts = |machine: &Machine| machine.cmand.as_ref().is_some_and(Cmand::is_quorate);
        let acting = self.machines.iter().filter(|(_, machine)| acts(machine));
        acting.map(|(node, _)| *node).collect()
    }

    /// An operator changes the file of some node that may act, and pushes it.
    pub(super) fn push_file(&mut self) -> Result<(), Violation> {
        if self.healed {
            return Ok(());
        }
        let pause = self.random.within(10, PUSH_MS);
        self.after(pause, Event::Push);
        let acting = self.acting();
        let node = self.random.pick(&acting);
        let Some(node) = node.filter(|node| self.machines[node].paused_until <= self.now_ms) else {
            return Ok(());
        };
        let file = self.file_of(node).clone().edited(&mut self.random);
        self.propose(node, file)
    }

    fn propose(&mut self, node: u32, file: File) -> Result<(), Violation> {
        let text = self.files.len().to_string();
        trace!(self, "node {node} proposes file {text}: {file:?}");
        self.files.push(file);
        self.tell_members(node, Word::Propose { text })
    }

    fn tell_members(&mut self, node: u32, word: Word) -> Result<(), Violation> {
        let payload = self.words.len().to_string();
        self.words.push(word);
        // An expelled node is refused, and nobody waits for it.
        self.member(node, |core, now, fx| core.tell(now, payload.as_bytes(), fx))?;
        Ok(())
    }

    /// Passes an effect of the core on to the thread that keeps the file.
    pub(super) fn notify_clerk(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        if effect == Effect::Reconfigured
            && let Some(clerk) = self.clerk(node)
        {
            let Some(file) = clerk.expected else {
                return broken(format!("node {node} counts by a file it did not agree to"));
            };
            clerk.counted = file;
        }
        if let Some(own) = self.running(node, Who::Cmand).filter(|_| self.plan.pushes) {
            self.say_to(node, own, own, Line::Notice(effect));
        }
        Ok(())
    }

    /// The thread that keeps the file hears of an effect.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "few effects concern the file"
    )]
    pub(super) fn tell_clerk(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        match effect {
            Effect::View(view) => self.agree(node, |agreement| {
                let members: Vec<NodeId> = view.members.iter().map(|m| m.node).collect();
                agreement.handle_view((view.number, view.tag), &members, &view.joined)
            }),
            Effect::Told { from, payload } => {
                let word = self.words[index_of(&String::from_utf8_lossy(&payload))].clone();
                self.agree(node, |agreement| agreement.handle_word(from, word))
            }
            Effect::Rejoining { .. } | Effect::Expelled { .. } => {
                self.agree(node, |agreement| agreement.end("in no view any more"))
            }
            Effect::Reconfigured => self.put_in_force(node),
            Effect::Count {
                node: other,
                counts,
            } => self.propose(node, self.file_of(node).counting(other, counts)),
            Effect::Behind { node: other, at } => {
                let text = self.machine(node).file.to_string();
                self.member(node, |core, _, fx| core.offer_config(other, at, text, fx))?;
                Ok(())
            }
            Effect::Offered { text, .. } => self.take_offer(node, index_of(&text)),
            _ => broken(format!("node {node}: {effect:?} is not about the file")),
        }
    }

    /// Calls the agreement, and carries out its steps.
    fn agree(
        &mut self,
        node: u32,
        f: impl FnOnce(&mut Agreement) -> Vec<Step>,
    ) -> Result<(), Violation> {
        let steps = self.clerk(node).map(|clerk| f(&mut clerk.agreement));
        for step in steps.unwrap_or_default() {
            trace!(self, "node {node} agreement: {step:?}");
            self.take_step(node, step)?;
        }
        Ok(())
    }

    fn take_step(&mut self, node: u32, step: Step) -> Result<(), Violation> {
        match step {
            Step::Look { of, text } => {
                let objection = self.judge(node, index_of(&text))?;
                self.tell_members(node, Word::Verdict { of, objection })
            }
            Step::Take { text, .. } => self.take_agreed(node, index_of(&text)),
            Step::Forget { .. } => {
                if let Some(clerk) = self.clerk(node) {
                    clerk.awaited = None;
                }
                self.member(node, |core, _, fx| core.forget_config(fx))?;
                Ok(())
            }
            Step::Present => {
                let text = self.machine(node).file.to_string();
                self.tell_members(node, Word::Present { text })
            }
            Step::Compare { text, .. } => self.compare(node, index_of(&text)),
            Step::Answer(_) | Step::Busy { .. } => Ok(()),
        }
    }

    /// A file as the core takes it, and whether it counts votes as the file of a node does.
    fn live_and_same(&self, node: u32, file: usize) -> (LiveConfig, bool) {
        let live = self.live_config(&self.files[file]);
        let is_same = live.counts_as(&self.live_config(self.file_of(node)));
        (live, is_same)
    }

    fn is_newer(&self, node: u32, file: usize) -> bool {
        self.files[file].version > self.file_of(node).version
    }

    /// The objection of a node to a file, if it has one.
    fn judge(&mut self, node: u32, file: usize) -> Result<Option<String>, Violation> {
        if !self.is_newer(node, file) {
            return Ok(Some("the version is not higher".to_owned()));
        }
        let (live, is_same) = self.live_and_same(node, file);
        let result = self.member(node, |core, _, fx| core.expect_config(&live, fx))?;
        let objection = result.and_then(Result::err);
        if let Some(clerk) = self.clerk(node).filter(|_| objection.is_none() && !is_same) {
            clerk.expected = Some(file);
        }
        Ok(objection)
    }

    fn take_agreed(&mut self, node: u32, file: usize) -> Result<(), Violation> {
        if let Some(clerk) = self.clerk(node) {
            clerk.awaited = Some(file);
        }
        let (live, is_same) = self.live_and_same(node, file);
        if !is_same {
            self.member(node, |core, now, fx| core.await_config(now, &live, fx))?;
            return Ok(());
        }
        self.member(node, |core, now, fx| core.take_config(now, live, fx))?;
        self.put_in_force(node)
    }

    /// The file that all agreed to is in force in the core.
    fn put_in_force(&mut self, node: u32) -> Result<(), Violation> {
        let Some(file) = self.clerk(node).and_then(|clerk| clerk.awaited.take()) else {
            return Ok(());
        };
        // Only the node that proposed the file has an answer, so each file counts once.
        let answer = self.clerk(node).and_then(|c| c.agreement.handle_taken());
        if answer.is_some() {
            let absent = self.files[file].absent.len();
            self.summary.pushes += 1;
            self.summary.recounts += u64::from(!self.live_and_same(node, file).1);
            self.summary.absences += u64::from(absent > self.file_of(node).absent.len());
        }
        self.go_by(node, file);
        Ok(())
    }

    /// Another member presents its file: the one with the highest version is the cluster's.
    fn compare(&mut self, node: u32, file: usize) -> Result<(), Violation> {
        let (live, is_same) = self.live_and_same(node, file);
        match self.files[file].version.cmp(&self.file_of(node).version) {
            Ordering::Less => self.agree(node, |agreement| {
                Vec::from_iter(agreement.has_newer().then_some(Step::Present))
            }),
            Ordering::Greater if is_same => {
                self.member(node, |core, now, fx| core.take_config(now, live, fx))?;
                self.go_by(node, file);
                Ok(())
            }
            Ordering::Equal | Ordering::Greater => Ok(()),
        }
    }

    /// A node in no view is offered a file.
    fn take_offer(&mut self, node: u32, file: usize) -> Result<(), Violation> {
        if !self.is_newer(node, file) {
            return Ok(());
        }
        let (live, _) = self.live_and_same(node, file);
        if let Some(cmand) = &mut self.machine(node).cmand
            && cmand.incarnation_of(node).is_none()
        {
            cmand.clerk.counted = file;
        }
        self.member(node, |core, now, fx| core.adopt_config(now, live, fx))?;
        self.summary.offers += 1;
        self.go_by(node, file);
        Ok(())
    }

    /// The file of a machine is replaced, and its daemons hear of it.
    fn go_by(&mut self, node: u32, file: usize) {
        trace!(self, "node {node} goes by file {file}");
        self.machine(node).file = file;
        self.tell_subscribers(node, &News::Config);
    }

    /// An operator does what the status asks for after a change that failures cut short. A node
    /// whose file is merely older than that of those who act gets no help.
    pub(super) fn mend_files(&mut self) -> Result<(), Violation> {
        self.after(LOOK_MS, Event::MendFiles);
        let acting = self.acting().first().map(|node| self.machines[node].file);
        let on_disks = self.machines.values().map(|machine| machine.file);
        let newest = on_disks.max_by_key(|file| self.files[*file].version);
        let right = acting.or(newest).unwrap_or(0);
        for node in 1..=self.plan.nodes {
            let is_wrong = self.file_of(node) != &self.files[right];
            if is_wrong && (acting.is_none() || !self.is_newer(node, right)) {
                trace!(self, "node {node} is given file {right} by its operator");
                self.summary.mended += 1;
                self.machine(node).file = right;
                self.power_off(node);
                self.after(1_000, Event::Boot { node });
            } else if acting.is_none() && self.asks_for_accept(node) {
                self.summary.mended += 1;
                self.member(node, |core, now, fx| core.accept_config(now, fx))?;
            }
        }
        Ok(())
    }

    fn asks_for_accept(&self, node: u32) -> bool {
        let cmand = self.machines[&node].cmand.as_ref();
        let status = cmand.map(|cmand| cmand.core.status(cmand_core::Instant(self.now_ms)));
        status.is_some_and(|status| status.reason.contains("cman_tool config accept"))
    }

    /// At the end all nodes must have the same file.
    pub(super) fn files_differ(&self) -> Option<Unrest<'_>> {
        let other = (2..=self.plan.nodes).find(|node| self.file_of(*node) != self.file_of(1))?;
        let (one, two) = (self.file_of(1), self.file_of(other));
        Some(Box::new(move || {
            format!("node 1 has {one:?}, and node {other} has {two:?}")
        }))
    }
}
