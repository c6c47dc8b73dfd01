// SPDX-License-Identifier: GPL-2.0-only
//! What each single failure would cause, as a pure function. `tests/src/world/promises.rs` injects
//! the failures into the simulator, and compares the outcomes and the times.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;
use cmand_config::Wire;
use cmand_quorum::Survival;
use schemars::JsonSchema;
use serde::Serialize;

use crate::report::Means;
use crate::report::Method;
use crate::report::Report;

/// The effect of one failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Row {
    /// What fails.
    #[serde(skip)]
    pub kind: Failure,
    /// What fails: `node NAME`, `link NUMBER`, `witness`, or `power NAME` for a node together with
    /// its first power device.
    pub failure: String,
    /// Whether the cluster continues.
    pub survived: bool,
    /// Whether the configuration has the redundancy to survive it. A single link has none.
    pub promised: bool,
    /// Milliseconds until the cluster reacts, at most. A fence agent's own time follows.
    pub after_ms: u64,
    /// What happens, for people.
    pub effect: String,
    /// What happens.
    pub outcome: Outcome,
    /// The name of the fence method that would succeed.
    pub method: Option<String>,
    /// What is known about that method.
    pub evidence: Option<Evidence>,
    /// When a drill proved it, in seconds since the epoch.
    pub proved_at: Option<u64>,
    /// How it fences.
    #[serde(skip)]
    pub means: Option<Means>,
}

/// A single failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// A node crashes.
    Node(u32),
    /// A node loses power, and so does its first power device.
    Power(u32),
    /// A network fails for all nodes.
    Link(u8),
    /// The witness fails.
    Witness,
}

/// The state of the remaining nodes after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// All of them continue.
    Continue,
    /// One continues, if it reaches the others' fence devices.
    OneContinues,
    /// They grant no locks until an operator acts or the fault ends.
    Wait,
    /// Their watchdogs reset them.
    Reset,
    /// The fence method could not be tested.
    Unknown,
}

/// What is known about a fence method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// Nothing.
    Untested,
    /// Its devices answer a query. That shows neither the wiring nor the right to switch.
    DeviceAnswers,
    /// A drill has seen it reset this node and no other.
    ResetProved,
}

/// What the rows follow from.
#[derive(Debug)]
pub struct Table<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The reports of the nodes that could be checked.
    pub reports: &'a BTreeMap<u32, Report>,
    /// Those of them that take no part in a running cluster.
    pub stopped: &'a [u32],
    /// The links that do not work between some nodes.
    pub broken_links: &'a [u8],
    /// For each drilled node, the method and the time.
    pub proofs: &'a BTreeMap<u32, (String, u64)>,
}

/// The method that would fence a node.
struct Fencing<'a> {
    method: &'a Method,
    evidence: Evidence,
    after_ms: u64,
}

impl Table<'_> {
    /// The rows of the nodes, the links, the witness and the power cuts.
    #[must_use]
    pub fn rows(&self) -> Vec<Row> {
        let config = self.config;
        let losses = config
            .margins(&self.members(), |it| self.reports[&it.0].reaches_witness)
            .losses;
        let losses = losses
            .iter()
            .filter_map(|(id, survival)| Some((config.node(id.0)?, *survival)));
        let mut rows = Vec::from_iter(
            losses
                .clone()
                .map(|(node, it)| self.of_node(node, it, None)),
        );
        if config.nodes.len() > 1 {
            rows.extend(self.links().into_iter().map(|it| self.of_link(it)));
        }
        if config.quorum.witness.is_some() {
            let effect = "nothing changes; until it is back, a tie costs quorum";
            rows.push(Row {
                after_ms: 0,
                ..self.row(Failure::Witness, "witness", (Outcome::Continue, effect))
            });
        }
        for (node, survival) in losses.filter(|_| config.nodes.len() > 1) {
            let first = self
                .methods(node)
                .iter()
                .find(|it| it.means == Some(Means::Power));
            rows.extend(first.map(|it| self.of_node(node, survival, Some(it))));
        }
        rows
    }

    fn members(&self) -> Vec<NodeId> {
        self.reports
            .keys()
            .copied()
            .filter(|it| !self.stopped.contains(it))
            .map(NodeId)
            .collect()
    }

    fn links(&self) -> BTreeSet<u8> {
        self.config
            .nodes
            .iter()
            .flat_map(Node::addresses)
            .map(|it| it.0)
            .collect()
    }

    fn methods(&self, node: &Node) -> &[Method] {
        self.reports
            .values()
            .find_map(|it| it.methods.get(&node.id))
            .map_or(&[], Vec::as_slice)
    }

    fn row(&self, kind: Failure, label: &str, (outcome, effect): (Outcome, &str)) -> Row {
        Row {
            kind,
            failure: label.to_owned(),
            survived: outcome == Outcome::Continue,
            promised: true,
            after_ms: self.config.cluster.detection_ms.into(),
            effect: effect.to_owned(),
            outcome,
            method: None,
            evidence: None,
            proved_at: None,
            means: None,
        }
    }

    /// What is known about the method at this position; `None` if it fails from all other nodes.
    fn evidence(&self, node: &Node, place: usize, method: &Method) -> Option<Evidence> {
        let others = self
            .reports
            .iter()
            .filter(|(id, _)| **id != node.id && !self.stopped.contains(id));
        let answers = Vec::from_iter(others.map(
            |(_, report)| match report.methods.get(&node.id) {
                Some(methods) => methods.get(place)?.answers,
                None => Some(
                    method.means == Some(Means::Watchdog) || report.can_fence.contains(&node.id),
                ),
            },
        ));
        if answers.iter().all(|it| *it == Some(false)) {
            None
        } else if self
            .proofs
            .get(&node.id)
            .is_some_and(|it| it.0 == method.name)
        {
            Some(Evidence::ResetProved)
        } else if answers.contains(&Some(true)) {
            Some(Evidence::DeviceAnswers)
        } else {
            Some(Evidence::Untested)
        }
    }

    /// The first method that is known to work, or else the first untested one. `dead` has the
    /// devices that fail with the node.
    fn fencing(&self, node: &Node, is_race: bool, dead: Option<&Method>) -> Option<Fencing<'_>> {
        let (methods, mut usable) = (self.methods(node), Vec::new());
        let mut after_ms = u64::from(self.config.fence.post_fail_delay_ms);
        after_ms += match is_race {
            true => *self
                .reports
                .values()
                .filter_map(|it| it.turn_ms.get(&node.id))
                .max()?,
            false => methods.first()?.delay_ms,
        };
        for (place, method) in methods.iter().enumerate() {
            let wait_ms = match method.means {
                Some(Means::Fabric) if is_race => continue,
                Some(Means::Power | Means::Fabric) => dead
                    .is_none_or(|it| it.places.is_disjoint(&method.places))
                    .then_some(0),
                Some(Means::Watchdog) => self.reports[&node.id].watchdog_wait_ms,
                None => None,
            };
            if let Some((wait_ms, evidence)) = wait_ms.zip(self.evidence(node, place, method)) {
                usable.push(Fencing {
                    method,
                    evidence,
                    after_ms: after_ms + wait_ms,
                });
            }
            after_ms += method.limit_ms;
        }
        usable
            .into_iter()
            .min_by_key(|it| it.evidence == Evidence::Untested)
    }

    fn without_quorum(&self) -> (Outcome, &'static str) {
        match &self.config.watchdog {
            Some(it) if it.disks.is_empty() => (
                Outcome::Reset,
                "the nodes lose quorum, and are reset by their watchdogs",
            ),
            Some(_) | None => (Outcome::Wait, "the nodes lose quorum, and wait"),
        }
    }

    fn of_node(&self, node: &Node, survival: Option<Survival>, dead: Option<&Method>) -> Row {
        let (kind, label) = match dead {
            None => (Failure::Node(node.id), "node"),
            Some(_) => (Failure::Power(node.id), "power"),
        };
        let fencing =
            survival.and_then(|it| self.fencing(node, it == Survival::AfterFencing, dead));
        let how = match fencing.as_ref().map(|it| it.method) {
            None => "other software must fence it".to_owned(),
            Some(it) if it.means == Some(Means::Watchdog) => {
                format!("{} fencing resets it", it.name)
            }
            Some(it) if self.methods(node)[0].name == it.name => {
                "its fence device fences it".to_owned()
            }
            Some(it) => format!("its method {} fences it", it.name),
        };
        let evidence = fencing.as_ref().map(|it| it.evidence);
        let effect = match survival {
            None => self.without_quorum(),
            Some(_) if fencing.is_none() && dead.is_some() => (
                Outcome::Wait,
                "if its fence device loses power too, its locks stay blocked",
            ),
            Some(_) if fencing.is_none() && self.config.fence.enabled => (
                Outcome::Wait,
                "it cannot be fenced, so its locks stay blocked",
            ),
            Some(_) if evidence == Some(Evidence::Untested) => {
                (Outcome::Unknown, "its fence device could not be asked")
            }
            Some(Survival::AtOnce) => (Outcome::Continue, &*format!("{how}; the others continue")),
            Some(Survival::AfterFencing) => (
                Outcome::Continue,
                &*format!("{how}; then the other node continues"),
            ),
            Some(Survival::WithWitness) => (
                Outcome::Continue,
                &*format!("the witness lets the others continue; {how}"),
            ),
        };
        let mut row = self.row(kind, &format!("{label} {}", node.name), effect);
        row.promised = if dead.is_some() {
            row.survived
        } else {
            self.config.nodes.len() > 1
        };
        if survival == Some(Survival::WithWitness) {
            row.after_ms += u64::from(self.config.rank_delay_ms());
        }
        if let Some(Fencing {
            method, after_ms, ..
        }) = fencing
        {
            row.after_ms += after_ms;
            (row.method, row.means, row.evidence) =
                (Some(method.name.clone()), method.means, evidence);
            row.proved_at = self
                .proofs
                .get(&node.id)
                .filter(|it| it.0 == method.name)
                .map(|it| it.1);
        }
        row
    }

    fn of_link(&self, link: u8) -> Row {
        let nodes = &self.config.nodes;
        let is_complete = |link: u8| nodes.iter().all(|it| it.addresses().any(|it| it.0 == link));
        let others = Vec::from_iter(
            self.links()
                .into_iter()
                .filter(|it| *it != link && is_complete(*it)),
        );
        let is_pinned = link == 0 && nodes.iter().any(|it| it.wire == Wire::InTree);
        let effect = match others.iter().find(|it| !self.broken_links.contains(it)) {
            Some(_) if is_pinned => (
                Outcome::Wait,
                "locks block, because the in-tree module uses only this link; nodes may be fenced",
            ),
            Some(spare) => (
                Outcome::Continue,
                &*format!("traffic moves to link {spare}"),
            ),
            None if self
                .members()
                .into_iter()
                .any(|it| self.continues_alone(it, link)) =>
            {
                (
                    Outcome::OneContinues,
                    "one node continues, if it can still fence the rest",
                )
            }
            None => self.without_quorum(),
        };
        Row {
            promised: !others.is_empty() && !is_pinned,
            ..self.row(Failure::Link(link), &format!("link {link}"), effect)
        }
    }

    fn continues_alone(&self, node: NodeId, lost_link: u8) -> bool {
        let (members, report) = (self.members(), &self.reports[&node.0]);
        let others = Vec::from_iter(members.iter().copied().filter(|it| *it != node));
        let has_witness = report.reaches_witness && report.witness_avoids.contains(&lost_link);
        self.config
            .quorum_rule()
            .survival(&members, &others, has_witness)
            .is_some()
    }
}

pub(super) fn lines(rows: &[Row]) -> Vec<String> {
    let width = rows
        .iter()
        .map(|it| it.failure.len())
        .fold("Failure ".len(), usize::max);
    let lines = rows.iter().map(|row| {
        let survived = match row.outcome {
            Outcome::Continue => "yes",
            Outcome::Unknown => "UNKNOWN",
            _ if row.promised => "NO",
            Outcome::OneContinues | Outcome::Wait | Outcome::Reset => "no spare",
        };
        let evidence = match row.evidence {
            None => "-",
            Some(Evidence::Untested) => "untested",
            Some(Evidence::DeviceAnswers) => "answers",
            Some(Evidence::ResetProved) => "proved",
        };
        let (
            Row {
                failure, effect, ..
            },
            seconds,
        ) = (row, Duration::from_millis(row.after_ms).as_secs_f64());
        format!("{failure:width$} {survived:8} {seconds:5.1} s  {evidence:8} {effect}")
    });
    [format!(
        "{:width$} Survived   After  Device   Effect",
        "Failure"
    )]
    .into_iter()
    .chain(lines)
    .collect()
}
