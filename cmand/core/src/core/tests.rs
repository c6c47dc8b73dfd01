// SPDX-License-Identifier: GPL-2.0-only
//! A cluster of cores in memory: seeded runs with faults, then without.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test looks at the effects it is about"
)]

mod absent;
mod absent_seeds;
mod admission;
mod ballots;
mod change;
mod check;
mod cluster;
mod contests;
mod daemon;
mod disks;
mod evidence;
mod fenced_nodes;
mod files;
mod keys;
mod keys_seeds;
mod large;
mod last_words;
mod links;
mod recount;
mod recount_seeds;
mod rounds;
mod scenarios;
mod seeds;
mod stateless;
mod strangers;
mod ties;
