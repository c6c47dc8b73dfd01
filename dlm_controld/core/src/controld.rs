// SPDX-License-Identifier: GPL-2.0-only
//! All lockspaces of this node, and what they have in common: the view, quorum,
//! fencing and the own group.
//!
//! Every input may let any lockspace go on, so each ends in [`Controld::advance`],
//! which takes the lockspaces by name and does what their state allows.

mod commands;
mod conditions;
mod nodes;
mod resync;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::protocols::DLM_CONTROLD;

use crate::BootId;
use crate::Departure;
use crate::GROUP_PREFIX;
use crate::GroupView;
use crate::Instant;
use crate::NodeId;
use crate::View;
use crate::effect::DropReason;
use crate::effect::Effect;
use crate::effect::Notice;
use crate::effect::OddRequest;
use crate::effect::Start;
use crate::fencing::ACCUSE_AGAIN_MS;
use crate::fencing::FenceState;
use crate::fencing::Fencing;
use crate::in_tree::Module;
use crate::lockspace::Join;
use crate::lockspace::Kernel;
use crate::lockspace::Lockspace;
use crate::lockspace::Ready;
use crate::lockspace::Stage;
use crate::lockspace_group;
use crate::own_group::Agreement;
use crate::own_group::Introduction;
use crate::own_group::OWN_GROUP;
use crate::own_group::OwnGroup;
use crate::report::LockspaceReport;
use crate::report::Wait;
use crate::runs::Runs;
use crate::wire::Directory;
use crate::wire::Message;
use crate::wire::WEIGHT_MAX;

use conditions::Step;
use resync::Resync;

pub use resync::Found;
pub use resync::Phase;

/// `EACCES`: the result of a join that cmand refuses.
const EACCES: i32 = 13;

/// The node's settings, which the daemon needs before it begins.
#[derive(Debug, Clone)]
pub struct Config {
    /// Id of this node in the configuration.
    pub node: NodeId,
    /// Shares of every directory that this node keeps; see [`Directory::weight`].
    pub weight: u32,
    /// Lockspaces that are to have no directory.
    pub nodir: BTreeSet<String>,
    /// The lock manager in the kernel.
    pub module: Module,
}

impl Config {
    /// The default settings of a node.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            weight: Directory::default().weight,
            nodir: BTreeSet::new(),
            module: Module::Conclave,
        }
    }
}

/// dlm_controld's decisions on one node.
#[derive(Debug)]
pub struct Controld {
    config: Config,
    view: Option<View>,
    quorate: bool,
    /// See [`Controld::handle_remnant`].
    is_remnant: bool,
    halted: bool,
    /// This node cannot write to shared storage yet.
    awaits_unfencing: bool,
    fencing: Fencing,
    own: OwnGroup,
    runs: Runs,
    lockspaces: BTreeMap<String, Lockspace>,
    /// Joins that the kernel has asked for.
    joins: u64,
    /// The wait condition last reported for each lockspace.
    told: BTreeMap<String, Wait>,
    resync: Option<Resync>,
}

impl Controld {
    /// A daemon that knows nothing yet.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            config,
            view: None,
            quorate: false,
            is_remnant: false,
            halted: false,
            awaits_unfencing: false,
            fencing: Fencing::default(),
            own: OwnGroup::default(),
            runs: Runs::default(),
            lockspaces: BTreeMap::new(),
            joins: 0,
            told: BTreeMap::new(),
            resync: None,
        }
    }

    /// Begins: joins the own group.
    pub fn handle_begin(&mut self, fx: &mut Vec<Effect>) {
        fx.push(Effect::GroupJoin {
            group: OWN_GROUP.into(),
        });
    }

    /// A new cluster view.
    pub fn handle_view(&mut self, now: Instant, view: View, fx: &mut Vec<Effect>) {
        self.set_nodes(&view, fx);
        self.fencing.handle_view(&view);
        self.view = Some(view);
        self.advance(now, fx);
    }

    /// The quorum state as this node sees it.
    pub fn handle_quorum(&mut self, now: Instant, quorate: bool, fx: &mut Vec<Effect>) {
        (self.quorate, self.is_remnant) = (quorate, false);
        self.advance(now, fx);
    }

    /// Until the next [`Self::handle_quorum`], this node is inquorate only because others left
    /// cleanly. Lockspaces that have run here continue, so that their users can stop.
    pub fn handle_remnant(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.is_remnant = true;
        self.advance(now, fx);
    }

    /// Takes the latest state from fenced. A lockspace that waited for a node to be fenced may go
    /// on.
    pub fn handle_fence(&mut self, now: Instant, state: FenceState, fx: &mut Vec<Effect>) {
        self.fencing.handle_state(state);
        let unfenced = self.lockspaces.values().flat_map(Lockspace::unfenced);
        self.fencing
            .accuse_after_restart(now, unfenced, self.view.as_ref());
        self.advance(now, fx);
    }

    /// Whether this node has yet to unfence itself. While it has, new lockspaces wait outside their
    /// groups, where they hold up no other node. Takes effect with the next [`Self::handle_fence`].
    pub fn set_awaits_unfencing(&mut self, awaits: bool) {
        self.awaits_unfencing = awaits;
    }

    /// A view of a joined group.
    pub fn handle_group(&mut self, now: Instant, group: &GroupView, fx: &mut Vec<Effect>) {
        if group.group == OWN_GROUP {
            self.own_group_view(now, group, fx);
        } else if let Some(name) = group.group.strip_prefix(GROUP_PREFIX) {
            self.lockspace_group_view(now, name, group, fx);
        }
        self.advance(now, fx);
    }

    /// A message to a joined group.
    pub fn handle_message(
        &mut self,
        now: Instant,
        group: &str,
        from: NodeId,
        payload: &[u8],
        fx: &mut Vec<Effect>,
    ) {
        match Message::decode(payload) {
            Ok(message) => self.take_message(now, group, from, message, fx),
            Err(error) => dropped(group, from, error.into(), fx),
        }
        self.advance(now, fx);
    }

    /// A program or file system creates a lockspace and waits.
    pub fn handle_join(&mut self, now: Instant, name: &str, flags: u32, fx: &mut Vec<Effect>) {
        if let Some(lockspace) = self.lockspaces.get_mut(name) {
            if !lockspace.is_unwanted() {
                // Either a listing has shown this join already, or the leave before it was lost.
                // Only the kernel knows which.
                self.handle_lost(now);
                return odd(name, OddRequest::SecondJoin, fx);
            }
            // The task that left the lockspace, or waited to join it, was killed, and the kernel
            // has released the lockspace. The new task must not wait for the answer to the killed
            // task.
            self.joins += 1;
            lockspace.incarnation = self.joins;
            lockspace.again = Some(flags);
            lockspace.abandoned = true;
            lockspace.join = Join::Closed;
            odd(name, OddRequest::JoinWhileLeaving, fx);
            return self.advance(now, fx);
        }
        self.joins += 1;
        self.lockspaces
            .insert(name.to_owned(), Lockspace::new(name, flags, self.joins));
        self.announce(fx);
        self.advance(now, fx);
    }

    /// The last user releases a lockspace and waits.
    pub fn handle_leave(&mut self, now: Instant, name: &str, recover: bool, fx: &mut Vec<Effect>) {
        match self.lockspaces.get_mut(name) {
            // The repeated join has not begun: there is nothing to leave.
            Some(lockspace) if lockspace.again.is_some() => {
                lockspace.again = None;
                fx.push(Effect::Answer {
                    lockspace: name.to_owned(),
                    incarnation: lockspace.incarnation,
                    result: 0,
                });
            }
            Some(lockspace) if lockspace.leave.is_none() => lockspace.leave = Some(recover),
            Some(_) => {
                return odd(name, OddRequest::SecondLeave, fx);
            }
            None => {
                odd(name, OddRequest::LeaveWithoutJoin, fx);
                return fx.push(Effect::Answer {
                    lockspace: name.to_owned(),
                    incarnation: 0,
                    result: 0,
                });
            }
        }
        self.advance(now, fx);
    }

    /// An [`Effect::Answer`] found no waiting task: the task was killed. The kernel may have asked
    /// for another lockspace of the same name since; that lockspace is not affected.
    pub fn handle_abandoned(
        &mut self,
        now: Instant,
        name: &str,
        incarnation: u64,
        fx: &mut Vec<Effect>,
    ) {
        if let Some(lockspace) = self.lockspaces.get_mut(name)
            && lockspace.incarnation == incarnation
        {
            lockspace.again = None;
            lockspace.abandoned = true;
            lockspace.join = Join::Closed;
            self.advance(now, fx);
        }
    }

    /// cmand does not let this node join a lockspace's group.
    pub fn handle_join_refused(&mut self, now: Instant, name: &str, fx: &mut Vec<Effect>) {
        let joining = self
            .lockspaces
            .get(name)
            .is_some_and(|ls| ls.stage == Stage::Joining);
        if joining {
            self.finish(name, -EACCES, fx);
            self.advance(now, fx);
        }
    }

    /// The kernel has stopped a lockspace.
    pub fn handle_stopped(&mut self, now: Instant, name: &str, fx: &mut Vec<Effect>) {
        if let Some(lockspace) = self.lockspaces.get_mut(name)
            && lockspace.kernel == Kernel::Stopping
        {
            lockspace.kernel = Kernel::Stopped;
            lockspace.recovering = false;
        }
        self.advance(now, fx);
    }

    /// The kernel accepted a start.
    pub fn handle_started(&mut self, now: Instant, name: &str, fx: &mut Vec<Effect>) {
        if let Some(lockspace) = self.lockspaces.get_mut(name) {
            lockspace.starting = false;
            if lockspace.join == Join::Open {
                lockspace.join = Join::Closed;
                fx.push(Effect::Answer {
                    lockspace: name.to_owned(),
                    incarnation: lockspace.incarnation,
                    result: 0,
                });
            }
        }
        self.advance(now, fx);
    }

    /// The kernel refused a start. A joining task gets the error. A lockspace that ran before
    /// cannot go on, and its peers wait for it.
    pub fn handle_start_failed(
        &mut self,
        now: Instant,
        name: &str,
        result: i32,
        fx: &mut Vec<Effect>,
    ) {
        let Some(lockspace) = self.lockspaces.get_mut(name) else {
            return;
        };
        lockspace.starting = false;
        if lockspace.join == Join::Closed {
            let lockspace = name.to_owned();
            return fx.push(Effect::Notice(Notice::Stuck { lockspace, result }));
        }
        lockspace.join = Join::Closed;
        lockspace.abandoned = true;
        lockspace.kernel = Kernel::Stopped;
        fx.push(Effect::Answer {
            lockspace: name.to_owned(),
            incarnation: lockspace.incarnation,
            result,
        });
        self.advance(now, fx);
    }

    /// A recovery ended well; a stop that was asked for since makes that void.
    pub fn handle_recovered(&mut self, name: &str) {
        if let Some(lockspace) = self.lockspaces.get_mut(name)
            && lockspace.kernel == Kernel::Started
        {
            lockspace.recovering = false;
            // Nodes that departed since belong to the next change.
            let departed = &lockspace.departed;
            lockspace.failures.retain(|node, _| departed.contains(node));
        }
    }

    /// The time asked for by [`Controld::next_timeout`] has come.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.accuse_due(now, fx);
    }

    /// When [`Controld::handle_timeout`] wants to be called.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.fencing.next_due()
    }

    /// Stops everything for good: this node has lost what it needs to decide.
    pub fn halt(&mut self, fx: &mut Vec<Effect>) {
        self.halted = true;
        for (name, lockspace) in &mut self.lockspaces {
            if lockspace.kernel == Kernel::Started {
                stop(name, lockspace, false, fx);
            } else if lockspace.started.is_some() {
                // A lockspace that was stopped with `stays` may still work on unshared resources.
                fx.push(Effect::Stop {
                    lockspace: name.clone(),
                    stays: false,
                });
            }
        }
    }

    /// Whether this node has lockspaces, in whatever state.
    #[must_use]
    pub fn has_lockspaces(&self) -> bool {
        !self.lockspaces.is_empty()
    }

    /// Whether this lockspace exists, in any state.
    #[must_use]
    pub fn has_lockspace(&self, name: &str) -> bool {
        self.lockspaces.contains_key(name)
    }

    /// The agreed protocol.
    #[must_use]
    pub fn protocol(&self) -> Option<u16> {
        self.own.running()
    }

    /// Nodes that run this daemon.
    pub fn daemons(&self) -> impl Iterator<Item = NodeId> {
        self.own.members().iter().copied()
    }

    /// The cluster view.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// Whether this node may act for the cluster.
    #[must_use]
    pub fn is_quorate(&self) -> bool {
        self.quorate
    }

    /// The latest state from fenced.
    #[must_use]
    pub fn fence_state(&self) -> &FenceState {
        self.fencing.state()
    }

    /// Nodes whose daemon failed and that are not known to be fenced.
    #[must_use]
    pub fn accused(&self) -> Vec<NodeId> {
        self.fencing.accused().into_keys().collect()
    }

    /// All lockspaces by name.
    #[must_use]
    pub fn report(&self) -> Vec<LockspaceReport> {
        self.lockspaces
            .iter()
            .map(|(name, lockspace)| self.report_one(name, lockspace))
            .collect()
    }

    fn own_group_view(&mut self, now: Instant, group: &GroupView, fx: &mut Vec<Effect>) {
        for (node, why) in &group.departed {
            self.runs.note_departure(*node);
            let holds = self.own.depart(*node);
            if holds && *why == Departure::ProcessFailed {
                self.accuse(now, *node);
            }
        }
        for node in &group.joined {
            self.fencing.absolve(*node);
        }
        self.own.set_members(
            group.number,
            &group.members,
            &group.joined,
            self.config.node,
        );
        if group.members.contains(&self.config.node) {
            let agreement = self.own.agree(DLM_CONTROLD);
            self.note_agreement(agreement, fx);
        }
        if group.members.contains(&self.config.node) && !group.joined.is_empty() {
            let message = Message::Protocol {
                range: DLM_CONTROLD,
                running: self.own.running(),
                holds: self.own.announced(),
                unfenced: self.fencing.accused(),
                view: group.number,
            };
            fx.push(Effect::Send {
                group: OWN_GROUP.into(),
                message,
            });
        }
    }

    fn lockspace_group_view(
        &mut self,
        now: Instant,
        name: &str,
        group: &GroupView,
        fx: &mut Vec<Effect>,
    ) {
        let Some(lockspace) = self.lockspaces.get_mut(name) else {
            return;
        };
        if !group.members.contains(&self.config.node) {
            lockspace.stage = Stage::Left;
            lockspace.change = None;
            return stop(name, lockspace, false, fx);
        }
        if lockspace.stage == Stage::Joining {
            lockspace.stage = Stage::Member;
        }
        let stays = !lockspace.is_unwanted();
        stop(name, lockspace, stays, fx);
        let joins = group.joined.contains(&self.config.node);
        // A daemon joins the own group only when its kernel has no lockspaces,
        // and cmand lets the one before fail there first: nothing is left.
        let is_back = |node: &&NodeId| self.own.members().contains(node);
        let lost = group.lost.iter().filter(|node| joins && !is_back(node));
        let lost: Vec<NodeId> = lost.copied().collect();
        let withdrawn = match self.config.module {
            Module::InTree { release_recover } if stays => {
                let (entries, releasing) = (&mut lockspace.entries, &lockspace.releasing);
                entries.note_change(group, releasing, release_recover)
            }
            Module::InTree { .. } | Module::Conclave => Vec::new(),
        };
        for node in lockspace.note_change(group, &lost) {
            self.accuse(now, node);
        }
        for node in withdrawn {
            self.fence_withdrawn(now, name, node);
        }
        fx.push(Effect::Notice(Notice::Changing {
            lockspace: name.to_owned(),
            change: group.number,
            members: group.members.clone(),
        }));
    }

    fn take_message(
        &mut self,
        now: Instant,
        group: &str,
        from: NodeId,
        message: Message,
        fx: &mut Vec<Effect>,
    ) {
        let name = group.strip_prefix(GROUP_PREFIX);
        let lockspace = name.and_then(|name| self.lockspaces.get_mut(name));
        match message {
            Message::Protocol {
                range,
                running,
                holds,
                unfenced,
                view,
            } if group == OWN_GROUP => {
                let introduction = Introduction {
                    range,
                    running,
                    view,
                };
                self.own.note_holds(from, holds);
                self.take_introduction(now, from, introduction, unfenced, fx);
            }
            Message::Holds { holds } if group == OWN_GROUP => {
                self.own.set_holds(from, holds, from == self.config.node);
            }
            Message::Start {
                change,
                fresh,
                directory,
            } if name.is_some() => {
                let pending = lockspace.and_then(|lockspace| lockspace.change.as_mut());
                // A message for an older change is void. None can be for a newer change, because
                // the group view comes first.
                if let Some(pending) = pending.filter(|pending| pending.number == change) {
                    pending.starts.insert(from, Ready { fresh, directory });
                }
            }
            Message::Leaving if name.is_some() => {
                if let Some(lockspace) = lockspace {
                    lockspace.releasing.insert(from);
                }
            }
            Message::Run { id, nodes, command } if group == OWN_GROUP => {
                if nodes.contains(&self.config.node) {
                    self.take_run(from, id, &command, fx);
                }
            }
            Message::Ran { id, ok } if group == OWN_GROUP => self.runs.note_result(&id, from, ok),
            Message::Protocol { .. }
            | Message::Run { .. }
            | Message::Ran { .. }
            | Message::Holds { .. }
            | Message::Start { .. }
            | Message::Leaving => dropped(group, from, DropReason::WrongGroup, fx),
        }
    }

    fn take_introduction(
        &mut self,
        now: Instant,
        from: NodeId,
        introduction: Introduction,
        unfenced: BTreeMap<NodeId, Option<BootId>>,
        fx: &mut Vec<Effect>,
    ) {
        if self.own.running().is_none() {
            let members = self.own.members();
            for (node, boot_id) in unfenced
                .into_iter()
                .filter(|(node, _)| !members.contains(node))
            {
                self.fencing.inherit(now, node, boot_id, self.view.as_ref());
            }
        }
        let agreement = self.own.introduce(from, introduction, DLM_CONTROLD);
        self.note_agreement(agreement, fx);
    }

    fn note_agreement(&mut self, agreement: Agreement, fx: &mut Vec<Effect>) {
        match agreement {
            Agreement::Pending => {}
            Agreement::Agreed(version) => fx.push(Effect::Notice(Notice::Agreed { version })),
            Agreement::Refused(version) => fx.push(Effect::Notice(Notice::Refused { version })),
        }
    }

    /// Tells the others when this node begins or ceases to have lockspaces.
    fn announce(&mut self, fx: &mut Vec<Effect>) {
        let holds = self.has_lockspaces();
        let is_member = self.own.members().contains(&self.config.node);
        if is_member && holds != self.own.announced() {
            self.own.announce(holds);
            let message = Message::Holds { holds };
            fx.push(Effect::Send {
                group: OWN_GROUP.into(),
                message,
            });
        }
    }

    /// Has a node fenced whose daemon failed: the lowest of the others asks at
    /// once, the rest only if that is not heard.
    fn accuse(&mut self, now: Instant, node: NodeId) {
        let accused = |other: &&NodeId| **other == node || self.fencing.is_accused(**other);
        let lowest = self.own.members().iter().find(|other| !accused(other));
        let at_once = lowest == Some(&self.config.node);
        let due = if at_once {
            now
        } else {
            now.after(ACCUSE_AGAIN_MS)
        };
        self.fencing.accuse(due, node, self.view.as_ref());
    }

    fn accuse_due(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        if self.halted {
            return;
        }
        for (node, boot_id) in self.fencing.take_due(now) {
            let reason = self.fencing.reason(node);
            fx.push(Effect::Fence {
                node,
                boot_id,
                reason,
            });
        }
    }

    /// Does whatever the state allows.
    fn advance(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        self.note_fenced();
        self.accuse_due(now, fx);
        self.renew_nodes(fx);
        let names: Vec<String> = self.lockspaces.keys().cloned().collect();
        for name in names {
            self.advance_group(&name, fx);
            self.advance_kernel(&name, fx);
        }
        self.announce(fx);
    }

    fn note_fenced(&mut self) {
        for lockspace in self.lockspaces.values_mut() {
            for (node, failure) in &mut lockspace.failures {
                let is_fenced = self.fencing.is_fenced(*node, failure.cause);
                let is_victim = self.fencing.is_victim(*node, failure.cause);
                failure.fenced = (failure.fenced || is_fenced) && !is_victim;
            }
        }
    }

    /// Joins and leaves the lockspace's group.
    fn advance_group(&mut self, name: &str, fx: &mut Vec<Effect>) {
        let may_join = self.may_join();
        let Some(lockspace) = self.lockspaces.get_mut(name) else {
            return;
        };
        let unwanted = lockspace.is_unwanted();
        let group = lockspace_group(name);
        match lockspace.stage {
            Stage::Waiting if unwanted => self.finish(name, 0, fx),
            Stage::Waiting if may_join => {
                lockspace.stage = Stage::Joining;
                fx.push(Effect::GroupJoin { group });
            }
            // After a leave the others go on; a start that is still on its way to
            // this kernel would then be of a membership that is over.
            Stage::Member if unwanted && !lockspace.starting => {
                lockspace.stage = Stage::Leaving;
                if lockspace.leave == Some(true) {
                    let message = Message::Leaving;
                    fx.push(Effect::Send {
                        group: group.clone(),
                        message,
                    });
                }
                fx.push(Effect::GroupLeave { group });
            }
            Stage::Left if lockspace.kernel == Kernel::Stopped => self.finish(name, 0, fx),
            Stage::Waiting | Stage::Joining | Stage::Member | Stage::Leaving | Stage::Left => {}
        }
    }

    /// Sends START and starts the kernel.
    fn advance_kernel(&mut self, name: &str, fx: &mut Vec<Effect>) {
        loop {
            let Some(lockspace) = self.lockspaces.get(name) else {
                self.told.remove(name);
                return;
            };
            lockspace.assert_stopped_for_change();
            let step = self.next_step(lockspace);
            self.assert_may_take(&step, lockspace);
            let Some(lockspace) = self.lockspaces.get_mut(name) else {
                return;
            };
            match step {
                Step::Wait(wait) => return self.tell(name, wait, fx),
                Step::Send => {
                    let fresh = lockspace.is_fresh();
                    let directory = Directory {
                        weight: self.config.weight,
                        nodir: lockspace.nodir || self.config.nodir.contains(name),
                    };
                    let Some(change) = lockspace.change.as_mut() else {
                        return;
                    };
                    change.sent = true;
                    let message = Message::Start {
                        change: change.number,
                        fresh,
                        directory,
                    };
                    fx.push(Effect::Send {
                        group: lockspace_group(name),
                        message,
                    });
                }
                Step::Start => fx.extend(start(name, lockspace)),
            }
        }
    }

    /// Says what a lockspace waits for, when that is new.
    fn tell(&mut self, name: &str, wait: Wait, fx: &mut Vec<Effect>) {
        if self.told.get(name) != Some(&wait) {
            self.told.insert(name.to_owned(), wait.clone());
            fx.push(Effect::Notice(Notice::Waiting {
                lockspace: name.to_owned(),
                wait,
            }));
        }
    }

    /// Ends a lockspace: cleans up and answers the task that waits in the kernel.
    fn finish(&mut self, name: &str, result: i32, fx: &mut Vec<Effect>) {
        let Some(lockspace) = self.lockspaces.remove(name) else {
            return;
        };
        self.told.remove(name);
        fx.push(Effect::Forget {
            lockspace: name.to_owned(),
        });
        let (lockspace_name, incarnation) = (name.to_owned(), lockspace.incarnation);
        if let Some(flags) = lockspace.again {
            // Any task that waits in the kernel by now waits to join.
            let next = Lockspace::new(name, flags, incarnation);
            self.lockspaces.insert(lockspace_name, next);
            return self.advance_group(name, fx);
        }
        if lockspace.leave.is_some() {
            fx.push(Effect::Answer {
                lockspace: lockspace_name,
                incarnation,
                result: 0,
            });
        } else if lockspace.join == Join::Open {
            fx.push(Effect::Answer {
                lockspace: lockspace_name,
                incarnation,
                result,
            });
        }
    }
}

/// Stops the kernel unless it is stopped or told to stop.
fn stop(name: &str, lockspace: &mut Lockspace, stays: bool, fx: &mut Vec<Effect>) {
    if lockspace.kernel == Kernel::Started {
        lockspace.kernel = Kernel::Stopping;
        fx.push(Effect::Stop {
            lockspace: name.to_owned(),
            stays,
        });
    }
}

/// Starts the kernel with the pending change.
fn start(name: &str, lockspace: &mut Lockspace) -> Option<Effect> {
    let change = lockspace.change.take()?;
    let figures = lockspace.figures(&change);
    let renewed = change
        .members
        .iter()
        .filter(|node| lockspace.departed.contains(node));
    let weight = |(node, ready): (&NodeId, &Ready)| (*node, ready.directory.weight.min(WEIGHT_MAX));
    let start = Start {
        lockspace: name.to_owned(),
        id: lockspace.id,
        change: change.number,
        renewed: renewed.copied().collect(),
        weights: change.starts.iter().map(weight).collect(),
        nodir: change.starts.values().any(|ready| ready.directory.nodir),
        members: change.members,
        failed: lockspace.failures.keys().copied().collect(),
        released: lockspace.released(),
    };
    lockspace.departed.clear();
    lockspace.entries.start(&start.members);
    lockspace.nodir = start.nodir;
    lockspace.started = Some(figures);
    lockspace.kernel = Kernel::Started;
    lockspace.starting = true;
    lockspace.recovering = true;
    Some(Effect::Start(start))
}

fn odd(name: &str, what: OddRequest, fx: &mut Vec<Effect>) {
    let lockspace = name.to_owned();
    fx.push(Effect::Notice(Notice::Odd { lockspace, what }));
}

fn dropped(group: &str, from: NodeId, reason: DropReason, fx: &mut Vec<Effect>) {
    fx.push(Effect::Notice(Notice::Dropped {
        group: group.to_owned(),
        from,
        reason,
    }));
}
