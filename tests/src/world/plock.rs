// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks on each machine: the kernel's requests, and what dlm_controld does with them.
//!
//! Both are the real code: `lockcore/plock.rs` and `plock/desk.rs`. The requesting programs are in
//! `program.rs`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use dlm_controld_core::node::Input;
use dlm_controld_core::plock::desk::{Desk, Effect, Matching, Record};
use dlm_controld_core::plock::{Config, Listed, Notice, Plocks, Standing, is_plock_message};
use dlm_controld_core::{GroupView, Instant, NodeId, Start, lockspace_group};
use dlm_core::lockcore::plock::Requests;
use dlm_core::uapi::plock::{CANCEL, FLAG_CLOSE, GET, LOCK, Record as Fields};

use super::daemon::LOCKSPACE;
use super::machine::{Mount, Unrest};
use super::process::{Ask, Line, Process, Who};
use super::program::{PROGRAMS, Program};
use super::{Event, World, trace};
use crate::Mistake;
use crate::plocks;
use crate::random::Random;
use crate::truth::{Violation, broken};

/// An event for the POSIX locks of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A program does something.
    Program,
    /// dlm_controld reads the device.
    Read,
}

/// A place in the group's order: the cluster view and the group view, and messages since.
type Place = (u64, u64, u64);

/// The part of a running dlm_controld.
pub(super) struct Served {
    pub(super) desk: Desk,
    /// Whether this node may grant locks, by cmand's last report.
    quorate: bool,
    place: Place,
}

impl Served {
    /// Follows the daemon's inputs for the checkers. Returns whether the table may change.
    pub(super) fn observe(&mut self, input: &Input) -> bool {
        let before = self.place;
        if let Input::Quorum(_) | Input::Remnant = input {
            self.quorate = !matches!(input, Input::Quorum(false));
        } else if let Input::Group(it) = input
            && it.group == lockspace_group(LOCKSPACE)
        {
            self.place = (it.view, it.number, 0);
        } else if let Input::Message { payload, .. } = input {
            self.place.2 += u64::from(is_plock_message(payload));
        }
        self.place != before
    }
}

/// The POSIX locks of a machine in one incarnation.
#[derive(Default)]
pub(super) struct Node {
    /// The kernel's requests; each names its program by index.
    pub(super) requests: Requests<usize>,
    /// The requests that dlm_controld has read and owes an answer to.
    owed: Vec<Fields>,

    pub(super) programs: [Program; PROGRAMS],
    /// No program begins anything until then.
    pub(super) quiet_until: u64,
}

/// The POSIX locks of a run.
pub(super) struct Posix {
    /// A separate generator, so that runs without POSIX locks are not affected.
    pub(super) random: Random,
    pub(super) enabled: bool,
    seed: u64,
    pub(super) nodes: BTreeMap<u32, Node>,
    pub(super) truth: plocks::Plocks,
    /// The hash of the lock table at each place, from members that know the state.
    tables: BTreeMap<Place, (u32, u64)>,
}

impl Posix {
    pub(super) fn new(seed: u64, enabled: bool) -> Self {
        Self {
            random: Random::new(seed.rotate_left(32)),
            enabled,
            seed,
            nodes: BTreeMap::new(),
            truth: plocks::Plocks::default(),
            tables: BTreeMap::new(),
        }
    }

    /// Nodes keep files alone everywhere, nowhere, or one in two nodes does.
    pub(super) fn config(&self, node: u32) -> Config {
        let ownership = match self.seed % 4 {
            0 => true,
            1 => node.is_multiple_of(2),
            _ => false,
        };
        let mut config = Config {
            ownership,
            drop_time_ms: 2_000,
            drop_age_ms: 3_000,
            cached_limit: if self.seed.is_multiple_of(3) { 2 } else { 100 },
            ..Config::new(NodeId(node))
        };
        if self.seed.is_multiple_of(5) {
            // So few that a joiner has to ask again.
            config.limits.heard = 6;
        }
        config
    }

    pub(super) fn serve(&self, node: u32) -> Served {
        Served {
            desk: Desk::new(true, self.config(node), Matching::Fields),
            quorate: false,
            place: (0, 0, 0),
        }
    }

    /// A machine has no power any more.
    pub(super) fn forget_node(&mut self, node: u32) {
        self.nodes.remove(&node);
        self.truth.forget_node(node);
    }
}

/// A hash of the state that all members must share. If one node keeps a file, only that fact counts
/// for the file.
fn table_of(plocks: &Plocks) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut cached = None;
    for listed in plocks.report() {
        match listed {
            Listed::Lock {
                number,
                owner,
                pid,
                exclusive,
                range,
                standing,
                keeper,
            } if keeper.is_none() || standing == Standing::Pending => {
                let lock = (number, owner, pid, exclusive, range.start, range.end);
                (lock, standing as u8, keeper).hash(&mut hasher);
            }
            Listed::Lock { number, keeper, .. } | Listed::Cached { number, keeper } => {
                if cached.replace((number, keeper)) != Some((number, keeper)) {
                    (number, keeper).hash(&mut hasher);
                }
            }
        }
    }
    hasher.finish()
}

/// Whether an answer may be to this request.
fn is_answer_to(answer: &Fields, request: &Fields) -> bool {
    let which = |one: &Fields| (one.optype, one.wait, one.number, one.owner);
    let what = |one: &Fields| (one.ex, one.pid, one.start, one.end);
    which(answer) == which(request) && (answer.optype == GET || what(answer) == what(request))
}

impl World {
    /// The POSIX locks of a machine.
    pub(super) fn posix_of(&mut self, node: u32) -> &mut Node {
        self.posix.nodes.entry(node).or_default()
    }

    pub(super) fn plock(&mut self, node: u32, boot: u32, step: Step) -> Result<(), Violation> {
        if !self.is_current_boot(node, boot) {
            return Ok(());
        }
        match step {
            Step::Program => self.programs_act(node),
            Step::Read => self.read_requests(node),
        }
    }

    fn served(&self, node: u32) -> Option<&Served> {
        Some(&self.machines[&node].daemon.as_ref()?.posix)
    }

    /// Calls the desk directly, as dlm_controld's reader thread does.
    fn serve(
        &mut self,
        node: u32,
        step: impl FnOnce(&mut Desk, Instant, &mut Vec<Effect>),
    ) -> Result<(), Violation> {
        let now = Instant(self.now_ms);
        let Some(daemon) = &mut self.machine(node).daemon else {
            return Ok(());
        };
        let (own, cmand) = ((Who::Controld, daemon.process), daemon.cmand);
        let mut effects = Vec::new();
        step(&mut daemon.posix.desk, now, &mut effects);
        for effect in effects {
            self.do_for_desk(node, own, cmand, effect)?;
        }

        Ok(())
    }

    pub(super) fn do_for_desk(
        &mut self,
        node: u32,
        own: Process,
        cmand: Process,
        effect: Effect,
    ) -> Result<(), Violation> {
        match effect {
            Effect::Send { group, payload } => {
                let is_early = self.mistake == Some(Mistake::AnsweredEarly);
                let early = is_early.then(|| (group.clone(), payload.clone()));
                self.say_to(node, own, cmand, Line::Ask(Ask::Send(group, payload)));
                if let Some((group, payload)) = early {
                    self.serve(node, |desk, now, fx| {
                        desk.handle_message(now, &group, NodeId(node), &payload, fx);
                    })?;
                }
                Ok(())
            }
            Effect::Write(answer) => self.answer_program(node, &answer),
            Effect::Notice { notice, .. } => {
                trace!(self, "node {node} POSIX locks: {notice}");
                match notice {
                    Notice::Dropped { .. } | Notice::TooLarge(_) => {
                        broken(format!("node {node}: POSIX locks: {notice}"))
                    }
                    Notice::Ready { .. } | Notice::AskedAgain { .. } | Notice::Purged { .. } => {
                        Ok(())
                    }
                }
            }
        }
    }

    /// Plants the mistakes that follow a group view.
    pub(super) fn mislead_desk(
        &mut self,
        node: u32,
        mut group: GroupView,
    ) -> Result<(), Violation> {
        if self.mistake == Some(Mistake::JoinedBlind) && group.joined.contains(&NodeId(node)) {
            group.members = vec![NodeId(node)];
            self.serve(node, |desk, now, fx| desk.handle_group(now, &group, fx))?;
        } else if self.mistake == Some(Mistake::PurgedEarly) && !group.departed.is_empty() {
            self.serve(node, |desk, _, fx| {
                desk.handle_start(LOCKSPACE, group.number, fx)
            })?;
        }
        Ok(())
    }

    /// Members that have heard the same and know the state have the same locks, also who joined.
    pub(super) fn compare_tables(&mut self, node: u32) -> Result<(), Violation> {
        let Some(served) = self.served(node).filter(|_| self.posix.enabled) else {
            return Ok(());
        };
        let (place, plocks) = (served.place, served.desk.lockspace(LOCKSPACE));
        let Some(plocks) = plocks.filter(|plocks| plocks.is_ready()) else {
            return Ok(());
        };
        let table = table_of(plocks);
        let (other, known) = *self.posix.tables.entry(place).or_insert((node, table));
        if known == table {
            return Ok(());
        }
        let served = self.served(node);
        let own = served.and_then(|served| served.desk.report(LOCKSPACE));
        broken(format!(
            "POSIX locks differ at {place:?}: node {other} had others than node {node}: {own:?}"
        ))
    }

    /// The lockspace is started: the locks of failed nodes may go, so nobody may rely on them.
    pub(super) fn check_purge(&self, node: u32, start: &Start) -> Result<(), Violation> {
        if !self.posix.enabled {
            return Ok(());
        }
        for (other, machine) in &self.machines {
            let uses = machine.up && machine.mount == Mount::In;
            let is_member = start.members.contains(&NodeId(*other));
            if uses && !is_member && self.posix.truth.is_holder(*other) {
                return broken(format!(
                    "node {node} drops POSIX locks of node {other}, which has power and holds some"
                ));
            }
        }
        Ok(())
    }

    /// There is something to read at the device.
    pub(super) fn read_later(&mut self, node: u32) {
        let delay = self.posix.random.within(0, self.plan.daemon_ms);
        let boot = self.machine(node).boot;
        let step = Step::Read;
        self.after(delay, Event::Plock { node, boot, step });
    }

    fn read_requests(&mut self, node: u32) -> Result<(), Violation> {
        let Some((_, process)) = self.running(node, Who::Controld) else {
            return Ok(());
        };
        let posix = self.posix_of(node);
        let mut records = Vec::new();
        while let Some((handle, fields)) = posix.requests.read(process) {
            posix.requests.delivered(handle);
            if fields.flags & FLAG_CLOSE == 0 {
                posix.owed.push(fields);
            }
            let Some(record) = Record::decode(&fields.encode()) else {
                return broken(format!("node {node}: dlm_controld cannot read {fields:?}"));
            };
            records.push(record);
        }
        if records.is_empty() {
            return Ok(());
        }
        // One by one, as an answer is written before the next request is looked at.
        for record in records {
            trace!(self, "node {node} reads {:?}", record.fields());
            self.serve(node, |desk, now, fx| desk.handle_request(now, record, fx))?;
        }
        self.serve(node, |desk, _, fx| desk.flush(fx))
    }

    /// dlm_controld writes an answer, and the kernel finds who asked.
    fn answer_program(&mut self, node: u32, answer: &Record) -> Result<(), Violation> {
        let answer = answer.fields();
        trace!(self, "node {node} writes {answer:?}");
        let quorate = self.served(node).is_some_and(|served| served.quorate);
        let posix = self.posix_of(node);
        let mut owed = posix.owed.iter();
        let Some(at) = owed.position(|request| is_answer_to(answer, request)) else {
            return broken(format!("node {node}: {answer:?} answers nothing, or again"));
        };
        posix.owed.remove(at);
        if (answer.optype, answer.rv) == (CANCEL, 0) {
            // This answers the lock request, too.
            let lock = Fields {
                optype: LOCK,
                wait: 1,
                ..*answer
            };
            let mut owed = posix.owed.iter();
            if let Some(at) = owed.position(|request| is_answer_to(&lock, request)) {
                posix.owed.remove(at);
            }
        }
        if (answer.optype, answer.rv) == (LOCK, 0) && !quorate {
            return broken(format!(
                "node {node} tells that there is a lock, and was told that it may not act"
            ));
        }
        for told in posix.requests.answer(answer).into_iter().flatten() {
            self.told_program(node, told.caller, &told.answer)?;
        }
        Ok(())
    }

    /// The POSIX lock state that remains at the end of a run.
    pub(super) fn posix_unrest(&self) -> Option<Unrest<'_>> {
        if !self.posix.enabled {
            return None;
        }
        for node in self.posix.nodes.keys() {
            if let Some(what) = self.posix.truth.of_node(*node) {
                return Some(Box::new(move || format!("POSIX locks: {what}")));
            }
            let served = self.served(*node);
            let table = served.and_then(|served| served.desk.report(LOCKSPACE));
            let mut listed = table.into_iter().flatten();
            let lock = listed.find(|listed| matches!(listed, Listed::Lock { .. }));
            if let Some(lock) = lock {
                return Some(Box::new(move || format!("node {node} keeps {lock:?}")));
            }
        }
        None
    }
}
