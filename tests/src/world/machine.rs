// SPDX-License-Identifier: GPL-2.0-only
//! One machine: power, its kernel, and what the kernel wants done.

use std::collections::BTreeMap;

use cmand_core::RememberedConfig;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::recovery::State;
use dlm_core::lockcore::shard::Received;
use dlm_core::lockcore::shard::Sweep;
use dlm_core::lockcore::wire::header::{Command, Header};
use dlm_core::lockcore::wire::message::{Message, Route};
use dlm_core::lockcore::wire::rcom::{self, Rcom, RcomKind};
use dlm_core::platform::{code, fail};
use fenced_core::node::Stored;

use super::daemon::{Daemon, LOCKSPACE};
use super::disk::Disk;
use super::fencing::Fenced;
use super::keys::FIRST_KEY;
use super::membership::Cmand;
use super::process::{Process, Who};
use super::watchdog::Watchdog;
use super::{Event, World, trace};
use crate::Feature;
use crate::kernel::{Effect, Kernel, Link};
use crate::truth::{Truth, Violation, broken};

/// One recovery step in this many is followed by a moment without quorum.
const FLAP_ONE_IN: u64 = 23;

/// Such a moment is shorter, ms.
const FLAP_MS: u64 = 40;

/// Where a node stands with the lockspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mount {
    /// The machine does not have the lockspace.
    Out,
    /// A client has created it, and waits for the daemon.
    Joining,
    /// The machine has the lockspace, and clients use it.
    In,
    /// Clients use it no more, and the machine waits for the daemon.
    Leaving,
}

/// A lock of a node that lost its power, which others may not have recovered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lost {
    pub(super) resource: u64,
    node: u32,
    /// Incarnation of the node that had it.
    incarnation: u64,
}

/// Whether an agent said that it had ended this incarnation of a machine, and had not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lie {
    /// No agent has said so wrongly.
    None,
    /// An agent is about to say so, or has.
    Told,
    /// The fence domain believes it.
    Believed,
}

/// One machine; everything but power, boot number, place and disk belongs to its present boot.
pub(super) struct Machine {
    pub(super) up: bool,
    /// The number of the machine's boot, from 1.
    pub(super) boot: u32,
    pub(super) side: u32,
    /// Whether its configuration file lists only itself, in this incarnation of the machine.
    pub(super) own_file: bool,
    /// The cluster's configuration file on its disk, as an index of all files.
    pub(super) file: usize,
    /// The number of the key in its key file.
    pub(super) key: u8,
    pub(super) staged_key: Option<u8>,
    /// The key from which its kernel's session keys and death notices are derived.
    pub(super) kernel_key: u8,
    /// The state that cmand keeps on disk.
    pub(super) memory: (u64, RememberedConfig),
    /// The state that fenced keeps on disk.
    pub(super) fence_files: Stored,
    pub(super) disk: Disk,
    /// An agent has reported success, and left this boot running.
    pub(super) is_spared: bool,
    /// When the domain recorded this boot as fabric-fenced.
    pub(super) cut_off_ms: Option<u64>,
    pub(super) is_unfenced: bool,
    /// The operator knows that it was fabric-fenced in some boot.
    pub(super) is_watched: bool,
    /// Nothing runs until then, as on a virtual machine that gets no time.
    pub(super) paused_until: u64,
    /// Daemons that are stopped, and until when.
    pub(super) hangs: BTreeMap<Process, u64>,
    pub(super) kernel: Kernel,
    /// The daemons that start with the next cmand.
    pub(super) wanted: Vec<Who>,
    pub(super) cmand: Option<Cmand>,
    pub(super) fenced: Option<Fenced>,
    pub(super) daemon: Option<Daemon>,
    pub(super) mount: Mount,
    /// An orderly shutdown has begun.
    pub(super) is_stopping: bool,
    /// When the last line from one daemon to another arrives.
    pub(super) line_ms: BTreeMap<(Who, Who), u64>,
    pub(super) last_update_ms: u64,
    pub(super) last_report_ms: u64,
    /// Since it has the lockspace: last generation, slots, and whether callbacks are kept back.
    pub(super) generation: u32,
    pub(super) slots: BTreeMap<u32, u16>,
    pub(super) done: bool,
    pub(super) holds: bool,
    /// The locks that other nodes had when they failed, until a recovery without them has ended
    /// here.
    pub(super) mourned: Vec<Lost>,
    pub(super) lie: Lie,
    pub(super) watchdog: Watchdog,
}

impl Machine {
    /// A machine that has never had power, with empty disks.
    pub(super) fn off() -> Self {
        Self {
            up: false,
            boot: 0,
            side: 0,
            own_file: false,
            file: 0,
            key: FIRST_KEY,
            staged_key: None,
            kernel_key: FIRST_KEY,
            memory: (0, RememberedConfig::Nothing),
            fence_files: Stored::default(),
            disk: Disk::default(),
            is_spared: false,
            cut_off_ms: None,
            is_unfenced: false,
            is_watched: false,
            paused_until: 0,
            hangs: BTreeMap::new(),
            kernel: Kernel::default(),
            wanted: Vec::new(),
            cmand: None,
            fenced: None,
            daemon: None,
            mount: Mount::Out,
            is_stopping: false,
            line_ms: BTreeMap::new(),
            last_update_ms: 0,
            last_report_ms: 0,
            generation: 0,
            slots: BTreeMap::new(),
            done: false,
            holds: false,
            mourned: Vec::new(),
            lie: Lie::None,
            watchdog: Watchdog::default(),
        }
    }

    /// The same machine, with nothing left of its present incarnation.
    fn anew(&self, up: bool, boot: u32) -> Self {
        Self {
            up,
            boot,
            side: self.side,
            own_file: false,
            file: self.file,
            key: self.key,
            staged_key: self.staged_key,
            memory: self.memory,
            fence_files: Stored {
                state: self.fence_files.state.clone(),
                ..Stored::default()
            },
            disk: self.disk,
            is_watched: self.is_watched,
            ..Self::off()
        }
    }

    /// Whether it is quorate, knows of no victim, and has a running lockspace.
    pub(super) fn is_locking(&self) -> bool {
        self.kernel.quorate
            && self
                .fenced
                .as_ref()
                .is_some_and(|it| it.victims().is_empty())
            && self
                .kernel
                .space
                .as_ref()
                .is_some_and(|it| it.recovery.state() == State::Running)
    }

    /// A problem that remains at the end of a run.
    pub(super) fn unrest(&self) -> Option<Unrest<'_>> {
        let Some(space) = self.kernel.space.as_ref().filter(|_| self.up) else {
            return why(move || {
                let controld = self
                    .daemon
                    .as_ref()
                    .map(|daemon| daemon.core.lockspaces().report());
                format!(
                    "up: {} has no lockspace, {:?}, {:?}, {controld:?}",
                    self.up,
                    self.mount,
                    self.links()
                )
            });
        };
        if self.is_stopping {
            return why(|| "has not shut down".to_owned());
        }
        if self.lie == Lie::Believed {
            return why(|| "runs on although an agent said that it had ended".to_owned());
        }
        let victims = self.fenced.as_ref().map(Fenced::victims);
        if victims.as_ref().is_none_or(|victims| !victims.is_empty()) {
            return why(move || format!("has victims {victims:?}"));
        }
        let expelled = self.cmand.as_ref().is_none_or(|cmand| cmand.expelled);
        if expelled || self.mount != Mount::In || space.recovery.state() != State::Running {
            return why(move || {
                format!(
                    "is {:?}, status {:#x}, waits for {:?}, {:?}, expelled: {expelled}, {:?}, {:?}",
                    space.recovery.state(),
                    space.recovery.status_bits(),
                    space.recovery.waits_for(),
                    self.mount,
                    self.links(),
                    self.daemon
                        .as_ref()
                        .map(|daemon| daemon.core.lockspaces().report())
                )
            });
        }
        for (node, link) in &self.kernel.links {
            if link.machine.peer().unacked() > 0 || !link.held.is_empty() {
                return why(move || format!("packets for or of node {node} are under way"));
            }
        }
        let mut left = None;
        space.each(|shard, _| {
            let counts = shard.counts();
            if (counts.locks, counts.resources, counts.records, counts.saved) != (0, 0, 0, 0) {
                left = why(move || format!("still has {counts:?}"));
            }
        });
        left
    }

    /// Each connection in a line.
    fn links(&self) -> Vec<(&u32, String)> {
        let links = self.kernel.links.iter();
        links.map(|(node, link)| (node, link.describe())).collect()
    }
}

/// Says in words what is not at rest. It is looked for after each event at the end of a run and
/// told once, so the words are made when somebody reads them.
pub(super) type Unrest<'a> = Box<dyn FnOnce() -> String + 'a>;

fn why<'a>(words: impl FnOnce() -> String + 'a) -> Option<Unrest<'a>> {
    Some(Box::new(words))
}

impl World {
    pub(super) fn link(&mut self, node: u32, with: u32) -> Option<&mut Link> {
        self.machines.get_mut(&node)?.kernel.links.get_mut(&with)
    }

    pub(super) fn machine(&mut self, node: u32) -> &mut Machine {
        self.machines.entry(node).or_insert_with(Machine::off)
    }

    /// Power, and a new incarnation.
    pub(super) fn boot(&mut self, node: u32) {
        if self.is_kept_off(node) {
            return self.after(1_000, Event::Boot { node });
        }
        let machine = self.machine(node);
        if machine.up {
            return;
        }
        let boot = machine.boot + 1;
        *machine = machine.anew(true, boot);
        self.lose_state(node);
        self.choose_file(node);
        if self.plan.has(Feature::Rotation) && self.random.percent(70) {
            self.copy_key(node);
        }
        trace!(self, "node {node} boots, boot {boot}");
        for who in [Who::Cmand, Who::Fenced, Who::Controld] {
            self.begin_later(node, who, 300);
        }
        let delay = self.random.within(0, 2_000);
        self.after(delay, Event::Mount { node, boot });
        let delay = self.random.within(1, 500);
        self.after(delay, Event::Client { node, boot });
        self.begin_programs(node);
        self.start_holder(node);
    }

    /// Somebody may have changed its file since it was last in a view; an operator corrects that.
    fn choose_file(&mut self, node: u32) {
        let knows_one = matches!(self.machine(node).memory.1, RememberedConfig::Digest(_));
        let percent = self.plan.own_file_percent;
        if self.healed || !knows_one || !self.random.percent(percent) {
            return;
        }
        let machine = self.machine(node);
        machine.own_file = true;
        let boot = machine.boot;
        trace!(self, "node {node} has a file of its own");
        let pause = self.random.within(2_000, 10_000);
        self.after(pause, Event::Correct { node, boot });
    }

    /// The file of a machine is corrected, and it is started again.
    pub(super) fn correct_file(&mut self, node: u32) {
        trace!(self, "node {node}: the file is corrected");
        self.power_off(node);
        self.boot(node);
        self.machine(node).own_file = false;
    }

    /// No power: nothing it had counts any more.
    pub(super) fn power_off(&mut self, node: u32) {
        let machine = self.machine(node);
        if !machine.up {
            return;
        }
        let boot = machine.boot;
        let incarnation = machine.kernel.incarnation;
        *machine = machine.anew(false, boot);
        trace!(self, "node {node} is without power, boot {boot}");
        let kept = self
            .truth
            .of_node(node)
            .filter(|(_, lock)| Truth::is_kept(lock));
        let lost = kept.map(|(_, lock)| Lost {
            resource: lock.resource,
            node,
            incarnation,
        });
        let lost: Vec<Lost> = lost.collect();
        for machine in self.machines.values_mut().filter(|other| other.up) {
            machine.mourned.extend(&lost);
        }
        self.summary.crashes += 1;
        self.single_fault.note_power_off(node);
        self.truth.forget_node(node);
        self.posix.forget_node(node);
        self.truth.disturb();
        self.end_deceit();
        self.power_cut(node);
    }

    /// Lets allocations of the call that follows fail, if it is the time for it.
    pub(super) fn press(&mut self) {
        if self.now_ms < self.short_memory_until {
            fail::one_in(5, self.random.next_u64());
        }
    }

    /// A packet for a kernel. `false`: there was no memory for it.
    pub(super) fn deliver(
        &mut self,
        node: u32,
        from: u32,
        packet: &[u8],
    ) -> Result<bool, Violation> {
        let now_ms = self.now_ms;
        let Some(header) = Header::decode(packet) else {
            return broken(format!("node {from} sends nonsense: {packet:?}"));
        };
        self.press();
        let machine = self.machine(node);
        let ours = |space: &&mut crate::kernel::Space| space.recovery.id() == header.lockspace;
        let Some(space) = machine.kernel.space.as_mut().filter(ours) else {
            fail::after(None);
            self.answer_not_ready(node, from, &header, packet);
            return Ok(true);
        };
        let taken = match header.command {
            Command::Message => {
                let Some(message) = Message::decode(packet) else {
                    return broken(format!("node {from} sends no message: {packet:?}"));
                };
                let mut received = Received::Done;
                let receive = |shard: &mut crate::kernel::Locks, fx: &mut crate::kernel::Sink| {
                    shard.receive(now_ms, NodeId(from), &message, fx)
                };
                match message.route() {
                    Route::Name(hash) => received = space.of_hash(hash, receive),
                    Route::Lock(id) => received = space.of_lock(id, receive),
                    Route::All => space.each(|shard, fx| {
                        if received != Received::NoMemory {
                            received = shard.receive(now_ms, NodeId(from), &message, fx);
                        }
                    }),
                }
                received != Received::NoMemory
            }
            Command::Rcom => match space.rcom(now_ms, from, packet) {
                Ok(()) => true,
                Err(error) if error == code::ENOMEM => false,
                Err(error) => {
                    return broken(format!("node {node} refuses an rcom of {from}: {error}"));
                }
            },
            Command::Opts | Command::Ack | Command::Fin => {
                return broken(format!("{header:?} was delivered"));
            }
        };
        self.settle(node)?;
        Ok(taken)
    }

    /// A node that asks for a lockspace that is not here is told so.
    fn answer_not_ready(&mut self, node: u32, from: u32, header: &Header, packet: &[u8]) {
        let question = Rcom::decode(packet).filter(|rcom| rcom.kind == RcomKind::Status);
        let Some(question) = question else {
            return;
        };
        let config = rcom::Config::NOT_READY.encode();
        let answer = Rcom {
            kind: RcomKind::StatusReply,
            result: rcom::NOT_READY,
            id: question.id,
            seq: 0,
            seq_reply: question.seq,
            payload: &config,
        };
        if let Ok(packet) = answer.encode(header.lockspace, NodeId(node)) {
            self.transmit(node, from, false, &packet);
        }
    }

    /// Has the kernel called again when something in it is due.
    pub(super) fn set_timer(&mut self, node: u32) {
        let now_ms = self.now_ms;
        let Some(machine) = self.machines.get(&node).filter(|machine| machine.up) else {
            return;
        };
        let boot = machine.boot;
        let due = machine.kernel.next_timeout();
        let Some(due) = due.into_iter().chain(self.next_look(node)).min() else {
            return;
        };
        if machine
            .kernel
            .timer_ms
            .is_some_and(|at| at <= due.max(now_ms))
        {
            return;
        }
        // A thread runs when it runs.
        let late = if self.random.percent(90) {
            self.random.below(2)
        } else {
            self.random.below(40)
        };
        let at = due.max(now_ms) + late;
        self.machine(node).kernel.timer_ms = Some(at);
        self.at(at, Event::Timer { node, boot });
    }

    pub(super) fn timer(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        let now_ms = self.now_ms;
        if !self.is_current_boot(node, boot) {
            return Ok(());
        }
        let kernel = &mut self.machine(node).kernel;
        if kernel.timer_ms.is_none_or(|at| at > now_ms) {
            return Ok(());
        }
        kernel.timer_ms = None;
        let due = |at: Option<u64>| at.is_some_and(|at| at <= now_ms);
        self.look_at_due(node);
        self.press();
        let mut recovers = false;
        if let Some(space) = &mut self.machine(node).kernel.space {
            if due(space.recovery.next_timeout()) {
                space.step(now_ms);
                recovers = space.recovery.state() == State::Recovering;
            }
            space.each(|shard, fx| {
                if due(shard.next_timeout()) {
                    shard.handle_timeout(now_ms, fx);
                }
            });
        }
        self.settle(node)?;
        // By the time, so that nothing is drawn for it.
        if recovers && (now_ms + u64::from(node)).is_multiple_of(FLAP_ONE_IN) {
            return self.flap(node, boot);
        }
        Ok(())
    }

    /// Quorum goes in the middle of a recovery, and comes back before anybody has stopped anything.
    fn flap(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        if self.healed || !self.machine(node).kernel.quorate {
            return Ok(());
        }
        self.set_quorate(node, false)?;
        self.machine(node).kernel.flaps = true;
        self.after(self.now_ms % FLAP_MS, Event::Quorate { node, boot });
        Ok(())
    }

    /// Unless membership has said something else since.
    pub(super) fn quorate_again(&mut self, node: u32, boot: u32) -> Result<(), Violation> {
        if self.is_current_boot(node, boot) && self.machine(node).kernel.flaps {
            return self.set_quorate(node, true);
        }
        Ok(())
    }

    /// Carries out what a kernel wants done.
    pub(super) fn settle(&mut self, node: u32) -> Result<(), Violation> {
        fail::after(None);
        let space = self.machine(node).kernel.space.as_mut();
        let effects = space.map(crate::kernel::Space::take_effects);
        for effect in effects.unwrap_or_default() {
            self.carry_out(node, effect)?;
        }
        self.set_timer(node);
        Ok(())
    }

    fn carry_out(&mut self, node: u32, effect: Effect) -> Result<(), Violation> {
        let uses = matches!(self.machine(node).mount, Mount::Joining | Mount::In);
        match effect {
            Effect::Send { to, .. } if to == node => {
                return broken(format!("node {node} sends to itself"));
            }
            Effect::Send {
                to,
                sequenced,
                packet,
            } => {
                if self.trace.is_some() {
                    self.trace_packet(node, to, &packet);
                }
                self.transmit(node, to, sequenced, &packet);
            }
            Effect::Completed {
                handle,
                id,
                status,
                stale,
                mode,
                lvb,
            } => {
                trace!(
                    self,
                    "node {node} lock {handle} ({id:x?}) {status:?} {mode:?} stale: {stale} {lvb:?}"
                );
                if !self.machine(node).kernel.quorate {
                    return broken(format!(
                        "node {node} tells lock {handle} {status:?}, and was told that it may not act"
                    ));
                }
                self.check_may_go_on(node, "completes a lock")?;
                self.summary.remnant_completions += u64::from(self.is_remnant(node));
                if uses {
                    let lvb = lvb.as_deref();
                    self.truth.completed(handle, id, status, stale, mode, lvb)?;
                }
            }
            Effect::Blocking { handle } => {
                if let Some(lock) = self.truth.lock_mut(handle) {
                    lock.blocks = true;
                }
            }
            Effect::Released { handle } => {
                if uses {
                    self.truth.released(handle)?;
                }
            }
            Effect::MemberAdded(other) => {
                trace!(self, "node {node} adds member {other}");
                let known = self.talk(node, other, |now_ms, machine, _| {
                    machine.member_added(now_ms)
                });
                if known.is_none() {
                    return broken(format!("node {node} adds {other}, which it does not know"));
                }
            }
            Effect::MemberRemoved(other) => {
                trace!(self, "node {node} removes member {other}");
                self.machine(node).slots.remove(&other);
                self.talk(node, other, |now_ms, machine, sink| {
                    machine.member_removed(now_ms, sink);
                });
            }
            Effect::Hold => self.machine(node).holds = true,
            Effect::GoOn => self.note_repaired(node),
            Effect::Prep => {
                if !std::mem::take(&mut self.machine(node).done) {
                    return broken(format!("node {node}: recover_prep twice"));
                }
            }
            Effect::Slot(other, slot) => {
                // Once said, it is that of another incarnation.
                let known = self.machine(node).slots.remove(&other);
                if slot == 0 || known.is_some_and(|known| u32::from(known) != slot) {
                    return broken(format!(
                        "node {node}: failed {other} had slot {known:?}, not {slot}"
                    ));
                }
            }
            Effect::Enabled => self.check_enabled(node)?,
            Effect::Done {
                slots,
                own_slot,
                generation,
            } => self.check_done(node, slots, own_slot, generation)?,
            Effect::Finished(0) => {
                self.summary.recoveries += 1;
                self.notify_daemon(
                    node,
                    dlm_controld_core::node::Input::Recovered(LOCKSPACE.into()),
                );
            }
            Effect::Finished(error) => {
                return broken(format!("node {node}: recovery failed with {error}"));
            }
        }
        Ok(())
    }

    fn trace_packet(&mut self, node: u32, to: u32, packet: &[u8]) {
        let line = match (Message::decode(packet), Rcom::decode(packet)) {
            (Some(m), _) => format!(
                "{:?} lkid {:x} remid {:x} result {} rq {:?} lvbseq {} extra {:?}",
                m.kind,
                m.lkid,
                m.remid,
                m.result,
                m.rqmode,
                m.lvbseq,
                String::from_utf8_lossy(m.extra)
            ),
            (None, Some(r)) => format!(
                "{:?} result {:#x} id {} seq {:x} reply {:x} {}",
                r.kind,
                r.result,
                r.id,
                r.seq,
                r.seq_reply,
                r.payload.escape_ascii()
            ),
            (None, None) => "?".into(),
        };
        trace!(self, "node {node} -> {to} {line}");
    }

    /// All members have passed the last barrier, or the recovery has failed. From here on shards
    /// open one by one, and a stop may come between two.
    fn note_repaired(&mut self, node: u32) {
        let machine = self.machine(node);
        machine.holds = false;
        let recovery = machine.kernel.space.as_ref().map(|space| &space.recovery);
        let Some(recovery) = recovery.filter(|recovery| recovery.state() == State::Recovering)
        else {
            return;
        };
        // This node has recovered from every node that is no member in that incarnation.
        let links = &machine.kernel.links;
        let is_same_incarnation = |lost: &Lost| {
            links
                .get(&lost.node)
                .is_some_and(|l| l.incarnation == lost.incarnation)
        };
        let is_member = |lost: &Lost| recovery.slots().any(|slot| slot.node.0 == lost.node);
        machine
            .mourned
            .retain(|lost| is_member(lost) && is_same_incarnation(lost));
    }

    /// Locking goes on at a node: nobody else may rely on locks that it does not know of.
    fn check_enabled(&mut self, node: u32) -> Result<(), Violation> {
        trace!(self, "node {node} goes on");
        let machine = self.machine(node);
        let Some(space) = &machine.kernel.space else {
            return Ok(());
        };
        let members: Vec<u32> = space.recovery.slots().map(|slot| slot.node.0).collect();
        // Nobody waits for the last member to stop. It has no clients, and serves no other node.
        if machine.mount == Mount::Leaving && members == [node] {
            return Ok(());
        }
        for (other, machine) in &self.machines {
            let uses = machine.up && machine.mount == Mount::In;
            let holds = self.truth.of_node(*other).next().is_some();
            if uses && holds && !members.contains(other) && !self.truth.is_split {
                return broken(format!(
                    "node {node} goes on with {members:?} while node {other} has power and locks"
                ));
            }
        }
        Ok(())
    }

    fn check_done(
        &mut self,
        node: u32,
        slots: Vec<(u32, u16)>,
        own_slot: u16,
        generation: u32,
    ) -> Result<(), Violation> {
        trace!(
            self,
            "node {node} has recovered: generation {generation}, slots {slots:?}"
        );
        let machine = self.machine(node);
        if machine.holds {
            return broken(format!(
                "node {node}: recovery is over and callbacks are kept back"
            ));
        }
        if generation <= machine.generation {
            return broken(format!(
                "node {node}: generation {generation} follows {}",
                machine.generation
            ));
        }
        let before = machine.slots.get(&node).copied();
        let given = slots
            .iter()
            .find(|(of, _)| *of == node)
            .map(|(_, slot)| *slot);
        let stays = before.is_none_or(|before| before == own_slot);
        if own_slot == 0 || given != Some(own_slot) || !stays {
            return broken(format!(
                "node {node}: own slot {own_slot}, before {before:?}, table {slots:?}"
            ));
        }
        let mut numbers: Vec<u16> = slots.iter().map(|(_, slot)| *slot).collect();
        numbers.sort_unstable();
        numbers.dedup();
        if numbers.len() != slots.len() || numbers.first() == Some(&0) {
            return broken(format!("node {node}: slots {slots:?}"));
        }
        machine.generation = generation;
        machine.slots = slots.iter().copied().collect();
        machine.done = true;
        let own_table = machine.slots.clone();
        for (other, machine) in &self.machines {
            let same = machine.done && machine.generation == generation;
            let both = machine.slots.contains_key(&node) && own_table.contains_key(other);
            if same && both && machine.slots != own_table {
                let others = &machine.slots;
                return broken(format!(
                    "generation {generation}: node {node} has slots {own_table:?}, node {other} \
                     {others:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checkers that look at everything.
    pub(super) fn inspect(&mut self) -> Result<(), Violation> {
        let mut masters: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
        for (node, machine) in &self.machines {
            let Some(space) = machine.kernel.space.as_ref().filter(|_| machine.up) else {
                continue;
            };
            if space.recovery.state() != State::Running || machine.mount != Mount::In {
                continue;
            }
            if self.truth.is_split {
                masters.clear();
            }
            let mut twice = None;
            space.each(|shard, _| {
                if shard.is_broken() {
                    twice = Some(format!("node {node}: a shard is broken"));
                }
                let mut sweep = Sweep::default();
                while let Some((name, _)) = shard.next_mastered(&mut sweep) {
                    if let Some(other) = masters.insert(name.as_bytes().to_vec(), *node) {
                        twice = Some(format!("nodes {other} and {node} both master {name:?}"));
                    }
                }
            });
            if let Some(what) = twice {
                return broken(what);
            }
        }
        Ok(())
    }
}
