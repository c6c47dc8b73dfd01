// SPDX-License-Identifier: GPL-2.0-only
//! A run: machines, wires, daemons and clients on one clock, driven by one seed.
//!
//! Everything that happens is an event at a time; events of the same time happen in the order in
//! which they were made. Events of a machine's earlier boot are dropped. First things go wrong for
//! a while, then everything is healed and must come to rest: every operation completed, every lock
//! given up, nothing left behind.

mod agents;
mod changes;
mod client;
mod commands;
mod daemon;
mod deadlock;
mod deceit;
mod disk;
mod fencing;
mod files;
mod hanging;
mod keys;
mod lost_state;
mod machine;
mod membership;
mod network;
mod operator;
mod outage;
mod pill;
mod plock;
mod process;
mod program;
mod shutdown;
mod single_fault;
mod tcp;
mod tokens;
mod transactions;
mod transport;
mod watchdog;
mod watchdog_method;
mod wire;
mod witness;

use std::collections::{BTreeMap, VecDeque};

use cmand_core::LinkId;
use dlm_core::lockcore::shard::dump::Format;
use dlm_core::platform::{fail, planted};

use crate::Feature;
use crate::Mistake;
use crate::Options;
use crate::features::Features;
use crate::file::File;
use crate::plan::Plan;
use crate::random::Random;
use crate::truth::{Truth, Violation, broken};
use crate::views::Views;
use deceit::Deceit;
use machine::{Machine, Unrest};
use membership::Update;
use network::Network;
pub(crate) use outage::OUTAGE_MS;
use outage::Outage;
use plock::Posix;
use process::{End, Line, Process, Who};
use tcp::Tcp;

/// How long everything may take to come to rest once it is healed, ms.
const REST_MS: u64 = 120_000;

/// Something that happens.
#[derive(Debug)]
enum Event {
    /// Something arrives at an end of a connection.
    Arrive { connection: u64, side: usize },
    /// A request for a connection arrives.
    Dial { connection: u64 },
    /// A kernel looks after a connection and sends.
    Look { node: u32, boot: u32, with: u32 },
    /// A kernel reads connections and delivers.
    Receive { node: u32, boot: u32, with: u32 },
    /// Something in a kernel is due.
    Timer { node: u32, boot: u32 },
    /// A kernel that was without quorum for a moment has it again.
    Quorate { node: u32, boot: u32 },
    /// The next step of an orderly shutdown.
    Shutdown { node: u32, boot: u32 },
    /// A datagram of a cmand arrives.
    Datagram {
        link: LinkId,
        from: u32,
        to: u32,
        bytes: Vec<u8>,
    },
    /// Something in a cmand is due.
    Beat { node: u32, process: u64 },
    /// A write of a cmand reaches the disk.
    Synced {
        node: u32,
        process: u64,
        write: cmand_core::StateWrite,
    },
    /// A cmand asks whether its clients and its lock wires work.
    Ask { node: u32, process: u64 },
    /// cmand tells its kernel.
    Update {
        node: u32,
        process: u64,
        update: Update,
    },
    /// A daemon says something to another one on its machine.
    Line {
        node: u32,
        boot: u32,
        from: Process,
        to: Process,
        line: Box<Line>,
    },
    /// A service manager starts a daemon.
    Begin { node: u32, boot: u32, who: Who },
    /// The kernel notices that a daemon's socket is closed.
    Closed { node: u32, boot: u32, who: Who },
    /// An operator looks after a machine that says it must be reset.
    Operator { node: u32, boot: u32 },
    /// Something in a fenced is due.
    FenceTimer { node: u32, process: u64 },
    /// A fence device carries out the request of a node's agent, and resets a machine.
    Agent { node: u32, victim: u32 },
    /// An agent that has waited for its device reaches it.
    AgentConnects {
        node: u32,
        boot: u32,
        victim: u32,
        act_ms: u64,
    },
    /// A fence agent says how it ended.
    AgentSays {
        node: u32,
        process: u64,
        victim: u32,
        run: u64,
        success: Option<fenced_core::Success>,
        /// It has done nothing to a victim that was idle when it began.
        is_lie: bool,
    },
    /// The holder of a watchdog acts.
    Holder {
        node: u32,
        boot: u32,
        step: watchdog::Step,
    },
    /// A watchdog that expired at this time completes the reset.
    WatchdogReset { node: u32, expires_ms: u64 },
    /// A fenced continues the watchdog method.
    FenceStep {
        node: u32,
        process: u64,
        run: u64,
        step: watchdog_core::fencing::Step,
    },
    /// An operator switches the storage of a machine on that was cut off.
    Unfence { node: u32 },
    /// Something in a dlm_controld is due.
    DaemonTimer { node: u32, process: u64 },
    /// The deadlock detector of a dlm_controld runs.
    Search { node: u32, process: u64 },
    /// dlm_controld reads its kernel's events, and then the result of a job, if any.
    Report {
        node: u32,
        process: u64,
        report: Option<Box<dlm_controld_core::node::Input>>,
    },
    /// The kernel carries out what its lock daemon wants.
    Control { node: u32, process: u64 },
    /// A client does something.
    Client { node: u32, boot: u32 },
    /// A client joins or leaves the lockspace.
    Mount { node: u32, boot: u32 },
    /// Something happens to POSIX locks of a machine.
    Plock {
        node: u32,
        boot: u32,
        step: plock::Step,
    },
    /// Something happens between a node and a quorum witness.
    Witness(witness::Step),
    /// A machine gets power.
    Boot { node: u32 },
    /// The configuration file of a machine becomes the right one.
    Correct { node: u32, boot: u32 },
    /// An operator pushes a configuration file.
    Push,
    /// An operator or Pacemaker makes a request.
    Command,
    /// An operator rotates the key.
    Rotate,
    /// An operator looks for files that only a person can mend.
    MendFiles,
    /// The parts of the network come together.
    Mend,
    /// Other links fail than before.
    Links,
    /// Something goes wrong.
    Disturb,
    /// Checkers that look at everything.
    Inspect,
}

/// The result of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// How many events the run was made of.
    pub events: u64,
    /// How many grants were checked against all other locks.
    pub grants: u64,
    /// How many operations of clients have completed.
    pub completions: u64,
    /// Value blocks checked.
    pub reads: u64,
    /// Recoveries completed, counted per node.
    pub recoveries: u64,
    /// Machines that lost power.
    pub crashes: u64,
    /// Machines that a fence agent reset.
    pub fenced: u64,
    /// Successes of the watchdog method.
    pub watchdog_fenced: u64,
    /// Successes of the poison-pill method.
    pub pill_fenced: u64,
    /// Connections that broke.
    pub cuts: u64,
    /// Connections that forgers made.
    pub forgeries: u64,
    /// Views of the cluster, counted per node.
    pub views: u64,
    /// Daemons that were killed.
    pub kills: u64,
    /// Daemons that were stopped.
    pub hangs: u64,
    /// Answers about POSIX locks that were checked.
    pub plocks: u64,
    /// How many of them said that a program would wait for itself.
    pub deadlocks: u64,
    /// DLM requests that the deadlock detector refused.
    pub victims: u64,
    /// Two-phase transactions that committed.
    pub commits: u64,
    /// Operations of clients that were accepted while locking was stopped.
    pub gone_on: u64,
    /// Views that went on with half of the votes because the other node was fenced.
    pub ties_fenced: u64,
    /// Views that went on with half of the votes and the tie-breaker.
    pub ties_broken: u64,
    /// Views that continued with half of the votes and a grant of the witness.
    pub ties_witnessed: u64,
    /// Files that all members agreed to and that took effect.
    pub pushes: u64,
    /// How many of them changed votes or quorum options.
    pub recounts: u64,
    /// How many of them left out the votes of a lost node.
    pub absences: u64,
    /// Files that a joining node took from another node.
    pub offers: u64,
    /// Key rotations that were confirmed to the operator.
    pub rotations: u64,
    /// Files that an operator had to copy or accept at the end.
    pub mended: u64,
    /// Views that one of two nodes made because its agent lied.
    pub lies_believed: u64,
    /// Heartbeats that proved such a lie, and stopped the node.
    pub lies_heard: u64,
    /// Fenced boots that a fence daemon reported as running, in runs with such lies.
    pub lies_reported: u64,
    /// Ties in which a node was fenced after an outage of the fence devices.
    pub outages: u64,
    /// Fencing tokens that were issued and checked.
    pub tokens: u64,
    /// Boots with a missing or damaged state file.
    pub states_lost: u64,
    /// Lock operations that completed in a view without quorum.
    pub remnant_completions: u64,
    /// Lockspace starts in such a view.
    pub remnant_starts: u64,
    /// Single faults that the other nodes had to survive.
    pub single_faults: u64,
    /// Views in which a half regained quorum after a restart.
    pub resumed: u64,
    /// Fence requests that were confirmed and checked.
    pub ensured: u64,
    /// Resets by an operator, each under a documented exception.
    pub manual_resets: u64,
}

impl Summary {
    /// The sums of two runs, to count many as one.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self {
            events: self.events + other.events,
            grants: self.grants + other.grants,
            completions: self.completions + other.completions,
            reads: self.reads + other.reads,
            recoveries: self.recoveries + other.recoveries,
            crashes: self.crashes + other.crashes,
            fenced: self.fenced + other.fenced,
            watchdog_fenced: self.watchdog_fenced + other.watchdog_fenced,
            pill_fenced: self.pill_fenced + other.pill_fenced,
            cuts: self.cuts + other.cuts,
            forgeries: self.forgeries + other.forgeries,
            views: self.views + other.views,
            kills: self.kills + other.kills,
            hangs: self.hangs + other.hangs,
            plocks: self.plocks + other.plocks,
            deadlocks: self.deadlocks + other.deadlocks,
            victims: self.victims + other.victims,
            commits: self.commits + other.commits,
            gone_on: self.gone_on + other.gone_on,
            ties_fenced: self.ties_fenced + other.ties_fenced,
            ties_broken: self.ties_broken + other.ties_broken,
            ties_witnessed: self.ties_witnessed + other.ties_witnessed,
            pushes: self.pushes + other.pushes,
            recounts: self.recounts + other.recounts,
            absences: self.absences + other.absences,
            offers: self.offers + other.offers,
            rotations: self.rotations + other.rotations,
            mended: self.mended + other.mended,
            lies_believed: self.lies_believed + other.lies_believed,
            lies_heard: self.lies_heard + other.lies_heard,
            lies_reported: self.lies_reported + other.lies_reported,
            outages: self.outages + other.outages,
            tokens: self.tokens + other.tokens,
            states_lost: self.states_lost + other.states_lost,
            remnant_completions: self.remnant_completions + other.remnant_completions,
            remnant_starts: self.remnant_starts + other.remnant_starts,
            single_faults: self.single_faults + other.single_faults,
            resumed: self.resumed + other.resumed,
            ensured: self.ensured + other.ensured,
            manual_resets: self.manual_resets + other.manual_resets,
        }
    }
}

/// A run of the simulator: the whole cluster with its clock, its network and its clients.
pub struct World {
    plan: Plan,
    random: Random,
    now_ms: u64,
    next_event: u64,
    events: BTreeMap<(u64, u64), Event>,
    machines: BTreeMap<u32, Machine>,
    connections: BTreeMap<u64, Tcp>,
    /// In which order the incarnations of the nodes came.
    incarnations: BTreeMap<(u32, u64), usize>,
    next_connection: u64,
    next_process: u64,
    truth: Truth,
    views: Views,
    /// All configuration files that anybody has or proposed.
    files: Vec<File>,
    keys: keys::KeyHistory,
    mistake: Option<Mistake>,
    summary: Summary,
    /// Nothing goes wrong any more.
    healed: bool,
    /// Allocations fail until then.
    short_memory_until: u64,
    network: Network,
    witnesses: witness::Witnesses,
    posix: Posix,
    transactions: transactions::Transactions,
    watchdogs: watchdog::Watchdogs,
    deceit: Deceit,
    outage: Outage,
    single_fault: single_fault::SingleFault,
    tokens: tokens::Issued,
    trace: Option<VecDeque<String>>,
}

/// Lines of a trace that are kept.
const TRACE_MAX: usize = 50_000;

macro_rules! trace {
    ($world:expr, $($arg:tt)*) => {
        if $world.trace.is_some() {
            let line = format!($($arg)*);
            $world.note(&line);
        }
    };
}
pub(crate) use trace;

/// Runs a seed. With `keep_trace`, a violation comes with the last events.
///
/// # Errors
/// The first rule that was broken, and the trace.
pub fn run(
    seed: u64,
    options: &Options,
    keep_trace: bool,
) -> Result<Summary, (Violation, Vec<String>)> {
    let (nodes, mistake) = (options.nodes, options.fault);
    let features = Features::draw(seed, &options.with, &options.without);
    if features.has(Feature::Services) {
        return crate::groupd::services::run(seed, nodes, mistake, keep_trace);
    }
    fail::after(None);
    planted::set(match mistake {
        Some(Mistake::Locking(fault)) => Some(fault as u32),
        Some(_) | None => None,
    });
    let mut world = World::new(seed, features, nodes, mistake, keep_trace);
    let result = world.run();
    planted::set(None);
    fail::after(None);
    match result {
        Ok(()) => Ok(world.summary),
        Err(violation) => {
            let mut trace: Vec<String> = world.trace.take().unwrap_or_default().into();
            if keep_trace {
                trace.extend(world.dump());
                trace.push(format!("{:?}", world.plan));
            }
            Err((violation, trace))
        }
    }
}

impl World {
    fn new(
        seed: u64,
        features: Features,
        nodes: Option<u32>,
        mistake: Option<Mistake>,
        keep_trace: bool,
    ) -> Self {
        let mut random = Random::new(seed);
        let plan = Plan::new(features, &mut random, nodes);
        let mut world = Self {
            random,
            now_ms: 1_000,
            next_event: 0,
            events: BTreeMap::new(),
            machines: BTreeMap::new(),
            connections: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            next_connection: 1,
            next_process: 0,
            truth: Truth::default(),
            views: Views::default(),
            files: vec![plan.file.clone()],
            keys: keys::KeyHistory::default(),
            mistake,
            summary: Summary::default(),
            healed: false,
            short_memory_until: 0,
            network: Network::new(seed),
            witnesses: witness::Witnesses::new(seed),
            posix: Posix::new(seed, plan.has(Feature::Posix)),
            transactions: transactions::Transactions::default(),
            watchdogs: watchdog::Watchdogs::new(seed, &plan),
            deceit: Deceit::default(),
            outage: Outage::default(),
            single_fault: single_fault::SingleFault::default(),
            tokens: tokens::Issued::new(),
            trace: keep_trace.then(VecDeque::new),
            plan,
        };
        let all = 1..=world.plan.nodes;
        for node in all {
            world.machines.insert(node, Machine::off());
            let delay = world.random.below(3_000);
            world.after(delay, Event::Boot { node });
        }
        world.after(1_000, Event::Inspect);
        world.change_links();
        let first = world.random.below(world.plan.disturb_ms);
        world.after(world.plan.quiet_ms + first, Event::Disturb);
        if world.plan.file.witness.is_some() {
            world.after(0, Event::Witness(witness::Step::Disturb));
        }
        if world.plan.has(Feature::Commands) {
            world.after(4_000, Event::Command);
        }
        if world.plan.has(Feature::Rotation) {
            world.after(3_000, Event::Rotate);
        }
        if world.plan.has(Feature::Pushes) {
            world.after(3_000, Event::Push);
        }
        world
    }

    /// All resources and locks of all nodes, as debugfs shows them.
    fn dump(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (node, machine) in &self.machines {
            let status = machine
                .cmand
                .as_ref()
                .map(|it| it.core.status(self.clock(*node)).reason);
            lines.push(format!("cmand of node {node}: {status:?}"));
            let Some(space) = &machine.kernel.space else {
                continue;
            };
            lines.push(format!("node {node}:"));
            space.each(|shard, _| {
                let mut text = String::new();
                // Writing to a string does not fail.
                let _ = shard.dump(self.now_ms, Format::Resources, &|handle| *handle, &mut text);
                let _ = shard.dump(self.now_ms, Format::Locks, &|handle| *handle, &mut text);
                let _ = shard.dump(self.now_ms, Format::Idle, &|handle| *handle, &mut text);
                lines.extend(text.lines().map(str::to_owned));
            });
        }
        lines
    }

    fn note(&mut self, line: &str) {
        let now_ms = self.now_ms;
        if let Some(trace) = &mut self.trace {
            if trace.len() == TRACE_MAX {
                trace.pop_front();
            }
            trace.push_back(format!("{now_ms:>7} {line}"));
        }
    }

    fn after(&mut self, delay_ms: u64, event: Event) {
        self.at(self.now_ms + delay_ms, event);
    }

    fn at(&mut self, at_ms: u64, event: Event) {
        self.next_event += 1;
        self.events
            .insert((at_ms.max(self.now_ms), self.next_event), event);
    }

    fn run(&mut self) -> Result<(), Violation> {
        let chaos_end = self.now_ms + self.plan.chaos_ms;
        // An operator may have to copy a file first, and to accept it at the next look.
        let rest_ms = REST_MS + u64::from(self.plan.has_changes()) * 2 * files::LOOK_MS;
        while let Some(((at_ms, number), event)) = self.events.pop_first() {
            self.now_ms = at_ms;
            if !self.healed && at_ms >= chaos_end {
                self.check_survivors()?;
                self.heal();
            }
            if self.healed && at_ms > chaos_end + rest_ms {
                let unrest: Vec<String> = self.unrest().map(|what| what()).collect();
                return broken(format!("no rest: {}", unrest.join("; ")));
            }
            if let Some(until) = self.paused_until(&event) {
                // In the order in which it would have happened.
                self.events.insert((until, number), event);
                continue;
            }
            self.summary.events += 1;
            self.happen(event)?;
            self.single_fault.check()?;
            if self.healed && self.unrest().next().is_none() && !self.hang_for_good() {
                break;
            }
        }
        self.summary.grants = self.truth.grants;
        self.summary.completions = self.truth.completions;
        self.summary.reads = self.truth.reads;
        self.summary.views = self.views.count;
        self.summary.ties_fenced = self.views.ties_fenced;
        self.summary.resumed = self.views.resumed;
        self.summary.ties_broken = self.views.ties_broken;
        self.summary.plocks = self.posix.truth.answers;
        self.summary.deadlocks = self.posix.truth.deadlocks;
        Ok(())
    }

    /// Until when the machine to which something happens gets no time.
    fn paused_until(&self, event: &Event) -> Option<u64> {
        let node = match event {
            Event::Arrive { connection, side } => {
                self.connections.get(connection)?.ends[*side].node
            }
            Event::Dial { connection } => self.connections.get(connection)?.ends[1].node,
            Event::Datagram { to, .. } => *to,
            Event::Witness(step) => step.node()?,
            Event::Look { node, .. }
            | Event::Receive { node, .. }
            | Event::Timer { node, .. }
            | Event::Quorate { node, .. }
            | Event::Shutdown { node, .. }
            | Event::Beat { node, .. }
            | Event::Synced { node, .. }
            | Event::Ask { node, .. }
            | Event::Update { node, .. }
            | Event::Line { node, .. }
            | Event::Begin { node, .. }
            | Event::Closed { node, .. }
            | Event::FenceTimer { node, .. }
            | Event::AgentConnects { node, .. }
            | Event::AgentSays { node, .. }
            | Event::Holder { node, .. }
            | Event::FenceStep { node, .. }
            | Event::DaemonTimer { node, .. }
            | Event::Search { node, .. }
            | Event::Report { node, .. }
            | Event::Control { node, .. }
            | Event::Client { node, .. }
            | Event::Mount { node, .. }
            | Event::Plock { node, .. } => *node,
            Event::Operator { .. }
            | Event::Agent { .. }
            | Event::Unfence { .. }
            | Event::WatchdogReset { .. }
            | Event::Correct { .. }
            | Event::Boot { .. }
            | Event::Push
            | Event::Rotate
            | Event::Command
            | Event::MendFiles
            | Event::Mend
            | Event::Links
            | Event::Disturb
            | Event::Inspect => return None,
        };
        let until = self.machines.get(&node)?.paused_until;
        let until = until.max(self.hangs_until(event));
        (until > self.now_ms).then_some(until)
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Arrive { connection, side } => {
                self.arrive(connection, side);
                Ok(())
            }
            Event::Dial { connection } => {
                self.dialled(connection);
                Ok(())
            }
            Event::Look { node, boot, with } => {
                self.look(node, boot, with);
                Ok(())
            }
            Event::Receive { node, boot, with } => self.receive(node, boot, with),
            Event::Timer { node, boot } => self.timer(node, boot),
            Event::Quorate { node, boot } => self.quorate_again(node, boot),
            Event::Shutdown { node, boot } => self.shut_down(node, boot),
            Event::Datagram {
                link,
                from,
                to,
                bytes,
            } => self.datagram(link, from, to, &bytes),
            Event::Beat { node, process } => self.beat(node, process),
            Event::Synced {
                node,
                process,
                write,
            } => self.synced(node, process, write),
            Event::Ask { node, process } => {
                self.follow_advice(node)?;
                self.ask(node, process)
            }
            Event::Update {
                node,
                process,
                update,
            } => self.updated(node, process, update),
            Event::Line {
                node,
                boot,
                from,
                to,
                line,
            } => {
                if self.is_current_boot(node, boot) {
                    return self.line(node, from, to, *line);
                }
                Ok(())
            }
            Event::Begin { node, boot, who } => {
                if self.is_current_boot(node, boot) {
                    return self.begin(node, who);
                }
                Ok(())
            }
            Event::Closed { node, boot, who } => {
                if self.is_current_boot(node, boot) {
                    return self.closed(node, who);
                }
                Ok(())
            }
            Event::Operator { node, boot } => {
                if self.is_current_boot(node, boot) {
                    self.reset_by_hand(node);
                }
                Ok(())
            }
            Event::Holder { node, boot, step } => self.run_holder(node, boot, step),
            Event::WatchdogReset { node, expires_ms } => self.watchdog_reset(node, expires_ms),
            Event::FenceStep {
                node,
                process,
                run,
                step,
            } => self.fence_step(node, process, run, step),
            Event::Unfence { node } => {
                self.unfence(node);
                Ok(())
            }
            Event::FenceTimer { node, process } => self.fence_timer(node, process),
            Event::Agent { node, victim } => self.agent_acts(node, victim),
            Event::AgentConnects {
                node,
                boot,
                victim,
                act_ms,
            } => {
                if self.is_current_boot(node, boot) {
                    self.request_reset(node, victim, act_ms);
                }
                Ok(())
            }
            Event::AgentSays {
                node,
                process,
                victim,
                run,
                success,
                is_lie,
            } => {
                // The victim may have joined and taken locks meanwhile: see `lies_about`.
                let success = success.filter(|_| !is_lie || self.holds_nothing(victim));
                self.agent_says(node, process, victim, run, success)
            }
            Event::DaemonTimer { node, process } => self.daemon_timer(node, process),
            Event::Report {
                node,
                process,
                report,
            } => self.report(node, process, report),
            Event::Search { node, process } => self.search(node, process),
            Event::Control { node, process } => self.control(node, process),
            Event::Client { node, boot } => self.client(node, boot),
            Event::Mount { node, boot } => self.mount(node, boot),
            Event::Plock { node, boot, step } => self.plock(node, boot, step),
            Event::Correct { node, boot } => {
                if self.is_current_boot(node, boot) {
                    self.correct_file(node);
                }
                Ok(())
            }
            Event::Boot { node } => {
                self.boot(node);
                Ok(())
            }
            Event::Links => {
                self.change_links();
                Ok(())
            }
            Event::Mend => {
                self.mend();
                Ok(())
            }
            Event::Witness(step) => self.witness_step(step),
            Event::Push => self.push_file(),
            Event::Command => self.run_command(),
            Event::Rotate => self.rotate_key(),
            Event::MendFiles => self.mend_files(),
            Event::Disturb => self.disturb(),
            Event::Inspect => {
                self.inspect()?;
                self.after(1_000, Event::Inspect);
                Ok(())
            }
        }
    }

    fn is_current_boot(&self, node: u32, boot: u32) -> bool {
        let machine = self.machines.get(&node);
        machine.is_some_and(|machine| machine.up && machine.boot == boot)
    }

    /// Something goes wrong, by the weights of the plan.
    fn disturb(&mut self) -> Result<(), Violation> {
        if self.healed {
            return Ok(());
        }
        if self.plan.has(Feature::SingleFault) {
            self.inject_single_fault();
            return Ok(());
        }
        if self.plan.has(Feature::DeviceOutage) {
            self.begin_outage();
            return Ok(());
        }
        let pause = self.random.within(50, self.plan.disturb_ms);
        self.after(pause, Event::Disturb);
        if self.plan.has(Feature::Shutdowns) && self.random.percent(85) {
            self.cycle_machines();
            return Ok(());
        }
        if self.plan.has(Feature::Tokens) && self.random.percent(10) {
            self.lose_all_power();
        }
        if self.plan.has(Feature::LostState) && self.random.percent(25) {
            self.crash_quorate();
        }
        if self.plan.has(Feature::Disks) && self.random.percent(40) {
            self.disturb_disk();
        }
        if self.plan.short_memory && self.random.percent(10) {
            self.short_memory_until = self.now_ms + self.random.below(500);
        }
        if self.random.percent(30) {
            self.forge();
        }
        let weights = self.plan.weights;
        let node = self.random.within(1, u64::from(self.plan.nodes)) as u32;
        let kinds = [
            weights.crash,
            weights.partition,
            weights.cut,
            weights.daemon,
            weights.hang,
            weights.pause,
        ];
        let mut at = self.random.below(kinds.iter().sum());
        let mut kind = 0;
        for weight in kinds {
            if at < weight {
                break;
            }
            at -= weight;
            kind += 1;
        }
        match kind {
            0 => {
                trace!(self, "node {node} crashes");
                self.power_off(node);
                if self.random.percent(30) {
                    // The node comes back by itself, before anybody fences it.
                    let pause = self.random.within(100, 4_000);
                    self.after(pause, Event::Boot { node });
                }
            }
            1 => self.fall_apart(),
            2 => self.cut_one(),
            3 => {
                let daemons = [Who::Controld, Who::Controld, Who::Fenced, Who::Cmand];
                let who = self.random.pick(&daemons).unwrap_or(Who::Controld);
                if self.running(node, who).is_some() {
                    self.summary.kills += 1;
                    self.end(node, who, End::Failed);
                }
            }
            4 => {
                let daemons = [Who::Controld, Who::Fenced];
                let who = self.random.pick(&daemons).unwrap_or(Who::Controld);
                let pause = self.random.within(100, self.plan.hang_ms);
                let until = self.now_ms + pause;
                self.hang(node, who, until);
            }
            _ => {
                let pause = self.random.within(50, 2_500);
                trace!(self, "node {node} gets no time for {pause} ms");
                let until = self.now_ms + pause;
                let machine = self.machine(node);
                machine.paused_until = machine.paused_until.max(until);
            }
        }
        Ok(())
    }

    /// From now on nothing goes wrong.
    fn heal(&mut self) {
        trace!(self, "everything is healed");
        self.healed = true;
        self.short_memory_until = 0;
        self.mend();
        self.network.heal();
        if self.plan.has_changes() {
            self.after(files::LOOK_MS, Event::MendFiles);
        }
        for node in 1..=self.plan.nodes {
            self.machine(node).disk.repair();
            self.after(4_000, Event::Boot { node });
        }
    }

    /// The problems that remain at the end of a run.
    fn unrest(&self) -> impl Iterator<Item = Unrest<'_>> {
        let machines = self.machines.iter().flat_map(|(node, machine)| {
            let unrest = machine
                .unrest()
                .map(|what| -> Unrest<'_> { Box::new(move || format!("node {node}: {}", what())) });
            let hangs = self.hanging(*node).map(|who| -> Unrest<'_> {
                Box::new(move || format!("node {node}: {who:?} hangs and nobody minds"))
            });
            unrest.into_iter().chain(hangs)
        });
        let locks = self.machines.keys().filter_map(|node| {
            let (handle, lock) = self.truth.of_node(*node).next()?;
            Some(Box::new(move || format!("lock {handle}: {lock:?}")) as Unrest<'_>)
        });
        let plocks = std::iter::once_with(move || self.posix_unrest()).flatten();
        machines
            .chain(locks)
            .chain(std::iter::once_with(|| self.past_differs()).flatten())
            .chain(std::iter::once_with(|| self.files_differ()).flatten())
            .chain(plocks)
    }
}
