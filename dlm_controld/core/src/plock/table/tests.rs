// SPDX-License-Identifier: GPL-2.0-only
//! The table's agreement with released daemons, and the work of its requests.

use std::cell::Cell;

use kit::Random;

use super::*;

thread_local! {
    /// The steps of all searches in interval trees.
    pub(super) static STEPS: Cell<usize> = const { Cell::new(0) };
}

const READ: Operation = Operation::Lock {
    exclusive: false,
    wait: true,
};
const WRITE: Operation = Operation::Lock {
    exclusive: true,
    wait: true,
};
const UNLOCK: Operation = Operation::Unlock { waiting: false };

fn ask(owner: u64, operation: Operation, start: u64, end: u64) -> Asked {
    let range = Range { start, end };
    let request = Request {
        ticket: 0,
        operation,
        number: 1,
        range,
        owner,
        pid: 0,
    };
    Asked {
        node: NodeId(1 + (owner % 3) as u32),
        request,
    }
}

/// Returns the numbers of answers and of steps.
fn cost(table: &mut Table, asked: Asked) -> (usize, usize) {
    let mut decided = Vec::new();
    STEPS.set(0);
    table.apply(asked, &mut decided);
    (decided.len(), STEPS.get())
}

/// A digest of the answers, in their order, to random requests and failures.
fn digest(seeds: u64, owners: u64, bytes: u64, steps: u64) -> u64 {
    let mut decided = Vec::new();
    for seed in 0..seeds {
        let (mut random, mut earlier) = (Random::new(seed), Vec::<Asked>::new());
        let mut table = Table::default();
        for ticket in 0..steps {
            // Readers come first, so that a writer waits for many owners.
            let exclusive = ticket > steps / 2 && random.percent(50);
            let operation = match random.below(10) {
                0..6 => Operation::Lock {
                    exclusive,
                    wait: random.percent(90),
                },
                6 => Operation::Get { exclusive },
                _ => Operation::Unlock {
                    waiting: random.percent(10),
                },
            };
            let start = random.below(bytes);
            let end = if random.percent(10) {
                u64::MAX
            } else {
                start + random.below(3)
            };
            let mut asked = ask(random.below(owners), operation, start, end);
            (asked.request.number, asked.request.pid) = (random.below(2), random.below(2) as u32);
            if let Some(other) = random.pick(&earlier).filter(|_| random.percent(10)) {
                asked = other;
                asked.request.operation = Operation::Cancel {
                    exclusive: other.is_exclusive(),
                };
            }
            asked.request.ticket = ticket;
            earlier.push(asked);
            table.apply(asked, &mut decided);
            if random.below(steps) == 0 {
                table.purge(asked.node, &mut decided);
            }
        }
    }
    let lines = decided
        .iter()
        .map(|it| format!("{} {:?}", it.asked.request.ticket, it.answer));
    lines
        .flat_map(String::into_bytes)
        .fold(0, |sum, it| sum.wrapping_mul(257) ^ u64::from(it))
}

/// The expected values come from the table of 0.5.0. Members that differ grant a lock twice.
#[test]
fn answers_and_their_order_are_those_of_released_daemons() {
    let digests = [
        digest(200, 3, 3, 200),
        digest(100, 12, 12, 400),
        digest(1, 500, 4, 1500),
    ];
    assert_eq!(
        digests,
        [
            2985789655704561929,
            13497871936431215369,
            16373206324819838992
        ]
    );
}

#[test]
fn work_does_not_grow_with_other_locks_and_waiters() {
    let table = &mut Table::default();
    for byte in (1..=100_000).map(|it| 2 * it) {
        assert_eq!(cost(table, ask(0, WRITE, byte, byte)), (1, 1));
    }
    // As with tdb, all users share byte 0. They wait for two busy bytes, or for one of their own.
    for user in 1..=12_000 {
        assert_eq!(cost(table, ask(user, READ, 0, 0)), (1, 1));
        let (operation, byte) = [(WRITE, 2), (READ, 4), (WRITE, 4 * user)][user as usize % 3];
        assert_eq!(cost(table, ask(user, operation, byte, byte)), (0, 1));
    }
    let test = Operation::Get { exclusive: true };
    assert_eq!(cost(table, ask(0, test, 0, u64::MAX)), (1, 1));
    assert_eq!(cost(table, ask(0, UNLOCK, 8, 8)), (2, 3));
    assert_eq!(cost(table, ask(0, UNLOCK, 4, 4)), (4001, 4002));
    for holder in (0..9000).step_by(3) {
        assert_eq!(cost(table, ask(holder, UNLOCK, 2, 2)), (2, 4));
    }
}

#[test]
fn an_owner_with_many_locks_costs_no_steps_and_hides_no_cycle() {
    let table = &mut Table::default();
    for it in 0..2000 {
        cost(table, ask(0, WRITE, 2 * it, 2 * it));
    }
    cost(table, ask(1, WRITE, 5000, 5000));
    cost(table, ask(1, WRITE, 0, 0));
    let whole = ask(0, WRITE, 0, u64::MAX);
    assert_eq!(cost(table, whole), (0, 4));
    assert_eq!(
        cycles::find_victim(table, whole.owner(), &BTreeSet::new()),
        Some(whole)
    );
}

/// Owner 0 has many locks on a file with as many other holders. Each request of owner 1 waits for
/// all those locks, which is a single edge.
#[test]
fn local_search_is_bounded_however_many_locks_an_edge_has() {
    const LOCKS: u64 = 2000;
    let table = &mut Table::default();
    for index in 0..LOCKS {
        cost(table, ask(0, WRITE, 2 * index, 2 * index));
        cost(table, ask(2 + index, READ, u64::MAX, u64::MAX));
    }
    let waiter = ask(1, WRITE, 0, 2 * LOCKS);
    for _ in 0..1024 {
        cost(table, waiter);
    }
    STEPS.set(0);
    let victim = cycles::find_victim(table, waiter.owner(), &BTreeSet::new());
    assert_eq!(victim, None);
    assert!(STEPS.get() < 5000, "{} steps", STEPS.get());
}

#[test]
fn local_search_follows_exactly_the_blockers() {
    let mut random = Random::new(1);
    let table = &mut Table::default();
    for _ in 0..3000 {
        let operation = [READ, READ, WRITE, UNLOCK][random.below(4) as usize];
        let start = random.below(60);
        let asked = ask(random.below(8), operation, start, start + random.below(12));
        let probed = BTreeSet::from_iter(table.probe_blockers(asked).flatten());
        assert_eq!(probed, BTreeSet::from_iter(table.blockers(asked)));
        cost(table, asked);
    }
}

#[test]
fn local_search_finds_cycles_up_to_its_limit() {
    for (length, is_found) in [(2, true), (1024, true), (1025, false)] {
        let table = &mut Table::default();
        for step in 0..2 * length {
            let byte = (step + step / length) % length;
            cost(table, ask(step % length, WRITE, byte, byte));
        }
        let first = ask(0, WRITE, 1, 1);
        let victim = cycles::find_victim(table, first.owner(), &BTreeSet::new());
        assert_eq!(victim, is_found.then_some(first));
    }
}
