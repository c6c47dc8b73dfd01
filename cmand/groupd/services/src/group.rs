// SPDX-License-Identifier: MIT OR Apache-2.0
//! A process group: all members see the same joins, departures and messages in the same order.
//!
//! A message of a member that fails reaches all others before its departure, or none of them.

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::Member;
use crate::Result;
use crate::Service;
use crate::protocol::Kind;
use crate::protocol::check_message;

/// What the members of a process group receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// A member has joined. A member's first delivery is its own join.
    Joined {
        /// The new member.
        member: Member,
        /// All members, in ascending order.
        members: Vec<Member>,
    },
    /// A member is gone.
    Departed {
        /// The former member.
        member: Member,
        /// Whether it left or failed.
        how: Departure,
    },
    /// A message. Its sender receives it too.
    Message {
        /// The sender.
        from: Member,
        /// The content.
        payload: Vec<u8>,
    },
}

/// A process group. Its only state is the registry's list of members.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Group;

impl Service for Group {
    const KIND: Kind = Kind::Group;
    type Terms = ();
    type Request = Vec<u8>;
    type Notice = Delivery;

    fn check(payload: &Vec<u8>) -> Result<()> {
        check_message(payload)
    }

    fn join(&mut self, (): (), cx: &mut Context<'_>) -> Result<()> {
        let (member, members) = (cx.from, cx.members.iter().copied().collect());
        deliver(&Delivery::Joined { member, members }, cx);
        Ok(())
    }

    fn apply(&mut self, payload: Vec<u8>, cx: &mut Context<'_>) -> Result<u64> {
        let from = cx.from;
        deliver(&Delivery::Message { from, payload }, cx);
        Ok(0)
    }

    fn depart(&mut self, how: Departure, cx: &mut Context<'_>) {
        let member = cx.from;
        deliver(&Delivery::Departed { member, how }, cx);
    }
}

fn deliver(delivery: &Delivery, cx: &mut Context<'_>) {
    cx.notify(cx.members.iter().copied(), delivery);
}
