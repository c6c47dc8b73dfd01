// SPDX-License-Identifier: GPL-2.0-only
//! dlm_controld on each machine: connects its core to the other daemons and to the kernel.

mod jobs;
mod plock;

use std::collections::{BTreeMap, VecDeque};

use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::node::{EXIT_REASON, Input, Output, is_posix_message};
use dlm_controld_core::{Config, Effect, Found, Instant, Node, NodeId, Notice, Phase};
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::shard::Stop;
use fenced_core::node::Request;

use self::plock::{Place, Served, check_purge};
use crate::PlantedFault;
use crate::env::{Env, trace};
use crate::event::Event;
use crate::kernels::{Kernels, LOCKSPACE, Mount};
use crate::line::{Ask, DaemonKind, End, Line, News, Process};
use crate::per_node::PerNode;
use crate::programs::Programs;
use crate::violation::{Violation, broken};

/// A running dlm_controld: its core and what is around it.
pub(crate) struct Daemon {
    pub(crate) process: u64,
    pub(crate) cmand: Process,
    pub(crate) fenced: Process,
    pub(crate) core: Node,
    posix: Served,

    /// For the kernel, in order.
    queue: VecDeque<Effect>,
    /// The kernel is at it.
    busy: bool,
    /// Until when a start waits for members.
    waits_until: Option<u64>,
    /// Incarnations of the members of the view.
    members: BTreeMap<u32, u64>,
    timer_ms: Option<u64>,
}

pub(crate) struct Controlds {
    pub(crate) nodes: PerNode<Option<Daemon>>,
    /// Selects the settings of the POSIX locks.
    seed: u64,
    /// The hash of the POSIX lock table at each place, from members that know the state.
    tables: BTreeMap<Place, (u32, u64)>,
}

impl Controlds {
    pub(crate) fn new(seed: u64, nodes: u32) -> Self {
        Self {
            nodes: PerNode::new(nodes),
            seed,
            tables: BTreeMap::new(),
        }
    }

    /// The view numbers start again, and with them the places.
    pub(crate) fn forget_tables(&mut self) {
        self.tables.clear();
    }

    pub(crate) fn launch(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        programs: &mut Programs,
        node: u32,
        [own, cmand, fenced]: [Process; 3],
    ) -> Result<(), Violation> {
        self.nodes[node] = Some(Daemon {
            process: own.1,
            cmand,
            fenced,
            core: Node::new(daemon_config(env, node)),
            posix: self.new_desk(node),

            queue: VecDeque::new(),
            busy: false,
            waits_until: None,
            members: BTreeMap::new(),

            timer_ms: None,
        });
        env.send_line(node, own, cmand, Line::Ask(Ask::Subscribe));
        env.send_line(node, own, fenced, Line::Request(Request::Subscribe));
        env.machines[node]
            .processes
            .insert(DaemonKind::Controld, own.1);
        kernels.nodes[node].events.clear();
        self.feed(env, kernels, programs, node, Input::Begin)
    }

    fn feed(
        &mut self,
        env: &mut Env,
        kernels: &Kernels,
        programs: &mut Programs,
        node: u32,
        input: Input,
    ) -> Result<(), Violation> {
        if !matches!(
            input,
            Input::Timeout | Input::Message { .. } | Input::View(_)
        ) {
            trace!(env, "node {node} dlm_controld gets {input:?}");
        }
        let (now, mut outputs) = (Instant(env.now_ms), Vec::new());
        let Some(daemon) = &mut self.nodes[node] else {
            return Ok(());
        };
        let (own, cmand, fenced) = (
            (DaemonKind::Controld, daemon.process),
            daemon.cmand,
            daemon.fenced,
        );
        env.summary.coverage.note(&input);
        let is_ordered = daemon.posix.observe(&input);
        daemon
            .core
            .handle(now, input, &mut daemon.posix.desk, &mut outputs);
        for output in outputs {
            env.summary.coverage.note(&output);
            match output {
                Output::Lockspace(effect) => {
                    self.do_effect(env, kernels, programs, node, effect)?
                }
                Output::Posix(effect) => {
                    self.do_for_desk(env, programs, node, own, cmand, effect)?
                }
                Output::Running(has_lockspaces) => {
                    let reason = has_lockspaces.then(|| EXIT_REASON.to_owned());
                    let request = Request::FenceWhenGone { reason };
                    env.send_line(node, own, fenced, Line::Request(request));
                }
                // The simulated cmand reports remnants to all subscribers.
                Output::WatchRemnant => {}
            }
        }
        if is_ordered {
            self.compare_tables(programs, node)?;
        }
        self.set_daemon_timer(env, node);
        Ok(())
    }

    /// Passes the kernel's queued events to the core, and then a listing if it needs one.
    fn read_kernel(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        programs: &mut Programs,
        node: u32,
    ) -> Result<(), Violation> {
        while let Some(event) = kernels.nodes[node].events.pop_front() {
            self.feed(env, kernels, programs, node, event)?;
        }
        if !self.nodes[node]
            .as_ref()
            .is_some_and(|it| it.core.needs_listing(|| Instant(env.now_ms)))
        {
            return Ok(());
        }
        let found = kernels.nodes[node].space.iter().map(|space| Found {
            name: LOCKSPACE.to_owned(),
            phase: if kernels.nodes[node].mount == Mount::Leaving {
                Phase::Leaving { recover: None }
            } else if space.recovery.state() == State::Running {
                Phase::Recovered
            } else if kernels.nodes[node].has_started {
                Phase::Started
            } else {
                Phase::New { flags: 0 }
            },
        });
        self.feed(
            env,
            kernels,
            programs,
            node,
            Input::Listing(found.collect()),
        )
    }

    fn set_daemon_timer(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let Some(daemon) = &mut self.nodes[node] else {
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
        env.at(due, Event::DaemonTimer { node, process });
    }

    pub(crate) fn handle_timeout(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        programs: &mut Programs,
        node: u32,
        process: u64,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Controld) != Some((DaemonKind::Controld, process)) {
            return Ok(());
        }
        if let Some(daemon) = &mut self.nodes[node] {
            daemon.timer_ms = None;
        }
        self.read_kernel(env, kernels, programs, node)?;
        self.feed(env, kernels, programs, node, Input::Timeout)
    }

    fn do_effect(
        &mut self,
        env: &mut Env,
        kernels: &Kernels,
        programs: &Programs,
        node: u32,
        effect: Effect,
    ) -> Result<(), Violation> {
        let Some(daemon) = &mut self.nodes[node] else {
            return Ok(());
        };
        let (own, cmand, fenced) = (
            (DaemonKind::Controld, daemon.process),
            daemon.cmand,
            daemon.fenced,
        );
        env.summary.coverage.note(&effect);
        match effect {
            Effect::GroupJoin { group } => {
                // Members may differ in how they apply POSIX lock requests until they have agreed.
                if group != OWN_GROUP && daemon.core.lockspaces().protocol().is_none() {
                    return broken(format!("node {node} joins {group} without a protocol"));
                }
                env.send_line(node, own, cmand, Line::Ask(Ask::Join(group)))
            }
            Effect::GroupLeave { group } => {
                env.send_line(node, own, cmand, Line::Ask(Ask::Leave(group)))
            }
            Effect::Send { group, message } => {
                let send = Ask::Send(group, message.encode());
                env.send_line(node, own, cmand, Line::Ask(send));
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
                env.send_line(node, own, fenced, Line::Request(fence));
            }
            Effect::Start(start) => {
                self.order(env, node, Effect::Start(start.clone()));
                check_purge(env, kernels, programs, node, &start)?;
            }
            Effect::Stop { .. } | Effect::Answer { .. } | Effect::Forget { .. } => {
                self.order(env, node, effect);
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
            Effect::Notice(notice) => trace!(env, "node {node} daemon: {notice:?}"),
        }
        Ok(())
    }

    pub(crate) fn receive(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        programs: &mut Programs,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        let is_early = env.mistake == Some(PlantedFault::AnsweredEarly);
        let Some(daemon) = &mut self.nodes[node] else {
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
                self.feed(env, kernels, programs, node, Input::Group(group.clone()))?;
                return self.mislead_desk(env, programs, node, group);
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
            Line::News(News::Config) => Input::Reconfigured(self.plock_config(node)),
            Line::News(News::Expelled) => return daemon_halts(env, kernels, node, End::Reset),
            // The next fenced starts within the timeout.
            Line::Gone if from.0 == DaemonKind::Fenced => return Ok(()),
            Line::News(News::Refused) if daemon.core.survives_refusal() => return Ok(()),
            Line::Gone | Line::News(News::Refused) => {
                return daemon_halts(env, kernels, node, End::Failed);
            }
            Line::Ask(_)
            | Line::Request(_)
            | Line::Fenced(_)
            | Line::Notice(_)
            | Line::News(News::Ping | News::Polled(_) | News::Tie(_)) => {
                return broken(format!(
                    "node {node}: {from:?} says {line:?} to dlm_controld"
                ));
            }
        };
        self.feed(env, kernels, programs, node, input)
    }

    /// dlm_controld connects to a new fenced.
    pub(crate) fn find_fenced(
        &mut self,
        env: &mut Env,
        kernels: &Kernels,
        programs: &mut Programs,
        node: u32,
        fenced: Process,
    ) -> Result<(), Violation> {
        if let Some(daemon) = &mut self.nodes[node] {
            daemon.fenced = fenced;
            let own = (DaemonKind::Controld, daemon.process);
            env.send_line(node, own, fenced, Line::Request(Request::Subscribe));
        }
        self.feed(env, kernels, programs, node, Input::FencedReconnected)
    }

    pub(crate) fn report(
        &mut self,
        env: &mut Env,
        kernels: &mut Kernels,
        programs: &mut Programs,
        node: u32,
        process: u64,
        result: Option<Box<Input>>,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Controld) != Some((DaemonKind::Controld, process)) {
            return Ok(());
        }
        self.read_kernel(env, kernels, programs, node)?;
        result.map_or(Ok(()), |input| {
            self.feed(env, kernels, programs, node, *input)
        })
    }
}

/// The lock daemon's configuration, as the node's files give it.
fn daemon_config(env: &Env, node: u32) -> Config {
    let wants_nodir = env.plan.load.nodir && node % 2 == 1;
    Config {
        weight: env.plan.weight(node),
        nodir: wants_nodir.then(|| LOCKSPACE.into()).into_iter().collect(),
        ..Config::new(NodeId(node))
    }
}

/// A lock daemon in trouble stops its lockspaces itself, and ends.
fn daemon_halts(
    env: &mut Env,
    kernels: &mut Kernels,
    node: u32,
    why: End,
) -> Result<(), Violation> {
    kernels.stop(env, node, Stop::All)?;
    env.at_once(Event::End {
        node,
        who: DaemonKind::Controld,
        why,
    });
    Ok(())
}
