// SPDX-License-Identifier: GPL-2.0-only
//! cmand on each machine: its core, its datagrams, its clients, and what it tells the kernel.

use std::collections::BTreeMap;

use cmand_core::{
    Absent, BootId, Config, Core, Departure, Effect, Incarnation, Instant, LinkId, NodeId,
    Petition, RememberedConfig, Tie,
};
use fenced_core::node::Input;

use super::changes::Service;
use super::hanging::ASK_MS;
use super::keys::secret;
use super::process::{Ask, End, Line, News, Process, Who};
use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::file::DETECTION_MS;
use crate::truth::{Violation, broken};

/// Name of the cluster.
pub(super) const CLUSTER: &str = "sim";

/// A running cmand: its core and who is connected with it.
pub(super) struct Cmand {
    pub(super) process: u64,
    pub(super) core: Core,
    pub(super) service: Service,
    /// The incarnation of this cmand.
    pub(super) incarnation: u64,
    /// Clients that hear of views.
    pub(super) subscribers: Vec<Process>,
    /// The client that is the member of each group.
    owners: BTreeMap<String, Process>,
    /// The client that is told when a fenced boot is heard again.
    watcher: Option<Process>,
    /// The fenced that is told of ties, and sees to the fencing.
    tie_breaker: Option<Process>,
    pub(super) tie: Option<Tie>,
    /// The unanswered petition to the witness.
    pub(super) petition: Option<(Petition, witness_core::Client)>,
    /// The nodes that cmand was told to keep out, and when.
    kept_out: Vec<(NodeId, Option<BootId>, u64)>,
    pub(super) view: Option<cmand_core::View>,
    pub(super) tokens: cmand_core::tokens::Tokens<u64>,
    quorate: Option<bool>,
    pub(super) expelled: bool,
    /// When the timer goes off that was set last.
    timer_ms: Option<u64>,
}

impl Cmand {
    /// Whether this node may act for the cluster.
    pub(super) fn is_quorate(&self) -> bool {
        self.quorate == Some(true) && !self.expelled
    }

    /// The incarnation of a node in the view.
    pub(super) fn incarnation_of(&self, node: u32) -> Option<Incarnation> {
        let member = self.view.as_ref()?.member(NodeId(node))?;
        Some(member.incarnation)
    }
}

/// A message from cmand to the kernel.
#[derive(Debug, Clone, Copy)]
pub(super) enum Update {
    /// This node is this incarnation.
    Own(u64),
    /// Whether another node is up, and in which incarnation.
    Node {
        other: u32,
        incarnation: u64,
        up: bool,
    },
    /// The best link to another node.
    BestLink { other: u32, link: LinkId },
    /// Whether this node may act.
    Quorum(bool),
    /// The number of the cluster's new key.
    Key(u8),
}

pub(super) fn boot(node: u32, boot_number: u32) -> BootId {
    let mut bytes = [0; 16];
    bytes[..4].copy_from_slice(&node.to_be_bytes());
    bytes[12..].copy_from_slice(&boot_number.to_be_bytes());
    BootId(bytes)
}

impl World {
    fn cmand_config(&mut self, node: u32) -> Config {
        let machine = self.machine(node);
        let (boot_number, own_file) = (machine.boot, machine.own_file);
        let (view_floor, mut remembered) = machine.memory;
        if self.mistake == Some(Mistake::FileForgotten) {
            remembered = RememberedConfig::Nothing;
        }
        let mut live = self.live_config(self.file_of(node));
        if own_file {
            live.nodes.retain(|id, _| id.0 == node);
            live.nodes.values_mut().for_each(|own| own.votes = 1);
            live.absent = Absent::default();
        }
        if own_file || self.mistake == Some(Mistake::MinorityActs) {
            live.expected_votes = 1;
        }
        Config {
            cluster: CLUSTER.to_owned(),
            key: secret(self.machine(node).key).0,
            node: NodeId(node),
            incarnation: Incarnation(self.random.next_u64()),
            boot: boot(node, boot_number),
            nodes: live.nodes,
            priorities: live.priorities,
            expected_votes: live.expected_votes,
            ties: live.ties,
            wait_for_all: live.wait_for_all,
            has_fencing: true,
            absent: live.absent,
            detection_ms: live.detection_ms,
            answer_ms: live.answer_ms,
            view_floor,
            remembered,
            half: self.machine(node).disk.half,
            seed: self.random.next_u64(),
        }
    }

    pub(super) fn begin_cmand(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        let config = self.cmand_config(node);
        let incarnation = config.incarnation.0;
        let mut core = Core::new(config, self.clock(node));
        if !self.arm(node, process, &mut core) {
            self.need_reset(node);
            return Ok(());
        }
        // Until fenced has spoken, nobody knows who has to be fenced.
        core.keep_listed(0, &[]);
        core.set_startup_fencing(true);
        let service = self.new_service(node);
        self.machine(node).kernel_key = self.machine(node).key;
        self.machine(node).cmand = Some(Cmand {
            process,
            core,
            service,
            incarnation,
            subscribers: Vec::new(),
            owners: BTreeMap::new(),
            watcher: None,
            tie_breaker: None,
            tie: None,
            petition: None,
            kept_out: Vec::new(),
            view: None,
            tokens: cmand_core::tokens::Tokens::new(NodeId(node)),
            quorate: None,
            expelled: false,
            timer_ms: None,
        });
        trace!(self, "node {node}: cmand begins as {incarnation:x}");
        self.update(node, Update::Own(incarnation));
        self.set_beat(node);
        self.after(ASK_MS, Event::Ask { node, process });
        self.run_changes(node, |_, _| ())
    }

    /// The clients of a cmand that are members of groups.
    pub(super) fn members_of_groups(&mut self, node: u32) -> Vec<Process> {
        let cmand = self.machine(node).cmand.as_ref();
        let owners = cmand.into_iter().flat_map(|cmand| cmand.owners.values());
        let mut owners: Vec<Process> = owners.copied().collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    /// Calls the core, and carries out what it wants done.
    pub(super) fn member<T>(
        &mut self,
        node: u32,
        f: impl FnOnce(&mut Core, Instant, &mut Vec<Effect>) -> T,
    ) -> Result<Option<T>, Violation> {
        let now = self.clock(node);
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(None);
        };
        let mut effects = Vec::new();
        let result = f(&mut cmand.core, now, &mut effects);
        for effect in effects {
            self.do_membership(node, effect)?;
        }
        self.set_beat(node);
        Ok(Some(result))
    }

    fn set_beat(&mut self, node: u32) {
        let now_ms = self.now_ms;
        let cmand = self.machine(node).cmand.as_ref();
        let due = cmand.and_then(|it| it.core.next_timeout());
        let due = due.map(|at| self.real_ms(node, at.0));
        let Some(cmand) = &mut self.machine(node).cmand else {
            return;
        };
        let (process, timer_ms) = (cmand.process, cmand.timer_ms);
        let Some(due) = due else {
            return;
        };
        let due = due.max(now_ms);
        if timer_ms.is_some_and(|at| at <= due) {
            return;
        }
        cmand.timer_ms = Some(due);
        self.at(due, Event::Beat { node, process });
    }

    pub(super) fn beat(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Cmand) != Some((Who::Cmand, process)) {
            return Ok(());
        }
        let now_ms = self.now_ms;
        if let Some(cmand) = &mut self.machine(node).cmand {
            if cmand.timer_ms.is_none_or(|at| at > now_ms) {
                return Ok(());
            }
            cmand.timer_ms = None;
        }
        self.member(node, |core, now, fx| core.handle_timeout(now, fx))?;
        if self.plan.has(Feature::Tokens) {
            self.request_tokens(node)?;
        }
        Ok(())
    }

    fn do_membership(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        if self.plan.has(Feature::Tokens) && self.issue_tokens(node, &effect)? {
            return Ok(());
        }
        if let Effect::View(_)
        | Effect::Quorum { .. }
        | Effect::Expelled { .. }
        | Effect::Rejoining { .. } = effect
        {
            self.notify_service(node, effect.clone())?;
        }
        match effect {
            Effect::Send { to, bytes } => self.put_datagram(node, to, &bytes),
            Effect::View(view) => {
                trace!(
                    self,
                    "node {node} view {} {:?} departed {:?} quorate: {}",
                    view.number,
                    view.members.iter().map(|m| m.node.0).collect::<Vec<_>>(),
                    view.departed,
                    view.quorate
                );
                if let Some(cmand) = &self.machines[&node].cmand {
                    let file = &self.files[cmand.service.counted];
                    self.views.count_votes(file, cmand.view.as_ref(), &view)?;
                }
                self.check_granted(node, &view)?;
                let cmand = self.machine(node).cmand.as_mut();
                let incarnation = cmand.map_or(0, |cmand| {
                    cmand.view = Some(view.clone());
                    cmand.incarnation
                });
                // The other node may make another view with the same number.
                if !self.is_deceived_in(node, &view) {
                    self.views.told(node, incarnation, &view)?;
                }
                self.check_links(&view)?;
                self.check_kept_out(&view)?;
                self.tell_subscribers(node, &News::View(view));
            }
            Effect::Quorum {
                quorate,
                may_lock,
                reason,
            } => {
                trace!(self, "node {node} quorate: {quorate} {reason}");
                if let Some(cmand) = &mut self.machine(node).cmand {
                    cmand.quorate = Some(quorate);
                }
                self.machine(node).watchdog.was_quorate |= quorate;
                self.update(node, Update::Quorum(may_lock));
                self.tell_subscribers(node, &News::Quorum(quorate));
                if may_lock && !quorate {
                    self.tell_subscribers(node, &News::Remnant);
                }
            }
            Effect::Peer {
                node: other,
                incarnation,
                up,
            } => {
                let (other, incarnation) = (other.0, incarnation.0);
                self.update(
                    node,
                    Update::Node {
                        other,
                        incarnation,
                        up,
                    },
                );
            }
            Effect::Group(group) => {
                let ended = group.members.iter().all(|member| member.0 != node);
                let name = group.group.clone();
                self.tell_owner(node, &name, News::Group(group));
                if let Some(cmand) = self.machine(node).cmand.as_mut().filter(|_| ended) {
                    cmand.owners.remove(&name);
                }
            }
            Effect::Message {
                group,
                from,
                payload,
            } => {
                let name = group.clone();
                let message = News::Message {
                    group,
                    from: from.0,
                    payload,
                };
                self.tell_owner(node, &name, message);
            }
            Effect::Key(_) if !self.plan.has(Feature::Rotation) => {
                return broken(format!("node {node} has another key"));
            }
            // A node with a file of its own is behind, too.
            Effect::Behind { .. } | Effect::Key(_) => self.notify_service(node, effect)?,
            Effect::Told { .. }
            | Effect::Count { .. }
            | Effect::Reconfigured
            | Effect::Offered { .. } => {
                if !self.plan.has_changes() {
                    return broken(format!("node {node}: {effect:?}, and no file was pushed"));
                }
                self.notify_service(node, effect)?;
            }
            Effect::Expelled { reason } => {
                trace!(self, "node {node} is expelled: {reason}");
                if let Some(cmand) = &mut self.machine(node).cmand {
                    cmand.expelled = true;
                }
                self.tell_subscribers(node, &News::Expelled);
                self.need_reset(node);
            }
            Effect::Rejoining {
                incarnation,
                reason,
                ..
            } => {
                trace!(self, "node {node} joins again as {incarnation}: {reason}");
                if let Some(cmand) = &mut self.machine(node).cmand {
                    cmand.view = None;
                    cmand.incarnation = incarnation.0;
                }
                self.update(node, Update::Own(incarnation.0));
            }
            Effect::BestLink { node: other, link } => {
                let other = other.0;
                self.update(node, Update::BestLink { other, link });
            }
            Effect::Refused { reason }
                if self.plan.has(Feature::Rotation) && reason.contains("the key file") =>
            {
                trace!(self, "node {node} is refused: {reason}");
                self.end(node, Who::Cmand, End::Failed);
                self.copy_key(node);
            }
            Effect::Refused { reason } => {
                return broken(format!("node {node} is refused: {reason}"));
            }
            Effect::Left if self.machine(node).is_stopping => self.halt(node),
            Effect::Left => return broken(format!("node {node} left unasked")),
            Effect::Tie(tie) => {
                trace!(self, "node {node} tie: {tie:?}");
                if let Some(cmand) = &mut self.machine(node).cmand {
                    cmand.tie = tie;
                }
                self.tell_tie(node);
            }
            Effect::Petition(petition) => self.set_petition(node, petition),
            Effect::Remember(write) => self.begin_write(node, write),
            Effect::PeerExpelled(other, boot) => {
                if let Some((own, fenced)) = self
                    .running(node, Who::Cmand)
                    .zip(self.running(node, Who::Fenced))
                    && self.mistake != Some(Mistake::ExpelledIgnored)
                {
                    self.say_to(
                        node,
                        own,
                        fenced,
                        Line::Fenced(Input::PeerExpelled(other, boot)),
                    );
                }
            }
            Effect::Returned {
                node: other,
                incarnation,
                boot,
                stale_view,
            } => {
                trace!(self, "node {node} hears {other} again: {stale_view:?}");
                let watcher = self.machine(node).cmand.as_ref();
                let told =
                    watcher.and_then(|cmand| Some(((Who::Cmand, cmand.process), cmand.watcher?)));
                if let Some((own, watcher)) = told
                    && self.mistake != Some(Mistake::ReturnIgnored)
                {
                    let returned = Input::Returned {
                        node: other,
                        incarnation,
                        boot_id: boot,
                        stale_view,
                    };
                    self.say_to(node, own, watcher, Line::Fenced(returned));
                }
            }
            Effect::Lease(start) => self.pass_lease(node, start),
            Effect::Probed { token, alive } => self.answer_probe(node, token, Ok(alive)),
            Effect::Event(event @ cmand_core::Event::GroupTableDiffers { .. }) => {
                return broken(format!("node {node}: {event}"));
            }
            Effect::Event(event) => trace!(self, "node {node} cmand: {event}"),
        }
        Ok(())
    }

    /// A token has the client's process in its upper half, and the client's number in the lower.
    fn answer_probe(&mut self, node: u32, token: u64, result: Result<bool, String>) {
        if let Some(own) = self.running(node, Who::Cmand) {
            let answer = Line::Fenced(Input::Probed(token & 0xffff_ffff, result));
            self.say_to(node, own, (Who::Fenced, token >> 32), answer);
        }
    }

    fn tell_tie(&mut self, node: u32) {
        let Some(cmand) = &self.machine(node).cmand else {
            return;
        };
        let (own, tie) = ((Who::Cmand, cmand.process), cmand.tie);
        if let Some(breaker) = cmand.tie_breaker {
            self.say_to(node, own, breaker, Line::News(News::Tie(tie)));
        }
    }

    fn keep_out(&mut self, node: u32, nodes: &[(NodeId, Option<BootId>)]) -> Result<(), Violation> {
        trace!(self, "node {node} keeps out {nodes:?}");
        let now_ms = self.now_ms;
        if let Some(cmand) = &mut self.machine(node).cmand {
            let before = std::mem::take(&mut cmand.kept_out);
            let since = |known: &NodeId, boot: &Option<BootId>| {
                let mut before = before.iter();
                let same = before.find(|(other, same, _)| (other, same) == (known, boot));
                same.map_or(now_ms, |(_, _, since)| *since)
            };
            let kept = nodes
                .iter()
                .map(|(node, boot)| (*node, *boot, since(node, boot)));
            cmand.kept_out = kept.collect();
        }
        if self.mistake != Some(Mistake::KeptIn) {
            self.member(node, |core, now, fx| core.keep_out(now, nodes, fx))?;
        }
        Ok(())
    }

    /// No view takes in an incarnation that one of its other members keeps out, and has for longer
    /// than a view takes to come about.
    fn check_kept_out(&self, view: &cmand_core::View) -> Result<(), Violation> {
        let old_ms = self.now_ms.saturating_sub(DETECTION_MS * 5);
        let joined = view
            .members
            .iter()
            .filter(|member| view.joined.contains(&member.node));
        for new in joined {
            for other in view.members.iter().filter(|other| other.node != new.node) {
                let machine = self.machines.get(&other.node.0);
                let cmand = machine.and_then(|machine| machine.cmand.as_ref());
                let cmand = cmand.filter(|cmand| cmand.incarnation == other.incarnation.0);
                let mut kept = cmand.iter().flat_map(|cmand| &cmand.kept_out);
                if kept.any(|(node, boot, since)| {
                    *node == new.node && boot.is_none_or(|boot| boot == new.boot) && *since < old_ms
                }) {
                    return broken(format!(
                        "view {} takes in node {}, which node {} keeps out",
                        view.number, new.node, other.node
                    ));
                }
            }
        }
        Ok(())
    }

    /// A link that fails costs no view: where nothing else fails, nobody does.
    fn check_links(&self, view: &cmand_core::View) -> Result<(), Violation> {
        // A joiner that adopts a new configuration becomes a new incarnation. A ballot that was
        // already under way can still admit the old one, which then fails.
        let is_replaced = |member: cmand_core::Member| {
            let cmand = self.machines[&member.node.0].cmand.as_ref();
            cmand.is_some_and(|cmand| cmand.incarnation != member.incarnation.0)
        };
        let mut departed = view.departed.iter();
        let failed =
            departed.find(|gone| gone.why == Departure::NodeFailed && !is_replaced(gone.member));
        match failed {
            Some(gone) if self.plan.links > 1 && self.plan.is_calm() && !self.healed => {
                broken(format!(
                    "view {} is without node {}, and only links have failed",
                    view.number, gone.member.node
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn tell_subscribers(&mut self, node: u32, news: &News) {
        let Some(cmand) = &self.machine(node).cmand else {
            return;
        };
        let own = (Who::Cmand, cmand.process);
        for client in cmand.subscribers.clone() {
            self.say_to(node, own, client, Line::News(news.clone()));
        }
    }

    fn tell_owner(&mut self, node: u32, group: &str, news: News) {
        let Some(cmand) = &self.machine(node).cmand else {
            return;
        };
        let own = (Who::Cmand, cmand.process);
        if let Some(owner) = cmand.owners.get(group).copied() {
            self.say_to(node, own, owner, Line::News(news));
        }
    }

    /// Takes what a client says to cmand.
    pub(super) fn tell_cmand(
        &mut self,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(());
        };
        let own = (Who::Cmand, cmand.process);

        let result = match line {
            Line::Ask(Ask::Subscribe) => {
                cmand.subscribers.push(from);
                if cmand.expelled {
                    self.say_to(node, own, from, Line::News(News::Expelled));
                    return Ok(());
                }
                let (view, quorate) = (cmand.view.clone(), cmand.quorate);
                if let Some(view) = view {
                    self.say_to(node, own, from, Line::News(News::View(view)));
                }
                if let Some(quorate) = quorate {
                    self.say_to(node, own, from, Line::News(News::Quorum(quorate)));
                }
                return Ok(());
            }
            Line::Ask(Ask::Join(group)) => {
                if let Some(owner) = cmand.owners.get(&group) {
                    return broken(format!("node {node}: {group} is {owner:?}'s already"));
                }
                cmand.owners.insert(group.clone(), from);
                self.member(node, |core, now, fx| core.join_group(now, &group, fx))?
            }
            Line::Ask(Ask::Leave(group)) => {
                self.member(node, |core, now, fx| core.leave_group(now, &group, fx))?
            }
            Line::Ask(Ask::WatchEnded(ended)) => {
                cmand.watcher = Some(from);
                self.member(node, |core, now, _| core.watch_ended(now, &ended))?;
                return Ok(());
            }
            Line::Ask(Ask::Probe(number, other, boot)) => {
                let token = from.1 << 32 | number;
                if let Some(Err(error)) =
                    self.member(node, |it, now, fx| it.probe(now, token, other, boot, fx))?
                {
                    self.answer_probe(node, token, Err(error.to_string()));
                }
                return Ok(());
            }
            Line::Ask(Ask::WatchTies) => {
                cmand.tie_breaker = Some(from);
                self.tell_tie(node);
                return Ok(());
            }
            Line::Ask(Ask::TieBroken(tie, fencing)) => {
                if cmand.tie == Some(tie) {
                    self.believe_again(node);
                }
                self.member(node, |core, now, fx| {
                    core.confirm_fenced(now, &tie, fencing, fx);
                })?;
                return Ok(());
            }
            Line::Ask(Ask::KeepListed(view, victims)) => {
                cmand.core.keep_listed(view, &victims);
                cmand.service.changes.set_victims(&victims);
                return Ok(());
            }
            Line::Notice(input) => return self.wake_service(node, input),
            Line::Ask(Ask::Pong) => return self.ponged(node, from),
            Line::Ask(Ask::KeepOut(nodes)) => return self.keep_out(node, &nodes),
            Line::Ask(Ask::Send(group, payload)) => {
                self.member(node, |core, now, fx| core.send(now, &group, &payload, fx))?
            }
            Line::Gone => return self.client_gone(node, from),
            Line::News(_) | Line::Request(_) | Line::Fenced(_) | Line::State(..) => {
                return broken(format!("node {node}: {from:?} says {line:?} to cmand"));
            }
        };
        match result {
            None | Some(Ok(())) => {}

            // The membership that the request is about has ended meanwhile.
            Some(Err(
                cmand_core::RequestError::Ended
                | cmand_core::RequestError::AlreadyMember
                | cmand_core::RequestError::NotMember,
            )) => self.say_to(node, own, from, Line::News(News::Refused)),
            Some(Err(error)) => return broken(format!("node {node}: {from:?}: {error}")),
        }
        Ok(())
    }

    /// A client that ended without leaving its groups has failed in them.
    fn client_gone(&mut self, node: u32, client: Process) -> Result<(), Violation> {
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(());
        };
        cmand.subscribers.retain(|other| *other != client);
        cmand.tie_breaker = cmand.tie_breaker.filter(|other| *other != client);
        cmand.core.client_gone(client.1);
        if cmand.watcher == Some(client) {
            cmand.watcher = None;
            self.member(node, |core, now, _| core.watch_ended(now, &[]))?;
        }
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(());
        };
        let groups = cmand.owners.iter().filter(|(_, owner)| **owner == client);
        let groups: Vec<String> = groups.map(|(group, _)| group.clone()).collect();
        for group in groups {
            if let Some(cmand) = &mut self.machine(node).cmand {
                cmand.owners.remove(&group);
            }
            // Fails only when the membership has ended already.
            let _ = self.member(node, |core, now, fx| core.fail_group(now, &group, fx))?;
        }
        Ok(())
    }

    /// Tells the kernel something, behind what it was told before.
    pub(super) fn update(&mut self, node: u32, update: Update) {
        let delay = self.random.within(0, self.plan.daemon_ms);
        let Some(process) = self.running(node, Who::Cmand) else {
            return;
        };
        let now_ms = self.now_ms;
        let last = &mut self.machine(node).last_update_ms;
        *last = (*last).max(now_ms + delay);
        let (at, process) = (*last, process.1);
        self.at(
            at,
            Event::Update {
                node,
                process,
                update,
            },
        );
    }

    /// The kernel hears of nodes, as `node-set` and `cluster-set` have it.
    pub(super) fn updated(
        &mut self,
        node: u32,
        process: u64,
        update: Update,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Cmand) != Some((Who::Cmand, process)) {
            return Ok(());
        }
        match update {
            Update::Own(incarnation) => {
                trace!(self, "node {node}: the kernel is {incarnation:x}");
                self.forget_peers(node);
                self.machine(node).kernel.incarnation = incarnation;
                let order = self.incarnations.len();
                self.incarnations
                    .entry((node, incarnation))
                    .or_insert(order);
                Ok(())
            }
            Update::Node {
                other,
                incarnation,
                up,
            } => self.configure(node, other, incarnation, up),
            Update::BestLink { other, link } => self.prefer(node, other, link),
            Update::Key(key) => {
                self.machine(node).kernel_key = key;
                Ok(())
            }
            Update::Quorum(quorate) => self.set_quorate(node, quorate),
        }
    }

    /// The kernel hears whether it may act.
    pub(super) fn set_quorate(&mut self, node: u32, quorate: bool) -> Result<(), Violation> {
        trace!(
            self,
            "node {node}: the kernel hears that quorate is {quorate}"
        );
        let kernel = &mut self.machine(node).kernel;
        kernel.quorate = quorate;
        kernel.flaps = false;
        if let Some(space) = &mut kernel.space {
            space.set_quorate(quorate);
        }
        self.settle(node)
    }
}
