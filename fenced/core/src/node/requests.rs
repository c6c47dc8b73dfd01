// SPDX-License-Identifier: GPL-2.0-only
//! The clients' requests about a node, from their checks to their replies.

use std::collections::BTreeMap;

use super::context::Context;
use super::io::Caller;
use super::io::Output;
use super::io::Refusal;
use super::io::Reply;
use super::reload::Reload;
use crate::BootId;
use crate::Instant;
use crate::NodeId;
use crate::domain::commands;
use crate::domain::commands::Command;
use crate::domain::commands::Commands;
use crate::domain::ensure;
use crate::domain::ensure::Ensure;
use crate::wire::Message;

/// What a request waits for.
#[derive(Debug)]
enum Stage {
    Command,
    Ensure(Box<Ensure>),
    /// The probe before an acknowledgement at this time.
    ProbeToAcknowledge(u64),
    ProbeToUnfence,
    Restore,
}

/// Who has asked, and about which node.
pub(super) type Subject = (Caller, NodeId);

#[derive(Debug, Default)]
pub(super) struct Requests {
    open: BTreeMap<u64, (Subject, Stage)>,
    commands: Commands,
    /// When each request to fence ends a maintenance window, if it is still open and has quorum.
    /// Until then it may yet be refused for a loss of quorum, and must change nothing.
    urgent_at: BTreeMap<u64, Instant>,
    last_number: u64,
}

fn refuse(cx: &mut Context, (caller, node): Subject, refusal: Refusal) {
    cx.out
        .push(Output::Reply(caller, Reply::Refused(node, refusal)));
}

fn probe(number: u64, (caller, node): Subject, boot_id: Option<BootId>) -> Output {
    Output::Probe {
        number,
        client: caller.client,
        node,
        boot_id,
    }
}

impl Requests {
    pub(super) fn commands(&self) -> &Commands {
        &self.commands
    }

    fn add(&mut self, subject: Subject, stage: impl FnOnce(u64) -> Stage) -> u64 {
        self.last_number += 1;
        self.open
            .insert(self.last_number, (subject, stage(self.last_number)));
        self.last_number
    }

    fn command(&mut self, cx: &Context, subject: Subject, command: Command) {
        let number = self.add(subject, |_| Stage::Command);
        self.commands.begin(number, subject.1, command, cx.domain);
    }

    /// Keeps the last request from waiting for the end of a maintenance window. A failure in one
    /// direction costs the quorum only after two detection times.
    fn limit_wait(&mut self, cx: &Context) {
        let at = cx.now.after(2 * cx.domain.config().detection_ms);
        self.urgent_at.insert(self.last_number, at);
    }

    /// A daemon's request waits for quorum, whereas an operator's fails without it. Only an
    /// operator may fence the peer of a tie out of turn, because that can power off both nodes.
    pub(super) fn fence(
        &mut self,
        cx: &mut Context,
        subject @ (caller, node): Subject,
        boot_id: Option<BootId>,
        reason: String,
        is_subscriber: bool,
    ) {
        let is_own = node == cx.domain.config().node;
        let is_daemon = is_own || is_subscriber || boot_id.is_some();
        if !is_daemon && cx.domain.fence_in_tie(cx.now, node, &mut cx.effects) {
            cx.out.push(Output::Reply(caller, Reply::Done));
        } else if !cx.domain.config().nodes.contains(&node) {
            refuse(cx, subject, Refusal::Unknown);
        } else if is_daemon {
            let boot_id = boot_id.or(cx.domain.own_boot().filter(|_| is_own));
            self.command(cx, subject, Command::Accuse { boot_id, reason });
        } else {
            self.command(cx, subject, Command::Fence { reason });
            self.limit_wait(cx);
        }
    }

    pub(super) fn accuse_self(&mut self, cx: &mut Context, reason: String) {
        self.last_number += 1;
        cx.out.push(Output::SelfAccused(reason.clone()));
        cx.send(Message::Accuse {
            node: cx.domain.config().node,
            // A late accusation must not hit the next boot.
            boot_id: cx.domain.own_boot(),
            reason,
            request: self.last_number,
        });
    }

    pub(super) fn ensure(
        &mut self,
        cx: &mut Context,
        subject @ (_, node): Subject,
        accept_fabric: bool,
        reason: String,
    ) {
        if !cx.domain.config().nodes.contains(&node) {
            return refuse(cx, subject, Refusal::Unknown);
        }
        self.add(subject, |number| {
            Stage::Ensure(Ensure::new(number, node, accept_fabric, reason).into())
        });
        if !cx.domain.is_fenced(node) {
            self.limit_wait(cx);
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        cx: &mut Context,
        subject @ (_, node): Subject,
        is_alive: bool,
        at: u64,
    ) {
        if !cx.domain.is_in_tie(node) {
            if cx.domain.victim(node).is_none() {
                return refuse(cx, subject, Refusal::NotVictim);
            } else if is_alive {
                return self.command(cx, subject, Command::Acknowledge { at });
            } else if cx.domain.cluster_members().any(|member| member == node) {
                return refuse(cx, subject, Refusal::Member);
            }
        }
        let number = self.add(subject, |_| Stage::ProbeToAcknowledge(at));
        cx.out.push(probe(number, subject, cx.domain.boot_of(node)));
    }

    fn acknowledge_probed(
        &mut self,
        cx: &mut Context,
        subject @ (caller, node): Subject,
        is_running: bool,
        at: u64,
    ) {
        if !cx.domain.is_in_tie(node) && cx.domain.victim(node).is_none() {
            refuse(cx, subject, Refusal::NotVictim);
        } else if is_running {
            refuse(cx, subject, Refusal::Alive);
        } else if cx.domain.acknowledge_in_tie(node, at, &mut cx.effects) {
            cx.out.push(Output::Reply(caller, Reply::Done));
        } else {
            self.command(cx, subject, Command::Acknowledge { at });
        }
    }

    pub(super) fn unfence(
        &mut self,
        cx: &mut Context,
        subject @ (_, node): Subject,
        by_hand: bool,
    ) {
        let boot_id = cx.domain.record(node).and_then(|record| record.boot_id);
        if !cx.domain.is_cut_off(node) {
            refuse(cx, subject, Refusal::NotCutOff);
        } else if by_hand {
            self.readmit(cx, subject);
        } else if boot_id.is_some() {
            let number = self.add(subject, |_| Stage::ProbeToUnfence);
            cx.out.push(probe(number, subject, boot_id));
        } else {
            // A boot that was never seen cannot be checked.
            self.restore(cx, subject);
        }
    }

    fn restore(&mut self, cx: &mut Context, subject @ (_, node): Subject) {
        let number = self.add(subject, |_| Stage::Restore);
        let method = cx.domain.record(node).and_then(|record| record.method);
        cx.out.push(Output::Restore {
            number,
            node,
            method,
        });
    }

    pub(super) fn handle_restored(
        &mut self,
        cx: &mut Context,
        number: u64,
        result: Result<(), String>,
    ) {
        if let Some((subject, stage)) = self.open.remove(&number) {
            debug_assert!(matches!(stage, Stage::Restore));
            match result {
                Ok(()) => self.readmit(cx, subject),
                Err(why) => refuse(cx, subject, Refusal::StillCutOff(why)),
            }
        }
    }

    fn readmit(&mut self, cx: &mut Context, subject: Subject) {
        cx.domain.unfenced_here(subject.1, &mut cx.effects);
        self.command(cx, subject, Command::Unfence);
    }

    pub(super) fn handle_probed(
        &mut self,
        cx: &mut Context,
        number: u64,
        is_running: Result<bool, String>,
    ) {
        let Some((subject @ (_, node), stage)) = self.open.remove(&number) else {
            return;
        };
        match (stage, is_running) {
            (_, Err(why)) => refuse(cx, subject, Refusal::Unprobed(why)),
            (Stage::Ensure(mut request), Ok(is_running)) => {
                request.handle_probe(is_running);
                self.open.insert(number, (subject, Stage::Ensure(request)));
            }
            (Stage::ProbeToAcknowledge(at), Ok(it)) => self.acknowledge_probed(cx, subject, it, at),
            (Stage::ProbeToUnfence, Ok(false)) => self.restore(cx, subject),
            (Stage::ProbeToUnfence, Ok(true)) => {
                let why = format!(
                    "node {node} is still running in the boot that was fenced, and would resume \
                     its writes; reset it first"
                );
                refuse(cx, subject, Refusal::StillCutOff(why));
            }
            (Stage::Command | Stage::Restore, _) => unreachable!("it has requested no probe"),
        }
    }

    /// Drops a client's requests, except those whose agents are restoring storage access.
    pub(super) fn withdraw(&mut self, client: u64) {
        let gone = self.open.extract_if(.., |_, ((caller, _), stage)| {
            caller.client == client && !matches!(stage, Stage::Restore)
        });
        gone.for_each(|(number, _)| self.commands.withdraw(number));
    }

    pub(super) fn note_sent(&mut self, cx: &mut Context, message: &Message) {
        cx.out
            .extend(matches!(message, Message::Accuse { .. }).then_some(Output::EndWindow));
        self.commands.note_sent(message);
    }

    pub(super) fn handle_delivered(&mut self, number: u64) {
        if let Some((_, Stage::Ensure(request))) = self.open.get_mut(&number) {
            request.handle_delivered();
        }
        self.commands.handle_delivered(number);
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let ensures = self.open.values().filter_map(|(_, stage)| {
            let Stage::Ensure(request) = stage else {
                return None;
            };
            request.next_timeout()
        });
        ensures
            .chain(self.commands.next_timeout())
            .chain(self.urgent_at.values().copied())
            .min()
    }

    pub(super) fn poll(&mut self, cx: &mut Context, reload: &Reload) {
        for (number, _) in self.urgent_at.extract_if(.., |_, at| *at <= cx.now) {
            if self.open.contains_key(&number) && cx.domain.is_sound() {
                cx.out.push(Output::EndWindow);
            }
        }
        while let Some(step) = self.commands.poll(cx.now, cx.domain) {
            match step {
                commands::Step::Send(message) => cx.send(*message),
                commands::Step::Answer(number, result) => {
                    let (subject, _) = self.open.remove(&number).expect("both lists have it");
                    match result {
                        Ok(()) => cx.out.push(Output::Reply(subject.0, Reply::Done)),
                        Err(failure) => refuse(cx, subject, Refusal::Command(failure)),
                    }
                }
            }
        }
        self.open.retain(|number, (subject, stage)| {
            let Stage::Ensure(request) = stage else {
                return true;
            };
            match request.poll(cx.now, cx.domain) {
                None => {}
                // The client has looked the id up by its previous name.
                Some(_) if reload.is_renamed(subject.1) => {
                    refuse(cx, *subject, Refusal::Renamed);
                    return false;
                }
                Some(ensure::Step::Send(message)) => cx.send(*message),
                Some(ensure::Step::Probe(boot_id)) => {
                    cx.out.push(probe(*number, *subject, boot_id))
                }
                Some(ensure::Step::Answer(result)) => {
                    cx.out
                        .push(Output::Reply(subject.0, Reply::Ensured(subject.1, result)));
                    return false;
                }
            }
            true
        });
    }
}
