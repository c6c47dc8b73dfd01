// SPDX-License-Identifier: GPL-2.0-only
//! The fence domain's state and how it changes.
//!
//! The crate `group-transfer` brings the state to a daemon that joins; [`crate::snapshot`] splits
//! the state into messages.

mod agents;
mod apply;
mod change;
pub mod commands;
mod effect;
mod effort;
pub mod ensure;
mod recall;
mod revived;
mod rules;
mod runs;
mod sightings;
mod spared;
mod tie;
mod unheard;
mod versions;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

pub use crate::turns::RETRY_DELAY_MS;
pub use effect::Effect;
pub use effort::Effort;
pub use group_transfer::Limits;
pub use tie::TieWait;

use group_transfer::Begin;
use group_transfer::Mark;
use group_transfer::Transfer;
use group_transfer::Turn;

use self::agents::Agent;
use self::change::Change;
use self::change::Said;
use self::runs::Claim;
use self::sightings::Sightings;
use self::unheard::Unheard;
use crate::BootId;
use crate::Departure;
use crate::GroupView;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::View;
use crate::past::Entry;
use crate::past::Past;
use crate::run::Run;
use crate::run::RunId;
use crate::snapshot::Contents;
use crate::turns::TieStart;
use crate::turns::TieTimes;
use crate::victim::CutOff;
use crate::victim::Place;
use crate::victim::Record;
use crate::victim::Victim;
use crate::wire::Message;

/// Times a failure is logged in full; after that once in [`LOG_EVERY`].
pub const LOG_FULL: u32 = 3;

/// See [`LOG_FULL`].
pub const LOG_EVERY: u32 = 600;

/// A boot that was fenced and is heard all the same is fenced again at most this often,
/// milliseconds: an agent that always lies must not keep the domain busy with nothing else. It is a
/// victim meanwhile, since what it holds must not be given to others.
pub const RETURN_MS: u64 = 60_000;

/// Why a node is a victim whose boot was fenced before.
const RETURNED: &str = "reachable in a boot that was reported as fenced: false fencing success";

/// So many runs a daemon has before its numbers could be those of a later incarnation of it.
const RUN_BITS: u32 = 20;

/// Longest reason kept of an accusation, bytes.
pub const REASON_LIMIT: usize = 200;

/// The most that a joiner keeps while the state is on its way: more changes than hundreds of nodes
/// make in minutes, and the victims of ten times as many nodes as a cluster can have.
pub const LIMITS: Limits = Limits {
    heard: 4096,
    heard_bytes: 1 << 20,
    parts: 64,
    snapshot_bytes: 1 << 20,
};

/// Settings of the domain.
#[derive(Debug, Clone)]
pub struct Config {
    /// Id of this node in the configuration.
    pub node: NodeId,
    /// All configured nodes.
    pub nodes: BTreeSet<NodeId>,
    /// Wait this long after a failure, milliseconds.
    pub post_fail_delay_ms: u64,
    /// Wait this long for nodes that were never seen, milliseconds.
    pub post_join_delay_ms: u64,
    /// Trust that nodes never seen are off.
    pub clean_start: bool,
    /// Nodes that are trusted to be off when they were never seen, since nobody could fence them.
    pub undefined: BTreeSet<NodeId>,
    /// The devices that fence each node, by numbers. Against two nodes that share one agents run
    /// one after the other: many devices serve one login at a time.
    pub devices: BTreeMap<NodeId, BTreeSet<u32>>,
    /// A node is silent for this long before cmand tells of a tie, milliseconds.
    pub detection_ms: u64,
    /// In a tie with one of these, which uses as many lockspaces, wait longer: it goes first, and
    /// is spared.
    pub yields_to: BTreeSet<NodeId>,
    /// The times from which the turns in a tie follow.
    pub tie: TieTimes,
    /// When a victim has been one for so long, the daemon after the master has it fenced, too,
    /// milliseconds.
    pub deputy_ms: u64,
    /// How long a new domain waits for the saved state of the cluster's members, milliseconds.
    pub recall_ms: u64,
    /// The limits on buffering during a state transfer; the same at all daemons.
    pub limits: Limits,
}

/// The nodes that must still be fenced, as subscribers are told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// Number of the last cluster view taken into account; 0 if not known.
    pub view: u64,
    /// Victims by ascending id.
    pub victims: Vec<NodeId>,
}

/// The condition that keeps the next victim from being fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Nothing: there is no victim.
    None,
    /// This node cannot reach a majority.
    Quorum,
    /// The domain's state has not arrived.
    Messages,
    /// The delay has not passed, or the pause after a failed attempt.
    Delay,
    /// An agent runs here, or the master sees to it.
    Fencing,
}

/// The fence domain as one of its members sees it.
#[derive(Debug)]
pub struct Domain {
    config: Config,
    /// The members of the domain, and which of them know its state.
    transfer: Transfer<Said, Contents>,
    view: Option<Arc<View>>,
    quorate: bool,
    victims: BTreeMap<NodeId, Victim>,
    /// The attempts to fence each victim; on this node's clock, so not part of the state.
    efforts: BTreeMap<NodeId, Effort>,
    /// How each node was fenced last, which decides what may be done to it.
    history: BTreeMap<NodeId, Record>,
    /// Which of those records are current; local evidence, so not part of the state.
    sightings: Sightings,
    /// All that was agreed on lately, for people.
    past: Past,
    /// Nodes whose storage is on again, as an operator said here, and not all members know yet.
    unfenced_here: BTreeSet<NodeId>,
    /// Runs that were announced, by their victims.
    claims: BTreeMap<NodeId, Claim>,
    /// This daemon's saved state of earlier domains, until it has been sent.
    kept: Contents,
    /// Whether the message with the saved state is on its way.
    is_recalling: bool,
    /// Founders that have not yet sent their saved state of earlier domains.
    awaited: BTreeSet<NodeId>,
    unheard: Unheard,
    /// Whether it was told that the state is known.
    is_told: bool,
    /// Where the group's order is now.
    order: Place,
    /// When the change was said that is being applied.
    place: Place,
    /// Boots that made a victim a second time, and when they were to be fenced for that; on this
    /// node's clock.
    returned: BTreeMap<NodeId, (BootId, Instant)>,
    /// The state of this daemon's agents, by victim.
    agents: BTreeMap<NodeId, Agent>,
    /// How many lockspaces each node uses that uses any, as all daemons heard it.
    lockspaces: BTreeMap<NodeId, u32>,
    /// The same of this node, as its clients say it.
    own_lockspaces: u32,
    /// The highest protocol of each member that has said one since the last join.
    protocols: BTreeMap<NodeId, u32>,
    /// The highest protocol of this daemon.
    own_protocol: u32,
    /// Agent runs so far.
    runs: u64,
    tie: Option<tie::Open>,
    /// The start of the present tie; until cmand tells of ties, that of an earlier daemon.
    tie_start: Option<TieStart>,
    /// The last victim's boot that ended by this daemon.
    ended_last: Option<tie::Ended>,
}

impl Domain {
    /// A domain nobody has joined.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            transfer: Transfer::new(config.node, config.limits),
            config,
            view: None,
            quorate: false,
            victims: BTreeMap::new(),
            efforts: BTreeMap::new(),
            history: BTreeMap::new(),
            sightings: Sightings::default(),
            past: Past::default(),
            unfenced_here: BTreeSet::new(),
            claims: BTreeMap::new(),
            kept: Contents::default(),
            is_recalling: false,
            awaited: BTreeSet::new(),
            unheard: Unheard::default(),
            is_told: false,
            order: Place::default(),
            place: Place::default(),
            returned: BTreeMap::new(),
            agents: BTreeMap::new(),
            lockspaces: BTreeMap::new(),
            own_lockspaces: 0,
            protocols: BTreeMap::new(),
            own_protocol: crate::wire::PROTOCOL,
            runs: 0,
            tie: None,
            tie_start: None,
            ended_last: None,
        }
    }

    /// The state that may be reported to clients that wait for fencing.
    #[must_use]
    pub fn state(&self) -> State {
        match &self.view {
            Some(view) if self.is_complete() => State {
                view: view.number,
                victims: self.victims.keys().copied().collect(),
            },
            Some(_) | None => State::default(),
        }
    }

    /// Victims and why they are.
    pub fn victims(&self) -> impl Iterator<Item = (NodeId, &Victim)> {
        self.victims.iter().map(|(node, victim)| (*node, victim))
    }

    /// How each node was last fenced.
    pub fn history(&self) -> impl Iterator<Item = (NodeId, &Record)> {
        self.history.iter().map(|(node, record)| (*node, record))
    }

    /// Victims that ceased to be one, the oldest first: the last [`past::PAST_LIMIT`].
    ///
    /// [`past::PAST_LIMIT`]: crate::past::PAST_LIMIT
    pub fn past(&self) -> impl Iterator<Item = &Entry> {
        self.past.entries()
    }

    /// This daemon's record of the attempts to fence a victim.
    #[must_use]
    pub fn effort(&self, node: NodeId) -> Option<&Effort> {
        self.efforts.get(&node)
    }

    /// Boots that were fenced and must not be heard any more.
    pub fn ended(&self) -> impl Iterator<Item = (NodeId, BootId)> {
        let fenced = self.history.iter();
        let fenced = fenced.filter(|(node, _)| !self.victims.contains_key(node));
        let fenced = fenced.filter(|(_, record)| record.cut_off.is_none());
        fenced.filter_map(|(node, record)| Some((*node, record.boot_id?)))
    }

    /// Nodes that were cut off from storage and must be in no view: in the boot that was cut off,
    /// or in any until they are unfenced.
    pub fn kept_out(&self) -> impl Iterator<Item = (NodeId, Option<BootId>)> {
        let kept = self.history.iter();
        kept.filter_map(|(node, record)| match record.cut_off? {
            CutOff::Fenced if !self.unfenced_here.contains(node) => Some((*node, None)),
            CutOff::Fenced | CutOff::Unfenced => Some((*node, Some(record.boot_id?))),
        })
    }

    /// An operator says on this node that a node's storage is switched on again. It counts here at
    /// once: without quorum no message is delivered, and the node may be the one that is missing.
    /// The replicated state changes with [`Message::Unfence`] only.
    pub fn unfenced_here(&mut self, node: NodeId, fx: &mut Vec<Effect>) {
        if self.unfenced_here.insert(node) {
            fx.push(Effect::Changed);
        }
    }

    /// Whether the domain's state is known here.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.transfer.is_known() && self.awaited.is_empty() && !self.is_recalling
    }

    /// Whether the state is known, and no member's saved state is awaited.
    fn is_complete(&self) -> bool {
        self.is_known() && self.unheard.nodes().is_empty()
    }

    /// Whether this node is a member of a quorate view, and nobody wants it fenced.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let own = self.config.node;
        self.quorate
            && self.is_complete()
            && self.member(own).is_some()
            && !self.victims.contains_key(&own)
    }

    /// The boot this node is in, if it is a member.
    #[must_use]
    pub fn own_boot(&self) -> Option<BootId> {
        self.member(self.config.node).map(|member| member.boot)
    }

    /// Nodes of the cluster view.
    pub fn cluster_members(&self) -> impl Iterator<Item = NodeId> {
        self.view
            .iter()
            .flat_map(|view| view.members.iter().map(|member| member.node))
    }

    /// Members of the domain.
    #[must_use]
    pub fn members(&self) -> &[NodeId] {
        self.transfer.members()
    }

    /// The node that runs the agents: the lowest member that knows the state and is not itself a
    /// victim. When all are victims, the lowest of them: somebody must begin, and a node that is
    /// back after that goes on with the rest.
    #[must_use]
    pub fn master(&self) -> Option<NodeId> {
        if !self.is_known() {
            return None;
        }
        self.line().next()
    }

    /// The condition that the next victim waits for.
    #[must_use]
    pub fn wait(&self) -> Wait {
        if !self.is_known() || self.victims.is_empty() && !self.is_complete() {
            return Wait::Messages;
        }
        if self.victims.is_empty() {
            return Wait::None;
        }
        if !self.quorate {
            return Wait::Quorum;
        }
        // A run that another daemon has begun may still go on.
        let is_under_way = self.fencing().next().is_some() || !self.claims.is_empty();
        if !is_under_way && self.next_victim().is_some() {
            Wait::Delay
        } else {
            Wait::Fencing
        }
    }

    /// When [`Domain::handle_timeout`] is wanted.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let due = [
            self.next_victim(),
            self.tie_timeout(),
            self.unheard.timeout(),
        ];
        due.into_iter().flatten().min()
    }

    /// A cluster view was agreed on.
    pub fn handle_view(&mut self, now: Instant, view: View, fx: &mut Vec<Effect>) {
        // cmand reports regained quorum in a separate event.
        self.quorate &= view.quorate;
        self.hear(now, Change::View(view), fx);
        self.act(now, fx);
    }

    /// This node can or cannot reach a majority now.
    pub fn handle_quorum(&mut self, now: Instant, quorate: bool, fx: &mut Vec<Effect>) {
        if self.quorate != quorate {
            self.quorate = quorate;
            // Nobody could do anything meanwhile: all wait for the master anew.
            for effort in self.efforts.values_mut() {
                effort.not_before = now.max(effort.not_before);
            }
            fx.push(Effect::Changed);
        }
        self.act(now, fx);
    }

    /// A boot that [`Domain::ended`] names is heard.
    pub fn handle_returned(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        boot_id: BootId,
        fx: &mut Vec<Effect>,
    ) {
        // A report that comes too early will be repeated.
        if self.transfer.is_known() && self.must_be_over(node, boot_id) {
            fx.push(Effect::Send(Message::Returned {
                node,
                incarnation,
                boot_id,
            }));
        }
    }

    /// Other settings of the same node in the same cluster hold from now on. The state stays, and
    /// delays that have begun end as scheduled.
    pub fn reconfigure(&mut self, now: Instant, config: Config, fx: &mut Vec<Effect>) {
        self.config = config;
        fx.push(Effect::Changed);
        self.act(now, fx);
    }

    /// Whether this boot was fenced and is no victim's again.
    fn must_be_over(&self, node: NodeId, boot_id: BootId) -> bool {
        self.ended().any(|ended| ended == (node, boot_id))
    }

    /// The members of the domain changed.
    pub fn handle_group(&mut self, now: Instant, group: &GroupView, fx: &mut Vec<Effect>) {
        self.order.group_view = group.number;
        self.order.count = 0;
        if group.joined.contains(&self.config.node) {
            // An earlier incarnation of this daemon has had smaller numbers.
            self.runs = self.runs.max(group.number << RUN_BITS);
        }
        let turn = self.transfer.handle_group(group);
        self.awaited.retain(|node| group.members.contains(node));
        let stays = |node: &NodeId| group.members.contains(node) && !group.joined.contains(node);
        self.lockspaces.retain(|node, _| stays(node));
        if !group.joined.is_empty() {
            self.say_lockspaces(fx);
        }
        self.say_protocol(group, fx);
        self.take_turn(now, turn, fx);
        let left = group.departed.iter();
        let left = left.filter(|(_, why)| *why == Departure::Left);
        let left: Vec<NodeId> = left.map(|(node, _)| *node).collect();
        if !left.is_empty() {
            self.hear(now, Change::Left(left), fx);
        }
        fx.push(Effect::Changed);
        self.act(now, fx);
    }

    /// A message of the group, in the group's order.
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: Message,
        fx: &mut Vec<Effect>,
    ) {
        match message {
            Message::Snapshot(_) | Message::Part { .. } => {
                if let Some(part) = message.into_part() {
                    let weight = part.content.weight();
                    let begin = self.transfer.take(from, part, weight);
                    self.begin(now, begin, fx);
                }
            }
            Message::Ask {} => {
                let turn = self.transfer.handle_ask(from);
                self.take_turn(now, turn, fx);
            }
            Message::Done {
                node,
                victim,
                record,
            } => {
                let done = Change::Done {
                    from,
                    node,
                    victim,
                    record,
                };
                self.hear(now, done, fx);
            }
            Message::Accuse {
                node,
                boot_id,
                mut reason,
                request,
            } => {
                reason.truncate(reason.floor_char_boundary(REASON_LIMIT));
                let accuse = Change::Accuse {
                    node,
                    boot_id,
                    reason,
                };
                self.hear(now, accuse, fx);
                self.answer(from, request, fx);
            }
            Message::Returned {
                node,
                incarnation,
                boot_id,
            } => {
                let returned = Change::Returned {
                    node,
                    incarnation,
                    boot_id,
                };
                self.hear(now, returned, fx);
            }
            Message::Begin {
                node,
                run,
                limit_ms,
                instead_of,
                doing,
            } => {
                let id = RunId {
                    by: from,
                    number: run,
                };
                let begin = Change::Begin {
                    node,
                    run: Run { id, limit_ms },
                    instead_of,
                    doing,
                };
                self.hear(now, begin, fx);
            }
            Message::End { node, run, why } => {
                let run = RunId {
                    by: from,
                    number: run,
                };
                self.hear(now, Change::End { node, run, why }, fx);
            }
            Message::Open { number } => {
                if from == self.config.node && self.is_sound() {
                    fx.push(Effect::Open { number });
                }
            }
            Message::Uses { lockspaces } => self.note_lockspaces(from, lockspaces),
            Message::Knows { protocol } => self.note_protocol(from, protocol),
            Message::Recall { content, is_last } => {
                let recall = Change::Recall {
                    from,
                    content,
                    is_last,
                };
                self.hear(now, recall, fx);
            }
            Message::Unfence { node, request } => {
                self.hear(now, Change::Unfence { node }, fx);
                self.answer(from, request, fx);
            }
            Message::Acknowledge { node, at, request } => {
                self.hear(now, Change::Acknowledge { node, by: from, at }, fx);
                self.answer(from, request, fx);
            }
        }
        self.act(now, fx);
    }

    /// The time asked for by [`Domain::next_timeout`] has come.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.act(now, fx);
    }

    fn answer(&self, from: NodeId, request: u64, fx: &mut Vec<Effect>) {
        if from == self.config.node {
            fx.push(Effect::Answered { request });
        }
    }

    fn take_turn(&mut self, now: Instant, turn: Turn<Said, Contents>, fx: &mut Vec<Effect>) {
        self.begin(now, turn.begin, fx);
        if let Some(as_of) = turn.offer {
            self.offer(as_of, fx);
        }
    }

    fn offer(&mut self, as_of: Mark, fx: &mut Vec<Effect>) {
        self.assert_agreed();
        let victims = self.victims.iter();
        let (history, claims) = (self.history.iter(), self.claims.iter());
        let all = Contents {
            victims: victims
                .map(|(node, victim)| (*node, victim.clone()))
                .collect(),
            history: history.map(|(node, record)| (*node, *record)).collect(),
            past: self.past.entries().cloned().collect(),
            runs: claims.map(|(node, claim)| (*node, claim.run)).collect(),
            awaited: self.awaited.iter().copied().collect(),
            unheard: self.unheard.nodes().iter().copied().collect(),
        };
        let parts = all.cut();
        let weighed = parts.into_iter().map(|part| {
            let weight = part.weight();
            (part, weight)
        });
        match self.transfer.cut(as_of, weighed.collect()) {
            Ok(parts) => {
                let messages = parts.into_iter().map(Message::of_part);
                fx.extend(messages.map(Effect::Send));
            }
            Err(large) => fx.push(Effect::Unsent(large)),
        }
    }

    /// This daemon knows the state now.
    fn begin(&mut self, now: Instant, begin: Option<Begin<Said, Contents>>, fx: &mut Vec<Effect>) {
        let (is_founder, heard) = match begin {
            None => return,
            Some(Begin::Founded { heard }) => {
                self.found(now, fx);
                (true, heard)
            }
            Some(Begin::Adopted { parts, heard }) => {
                self.adopt(now, parts, fx);
                (false, heard)
            }
        };
        self.is_told = false;
        for said in heard {
            self.apply(now, said, fx);
        }
        self.say_kept(is_founder, fx);
        fx.push(Effect::Changed);
    }
}

#[cfg(test)]
mod tests;
