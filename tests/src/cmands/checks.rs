// SPDX-License-Identifier: GPL-2.0-only
//! The invariants of a new view, and of a node that hears a supposedly fenced peer.

use cmand_core::seal::Keys;
use cmand_core::wire::{Assembly, Heartbeat, Message};
use cmand_core::{Departure, LinkId, NodeId, Ties, View};

use super::Cmands;
use crate::checks::deceit::Belief;
use crate::env::machine::{CLUSTER, FIRST_KEY, boot_id, secret};
use crate::env::{Env, trace};
use crate::file::{DETECTION_MS, File};
use crate::summary::Count;
use crate::violation::{Violation, broken};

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

impl Cmands {
    /// A node has taken a datagram. A heartbeat proves a lie when it answers a recent one that was
    /// sent after the agent's word.
    pub(super) fn check_heard(
        &self,
        env: &mut Env,
        link: LinkId,
        (from, to): (u32, u32),
        datagram: &[u8],
    ) -> Result<(), Violation> {
        let (Some(belief), Some(cmand)) =
            (env.checks.deceit.believers.get_mut(&to), &self.nodes[to])
        else {
            return Ok(());
        };
        let proves = heartbeat_in(link, datagram).is_some_and(|beat| {
            let (incarnation, sent_ms) = beat.echo;
            let is_recent = sent_ms > belief.since_ms && sent_ms + DETECTION_MS > env.now_ms;
            beat.boot == belief.dead && Some(incarnation) == cmand.incarnation_of(to) && is_recent
        });
        if !proves {
            return Ok(());
        }
        env.summary[Count::LiesHeard] += u64::from(belief.heard_ms.is_none());
        belief.heard_ms.get_or_insert(env.now_ms);
        if cmand.is_quorate() {
            return broken(format!("node {to} hears the dead node {from}, and goes on"));
        }
        if !cmand.expelled && cmand.tie.is_none_or(|tie| tie.boot_id != Some(belief.dead)) {
            return broken(format!("node {to} does not report the dead node {from}"));
        }
        // A node that believes a lie itself is checked when it hears a heartbeat.
        // One that was paused gives its peers a grace period before it counts them as failed.
        let other = self.nodes[from].as_ref();
        let other = other.filter(|_| env.machines[from].paused_until + DETECTION_MS < env.now_ms);
        if other.is_some_and(|other| other.is_quorate() && other.incarnation_of(to).is_some()) {
            return broken(format!(
                "node {from} acts in a view that node {to} has left"
            ));
        }
        Ok(())
    }

    /// No view takes in an incarnation that one of its other members keeps out, and has for longer
    /// than a view takes to come about.
    pub(super) fn check_kept_out(
        &self,
        env: &Env,
        view: &cmand_core::View,
    ) -> Result<(), Violation> {
        let old_ms = env.now_ms.saturating_sub(DETECTION_MS * 5);
        let joined = view
            .members
            .iter()
            .filter(|member| view.joined.contains(&member.node));
        for new in joined {
            for other in view.members.iter().filter(|other| other.node != new.node) {
                let cmand = self.nodes[other.node.0].as_ref();
                let cmand = cmand.filter(|cmand| cmand.incarnation == other.incarnation.0);
                let mut kept = cmand.iter().flat_map(|cmand| &cmand.kept_out);
                if kept.any(|(node, boot, since)| {
                    *node == new.node && boot.is_none_or(|boot| boot == new.boot) && *since < old_ms
                }) {
                    return broken(format!(
                        "view {} takes in node {}, which node {} keeps out",
                        view.number, new.node, other.node
                    ));
                }
            }
        }
        Ok(())
    }

    /// A link that fails costs no view: where nothing else fails, nobody does.
    pub(super) fn check_links(&self, env: &Env, view: &cmand_core::View) -> Result<(), Violation> {
        // A joiner that adopts a new configuration becomes a new incarnation. A ballot that was
        // already under way can still admit the old one, which then fails.
        let is_replaced = |member: cmand_core::Member| {
            let cmand = self.nodes[member.node.0].as_ref();
            cmand.is_some_and(|cmand| cmand.incarnation != member.incarnation.0)
        };
        let mut departed = view.departed.iter();
        let failed =
            departed.find(|gone| gone.why == Departure::NodeFailed && !is_replaced(gone.member));
        match failed {
            Some(gone) if env.plan.network.links > 1 && env.plan.is_calm() && !env.healed => {
                broken(format!(
                    "view {} is without node {}, and only links have failed",
                    view.number, gone.member.node
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// A node is about to install a view. If half of the votes failed, its members need a grant.
    pub(super) fn check_granted(
        &self,
        env: &mut Env,
        node: u32,
        view: &View,
    ) -> Result<(), Violation> {
        let Some(cmand) = &self.nodes[node] else {
            return Ok(());
        };
        let file = &env.files[cmand.service.counted];
        let members = view.members.iter().map(|it| it.node);
        if view.quorate && file.is_majority(members) && could_resume(env, file, node) {
            return broken(format!(
                "node {node} enters a majority while its half has the mark on all disks"
            ));
        }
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
        env.summary[Count::TiesWitnessed] +=
            u64::from(nodes.first().is_some_and(|it| it.0 == node));
        let needed = (witness, before.number, &nodes);
        let mut granted = env.checks.granted.iter();
        if granted.any(|(id, it)| (*id, it.number, &it.nodes) == needed) {
            return Ok(());
        }
        broken(format!("view {} of {nodes:?} has no grant", view.number))
    }
}

/// A node is told of a view. Whether the node goes on because of a lie.
pub(super) fn is_deceived_in(env: &mut Env, node: u32, view: &View) -> bool {
    if view.members.len() > 1 {
        env.checks.end_deceit();
    }
    let fenced = view.departed.iter().filter(|gone| gone.fenced.is_some());
    for member in fenced.map(|gone| gone.member) {
        let machine = &env.machines[member.node.0];
        let runs = machine.up && boot_id(member.node.0, machine.boot) == member.boot;
        if runs && env.checks.deceit.told.contains(&member.boot) {
            trace!(env, "node {node} believes a lie");
            let belief = Belief {
                dead: member.boot,
                since_ms: env.now_ms,
                heard_ms: None,
            };
            env.checks.deceit.believers.insert(node, belief);
            env.checks.locks.is_split = true;
            env.summary[Count::LiesBelieved] += 1;
        }
    }
    env.checks.deceit.believers.contains_key(&node)
}

/// Whether this node has stored the mark of a half, and no voter of that half has cleared it.
///
/// A node can learn a view that it never accepted, if a ballot without it completes the value. It
/// clears its mark only then, but that ballot included another node of the half.
fn could_resume(env: &Env, file: &File, node: u32) -> bool {
    let mark = env.machines[node].disk.half;
    let marked = (1..=env.plan.nodes).filter(|it| env.machines[*it].disk.half == mark);
    mark.is_some() && file.sum(marked.map(NodeId)) * 2 >= file.expected_votes()
}
