// SPDX-License-Identifier: GPL-2.0-only
//! dlm_controld's deadlock detector, connected to cmand's groups and to the lock core.

use std::collections::{BTreeMap, VecDeque};

use dlm_controld_core::deadlock::{self, Answer, Detector, Epoch, Question};
use dlm_controld_core::waits::exchange::{Effect, Exchange, GROUP, Round};
use dlm_controld_core::{Instant, NodeId};
use dlm_core::lockcore::flags::{CANCEL, NODLCKBLK, NODLCKWT, NOORDER};
use dlm_core::lockcore::lkb::LockId;
use dlm_core::uapi::waits::Lock;

use super::daemon::LOCKSPACE;
use super::process::{Ask, Line, News, Who};
use super::{Event, World, trace};
use crate::Mistake;
use crate::truth::Violation;

/// The part of a dlm_controld that detects deadlocks.
pub(super) struct Searcher {
    exchange: Exchange,
    detector: Detector,
    questions: VecDeque<(Round, Question)>,
    answers: BTreeMap<NodeId, Answer>,
}

/// The module's netlink interface.
struct Module<'a> {
    world: &'a World,
    node: u32,
    refused: Vec<Lock>,
}

impl Module<'_> {
    fn with_mistake(&self, mut lock: Lock) -> Lock {
        let is = |mistake| self.world.mistake == Some(mistake);
        if is(Mistake::StampsIgnored) {
            lock.stamp = 0;
        } else if is(Mistake::ExemptionsIgnored) {
            lock.flags &= !(NODLCKWT | NODLCKBLK).raw();
        } else if is(Mistake::QueueOrderIgnored) {
            lock.flags |= NOORDER.raw();
        }
        lock
    }

    fn lock(&self, id: u32) -> Option<Lock> {
        let world = self.world;
        let space = world.machines[&self.node].kernel.space.as_ref()?;
        let lock = space.of_lock(id, |shard, _| {
            shard.report_lock(world.now_ms, LockId::from_raw(id), |_| None)
        })?;
        let program = world.transactions.claims[&lock.pid.into()].program();
        Some(Lock { program, ..lock })
    }
}

impl deadlock::Kernel for Module<'_> {
    fn epoch(&mut self) -> Option<Epoch> {
        self.world.epoch(self.node)
    }

    fn contended(&mut self) -> Option<Vec<Lock>> {
        let locks = self.world.contended(self.node).into_iter();
        Some(locks.map(|lock| self.with_mistake(lock)).collect())
    }

    fn locks(&mut self, ids: &[u32]) -> Option<Vec<Lock>> {
        let locks = ids.iter().filter_map(|id| self.lock(*id));
        Some(locks.map(|lock| self.with_mistake(lock)).collect())
    }

    fn refuse(&mut self, lock: &Lock) {
        self.refused.extend(self.lock(lock.id));
    }
}

impl World {
    fn epoch(&self, node: u32) -> Option<Epoch> {
        let daemon = self.machines[&node].daemon.as_ref()?;
        Epoch::of(daemon.core.lockspaces().report().first()?)
    }

    fn searcher(&mut self, node: u32) -> Option<&mut Searcher> {
        self.machine(node).daemon.as_mut()?.searcher.as_mut()
    }

    fn searcher_asks(&mut self, node: u32, ask: Ask) {
        if let Some(daemon) = &self.machine(node).daemon {
            let (own, cmand) = ((Who::Controld, daemon.process), daemon.cmand);
            self.say_to(node, own, cmand, Line::Ask(ask));
        }
    }

    /// Starts the detector of a new dlm_controld, if the plan has one.
    pub(super) fn start_searcher(&mut self, node: u32, process: u64) {
        if self.plan.deadlock_wait_ms.is_some()
            && let Some(daemon) = &mut self.machine(node).daemon
        {
            daemon.searcher = Some(Searcher {
                exchange: Exchange::new(NodeId(node), process << 32),
                detector: Detector::new(NodeId(node), LOCKSPACE),
                questions: VecDeque::new(),
                answers: BTreeMap::new(),
            });
            self.searcher_asks(node, Ask::Join(GROUP.into()));
            self.after(1, Event::Search { node, process });
        }
    }

    /// Returns whether the line was for the detector.
    pub(super) fn tell_searcher(&mut self, node: u32, line: &Line) -> bool {
        if let Line::News(News::Group(view)) = line
            && view.group == GROUP
        {
            self.exchange(node, |it, now, fx| it.handle_group(now, &view.members, fx));
        } else if let Line::News(News::Message {
            group,
            from,
            payload,
        }) = line
            && group == GROUP
        {
            self.exchange(node, |it, now, fx| {
                it.handle_message(now, NodeId(*from), payload, fx)
            });
        } else {
            return false;
        }
        true
    }

    /// Runs the timers, and answers one question.
    pub(super) fn search(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Controld) != Some((Who::Controld, process)) {
            return Ok(());
        }
        let pause = self.random.within(1, 100);
        self.after(pause, Event::Search { node, process });
        self.exchange(node, Exchange::handle_timeout);
        let (now, epoch) = (Instant(self.now_ms), self.epoch(node));
        let Some((wait_ms, searcher)) = self.plan.deadlock_wait_ms.zip(self.searcher(node)) else {
            return Ok(());
        };
        let asked = searcher.questions.pop_front();
        let question = searcher.detector.handle_timeout(now, epoch, wait_ms);
        self.ask_members(node, question);
        let Some((round, question)) = asked else {
            return Ok(());
        };
        let mut module = Module {
            world: self,
            node,
            refused: Vec::new(),
        };
        let answer = deadlock::answer(NodeId(node), &question, &mut module);
        for lock in module.refused {
            self.refuse_victim(node, round.asker.0, &lock)?;
        }
        let answer = serde_json::to_vec(&answer).expect("an answer is plain data");
        self.exchange(node, |it, now, fx| it.answer(now, round, answer, fx));
        self.cancel_reported(node)
    }

    fn refuse_victim(&mut self, node: u32, searcher: u32, lock: &Lock) -> Result<(), Violation> {
        let (now_ms, id) = (self.now_ms, LockId::from_raw(lock.id));
        trace!(self, "node {node} lock {} is a deadlock victim", lock.pid);
        let Some(space) = &self.machines[&node].kernel.space else {
            return Ok(());
        };
        if space.of_lock(lock.id, |shard, _| {
            !shard.is_blocked() && shard.still_waits(id, lock.stamp)
        }) {
            self.check_victim(searcher, lock.pid.into())?;
            let cancel = space.of_lock(lock.id, |shard, fx| {
                shard.unlock(now_ms, id, CANCEL, None, |_| {}, fx)
            });
            if cancel.is_ok() {
                self.note_victim(lock.pid.into());
            }
        }
        self.settle(node)
    }

    fn ask_members(&mut self, node: u32, question: Option<Question>) {
        let Some(question) = question else { return };
        let bytes = serde_json::to_vec(&question).expect("a question is plain data");
        self.exchange(node, |it, now, fx| {
            it.ask(now, question.members(), bytes, fx);
        });
    }

    fn exchange(&mut self, node: u32, f: impl FnOnce(&mut Exchange, Instant, &mut Vec<Effect>)) {
        let (now, mut effects) = (Instant(self.now_ms), Vec::new());
        if let Some(searcher) = self.searcher(node) {
            f(&mut searcher.exchange, now, &mut effects);
        }
        let skips = self.mistake == Some(Mistake::Unconfirmed);
        for effect in effects {
            let searcher = self.searcher(node).expect("it produced the effect");
            match effect {
                Effect::Send(bytes) => self.searcher_asks(node, Ask::Send(GROUP.into(), bytes)),
                Effect::Question(round, bytes) => {
                    let question = serde_json::from_slice(&bytes).expect("a detector sent it");
                    searcher.questions.push_back((round, question));
                }
                Effect::Done(_, answers) => {
                    if !(skips && searcher.detector.is_confirming()) {
                        searcher.answers = Answer::decode_all(&answers);
                    }
                    let next = searcher.detector.handle_answers(now, &searcher.answers);
                    if searcher.detector.is_confirming() {
                        self.note_confirming(node);
                    }
                    self.ask_members(node, next);
                }
            }
        }
    }
}
