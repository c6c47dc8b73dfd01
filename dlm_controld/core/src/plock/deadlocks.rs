// SPDX-License-Identifier: GPL-2.0-only
//! Breaks the deadlocks that this node's lock owners complete.
//!
//! A new cycle passes through an owner that has begun to wait, or has got a lock while it waits.
//! That owner's node searches its own replica and sends an ordinary cancel. So the search is not
//! part of the replicated state machine, and members need not agree on its limit or its use.

use std::collections::BTreeSet;

use super::Answer;
use super::Operation;
use super::Owner;
use super::Request;
use super::table::DEADLOCK_TICKET;
use super::table::Decided;
use super::table::Table;
use super::table::cycles;

#[derive(Debug, Clone, Default)]
pub(super) struct Deadlocks {
    /// The owners to search from, latest last.
    suspects: Vec<Owner>,
    /// The owners with a cancel in flight. This node's searches skip them.
    victims: BTreeSet<Owner>,
}

impl Deadlocks {
    pub(super) fn suspect(&mut self, owner: Owner) {
        if self.suspects.last() != Some(&owner) {
            self.suspects.push(owner);
        }
    }

    pub(super) fn next_suspect(&mut self) -> Option<Owner> {
        self.suspects.pop()
    }

    /// Follows the answers to this node's requests. Returns whether the kernel expects this one.
    pub(super) fn observe(&mut self, Decided { asked, answer }: Decided) -> bool {
        let is_own = asked.request.ticket == DEADLOCK_TICKET;
        let is_grant = matches!(
            (asked.request.operation, answer),
            (Operation::Lock { .. }, Answer::Done)
        );
        // A victim may be in further cycles.
        if is_grant || is_own && self.victims.remove(&asked.owner()) {
            self.suspect(asked.owner());
        }
        !is_own
    }

    /// The cancel that breaks a cycle through this owner, if there is one.
    pub(super) fn search(&mut self, table: &Table, owner: Owner) -> Option<Request> {
        if self.victims.contains(&owner) || !table.is_waiting(owner) {
            return None;
        }
        let victim = cycles::find_victim(table, owner, &self.victims)?;
        self.victims.insert(owner);
        let operation = Operation::Cancel {
            exclusive: victim.is_exclusive(),
        };
        Some(Request {
            ticket: DEADLOCK_TICKET,
            operation,
            ..victim.request
        })
    }
}
