// SPDX-License-Identifier: GPL-2.0-only
//! A program that makes random, valid requests of one service.

use std::collections::BTreeSet;

use conclave_services::protocol::{Kind, MESSAGE_LIMIT, ToDaemon, ToProgram, decode, encode};
use conclave_services::transaction::{self, Participant, Step};
use conclave_services::{GroupError, Member, checkpoint, events, queue, vote};
use groupd_core::programs::Programs;
use groupd_core::{ClientId, NodeId};

use super::Checkers;
use super::ledger::Ledger;
use super::order::Order;
use crate::Count;
use crate::Violation;
use crate::groupd::World;

const VALID: &str = "groupd's packets are valid";

pub(super) struct Program {
    kind: Kind,
    member: Member,
    is_calling: bool,
    is_releasing: bool,
    has_arrived: bool,
    /// The polls to vote in, or the messages to acknowledge.
    pending: Vec<u64>,
    participant: Participant,
}

impl Program {
    pub(super) fn start(
        kind: Kind,
        NodeId(node): NodeId,
        core: &mut Programs,
        world: &World,
        checkers: &Checkers,
    ) -> Option<Self> {
        let pid = world.now.0 as u32;
        let client = core.connect(pid, true).ok()?;
        let (terms, records) = match kind == Kind::Transaction {
            true => (encode(&node.to_string()), checkers.ledger.records(node)),
            false => (encode(&world.count.min(3)), Default::default()),
        };
        core.handle_packet(client, &encode(&ToDaemon::Join(kind, "g", &terms)));
        Some(Self {
            kind,
            member: Member {
                node,
                serial: client.0,
                pid,
            },
            is_calling: true,
            is_releasing: false,
            has_arrived: false,
            pending: Vec::new(),
            participant: Participant::new(records),
        })
    }

    pub(super) fn is_idle(&self, order: &Order) -> bool {
        !self.is_calling && !order.owes(self.member)
    }

    /// Returns `None` if the program has exited.
    pub(super) fn step(
        mut self,
        core: &mut Programs,
        world: &mut World,
        checkers: &mut Checkers,
    ) -> Result<Option<Self>, Violation> {
        let (client, mut packets) = (ClientId(self.member.serial), Vec::new());
        core.flush(client, |packet| {
            packets.push(packet.to_vec());
            true
        });
        let mut runs = !(world.is_faulty() && world.random.percent(1));
        for packet in packets {
            runs = runs && self.receive(&packet, world, checkers)?;
        }
        if !runs {
            if world.random.percent(30) {
                core.handle_packet(client, &encode(&ToDaemon::Leave));
            }
            core.disconnect(client);
        } else if !self.is_calling
            && let Some(request) = self.choose(world, &mut checkers.ledger)
        {
            core.handle_packet(client, &encode(&ToDaemon::Call(&request)));
            self.is_calling = true;
        }
        Ok(runs.then_some(self))
    }

    /// Returns whether the program continues.
    fn receive(
        &mut self,
        packet: &[u8],
        world: &mut World,
        checkers: &mut Checkers,
    ) -> Result<bool, Violation> {
        let decoded = decode(packet).expect(VALID);
        if decoded != ToProgram::Inquorate {
            checkers.order.receive(self.member, packet)?;
        }
        match decoded {
            ToProgram::Inquorate => return Ok(false),
            ToProgram::Joined(_)
            | ToProgram::Done(_)
            | ToProgram::Refused(GroupError::Absent(_)) => {
                checkers.summary[Count::Completions] += 1;
                (self.is_calling, self.is_releasing) = (false, false);
            }
            ToProgram::Refused(error) | ToProgram::Closed(error) => {
                return Err(Violation(error.to_string()));
            }
            ToProgram::Notice(notice) => match self.kind {
                Kind::Transaction => return self.participate(notice, world, &mut checkers.ledger),
                Kind::Barrier => self.has_arrived = false,
                Kind::Vote => {
                    if let Ok(vote::Poll::Opened { id, .. }) = decode(notice) {
                        self.pending.push(id);
                    }
                }
                Kind::Queue if !self.is_releasing => self
                    .pending
                    .push(decode::<queue::Message>(notice).expect(VALID).id),
                Kind::Group | Kind::Events | Kind::Queue | Kind::Checkpoint => {}
            },
        }
        Ok(true)
    }

    fn participate(
        &mut self,
        notice: &[u8],
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<bool, Violation> {
        let (participant, node) = (&mut self.participant, self.member.node);
        let step = participant.handle(decode(notice).expect(VALID), &mut ledger.disk(node, world));
        let result = match step {
            Ok(Some(Step::Prepare { id, .. })) => {
                let is_yes = world.random.percent(95);
                ledger.prepare(id, node, is_yes);
                participant.vote(id, is_yes)
            }
            Ok(Some(Step::Decided { id, outcome, .. })) => {
                ledger.apply(id, node, outcome)?;
                participant.finish(id, &mut ledger.disk(node, world))
            }
            other => other.map(drop),
        };
        Ok(result.is_ok())
    }

    fn choose(&mut self, world: &mut World, ledger: &mut Ledger) -> Option<Vec<u8>> {
        if let Some(request) = self.participant.next_request() {
            return Some(encode(&request));
        }
        if !world.is_faulty() || self.has_arrived {
            return None;
        }
        let random = &mut world.random;
        let (key, mut data) = (random.below(4).to_string(), encode(&random.next_u64()));
        // These make snapshots of several parts.
        if self.kind == Kind::Checkpoint && random.percent(10) {
            data.resize(MESSAGE_LIMIT, 0);
        }
        self.has_arrived = self.kind == Kind::Barrier;
        Some(match (self.kind, random.below(10), self.pending.pop()) {
            (Kind::Group, ..) => encode(&data),
            (Kind::Barrier, ..) => Vec::new(),
            (Kind::Vote, 0, Some(id)) => encode(&vote::Request::Close(id)),
            (Kind::Vote, choice, Some(id)) => {
                self.pending.extend((choice == 1).then_some(id));
                encode(&vote::Request::Cast(id, random.percent(50)))
            }
            (Kind::Vote, 0, None) => encode(&vote::Request::Propose(data)),
            (Kind::Transaction, 0..2, _) => {
                let others = (1..=world.count).filter(|_| random.percent(50));
                let nodes: BTreeSet<_> = others.chain([self.member.node]).collect();
                let names = nodes.iter().map(u32::to_string).collect();
                encode(&(
                    ledger.begin(nodes),
                    transaction::Request::Begin(names, data),
                ))
            }
            (Kind::Transaction, 2, _) => encode(&(
                self.participant.unfinished().next()?.0,
                transaction::Request::Vote(false),
            )),
            (Kind::Vote | Kind::Transaction, ..) => return None,
            (Kind::Events, 0, _) => encode(&events::Request::Unsubscribe(key)),
            (Kind::Events, 1..4, _) => encode(&events::Request::Subscribe(key)),
            (Kind::Events, ..) => encode(&events::Request::Publish(key, data)),
            (Kind::Queue, 0, _) => {
                (self.pending, self.is_releasing) = (Vec::new(), true);
                encode(&queue::Request::Release)
            }
            (Kind::Queue, 1..8, Some(id)) => encode(&queue::Request::Acknowledge(id)),
            (Kind::Queue, 1..4, _) => encode(&queue::Request::Push(data)),
            (Kind::Queue, ..) => encode(&queue::Request::Take),
            (Kind::Checkpoint, 0, _) => encode(&checkpoint::Request::Read),
            (Kind::Checkpoint, 1, _) => encode(&checkpoint::Request::Remove(key)),
            (Kind::Checkpoint, 2..6, _) => encode(&checkpoint::Request::Get(key)),
            (Kind::Checkpoint, ..) => encode(&checkpoint::Request::Set(key, data)),
        })
    }
}
