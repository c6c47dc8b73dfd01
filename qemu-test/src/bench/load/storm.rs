// SPDX-License-Identifier: GPL-2.0-only
//! Locks whose callbacks make operations themselves, and what comes of it.

use anyhow::Result;

use super::Command;
use super::Place;
use super::Values;

/// A lock that is used in every way at once, also by its callbacks: the distribution's lock manager
/// cannot bear that where callbacks come in softirq.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storm {
    /// Where; four names from the first are used.
    pub place: Place,
    /// How many times the lock is requested and ends.
    pub count: u64,
    /// Seed of the random numbers that decide what happens each time.
    pub seed: u64,
}

impl Command for Storm {
    type Answer = Stormed;

    fn line(&self) -> String {
        let Storm { place, count, seed } = self;
        format!("storm {} n={count} seed={seed}", place.keys())
    }

    fn parse(values: &Values) -> Result<Stormed> {
        Stormed::parse(values)
    }
}

/// Locks that are requested by each other's callbacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The lockspace and the names that the locks are on.
    pub place: Place,
    /// How many locks the chain has.
    pub count: u64,
}

impl Command for Chain {
    type Answer = Stormed;

    fn line(&self) -> String {
        format!("chain {} n={}", self.place.keys(), self.count)
    }

    fn parse(values: &Values) -> Result<Stormed> {
        Stormed::parse(values)
    }
}

/// The counts of all storms and chains of a lockspace on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stormed {
    /// Completions that were told, of all locks.
    pub completions: u64,
    /// Blocking callbacks that were told, of all locks.
    pub blocked: u64,
    /// Broken promises: two callbacks of a lock at a time, callbacks after its end, EX for two, and
    /// completions or refusals that make no sense.
    pub broken: [u64; 4],
}

impl Stormed {
    fn parse(values: &Values) -> Result<Self> {
        Ok(Stormed {
            completions: values.get("completions")?,
            blocked: values.get("blocked")?,
            broken: [
                values.get("at_once")?,
                values.get("too_late")?,
                values.get("shared")?,
                values.get("wrong")?,
            ],
        })
    }
}
