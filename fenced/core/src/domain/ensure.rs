// SPDX-License-Identifier: GPL-2.0-only
//! A client's request to make sure that a node is fenced, and to answer when it is.
//!
//! The request only reads the domain, and sends messages that every release knows.
//!
//! 1. It sends a barrier through the total order. The client may have seen a view that this daemon
//!    has not, in which a node that looks fenced here has rejoined.
//! 2. It accuses the node, unless that is fenced already, a victim or in a tie. It accuses at most
//!    once, and not after it has waited for a victim or a tie.
//! 3. It succeeds when the node has a current record (`sightings.rs`), is not a member, and does
//!    not answer a liveness probe.

use super::Domain;
use super::TieWait;
use crate::BootId;
use crate::Instant;
use crate::NodeId;
use crate::victim::Record;
use crate::wire::Message;

/// What the caller of [`Ensure::poll`] must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this to the group, and call [`Ensure::handle_delivered`] on the
    /// [`Effect::Answered`](crate::Effect::Answered) with the request's number.
    Send(Box<Message>),
    /// Probe this boot of the node, or any boot, and call [`Ensure::handle_probe`].
    Probe(Option<BootId>),
    /// Answer the client, and drop the request.
    Answer(Result<(), Failure>),
}

/// Why a node is not confirmed as fenced. If the node is a victim, it remains one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// This node has had neither quorum nor a tie for the detection time.
    Inquorate,
    /// The wait ended without fencing, or the node has rejoined or answers heartbeats.
    Running,
    /// The node is only cut off from storage, and the client does not accept that.
    FabricOnly,
    /// This node is a victim itself. If it accused its accuser, both would be reset.
    Victim,
    /// The target is this node, and the domain has no other member to fence it.
    Alone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The barrier has not been sent.
    New,
    /// A message is on its way.
    Sending,
    /// The domain's state is at least as recent as the request.
    Watching,
    /// A probe is verifying this record.
    Probing(Record),
    /// The probe has confirmed this record.
    Silent(Record),
    /// The node has answered the probe.
    Alive,
}

/// One request.
#[derive(Debug)]
pub struct Ensure {
    number: u64,
    node: NodeId,
    accept_fabric: bool,
    /// The reason for an accusation; `None` once the request may no longer make one.
    reason: Option<String>,
    stage: Stage,
    /// When the request fails, while there is neither quorum nor a tie.
    deadline: Option<Instant>,
}

impl Ensure {
    /// `number` must be unique among this daemon's requests to the group.
    #[must_use]
    pub fn new(number: u64, node: NodeId, accept_fabric: bool, mut reason: String) -> Self {
        reason.truncate(reason.floor_char_boundary(super::REASON_LIMIT));
        Self {
            number,
            node,
            accept_fabric,
            reason: Some(reason),
            stage: Stage::New,
            deadline: None,
        }
    }

    /// The node to be fenced.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// When [`Ensure::poll`] is due even if nothing happens.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.deadline
    }

    /// The message of a [`Step::Send`] was delivered.
    pub fn handle_delivered(&mut self) {
        if self.stage == Stage::Sending {
            self.stage = Stage::Watching;
        }
    }

    /// The result of a [`Step::Probe`].
    pub fn handle_probe(&mut self, is_alive: bool) {
        if let Stage::Probing(record) = self.stage {
            self.stage = match is_alive {
                true => Stage::Alive,
                false => Stage::Silent(record),
            };
        }
    }

    /// The next step, if any. Call this after each input to the domain or to the request.
    pub fn poll(&mut self, now: Instant, domain: &Domain) -> Option<Step> {
        // Only an operator resolves the tie of a node that has never been in a view.
        let tie = domain.tie().filter(|(_, wait)| *wait != TieWait::Operator);
        if !domain.group.is_quorate && tie.is_none() {
            // Quorum and ties arrive in separate events, so each tie starts and ends in this state.
            let grace_ms = domain.group.config.detection_ms;
            let deadline = *self.deadline.get_or_insert(now.after(grace_ms));
            return (now >= deadline).then_some(Step::Answer(Err(Failure::Inquorate)));
        }
        self.deadline = None;
        if domain.is_in_tie(self.node) {
            self.reason = None;
        }
        if tie.is_some() || !domain.is_known() {
            return None;
        }
        match self.stage {
            Stage::New => Some(self.send(Message::barrier(self.number))),
            Stage::Sending | Stage::Probing(_) => None,
            Stage::Watching | Stage::Silent(_) => self.decide(domain),
            Stage::Alive => Some(Step::Answer(Err(Failure::Running))),
        }
    }

    fn decide(&mut self, domain: &Domain) -> Option<Step> {
        let reason = self.reason.take();
        if domain.group.replica().is_victim(self.node) {
            return None;
        }
        match (domain.current_record(self.node), reason) {
            // Either a view removes it, or it answers a heartbeat and is a victim again.
            (Some(_), _) if domain.group.member(self.node).is_some() => None,
            (Some(record), _) => Some(self.verify(*record)),
            (None, Some(reason)) => Some(self.accuse(domain, reason)),
            (None, None) => Some(Step::Answer(Err(Failure::Running))),
        }
    }

    fn verify(&mut self, record: Record) -> Step {
        match record.cut_off {
            Some(_) if self.accept_fabric => Step::Answer(Ok(())),
            Some(_) => Step::Answer(Err(Failure::FabricOnly)),
            None if self.stage == Stage::Silent(record) => Step::Answer(Ok(())),
            None => {
                self.stage = Stage::Probing(record);
                Step::Probe(record.boot_id)
            }
        }
    }

    fn accuse(&mut self, domain: &Domain, reason: String) -> Step {
        if domain.group.replica().is_victim(domain.group.config.node) {
            return Step::Answer(Err(Failure::Victim));
        }
        if domain.members() == [self.node] {
            return Step::Answer(Err(Failure::Alone));
        }
        self.send(Message::Accuse {
            node: self.node,
            // With the boot, a late accusation neither repeats a reset nor hits the next boot.
            boot_id: domain.sightings.last_boot(self.node),
            reason,
            request: self.number,
        })
    }

    fn send(&mut self, message: Message) -> Step {
        self.stage = Stage::Sending;
        Step::Send(Box::new(message))
    }
}
