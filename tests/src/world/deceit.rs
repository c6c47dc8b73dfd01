// SPDX-License-Identifier: GPL-2.0-only
//! Agents that lie in a tie of two nodes, and what must hold all the same.
//!
//! A node that believes such an agent goes on beside the other one. Exclusion cannot hold while
//! nothing is heard, so the checkers compare nothing between the two until one has lost its power
//! or both are in one view. Instead they check this: from the first heartbeat of the "dead" boot
//! nobody grants or starts a recovery until an agent has run again, and fenced is told. The
//! checker opens the datagrams itself to see which heartbeat that is.

use std::collections::{BTreeMap, BTreeSet};

use cmand_core::seal::Keys;
use cmand_core::wire::{Assembly, Heartbeat, Message};
use cmand_core::{BootId, LinkId, View};

use super::keys::{FIRST_KEY, secret};
use super::membership::{CLUSTER, boot};
use super::{World, trace};
use crate::Feature;
use crate::file::DETECTION_MS;
use crate::truth::{Violation, broken};

/// The lies of a run.
#[derive(Default)]
pub(super) struct Deceit {
    /// The boots that an agent has lied about.
    told: BTreeSet<BootId>,
    /// The nodes that went on because of a lie.
    believers: BTreeMap<u32, Belief>,
}

/// A node takes the other one for dead.
#[derive(Clone, Copy)]
struct Belief {
    dead: BootId,
    /// When an agent said so last, ms.
    since_ms: u64,
    /// When the first heartbeat came that proves the agent wrong, ms.
    heard_ms: Option<u64>,
}

/// The heartbeat in a datagram, if it has one.
fn heartbeat_in(link: LinkId, datagram: &[u8]) -> Option<Heartbeat> {
    let keys = Keys::new(CLUSTER, &secret(FIRST_KEY).0);
    let header = keys.claim(link, datagram).ok()?;
    let key = keys.key(header.from, header.incarnation);
    let body = keys.open(&key, &header, datagram).ok()?;
    let message = Assembly::default().take(&body).ok()??;
    let Message::Heartbeat(beat) = Message::decode(&message).ok()? else {
        return None;
    };
    Some(beat)
}

impl World {
    /// Whether the agent of a node lies about the other node of its tie.
    pub(super) fn lies_in_tie(&mut self, node: u32, victim: u32) -> bool {
        let may_lie = self.plan.has(Feature::LyingTies) && !self.healed && self.machine(victim).up;
        let fenced = self.machine(node).fenced.as_ref();
        if !may_lie || !fenced.is_some_and(|fenced| fenced.is_in_tie(victim)) {
            return false;
        }
        let lies = self.random.percent(70);
        let boot = boot(victim, self.machine(victim).boot);
        self.deceit.told.extend(lies.then_some(boot));
        lies
    }

    /// A node is told of a view. Whether the node goes on because of a lie.
    pub(super) fn is_deceived_in(&mut self, node: u32, view: &View) -> bool {
        if view.members.len() > 1 {
            self.end_deceit();
        }
        let fenced = view.departed.iter().filter(|gone| gone.fenced.is_some());
        for member in fenced.map(|gone| gone.member) {
            let machine = &self.machines[&member.node.0];
            let runs = machine.up && boot(member.node.0, machine.boot) == member.boot;
            if runs && self.deceit.told.contains(&member.boot) {
                trace!(self, "node {node} believes a lie");
                let belief = Belief {
                    dead: member.boot,
                    since_ms: self.now_ms,
                    heard_ms: None,
                };
                self.deceit.believers.insert(node, belief);
                self.truth.is_split = true;
                self.summary.lies_believed += 1;
            }
        }
        self.deceit.believers.contains_key(&node)
    }

    /// One of the two nodes has lost its power or holds nothing: exclusion must hold again.
    pub(super) fn end_deceit(&mut self) {
        if std::mem::take(&mut self.deceit.believers).is_empty() {
            return;
        }
        self.truth.reunite();
        // Neither node knows which locks the other one had meanwhile.
        for machine in self.machines.values_mut() {
            machine.mourned.clear();
        }
    }

    /// An agent has said once more that the other node is off.
    pub(super) fn believe_again(&mut self, node: u32) {
        if let Some(belief) = self.deceit.believers.get_mut(&node) {
            (belief.since_ms, belief.heard_ms) = (self.now_ms, None);
        }
    }

    /// A node has taken a datagram. A heartbeat proves a lie when it answers a recent one that was
    /// sent after the agent's word.
    pub(super) fn check_heard(
        &mut self,
        link: LinkId,
        (from, to): (u32, u32),
        datagram: &[u8],
    ) -> Result<(), Violation> {
        let (Some(belief), Some(cmand)) = (
            self.deceit.believers.get_mut(&to),
            &self.machines[&to].cmand,
        ) else {
            return Ok(());
        };
        let proves = heartbeat_in(link, datagram).is_some_and(|beat| {
            let (incarnation, sent_ms) = beat.echo;
            let is_recent = sent_ms > belief.since_ms && sent_ms + DETECTION_MS > self.now_ms;
            beat.boot == belief.dead && Some(incarnation) == cmand.incarnation_of(to) && is_recent
        });
        if !proves {
            return Ok(());
        }
        self.summary.lies_heard += u64::from(belief.heard_ms.is_none());
        belief.heard_ms.get_or_insert(self.now_ms);
        if cmand.is_quorate() {
            return broken(format!("node {to} hears the dead node {from}, and goes on"));
        }
        if !cmand.expelled && cmand.tie.is_none_or(|tie| tie.boot_id != Some(belief.dead)) {
            return broken(format!("node {to} does not report the dead node {from}"));
        }
        // A node that believes a lie itself is checked when it hears a heartbeat.
        // One that was paused gives its peers a grace period before it counts them as failed.
        let machine = &self.machines[&from];
        let other = machine.cmand.as_ref();
        let other = other.filter(|_| machine.paused_until + DETECTION_MS < self.now_ms);
        if other.is_some_and(|other| other.is_quorate() && other.incarnation_of(to).is_some()) {
            return broken(format!(
                "node {from} acts in a view that node {to} has left"
            ));
        }
        Ok(())
    }

    /// A node grants a lock or starts a recovery: not after the dead node was heard, once that news
    /// had the time to reach its kernel.
    pub(super) fn check_may_go_on(&self, node: u32, what: &str) -> Result<(), Violation> {
        let belief = self.deceit.believers.get(&node);
        let Some(heard_ms) = belief.and_then(|belief| belief.heard_ms) else {
            return Ok(());
        };
        let machine = &self.machines[&node];
        let stops = machine.hangs.values().copied();
        let awake_ms = stops.fold(heard_ms.max(machine.paused_until), u64::max);
        if self.now_ms > awake_ms.saturating_add(3 * self.plan.daemon_ms) {
            return broken(format!(
                "node {node} {what}, and has heard the dead node at {heard_ms}"
            ));
        }
        Ok(())
    }
}
