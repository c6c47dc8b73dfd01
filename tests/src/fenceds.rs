// SPDX-License-Identifier: GPL-2.0-only
//! fenced on each machine: connects its core to the other daemons, the agents and the disk.

pub(crate) mod power;
pub(crate) mod requests;

use std::collections::BTreeSet;

use dlm_controld_core::FenceState;
use fenced_core::node::{Caller, GROUP, Input, Output, Settings};
use fenced_core::past::Entry;
use fenced_core::plugs;
use fenced_core::turns::{Attempt, TieTimes};
use fenced_core::victim::Record;
use fenced_core::wire::Message;
use fenced_core::{Config, Effect, Fencing, Instant, Node, NodeId, Success, Tie};

use self::requests::Requests;
use crate::env::machine::{Lie, boot_id};
use crate::env::{Env, trace};
use crate::event::Event;
use crate::line::{Ask, DaemonKind, End, Line, News, Process};
use crate::per_node::PerNode;
use crate::racks::layout::readable;
use crate::racks::steps::Step;
use crate::summary::Count;
use crate::violation::{Unrest, Violation, broken};
use crate::{Feature, PlantedFault};

/// How long a fence agent takes at most, ms.
pub(crate) const AGENT_MS: u64 = 3_000;

/// How long an agent waits for its device in a run with an outage, ms.
const CONNECT_MS: u64 = 4_000;

/// The longest back-off. It is shorter than the daemon's, so that a run has many attempts.
const RETRY_MS_MAX: u64 = 5_000;

/// How long a domain waits for nodes that were never seen, ms.
const POST_JOIN_MS: u64 = 6_000;

/// A boot may begin to unfence itself this long after its fencing: see `node/unfencing.rs`.
const UNFENCING_LAG_MS: u64 = 3_000;

/// A running fenced.
pub(crate) struct Fenced {
    pub(crate) process: u64,
    pub(crate) cmand: Process,
    pub(crate) core: Node,

    pub(crate) requests: Requests,
    timer_ms: Option<u64>,
    /// The storage keys of the active and of the prepared configuration.
    keys: [u8; 2],
}

impl Fenced {
    /// Whether this node is the other one of a tie.
    pub(crate) fn is_in_tie(&self, node: u32) -> bool {
        self.core.domain().is_in_tie(NodeId(node))
    }

    /// Nodes that must be fenced, as far as this daemon knows.
    pub(crate) fn victims(&self) -> Vec<u32> {
        self.core
            .domain()
            .victims()
            .map(|(node, _)| node.0)
            .collect()
    }
}

pub(crate) struct Fenceds {
    pub(crate) nodes: PerNode<Option<Fenced>>,
}

impl Fenceds {
    pub(crate) fn new(nodes: u32) -> Self {
        Self {
            nodes: PerNode::new(nodes),
        }
    }

    pub(crate) fn agent_says(
        &mut self,
        env: &mut Env,
        node: u32,
        process: u64,
        victim: u32,
        run: u64,
        success: Option<Success>,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Fenced) != Some((DaemonKind::Fenced, process)) {
            return Ok(());
        }
        if success.is_some_and(|success| success.cut_off.is_none()) {
            let succeeded = plugs::Input::Succeeded {
                switch: power::switch(victim),
                found_off: false,
            };
            self.feed(env, node, Input::Plug(succeeded))?;
            let off = fenced_core::power::Input::Off(power::switch(victim));
            self.feed(env, node, Input::Power(off))?;
        }
        let at = env.now_ms / 1_000;
        let result = success.ok_or_else(|| "the agent failed".to_owned());
        let fenced = Input::Fenced {
            node: NodeId(victim),
            run,
            result,
            at,
        };
        self.feed(env, node, fenced)
    }

    /// At the end all fence daemons must remember the same.
    pub(crate) fn past_differs(&self) -> Option<Unrest<'_>> {
        let fenced = self.nodes.values().flatten();
        let pasts: Vec<Vec<&Entry>> = fenced
            .map(|fenced| fenced.core.domain().past().collect())
            .collect();
        let differs = pasts.windows(2).any(|pair| pair[0] != pair[1]);
        differs.then(|| -> Unrest<'_> {
            Box::new(move || format!("fence daemons remember different things: {pasts:?}"))
        })
    }

    fn ask_cmand(&self, env: &mut Env, node: u32, ask: Ask) {
        if let Some(fenced) = &self.nodes[node] {
            let (own, cmand) = ((DaemonKind::Fenced, fenced.process), fenced.cmand);
            env.send_line(node, own, cmand, Line::Ask(ask));
        }
    }

    /// Somebody who has nothing fenced says that it is done.
    fn claim_fenced(&self, env: &mut Env, node: u32, tie: Tie) {
        let fencing = Fencing {
            by: NodeId(node),
            at: 0,
            method: Some(0),
        };
        self.ask_cmand(env, node, Ask::TieBroken(tie, fencing));
    }

    /// A domain that was founded again knows nothing of what was said in the last one.
    fn forget_lies(&self, env: &mut Env, node: u32) {
        let fenced = self.nodes[node].as_ref();
        let history: Vec<_> = fenced.map_or_else(Vec::new, |fenced| {
            let history = fenced.core.domain().history();
            history
                .map(|(node, record)| (node.0, record.boot_id))
                .collect()
        });
        for (other, machine) in env.machines.iter_mut() {
            let boot = boot_id(*other, machine.boot);
            if machine.lie == Lie::Believed && !history.contains(&(*other, Some(boot))) {
                machine.lie = Lie::None;
            }
        }
    }

    /// An agent with a new key would leave a victim's old key on the disks.
    fn check_reconfigured(&mut self, env: &Env, node: u32) -> Result<(), Violation> {
        let Some(fenced) = &mut self.nodes[node] else {
            return Ok(());
        };
        let [old, new] = fenced.keys;
        fenced.keys[0] = new;
        if env.plan.has(Feature::Unfencing) && old != new && !fenced.victims().is_empty() {
            return broken(format!("node {node} changes the storage key of a victim"));
        }
        Ok(())
    }

    fn set_fence_timer(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let Some(fenced) = &mut self.nodes[node] else {
            return;
        };
        let Some(Instant(due)) = fenced.core.next_timeout() else {
            return;
        };
        let due = due.max(now_ms);
        if fenced.timer_ms.is_some_and(|at| at <= due) {
            return;
        }
        fenced.timer_ms = Some(due);
        let process = fenced.process;
        env.at(due, Event::FenceTimer { node, process });
    }

    pub(crate) fn handle_timeout(
        &mut self,
        env: &mut Env,
        node: u32,
        process: u64,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Fenced) != Some((DaemonKind::Fenced, process)) {
            return Ok(());
        }
        if let Some(fenced) = &mut self.nodes[node] {
            fenced.timer_ms = None;
        }
        self.feed(env, node, Input::Timeout)
    }

    fn send_fenced(&self, env: &mut Env, node: u32, message: &Message) -> Result<(), Violation> {
        let Some(fenced) = &self.nodes[node] else {
            return Ok(());
        };
        let (own, cmand) = ((DaemonKind::Fenced, fenced.process), fenced.cmand);
        trace!(env, "node {node} fenced sends {message:?}");
        let Ok(payload) = message.encode() else {
            return broken(format!("node {node}: {message:?} cannot be encoded"));
        };
        env.send_line(
            node,
            own,
            cmand,
            Line::Ask(Ask::Send(GROUP.to_owned(), payload)),
        );
        Ok(())
    }

    pub(crate) fn start(&mut self, env: &mut Env, node: u32, process: u64, cmand: Process) {
        env.machines[node]
            .processes
            .insert(DaemonKind::Fenced, process);
        let stored = env.machines[node].disk.fence_files.clone();
        self.nodes[node] = Some(Fenced {
            process,
            cmand,
            core: Node::new(fence_settings(env, node), stored),

            requests: Requests::default(),
            timer_ms: None,
            keys: [storage_key(env, node); 2],
        });
        for ask in [Ask::Subscribe, Ask::Join(GROUP.into()), Ask::WatchTies] {
            self.ask_cmand(env, node, ask);
        }
        if env.plan.has(Feature::Racks) {
            env.tell_rack((node, process), 0, Step::Monitor);
        }
    }

    pub(crate) fn feed(&mut self, env: &mut Env, node: u32, input: Input) -> Result<(), Violation> {
        if !matches!(input, Input::Timeout) {
            trace!(env, "node {node} fenced gets {input:?}");
        }
        let (now, mut outputs) = (Instant(env.now_ms), Vec::new());
        let Some(fenced) = &mut self.nodes[node] else {
            return Ok(());
        };
        let own = (DaemonKind::Fenced, fenced.process);
        env.summary.coverage.note(&input);
        if let Input::Request(_, request) = &input {
            env.summary.coverage.note(request);
        }
        fenced.core.handle(now, input, &mut outputs);
        for output in outputs {
            self.execute_fenced(env, node, own, output)?;
        }
        self.set_fence_timer(env, node);
        Ok(())
    }

    fn execute_fenced(
        &mut self,
        env: &mut Env,
        node: u32,
        own: Process,
        output: Output,
    ) -> Result<(), Violation> {
        env.summary.coverage.note(&output);
        match output {
            Output::Domain(effect) => return self.execute_domain(env, node, own, *effect),
            Output::WatchEnded(boots) => self.ask_cmand(env, node, Ask::WatchEnded(boots)),
            Output::KeepOut(nodes) => self.ask_cmand(env, node, Ask::KeepOut(nodes)),
            Output::KeepListed(it) => {
                self.ask_cmand(env, node, Ask::KeepListed(it.view, it.victims))
            }
            Output::State {
                client,
                mut state,
                awaits_unfencing,
                stopping,
            } => {
                state
                    .victims
                    .retain(|_| env.mistake != Some(PlantedFault::FencingIgnored));
                let awaits =
                    awaits_unfencing && env.mistake != Some(PlantedFault::UnfencingIgnored);
                let state = FenceState {
                    view: state.view,
                    victims: state.victims.into_iter().collect(),
                    stopping: stopping.into_iter().collect(),
                };
                env.send_line(
                    node,
                    own,
                    (DaemonKind::Controld, client),
                    Line::State(state, awaits),
                );
            }
            Output::Reply(caller, reply) => return self.check_reply(env, node, caller, &reply),
            Output::Probe {
                number,
                node: other,
                boot_id,
                ..
            } => self.ask_cmand(env, node, Ask::Probe(number, other, boot_id)),
            Output::Restore { number, .. } => env.send_line(
                node,
                own,
                own,
                Line::Fenced(Input::Restored(number, Ok(()))),
            ),
            Output::Unfence(attempt) => {
                if let Some(at_ms) = env.machines[node].cut_off_ms
                    && at_ms + UNFENCING_LAG_MS < env.now_ms
                {
                    return broken(format!(
                        "node {node} unfences the boot that was fenced at {at_ms}"
                    ));
                }
                let is_ok = env.healed || env.random.percent(70);
                env.machines[node].is_unfenced |= is_ok;
                env.send_line(
                    node,
                    own,
                    own,
                    Line::Fenced(Input::Unfenced(attempt, is_ok)),
                );
            }
            Output::Save(state) => env.machines[node].disk.fence_files.state = state,
            Output::SaveTie(start) => env.machines[node].disk.fence_files.tie = start,
            Output::SaveUnfencing(done) => env.machines[node].disk.fence_files.unfencing = done,
            Output::Storage(output) => return crate::san::execute(env, node, own.1, output),
            Output::Power(output) => power::execute(env, node, own.1, output),
            Output::Plug(plugs::Output::ReportOff(other)) => {
                self.ask_cmand(env, node, Ask::ReportedOff(other))
            }
            Output::Plug(question) => env.tell_rack((node, own.1), 0, Step::Ask(question)),
            Output::EndWindow => self.ask_cmand(env, node, Ask::EndWindow),
            Output::Reconfigured => return self.check_reconfigured(env, node),
            Output::CancelUnfencing | Output::Deferred(_) | Output::SelfAccused(_) => {
                trace!(env, "node {node} fenced: {output:?}")
            }
        }
        Ok(())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the rest is only traced")]
    fn execute_domain(
        &self,
        env: &mut Env,
        node: u32,
        own: Process,
        effect: Effect,
    ) -> Result<(), Violation> {
        if let Effect::Fence { .. }
        | Effect::Begin { .. }
        | Effect::Spare { .. }
        | Effect::Cleared { .. }
        | Effect::Abandon { .. } = effect
        {
            env.at_once(Event::Operation {
                node,
                process: own.1,
                effect: Box::new(effect.clone()),
            });
        }
        if !matches!(effect, Effect::Changed | Effect::Send(_)) {
            trace!(env, "node {node} fenced: {effect:?}");
        }
        env.summary.coverage.note(&effect);
        match effect {
            Effect::Send(message) => self.send_fenced(env, node, &message)?,
            Effect::TieBroken { tie, fencing } => {
                self.ask_cmand(env, node, Ask::TieBroken(tie, fencing))
            }
            Effect::Cleared { node, record } => note_cleared(env, node.0, &record),
            Effect::Accused { node: victim, .. } => {
                let boot = self.nodes[node]
                    .as_ref()
                    .and_then(|it| it.core.domain().boot_of(victim));
                let machine = &mut env.machines[victim.0];
                machine.initiator.is_accused |= boot == Some(boot_id(victim.0, machine.boot))
                    || boot.is_none() && machine.was_quorate;
            }
            Effect::Known => self.forget_lies(env, node),
            Effect::Returned { .. } => {
                env.summary[Count::LiesReported] += u64::from(env.plan.has(Feature::LyingTies))
            }
            Effect::Unsent(large) => return broken(format!("node {node}: {large}")),

            _ => {}
        }
        Ok(())
    }

    pub(crate) fn receive(
        &mut self,
        env: &mut Env,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        let input = match line {
            Line::Fenced(input) => input,
            Line::Request(request) => Input::Request(
                Caller {
                    client: from.1,
                    id: 0,
                },
                request,
            ),
            Line::Gone if from.0 != DaemonKind::Cmand => Input::ClientGone(from.1),
            Line::News(News::View(view)) => Input::View(view),
            Line::News(News::Quorum(is_quorate)) => Input::Quorum(is_quorate),
            Line::News(News::Group(group)) => Input::Group(group),
            Line::News(News::Message { from, payload, .. }) => {
                let Ok(mut message) = Message::decode(&payload) else {
                    return broken(format!("node {node}: fenced cannot read {payload:?}"));
                };
                if let (Message::Snapshot(snapshot), Some(PlantedFault::SnapshotShort)) =
                    (&mut message, env.mistake)
                {
                    snapshot.content.victims.clear();
                }
                Input::Message(NodeId(from), Box::new(message))
            }
            Line::News(News::Tie(Some(tie))) if env.mistake == Some(PlantedFault::TieUnfenced) => {
                self.claim_fenced(env, node, tie);
                return Ok(());
            }
            Line::News(News::Tie(tie)) => Input::Tie(tie),
            Line::News(News::Remnant) => return Ok(()),
            Line::News(News::Config) => {
                let (renamed, is_usable) = (BTreeSet::new(), true);
                self.feed(env, node, Input::ConfigRead { renamed, is_usable })?;
                if let Some(fenced) = &mut self.nodes[node] {
                    fenced.keys[1] = storage_key(env, node);
                }
                Input::ConfigPrepared(Box::new(fence_settings(env, node)))
            }
            Line::News(News::Expelled) => {
                env.at_once(Event::End {
                    node,
                    who: DaemonKind::Fenced,
                    why: End::Reset,
                });
                return Ok(());
            }
            Line::News(News::Refused) | Line::Gone => {
                env.at_once(Event::End {
                    node,
                    who: DaemonKind::Fenced,
                    why: End::Failed,
                });
                return Ok(());
            }
            Line::Ask(_)
            | Line::State(..)
            | Line::Notice(_)
            | Line::News(News::Ping | News::Polled(_)) => {
                return broken(format!("node {node}: {from:?} says {line:?} to fenced"));
            }
        };
        self.feed(env, node, input)
    }
}

/// How long an agent waits for a device that does not answer, ms.
pub(crate) fn connect_ms(env: &Env) -> u64 {
    if env.plan.has(Feature::DeviceOutage) {
        CONNECT_MS
    } else {
        0
    }
}

fn fence_config(env: &Env, node: u32) -> Config {
    Config {
        node: NodeId(node),
        nodes: (1..=env.plan.nodes).map(NodeId).collect(),
        names: (1..=env.plan.nodes)
            .map(|id| (NodeId(id), format!("n{id}")))
            .collect(),
        post_fail_delay_ms: 0,
        post_join_delay_ms: POST_JOIN_MS,
        clean_start: env.mistake == Some(PlantedFault::RemnantUnfenced),
        undefined: BTreeSet::new(),
        devices: env.plan.fence_devices(),
        yields_to: (1..node).map(NodeId).collect(),
        detection_ms: env.file_of(node).detection_ms,
        readable: readable(env.plan.nodes, env.plan.fencing.rack.as_ref()),
        retry_ms_max: RETRY_MS_MAX,
        tie: tie_times(env),
        deputy_ms: env.file_of(node).answer_ms,
        recall_ms: recall_ms(env, node),
        limits: env.plan.fencing.fence_limits,
    }
}

/// Most seeds skip the wait in a machine's first boot, when nobody has saved anything.
fn recall_ms(env: &Env, node: u32) -> u64 {
    let waits = env.plan.has(Feature::LostState) || env.machines[node].boot > 1;
    u64::from(waits) * env.file_of(node).answer_ms
}

pub(crate) fn tie_times(env: &Env) -> TieTimes {
    let limit_ms = match &env.plan.fencing.rack {
        Some(rack) => rack.attempt_ms(),
        None => AGENT_MS + env.plan.fencing.agent_ms + connect_ms(env),
    };
    let attempt = Attempt {
        limit_ms,
        ..Attempt::default()
    };
    let nodes = 1..=env.plan.nodes;
    let attempts = nodes.map(|node| (NodeId(node), attempt));
    let is_timed = env.mistake != Some(PlantedFault::TurnsTooShort);
    TieTimes {
        head_start_ms: env.plan.fencing.tie_delay_ms,
        attempts: attempts.filter(|_| is_timed).collect(),
        chance: 0,
    }
}

/// Every second version of the file has new keys for the storage.
fn storage_key(env: &Env, node: u32) -> u8 {
    (env.file_of(node).version / 2) as u8
}

fn fence_settings(env: &Env, node: u32) -> Settings {
    let nodes = (1..=env.plan.nodes).filter(|_| env.plan.has(Feature::Unfencing));
    let digest =
        [storage_key(env, node) * u8::from(env.mistake != Some(PlantedFault::DeferralSkipped)); 32];
    Settings {
        domain: fence_config(env, node),
        storage: crate::san::settings(env),
        unfencing: nodes.map(|it| (NodeId(it), digest)).collect(),
    }
}

fn note_cleared(env: &mut Env, node: u32, record: &Record) {
    let (now_ms, machine) = (env.now_ms, &mut env.machines[node]);
    let is_this_boot = record.boot_id == Some(boot_id(node, machine.boot));
    machine.initiator.is_excluded &= record.cut_off.is_some() && is_this_boot;
    if record.cut_off.is_some() {
        machine.cut_off_ms = machine.cut_off_ms.or(is_this_boot.then_some(now_ms));
        env.unfence_later(node);
    } else if is_this_boot && machine.lie == Lie::Told {
        machine.lie = Lie::Believed;
    }
}
