// SPDX-License-Identifier: GPL-2.0-only
//! The networks between machines: parts that do not hear each other, and links that fail while
//! others work.
//!
//! cmand and lock managers know all links; those that speak in clear go by the first one only, as
//! the in-tree one does. Link failures leave one working link between every two machines in each
//! direction. A partition cuts all links, between two sides or in some directions of one machine.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cmand_core::{Endpoint, LinkId};

use super::{Event, World, trace};
use crate::Feature;
use crate::Mistake;
use crate::random::Random;
use crate::truth::Violation;

/// Links that are cut when they change, percent of those that may be.
const CUT_PERCENT: u64 = 60;

/// The longest time in which the same links are cut, ms: longer than a lock wire may be dead.
const CUT_MS_MAX: u64 = 15_000;

/// The links of a run.
pub(super) struct Network {
    /// A separate generator, so that additional links do not change runs with one link.
    random: Random,
    /// Directions that carry nothing: link, from, to.
    cut: BTreeSet<(LinkId, u32, u32)>,
    /// Directions that carry nothing on any link: from, to.
    one_way: BTreeSet<(u32, u32)>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(!seed),
            cut: BTreeSet::new(),
            one_way: BTreeSet::new(),
        }
    }

    /// All links work from now on.
    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Makes a node deaf or mute towards all others.
    pub(super) fn cut_node(&mut self, node: u32, nodes: u32, is_deaf: bool, is_mute: bool) {
        for other in (1..=nodes).filter(|other| *other != node) {
            self.one_way.extend(is_deaf.then_some((other, node)));
            self.one_way.extend(is_mute.then_some((node, other)));
        }
    }

    pub(super) fn passes(&self, link: LinkId, from: u32, to: u32) -> bool {
        !self.cut.contains(&(link, from, to)) && !self.one_way.contains(&(from, to))
    }
}

/// Where a machine is on a link.
pub(super) fn endpoint(node: u32, link: LinkId) -> Endpoint {
    let last = u8::try_from(node).unwrap_or(u8::MAX);
    let address = SocketAddr::from(([192, 0, 2 + link.0, last], 5405));
    Endpoint { link, address }
}

impl World {
    /// The links that machines have.
    pub(super) fn links(&self) -> impl Iterator<Item = LinkId> + use<> {
        (0..self.plan.links).map(LinkId)
    }

    /// Whether cmand sends on this link.
    pub(super) fn sends_on(&self, link: LinkId) -> bool {
        self.mistake != Some(Mistake::OneLink) || link == LinkId(0)
    }

    /// Other links fail than before: sometimes one everywhere, as with a dead switch.
    pub(super) fn change_links(&mut self) {
        if self.plan.links < 2 || self.healed {
            return;
        }
        let links = self.plan.links;
        let nodes = self.plan.nodes;
        let Network { random, cut, .. } = &mut self.network;
        cut.clear();
        let dead_switch = random.percent(40).then(|| random.index(links.into()) as u8);
        for from in 1..=nodes {
            for to in (1..=nodes).filter(|to| *to != from) {
                let good = random.index(links.into()) as u8;
                for link in 0..links {
                    let is_cut = match dead_switch {
                        Some(dead) => link == dead,
                        None => link != good && random.percent(CUT_PERCENT),
                    };
                    if is_cut {
                        cut.insert((LinkId(link), from, to));
                    }
                }
            }
        }
        let longest = random.pick(&[500, 3_000, CUT_MS_MAX]).unwrap_or(500);
        let pause = random.within(10, longest);
        trace!(self, "links cut: {:?}", self.network.cut);
        self.after(pause, Event::Links);
    }

    pub(super) fn fall_apart(&mut self) {
        let lonely = self.random.within(1, u64::from(self.plan.nodes)) as u32;
        if !self.plan.has(Feature::LyingTies) && self.random.percent(30) {
            return self.cut_one_way(lonely);
        }
        let has_sites = self.plan.file.witness.is_some() && self.plan.nodes > 2;
        let halves = self.random.percent(if has_sites { 80 } else { 30 });
        for (node, machine) in &mut self.machines {
            let away = if halves {
                self.random.percent(50)
            } else {
                *node == lonely
            };
            machine.side = u32::from(away);
        }
        let sides: Vec<u32> = self.machines.values().map(|machine| machine.side).collect();
        trace!(self, "network falls apart: {sides:?}");
        let pause =
            self.random.within(50, 6_000) + u64::from(self.plan.has(Feature::LyingTies)) * 4_000;
        let pause = if self.plan.has_watchdog {
            pause * 4
        } else {
            pause
        };
        self.after(pause, Event::Mend);
    }

    /// A machine becomes deaf or mute towards some of the others.
    fn cut_one_way(&mut self, node: u32) {
        let is_deaf = self.random.percent(50);
        for other in (1..=self.plan.nodes).filter(|other| *other != node) {
            if self.random.percent(60) {
                let direction = if is_deaf {
                    (other, node)
                } else {
                    (node, other)
                };
                self.network.one_way.insert(direction);
            }
        }
        trace!(self, "directions cut: {:?}", self.network.one_way);
        let pause = self.random.within(50, 8_000);
        self.after(pause, Event::Mend);
    }

    pub(super) fn mend(&mut self) {
        self.network.one_way.clear();
        for machine in self.machines.values_mut() {
            machine.side = 0;
        }
        trace!(self, "network mended");
    }

    pub(super) fn put_datagram(&mut self, node: u32, to: Endpoint, bytes: &[u8]) {
        let link = to.link;
        let to = (1..=self.plan.nodes).find(|id| endpoint(*id, link) == to);
        let Some(to) = to.filter(|_| self.sends_on(link)) else {
            return;
        };
        let twice = !self.healed && self.random.percent(self.plan.doubled_percent);
        for _ in 0..1 + u32::from(twice) {
            if !self.healed && self.random.percent(self.plan.lost_percent) {
                continue;
            }
            let delay = self.random.within(0, self.plan.wire_ms);
            let bytes = bytes.to_vec();
            let from = node;
            let datagram = Event::Datagram {
                link,
                from,
                to,
                bytes,
            };
            self.after(delay, datagram);
        }
    }

    /// A datagram arrives, if nothing is between the two.
    pub(super) fn datagram(
        &mut self,
        link: LinkId,
        from: u32,
        to: u32,
        bytes: &[u8],
    ) -> Result<(), Violation> {
        let side = |node: u32| self.machines.get(&node).map(|machine| machine.side);
        if side(from) != side(to) || !self.network.passes(link, from, to) {
            return Ok(());
        }
        self.member(to, |core, now, fx| {
            core.handle_datagram(now, endpoint(from, link), bytes, fx);
        })?;
        self.check_heard(link, (from, to), bytes)
    }
}
