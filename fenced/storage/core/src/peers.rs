// SPDX-License-Identifier: GPL-2.0-only
//! The last report of each member and victim, including this node's.
//!
//! When a daemon joins, the others repeat all claims before they send it the domain's state. So it
//! knows a victim's claims before it may fence, if any daemon does.

use std::collections::BTreeMap;

use cmand_view::BootId;
use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Cluster;
use crate::Output;
use crate::io::Outbox;
use crate::report;
use crate::report::Claim;
use crate::report::Entry;
use crate::report::Origin;
use crate::report::Part;
use crate::report::Report;

#[derive(Debug)]
pub(crate) struct Peer {
    boot: BootId,
    pub(crate) heard_at: Instant,
    pub(crate) report: Report,
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    all: BTreeMap<NodeId, Peer>,
    /// The incomplete report of each sender.
    partial: BTreeMap<NodeId, Part>,
    /// The group view in which this daemon joined, and when.
    joined: Option<(u64, Instant)>,
}

impl Peers {
    pub(crate) fn joined_at(&self) -> Option<Instant> {
        Some(self.joined?.1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.all.iter().map(|(node, peer)| (*node, peer))
    }

    pub(crate) fn report(&self, node: NodeId) -> Option<&Report> {
        Some(&self.all.get(&node)?.report)
    }

    pub(crate) fn claims(&self, lun: &str) -> impl Iterator<Item = (NodeId, &Claim)> {
        self.iter()
            .filter_map(move |(node, it)| Some((node, &it.report.get(lun)?.claim)))
    }

    pub(crate) fn handle_join(&mut self, now: Instant, group_view: u64, out: &mut Outbox) {
        self.joined.get_or_insert((group_view, now));
        for (node, peer) in self.iter() {
            let bare = |it: &Entry| Entry {
                claim: it.claim.clone(),
                ..Entry::default()
            };
            let claims = peer
                .report
                .iter()
                .map(|(id, it)| (id.clone(), bare(it)))
                .collect();
            for part in report::split(node, peer.boot, Origin::Relay(group_view), claims) {
                out.push(Output::Send(part));
            }
        }
    }

    pub(crate) fn handle_part(&mut self, now: Instant, from: NodeId, mut part: Part) {
        match self.partial.remove(&from) {
            _ if part.index == 0 => {}
            Some(earlier) if earlier.index + 1 == part.index => part.luns.extend(earlier.luns),
            Some(_) | None => return,
        }
        let is_news = match part.origin {
            Origin::Own(_) => part.node == from,
            Origin::Relay(view) => {
                self.joined.is_some_and(|it| it.0 <= view) && !self.all.contains_key(&part.node)
            }
        };
        if !part.is_last {
            self.partial.insert(from, part);
        } else if is_news {
            self.all.insert(
                part.node,
                Peer {
                    boot: part.boot,
                    heard_at: now,
                    report: part.luns,
                },
            );
        }
    }

    pub(crate) fn prune(&mut self, cluster: &Cluster) {
        if cluster.is_quorate {
            self.all
                .retain(|node, peer| cluster.is_current(*node, peer.boot));
        }
    }
}
