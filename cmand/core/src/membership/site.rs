// SPDX-License-Identifier: GPL-2.0-only
//! The marks with which the half that was last quorate regains quorum after restarts.
//! [`cmand_quorum`] has the safety argument.

use crate::Member;
use crate::NodeId;
use crate::detector::Peers;
use crate::env::ActiveConfig;
use crate::wire::HalfFields;

/// Identifies the voters among these nodes and the rule, if they are a half that can resume.
pub(super) fn mark(config: &ActiveConfig, nodes: impl Iterator<Item = NodeId>) -> Option<u64> {
    let (rule, nodes) = (config.rule(), Vec::from_iter(nodes));
    // Only fenced lets an operator start the other one of two voters alone.
    let can_resume = match config.is_permissive {
        true => rule.is_chosen_half(nodes.iter().copied()),
        false => rule.is_site(nodes.iter().copied()),
    };
    can_resume.then(|| {
        let bits = rule.voters().map(|node| u64::from(nodes.contains(&node)));
        bits.fold(0, |mask, bit| mask << 1 | bit) ^ config.majorities()
    })
}

/// Whether these nodes are such a half, and all its other voters report its mark.
pub(super) fn is_marked(peers: Peers, members: &[Member]) -> bool {
    let (config, nodes) = (peers.config, members.iter().map(|it| it.node));
    let mark = mark(config, nodes.clone()).map(HalfFields::shorten);
    let mut others = nodes.filter(|it| config.is_peer(*it) && config.rule().is_voter(*it));
    mark.is_some() && others.all(|node| peers.beat(node).is_some_and(|it| it.half().mark == mark))
}
