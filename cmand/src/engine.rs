// SPDX-License-Identifier: GPL-2.0-only
//! The real-time thread that runs the core and does nothing else.
//!
//! Its loop: wait, read the clock once, feed the core, carry out the effects. It
//! never waits for a client, the log or the kernel's lock manager: what concerns
//! them goes into queues, and what comes from them through a [`mailbox`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::sync::mpsc;

use cluster_rt::realtime;
use cluster_rt::server::ClientId;
use cmand_core::BootId;
use cmand_core::Core;
use cmand_core::DeadWire;
use cmand_core::Effect;
use cmand_core::Endpoint;
use cmand_core::Fencing;
use cmand_core::GroupView;
use cmand_core::Incarnation;
use cmand_core::Instant;
use cmand_core::KeyNews;
use cmand_core::Level;
use cmand_core::LinkId;
use cmand_core::LiveConfig;
use cmand_core::NodeId;
use cmand_core::RememberedConfig;
use cmand_core::RequestError;
use cmand_core::Sink;
use cmand_core::Status;
use cmand_core::Tie;
use cmand_core::View;
use cmand_core::agreement::Proposal;
use cmand_core::seal::Secret;
use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;
use nix::time::ClockId;
use nix::time::clock_gettime;

use crate::Error;
use crate::address;
use crate::address::Sockets;
use crate::datagrams;
use crate::datagrams::Datagram;
use crate::datagrams::Inbox;
use crate::known;
use crate::mailbox;
use crate::notices::Message;
use crate::notices::Notices;
use crate::observer::Observer;

/// How often datagrams are taken of a link before the others and the timers are looked at again.
const BATCH: usize = 8;

/// Datagrams that wait at most until all that has come is taken.
const UNSENT: usize = 256;

/// Longest wait, so that a clock that jumps does no harm.
const WAIT_MS_MAX: u64 = 1000;

/// A wait up to this long, as between group messages, is timed without reading the clock again,
/// which is a system call on some machines. It ends late by the length of a turn, at most this.
const SHORT_WAIT_MS: u64 = 32;

/// A client that waits for an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) client: ClientId,
    pub(crate) id: u64,
}

/// A command from the service to the core.
#[derive(Debug)]
pub(crate) enum Command {
    Join {
        caller: Caller,
        group: String,
        is_stateless: bool,
    },
    LeaveGroup {
        caller: Caller,
        group: String,
    },
    /// The client that was a member is gone.
    FailGroup {
        group: String,
    },
    /// Only a refusal is answered.
    Send {
        caller: Caller,
        group: String,
        payload: Vec<u8>,
    },
    Leave {
        caller: Option<Caller>,
        force: bool,
    },
    AcceptConfig {
        caller: Caller,
    },
    /// Whether a node lives, in this boot or in any.
    Probe {
        token: u64,
        node: NodeId,
        boot: Option<BootId>,
    },
    /// These boots were fenced; the core reports one that is heard all the same.
    WatchEnded {
        ended: Vec<(NodeId, BootId)>,
    },
    /// These nodes are kept out of every view.
    KeepOut {
        nodes: Vec<(NodeId, Option<BootId>)>,
    },
    /// These nodes have to be fenced: no configuration without them is agreed to.
    KeepListed {
        view: u64,
        nodes: Vec<NodeId>,
    },
    /// A client that is a member of a group is asked whether it works.
    ClientAsked {
        client: u64,
        name: String,
    },
    /// The client has answered that question.
    ClientAnswered {
        client: u64,
    },
    /// Nobody waits for answers of this client any more.
    ClientGone {
        client: u64,
    },
    /// The lock wires that are dead.
    Wires(Vec<DeadWire>),
    /// The kernel's own lock manager is loaded in place of ours, or no longer.
    Module {
        is_lacking: bool,
    },
    /// The other node of a tie was fenced.
    TieBroken {
        tie: Tie,
        fencing: Fencing,
    },
    /// Nodes that were never seen are not waited for.
    Unblock,
    /// Something for all members. Only a refusal is answered.
    Tell {
        caller: Option<Caller>,
        payload: Vec<u8>,
    },
    /// Members may go by this already, or will with a view. [`Notice::Expected`] answers.
    ExpectConfig {
        of: Proposal,
        new: Box<Adopted>,
    },
    /// The expected configuration will not be adopted.
    ForgetConfig,
    /// This node's file, for one that joins with another.
    OfferConfig {
        node: NodeId,
        at: Endpoint,
        text: String,
    },
    /// Join with this.
    AdoptConfig(Box<Adopted>),
    /// All members agreed to what was expected, which comes with a view.
    AwaitConfig(Box<LiveConfig>),
    /// Go by this, with these addresses of this node.
    TakeConfig(Box<Adopted>),
    /// An earlier incarnation agreed to this key, and it is not known whether all others did.
    DoubtKey(Secret),
    /// Members may go over to this key. [`Notice::KeyExpected`] answers.
    ExpectKey {
        of: Proposal,
        key: Secret,
    },
    /// The expected key is not taken.
    ForgetKey,
    /// The expected key is the cluster's, and in the key file.
    TakeKey(Secret),
    Status {
        caller: Caller,
        nodes: bool,
    },
    /// The view number that is now on disk, or why a write failed.
    Stored(Result<u64, String>),
    /// Asks whether the thread still works; [`Notice::Turned`] answers.
    Turn,
}

impl Command {
    /// The group it is about.
    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            Self::Join { group, .. }
            | Self::LeaveGroup { group, .. }
            | Self::FailGroup { group }
            | Self::Send { group, .. } => Some(group),
            Self::Leave { .. }
            | Self::AcceptConfig { .. }
            | Self::Probe { .. }
            | Self::Status { .. }
            | Self::WatchEnded { .. }
            | Self::KeepOut { .. }
            | Self::KeepListed { .. }
            | Self::ClientAsked { .. }
            | Self::ClientAnswered { .. }
            | Self::ClientGone { .. }
            | Self::Wires(_)
            | Self::Module { .. }
            | Self::TieBroken { .. }
            | Self::Unblock
            | Self::Tell { .. }
            | Self::ExpectConfig { .. }
            | Self::ForgetConfig
            | Self::OfferConfig { .. }
            | Self::AdoptConfig(_)
            | Self::AwaitConfig(_)
            | Self::TakeConfig(_)
            | Self::DoubtKey(_)
            | Self::ExpectKey { .. }
            | Self::ForgetKey
            | Self::TakeKey(_)
            | Self::Stored(_)
            | Self::Turn => None,
        }
    }
}

/// Another configuration of this node, perhaps with other nodes.
#[derive(Debug)]
pub(crate) struct Adopted {
    pub(crate) live: LiveConfig,
    /// This node's addresses in it.
    pub(crate) own: Vec<Endpoint>,
    /// For the kernel.
    pub(crate) configured: known::Configured,
}

/// A notice from the core; notices arrive in order.
#[derive(Debug)]
pub(crate) enum Notice {
    /// The answer to [`Command::Turn`]: the thread works.
    Turned,
    /// No core runs yet, for this reason.
    Waiting {
        reason: String,
    },
    /// The thread has ended, and the daemon must end, too.
    Failed(Error),
    /// A request was accepted, or not.
    Answer {
        caller: Caller,
        result: Result<(), RequestError>,
    },
    /// The leave that a signal asked for is not possible.
    CannotLeave(RequestError),
    Status {
        caller: Caller,
        nodes: bool,
        status: Box<Status>,
    },
    View(View),
    Quorum {
        quorate: bool,
        reason: String,
    },
    Group(GroupView),
    Message(Message),
    /// Whether the core can take a configuration, or why not.
    Expected {
        of: Proposal,
        result: Result<(), String>,
    },
    /// Whether the core can take a key, or why not.
    KeyExpected {
        of: Proposal,
        result: Result<(), String>,
    },
    /// Something about the cluster's key.
    Key(KeyNews),
    /// The configuration that all agreed to is in force, with the view that follows.
    Reconfigured,
    /// The votes of a node are to be counted again, or no longer.
    Count {
        node: NodeId,
        counts: bool,
    },
    /// A node that joins has another file than this one.
    Behind {
        node: NodeId,
        at: Endpoint,
    },
    /// Another node offers its file to this one, which is in no view.
    Offered {
        from: NodeId,
        text: String,
        is_active: bool,
    },
    /// A member told all others something.
    Told {
        from: NodeId,
        payload: Vec<u8>,
    },
    Expelled {
        reason: String,
    },
    /// A new incarnation begins, without the local members of these stateless groups.
    Rejoining {
        dropped: Vec<String>,
    },
    Refused {
        reason: String,
    },
    Left,
    Remember {
        view_floor: u64,
        config: RememberedConfig,
    },
    /// The configuration is accepted, although these nodes have another one.
    Accepted {
        caller: Caller,
        beside: Vec<String>,
    },
    Probed {
        token: u64,
        alive: bool,
    },
    /// A boot that was fenced is heard.
    Returned {
        node: NodeId,
        incarnation: Incarnation,
        boot: BootId,
        stale_view: Option<u64>,
    },
    /// The other of two nodes is silent, or is no longer silent.
    Tie(Option<Tie>),
    /// A question was not taken.
    NotProbed {
        token: u64,
        error: RequestError,
    },
}

/// The service's end of the engine.
#[derive(Debug)]
pub(crate) struct Engine {
    commands: mailbox::Sender<Command>,
    /// Whether there are commands for which the thread was not woken.
    is_waiting: Cell<bool>,
}

impl Engine {
    /// Hands over a command.
    pub(crate) fn command(&self, command: Command) -> Result<(), Error> {
        self.command_soon(command);
        self.wake()
    }

    /// The same for one of many: [`Self::wake`] must follow.
    pub(crate) fn command_soon(&self, command: Command) {
        self.commands.put(command);
        self.is_waiting.set(true);
    }

    /// A callback for the thread that writes this view number, which tells the core the result.
    pub(crate) fn report_of_write(
        &self,
        view_floor: u64,
    ) -> impl FnOnce(Result<(), String>) + Send + use<> {
        let commands = self.commands.clone();
        move |result| {
            commands.put(Command::Stored(result.map(|()| view_floor)));
            // If the bell is gone, so is the daemon.
            let _ = commands.ring();
        }
    }

    /// Has the thread carry out what was commanded.
    pub(crate) fn wake(&self) -> Result<(), Error> {
        if !self.is_waiting.replace(false) {
            return Ok(());
        }
        self.commands.ring().map_err(|errno| Error::System {
            what: "cannot wake the membership thread",
            source: errno.into(),
        })
    }
}

/// Starts the thread. It ends when the last [`Engine`] is dropped.
///
/// # Errors
/// What the system says of a thread.
pub(crate) fn start(
    config: cmand_core::Config,
    mut sockets: Sockets,
    mut notices: Notices,
    kernel: Option<mpsc::Sender<known::Update>>,
) -> Result<Engine, Error> {
    let system = |source| Error::System {
        what: "cannot start the membership thread",
        source,
    };
    let (commands, queue) = mailbox::channel().map_err(|errno| system(errno.into()))?;
    let run = move || {
        let observer = Observer::start(config.node);
        for warning in realtime::enter() {
            tracing::warn!("{warning}");
        }
        let held = if sockets.iter().next().is_none() {
            address::wait(&mut sockets, &config, &queue, &mut notices)
        } else {
            Some(Vec::new())
        };
        let Some(held) = held else {
            return;
        };
        if let Some(missing) = sockets.missing() {
            tracing::warn!("a link is down: {missing}");
        }
        observer.watch(&sockets);
        let outputs = Outputs {
            sockets,
            notices,
            kernel,
            unsent: Vec::new(),
            failing: BTreeMap::new(),
            expected: None,
        };
        let thread = Thread {
            outputs,
            commands: queue,
            observer,
        };
        thread.run(config, held);
    };
    std::thread::Builder::new()
        .name("membership".to_owned())
        .spawn(run)
        .map_err(system)?;
    let is_waiting = Cell::new(false);
    Ok(Engine {
        commands,
        is_waiting,
    })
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
    notices: Notices,
    kernel: Option<mpsc::Sender<known::Update>>,
    /// Datagrams that go when all that has come is taken.
    unsent: Vec<(LinkId, Vec<Datagram>)>,
    /// The error of the last send on each link, to log each kind once.
    failing: BTreeMap<LinkId, std::io::ErrorKind>,
    /// The endpoints and configuration that a coming view may bring into force.
    expected: Option<(Vec<Endpoint>, known::Configured)>,
}

/// Now, in time that counts while the machine is suspended.
pub(crate) fn clock() -> Instant {
    // Time in suspend counts: the others waited, too.
    let time = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock");
    let (s, ns) = (time.tv_sec() as u64, time.tv_nsec() as u64);
    Instant(s * 1000 + ns / 1_000_000)
}

impl Thread {
    /// Runs a core; `held` was commanded before it began.
    fn run(mut self, config: cmand_core::Config, held: Vec<Command>) {
        let mut core = Core::new(config, clock());
        for command in held {
            self.carry_out(&mut core, clock(), command);
        }
        let mut inbox = Inbox::new();
        let mut now = clock();
        loop {
            self.outputs.flush();
            let ready = self.wait(&core, now);
            now = clock();
            self.observer.look(&mut core, now);
            for link in ready.links {
                self.receive(&mut core, now, link, &mut inbox);
            }
            if self.outputs.sockets.look(now) {
                self.observer.watch(&self.outputs.sockets);
            }
            if ready.has_commands && !self.take_commands(&mut core, now) {
                return self.outputs.flush();
            }
            if core.next_timeout().is_some_and(|at| at <= now) {
                core.handle_timeout(now, &mut self.outputs);
            }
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

    fn receive(&mut self, core: &mut Core, now: Instant, link: LinkId, inbox: &mut Inbox) {
        for _ in 0..BATCH {
            let Some((own, socket)) = self.outputs.sockets.of(link) else {
                return;
            };
            // Answers of the network to what was sent: nobody listens there.
            let Ok(()) = inbox.fill(socket, own.address.is_ipv6()) else {
                continue;
            };
            for (address, datagram) in inbox.iter() {
                let from = Endpoint { link, address };
                core.handle_datagram(now, from, datagram, &mut self.outputs);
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
        // The answer comes before what the request brings about.
        let mut fx = Vec::new();
        let (caller, result) = match command {
            Command::Join {
                caller,
                group,
                is_stateless,
            } => {
                let result = if is_stateless {
                    core.join_group_stateless(now, &group, &mut fx)
                } else {
                    core.join_group(now, &group, &mut fx)
                };
                let member = result.is_ok().then_some(caller.client);
                self.outputs.notices.set_member(group, member);
                (Some(caller), result)
            }
            Command::LeaveGroup { caller, group } => {
                self.outputs.notices.set_member(group.clone(), None);
                (Some(caller), core.leave_group(now, &group, &mut fx))
            }
            Command::FailGroup { group } => {
                // Fails only when the membership has ended already.
                let _ = core.fail_group(now, &group, &mut fx);
                self.outputs.notices.set_member(group, None);
                (None, Ok(()))
            }
            Command::Send {
                caller,
                group,
                payload,
            } => match core.send(now, &group, &payload, &mut fx) {
                // The message itself comes back.
                Ok(()) => (None, Ok(())),
                refused => (Some(caller), refused),
            },
            Command::Leave { caller, force } => {
                let result = core.leave(now, force, &mut fx);
                if caller.is_none()
                    && let Err(error) = &result
                {
                    self.outputs.notice(Notice::CannotLeave(error.clone()));
                }
                (caller, result)
            }
            Command::Probe { token, node, boot } => {
                if let Err(error) = core.probe(now, token, node, boot, &mut fx) {
                    self.outputs.notice(Notice::NotProbed { token, error });
                }
                (None, Ok(()))
            }
            Command::WatchEnded { ended } => {
                core.watch_ended(now, &ended);
                (None, Ok(()))
            }
            Command::KeepOut { nodes } => {
                core.keep_out(now, &nodes, &mut fx);
                (None, Ok(()))
            }
            Command::KeepListed { view, nodes } => {
                core.keep_listed(view, &nodes);
                (None, Ok(()))
            }
            Command::ClientAsked { client, name } => return core.client_asked(now, client, &name),
            Command::ClientAnswered { client } => return core.client_answered(now, client),
            Command::ClientGone { client } => return core.client_gone(client),
            Command::Wires(dead) => return core.report_wires(now, &dead),
            Command::Module { is_lacking } => return core.report_module(is_lacking),
            Command::TieBroken { tie, fencing } => {
                core.confirm_fenced(now, &tie, fencing, &mut fx);
                (None, Ok(()))
            }
            Command::Unblock => {
                core.waive(now, &mut fx);
                (None, Ok(()))
            }
            Command::Tell { caller, payload } => match core.tell(now, &payload, &mut fx) {
                Ok(()) => (None, Ok(())),
                refused => (caller, refused),
            },
            Command::ExpectConfig { of, new } => return self.expect(core, of, *new),
            Command::OfferConfig { node, at, text } => {
                core.offer_config(node, at, text, &mut fx);
                (None, Ok(()))
            }
            Command::AdoptConfig(new) => {
                self.outputs.adopt(new.own, new.configured);
                core.adopt_config(now, new.live, &mut fx);
                (None, Ok(()))
            }
            Command::ForgetConfig => {
                core.forget_config(&mut fx);
                (None, Ok(()))
            }
            Command::AwaitConfig(live) => {
                core.await_config(now, &live, &mut fx);
                (None, Ok(()))
            }
            Command::TakeConfig(new) => {
                self.outputs.adopt(new.own, new.configured);
                core.take_config(now, new.live, &mut fx);
                (None, Ok(()))
            }
            Command::DoubtKey(key) => return core.doubt_key(&key),
            Command::ExpectKey { of, key } => {
                let result = core.expect_key(now, &key);
                return self.outputs.notice(Notice::KeyExpected { of, result });
            }
            Command::ForgetKey => return core.forget_key(),
            Command::TakeKey(key) => {
                core.take_key(now, &mut fx);
                self.outputs.kernel(known::Update::Key(key));
                (None, Ok(()))
            }
            Command::AcceptConfig { caller } => {
                let beside = core.accept_config(now, &mut fx);
                self.outputs.notice(Notice::Accepted { caller, beside });
                (None, Ok(()))
            }
            Command::Stored(result) => return core.stored(now, result, &mut self.outputs),
            Command::Turn => return self.outputs.notice(Notice::Turned),
            Command::Status { caller, nodes } => {
                let status = Box::new(core.status(now));
                return self.outputs.notice(Notice::Status {
                    caller,
                    nodes,
                    status,
                });
            }
        };
        if let Some(caller) = caller {
            self.outputs.notice(Notice::Answer { caller, result });
        }
        for effect in fx {
            self.outputs.push(effect);
        }
    }

    /// The answer comes after what is to be remembered first.
    fn expect(&mut self, core: &mut Core, of: Proposal, new: Adopted) {
        let result = core.expect_config(&new.live, &mut self.outputs);
        self.outputs.expected = Some((new.own, new.configured));
        self.outputs.notice(Notice::Expected { of, result });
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

    /// This incarnation is over: its last words are taken back before the service ends the daemon.
    fn end(&mut self, notice: Notice) {
        self.kernel(known::Update::Ended);
        self.notice(notice);
    }

    /// This node has these addresses now, and the cluster these nodes.
    fn adopt(&mut self, own: Vec<Endpoint>, configured: known::Configured) {
        // Send the datagrams that were queued for the old addresses.
        self.flush();
        self.sockets.change(own);
        self.kernel(known::Update::Configured(configured));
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
            Effect::Reconfigured => {
                if let Some((own, configured)) = self.expected.take() {
                    self.adopt(own, configured);
                }
                self.notice(Notice::Reconfigured);
            }
            Effect::Count { node, counts } => self.notice(Notice::Count { node, counts }),
            Effect::Behind { node, at } => self.notice(Notice::Behind { node, at }),
            Effect::Offered {
                from,
                text,
                is_active,
            } => self.notice(Notice::Offered {
                from,
                text,
                is_active,
            }),
            Effect::Key(news) => self.notice(Notice::Key(news)),
            Effect::View(view) => self.notice(Notice::View(view)),
            Effect::Quorum { quorate, reason } => {
                tracing::info!(quorate, reason, "quorum");
                self.kernel(known::Update::Quorum(quorate));
                self.notice(Notice::Quorum { quorate, reason });
            }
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
            Effect::Group(view) => self.notice(Notice::Group(view)),
            Effect::Message {
                group,
                from,
                payload,
            } => self.notices.deliver(group, from, payload),
            Effect::Told { from, payload } => self.notice(Notice::Told { from, payload }),
            Effect::Expelled { reason } => {
                tracing::error!(
                    reason,
                    "expelled: the cluster continued without this node; reset this node"
                );
                self.end(Notice::Expelled { reason });
            }
            Effect::Rejoining {
                incarnation,
                reason,
                dropped,
            } => {
                tracing::warn!(%incarnation, reason, "rejoining as a new incarnation");
                self.kernel(known::Update::Rejoin(incarnation.0));
                self.notice(Notice::Rejoining { dropped });
            }
            Effect::Refused { reason } => self.end(Notice::Refused { reason }),
            Effect::Left => self.end(Notice::Left),
            Effect::Probed { token, alive } => self.notice(Notice::Probed { token, alive }),
            Effect::Returned {
                node,
                incarnation,
                boot,
                stale_view,
            } => self.notice(Notice::Returned {
                node,
                incarnation,
                boot,
                stale_view,
            }),
            Effect::Tie(tie) => self.notice(Notice::Tie(tie)),
            Effect::Remember { view_floor, config } => {
                self.notice(Notice::Remember { view_floor, config });
            }
            Effect::Log { level, text } => match level {
                Level::Warn => tracing::warn!("{text}"),
                Level::Info => tracing::info!("{text}"),
                Level::Debug => tracing::debug!("{text}"),
            },
        }
    }
}
