// SPDX-License-Identifier: GPL-2.0-only
//! One fence daemon without I/O. [`Node`] takes every input and emits every action; the daemon and
//! the simulator only carry them.

mod clients;
mod context;
mod disks;
mod io;
pub mod order;
mod published;
mod reload;
mod requests;
mod stopping;
mod unfencing;

pub use io::Caller;
pub use io::Digest;
pub use io::Input;
pub use io::Obstacle;
pub use io::Output;
pub use io::Refusal;
pub use io::Reply;
pub use io::Request;
pub use io::Settings;
pub use io::Stored;

use self::clients::Clients;
use self::clients::News;
use self::context::Context;
use self::published::Published;
use self::reload::Reload;
use self::requests::Requests;
use self::stopping::Stopping;
use self::unfencing::Unfencing;
use crate::Instant;
use crate::NodeId;
use crate::domain::Domain;
use crate::domain::Effect;
use crate::domain::commands::Undelivered;
use crate::plugs;
use crate::plugs::Plugs;
use crate::power;
use crate::power::Debts;
use crate::power::Sureties;
use crate::victim::How;
use crate::wire::Message;
use crate::wire::OWES_PROTOCOL;
use storage_core::Storage;

/// The group that all fence daemons join.
pub const GROUP: &str = "fence:default";

/// The error of an operation against a renamed node.
const RENAMED: &str = "the node's id belongs to another machine in the new configuration, and \
                       no fence method is configured for that one yet; restart fenced";

/// A fence daemon.
#[derive(Debug)]
pub struct Node {
    domain: Domain,
    parts: Parts,
}

/// The state that only this daemon has.
#[derive(Debug)]
struct Parts {
    requests: Requests,
    clients: Clients,
    unfencing: Unfencing,
    storage: Option<Storage>,
    debts: Debts,
    sureties: Sureties,
    plugs: Plugs,
    reload: Reload,
    published: Published,
    stopping: Stopping,
}

impl Node {
    /// A daemon that is about to join [`GROUP`].
    #[must_use]
    pub fn new(settings: Settings, stored: Stored) -> Self {
        let mut domain = Domain::new(settings.domain.clone());
        domain.remember(stored.state);
        domain.resume_tie(stored.tie);
        let storage = settings
            .storage
            .clone()
            .map(|it| Storage::new(settings.domain.node, it, stored.luns));
        let sureties = Sureties::new(settings.domain.node);
        let reload = Reload::new(settings);
        let parts = Parts {
            requests: Requests::default(),
            clients: Clients::default(),
            unfencing: Unfencing::new(reload.own_unfencing(), stored.unfencing),
            reload,
            storage,
            debts: Debts::new(stored.owed),
            sureties,
            plugs: Plugs::default(),
            published: Published::default(),
            stopping: Stopping::default(),
        };
        Self { domain, parts }
    }

    /// Handles one input, and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Instant, input: Input, out: &mut Vec<Output>) {
        let mut cx = Context {
            now,
            domain: &mut self.domain,
            effects: Vec::new(),
            out,
        };
        let input = match &mut self.parts.storage {
            Some(storage) => disks::route(storage, &cx, input),
            None => Some(input),
        };
        if let Some(input) = input {
            self.parts.route(&mut cx, input);
        }
        self.parts.settle(&mut cx);
    }

    /// When [`Input::Timeout`] is due.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let all = [
            self.domain.next_timeout(),
            self.parts.requests.next_timeout(),
            self.parts.unfencing.next_timeout(),
            self.parts.storage.as_ref().map(Storage::next_timeout),
            self.parts
                .debts
                .next_timeout(|node| self.domain.activity(node)),
            self.parts.plugs.next_timeout(&self.domain),
            self.parts.stopping.next_timeout(),
        ];
        all.into_iter().flatten().min()
    }

    /// The domain, for queries.
    #[must_use]
    pub fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Whether the active configuration has another machine's methods for this id.
    #[must_use]
    pub fn is_renamed(&self, node: NodeId) -> bool {
        self.parts.reload.is_renamed(node)
    }

    /// Whether this node has yet to unfence itself.
    #[must_use]
    pub fn awaits_unfencing(&self) -> bool {
        self.parts.awaits_unfencing()
    }

    /// The state of shared storage.
    #[must_use]
    pub fn storage(&self, now: Instant) -> storage_core::Status {
        let status = |it: &Storage| it.status(now, &disks::cluster(&self.domain));
        self.parts.storage.as_ref().map(status).unwrap_or_default()
    }

    /// The methods that this daemon has failed to switch on again, each with the error.
    pub fn switched_off(&self) -> impl Iterator<Item = (&power::Switch, &str)> {
        self.parts.debts.failures()
    }

    /// The methods that this daemon may have to switch on again.
    pub fn debts(&self) -> impl Iterator<Item = &power::Switch> {
        self.parts
            .debts
            .switches()
            .chain(self.parts.sureties.switches())
    }

    /// The methods that have said "off" for a running node, and so must not be used.
    pub fn wrong_plugs(&self) -> impl Iterator<Item = &power::Switch> {
        self.parts.plugs.wrong()
    }

    /// The failure of a client for which this daemon must keep running, if there is one.
    #[must_use]
    pub fn guarded_failure(&self) -> Option<&str> {
        self.parts.clients.critical_reason()
    }

    /// The clients that have subscribed.
    pub fn subscribers(&self) -> impl Iterator<Item = u64> {
        self.parts.clients.subscribers().iter().copied()
    }

    /// The latest request about a node that waits in the total order.
    #[must_use]
    pub fn undelivered(&self, node: NodeId) -> Option<&Undelivered> {
        self.parts.requests.commands().undelivered(node)
    }
}

impl Parts {
    fn awaits_unfencing(&self) -> bool {
        self.unfencing.is_pending() || self.storage.as_ref().is_some_and(Storage::awaits_unfencing)
    }

    fn route(&mut self, cx: &mut Context, input: Input) {
        let (now, domain, fx) = (cx.now, &mut *cx.domain, &mut cx.effects);
        match input {
            Input::View(view) => {
                self.stopping
                    .note_view(now, &view, domain.config().detection_ms);
                domain.handle_view(now, view, fx);
            }
            Input::Quorum(is_quorate) => domain.handle_quorum(now, is_quorate, fx),
            Input::Group(group) => {
                self.sureties.handle_group(now, &group, &mut self.debts);
                domain.handle_group(now, &group, fx);
            }
            Input::Message(from, message) => {
                if let Message::Owes { debts } = *message {
                    self.sureties.handle_announcement(now, from, debts);
                } else if let Message::Suspects { switch } = *message {
                    self.plugs
                        .handle(now, plugs::Input::Suspected(switch), domain);
                } else {
                    domain.handle_message(now, from, *message, fx);
                }
            }
            Input::Returned {
                node,
                incarnation,
                boot_id,
                stale_view,
            } => match stale_view {
                None => domain.handle_returned(node, incarnation, boot_id, fx),
                Some(view) => domain.handle_stale(node, boot_id, view, fx),
            },
            Input::PeerExpelled(node, boot) => domain.handle_expelled(now, node, boot, fx),
            Input::Tie(tie) => domain.handle_tie(now, tie, fx),
            Input::Refuted(node, method) => domain.handle_refuted(node, method, fx),
            Input::Plug(input) => {
                let outputs = self.plugs.handle(now, input, domain);
                cx.out.extend(outputs.into_iter().map(Output::Plug));
            }
            Input::Power(input) => {
                if matches!(input, power::Input::SwitchingOff(..)) {
                    self.sureties.note_switching_off();
                }
                let output = self.debts.handle(now, input);
                cx.out.extend(output.map(Output::Power));
            }
            Input::Storage(_) => {}
            Input::Timeout => domain.handle_timeout(now, fx),
            Input::AgentReady { node, run, .. } if self.reload.is_renamed(node) => {
                fx.push(Effect::Abandon { node, run });
                domain.handle_agent(now, node, run, Err(RENAMED.to_owned()), 0, fx);
            }
            Input::AgentReady {
                node,
                run,
                limit_ms,
                step,
            } => domain.handle_begin(now, node, run, (limit_ms, step), fx),
            Input::Fenced {
                node,
                run,
                result,
                at,
            } => domain.handle_agent(now, node, run, result, at, fx),
            Input::Request(caller, request) => self.route_request(cx, caller, request),
            Input::ClientGone(client) => {
                self.requests.withdraw(client);
                if let Some(reason) = self.clients.reason_of(client) {
                    self.requests.accuse_self(cx, reason);
                }
                self.clients.remove(client);
            }
            Input::Probed(number, result) => self.requests.handle_probed(cx, number, result),
            Input::Restored(number, result) => self.requests.handle_restored(cx, number, result),
            Input::Unfenced(attempt, is_ok) => self.unfencing.handle_result(cx, attempt, is_ok),
            Input::ConfigRead { renamed, is_usable } => self.reload.note_read(renamed, is_usable),
            Input::ConfigPrepared(settings) => {
                self.reload.prepare(*settings);
                cx.out
                    .extend(self.reload.obstacle(domain).map(Output::Deferred));
            }
        }
    }

    fn route_request(&mut self, cx: &mut Context, caller: Caller, request: Request) {
        if matches!(request, Request::Subscribe) {
            self.publish(cx);
        }
        let (requests, clients) = (&mut self.requests, &mut self.clients);
        match request {
            Request::Subscribe => {
                cx.out.push(Output::Reply(caller, Reply::Done));
                clients.subscribe(cx, caller.client);
            }
            Request::FenceWhenGone { reason } => {
                clients.set_critical(caller.client, reason);
                cx.out.push(Output::Reply(caller, Reply::Done));
            }
            Request::Fence {
                node,
                boot_id,
                reason,
            } => {
                let is_subscriber = clients.subscribers().contains(&caller.client);
                requests.fence(cx, (caller, node), boot_id, reason, is_subscriber);
            }
            Request::Acknowledge { node, is_alive, at } => {
                requests.acknowledge(cx, (caller, node), is_alive, at)
            }
            Request::Unfence { node, by_hand } => requests.unfence(cx, (caller, node), by_hand),
            Request::Ensure {
                node,
                accept_fabric,
                reason,
            } => requests.ensure(cx, (caller, node), accept_fabric, reason),
        }
    }

    /// Carries out the consequences of an input. A reply follows the state that it has produced.
    fn settle(&mut self, cx: &mut Context) {
        if let Some(storage) = &mut self.storage {
            disks::poll(storage, cx, &mut self.requests);
        }
        self.route_effects(cx);
        if let Some(settings) = self.reload.poll(cx.domain) {
            cx.out.push(Output::Reconfigured);
            self.plugs
                .note_reconfigured(cx.now, cx.domain.config(), &settings.domain);
            cx.domain
                .reconfigure(cx.now, settings.domain.clone(), &mut cx.effects);
            if let Some((storage, new)) = self.storage.as_mut().zip(settings.storage.clone()) {
                storage.reconfigure(new);
                disks::poll(storage, cx, &mut self.requests);
            }
            self.unfencing.reconfigure(cx, self.reload.own_unfencing());
        }
        self.unfencing.poll(cx);
        self.pay_debts(cx);
        self.announce(cx);
        let questions = self.plugs.poll(cx.now, cx.domain, &mut cx.effects);
        cx.out.extend(questions.into_iter().map(Output::Plug));
        self.publish(cx);
        self.published.update(cx);
        self.requests.poll(cx, &self.reload);
        self.route_effects(cx);
    }

    fn publish(&mut self, cx: &mut Context) {
        let news = News {
            state: cx.domain.state(),
            awaits_unfencing: self.awaits_unfencing(),
            stopping: self.stopping.nodes(cx.now, cx.domain),
        };
        self.clients.publish(cx, news);
    }

    fn pay_debts(&mut self, cx: &mut Context) {
        if !cx.domain.is_quorate() {
            self.sureties.handle_lost_quorum(cx.now, &mut self.debts);
        }
        for output in self.debts.poll(cx.now, |node| cx.domain.activity(node)) {
            if let power::Output::Start(job) = &output
                && !job.only_reads
            {
                cx.domain.cancel_stalled(job.switch.node, &mut cx.effects);
            }
            cx.out.push(Output::Power(output));
        }
    }

    /// Tells the other daemons of this one's debts, and of the wrong plugs that it has found.
    fn announce(&mut self, cx: &mut Context) {
        if cx.domain.may_fence() && cx.domain.protocol() >= OWES_PROTOCOL {
            let wrong = self.plugs.take_announcements().into_iter();
            let wrong = wrong.map(|switch| Message::Suspects { switch });
            cx.effects.extend(
                self.sureties
                    .poll(&self.debts)
                    .into_iter()
                    .chain(wrong)
                    .map(Effect::Send),
            );
        }
    }

    fn note_acknowledged(&mut self, node: NodeId) {
        self.debts.note_acknowledged(node);
        self.sureties.note_acknowledged(node);
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the driver gets the rest")]
    fn route_effects(&mut self, cx: &mut Context) {
        for effect in std::mem::take(&mut cx.effects) {
            match &effect {
                Effect::Send(message) => self.requests.note_sent(cx, message),
                Effect::Answered { request } => self.requests.handle_delivered(*request),
                Effect::Open { number } => self.unfencing.handle_delivered(cx, *number),
                Effect::Cleared { node, record } if record.how == How::Override => {
                    self.note_acknowledged(*node);
                }
                Effect::TieBroken { tie, fencing } if fencing.method.is_none() => {
                    self.note_acknowledged(tie.node);
                }
                _ => {}
            }
            cx.out.push(Output::Domain(Box::new(effect)));
        }
    }
}
