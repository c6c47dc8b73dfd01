// SPDX-License-Identifier: GPL-2.0-only
//! Searches the wait-for graph of a table.

use std::collections::BTreeSet;

use super::Asked;
use super::Decided;
use super::Table;
use crate::plock::Answer;
use crate::plock::Owner;

/// The edges, from a waiter to a holder, that a local search follows at most.
const EDGE_LIMIT: usize = 1024;

/// The lock owners that a replicated search visits at most.
const OWNER_LIMIT: usize = 256;

/// The owner's newest request that waits for the owner itself, but not by way of a `skipped` one.
pub(crate) fn find_victim(table: &Table, owner: Owner, skipped: &BTreeSet<Owner>) -> Option<Asked> {
    let edges = |from| {
        let waiters = table
            .waiters
            .of_owner(from)
            .rev()
            .map(|it| table.waiters.get(it));
        waiters.flat_map(|asked| table.blockers(asked).map(move |it| (asked, it)))
    };
    let (mut path, mut seen, mut victim) = (vec![edges(owner)], BTreeSet::new(), None);
    for _ in 0..EDGE_LIMIT {
        let (asked, holder) = loop {
            match path.last_mut()?.next() {
                Some(edge) => break edge,
                None => drop(path.pop()),
            }
        };
        if asked.owner() == owner {
            victim = Some(asked);
        } else if holder == owner {
            return victim;
        }
        if !skipped.contains(&holder) && seen.insert(holder) {
            path.push(edges(holder));
        }
    }
    None
}

/// The replicated search: refuses the waiters of a file that are in a cycle.
pub(crate) fn refuse_cycles(table: &mut Table, number: u64, decided: &mut Vec<Decided>) {
    if !table.is_legacy {
        return;
    }
    for (position, asked) in Vec::from_iter(table.waiters.of_file(number)) {
        if is_refused(table, &asked) {
            decided.push(table.waiters.remove(position).decide(Answer::Deadlock));
        }
    }
}

/// Whether the replicated search finds that a request would wait for its own owner. The limit and
/// the order of visits decide the result, so both are part of protocols 1 to 4.
pub(super) fn is_refused(table: &Table, asked: &Asked) -> bool {
    if !table.is_legacy {
        return false;
    }
    let blockers = |asked: Asked| BTreeSet::from_iter(table.blockers(asked));
    let (mut open, mut seen) = (Vec::from_iter(blockers(*asked)), BTreeSet::new());
    while let Some(owner) = open.pop() {
        if owner == asked.owner() {
            return true;
        }
        if !seen.insert(owner) {
            continue;
        }
        if seen.len() > OWNER_LIMIT {
            return false;
        }
        for position in BTreeSet::from_iter(table.waiters.of_owner(owner)) {
            open.extend(blockers(table.waiters.get(position)));
        }
    }
    false
}
