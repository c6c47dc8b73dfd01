// SPDX-License-Identifier: MIT OR Apache-2.0
//! The replicated state: all groups of all services, with their members and their memory.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Departure;
use crate::GroupError;
use crate::MEMBER_LIMIT;
use crate::Member;
use crate::Output;
use crate::Result;
use crate::Service;
use crate::barrier::Barrier;
use crate::checkpoint::Checkpoint;
use crate::error::require_room;
use crate::events::Events;
use crate::group::Group;
use crate::protocol::Kind;
use crate::protocol::ToDaemon;
use crate::protocol::ToProgram;
use crate::protocol::check_name;
use crate::protocol::decode;
use crate::queue::Queue;
use crate::transaction::Coordinator;
use crate::vote::Vote;

/// At this many stored bytes in all groups, requests that would store more are refused.
pub const STATE_LIMIT: usize = 16 << 20;

/// What a group with stored bytes counts besides them.
const GROUP_OVERHEAD: usize = 1024;

#[derive(Clone, Copy)]
enum Input<'a> {
    Join(&'a [u8]),
    Call(&'a [u8]),
    Depart(Departure),
}

/// The most members that a [`Summary`] names.
const NAMED_MEMBERS: usize = 4;

/// One group in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// Its service.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// What it counts against [`STATE_LIMIT`].
    pub bytes: usize,
    /// The number of its members.
    pub members: usize,
    /// The first few of them.
    pub first_members: Vec<Member>,
}

/// The groups of one service, by name.
type Table<S> = BTreeMap<String, (BTreeSet<Member>, S)>;

/// All groups. Its encoding is the snapshot for a joining node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Registry {
    members: BTreeMap<Member, (Kind, String)>,
    bytes: usize,
    groups: Table<Group>,
    barriers: Table<Barrier>,
    votes: Table<Vote>,
    transactions: Table<Coordinator>,
    events: Table<Events>,
    queues: Table<Queue>,
    checkpoints: Table<Checkpoint>,
}

impl Registry {
    /// Applies and answers a program's join or call.
    pub fn apply(&mut self, from: Member, packet: &[u8], output: &mut dyn Output) {
        let answer = self.answer(from, packet, output);
        output.send(from, &answer.unwrap_or_else(ToProgram::Refused));
    }

    fn answer(
        &mut self,
        from: Member,
        packet: &[u8],
        output: &mut dyn Output,
    ) -> Result<ToProgram<'static>> {
        match (decode(packet)?, self.members.get(&from).cloned()) {
            (ToDaemon::Join(kind, name, terms), None) => {
                check_name(name)?;
                let group = (kind, name.to_owned());
                self.route(&group, from, Input::Join(terms), output)?;
                self.members.insert(from, group);
                Ok(ToProgram::Joined(from))
            }
            (ToDaemon::Call(request), Some(group)) => self
                .route(&group, from, Input::Call(request), output)
                .map(ToProgram::Done),
            _ => Err(GroupError::Protocol),
        }
    }

    /// The bytes that count against [`STATE_LIMIT`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// All groups, the largest first.
    #[must_use]
    pub fn summaries(&self) -> Vec<Summary> {
        let mut all: Vec<_> = summarize(&self.groups)
            .chain(summarize(&self.barriers))
            .chain(summarize(&self.votes))
            .chain(summarize(&self.transactions))
            .chain(summarize(&self.events))
            .chain(summarize(&self.queues))
            .chain(summarize(&self.checkpoints))
            .collect();
        all.sort_by_key(|summary| std::cmp::Reverse(summary.bytes));
        all
    }

    /// Removes a member, if it has joined.
    pub fn depart(&mut self, member: Member, how: Departure, output: &mut dyn Output) {
        if let Some(group) = self.members.remove(&member) {
            // A departure is never refused.
            let _ = self.route(&group, member, Input::Depart(how), output);
        }
    }

    /// Fails the members on all other nodes than these.
    pub fn retain_nodes(&mut self, nodes: &[u32], output: &mut dyn Output) {
        let members = self.members.keys().copied();
        let failed: Vec<_> = members.filter(|it| !nodes.contains(&it.node)).collect();
        for member in failed {
            self.depart(member, Departure::Failed, output);
        }
    }

    fn route(
        &mut self,
        (kind, name): &(Kind, String),
        from: Member,
        input: Input<'_>,
        output: &mut dyn Output,
    ) -> Result<u64> {
        let bytes = &mut self.bytes;
        match kind {
            Kind::Group => step(&mut self.groups, bytes, name, from, input, output),
            Kind::Barrier => step(&mut self.barriers, bytes, name, from, input, output),
            Kind::Vote => step(&mut self.votes, bytes, name, from, input, output),
            Kind::Transaction => step(&mut self.transactions, bytes, name, from, input, output),
            Kind::Events => step(&mut self.events, bytes, name, from, input, output),
            Kind::Queue => step(&mut self.queues, bytes, name, from, input, output),
            Kind::Checkpoint => step(&mut self.checkpoints, bytes, name, from, input, output),
        }
    }
}

fn summarize<S: Service>(table: &Table<S>) -> impl Iterator<Item = Summary> {
    table.iter().map(|(name, (members, service))| Summary {
        kind: S::KIND,
        name: name.clone(),
        bytes: cost(service),
        members: members.len(),
        first_members: members.iter().take(NAMED_MEMBERS).copied().collect(),
    })
}

/// Passes an input to a group, which exists for as long as it has members or data.
fn step<S: Service>(
    table: &mut Table<S>,
    bytes: &mut usize,
    name: &str,
    from: Member,
    input: Input<'_>,
    output: &mut dyn Output,
) -> Result<u64> {
    let (members, service) = table.entry(name.to_owned()).or_default();
    match input {
        Input::Join(_) => {
            let reason = "the group has too many members; use several groups";
            require_room(members.len() < MEMBER_LIMIT, reason)?;
            members.insert(from);
        }
        Input::Call(_) => {}
        Input::Depart(_) => _ = members.remove(&from),
    }
    let (before, stored) = (cost(service), *bytes);
    let result = dispatch(
        service,
        input,
        &mut Context {
            from,
            members,
            stored,
            output,
        },
    );
    if result.is_err() && matches!(input, Input::Join(_)) {
        members.remove(&from);
    }
    let after = cost(service);
    *bytes = bytes.saturating_sub(before).saturating_add(after);
    if members.is_empty() && after == 0 {
        table.remove(name);
    }
    result
}

fn dispatch<S: Service>(service: &mut S, input: Input<'_>, cx: &mut Context<'_>) -> Result<u64> {
    match input {
        Input::Join(terms) => service.join(decode(terms)?, cx)?,
        Input::Call(request) => {
            let request = decode(request)?;
            S::check(&request)?;
            return service.apply(request, cx);
        }
        Input::Depart(how) => service.depart(how, cx),
    }
    Ok(0)
}

fn cost(service: &impl Service) -> usize {
    match service.size() {
        0 => 0,
        size => size.saturating_add(GROUP_OVERHEAD),
    }
}
