// SPDX-License-Identifier: GPL-2.0-only
//! fenced on each machine: its core, its agents, and those who watch its state.

use std::collections::{BTreeMap, BTreeSet};

use dlm_controld_core::FenceState;
use fenced_core::past::Entry;
use fenced_core::turns::{Attempt, TieTimes};
use fenced_core::victim::CutOff;
use fenced_core::wire::Message;
use fenced_core::{BootId, Config, Domain, Effect, Fencing, Instant, NodeId, Success, Tie};

use super::machine::{Lie, Mount, Unrest};
use super::process::{Ask, End, Line, News, Plea, Process, Who};
use super::watchdog_method::Operation;
use super::{Event, World, trace};
use crate::Mistake;
use crate::truth::{Violation, broken};

/// The group of all fence daemons.
pub(super) const GROUP: &str = "fence:default";

/// How long a fence agent takes at most, ms.
const AGENT_MS: u64 = 3_000;

/// How long an agent waits for its device in a run with an outage, ms.
const CONNECT_MS: u64 = 4_000;

/// How long the end of an agent may take to be heard of, ms.
const AFTER_MS: u64 = 2_000;

/// After which time an operator looks after a machine that was cut off from storage, ms.
const UNFENCE_MS: u64 = 12_000;

/// How long a domain waits for nodes that were never seen, ms.
const POST_JOIN_MS: u64 = 6_000;

/// A running fenced: its core and who is connected with it.
pub(super) struct Fenced {
    pub(super) process: u64,
    pub(super) cmand: Process,
    pub(super) domain: Domain,
    /// By the number of the run.
    pub(super) operations: BTreeMap<u64, Operation>,
    pub(super) watchers: Vec<Process>,
    /// Clients that must not end.
    needed: Vec<Process>,
    told: FenceState,
    /// Boots that cmand was told have ended.
    ended: Vec<(NodeId, BootId)>,
    /// The nodes that cmand was told to keep out, once the state was known.
    kept_out: Option<Vec<(NodeId, Option<BootId>)>>,
    next_request: u64,
    timer_ms: Option<u64>,
}

impl Fenced {
    pub(super) fn new(process: u64, cmand: Process, domain: Domain) -> Self {
        Self {
            process,
            cmand,
            domain,
            operations: BTreeMap::new(),
            watchers: Vec::new(),
            needed: Vec::new(),
            told: FenceState::default(),
            ended: Vec::new(),
            kept_out: None,
            next_request: 1,
            timer_ms: None,
        }
    }

    /// Whether this node is the other one of a tie.
    pub(super) fn is_in_tie(&self, node: u32) -> bool {
        self.domain.is_in_tie(NodeId(node))
    }

    /// Nodes that must be fenced, as far as this daemon knows.
    pub(super) fn victims(&self) -> Vec<u32> {
        self.domain.victims().map(|(node, _)| node.0).collect()
    }
}

impl World {
    /// At the end all fence daemons must remember the same.
    pub(super) fn past_differs(&self) -> Option<Unrest<'_>> {
        let fenced = self.machines.values();
        let fenced = fenced.filter_map(|machine| machine.fenced.as_ref());
        let pasts: Vec<Vec<&Entry>> = fenced
            .map(|fenced| fenced.domain.past().collect())
            .collect();
        let differs = pasts.windows(2).any(|pair| pair[0] != pair[1]);
        differs.then(|| -> Unrest<'_> {
            Box::new(move || format!("fence daemons remember different things: {pasts:#?}"))
        })
    }

    pub(super) fn fence_config(&self, node: u32) -> Config {
        Config {
            node: NodeId(node),
            nodes: (1..=self.plan.nodes).map(NodeId).collect(),
            post_fail_delay_ms: 0,
            post_join_delay_ms: POST_JOIN_MS,
            clean_start: self.mistake == Some(Mistake::RemnantUnfenced),
            undefined: BTreeSet::new(),
            devices: self.plan.fence_devices(),
            yields_to: (1..node).map(NodeId).collect(),
            detection_ms: self.file_of(node).detection_ms,
            tie: self.tie_times(),
            deputy_ms: self.file_of(node).answer_ms,
            recall_ms: self.recall_ms(node),
            limits: self.plan.fence_limits,
        }
    }

    /// Most seeds skip the wait in a machine's first boot, when nobody has saved anything.
    fn recall_ms(&self, node: u32) -> u64 {
        let waits = self.plan.loses_state || self.machines[&node].boot > 1;
        u64::from(waits) * self.file_of(node).answer_ms
    }

    fn tie_times(&self) -> TieTimes {
        let attempt = Attempt {
            limit_ms: AGENT_MS + self.plan.agent_ms + self.connect_ms(),
            ..Attempt::default()
        };
        let nodes = 1..=self.plan.nodes;
        let attempts = nodes.map(|node| (NodeId(node), attempt));
        let is_timed = self.mistake != Some(Mistake::TurnsTooShort);
        TieTimes {
            head_start_ms: self.plan.tie_delay_ms,
            attempts: attempts.filter(|_| is_timed).collect(),
            chance: 0,
        }
    }

    /// How long an agent waits for a device that does not answer, ms.
    fn connect_ms(&self) -> u64 {
        if self.plan.device_outage {
            CONNECT_MS
        } else {
            0
        }
    }

    /// Calls the domain, and carries out what it wants done.
    fn domain(
        &mut self,
        node: u32,
        f: impl FnOnce(&mut Domain, Instant, &mut Vec<Effect>),
    ) -> Result<(), Violation> {
        let now = Instant(self.now_ms);
        let Some(fenced) = &mut self.machine(node).fenced else {
            return Ok(());
        };
        let mut effects = Vec::new();
        f(&mut fenced.domain, now, &mut effects);
        for effect in effects {
            self.track_operations(node, &effect);
            match effect {
                Effect::Send(message) => self.send_fenced(node, &message)?,
                Effect::Fence {
                    node: victim, run, ..
                } => self.announce_agent(node, victim, run)?,
                Effect::Begin { node: victim, run } => self.start_operation(node, victim.0, run),
                Effect::TieBroken { tie, fencing } => {
                    trace!(self, "node {node} fenced: {tie:?} is broken");
                    self.ask_cmand(node, Ask::TieBroken(tie, fencing));
                }
                // An action that the agent has already requested still happens.
                Effect::Spare { .. } | Effect::Open { .. } => {}
                Effect::Changed => self.tell_state(node),
                Effect::Answered { .. } => {}
                Effect::Cleared {
                    node: other,
                    record,
                } => {
                    trace!(self, "node {node} fenced: {other} is cleared: {record:?}");
                    let machine = self.machine(other.0);
                    let boot = super::membership::boot(other.0, machine.boot);
                    if record.cut_off == Some(CutOff::Fenced) {
                        self.after(UNFENCE_MS, Event::Unfence { node: other.0 });
                        continue;
                    }
                    if machine.lie == Lie::Told && record.boot_id == Some(boot) {
                        machine.lie = Lie::Believed;
                    }
                }
                Effect::Unheard { nodes } => trace!(self, "node {node} fenced misses {nodes:?}"),
                Effect::Known => {
                    trace!(self, "node {node} fenced knows the state");
                    self.forget_lies(node);
                }
                Effect::Returned { node: other, .. } => {
                    trace!(self, "node {node} fenced: {other} has returned");
                    self.summary.lies_reported += u64::from(self.plan.lies_in_ties);
                }
                effect @ (Effect::Accused { .. }
                | Effect::Abandon { .. }
                | Effect::Announced { .. }
                | Effect::Failed { .. }
                | Effect::TieOpened { .. }
                | Effect::GaveUp { .. }) => {
                    trace!(self, "node {node} fenced: {effect:?}");
                }
                Effect::Unsent(large) => return broken(format!("node {node}: {large}")),
            }
        }
        let fenced = self.machine(node).fenced.as_ref();
        if let Some(memory) = fenced.and_then(|fenced| fenced.domain.memory()) {
            self.machine(node).fence_memory = memory;
        }
        self.tell_cmand_of_fenced(node);
        self.set_fence_timer(node);
        Ok(())
    }

    fn ask_cmand(&mut self, node: u32, ask: Ask) {
        if let Some(fenced) = &self.machine(node).fenced {
            let (own, cmand) = ((Who::Fenced, fenced.process), fenced.cmand);
            self.say_to(node, own, cmand, Line::Ask(ask));
        }
    }

    /// Somebody who has nothing fenced says that it is done.
    fn claim_fenced(&mut self, node: u32, tie: Tie) {
        let fencing = Fencing {
            by: NodeId(node),
            at: 0,
            method: Some(0),
        };
        self.ask_cmand(node, Ask::TieBroken(tie, fencing));
    }

    /// A domain that was founded anew knows nothing of what was said in the last one.
    fn forget_lies(&mut self, node: u32) {
        let fenced = self.machine(node).fenced.as_ref();
        let history: Vec<_> = fenced.map_or_else(Vec::new, |fenced| {
            let history = fenced.domain.history();
            history
                .map(|(node, record)| (node.0, record.boot_id))
                .collect()
        });
        for (other, machine) in &mut self.machines {
            let boot = super::membership::boot(*other, machine.boot);
            if machine.lie == Lie::Believed && !history.contains(&(*other, Some(boot))) {
                machine.lie = Lie::None;
            }
        }
    }

    fn tell_cmand_of_fenced(&mut self, node: u32) {
        let Some(fenced) = &mut self.machine(node).fenced else {
            return;
        };
        let ended: Vec<_> = fenced.domain.ended().collect();
        if ended != fenced.ended {
            fenced.ended.clone_from(&ended);
            let (own, cmand) = ((Who::Fenced, fenced.process), fenced.cmand);
            self.say_to(node, own, cmand, Line::Ask(Ask::WatchEnded(ended)));
        }
        let Some(fenced) = &mut self.machine(node).fenced else {
            return;
        };
        let kept: Vec<_> = fenced.domain.kept_out().collect();
        if fenced.domain.is_known() && fenced.kept_out.as_ref() != Some(&kept) {
            fenced.kept_out = Some(kept.clone());
            let (own, cmand) = ((Who::Fenced, fenced.process), fenced.cmand);
            self.say_to(node, own, cmand, Line::Ask(Ask::KeepOut(kept)));
        }
    }

    /// An operator resets a machine that was cut off from storage, switches its storage on, and
    /// says so; again until a fence daemon has heard it.
    pub(super) fn unfence(&mut self, node: u32) -> Result<(), Violation> {
        let boot = super::membership::boot(node, self.machine(node).boot);
        let knows = |fenced: &&Fenced| {
            let mut kept = fenced.domain.kept_out();
            kept.any(|kept| kept == (NodeId(node), None))
        };
        let machines = self.machines.iter();
        let knowing = machines.filter_map(|(id, machine)| {
            let fenced = machine.fenced.as_ref().filter(knows)?;
            let mut history = fenced.domain.history();
            let record = history.find(|(other, _)| other.0 == node)?.1;
            Some((*id, record.boot_id == Some(boot)))
        });
        let knowing: Vec<(u32, bool)> = knowing.collect();
        let Some((speaker, is_same)) = knowing.first().copied() else {
            return Ok(());
        };
        if is_same && self.machine(node).up {
            trace!(self, "node {node} was cut off and is reset by its operator");
            self.power_off(node);
            self.after(1_000, Event::Boot { node });
        }
        for (here, _) in knowing {
            self.domain(here, |domain, _, fx| domain.unfenced_here(NodeId(node), fx))?;
        }
        self.send_fenced(
            speaker,
            &Message::Unfence {
                node: NodeId(node),
                request: 0,
            },
        )?;
        self.after(UNFENCE_MS, Event::Unfence { node });
        Ok(())
    }

    fn set_fence_timer(&mut self, node: u32) {
        let now_ms = self.now_ms;
        let Some(fenced) = &mut self.machine(node).fenced else {
            return;
        };
        let Some(Instant(due)) = fenced.domain.next_timeout() else {
            return;
        };
        let due = due.max(now_ms);
        if fenced.timer_ms.is_some_and(|at| at <= due) {
            return;
        }
        fenced.timer_ms = Some(due);
        let process = fenced.process;
        self.at(due, Event::FenceTimer { node, process });
    }

    pub(super) fn fence_timer(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Fenced) != Some((Who::Fenced, process)) {
            return Ok(());
        }
        if let Some(fenced) = &mut self.machine(node).fenced {
            fenced.timer_ms = None;
        }
        self.domain(node, |domain, now, fx| domain.handle_timeout(now, fx))
    }

    fn send_fenced(&mut self, node: u32, message: &Message) -> Result<(), Violation> {
        let Some(fenced) = &self.machine(node).fenced else {
            return Ok(());
        };
        let (own, cmand) = ((Who::Fenced, fenced.process), fenced.cmand);
        trace!(self, "node {node} fenced sends {message:?}");
        let Ok(payload) = message.encode() else {
            return broken(format!("node {node}: {message:?} cannot be encoded"));
        };
        self.say_to(
            node,
            own,
            cmand,
            Line::Ask(Ask::Send(GROUP.to_owned(), payload)),
        );
        Ok(())
    }

    fn tell_state(&mut self, node: u32) {
        let hides = self.mistake == Some(Mistake::FencingIgnored);
        let Some(fenced) = &mut self.machine(node).fenced else {
            return;
        };
        let state = fenced.domain.state();
        let victims = state.victims.iter().filter(|_| !hides);
        let state = FenceState {
            view: state.view,
            victims: victims.copied().collect(),
        };
        if state == fenced.told {
            return;
        }
        fenced.told = state.clone();
        let own = (Who::Fenced, fenced.process);
        for watcher in fenced.watchers.clone() {
            self.say_to(node, own, watcher, Line::State(state.clone()));
        }
        if self.plan.pushes {
            let victims = state.victims.into_iter().collect();
            self.ask_cmand(node, Ask::KeepListed(state.view, victims));
        }
    }

    pub(super) fn tell_fenced(
        &mut self,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        let is_unfenced = self.mistake == Some(Mistake::TieUnfenced);
        let Some(fenced) = &mut self.machine(node).fenced else {
            return Ok(());
        };
        let own = (Who::Fenced, fenced.process);
        match line {
            Line::News(News::View(view)) => {
                self.domain(node, |domain, now, fx| domain.handle_view(now, view, fx))
            }
            Line::News(News::Quorum(quorate)) => self.domain(node, |domain, now, fx| {
                domain.handle_quorum(now, quorate, fx);
            }),
            Line::News(News::Group(group)) => {
                trace!(self, "node {node} fenced hears {group:?}");
                self.domain(node, |domain, now, fx| domain.handle_group(now, &group, fx))
            }
            Line::News(News::Message { from, payload, .. }) => {
                let Ok(mut message) = Message::decode(&payload) else {
                    return broken(format!("node {node}: fenced cannot read {payload:?}"));
                };
                if let (Message::Snapshot(snapshot), Some(Mistake::SnapshotShort)) =
                    (&mut message, self.mistake)
                {
                    snapshot.content.victims.clear();
                }
                trace!(self, "node {node} fenced hears of {from}: {message:?}");
                let from = NodeId(from);
                self.domain(node, |domain, now, fx| {
                    domain.handle_message(now, from, message, fx);
                })
            }
            Line::News(News::Returned {
                node: other,
                incarnation,
                boot,
                stale_view,
            }) => self.domain(node, |domain, _, fx| match stale_view {
                None => domain.handle_returned(other, incarnation, boot, fx),
                Some(view) => domain.handle_stale(other, boot, view, fx),
            }),
            Line::News(News::Tie(Some(tie))) if is_unfenced => {
                self.claim_fenced(node, tie);
                Ok(())
            }
            Line::News(News::Tie(tie)) => self.domain(node, |domain, now, fx| {
                domain.handle_tie(now, tie, fx);
            }),
            Line::News(News::Remnant) => Ok(()),
            Line::News(News::Config) => {
                let config = self.fence_config(node);
                self.domain(node, |domain, now, fx| domain.reconfigure(now, config, fx))
            }
            Line::News(News::Expelled) => {
                self.end(node, Who::Fenced, End::Reset);
                Ok(())
            }
            Line::News(News::Refused) => {
                self.end(node, Who::Fenced, End::Failed);
                Ok(())
            }
            Line::Gone if from.0 == Who::Cmand => {
                self.end(node, Who::Fenced, End::Failed);
                Ok(())
            }
            Line::Gone => {
                fenced.watchers.retain(|other| *other != from);
                let count = fenced.needed.len();
                fenced.needed.retain(|other| *other != from);
                if fenced.needed.len() == count {
                    return Ok(());
                }
                let reason = "dlm_controld exited with active lockspaces";
                self.accuse(node, node, None, reason)
            }
            Line::Plea(Plea::Watch) => {
                fenced.watchers.push(from);
                let state = fenced.told.clone();
                self.say_to(node, own, from, Line::State(state));
                Ok(())
            }
            Line::Plea(Plea::Needed(needed)) => {
                fenced.needed.retain(|other| *other != from);
                fenced.needed.extend(needed.then_some(from));
                Ok(())
            }
            Line::Plea(Plea::Fence {
                node: victim,
                boot_id,
                reason,
            }) => self.accuse(node, victim, boot_id, &reason),
            Line::Ask(_) | Line::State(_) | Line::Notice(_) | Line::News(News::Ping) => {
                broken(format!("node {node}: {from:?} says {line:?} to fenced"))
            }
        }
    }

    fn accuse(
        &mut self,
        node: u32,
        victim: u32,
        boot_id: Option<BootId>,
        reason: &str,
    ) -> Result<(), Violation> {
        let Some(fenced) = &mut self.machine(node).fenced else {
            return Ok(());
        };
        let request = fenced.next_request;
        fenced.next_request += 1;
        trace!(
            self,
            "node {node} accuses node {victim} {boot_id:?}: {reason}"
        );
        let accuse = Message::Accuse {
            node: NodeId(victim),
            boot_id,
            reason: reason.to_owned(),
            request,
        };
        self.send_fenced(node, &accuse)
    }

    /// A run asks whether it may start its agent.
    fn announce_agent(&mut self, node: u32, victim: NodeId, run: u64) -> Result<(), Violation> {
        let limit_ms = self.connect_ms() + AGENT_MS + self.plan.agent_ms + AFTER_MS;
        let limit_ms = limit_ms.max(self.watchdog_limit_ms(node, victim)?);
        self.domain(node, |domain, now, fx| {
            domain.handle_begin(now, victim, run, (limit_ms, String::new()), fx);
        })
    }

    /// An agent is started; it acts after a while, and says so later.
    pub(super) fn run_agent(&mut self, node: u32, victim: u32, run: u64) {
        let Some((_, process)) = self.running(node, Who::Fenced) else {
            return;
        };
        let act_ms = self.random.within(10, AGENT_MS);
        // The agent may take a long time to verify its action.
        let say_ms = act_ms + self.random.within(0, self.plan.agent_ms);
        let reached = self.wait_for_device(self.connect_ms());
        let say_ms = reached.map_or_else(|after_ms| after_ms, |wait_ms| wait_ms + say_ms);
        let fails = !self.healed && self.random.percent(self.plan.agent_fails_percent);
        let fails = fails || reached.is_err();
        trace!(
            self,
            "node {node}: an agent runs against node {victim}, fails: {fails}"
        );
        let boot = self.machine(node).boot;
        let lies = !fails && self.lies_about(node, victim);
        let lies_in_tie = !fails && self.lies_in_tie(node, victim);
        let cuts_off = !fails && !lies && !lies_in_tie && self.cuts_off(node, victim);
        if lies_in_tie {
            trace!(self, "node {node}: the agent lies in the tie");
        } else if cuts_off {
            trace!(self, "node {node}: the agent cuts off node {victim}");
        } else if lies {
            trace!(self, "node {node}: the agent lies about node {victim}");
            self.machine(victim).lie = Lie::Told;
        } else if !fails && self.mistake != Some(Mistake::AgentLies) {
            match reached.unwrap_or(0) {
                0 => self.request_reset(node, victim, act_ms),
                wait_ms => {
                    let connects = Event::AgentConnects {
                        node,
                        boot,
                        victim,
                        act_ms,
                    };
                    self.after(wait_ms, connects);
                }
            }
        }
        self.after(
            say_ms,
            Event::AgentSays {
                node,
                process,
                victim,
                run,
                success: (!fails).then_some(Success {
                    method: 0,
                    cut_off: cuts_off.then_some(CutOff::Fenced),
                }),
                is_lie: lies,
            },
        );
    }

    /// Whether an agent lies about a victim. It never does about one that holds something: no
    /// daemon can see through that while the victim is silent.
    fn lies_about(&mut self, node: u32, victim: u32) -> bool {
        let percent = self.plan.agent_lies_percent;
        self.is_idle(node, victim) && self.random.percent(percent)
    }

    /// Whether an agent cuts a victim off from storage and leaves it its power.
    fn cuts_off(&mut self, node: u32, victim: u32) -> bool {
        let percent = self.plan.cut_off_percent;
        self.is_idle(node, victim) && self.random.percent(percent)
    }

    /// Whether a machine has power and holds nothing, nor will in the incarnation that failed,
    /// while things go wrong.
    fn is_idle(&mut self, node: u32, victim: u32) -> bool {
        let machine = self.machine(node);
        let fenced = machine.fenced.as_ref();
        let failed = fenced.and_then(|fenced| {
            let mut victims = fenced.domain.victims();
            victims.find(|(other, _)| other.0 == victim)?.1.incarnation
        });
        let member = machine
            .cmand
            .as_ref()
            .and_then(|cmand| cmand.incarnation_of(victim));
        if member.is_some() && member == failed {
            return false;
        }
        !self.healed && self.machine(victim).up && self.holds_nothing(victim)
    }

    /// Whether a machine has neither a lock nor a lockspace.
    pub(super) fn holds_nothing(&self, node: u32) -> bool {
        let machine = &self.machines[&node];
        let is_out = machine.kernel.space.is_none() && machine.mount == Mount::Out;
        is_out && self.truth.of_node(node).next().is_none()
    }

    /// A device resets a machine, whatever that does by then, and even if the sender is dead.
    pub(super) fn agent_acts(&mut self, node: u32, victim: u32) -> Result<(), Violation> {
        trace!(self, "node {victim} is reset by an agent of node {node}");
        self.check_one_survives(victim)?;
        self.summary.fenced += 1;
        self.power_off(victim);
        let pause = self.random.within(500, 5_000) + self.plan.off_ms;
        self.after(pause, Event::Boot { node: victim });
        Ok(())
    }

    pub(super) fn agent_says(
        &mut self,
        node: u32,
        process: u64,
        victim: u32,
        run: u64,
        success: Option<Success>,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Fenced) != Some((Who::Fenced, process)) {
            return Ok(());
        }
        let at = self.now_ms / 1_000;
        let result = success.ok_or_else(|| "the agent failed".to_owned());
        self.domain(node, |domain, now, fx| {
            domain.handle_agent(now, NodeId(victim), run, result, at, fx);
        })
    }
}
