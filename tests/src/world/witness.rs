// SPDX-License-Identifier: GPL-2.0-only
//! Quorum witnesses with their disks and their network. They run the real [`Record`], and each
//! cmand runs the real [`Client`].

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::{Departure, Petition, Ties, View};
use witness_core::Client;
use witness_core::EnrolmentId;
use witness_core::Instant;
use witness_core::Key;
use witness_core::Outcome;
use witness_core::wire::Nonces;
use witness_core::wire::Query;
use witness_core::wire::Reply;
use witness_core::{Answer, Record, Request};

use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::random::Random;
use crate::truth::{Violation, broken};

const KEY: Key = Key([7; 32]);

/// Something that happens between the nodes and the witnesses.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// The timeout of a node's client.
    Send(u32),
    /// A node's petition reaches the witness.
    Request(u32, Vec<u8>),
    /// A reply reaches a node. The flag says whether it is a grant.
    Reply(u32, Vec<u8>, bool),
    /// The faults of the witnesses change.
    Disturb,
}

impl Step {
    /// The machine on which it happens.
    pub(super) fn node(&self) -> Option<u32> {
        match self {
            Self::Send(node) | Self::Reply(node, ..) => Some(*node),
            Self::Request(..) | Self::Disturb => None,
        }
    }
}

#[derive(Default)]
struct Host {
    /// `None` from a restart until the next request.
    daemon: Option<Record>,
    page_cache: Option<Request>,
    disk: Option<Request>,
}

#[derive(Debug, Default)]
struct Faults {
    /// The side of a partition on which the witnesses are, unless both sides reach them.
    side: Option<u32>,
    /// The nodes whose requests are lost.
    mute: BTreeSet<u32>,
    /// The nodes whose replies are lost.
    deaf: BTreeSet<u32>,
    delay_ms: u64,
    /// The share of requests that follow a restart, and of syncs that fail.
    failure_percent: u64,
}

pub(super) struct Witnesses {
    random: Random,
    hosts: BTreeMap<u128, Host>,
    faults: Faults,
    granted: Vec<(u128, Request)>,
}

impl Witnesses {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed.rotate_left(17)),
            hosts: BTreeMap::new(),
            faults: Faults::default(),
            granted: Vec::new(),
        }
    }

    pub(super) fn cut_node(&mut self, node: u32, is_deaf: bool, is_mute: bool) {
        self.faults.deaf.extend(is_deaf.then_some(node));
        self.faults.mute.extend(is_mute.then_some(node));
    }

    fn nonces(&mut self) -> Nonces {
        Nonces::new(u128::from(self.random.next_u64()).to_le_bytes())
    }

    fn answer(&mut self, witness: u128, asked: &Request, mistake: Option<Mistake>) -> Answer {
        let host = self.hosts.entry(witness).or_default();
        if self.random.percent(self.faults.failure_percent) {
            host.daemon = None;
            // The machine lost power, or only the daemon crashed.
            if self.random.percent(50) {
                host.page_cache.clone_from(&host.disk);
            }
        }
        let mut request = asked.clone();
        if mistake == Some(Mistake::WitnessIgnoresHalf) {
            request.nodes.clear();
        }
        let start = || Record::new(host.page_cache.clone());
        let answer = host
            .daemon
            .get_or_insert_with(start)
            .decide(&request, |request| {
                host.page_cache = Some(request.clone());
                let is_synced = !self.random.percent(self.faults.failure_percent);
                if is_synced && mistake != Some(Mistake::WitnessUnsynced) {
                    host.disk = Some(request.clone());
                }
                is_synced
            });
        if answer == Answer::Granted {
            self.granted.push((witness, asked.clone()));
        }
        answer
    }
}

impl World {
    pub(super) fn set_petition(&mut self, node: u32, petition: Option<Petition>) {
        let open = petition.map(|it| {
            let mut client = Client::new(EnrolmentId(it.witness), KEY, self.witnesses.nonces());
            let (number, tag, nodes) = (it.view.number, it.view.tag, it.nodes.clone());
            client.ask(Instant(self.now_ms), Some(Request { number, tag, nodes }));
            (it, client)
        });
        if let Some(cmand) = &mut self.machine(node).cmand {
            cmand.petition = open;
        }
        self.poll_client(node);
    }

    fn open_petition(&mut self, node: u32) -> Option<&mut (Petition, Client)> {
        let cmand = self.machine(node).cmand.as_mut();
        cmand.filter(|it| !it.expelled)?.petition.as_mut()
    }

    fn poll_client(&mut self, node: u32) {
        let now = Instant(self.now_ms);
        if let Some((_, client)) = self.open_petition(node)
            && let Some(datagram) = client.handle_timeout(now)
        {
            let (request, Instant(due)) = (
                Step::Request(node, datagram.to_vec()),
                client.next_timeout(),
            );
            self.post(node, &request);
            self.at(due, Event::Witness(Step::Send(node)));
        }
    }

    pub(super) fn witness_step(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Send(node) => self.poll_client(node),
            Step::Request(node, datagram) => {
                let query = Query::parse(&datagram).expect("a client has made it");
                let request = query.open(&KEY).expect("there is only one key");
                let answer = request
                    .as_ref()
                    .map(|it| self.witnesses.answer(query.id().0, it, self.mistake));
                trace!(self, "witness: from node {node}: {request:?}: {answer:?}");
                let reply = query.reply(
                    &KEY,
                    &mut self.witnesses.nonces(),
                    Reply { answer, latest: 0 },
                );
                self.post(
                    node,
                    &Step::Reply(node, reply, answer == Some(Answer::Granted)),
                );
            }
            Step::Reply(node, datagram, is_grant) => {
                let is_replayed = is_grant && self.mistake == Some(Mistake::GrantReplayed);
                let now = Instant(self.now_ms);
                let Some((petition, client)) = self.open_petition(node) else {
                    return Ok(());
                };
                if matches!(
                    client.handle_datagram(now, &datagram),
                    Some(Outcome::Decided(..))
                ) || is_replayed
                {
                    let petition = petition.clone();
                    self.set_petition(node, None);
                    self.member(node, |it, now, fx| {
                        it.witness_answered(now, &petition, is_grant, fx)
                    })?;
                } else {
                    let Instant(due) = client.next_timeout();
                    self.at(due, Event::Witness(Step::Send(node)));
                }
            }
            Step::Disturb => self.disturb_witnesses(),
        }
        Ok(())
    }

    /// Sends a datagram between a node and a witness. A copy may arrive several views later.
    fn post(&mut self, node: u32, step: &Step) {
        let Witnesses { random, faults, .. } = &mut self.witnesses;
        let is_cut = faults
            .side
            .is_some_and(|it| it != self.machines[&node].side);
        let lost = if matches!(step, Step::Request(..)) {
            &faults.mute
        } else {
            &faults.deaf
        };
        if is_cut || lost.contains(&node) {
            return;
        }
        let first = random.within(0, faults.delay_ms);
        let copy = random.percent(50).then(|| random.below(20_000));
        for delay_ms in copy.into_iter().chain([first]) {
            self.after(delay_ms, Event::Witness(step.clone()));
        }
    }

    fn disturb_witnesses(&mut self) {
        let Witnesses { random, faults, .. } = &mut self.witnesses;
        if self.healed {
            *faults = Faults::default();
            return;
        }
        if self.plan.has(Feature::SingleFault) {
            return self.after(1_000, Event::Witness(Step::Disturb));
        }
        *faults = Faults {
            side: random.percent(30).then(|| random.below(2) as u32),
            mute: (1..=self.plan.nodes)
                .filter(|_| random.percent(10))
                .collect(),
            deaf: (1..=self.plan.nodes)
                .filter(|_| random.percent(10))
                .collect(),
            delay_ms: random.pick(&[2, 2, 100, 3_000]).unwrap_or(2),
            failure_percent: random.pick(&[0, 50]).unwrap_or(0),
        };
        let pause_ms = random.within(100, 5_000);
        trace!(self, "witness: {:?}", self.witnesses.faults);
        self.after(pause_ms, Event::Witness(Step::Disturb));
    }

    /// A node is about to install a view. If half of the votes failed, its members need a grant.
    pub(super) fn check_granted(&mut self, node: u32, view: &View) -> Result<(), Violation> {
        let Some(cmand) = &self.machines[&node].cmand else {
            return Ok(());
        };
        let file = &self.files[cmand.service.counted];
        let (Ties::Witness(witness), Some(before)) = (file.ties(), &cmand.view) else {
            return Ok(());
        };
        let failed = view.departed.iter().filter(|it| it.why != Departure::Left);
        let nodes = Vec::from_iter(file.voters().filter(|it| view.member(*it).is_some()));
        if file.is_majority(nodes.iter().copied())
            || file.sum(failed.map(|it| it.member.node)) * 2 < file.expected_votes()
        {
            return Ok(());
        }
        self.summary.ties_witnessed += u64::from(nodes.first().is_some_and(|it| it.0 == node));
        let needed = (witness, before.number, &nodes);
        let mut granted = self.witnesses.granted.iter();
        if granted.any(|(id, it)| (*id, it.number, &it.nodes) == needed) {
            return Ok(());
        }
        broken(format!("view {} of {nodes:?} has no grant", view.number))
    }
}
