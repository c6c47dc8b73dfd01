// SPDX-License-Identifier: GPL-2.0-only
//! The locks of user-space programs: one locks and unlocks a resource that its own node masters.

use anyhow::Result;
use anyhow::ensure;
use guest_init::protocol::Run as Program;

use super::drive::Driver;
use super::drive::LOCKPAIRS;
use super::drive::SpaceSpec;
use super::figure::Figure;
use super::figure::Of;
use super::figure::median;
use super::local::LIMIT;
use super::sample::Sample;
use crate::node::Node;
use crate::node::program_of;
use crate::stack::Module;

/// The peer of the library's figures is libdlm on the in-tree module.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("libdlm lock+unlock instructions", "instr").with_bar(Of::Ratio, 0.8),
    Figure::cost("library lock+unlock instructions", "instr").with_bar(Of::Ratio, 0.55),
    Figure::cost("4 empty system calls instructions", "instr"),
    Figure::cost("libdlm lock+unlock", "µs").with_bar(Of::Ratio, 0.8),
    Figure::cost("library lock+unlock", "µs").with_bar(Of::Ratio, 0.6),
    Figure::cost("4 empty system calls", "µs"),
];

const LOCKSPACE: &str = "programs";

/// A program that repeats a pair of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Libdlm,
    Library,
    /// As many system calls as libdlm makes, without a lock manager.
    Floor,
}

impl Client {
    /// The name of its time figure.
    pub(super) fn name(self) -> &'static str {
        match self {
            Client::Libdlm => "libdlm lock+unlock",
            Client::Library => "library lock+unlock",
            Client::Floor => "4 empty system calls",
        }
    }

    /// The command, which prints the nanoseconds of each round.
    pub(super) fn program(self, rounds: usize, pairs: u32) -> Program {
        let command: &[&str] = match self {
            Client::Libdlm => &[LOCKPAIRS, "libdlm"],
            Client::Library => &["/opt/conclave/bin/lock-pairs"],
            Client::Floor => &[LOCKPAIRS, "floor"],
        };
        let (rounds, pairs) = (rounds.to_string(), pairs.to_string());
        program_of(&[command, &[LOCKSPACE, &rounds, &pairs]].concat())
    }

    /// Nanoseconds of one pair in the median round.
    pub(super) async fn cost(self, node: &Node, rounds: usize, pairs: u32) -> Result<f64> {
        let text = node
            .run(self.program(rounds, pairs), LIMIT)
            .await?
            .ok()?
            .text();
        let times: Vec<f64> = text.lines().map(str::parse).collect::<Result<_, _>>()?;
        ensure!(times.len() == rounds, "{self:?} printed {text:?}");
        Ok(median(&times) / f64::from(pairs))
    }
}

/// Creates the clients' lockspace.
pub(super) async fn form(driver: &mut Driver) -> Result<()> {
    driver.form(&SpaceSpec::for_programs(LOCKSPACE), &[1]).await
}

/// The time of a pair.
pub(super) async fn times(sample: &mut Sample<'_>) -> Result<()> {
    measure(sample, 51, "", 1e3).await
}

/// The instructions of a pair, user space included, on a machine whose clock counts them.
pub(super) async fn instructions(sample: &mut Sample<'_>) -> Result<()> {
    measure(sample, 9, " instructions", 1.0).await
}

async fn measure(sample: &mut Sample<'_>, rounds: usize, suffix: &str, unit_ns: f64) -> Result<()> {
    form(&mut sample.driver).await?;
    let (rounds, pairs) = sample.size.pick((rounds, 1000), (3, 100));
    for figure in [Client::Libdlm, Client::Library, Client::Floor] {
        let client = match (figure, sample.side) {
            (Client::Library, Module::InTree) => Client::Libdlm,
            (client, _) => client,
        };
        let cost = client.cost(sample.cluster.node(1), rounds, pairs).await?;
        sample.add(&format!("{}{suffix}", figure.name()), cost / unit_ns)?;
    }
    Ok(())
}
