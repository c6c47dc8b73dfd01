// SPDX-License-Identifier: GPL-2.0-only
//! The real-time thread that runs the core and does nothing else.
//!
//! Its loop: wait, read the clock once, feed the core, carry out the effects. It
//! never waits for a client, the log or the kernel's lock manager: what concerns
//! them goes into queues, and what comes from them through a [`mailbox`].

mod requests;
mod waiting;

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::sync::mpsc;

use cluster_rt::config::Config;
use cluster_rt::realtime;
use cmand_core::Core;
use cmand_core::Effect;
use cmand_core::Endpoint;
use cmand_core::Instant;
use cmand_core::Level;
use cmand_core::LinkId;
use cmand_core::NodeId;
use cmand_core::Sink;
use cmand_core::changes::CoreCall;
use cmand_core::changes::FileRef;
use cmand_core::changes::Outcome;
use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;

use crate::address::Sockets;
use crate::clock::clock;
use crate::clock::clock_for;
use crate::commands::Command;
use crate::commands::Commands;
use crate::convert;
use crate::datagrams;
use crate::datagrams::Datagram;
use crate::datagrams::Inbox;
use crate::error::Error;
use crate::kernel::Finding;
use crate::known;
use crate::mailbox;
use crate::notices::Notice;
use crate::notices::Notices;
use crate::observer::Observer;
use crate::shield::Shield;
use crate::watchdog::Watchdog;

/// How often datagrams are taken of a link before the others and the timers are looked at again.
const BATCH: usize = 8;

/// Datagrams that wait at most until all that has come is taken.
const UNSENT: usize = 256;

/// Longest wait, so that a clock that jumps does no harm.
const WAIT_MS_MAX: u64 = 1000;

/// A wait up to this long, as between group messages, is timed without reading the clock again,
/// which is a system call on some machines. It ends late by the length of a turn, at most this.
const SHORT_WAIT_MS: u64 = 32;

/// Starts the thread. It ends when the [`Commands`] are dropped.
///
/// # Errors
/// What the system says of a thread.
pub(crate) fn start(
    config: cmand_core::Config,
    mut sockets: Sockets,
    mut notices: Notices,
    kernel: Option<mpsc::Sender<known::Update>>,
    mut watchdog: Option<Watchdog>,
    bpf: bool,
) -> Result<Commands, Error> {
    let system = |source| Error::System {
        what: "cannot start the membership thread",
        source,
    };
    let (commands, queue) = mailbox::channel().map_err(|errno| system(errno.into()))?;
    let run = move || {
        let observer = Observer::start(config.node, bpf);
        for warning in realtime::enter() {
            tracing::warn!("{warning}");
        }
        let needs = waiting::Needs {
            sockets: &mut sockets,
            watchdog: watchdog.as_mut(),
        };
        let held = waiting::wait(needs, &config, &queue, &mut notices);
        let Some(held) = held else {
            return;
        };
        if let Some(missing) = sockets.missing() {
            tracing::warn!("a link is down: {missing}");
        }
        observer.watch(&sockets);
        let mut shield = Shield::default();
        let nodes = config.nodes.values();
        shield.set_nodes(nodes.flat_map(|node| node.addresses.values().copied()));
        let outputs = Outputs {
            sockets,
            shield,
            notices,
            kernel,
            watchdog,
            unsent: Vec::new(),
            failing: BTreeMap::new(),
            expected: None,
            me: config.node,
        };
        let thread = Thread {
            outputs,
            commands: queue,
            observer,
        };
        thread.run(Core::new(config, clock()), held);
    };
    std::thread::Builder::new()
        .name("membership".to_owned())
        .spawn(run)
        .map_err(system)?;
    Ok(Commands::new(commands))
}

/// The events that woke the thread.
struct Ready {
    /// Links on which something came.
    links: Vec<LinkId>,
    has_commands: bool,
}

struct Thread {
    outputs: Outputs,
    commands: mailbox::Receiver<Command>,
    observer: Observer,
}

/// The resources that the thread needs to carry out the effects of the core.
struct Outputs {
    sockets: Sockets,
    shield: Shield,
    notices: Notices,
    kernel: Option<mpsc::Sender<known::Update>>,
    watchdog: Option<Watchdog>,
    /// Datagrams that go when all that has come is taken.
    unsent: Vec<(LinkId, Vec<Datagram>)>,
    /// The error of the last send on each link, to log each kind once.
    failing: BTreeMap<LinkId, std::io::ErrorKind>,
    /// The configuration that the next view may activate.
    expected: Option<FileRef<Config>>,
    me: NodeId,
}

impl Thread {
    /// Runs a core; `held` was commanded before it began.
    fn run(mut self, mut core: Core, held: Vec<Command>) {
        if let Some(watchdog) = &self.outputs.watchdog {
            core.arm(watchdog.armed());
        }
        for command in held {
            self.carry_out(&mut core, clock(), command);
        }
        let mut inbox = Inbox::new();
        let mut now = clock();
        loop {
            self.outputs.flush();
            let ready = self.wait(&core, now);
            now = clock_for(&mut core);
            self.observer.look(&mut core, now);
            for link in ready.links {
                self.receive(&mut core, &mut now, link, &mut inbox);
            }
            self.outputs.shield.update(now, self.outputs.sockets.iter());
            self.outputs.sockets.mark();
            if self.outputs.sockets.look(now) {
                self.observer.watch(&self.outputs.sockets);
            }
            if ready.has_commands && !self.take_commands(&mut core, now) {
                self.sync_watchdog(&mut core, now);
                return self.outputs.flush();
            }
            if core.next_timeout().is_some_and(|at| at <= now) {
                core.handle_timeout(now, &mut self.outputs);
            }
            self.sync_watchdog(&mut core, now);
        }
    }

    fn sync_watchdog(&mut self, core: &mut Core, now: Instant) {
        let watchdog = &mut self.outputs.watchdog;
        if let Some(watchdog) = watchdog.take_if(|_| core.may_disarm()) {
            watchdog.disarm();
        } else if watchdog.as_ref().is_some_and(Watchdog::take_confirmation) {
            core.confirm_lease(now, &mut self.outputs);
        }
        let exchange = self.outputs.watchdog.as_mut().and_then(Watchdog::exchange);
        if let Some(marks) = exchange.and_then(|it| it.poll(core, now)) {
            core.announce_marks(now, marks, &mut self.outputs);
        }
    }

    /// Waits for input or the core's next timer; `turn` is when the last turn of the loop began.
    fn wait(&self, core: &Core, turn: Instant) -> Ready {
        let wait = core.next_timeout().map_or(WAIT_MS_MAX, |at| {
            let is_short = at.since(turn) <= SHORT_WAIT_MS;
            at.since(if is_short { turn } else { clock() })
        });
        // Rounded up, so as not to wake before the time has come.
        let wait = u16::try_from(wait.min(WAIT_MS_MAX)).unwrap_or(u16::MAX);
        let sockets = self.outputs.sockets.iter().map(AsFd::as_fd);
        let files = sockets.chain([self.commands.as_fd()]);
        let mut files: Vec<PollFd<'_>> = files
            .map(|file| PollFd::new(file, PollFlags::POLLIN))
            .collect();
        match poll(&mut files, PollTimeout::from(wait)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => panic!("cannot poll the sockets: {errno}"),
        }
        // Errors of a socket count, too: they are taken by receiving.
        let mut ready = files.iter().map(|file| file.any().unwrap_or(true));
        let mut links = self.outputs.sockets.links();
        links.retain(|_| ready.next().unwrap_or(true));
        Ready {
            links,
            has_commands: ready.next().unwrap_or(true),
        }
    }

    fn receive(&mut self, core: &mut Core, now: &mut Instant, link: LinkId, inbox: &mut Inbox) {
        for _ in 0..BATCH {
            let Some((own, socket)) = self.outputs.sockets.of(link) else {
                return;
            };
            // Answers of the network to what was sent: nobody listens there.
            let Ok(()) = inbox.fill(socket, own.address.is_ipv6()) else {
                continue;
            };
            if core.needs_arrival_times() {
                *now = clock_for(core);
            }
            for (address, datagram) in inbox.iter() {
                self.outputs.shield.note(*now, address);
                let from = Endpoint { link, address };
                core.handle_datagram(*now, from, datagram, &mut self.outputs);
            }
            if inbox.is_last() {
                return;
            }
        }
    }

    /// `false` when nobody is left to command.
    fn take_commands(&mut self, core: &mut Core, now: Instant) -> bool {
        let Some(commands) = self.commands.take() else {
            return false;
        };
        for command in commands {
            self.carry_out(core, now, command);
        }
        true
    }

    fn carry_out(&mut self, core: &mut Core, now: Instant, command: Command) {
        let outputs = &mut self.outputs;
        match command {
            Command::Request(caller, request) => {
                let (notices, mut fx) = (&mut outputs.notices, Vec::new());
                if let Some(reply) = requests::execute(core, now, caller, request, notices, &mut fx)
                {
                    notices.send(reply);
                }
                fx.into_iter().for_each(|effect| outputs.push(effect));
            }
            Command::Probe(caller, token, node, boot) => {
                if let Err(error) = core.probe(now, token, node, boot, outputs) {
                    outputs.notice(Notice::Reply(caller, Err(error)));
                }
            }
            Command::FailGroup(group) => {
                outputs.notices.set_member(group.clone(), None);
                // Fails only when the membership has ended already.
                let _ = core.fail_group(now, &group, outputs);
            }
            Command::Tell(payload) => {
                // Fails only when the membership has ended.
                let _ = core.tell(now, &payload, outputs);
            }
            Command::Claim(claim) => {
                if let Err(denial) = core.claim(now, claim, outputs) {
                    outputs.notice(Notice::Unsent(claim, denial));
                }
            }
            Command::Change(call) => self.change(core, now, call),
            Command::Kernel(Finding::DeadWires(dead)) => core.report_wires(now, &dead),
            Command::Kernel(Finding::Module { is_lacking }) => core.report_module(is_lacking),
            Command::Priorities(priorities) => core.set_priorities(priorities),
            Command::StartupFencing(is_complete) => core.set_startup_fencing(is_complete),
            Command::WitnessAnswered(petition, is_granted) => {
                core.witness_answered(now, &petition, is_granted, outputs);
            }
            Command::WitnessRecorded(id, view) => core.witness_recorded(now, id, view, outputs),
            Command::ClientAsked(client, name) => core.client_asked(now, client.0, &name),
            Command::ClientAnswered(client) => core.client_answered(now, client.0),
            Command::ClientGone(client) => core.client_gone(client.0),
            Command::Stored(result) => core.stored(now, result, outputs),
            Command::Turn => outputs.notice(Notice::Turned),
        }
    }

    /// Calls the core, and keeps the sockets and the kernel in step with it.
    fn change(&mut self, core: &mut Core, now: Instant, call: CoreCall<Config>) {
        let mut proposed = None;
        let conflict = |new| self.outputs.watchdog.as_ref()?.conflict(new);
        // A node that joined unarmed could not be fenced by its watchdog.
        let must_arm = |new: &Config| new.watchdog.is_some() && self.outputs.watchdog.is_none();
        match &call {
            CoreCall::ExpectConfig(of, file) => {
                if let Some(why) = conflict(&file.settings) {
                    let why = format!("{why}; push that first, and restart the daemons to arm it");
                    let outcome = Outcome::ConfigExpected(*of, Err(why));
                    return self.outputs.notice(Notice::Outcome(outcome));
                }
                proposed = Some(file.clone());
            }
            CoreCall::AdoptConfig(file)
                if must_arm(&file.settings) || conflict(&file.settings).is_some() =>
            {
                return self.outputs.notice(Notice::Failed(Error::Rearm));
            }
            CoreCall::TakeConfig(file) | CoreCall::AdoptConfig(file) => {
                self.outputs.adopt(&file.settings)
            }
            CoreCall::TakeKey(key) => self.outputs.kernel(known::Update::Key(key.clone())),
            CoreCall::Tell(..)
            | CoreCall::ForgetConfig
            | CoreCall::AwaitConfig(_)
            | CoreCall::OfferConfig(..)
            | CoreCall::MarkKeyInDoubt(_)
            | CoreCall::ExpectKey(..)
            | CoreCall::DelayKey
            | CoreCall::ForgetKey => {}
        }
        if let Some(outcome) = call.apply(core, now, &mut self.outputs) {
            if let Outcome::ConfigExpected(_, Ok(())) = outcome {
                self.outputs.expected = proposed;
            }
            self.outputs.notice(Notice::Outcome(outcome));
        }
    }
}

impl Outputs {
    fn notice(&mut self, notice: Notice) {
        self.notices.send(notice);
    }

    fn kernel(&self, update: known::Update) {
        if let Some(kernel) = &self.kernel {
            // Its thread ends with the daemon only.
            let _ = kernel.send(update);
        }
    }

    /// Applies a configuration to the sockets and the kernel.
    fn adopt(&mut self, config: &Config) {
        // Send the datagrams that were queued for the old addresses.
        self.flush();
        self.sockets.change(convert::own_endpoints(config, self.me));
        self.sockets.reconfigure_dscp(config);
        let nodes = config.nodes.iter();
        let endpoints = nodes.flat_map(|node| convert::endpoints(node, config.cluster.port));
        self.shield.set_nodes(endpoints.map(|at| at.address));
        self.kernel(known::Update::Configured(known::configured(config)));
    }

    /// Has a datagram go with the next ones.
    fn send(&mut self, Endpoint { link, address }: Endpoint, bytes: Vec<u8>) {
        let datagram = (address, bytes);
        match self.unsent.iter_mut().find(|(known, _)| *known == link) {
            Some((_, datagrams)) => datagrams.push(datagram),
            None => self.unsent.push((link, vec![datagram])),
        }
        let is_full = |(_, datagrams): &(_, Vec<_>)| datagrams.len() >= UNSENT;
        if self.unsent.iter().any(is_full) {
            self.flush();
        }
    }

    /// Sends all that waits.
    fn flush(&mut self) {
        for (link, datagrams) in std::mem::take(&mut self.unsent) {
            let Some((_, socket)) = self.sockets.of(link) else {
                continue;
            };
            let last = self.failing.remove(&link);
            let failing = &mut self.failing;
            datagrams::send(socket, &datagrams, |to, error| {
                // Longer than the first link takes: the core finds out by itself what gets through.
                if error.raw_os_error() == Some(Errno::EMSGSIZE as i32) {
                    return;
                }
                let kind = error.kind();
                // Refused is the answer to an earlier packet: the node is there and its daemon is
                // not.
                let is_refused = kind == std::io::ErrorKind::ConnectionRefused;
                let before = failing.insert(link, kind).or(last);
                if before != Some(kind) && !is_refused {
                    tracing::warn!(%to, %error, "cannot send packets; treating them as lost");
                }
            });
        }
        // After the packets: other nodes wait for those.
        self.notices.flush();
    }
}

impl Sink for Outputs {
    fn push(&mut self, effect: Effect) {
        match effect {
            Effect::Send { to, bytes } => self.send(to, bytes),
            Effect::Peer {
                node,
                incarnation,
                up,
            } => self.kernel(known::Update::Node {
                node: node.0,
                incarnation: incarnation.0,
                up,
            }),
            Effect::BestLink { node, link } => self.kernel(known::Update::BestLink {
                node: node.0,
                link: link.0,
            }),
            Effect::Message {
                group,
                from,
                payload,
            } => self.notices.deliver(group, from, payload),
            Effect::Lease(start) => self.watchdog.iter().for_each(|it| it.renew(start)),
            Effect::LastLease(start) => self.watchdog.iter().for_each(|it| it.surrender(start)),
            Effect::Event(ref event) => {
                match event.level() {
                    Level::Warn => tracing::warn!("{event}"),
                    Level::Info => tracing::info!("{event}"),
                    Level::Debug => return tracing::debug!("{event}"),
                }
                self.notice(Notice::Effect(effect));
            }
            Effect::Reconfigured => {
                if let Some(file) = self.expected.take() {
                    self.adopt(&file.settings);
                }
                self.notice(Notice::Effect(effect));
            }
            Effect::Quorum {
                quorate,
                may_lock,
                ref reason,
            } => {
                tracing::info!(quorate, reason, "quorum");
                self.kernel(known::Update::Quorum(may_lock));
                self.notice(Notice::Effect(effect));
            }
            Effect::Rejoining {
                incarnation,
                ref reason,
                ..
            } => {
                tracing::warn!(%incarnation, reason, "rejoining as a new incarnation");
                self.kernel(known::Update::Rejoin(incarnation.0));
                self.notice(Notice::Effect(effect));
            }
            Effect::Expelled { .. } | Effect::Refused { .. } | Effect::Left => {
                if let Effect::Expelled { reason } = &effect {
                    let text = "expelled: the cluster continued without this node; reset this node";
                    tracing::error!(reason, "{text}");
                }
                // The death notices must be withdrawn before the service exits.
                self.kernel(known::Update::Ended);
                self.notice(Notice::Effect(effect));
            }
            Effect::Count { .. }
            | Effect::Behind { .. }
            | Effect::Offered { .. }
            | Effect::Key(_)
            | Effect::View(_)
            | Effect::Group(_)
            | Effect::Told { .. }
            | Effect::Probed { .. }
            | Effect::Returned { .. }
            | Effect::Tie(_)
            | Effect::Petition(_)
            | Effect::PeerExpelled(..)
            | Effect::Late(_)
            | Effect::Remember(_) => self.notice(Notice::Effect(effect)),
        }
    }
}
