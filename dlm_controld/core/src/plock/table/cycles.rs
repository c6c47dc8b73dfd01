// SPDX-License-Identifier: GPL-2.0-only
//! Searches the wait-for graph of a table.

use std::collections::BTreeSet;

use super::Asked;
use super::Table;
use crate::plock::Owner;

/// The edges, from a waiter to a holder, that a local search follows at most.
const EDGE_LIMIT: usize = 1024;

/// The lookups of a local search. Finding one edge takes two, unless many locks of one owner share
/// a file with many other holders. Without this limit, each edge could cost a lookup for each.
const LOOKUP_LIMIT: usize = 8 * EDGE_LIMIT;

/// A waiting request, and an owner that blocks it.
struct Edge {
    asked: Asked,
    holder: Owner,
}

/// The result of one lookup: a new edge, or none.
type Probe = Option<Edge>;

/// The owner's newest request that waits for the owner itself, but not by way of a `skipped` one.
pub(crate) fn find_victim(table: &Table, owner: Owner, skipped: &BTreeSet<Owner>) -> Option<Asked> {
    let mut path = vec![probe_edges(table, owner)];
    let mut seen = BTreeSet::new();
    let mut victim = None;
    let mut edge_count = 0;
    for _ in 0..LOOKUP_LIMIT {
        let Some(Edge { asked, holder }) = next_probe(&mut path)? else {
            continue;
        };
        edge_count += 1;
        if edge_count > EDGE_LIMIT {
            return None;
        }
        if asked.owner() == owner {
            victim = Some(asked);
        } else if holder == owner {
            return victim;
        }
        if !skipped.contains(&holder) && seen.insert(holder) {
            path.push(probe_edges(table, holder));
        }
    }
    None
}

/// The edges from an owner's requests, newest request first. Each item costs one lookup.
fn probe_edges(table: &Table, owner: Owner) -> impl Iterator<Item = Probe> {
    table.waiters.of_owner(owner).rev().flat_map(|position| {
        let asked = table.waiters.get(position);
        let probes = table.probe_blockers(asked);
        probes.map(move |found| found.map(|holder| Edge { asked, holder }))
    })
}

/// Continues a depth-first search, backtracking as needed. Returns `None` at its end.
fn next_probe(path: &mut Vec<impl Iterator<Item = Probe>>) -> Option<Probe> {
    loop {
        if let Some(probe) = path.last_mut()?.next() {
            return Some(probe);
        }
        path.pop();
    }
}
