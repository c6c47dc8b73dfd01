// SPDX-License-Identifier: GPL-2.0-only
//! Applies cmand's total order to one reference registry, which needs no state transfer.

use std::collections::{BTreeMap, VecDeque};

use cmand_core::Effect;
use conclave_services::protocol::{decode, encode};
use conclave_services::{Departure, Member, Registry};
use groupd_core::programs::Message;

use super::model::{Model, Packets};
use crate::Violation;
use crate::groupd::require;

/// The tag of a view, the number of a group view in it, and the messages since then.
type Position = (u64, u64, u64);

#[derive(Default)]
pub(super) struct Order {
    /// An era lasts from the founding of a state until its last replica is lost.
    eras: Vec<(Registry, Model)>,
    applied: BTreeMap<Position, usize>,
    /// The packets that each program has yet to receive.
    due: BTreeMap<Member, VecDeque<Vec<u8>>>,
    pub(super) trace: Option<Vec<String>>,
}

impl Order {
    pub(super) fn receive(&mut self, member: Member, packet: &[u8]) -> Result<(), Violation> {
        let due = self.due.get_mut(&member).and_then(VecDeque::pop_front);
        require(
            due.as_deref() == Some(packet),
            "a program receives the packets of the reference registry, without a gap",
        )
    }

    pub(super) fn owes(&self, member: Member) -> bool {
        self.due.get(&member).is_some_and(|due| !due.is_empty())
    }

    fn apply(&mut self, era: usize, event: &Effect) -> Result<(), Violation> {
        if let Effect::Group(group) = event {
            for (node, _) in &group.departed {
                for member in self.eras[era].1.members_on(node.0) {
                    self.step(era, &Message::Depart(member, Departure::Failed))?;
                }
            }
        } else if let Effect::Message { payload, .. } = event {
            self.step(era, &decode(payload).expect("groupd has encoded it"))?;
        }
        Ok(())
    }

    fn step(&mut self, era: usize, message: &Message<'_>) -> Result<(), Violation> {
        let ((registry, model), mut packets) = (&mut self.eras[era], Packets::default());
        let expected = match *message {
            Message::Request(from, packet) => {
                registry.apply(from, packet, &mut packets);
                model.apply(from, packet)
            }
            Message::Depart(member, how) => {
                registry.depart(member, how, &mut packets);
                model.depart(member, how)
            }
            Message::Snapshot { .. } | Message::Receipt(_) => return Ok(()),
        };
        if let Some(trace) = &mut self.trace {
            trace.push(format!(
                "era {era}: {:.400}",
                format!("{message:?}: {packets:?}")
            ));
        }
        require(
            expected.is_none_or(|it| it == packets),
            "a service follows its specification",
        )?;
        for (member, packets) in packets.0 {
            self.due.entry(member).or_default().extend(packets);
        }
        Ok(())
    }
}

/// One replica's position in the order.
#[derive(Default)]
pub(super) struct Cursor {
    tag: u64,
    position: Position,
    era: Option<usize>,
    /// The events since the join, while the era is unknown.
    buffered: Vec<(Position, Effect)>,
}

impl Cursor {
    /// Passes an event to the reference registry, unless another replica has done so.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no others are ordered")]
    pub(super) fn follow(
        &mut self,
        event: Effect,
        has_state: bool,
        order: &mut Order,
    ) -> Result<(), Violation> {
        match &event {
            Effect::View(view) => {
                self.tag = view.tag;
                return Ok(());
            }
            Effect::Group(group) => self.position = (self.tag, group.number, 0),
            Effect::Message { .. } => self.position.2 += 1,
            _ => return Ok(()),
        }
        if has_state && self.era.is_none() {
            if matches!(event, Effect::Group(_)) {
                self.era = Some(order.eras.len());
                order.eras.push(Default::default());
            } else {
                let mut latest = self.buffered.iter().rev();
                self.era = latest.find_map(|(at, _)| order.applied.get(at).copied());
            }
            let in_era = |(at, _): &(_, _)| order.applied.get(at) == self.era.as_ref();
            let first = self.buffered.iter().position(in_era);
            self.buffered.drain(..first.unwrap_or(self.buffered.len()));
        }
        self.buffered.push((self.position, event));
        let Some(era) = self.era else { return Ok(()) };
        for (position, event) in self.buffered.drain(..) {
            match order.applied.insert(position, era) {
                Some(other) => require(other == era, "no node starts empty beside a replica")?,
                None => order.apply(era, &event)?,
            }
        }
        Ok(())
    }

    pub(super) fn agrees(&self, replica: &Registry, order: &Order) -> bool {
        self.era
            .is_some_and(|era| encode(&order.eras[era].0) == encode(replica))
    }
}
