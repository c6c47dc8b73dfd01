// SPDX-License-Identifier: GPL-2.0-only
//! The features of a run. A seed draws each one independently, and options override the draw.

use std::collections::BTreeSet;

use clap::ValueEnum;
use kit::Random;

/// A part of the configuration, a workload or a kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// Unequal votes, quorum options, and up to 8 links.
    Votes,
    /// A witness that restarts, fails to sync, and is unreachable in either direction.
    Witness,
    /// Watchdog fencing, with clocks that drift.
    Watchdog,
    /// Poison-pill disks and watchdogs.
    Pill,
    /// The same, with disks that are copied and pills that are written late.
    PillCopies,
    /// Agents that remove only the storage access of a node.
    Fabric,
    /// Nodes that unfence themselves in each boot.
    Unfencing,
    /// Agents that report success and do nothing.
    FalseSuccess,
    /// Operators' commands, and Pacemaker's fence requests.
    Commands,
    /// groupd with CPG clients. With `commands`, they also have nodes killed.
    Groupd,
    /// Pushes of other votes, options, timeouts and witnesses.
    Pushes,
    /// Key rotations, with failing writes of the key files.
    Rotation,
    /// Fencing tokens, and power losses of all machines.
    Tokens,
    /// POSIX locks.
    Posix,
    /// Deadlock detection, with clients that keep their locks while they wait.
    Deadlocks,
    /// Local disks that stall or turn read-only.
    Disks,
    /// Missing and damaged state files.
    LostState,
    /// Kernel events that do not reach dlm_controld.
    LostEvents,
    /// Clean shutdowns, until only a remnant is left.
    Shutdowns,
    /// One lasting fault instead of random ones. It must cost no other node.
    SingleFault,
    /// Two nodes whose agents report false success in ties. Excludes all other features.
    LyingTies,
    /// Two nodes in a tie while their fence devices are down. Excludes all other features.
    DeviceOutage,
    /// The separate simulation of groupd's services. Excludes all other features.
    Services,
    /// Maintenance windows, which begin and end at any time.
    Maintenance,
    /// Faults in the middle of ballots, joins and ties, and at the end of windows.
    Aimed,
    /// The manual's emergency procedures and pairs of rules, before the random faults.
    Drills,
    /// Fencing by reservation, with late commands, lost replies and a target that forgets.
    Reservations,
    /// The resources are the locks of inodes, and nodes claim their region.
    Claims,
    /// Devices that are switched off and on separately. They act late, hang, or fail to switch on.
    PowerSteps,
    /// Controllers and pairs of PDUs, which fenced asks early and runs step by step. They are slow
    /// or silent, act late, or restart their machine.
    Racks,
}

impl Feature {
    /// The share of seeds that draw it.
    fn percent(self) -> u64 {
        match self {
            Self::Services => 0,
            Self::LyingTies | Self::DeviceOutage => 3,
            Self::PillCopies => 5,
            Self::Deadlocks | Self::Reservations => 6,
            Self::Pill | Self::LostState | Self::Shutdowns | Self::Claims => 8,
            Self::Maintenance | Self::Drills | Self::Racks => 12,
            Self::Groupd | Self::Watchdog | Self::Rotation | Self::Tokens | Self::SingleFault => 20,
            Self::Unfencing | Self::Pushes | Self::Disks | Self::LostEvents => 25,
            Self::Votes | Self::FalseSuccess | Self::Aimed | Self::Commands => 30,
            Self::Witness => 35,
            Self::Fabric => 40,
            Self::Posix => 50,
            Self::PowerSteps => 70,
        }
    }

    /// Whether a run cannot have both, because this feature's checker or guarantee would not hold.
    fn excludes(self, other: Self) -> bool {
        use Feature::{Commands, Fabric, FalseSuccess, LostState, PillCopies, Pushes, Shutdowns};
        match (self, other) {
            (Self::LyingTies | Self::DeviceOutage | Self::Services, _) => self != other,
            // Each of these is a second fault, or changes which faults the cluster survives.
            (Self::SingleFault, Commands | Fabric | FalseSuccess | LostState
                | PillCopies | Pushes | Shutdowns)
            // A node with an outdated configuration and no state can complete an outdated majority.
            | (LostState, Pushes)
            // A drill knows what must happen, so nothing else may interfere.
            | (Self::Drills, Commands | Fabric | FalseSuccess | LostState | PillCopies | Pushes
                | Self::SingleFault | Self::Rotation | Self::Deadlocks)
            // An exclusion delays the agent, and relies on the domain to remember its victim.
            | (Self::Reservations, Self::SingleFault | Self::Drills | LostState)
            // These have other devices or methods.
            | (Self::Racks, Self::PowerSteps | Self::Watchdog | Self::Pill | PillCopies | Fabric
                | FalseSuccess | Self::Reservations | Self::Drills | Self::SingleFault)
            // A remnant relies on startup fencing, which a false success defeats.
            | (Shutdowns, FalseSuccess) => true,
            _ => false,
        }
    }
}

/// The features of one run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Features(BTreeSet<Feature>);

impl Features {
    /// Of two features that exclude each other, a forced one wins, and then the later in the list.
    #[must_use]
    pub(crate) fn draw(seed: u64, with: &[Feature], without: &[Feature]) -> Self {
        let mut random = Random::new(seed.rotate_left(41));
        let all = Feature::value_variants().iter();
        let drawn =
            Vec::from_iter(all.filter(|it| random.percent(it.percent()) && !without.contains(it)));
        let mut chosen: BTreeSet<Feature> = BTreeSet::new();
        for &new in with.iter().chain(drawn.into_iter().rev()) {
            if !chosen
                .iter()
                .any(|&old| old.excludes(new) || new.excludes(old))
            {
                chosen.insert(new);
            }
        }
        Self(chosen)
    }

    /// Whether the run has this feature.
    #[must_use]
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_compatible_features_meet() {
        let draws = Vec::from_iter((0..3000).map(|seed| Features::draw(seed, &[], &[])));
        let all = Feature::value_variants();
        for (at, &one) in all.iter().enumerate() {
            for &other in &all[..at] {
                let meet = draws.iter().any(|it| it.has(one) && it.has(other));
                assert_ne!(
                    meet,
                    one.excludes(other) || other.excludes(one),
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn options_override_the_draw() {
        for seed in 0..200 {
            let drawn = Features::draw(seed, &[Feature::Pushes], &[Feature::Posix]);
            assert!(drawn.has(Feature::Pushes) && !drawn.has(Feature::Posix));
        }
    }
}
