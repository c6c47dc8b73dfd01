// SPDX-License-Identifier: GPL-2.0-only
//! Connects fenced's core to the other daemons, the agents and the disk of its machine.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_core::FenceState;
use fenced_core::Config;
use fenced_core::Effect;
use fenced_core::Fencing;
use fenced_core::Instant;
use fenced_core::Node;
use fenced_core::NodeId;
use fenced_core::Tie;
use fenced_core::node::Caller;
use fenced_core::node::GROUP;
use fenced_core::node::Input;
use fenced_core::node::Output;
use fenced_core::node::Settings;
use fenced_core::past::Entry;
use fenced_core::turns::Attempt;
use fenced_core::turns::TieTimes;
use fenced_core::victim::Record;
use fenced_core::wire::Message;

use super::Event;
use super::World;
use super::agents::AGENT_MS;
use super::commands::Requests;
use super::machine::Lie;
use super::machine::Unrest;
use super::process::Ask;
use super::process::End;
use super::process::Line;
use super::process::News;
use super::process::Process;
use super::process::Who;
use super::trace;
use super::watchdog_method::Operation;
use crate::Feature;
use crate::Mistake;
use crate::Violation;
use crate::truth::broken;

/// How long a domain waits for nodes that were never seen, ms.
const POST_JOIN_MS: u64 = 6_000;
/// A boot may begin to unfence itself this long after its fencing: see `node/unfencing.rs`.
const UNFENCING_LAG_MS: u64 = 3_000;

/// A running fenced.
pub(super) struct Fenced {
    pub(super) process: u64,
    pub(super) cmand: Process,
    pub(super) core: Node,
    /// By the number of the run.
    pub(super) operations: BTreeMap<u64, Operation>,
    pub(super) requests: Requests,
    timer_ms: Option<u64>,
}

impl Fenced {
    /// Whether this node is the other one of a tie.
    pub(super) fn is_in_tie(&self, node: u32) -> bool {
        self.core.domain().is_in_tie(NodeId(node))
    }

    /// Nodes that must be fenced, as far as this daemon knows.
    pub(super) fn victims(&self) -> Vec<u32> {
        self.core
            .domain()
            .victims()
            .map(|(node, _)| node.0)
            .collect()
    }
}

impl World {
    /// At the end all fence daemons must remember the same.
    pub(super) fn past_differs(&self) -> Option<Unrest<'_>> {
        let fenced = self.machines.values();
        let fenced = fenced.filter_map(|machine| machine.fenced.as_ref());
        let pasts: Vec<Vec<&Entry>> = fenced
            .map(|fenced| fenced.core.domain().past().collect())
            .collect();
        let differs = pasts.windows(2).any(|pair| pair[0] != pair[1]);
        differs.then(|| -> Unrest<'_> {
            Box::new(move || format!("fence daemons remember different things: {pasts:?}"))
        })
    }

    fn fence_config(&self, node: u32) -> Config {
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
        let waits = self.plan.has(Feature::LostState) || self.machines[&node].boot > 1;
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
            let history = fenced.core.domain().history();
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

    fn set_fence_timer(&mut self, node: u32) {
        let now_ms = self.now_ms;
        let Some(fenced) = &mut self.machine(node).fenced else {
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
        self.at(due, Event::FenceTimer { node, process });
    }

    pub(super) fn fence_timer(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Fenced) != Some((Who::Fenced, process)) {
            return Ok(());
        }
        if let Some(fenced) = &mut self.machine(node).fenced {
            fenced.timer_ms = None;
        }
        self.feed_fenced(node, Input::Timeout)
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

    /// Every second version of the file has new keys for the storage.
    fn fence_settings(&self, node: u32) -> Settings {
        let nodes = (1..=self.plan.nodes).filter(|_| self.plan.has(Feature::Unfencing));
        let digest = [(self.file_of(node).version / 2) as u8; 32];
        Settings {
            domain: self.fence_config(node),
            unfencing: nodes.map(|it| (NodeId(it), digest)).collect(),
        }
    }

    pub(super) fn start_fenced(&mut self, node: u32, process: u64, cmand: Process) {
        let stored = self.machine(node).fence_files.clone();
        self.machine(node).fenced = Some(Fenced {
            process,
            cmand,
            core: Node::new(self.fence_settings(node), stored),
            operations: BTreeMap::new(),
            requests: Requests::default(),
            timer_ms: None,
        });
        for ask in [Ask::Subscribe, Ask::Join(GROUP.into()), Ask::WatchTies] {
            self.ask_cmand(node, ask);
        }
    }

    pub(super) fn feed_fenced(&mut self, node: u32, input: Input) -> Result<(), Violation> {
        if !matches!(input, Input::Timeout) {
            trace!(self, "node {node} fenced gets {input:?}");
        }
        let (now, mut outputs) = (Instant(self.now_ms), Vec::new());
        let Some(fenced) = &mut self.machine(node).fenced else {
            return Ok(());
        };
        let own = (Who::Fenced, fenced.process);
        fenced.core.handle(now, input, &mut outputs);
        for output in outputs {
            self.execute_fenced(node, own, output)?;
        }
        self.set_fence_timer(node);
        Ok(())
    }

    fn execute_fenced(&mut self, node: u32, own: Process, output: Output) -> Result<(), Violation> {
        match output {
            Output::Domain(effect) => return self.execute_domain(node, own, *effect),
            Output::WatchEnded(boots) => self.ask_cmand(node, Ask::WatchEnded(boots)),
            Output::KeepOut(nodes) => self.ask_cmand(node, Ask::KeepOut(nodes)),
            Output::KeepListed(it) => self.ask_cmand(node, Ask::KeepListed(it.view, it.victims)),
            Output::State {
                client,
                mut state,
                awaits_unfencing,
            } => {
                state
                    .victims
                    .retain(|_| self.mistake != Some(Mistake::FencingIgnored));
                let awaits = awaits_unfencing && self.mistake != Some(Mistake::UnfencingIgnored);
                let state = FenceState {
                    view: state.view,
                    victims: state.victims.into_iter().collect(),
                };
                self.say_to(
                    node,
                    own,
                    (Who::Controld, client),
                    Line::State(state, awaits),
                );
            }
            Output::Reply(caller, reply) => return self.check_reply(node, caller, &reply),
            Output::Probe {
                number,
                node: other,
                boot_id,
                ..
            } => self.ask_cmand(node, Ask::Probe(number, other, boot_id)),
            Output::Restore { number, .. } => self.say_to(
                node,
                own,
                own,
                Line::Fenced(Input::Restored(number, Ok(()))),
            ),
            Output::Unfence(attempt) => {
                if let Some(at_ms) = self.machine(node).cut_off_ms
                    && at_ms + UNFENCING_LAG_MS < self.now_ms
                {
                    return broken(format!(
                        "node {node} unfences the boot that was fenced at {at_ms}"
                    ));
                }
                let is_ok = self.healed || self.random.percent(70);
                self.machine(node).is_unfenced |= is_ok;
                self.say_to(
                    node,
                    own,
                    own,
                    Line::Fenced(Input::Unfenced(attempt, is_ok)),
                );
            }
            Output::Save(state) => self.machine(node).fence_files.state = state,
            Output::SaveTie(start) => self.machine(node).fence_files.tie = start,
            Output::SaveUnfencing(done) => self.machine(node).fence_files.unfencing = done,
            Output::CancelUnfencing
            | Output::Reconfigured
            | Output::Deferred(_)
            | Output::SelfAccused(_) => trace!(self, "node {node} fenced: {output:?}"),
        }
        Ok(())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the rest is only traced")]
    fn execute_domain(&mut self, node: u32, own: Process, effect: Effect) -> Result<(), Violation> {
        self.track_operations(node, &effect);
        if !matches!(effect, Effect::Changed | Effect::Send(_)) {
            trace!(self, "node {node} fenced: {effect:?}");
        }
        match effect {
            Effect::Send(message) => self.send_fenced(node, &message)?,
            Effect::Fence {
                node: victim, run, ..
            } => self.announce_agent(node, own, victim, run)?,
            Effect::Begin { node: victim, run } => self.start_operation(node, victim.0, run),
            Effect::TieBroken { tie, fencing } => {
                self.ask_cmand(node, Ask::TieBroken(tie, fencing))
            }
            Effect::Cleared { node, record } => self.note_cleared(node.0, &record),
            Effect::Known => self.forget_lies(node),
            Effect::Returned { .. } => {
                self.summary.lies_reported += u64::from(self.plan.has(Feature::LyingTies))
            }
            Effect::Unsent(large) => return broken(format!("node {node}: {large}")),
            // A device acts on a request even if the agent is killed.
            _ => {}
        }
        Ok(())
    }

    fn note_cleared(&mut self, node: u32, record: &Record) {
        let (now_ms, machine) = (self.now_ms, self.machine(node));
        let is_this_boot = record.boot_id == Some(super::membership::boot(node, machine.boot));
        if record.cut_off.is_some() {
            machine.cut_off_ms = machine.cut_off_ms.or(is_this_boot.then_some(now_ms));
            self.unfence_later(node);
        } else if is_this_boot && machine.lie == Lie::Told {
            machine.lie = Lie::Believed;
        }
    }

    pub(super) fn tell_fenced(
        &mut self,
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
            Line::Gone if from.0 != Who::Cmand => Input::ClientGone(from.1),
            Line::News(News::View(view)) => Input::View(view),
            Line::News(News::Quorum(is_quorate)) => Input::Quorum(is_quorate),
            Line::News(News::Group(group)) => Input::Group(group),
            Line::News(News::Message { from, payload, .. }) => {
                let Ok(mut message) = Message::decode(&payload) else {
                    return broken(format!("node {node}: fenced cannot read {payload:?}"));
                };
                if let (Message::Snapshot(snapshot), Some(Mistake::SnapshotShort)) =
                    (&mut message, self.mistake)
                {
                    snapshot.content.victims.clear();
                }
                Input::Message(NodeId(from), Box::new(message))
            }
            Line::News(News::Tie(Some(tie))) if self.mistake == Some(Mistake::TieUnfenced) => {
                self.claim_fenced(node, tie);
                return Ok(());
            }
            Line::News(News::Tie(tie)) => Input::Tie(tie),
            Line::News(News::Remnant) => return Ok(()),
            Line::News(News::Config) => {
                let (renamed, is_usable) = (BTreeSet::new(), true);
                self.feed_fenced(node, Input::ConfigRead { renamed, is_usable })?;
                Input::ConfigPrepared(Box::new(self.fence_settings(node)))
            }
            Line::News(News::Expelled) => {
                self.end(node, Who::Fenced, End::Reset);
                return Ok(());
            }
            Line::News(News::Refused) | Line::Gone => {
                self.end(node, Who::Fenced, End::Failed);
                return Ok(());
            }
            Line::Ask(_) | Line::State(..) | Line::Notice(_) | Line::News(News::Ping) => {
                return broken(format!("node {node}: {from:?} says {line:?} to fenced"));
            }
        };
        self.feed_fenced(node, input)
    }
}
