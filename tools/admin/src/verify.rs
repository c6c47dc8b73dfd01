// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool verify`: would each single failure be survived? It resets nothing.
//!
//! `survey` collects the nodes' findings, and [`table`] derives what each failure would cause.

pub(crate) mod survey;
pub mod table;

use std::collections::BTreeMap;

use anyhow::Result;
use cluster_observe::health::Check;
use fence_device::Proof;
use schemars::JsonSchema;
use serde::Serialize;

use self::survey::Survey;
use self::table::Evidence;
use self::table::Failure;
use self::table::Row;
use self::table::Table;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::names;
use crate::report::Problem;
use crate::report::Problems;

/// What each single failure would cause, and the problems that were found.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Verification {
    /// One row for each node, each link, the witness, and each node's power.
    pub failures: Vec<Row>,
    /// The errors and warnings of all nodes.
    pub problems: Vec<Problem>,
}

/// Verifies the cluster of this node.
pub fn run(session: Session<'_>, tests_hooks: bool) -> Result<Verification> {
    let cluster = Cluster::of_home(session)?;
    cluster.home()?;
    Ok(Verification::of(&cluster, tests_hooks))
}

impl Verification {
    pub(crate) fn of(cluster: &Cluster<'_>, tests_hooks: bool) -> Self {
        let mut survey = Survey::new(cluster);
        survey.check_links();
        survey.check_nodes(tests_hooks);
        let (mut proofs, mut stopped) = (BTreeMap::new(), Vec::new());
        for machine in &cluster.machines {
            let Ok(facts) = machine.facts() else { continue };
            if facts.file.is_none() {
                survey.fail(
                    machine,
                    Check::CONFIG_MISMATCH.fails("its cluster.toml is missing"),
                );
            }
            if facts.cmand.is_none() && !cluster.is_stopped() {
                stopped.push(machine.id);
            }
            let file = facts.proof.as_ref();
            if let Some(proof) =
                file.and_then(|it| Proof::of(&cluster.config, cluster.node(machine), &it.0))
            {
                match proof.failure() {
                    Some(text) => survey.fail(machine, Check::FENCE_UNPROVED.fails(text)),
                    None => proofs.extend([(machine.id, (proof.method, proof.time_s))]),
                }
            }
        }
        let table = Table {
            config: &cluster.config,
            reports: &survey.reports,
            broken_links: &survey.broken_links,
            stopped: &stopped,
            proofs: &proofs,
        };
        let mut verification = Self {
            failures: table.rows(),
            problems: survey.problems,
        };
        verification.add_caveats(cluster);
        verification
    }

    fn add_caveats(&mut self, cluster: &Cluster<'_>) {
        let mut problems = Problems::new(&cluster.identity.home);
        if cluster.is_stopped() {
            problems.warning(
                Check::NODE_DOWN.fails("no node is running, so only the setup was checked"),
            );
        }
        let is_unproved = |row: &Row| row.evidence == Some(Evidence::DeviceAnswers);
        let unproved = Vec::from_iter(
            cluster
                .machines
                .iter()
                .filter(|it| self.row_of(it.id).is_some_and(is_unproved)),
        );
        if !unproved.is_empty() {
            let text = format!(
                "no real reset has proved the fencing of {}. A device that answers may still \
                 switch another machine, or refuse to switch; run `cman_tool drill`",
                names(&unproved)
            );
            problems.warning(Check::FENCE_UNPROVED.fails(text));
        }
        self.problems.extend(problems.into_vec());
    }

    pub(crate) fn row_of(&self, node: u32) -> Option<&Row> {
        self.failures
            .iter()
            .find(|it| it.kind == Failure::Node(node))
    }

    /// Whether there is no error, and every promised failure is survived.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.failures.iter().all(|it| it.survived || !it.promised)
            && self.problems.iter().all(|it| !it.is_error)
    }

    /// The text for people. The lines can quote a fence agent, so escape them.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = table::lines(&self.failures);
        lines.extend(self.problems.iter().map(Problem::to_string));
        lines.push(format!(
            "The cluster is {}verified.",
            if self.is_good() { "" } else { "NOT " }
        ));
        lines
    }
}
