// SPDX-License-Identifier: GPL-2.0-only
//! Quorum witnesses that run the real [`Record`], with their disks and their network, and cmand's
//! retransmission of petitions.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::{Departure, Petition, Ties, View};
use witness_core::{Answer, Record, Request};

use super::{Event, World, trace};
use crate::Mistake;
use crate::random::Random;
use crate::truth::{Violation, broken};

const RESEND_MS: u64 = 200;

/// Something that happens between the nodes and the witnesses.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// A cmand sends its petition, unless that is answered or withdrawn.
    Send(u32, Petition),
    /// A node's petition reaches the witness.
    Request(u32, Petition),
    /// A grant or a refusal reaches a node.
    Reply(u32, Petition, bool),
    /// The faults of the witnesses change.
    Disturb,
}

impl Step {
    /// The machine on which it happens.
    pub(super) fn node(&self) -> Option<u32> {
        match self {
            Self::Send(node, _) | Self::Reply(node, ..) => Some(*node),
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
    unreachable_from: BTreeSet<u32>,
    delay_ms: u64,
    /// The share of requests that follow a restart, and of syncs that fail.
    failure_percent: u64,
}

pub(super) struct Witnesses {
    random: Random,
    hosts: BTreeMap<u128, Host>,
    faults: Faults,
    granted: Vec<Petition>,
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

    fn answer(&mut self, petition: &Petition, mistake: Option<Mistake>) -> Answer {
        let host = self.hosts.entry(petition.witness).or_default();
        if self.random.percent(self.faults.failure_percent) {
            host.daemon = None;
            // The machine lost power, or only the daemon crashed.
            if self.random.percent(50) {
                host.page_cache.clone_from(&host.disk);
            }
        }
        let mut request = Request {
            number: petition.view.number,
            tag: petition.view.tag,
            nodes: petition.nodes.clone(),
        };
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
            self.granted.push(petition.clone());
        }
        answer
    }
}

impl World {
    pub(super) fn set_petition(&mut self, node: u32, petition: Option<Petition>) {
        if let Some(cmand) = &mut self.machine(node).cmand {
            cmand.petition.clone_from(&petition);
        }
        if let Some(petition) = petition {
            self.after(0, Event::Witness(Step::Send(node, petition)));
        }
    }

    fn open_petition(&self, node: u32) -> Option<&Petition> {
        let cmand = self.machines[&node].cmand.as_ref();
        cmand.filter(|it| !it.expelled)?.petition.as_ref()
    }

    pub(super) fn witness_step(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Send(node, petition) => {
                if self.open_petition(node) == Some(&petition) {
                    self.post(node, &Step::Request(node, petition.clone()));
                    self.after(RESEND_MS, Event::Witness(Step::Send(node, petition)));
                }
            }
            Step::Request(node, petition) => {
                let answer = self.witnesses.answer(&petition, self.mistake);
                trace!(self, "witness: {petition:?}: {answer:?}");
                if answer != Answer::Unavailable {
                    self.post(
                        node,
                        &Step::Reply(node, petition, answer == Answer::Granted),
                    );
                }
            }
            Step::Reply(node, mut petition, is_granted) => {
                if let Some(open) = self.open_petition(node)
                    && (*open == petition || self.mistake == Some(Mistake::GrantReplayed))
                {
                    petition = open.clone();
                    self.set_petition(node, None);
                }
                self.member(node, |core, now, fx| {
                    core.witness_answered(now, &petition, is_granted, fx);
                })?;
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
        if is_cut || faults.unreachable_from.contains(&node) {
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
        *faults = Faults {
            side: random.percent(30).then(|| random.below(2) as u32),
            unreachable_from: (1..=self.plan.nodes)
                .filter(|_| random.percent(15))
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
        if granted.any(|it| (it.witness, it.view.number, &it.nodes) == needed) {
            return Ok(());
        }
        broken(format!("view {} of {nodes:?} has no grant", view.number))
    }
}
