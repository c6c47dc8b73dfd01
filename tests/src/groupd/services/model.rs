// SPDX-License-Identifier: GPL-2.0-only
//! The specifications of the services, for one group of each, and without limits.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use conclave_services::group::Delivery;
use conclave_services::protocol::{Kind, ToDaemon, ToProgram, decode, encode};
use conclave_services::vote::{Poll, Tally};
use conclave_services::{
    Departure, Member, Output, Result, barrier, checkpoint, events, queue, vote,
};

/// The packets that one input causes, by recipient.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Packets(pub(super) BTreeMap<Member, Vec<Vec<u8>>>);

impl Output for Packets {
    fn is_local(&self, _: Member) -> bool {
        true
    }

    fn send(&mut self, member: Member, packet: &ToProgram<'_>) {
        self.0.entry(member).or_default().push(encode(packet));
    }
}

#[derive(Default)]
pub(super) struct Model {
    members: BTreeMap<Member, Kind>,
    packets: Packets,
    barrier_size: usize,
    rounds: u64,
    arrived: Vec<Member>,
    broken_by: BTreeMap<Member, Member>,
    /// The ballots of each poll. A closed poll has none.
    polls: Vec<BTreeMap<Member, Option<bool>>>,
    subscriptions: BTreeSet<(Member, String)>,
    pushes: u64,
    jobs: Vec<(queue::Message, Option<Member>)>,
    consumers: Vec<Member>,
    entries: BTreeMap<String, Vec<u8>>,
}

fn notify(packets: &mut Packets, to: impl IntoIterator<Item = Member>, notice: Vec<u8>) {
    for member in to {
        packets.send(member, &ToProgram::Notice(&notice));
    }
}

impl Model {
    pub(super) fn members_on(&self, node: u32) -> Vec<Member> {
        self.members
            .keys()
            .copied()
            .filter(|it| it.node == node)
            .collect()
    }

    fn members_of(&self, kind: Kind) -> Vec<Member> {
        self.members
            .keys()
            .copied()
            .filter(|it| self.members[it] == kind)
            .collect()
    }

    fn broadcast(&mut self, kind: Kind, notice: Vec<u8>) {
        let members = self.members_of(kind);
        notify(&mut self.packets, members, notice);
    }

    /// The packets that a request must cause. `None` for transactions, which the ledger checks.
    pub(super) fn apply(&mut self, from: Member, packet: &[u8]) -> Option<Packets> {
        let answer = self.answer(from, packet).expect("the requests are valid");
        self.settle();
        self.packets.send(from, &answer);
        Some(take(&mut self.packets)).filter(|_| self.members[&from] != Kind::Transaction)
    }

    pub(super) fn depart(&mut self, member: Member, how: Departure) -> Option<Packets> {
        let kind = self.members.remove(&member);
        self.arrived.retain(|other| *other != member);
        self.subscriptions.retain(|(other, _)| *other != member);
        self.release(member);
        if kind == Some(Kind::Group) {
            self.broadcast(Kind::Group, encode(&Delivery::Departed { member, how }));
        } else if kind == Some(Kind::Barrier) && how == Departure::Failed {
            for other in self.members_of(Kind::Barrier) {
                self.broken_by.entry(other).or_insert(member);
            }
        }
        self.settle();
        Some(take(&mut self.packets)).filter(|_| kind != Some(Kind::Transaction))
    }

    fn answer(&mut self, from: Member, packet: &[u8]) -> Result<ToProgram<'static>> {
        let request = match decode(packet)? {
            ToDaemon::Join(kind, _, terms) => return self.join(from, kind, terms),
            ToDaemon::Call(request) => request,
            ToDaemon::Leave => unreachable!("groupd sends a departure instead"),
            ToDaemon::List => unreachable!("groupd answers it without the others"),
        };
        let mut number = 0;
        match self.members[&from] {
            Kind::Group => {
                let payload = decode(request)?;
                self.broadcast(Kind::Group, encode(&Delivery::Message { from, payload }));
            }
            Kind::Barrier => self.arrived.push(from),
            Kind::Vote => number = self.vote(from, decode(request)?),
            Kind::Transaction => {}
            Kind::Events => number = self.events(from, decode(request)?),
            Kind::Queue => number = self.queue(from, decode(request)?),
            Kind::Checkpoint => self.checkpoint(from, decode(request)?),
        }
        Ok(ToProgram::Done(number))
    }

    fn join(&mut self, member: Member, kind: Kind, terms: &[u8]) -> Result<ToProgram<'static>> {
        self.members.insert(member, kind);
        let members = self.members_of(kind);
        match (kind, members.len()) {
            (Kind::Group, _) => self.broadcast(kind, encode(&Delivery::Joined { member, members })),
            (Kind::Barrier, 1) => (self.barrier_size, self.rounds) = (decode(terms)?, 0),
            (Kind::Vote, 1) => self.polls.clear(),
            (Kind::Queue, 1) if self.jobs.is_empty() => self.pushes = 0,
            _ => {}
        }
        Ok(ToProgram::Joined(member))
    }

    /// After any input: no member waits for something that has already happened.
    fn settle(&mut self) {
        for member in take(&mut self.arrived) {
            match self.broken_by.remove(&member).map(barrier::Notice::Broken) {
                Some(notice) => notify(&mut self.packets, [member], encode(&notice)),
                None => self.arrived.push(member),
            }
        }
        if self.arrived.len() == self.barrier_size {
            self.rounds += 1;
            let passed = encode(&barrier::Notice::Passed(self.rounds));
            notify(&mut self.packets, take(&mut self.arrived), passed);
        }
        for index in 0..self.polls.len() {
            let is_done = |(voter, ballot): (_, &Option<_>)| {
                ballot.is_some() || !self.members.contains_key(voter)
            };
            if !self.polls[index].is_empty() && self.polls[index].iter().all(is_done) {
                self.close(index as u64 + 1);
            }
        }
        for (job, holder) in &mut self.jobs {
            if holder.is_none() && !self.consumers.is_empty() {
                *holder = Some(self.consumers.remove(0));
                job.deliveries += 1;
                notify(&mut self.packets, *holder, encode(job));
            }
        }
    }

    fn close(&mut self, id: u64) {
        let ballots = take(&mut self.polls[id as usize - 1]);
        let voters = || ballots.keys().copied();
        let with = |ballot| voters().filter(|it| ballots[it] == ballot).collect();
        let [yes, no, absent] = [Some(true), Some(false), None].map(with);
        let tally = Tally { yes, no, absent };
        let present = voters().filter(|it| self.members.contains_key(it));
        notify(
            &mut self.packets,
            present,
            encode(&Poll::Closed { id, tally }),
        );
    }

    fn vote(&mut self, from: Member, request: vote::Request) -> u64 {
        match request {
            vote::Request::Propose(question) => {
                let voters = self.members_of(Kind::Vote).into_iter();
                self.polls.push(voters.map(|voter| (voter, None)).collect());
                let (id, proposer) = (self.polls.len() as u64, from);
                self.broadcast(
                    Kind::Vote,
                    encode(&Poll::Opened {
                        id,
                        proposer,
                        question,
                    }),
                );
                return id;
            }
            vote::Request::Cast(id, is_yes) => {
                if let Some(ballot @ None) = self.polls[id as usize - 1].get_mut(&from) {
                    *ballot = Some(is_yes);
                    return 1;
                }
            }
            vote::Request::Close(id) => self.close(id),
        }
        0
    }

    fn events(&mut self, from: Member, request: events::Request) -> u64 {
        match request {
            events::Request::Subscribe(topic) => _ = self.subscriptions.insert((from, topic)),
            events::Request::Unsubscribe(topic) => _ = self.subscriptions.remove(&(from, topic)),
            events::Request::Publish(topic, payload) => {
                let event = events::Event {
                    from,
                    topic,
                    payload,
                };
                let to = self.subscriptions.iter().filter(|it| it.1 == event.topic);
                notify(&mut self.packets, to.clone().map(|it| it.0), encode(&event));
                return to.count() as u64;
            }
        }
        0
    }

    fn release(&mut self, member: Member) {
        self.consumers.retain(|other| *other != member);
        for (_, holder) in &mut self.jobs {
            holder.take_if(|holder| *holder == member);
        }
    }

    fn queue(&mut self, from: Member, request: queue::Request) -> u64 {
        match request {
            queue::Request::Push(payload) => {
                self.pushes += 1;
                self.jobs.push((
                    queue::Message {
                        id: self.pushes,
                        deliveries: 0,
                        payload,
                    },
                    None,
                ));
                return self.pushes;
            }
            queue::Request::Take if self.consumers.contains(&from) => {}
            queue::Request::Take => self.consumers.push(from),
            queue::Request::Acknowledge(id) => self.jobs.retain(|(job, _)| job.id != id),
            queue::Request::Release => self.release(from),
        }
        0
    }

    fn checkpoint(&mut self, from: Member, request: checkpoint::Request) {
        let wanted = match request {
            checkpoint::Request::Set(key, value) => return drop(self.entries.insert(key, value)),
            checkpoint::Request::Remove(key) => return drop(self.entries.remove(&key)),
            checkpoint::Request::Get(key) => Some(key),
            checkpoint::Request::Read => None,
        };
        for entry in &self.entries {
            if wanted.as_ref().is_none_or(|key| key == entry.0) {
                notify(&mut self.packets, [from], encode(&entry));
            }
        }
    }
}
