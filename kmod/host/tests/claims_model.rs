// SPDX-License-Identifier: GPL-2.0-only
//! A model check of claims on the real shards: every order of a few operations and their messages.
//!
//! Node 1 has just sent a CLAIM that covers one name, and node 2 is that name's directory node.
//! Then each node runs a short program. A node's state follows from its inputs, so two orders that
//! give each node the same inputs are one state. In every final state, all nodes must get the lock
//! in turn, and no record may be left once all is idle.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::panic::catch_unwind;

use crate::support::cluster::{Cluster, LVB_LEN};
use crate::support::members;
use dlm_core::lockcore::fault::Fault;
use dlm_core::lockcore::flags::{LockFlags, FORCEUNLOCK};
use dlm_core::lockcore::hash::name_hash;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::wire::message::{Message, MessageKind};
use dlm_core::platform::planted;

/// Longer than the idle time.
const IDLE_MS: u64 = 1200;

/// What is known of the name when the CLAIM is sent.
#[derive(Clone, Copy, Debug)]
enum Before {
    Nothing,
    /// Node 1 remembers node 3 as its master, which it is no more.
    StaleMaster,
    /// This node holds the lock.
    HeldBy(u32),
    /// Nothing, but before the programs start, node 1 gets the name, locks it and unlocks it.
    Used,
}

/// The programs of nodes 1 to 3: Lock, Unlock, run Timers, Keep the claim alive for half the idle
/// time, Recover, or Crash.
type Programs = [&'static str; 3];

#[derive(Clone, Copy)]
enum Move {
    Run(u32),
    Deliver(u32, u32),
}

struct State {
    c: Cluster,
    resource: usize,
    /// Other names of the claim.
    spare: Vec<usize>,
    programs: [&'static str; 3],
    locks: [Option<u32>; 3],
    /// A hash of each node's inputs.
    inputs: [u64; 3],
}

fn hash(value: impl std::hash::Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

fn lock(c: &mut Cluster, node: u32, resource: usize) -> u32 {
    let lock = c.request(node, resource, Mode::Ex, LockFlags::NONE, &[0; LVB_LEN]);
    lock.unwrap()
}

fn unlock(c: &mut Cluster, lock: u32) {
    assert!(c.unlock(lock, FORCEUNLOCK, &[0; LVB_LEN]));
}

impl State {
    fn new(before: Before, programs: Programs) -> Self {
        let mut c = Cluster::new(1, 3).with_claims(32);
        let directory = |name: &[u8]| members(1, &[1, 2, 3]).directory_node(name_hash(name)).0;
        // Second locks, because the first would send a guess too.
        let names = (1..64)
            .step_by(2)
            .filter(|at| directory(&c.names[*at]) == 2);
        let mut spare = Vec::from_iter(names);
        let [resource, first, second] = [(); 3].map(|()| spare.pop().unwrap());
        let mut locks = [None; 3];
        let mut take = |c: &mut Cluster, node: u32| {
            let taken = lock(c, node, resource);
            while c.deliver() {}
            *locks[node as usize - 1].insert(taken)
        };
        match before {
            Before::Nothing | Before::Used => {}
            Before::HeldBy(node) => _ = take(&mut c, node),
            Before::StaleMaster => {
                for node in [3, 1] {
                    let taken = take(&mut c, node);
                    unlock(&mut c, taken);
                    while c.deliver() {}
                }
                c.pass(IDLE_MS);
                while c.deliver() {}
                locks = [None; 3];
            }
        }
        // The second lookup of node 1 causes the CLAIM.
        let done = usize::from(matches!(before, Before::HeldBy(1)));
        for other in [first, second].into_iter().skip(done) {
            lock(&mut c, 1, other);
            assert!(c.deliver_between(1, 2) && c.deliver_between(2, 1));
        }
        let sent = Message::decode(c.peek(1, 2).unwrap()).unwrap();
        assert_eq!(sent.kind, MessageKind::Claim);
        // Node 3 is not the directory node of the name.
        assert!(c.deliver_between(1, 3) && c.deliver_between(3, 1));
        if matches!(before, Before::Used) {
            while c.deliver() {}
            let taken = lock(&mut c, 1, resource);
            unlock(&mut c, taken);
        }
        Self {
            c,
            resource,
            spare,
            programs,
            locks,
            inputs: [0; 3],
        }
    }

    fn moves(&self) -> Vec<Move> {
        let nodes = self.c.nodes();
        let runs = nodes
            .iter()
            .filter(|it| !self.programs[**it as usize - 1].is_empty());
        let pairs = (1..=3).flat_map(|from| (1..=3).map(move |to| (from, to)));
        let busy = pairs.filter(|(from, to)| self.c.peek(*from, *to).is_some());
        let runs = runs.map(|node| Move::Run(*node));
        runs.chain(busy.map(|(from, to)| Move::Deliver(from, to)))
            .collect()
    }

    fn play(&mut self, step: Move) {
        let (Move::Run(node) | Move::Deliver(_, node)) = step;
        let (at, c) = (node as usize - 1, &mut self.c);
        let input = match step {
            Move::Deliver(from, to) => {
                let input = hash((from, c.peek(from, to)));
                c.deliver_between(from, to);
                input
            }
            Move::Run(_) => {
                let (action, rest) = self.programs[at].split_at(1);
                self.programs[at] = rest;
                match action {
                    "L" => self.locks[at] = Some(lock(c, node, self.resource)),
                    "U" => self.locks[at]
                        .take()
                        .into_iter()
                        .for_each(|it| unlock(c, it)),
                    "K" => {
                        c.now_ms += IDLE_MS / 2;
                        lock(c, node, self.spare.pop().unwrap());
                        c.wake(node);
                    }
                    "T" => {
                        c.now_ms += IDLE_MS;
                        c.wake(node);
                    }
                    _ => {
                        if action == "C" {
                            c.crash(node);
                        }
                        c.recover(false);
                        self.inputs = [hash(self.inputs); 3];
                    }
                }
                hash(action)
            }
        };
        self.inputs[at] = hash((self.inputs[at], input, c.now_ms));
    }

    /// The cluster's checker sees two masters as two exclusive locks.
    fn finish(mut self) {
        let (c, resource) = (&mut self.c, self.resource);
        for _round in 0..2 {
            let nodes = c.nodes().into_iter().rev();
            let mut waiting = Vec::from_iter(nodes.map(|node| lock(c, node, resource)));
            waiting.extend(self.locks.iter_mut().filter_map(Option::take));
            waiting.retain(|it| c.locks.contains_key(it));
            while !waiting.is_empty() {
                c.settle();
                let holder = waiting.iter().position(|it| c.locks[it].holds.is_some());
                unlock(c, waiting.remove(holder.expect("a lock is granted")));
            }
            c.settle();
            // The second round meets a claim that has outlived the resource.
            c.now_ms += IDLE_MS;
        }
        self.c.finish();
    }
}

/// Returns the number of states.
fn explore(before: Before, programs: Programs) -> usize {
    let replay = |path: &[Move]| {
        let mut state = State::new(before, programs);
        path.iter().for_each(|step| state.play(*step));
        state
    };
    let (mut seen, mut paths) = (HashSet::new(), vec![Vec::new()]);
    while let Some(mut path) = paths.pop() {
        let mut state = replay(&path);
        while seen.insert(state.inputs) {
            let mut moves = state.moves();
            // A request that bounces until a timer runs would go on for ever.
            assert!(path.len() < 100, "messages without end");
            let Some(last) = moves.pop() else {
                state.finish();
                // A stale record is repaired by a request, so this must hold without one too.
                replay(&path).c.finish();
                break;
            };
            paths.extend(moves.iter().map(|step| [&path[..], &[*step]].concat()));
            path.push(last);
            state.play(last);
        }
    }
    seen.len()
}

/// One case for each crossing that a rule is about.
const CASES: [(Before, Programs); 14] = [
    (Before::Nothing, ["LT", "", "L"]),
    (Before::Nothing, ["LUT", "", "L"]),
    (Before::Nothing, ["T", "LU", "L"]),
    (Before::Nothing, ["TL", "L", ""]),
    (Before::Nothing, ["LUKK", "", ""]),
    (Before::Used, ["KK", "LU", ""]),
    (Before::Nothing, ["L", "R", "L"]),
    (Before::Nothing, ["L", "C", "L"]),
    (Before::Nothing, ["C", "L", "L"]),
    (Before::StaleMaster, ["TLU", "LU", ""]),
    (Before::StaleMaster, ["L", "L", "L"]),
    (Before::HeldBy(1), ["UT", "", "L"]),
    (Before::HeldBy(2), ["L", "UT", ""]),
    (Before::HeldBy(3), ["L", "", "UT"]),
];

#[test]
fn every_order_of_the_known_crossings_keeps_one_master() {
    for (before, programs) in CASES {
        let states = explore(before, programs);
        assert!(states > 10, "{before:?} {programs:?}: {states}");
    }
}

#[test]
#[ignore = "slow"]
fn every_planted_mistake_is_found() {
    for (name, mistake) in Fault::OF_CLAIMS {
        planted::set(Some(mistake as u32));
        let fails = |(before, programs)| catch_unwind(|| explore(before, programs)).is_err();
        assert!(CASES.into_iter().any(fails), "{name}");
    }
    planted::set(None);
}

#[test]
#[ignore = "slow"]
fn every_order_of_three_operations_keeps_one_master() {
    explore_all_programs(3);
}

#[test]
#[ignore = "very slow; `cargo xtask test --long` runs it"]
fn very_slow_every_order_of_four_operations_keeps_one_master() {
    explore_all_programs(4);
}

/// Explores all programs that have at most this many operations together.
fn explore_all_programs(operations: usize) {
    let programs = [
        "", "L", "T", "R", "C", "LU", "LT", "TL", "UT", "LUT", "TLU", "LUKK",
    ];
    let all = programs.map(|a| programs.map(|b| programs.map(|c| [a, b, c])));
    let is_short =
        |it: &&Programs| it.concat().len() <= operations && it.concat().matches('C').count() < 2;
    let mut states = 0;
    for programs in all.as_flattened().as_flattened().iter().filter(is_short) {
        let has_holder = programs.iter().position(|it| it.starts_with('U'));
        let befores = match has_holder {
            Some(at) => vec![Before::HeldBy(at as u32 + 1)],
            None => vec![Before::Nothing, Before::StaleMaster, Before::Used],
        };
        states += (befores.into_iter().map(|it| explore(it, *programs))).sum::<usize>();
    }
    eprintln!("{states} states");
}
