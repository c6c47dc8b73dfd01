// SPDX-License-Identifier: GPL-2.0-only
//! Clients' commands that need the agreement of the fence domain: fence, acknowledge, unfence.
//!
//! A message cannot be withdrawn from the total order, and without quorum it waits there until the
//! network is repaired. A command that has failed must not reset a node at that point, so it first
//! sends a barrier, which changes nothing:
//!
//! ```text
//!          quorate            barrier delivered            delivered
//!   New -----------> Checking -----------------> Sent ----------------> (succeeds)
//!    |                  |
//!    +------------------+----> fails without effect: inquorate, or the client has gone
//! ```
//! A partition can still begin between the two messages. [`Commands::undelivered`] then shows the
//! command until it takes effect.

use std::collections::BTreeMap;

use super::Domain;
use crate::BootId;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::victim::Place;
use crate::wire::Message;

/// How long a command waits for quorum. A view and its quorum arrive in separate events.
const QUORUM_GRACE_MS: u64 = 250;

/// What a client wants done to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Make it a victim.
    Fence {
        /// Why, for the logs and the history.
        reason: String,
    },
    /// Make it a victim for a daemon that has found a fault. This waits for quorum.
    Accuse {
        /// The boot that must end; none: whichever the node is in.
        boot_id: Option<BootId>,
        /// Why, for the logs and the history.
        reason: String,
    },
    /// Clear it as a victim, because it is off.
    Acknowledge {
        /// Seconds since the epoch.
        at: u64,
    },
    /// Admit it again. This has already taken effect locally, so it cannot fail.
    Unfence,
}

/// What the caller of [`Commands::poll`] must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this to the group.
    Send(Box<Message>),
    /// Answer the client of the command with this number.
    Answer(u64, Result<(), Failure>),
}

/// Why a command was dropped. It has had no effect, and will have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// This node is inquorate.
    Inquorate,
    /// The node has rejoined, failed again or been fenced since the operator checked it.
    Outdated,
}

/// A request that waits in the total order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undelivered {
    /// The node will become a victim, for this reason.
    Accusation(String),
    /// The node will be cleared as a victim.
    Acknowledgement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Checking,
    Checked,
    Sent,
    Delivered,
}

/// The state of a node that a command refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Subject {
    member: Option<(Incarnation, BootId)>,
    accused_at: Option<Place>,
}

impl Subject {
    fn of(node: NodeId, domain: &Domain) -> Self {
        Self {
            member: domain
                .group
                .member(node)
                .map(|it| (it.incarnation, it.boot)),
            accused_at: domain.victim(node).map(|victim| victim.place),
        }
    }
}

#[derive(Debug)]
struct Open {
    node: NodeId,
    command: Command,
    subject: Subject,
    stage: Stage,
    /// Set while this node is inquorate.
    deadline: Option<Instant>,
}

/// The commands that this daemon has not answered, and its requests that are not delivered.
#[derive(Debug, Default)]
pub struct Commands {
    open: BTreeMap<u64, Open>,
    undelivered: BTreeMap<u64, (NodeId, Undelivered)>,
}

impl Commands {
    /// Starts a command. `number` must be unique among this daemon's requests to the group.
    pub fn begin(&mut self, number: u64, node: NodeId, command: Command, domain: &Domain) {
        let stage = match command {
            Command::Fence { .. } | Command::Acknowledge { .. } => Stage::New,
            Command::Accuse { .. } | Command::Unfence => Stage::Checked,
        };
        let open = Open {
            node,
            command,
            subject: Subject::of(node, domain),
            stage,
            deadline: None,
        };
        self.open.insert(number, open);
    }

    /// Drops a command whose client has gone.
    pub fn withdraw(&mut self, number: u64) {
        self.open.remove(&number);
    }

    /// Records a message that this daemon sends, on behalf of any client.
    pub fn note_sent(&mut self, message: &Message) {
        if let Message::Accuse {
            node,
            reason,
            request,
            ..
        } = message
        {
            let accusation = Undelivered::Accusation(reason.clone());
            self.undelivered.insert(*request, (*node, accusation));
        } else if let Message::Acknowledge { node, request, .. } = *message {
            self.undelivered
                .insert(request, (node, Undelivered::Acknowledgement));
        }
    }

    /// Handles an [`Effect::Answered`](crate::Effect::Answered).
    pub fn handle_delivered(&mut self, number: u64) {
        self.undelivered.remove(&number);
        if let Some(open) = self.open.get_mut(&number) {
            open.stage = match open.stage {
                Stage::Checking => Stage::Checked,
                Stage::Sent => Stage::Delivered,
                Stage::New | Stage::Checked | Stage::Delivered => open.stage,
            };
        }
    }

    /// The latest request about this node that is in the total order, and cannot be withdrawn.
    #[must_use]
    pub fn undelivered(&self, node: NodeId) -> Option<&Undelivered> {
        let mut all = self.undelivered.values();
        all.rfind(|(it, _)| *it == node).map(|(_, request)| request)
    }

    /// When [`Commands::poll`] is due even if nothing happens.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.open.values().filter_map(|open| open.deadline).min()
    }

    /// The next step. Call this until there is none, after each input to the domain.
    pub fn poll(&mut self, now: Instant, domain: &Domain) -> Option<Step> {
        let mut open = self.open.iter_mut();
        let step = open.find_map(|(number, open)| open.poll(*number, now, domain))?;
        if let Step::Answer(number, _) = step {
            self.open.remove(&number);
        }
        Some(step)
    }
}

impl Open {
    fn poll(&mut self, number: u64, now: Instant, domain: &Domain) -> Option<Step> {
        let is_unfence = self.command == Command::Unfence;
        let needs_quorum = !is_unfence && !matches!(self.command, Command::Accuse { .. });
        self.deadline = self.deadline.filter(|_| !domain.group.is_quorate);
        match self.stage {
            Stage::Delivered => Some(Step::Answer(number, Ok(()))),
            // The unfenced node may be the one that restores quorum.
            Stage::Sent => {
                (is_unfence && !domain.group.is_quorate).then_some(Step::Answer(number, Ok(())))
            }
            Stage::New | Stage::Checking | Stage::Checked
                if needs_quorum && !domain.group.is_quorate =>
            {
                let deadline = *self.deadline.get_or_insert(now.after(QUORUM_GRACE_MS));
                (now >= deadline).then_some(Step::Answer(number, Err(Failure::Inquorate)))
            }
            Stage::New => {
                self.stage = Stage::Checking;
                Some(Step::Send(Box::new(Message::barrier(number))))
            }
            Stage::Checking => None,
            Stage::Checked => {
                self.stage = Stage::Sent;
                Some(match self.message(number, domain) {
                    Ok(message) => Step::Send(Box::new(message)),
                    Err(failure) => Step::Answer(number, Err(failure)),
                })
            }
        }
    }

    fn message(&self, request: u64, domain: &Domain) -> Result<Message, Failure> {
        let node = self.node;
        match self.command.clone() {
            Command::Fence { reason } => {
                // With the boot, a late accusation does not hit the next one. Without it, an
                // operator can have a boot fenced again that was reported as fenced.
                let fenced = domain.record(node).and_then(|record| record.boot_id);
                let boot_id = self.subject.member.map(|(_, boot)| boot);
                Ok(Message::Accuse {
                    node,
                    boot_id: boot_id.filter(|boot| Some(*boot) != fenced),
                    reason,
                    request,
                })
            }
            Command::Accuse { boot_id, reason } => Ok(Message::Accuse {
                node,
                boot_id,
                reason,
                request,
            }),
            Command::Acknowledge { .. } if self.subject != Subject::of(node, domain) => {
                Err(Failure::Outdated)
            }
            Command::Acknowledge { at } => Ok(Message::Acknowledge { node, at, request }),
            Command::Unfence => Ok(Message::Unfence { node, request }),
        }
    }
}
