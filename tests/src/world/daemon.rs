// SPDX-License-Identifier: GPL-2.0-only
//! dlm_controld on each machine: its core, and how it is connected with the other daemons and with
//! the kernel.

use std::collections::{BTreeMap, VecDeque};

use dlm_controld_core::Found;
use dlm_controld_core::Node;
use dlm_controld_core::Phase;
use dlm_controld_core::node::EXIT_REASON;
use dlm_controld_core::node::Input;
use dlm_controld_core::node::Output;
use dlm_controld_core::node::is_posix_message;
use dlm_controld_core::{Config, Effect, Instant, NodeId, Notice, Start};
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::recovery::{StartArgs, StartMember};
use dlm_core::lockcore::shard::Stop;
use dlm_core::platform::{GFP, KVec};
use fenced_core::node::Request;

use super::deadlock::Searcher;
use super::machine::Mount;
use super::plock::Served;
use super::process::{Ask, End, Line, News, Process, Who};
use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::truth::{Violation, broken};

/// Name of the lockspace.
pub(super) const LOCKSPACE: &str = "sim";

/// How long a start waits for the kernel to be told of all members, ms.
const MEMBERS_MS: u64 = 10_000;

/// Between two looks at what the kernel was told, ms.
const LOOK_MS: u64 = 5;

/// A running dlm_controld: its core and what is around it.
pub(super) struct Daemon {
    pub(super) process: u64,
    pub(super) cmand: Process,
    pub(super) fenced: Process,
    pub(super) core: Node,
    pub(super) posix: Served,
    pub(super) searcher: Option<Searcher>,
    /// For the kernel, in order.
    queue: VecDeque<Effect>,
    /// The kernel is at it.
    busy: bool,
    /// Until when a start waits for members.
    waits_until: Option<u64>,
    /// Incarnations of the members of the view.
    members: BTreeMap<u32, u64>,
    /// The kernel's unread events.
    events: VecDeque<Input>,
    /// The kernel has accepted a start of its present lockspace.
    has_started: bool,
    timer_ms: Option<u64>,
}

impl World {
    /// The lock daemon's configuration, as the node's files give it.
    fn daemon_config(&self, node: u32) -> Config {
        let wants_nodir = self.plan.nodir && node % 2 == 1;
        Config {
            weight: self.plan.weight(node),
            nodir: wants_nodir.then(|| LOCKSPACE.into()).into_iter().collect(),
            ..Config::new(NodeId(node))
        }
    }

    pub(super) fn start_controld(
        &mut self,
        node: u32,
        own: Process,
        cmand: Process,
        fenced: Process,
    ) -> Result<(), Violation> {
        self.machine(node).daemon = Some(Daemon {
            process: own.1,
            cmand,
            fenced,
            core: Node::new(self.daemon_config(node)),
            posix: self.posix.serve(node),
            searcher: None,
            queue: VecDeque::new(),
            busy: false,
            waits_until: None,
            members: BTreeMap::new(),
            events: VecDeque::new(),
            has_started: false,
            timer_ms: None,
        });
        self.say_to(node, own, cmand, Line::Ask(Ask::Subscribe));
        self.say_to(node, own, fenced, Line::Request(Request::Subscribe));
        self.start_searcher(node, own.1);
        self.feed_controld(node, Input::Begin)
    }

    fn feed_controld(&mut self, node: u32, input: Input) -> Result<(), Violation> {
        if !matches!(
            input,
            Input::Timeout | Input::Message { .. } | Input::View(_)
        ) {
            trace!(self, "node {node} dlm_controld gets {input:?}");
        }
        let (now, mut outputs) = (Instant(self.now_ms), Vec::new());
        let Some(daemon) = &mut self.machine(node).daemon else {
            return Ok(());
        };
        let (own, cmand, fenced) = ((Who::Controld, daemon.process), daemon.cmand, daemon.fenced);
        let is_ordered = daemon.posix.observe(&input);
        daemon
            .core
            .handle(now, input, &mut daemon.posix.desk, &mut outputs);
        for output in outputs {
            match output {
                Output::Lockspace(effect) => self.do_effect(node, effect)?,
                Output::Posix(effect) => self.do_for_desk(node, own, cmand, effect)?,
                Output::Running(lockspaces) => {
                    let reason = (lockspaces > 0).then(|| EXIT_REASON.to_owned());
                    let request = Request::FenceWhenGone { reason, lockspaces };
                    self.say_to(node, own, fenced, Line::Request(request));
                }
                // The simulated cmand reports remnants to all subscribers.
                Output::WatchRemnant => {}
            }
        }
        if is_ordered {
            self.compare_tables(node)?;
        }
        self.set_daemon_timer(node);
        Ok(())
    }

    /// Passes the kernel's queued events to the core, and then a listing if it needs one.
    fn read_kernel(&mut self, node: u32) -> Result<(), Violation> {
        while let Some(daemon) = &mut self.machine(node).daemon
            && let Some(event) = daemon.events.pop_front()
        {
            self.feed_controld(node, event)?;
        }
        let machine = &self.machines[&node];
        let Some(daemon) = machine
            .daemon
            .as_ref()
            .filter(|it| it.core.needs_listing(Instant(self.now_ms)))
        else {
            return Ok(());
        };
        let found = machine.kernel.space.iter().map(|space| Found {
            name: LOCKSPACE.to_owned(),
            phase: if machine.mount == Mount::Leaving {
                Phase::Leaving { recover: None }
            } else if space.recovery.state() == State::Running {
                Phase::Recovered
            } else if daemon.has_started {
                Phase::Started
            } else {
                Phase::New { flags: 0 }
            },
        });
        self.feed_controld(node, Input::Listing(found.collect()))
    }

    fn set_daemon_timer(&mut self, node: u32) {
        let now_ms = self.now_ms;
        let Some(daemon) = &mut self.machine(node).daemon else {
            return;
        };
        let Some(Instant(due)) = daemon.core.next_timeout() else {
            return;
        };
        let due = due.max(now_ms);
        if daemon.timer_ms.is_some_and(|at| at <= due) {
            return;
        }
        daemon.timer_ms = Some(due);
        let process = daemon.process;
        self.at(due, Event::DaemonTimer { node, process });
    }

    pub(super) fn daemon_timer(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Controld) != Some((Who::Controld, process)) {
            return Ok(());
        }
        if let Some(daemon) = &mut self.machine(node).daemon {
            daemon.timer_ms = None;
        }
        self.read_kernel(node)?;
        self.feed_controld(node, Input::Timeout)
    }

    fn do_effect(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        let Some(daemon) = &mut self.machine(node).daemon else {
            return Ok(());
        };
        let (own, cmand, fenced) = ((Who::Controld, daemon.process), daemon.cmand, daemon.fenced);
        match effect {
            Effect::GroupJoin { group } => {
                self.say_to(node, own, cmand, Line::Ask(Ask::Join(group)))
            }
            Effect::GroupLeave { group } => {
                self.say_to(node, own, cmand, Line::Ask(Ask::Leave(group)))
            }
            Effect::Send { group, message } => {
                let send = Ask::Send(group, message.encode());
                self.say_to(node, own, cmand, Line::Ask(send));
            }
            Effect::Fence {
                node: victim,
                boot_id,
                reason,
            } => {
                let fence = Request::Fence {
                    node: victim,
                    boot_id,
                    reason: reason.to_string(),
                };
                self.say_to(node, own, fenced, Line::Request(fence));
            }
            Effect::Start(start) => {
                self.order(node, Effect::Start(start.clone()));
                self.check_purge(node, &start)?;
            }
            Effect::Stop { .. } | Effect::Answer { .. } | Effect::Forget { .. } => {
                self.order(node, effect);
            }
            // Conclave's module gets its nodes from cmand.
            Effect::SetNodes { .. } | Effect::RenewNode { .. } => {}
            // No client asks for a run.
            Effect::Run { .. } => {}
            Effect::Notice(Notice::Stuck { result, .. }) => {
                return broken(format!("node {node}: the kernel refuses a start: {result}"));
            }
            Effect::Notice(Notice::Refused { version }) => {
                return broken(format!("node {node}: protocol refused: {version:?}"));
            }
            Effect::Notice(notice) => trace!(self, "node {node} daemon: {notice:?}"),
        }
        Ok(())
    }

    pub(super) fn tell_controld(
        &mut self,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        if self.tell_searcher(node, &line) {
            return Ok(());
        }
        let is_early = self.mistake == Some(Mistake::AnsweredEarly);
        let Some(daemon) = &mut self.machine(node).daemon else {
            return Ok(());
        };
        let input = match line {
            Line::News(News::View(view)) => {
                daemon.members = view
                    .members
                    .iter()
                    .map(|it| (it.node.0, it.incarnation.0))
                    .collect();
                Input::View(view)
            }
            Line::News(News::Quorum(is_quorate)) => Input::Quorum(is_quorate),
            Line::News(News::Remnant) => Input::Remnant,
            Line::News(News::Group(group)) => {
                self.feed_controld(node, Input::Group(group.clone()))?;
                return self.mislead_desk(node, group);
            }
            Line::News(News::Message {
                group,
                from,
                payload,
            }) => {
                if is_early && from == node && is_posix_message(&group, &payload) {
                    return Ok(());
                }
                Input::Message {
                    group,
                    from: NodeId(from),
                    payload,
                }
            }
            Line::State(state, awaits_unfencing) => Input::Fencing {
                state,
                awaits_unfencing,
            },
            Line::News(News::Config) => Input::Reconfigured(self.posix.config(node)),
            Line::News(News::Expelled) => return self.daemon_halts(node, End::Reset),
            // The next fenced starts within the timeout.
            Line::Gone if from.0 == Who::Fenced => return Ok(()),
            Line::News(News::Refused) if daemon.core.survives_refusal() => return Ok(()),
            Line::Gone | Line::News(News::Refused) => return self.daemon_halts(node, End::Failed),
            Line::Ask(_)
            | Line::Request(_)
            | Line::Fenced(_)
            | Line::Notice(_)
            | Line::News(News::Ping | News::Tie(_)) => {
                return broken(format!(
                    "node {node}: {from:?} says {line:?} to dlm_controld"
                ));
            }
        };
        self.feed_controld(node, input)
    }

    /// dlm_controld connects to a new fenced.
    pub(super) fn find_fenced(&mut self, node: u32, fenced: Process) -> Result<(), Violation> {
        if let Some(daemon) = &mut self.machine(node).daemon {
            daemon.fenced = fenced;
            let own = (Who::Controld, daemon.process);
            self.say_to(node, own, fenced, Line::Request(Request::Subscribe));
        }
        self.feed_controld(node, Input::FencedReconnected)
    }

    /// A lock daemon in trouble stops its lockspaces itself, and ends.
    fn daemon_halts(&mut self, node: u32, why: End) -> Result<(), Violation> {
        self.stop(node, Stop::All)?;
        self.end(node, Who::Controld, why);
        Ok(())
    }

    /// Queues an event of the kernel, which may be lost.
    pub(super) fn notify_daemon(&mut self, node: u32, event: Input) {
        let is_lost = self.plan.has(Feature::LostEvents) && !self.healed && self.random.percent(20);
        if !(is_lost && self.mistake == Some(Mistake::LossIgnored))
            && let Some(daemon) = &mut self.machine(node).daemon
        {
            daemon
                .events
                .push_back(if is_lost { Input::EventsLost } else { event });
            self.wake_daemon(node, None);
        }
    }

    /// Tells the lock daemon what the kernel did, behind what it was told before.
    fn wake_daemon(&mut self, node: u32, result: Option<Input>) {
        let Some((_, process)) = self.running(node, Who::Controld) else {
            return;
        };
        let delay = self.random.within(0, self.plan.daemon_ms);
        let now_ms = self.now_ms;
        let machine = self.machine(node);
        machine.last_report_ms = machine.last_report_ms.max(now_ms + delay);
        let at = machine.last_report_ms;
        self.at(
            at,
            Event::Report {
                node,
                process,
                report: result.map(Box::new),
            },
        );
    }

    pub(super) fn report(
        &mut self,
        node: u32,
        process: u64,
        result: Option<Box<Input>>,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Controld) != Some((Who::Controld, process)) {
            return Ok(());
        }
        self.read_kernel(node)?;
        result.map_or(Ok(()), |input| self.feed_controld(node, *input))
    }

    /// Gives the kernel something to do, behind what it was given before.
    fn order(&mut self, node: u32, effect: Effect) {
        let delay = self.random.within(0, self.plan.daemon_ms);
        let Some(daemon) = &mut self.machine(node).daemon else {
            return;
        };
        daemon.queue.push_back(effect);
        let process = daemon.process;
        if !std::mem::replace(&mut daemon.busy, true) {
            self.after(delay, Event::Control { node, process });
        }
    }

    /// The kernel does what its lock daemon wants, one thing at a time.
    pub(super) fn control(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Controld) != Some((Who::Controld, process)) {
            return Ok(());
        }
        if self.waits_for_members(node) {
            self.after(LOOK_MS, Event::Control { node, process });
            return Ok(());
        }
        let delay = self.random.within(0, self.plan.daemon_ms);
        let Some(daemon) = &mut self.machine(node).daemon else {
            return Ok(());
        };
        let Some(effect) = daemon.queue.pop_front() else {
            return Ok(());
        };
        daemon.busy = !daemon.queue.is_empty();
        if daemon.busy {
            self.after(delay, Event::Control { node, process });
        }
        match effect {
            Effect::Stop { stays, .. } => {
                self.stop(node, if stays { Stop::Shared } else { Stop::All })?;
                self.wake_daemon(node, Some(Input::Stopped(LOCKSPACE.into())));
            }
            Effect::Start(start) => self.start(node, &start)?,
            Effect::Answer { result, .. } => self.answered(node, result)?,
            Effect::Forget { .. }
            | Effect::SetNodes { .. }
            | Effect::RenewNode { .. }
            | Effect::Run { .. }
            | Effect::GroupJoin { .. }
            | Effect::GroupLeave { .. }
            | Effect::Send { .. }
            | Effect::Fence { .. }
            | Effect::Notice(_) => {}
        }
        Ok(())
    }

    /// Whether the start that is next waits until the kernel knows all members.
    fn waits_for_members(&mut self, node: u32) -> bool {
        let now_ms = self.now_ms;
        let machine = self.machine(node);
        let Some(daemon) = &mut machine.daemon else {
            return false;
        };
        let Some(Effect::Start(start)) = daemon.queue.front() else {
            return false;
        };
        let links = &machine.kernel.links;
        let is_known = |member: &NodeId| match daemon.members.get(&member.0) {
            Some(incarnation) if member.0 != node => {
                let link = links.get(&member.0);
                link.is_some_and(|link| link.up && link.incarnation == *incarnation)
            }
            Some(_) | None => true,
        };
        if start.members.iter().all(is_known) {
            daemon.waits_until = None;
            return false;
        }
        let until = *daemon.waits_until.get_or_insert(now_ms + MEMBERS_MS);
        if until > now_ms {
            return true;
        }
        daemon.waits_until = None;
        false
    }

    pub(super) fn stop(&mut self, node: u32, stop: Stop) -> Result<(), Violation> {
        trace!(self, "node {node} stops: {stop:?}");
        self.truth.disturb();
        if let Some(space) = &mut self.machine(node).kernel.space {
            space.stop(stop);
        }
        self.settle(node)
    }

    /// Nothing is started without a majority or a remnant, nor while somebody has locks that the
    /// members do not know of.
    fn check_start(&self, node: u32, start: &Start) -> Result<(), Violation> {
        let daemon = self.machines.get(&node).and_then(|m| m.daemon.as_ref());
        let view = daemon.and_then(|daemon| daemon.core.lockspaces().view());
        if self.plan.has(Feature::Unfencing) && !self.machines[&node].is_unfenced {
            return broken(format!("node {node} starts before it is unfenced"));
        }
        // The votes of a quorate view were counted when cmand told of it.
        if !view.is_some_and(|view| view.quorate || self.plan.has(Feature::Shutdowns)) {
            return broken(format!("node {node} starts in {view:?}"));
        }
        for (other, machine) in &self.machines {
            let uses = machine.up && machine.mount == Mount::In;
            let holds = self.truth.of_node(*other).next().is_some();
            if uses && holds && !start.members.contains(&NodeId(*other)) && !self.truth.is_split {
                let members = &start.members;
                return broken(format!(
                    "node {node} starts with {members:?} while node {other} has power and locks"
                ));
            }
        }
        Ok(())
    }

    fn start(&mut self, node: u32, start: &Start) -> Result<(), Violation> {
        trace!(self, "node {node} starts {start:?}");
        self.check_start(node, start)?;
        self.summary.remnant_starts += u64::from(self.is_remnant(node));
        self.check_may_go_on(node, "starts a recovery")?;
        let now_ms = self.now_ms;
        let machine = self.machine(node);
        let own_incarnation = machine.kernel.incarnation;
        let mut args = StartArgs {
            id: start.id,
            members: KVec::new(),
            failed: KVec::new(),
            nodir: start.nodir,
        };
        let mut known = true;
        for (NodeId(member), weight) in &start.weights {
            let link = machine.kernel.links.get(member);
            let incarnation = if *member == node {
                Some(own_incarnation)
            } else {
                link.map(|link| link.incarnation)
            };
            known &= incarnation.is_some();
            let member = StartMember {
                node: NodeId(*member),
                weight: *weight,
                incarnation: incarnation.unwrap_or(0),
            };
            known &= args.members.push(member, GFP).is_ok();
        }
        for NodeId(failed) in &start.failed {
            known &= args.failed.push(NodeId(*failed), GFP).is_ok();
        }
        for NodeId(renewed) in &start.renewed {
            // The node's old slot is no longer valid; it is given a new slot.
            machine.slots.remove(renewed);
        }
        let Some(space) = machine.kernel.space.as_mut() else {
            return Ok(());
        };
        let failed = |result| Input::StartFailed {
            name: LOCKSPACE.to_owned(),
            result,
        };
        if !known {
            self.wake_daemon(node, Some(failed(-22)));
            return Ok(());
        }
        space.set_id(start.id);
        let report = match space.recovery.control_start(now_ms, args) {
            Ok(()) => {
                machine
                    .daemon
                    .iter_mut()
                    .for_each(|it| it.has_started = true);
                Input::Started {
                    name: LOCKSPACE.to_owned(),
                    reports_recovery: true,
                }
            }
            Err(error) => failed(error.to_errno()),
        };
        self.wake_daemon(node, Some(report));
        self.settle(node)
    }

    /// Resumes the task that waits in the kernel for the lock daemon.
    fn answered(&mut self, node: u32, result: i32) -> Result<(), Violation> {
        trace!(self, "node {node}: the daemon answers {result}");
        match self.machine(node).mount {
            Mount::Joining if result == 0 => self.machine(node).mount = Mount::In,
            Mount::Joining | Mount::Leaving => self.unmounted(node)?,
            Mount::Out | Mount::In => {
                return broken(format!("node {node}: an answer nobody waits for"));
            }
        }
        Ok(())
    }

    /// The kernel forgets the lockspace.
    pub(super) fn unmounted(&mut self, node: u32) -> Result<(), Violation> {
        if let Some(space) = &mut self.machine(node).kernel.space {
            space.leave();
        }
        self.settle(node)?;
        let machine = self.machine(node);
        machine.kernel.space = None;
        machine
            .daemon
            .iter_mut()
            .for_each(|it| it.has_started = false);
        machine.mount = Mount::Out;
        machine.generation = 0;
        machine.slots.clear();
        machine.done = false;
        machine.holds = false;
        let boot = machine.boot;
        self.stop_transport(node);
        let pause = self.random.within(100, 4_000);
        self.after(pause, Event::Mount { node, boot });
        Ok(())
    }
}
