// SPDX-License-Identifier: GPL-2.0-only
//! Partitions, and links that fail while others work.
//!
//! Link failures leave one working link between every two machines in each direction. A partition
//! cuts all links, between two sides or in some directions of one machine.

use super::Faults;
use crate::Feature;
use crate::env::{Env, trace};
use crate::event::Event;

/// Links that are cut when they change, percent of those that may be.
const CUT_PERCENT: u64 = 60;

/// The longest time in which the same links are cut, ms: longer than a lock wire may be dead.
const CUT_MS_MAX: u64 = 15_000;

impl Faults {
    /// Other links fail than before: sometimes one everywhere, as with a dead switch.
    pub(crate) fn change_links(&mut self, env: &mut Env) {
        if env.plan.network.links < 2 || env.healed {
            return;
        }
        let links = env.plan.network.links;
        let nodes = env.plan.nodes;
        let random = &mut self.links;
        env.network.repair_links();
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
                        env.network.cut_link(link, from, to);
                    }
                }
            }
        }
        let longest = random.pick(&[500, 3_000, CUT_MS_MAX]).unwrap_or(500);
        let pause = random.within(10, longest);
        trace!(env, "links cut: {:?}", env.network);
        env.after(pause, Event::Links);
    }
}

pub(super) fn partition(env: &mut Env) {
    let lonely = env.random.within(1, u64::from(env.plan.nodes)) as u32;
    if !env.plan.has(Feature::LyingTies) && env.random.percent(30) {
        return cut_one_way(env, lonely);
    }
    let has_sites = env.plan.file.witness.is_some() && env.plan.nodes > 2;
    let halves = env.random.percent(if has_sites { 80 } else { 30 });
    for node in 1..=env.plan.nodes {
        let away = if halves {
            env.random.percent(50)
        } else {
            node == lonely
        };
        env.network.set_side(node, away.into());
    }

    trace!(env, "network falls apart: {:?}", env.network);
    let pause = env.random.within(50, 6_000) + u64::from(env.plan.has(Feature::LyingTies)) * 4_000;
    let pause = if env.plan.fencing.has_watchdog {
        pause * 4
    } else {
        pause
    };
    env.after(pause, Event::Reconnect);
}

/// A machine becomes deaf or mute towards some of the others.
fn cut_one_way(env: &mut Env, node: u32) {
    let is_deaf = env.random.percent(50);
    for other in (1..=env.plan.nodes).filter(|other| *other != node) {
        if env.random.percent(60) {
            let (from, to) = if is_deaf {
                (other, node)
            } else {
                (node, other)
            };
            env.network.cut(from, to);
        }
    }
    trace!(env, "directions cut: {:?}", env.network);
    let pause = env.random.within(50, 8_000);
    env.after(pause, Event::Reconnect);
}
