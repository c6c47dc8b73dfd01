// SPDX-License-Identifier: GPL-2.0-only
//! Deterministic simulation of a whole cluster.
//!
//! The simulator runs the production cores of the daemons and the kernel module: membership with
//! its encrypted datagrams, the fence domain, lockspace membership, locking, recovery and the DLM
//! connections. One seed determines the whole run, so every failure is reproducible.
//!
//! | Modules | Role |
//! |---|---|
//! | `features`, `plan`, `file` | what a seed decides before the run |
//! | `env`, `event`, `line` | the scheduler, the machines and the network |
//! | `kernels`, `cmands`, `fenceds`, `controlds`, `groupds` | adapters around the cores |
//! | `searchers`, `watchdogs`, `witnesses` | the same for the optional parts |
//! | `clients`, `programs` | the workloads: DLM locks and POSIX locks |
//! | `posix` | the VFS and the tasks around the module's POSIX lock code |
//! | `checks` | the checkers that span these parts; the others are beside their adapters |
//! | `cluster` | owns all of the above, and boots machines and daemons |
//! | `agents`, `racks`, `drills`, `faults`, `operator` | act on the cluster from outside |
//! | `world` | the event loop |
//!
//! A run has two phases. The first tests safety: it injects the faults of the seed's plan, and
//! no invariant may be violated. The second tests liveness: all faults are healed, and every
//! outstanding operation must complete.
//!
//! A [`PlantedFault`] injects a known bug, to test that the checkers detect it.
//!
//! [`groupd`] is a separate simulation, of groupd in a cluster without fencing.

mod agents;
mod checks;
mod clients;
mod cluster;
mod cmands;
mod controlds;
mod coverage;
mod drills;
mod env;
mod event;
mod faults;
mod features;
mod fenceds;
mod file;
pub mod groupd;
mod groupds;
pub mod kernel;
mod kernels;
mod line;
mod operator;
mod per_node;
mod plan;
mod posix;
mod programs;
mod racks;
mod san;
mod searchers;
mod summary;
mod violation;
mod watchdogs;
mod witnesses;
mod world;

use dlm_core::lockcore::fault::Fault;

pub use coverage::Coverage;
pub use features::Feature;
pub use summary::{Count, Summary};
pub use violation::Violation;
pub use world::run;

/// What overrides the choices of a seed.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Options {
    /// This many nodes, instead of 2 to 5.
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=64))]
    pub nodes: Option<u32>,
    /// Features that every run has.
    #[arg(long, value_delimiter = ',', value_name = "FEATURES")]
    pub with: Vec<Feature>,
    /// Features that no seed draws.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "FEATURES",
        hide_possible_values = true
    )]
    pub without: Vec<Feature>,
    /// Draw no features, so that runs have only those of --with.
    #[arg(long)]
    pub only: bool,
    /// Plant a mistake, to see it found.
    #[arg(long, value_parser = by_name)]
    pub fault: Option<PlantedFault>,
}

fn by_name(name: &str) -> Result<PlantedFault, String> {
    let mut known = PlantedFault::all().into_iter();
    let found = known.find(|(other, _)| *other == name);
    found.map(|(_, mistake)| mistake).ok_or_else(|| {
        let names: Vec<&str> = PlantedFault::all()
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        format!("the mistakes are {}", names.join(", "))
    })
}

/// A mistake that is planted, to see it found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedFault {
    /// A mistake inside the lock manager.
    Locking(Fault),
    /// dlm_controld is told that nobody needs to be fenced.
    FencingIgnored,
    /// dlm_controld does not learn that its node has yet to unfence itself.
    UnfencingIgnored,
    /// fenced does not learn that a configuration changes the storage keys of a victim.
    DeferralSkipped,
    /// dlm_controld does not learn that kernel events were lost.
    LossIgnored,
    /// A request to make sure that a node is fenced succeeds on any earlier record.
    OldRecordTrusted,
    /// fenced does not learn that an expelled node asks for a reset.
    ExpelledIgnored,
    /// The state file keeps the mark of a half after a later view.
    MarkKept,
    /// One vote is a quorum.
    MinorityActs,
    /// cmand does not keep which configuration was in force.
    FileForgotten,
    /// A node that has lost its state file votes as if it had missed all views but the first.
    LostStateTrusted,
    /// A remnant grants locks although a new cluster does not fence absent nodes.
    RemnantUnfenced,
    /// A fence agent says that it has done what it has not.
    AgentLies,
    /// A fence daemon that joins is told of no victim.
    SnapshotShort,
    /// Fence daemons are not told that a boot is heard that was fenced.
    ReturnIgnored,
    /// cmand keeps nobody out that was cut off from storage.
    KeptIn,
    /// Two nodes do not hear each other, and each is told that the other was fenced.
    TieUnfenced,
    /// The turns of two nodes in a tie leave no time for an attempt.
    TurnsTooShort,
    /// A method with two supplies does not read their status after the last "off".
    SuppliesUnconfirmed,
    /// A device is asked early although no check has seen it say "on".
    DeviceUnchecked,
    /// The fencing node waits by its own watchdog terms instead of the victim's.
    OwnTerms,
    /// The wait omits the feed that follows the death of the watchdog's holder.
    CloseForgotten,
    /// The wait assumes exact clocks.
    DriftIgnored,
    /// A poison pill counts as delivered without a check.
    PillUnchecked,
    /// Nobody compares the marks on the pill disks with the announced ones.
    MarksIgnored,
    /// A poison pill does not name the victim's boot.
    PillUnaddressed,
    /// The witness answers before its record is on disk.
    WitnessUnsynced,
    /// The witness records the view, but not the half that it granted.
    WitnessIgnoresHalf,
    /// cmand takes a late answer of the witness for the answer to its current petition.
    GrantReplayed,
    /// cmand does not ask whether its clients work.
    HangsIgnored,
    /// cmand sends on the first link only.
    OneLink,
    /// cmand activates a key as soon as it has staged it.
    KeyEarly,
    /// A message about POSIX locks counts before it is in the group's order.
    AnsweredEarly,
    /// The POSIX locks of a failed node are purged before the node is fenced.
    PurgedEarly,
    /// A joining node answers for POSIX locks without the state of the others.
    JoinedBlind,
    /// A participant of a transaction acts on an outcome that is not on its disk.
    OutcomeUnlogged,
    /// The deadlock detector reuses the answers of its first round for the second.
    Unconfirmed,
    /// The deadlock detector cannot tell two waits with the same lock id apart.
    StampsIgnored,
    /// The deadlock detector ignores `NODLCKWT` and `NODLCKBLK`.
    ExemptionsIgnored,
    /// The deadlock detector ignores that a request waits for those ahead of it.
    QueueOrderIgnored,
}

impl PlantedFault {
    /// All of them, by name.
    #[must_use]
    pub fn all() -> Vec<(&'static str, Self)> {
        let locking = Fault::ALL.into_iter().chain(Fault::OF_CLAIMS);
        let locking = locking.map(|(name, fault)| (name, Self::Locking(fault)));
        let around = [
            ("fencing-ignored", Self::FencingIgnored),
            ("unfencing-ignored", Self::UnfencingIgnored),
            ("deferral-skipped", Self::DeferralSkipped),
            ("loss-ignored", Self::LossIgnored),
            ("old-record-trusted", Self::OldRecordTrusted),
            ("expelled-ignored", Self::ExpelledIgnored),
            ("mark-kept", Self::MarkKept),
            ("minority-acts", Self::MinorityActs),
            ("file-forgotten", Self::FileForgotten),
            ("lost-state-trusted", Self::LostStateTrusted),
            ("remnant-unfenced", Self::RemnantUnfenced),
            ("agent-lies", Self::AgentLies),
            ("snapshot-short", Self::SnapshotShort),
            ("return-ignored", Self::ReturnIgnored),
            ("kept-in", Self::KeptIn),
            ("tie-unfenced", Self::TieUnfenced),
            ("turns-too-short", Self::TurnsTooShort),
            ("supplies-unconfirmed", Self::SuppliesUnconfirmed),
            ("device-unchecked", Self::DeviceUnchecked),
            ("own-terms", Self::OwnTerms),
            ("close-forgotten", Self::CloseForgotten),
            ("drift-ignored", Self::DriftIgnored),
            ("pill-unchecked", Self::PillUnchecked),
            ("marks-ignored", Self::MarksIgnored),
            ("pill-unaddressed", Self::PillUnaddressed),
            ("witness-unsynced", Self::WitnessUnsynced),
            ("witness-ignores-half", Self::WitnessIgnoresHalf),
            ("grant-replayed", Self::GrantReplayed),
            ("hangs-ignored", Self::HangsIgnored),
            ("one-link", Self::OneLink),
            ("key-early", Self::KeyEarly),
            ("answered-early", Self::AnsweredEarly),
            ("purged-early", Self::PurgedEarly),
            ("joined-blind", Self::JoinedBlind),
            ("outcome-unlogged", Self::OutcomeUnlogged),
            ("unconfirmed", Self::Unconfirmed),
            ("stamps-ignored", Self::StampsIgnored),
            ("exemptions-ignored", Self::ExemptionsIgnored),
            ("queue-order-ignored", Self::QueueOrderIgnored),
        ];
        locking.chain(around).collect()
    }
}
