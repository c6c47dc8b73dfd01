// SPDX-License-Identifier: GPL-2.0-only
//! What each single failure would cause, as a pure function. `tests/src/world/promises.rs` injects
//! the failures into the simulator, and compares the outcomes and the times.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;
use cmand_config::Wire;
use cmand_quorum::Survival;
use cmand_view::heartbeats;
use fence_device::Proof;
use fenced_core::plugs::PROMPT_MS;
use fenced_core::plugs::SILENT_MS;
use schemars::JsonSchema;
use serde::Serialize;

use crate::report::FenceKind;
use crate::report::Method;
use crate::report::Report;

/// The effect of one failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Row {
    /// What fails.
    #[serde(skip)]
    pub kind: SingleFailure,
    /// The node's name, if it is about one.
    #[serde(skip)]
    pub subject: String,
    /// What fails: `node NAME`, `link NUMBER`, `witness`, or `power NAME` for a node together with
    /// its first power device.
    pub failure: String,
    /// Whether the cluster continues.
    pub survived: bool,
    /// Whether the configuration has the redundancy to survive it. A single link has none.
    pub promised: bool,
    /// Milliseconds until the cluster reacts, at most. A fence agent's own time follows.
    pub after_ms: u64,
    /// The same for a node that is switched off, if its device is asked early.
    pub off_after_ms: Option<u64>,
    /// What happens, for people.
    pub effect: String,
    /// What happens.
    pub outcome: Outcome,
    /// The name of the fence method that would succeed.
    pub method: Option<String>,
    /// The actions of that method.
    #[serde(skip)]
    pub steps: Vec<String>,
    /// What is known about that method.
    pub evidence: Option<Evidence>,
    /// When a drill proved it, in seconds since the epoch.
    pub proved_at: Option<u64>,
    /// How it fences.
    #[serde(skip)]
    pub fence_kind: Option<FenceKind>,
}

/// A single failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SingleFailure {
    /// A node crashes.
    Node(NodeId),
    /// A node loses power, and so does its first power device.
    Power(NodeId),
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
    /// The fence method or another node could not be tested.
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
    pub reports: &'a BTreeMap<NodeId, Report>,
    /// Those of them that take no part in a running cluster.
    pub stopped: &'a [NodeId],
    /// The links that do not work between some nodes.
    pub broken_links: &'a [u8],
    /// The drills that have passed.
    pub proofs: &'a BTreeMap<NodeId, Proof>,
}

/// The method that would fence a node.
struct Fencing<'a> {
    method: &'a Method,
    evidence: Evidence,
    after_ms: u64,
}

/// What a failure leads to.
struct Effect {
    outcome: Outcome,
    text: String,
}

impl Effect {
    fn new(outcome: Outcome, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { outcome, text }
    }
}

/// The loss of a node.
#[derive(Clone, Copy)]
struct Loss<'a> {
    node: &'a Node,
    /// How the others keep quorum; `None` if they do not.
    survival: Option<Survival>,
    /// The method whose devices fail together with the node.
    dead_method: Option<&'a Method>,
}

impl Table<'_> {
    /// The rows of the nodes, the links, the witness and the power cuts.
    #[must_use]
    pub fn rows(&self) -> Vec<Row> {
        let crashes = self.crashes();
        let has_peers = self.config.nodes.len() > 1;
        let mut rows = Vec::from_iter(crashes.iter().map(|loss| self.of_node(*loss)));
        if has_peers {
            rows.extend(self.links().into_iter().map(|link| self.of_link(link)));
        }
        if self.config.quorum.witness.is_some() {
            let text = "nothing changes; until it is back, a tie costs quorum";
            let effect = Effect::new(Outcome::Continue, text);
            rows.push(Row {
                after_ms: 0,
                ..self.row(SingleFailure::Witness, "witness".to_owned(), effect)
            });
        }
        for crash in crashes.into_iter().filter(|_| has_peers) {
            let mut methods = self.methods(crash.node).iter();
            let dead_method = methods.find(|method| method.kind == Some(FenceKind::Power));
            if dead_method.is_some() {
                rows.push(self.of_node(Loss {
                    dead_method,
                    ..crash
                }));
            }
        }
        rows
    }

    fn crashes(&self) -> Vec<Loss<'_>> {
        let reaches_witness = |id: NodeId| self.reports[&id].reaches_witness;
        let margins = self.config.margins(&self.members(), reaches_witness);
        let mut crashes = Vec::new();
        for (id, survival) in margins.losses {
            if let Some(node) = self.config.node(id.0) {
                crashes.push(Loss {
                    node,
                    survival,
                    dead_method: None,
                });
            }
        }
        crashes
    }

    fn members(&self) -> Vec<NodeId> {
        let checked = self.reports.keys().copied();
        checked.filter(|id| !self.stopped.contains(id)).collect()
    }

    fn links(&self) -> BTreeSet<u8> {
        let addresses = self.config.nodes.iter().flat_map(Node::addresses);
        addresses.map(|(link, _)| link).collect()
    }

    fn methods(&self, node: &Node) -> &[Method] {
        let mut reports = self.reports.values();
        let methods = reports.find_map(|report| report.methods.get(&NodeId(node.id)));
        methods.map_or(&[], Vec::as_slice)
    }

    fn row(&self, kind: SingleFailure, failure: String, effect: Effect) -> Row {
        Row {
            kind,
            subject: String::new(),
            failure,
            survived: effect.outcome == Outcome::Continue,
            promised: true,
            after_ms: self.config.cluster.detection_ms.into(),
            off_after_ms: None,
            effect: effect.text,
            outcome: effect.outcome,
            method: None,
            steps: Vec::new(),
            evidence: None,
            proved_at: None,
            fence_kind: None,
        }
    }

    /// The drill that has proved this method, with the steps that it has today.
    fn proof(&self, node: &Node, method: &Method) -> Option<&Proof> {
        let proof = self.proofs.get(&NodeId(node.id));
        proof.filter(|proof| proof.method == method.name && proof.steps == method.steps)
    }

    /// What is known about the method at this position; `None` if it fails from all other nodes.
    fn evidence(&self, node: &Node, place: usize, method: &Method) -> Option<Evidence> {
        let id = NodeId(node.id);
        let answer_to = |other: NodeId| self.reports[&other].methods.get(&id)?.get(place)?.answers;
        let others = self.members().into_iter().filter(|other| *other != id);
        let answers = Vec::from_iter(others.map(answer_to));
        if answers.iter().all(|answer| *answer == Some(false)) {
            None
        } else if self.proof(node, method).is_some() {
            Some(Evidence::ResetProved)
        } else if answers.contains(&Some(true)) {
            Some(Evidence::DeviceAnswers)
        } else {
            Some(Evidence::Untested)
        }
    }

    /// Whether the lowest other member asks the method at this position when the node is late.
    fn is_asked_early(&self, node: &Node, place: usize) -> bool {
        let id = NodeId(node.id);
        let asker = self.members().into_iter().find(|other| *other != id);
        let method = asker.and_then(|asker| self.reports[&asker].methods.get(&id)?.get(place));
        method.is_some_and(|method| {
            method.asks_early && method.answers == Some(true) && method.took_ms <= PROMPT_MS
        })
    }

    /// Whether a method that does not answer such a question goes last when the fencing begins.
    fn notices_silence(&self) -> bool {
        let detection_ms = self.config.cluster.detection_ms.into();
        heartbeats::missed_ms(detection_ms, self.config.nodes.len()) + SILENT_MS <= detection_ms
    }

    /// The time until the fencing of a node that is switched off, if that needs no timeout.
    fn off_after_ms(&self, loss: Loss<'_>) -> Option<u64> {
        let methods = self.methods(loss.node);
        let is_asked = (0..methods.len()).any(|place| self.is_asked_early(loss.node, place));
        if !is_asked || loss.dead_method.is_some() {
            return None;
        }
        let wait_ms = match loss.survival? {
            Survival::AtOnce => methods[0].delay_ms,
            Survival::AfterFencing => 0,
            Survival::WithWitness => methods[0].delay_ms + u64::from(self.config.rank_delay_ms()),
        };
        let detection_ms = self.config.cluster.detection_ms.into();
        let stopped_ms = heartbeats::stopped_ms(detection_ms, self.config.nodes.len());
        Some(stopped_ms + u64::from(self.config.fence.post_fail_delay_ms) + wait_ms)
    }

    /// The first method that is known to work, or else the first untested one.
    fn fencing(&self, loss: Loss<'_>) -> Option<Fencing<'_>> {
        let id = NodeId(loss.node.id);
        let is_race = loss.survival? == Survival::AfterFencing;
        let methods = self.methods(loss.node);
        let first_delay_ms = if is_race {
            let reports = self.reports.values();
            *reports.filter_map(|report| report.turn_ms.get(&id)).max()?
        } else {
            methods.first()?.delay_ms
        };
        let mut after_ms = u64::from(self.config.fence.post_fail_delay_ms) + first_delay_ms;
        let mut usable = Vec::new();
        for (place, method) in methods.iter().enumerate() {
            let shares_device = |dead: &Method| !dead.devices.is_disjoint(&method.devices);
            let is_dead = loss.dead_method.is_some_and(shares_device);
            let wait_ms = match method.kind {
                // A race skips such a method, so it takes no time either.
                Some(FenceKind::Fabric) if is_race => continue,
                Some(FenceKind::Power | FenceKind::Fabric) if !is_dead => Some(0),
                Some(FenceKind::Watchdog) => self.reports[&id].watchdog_wait_ms,
                Some(FenceKind::Power | FenceKind::Fabric) | None => None,
            };
            if let Some(wait_ms) = wait_ms
                && let Some(evidence) = self.evidence(loss.node, place, method)
            {
                usable.push(Fencing {
                    method,
                    evidence,
                    after_ms: after_ms + wait_ms,
                });
            }
            if !(is_dead && self.is_asked_early(loss.node, place) && self.notices_silence()) {
                after_ms += method.limit_ms;
            }
        }
        let usable = usable.into_iter();
        usable.min_by_key(|fencing| fencing.evidence == Evidence::Untested)
    }

    fn without_quorum(&self) -> Effect {
        match &self.config.watchdog {
            Some(watchdog) if watchdog.disks.is_empty() => Effect::new(
                Outcome::Reset,
                "the nodes lose quorum, and are reset by their watchdogs",
            ),
            Some(_) | None => Effect::new(Outcome::Wait, "the nodes lose quorum, and wait"),
        }
    }

    fn effect_of(&self, loss: Loss<'_>, fencing: Option<&Fencing<'_>>) -> Effect {
        let Some(survival) = loss.survival else {
            return self.without_quorum();
        };
        let how = match fencing {
            None if loss.dead_method.is_some() => {
                let text = "if its fence device loses power too, its locks stay blocked";
                return Effect::new(Outcome::Wait, text);
            }
            None if self.config.fence.enabled => {
                let text = "it cannot be fenced, so its locks stay blocked";
                return Effect::new(Outcome::Wait, text);
            }
            None => "other software must fence it".to_owned(),
            Some(fencing) if fencing.evidence == Evidence::Untested => {
                return Effect::new(Outcome::Unknown, "its fence device could not be asked");
            }
            Some(Fencing { method, .. }) if method.kind == Some(FenceKind::Watchdog) => {
                format!("{} fencing resets it", method.name)
            }
            Some(Fencing { method, .. }) if method.name == self.methods(loss.node)[0].name => {
                "its fence device fences it".to_owned()
            }
            Some(Fencing { method, .. }) => format!("its method {} fences it", method.name),
        };
        let text = match survival {
            Survival::AtOnce => format!("{how}; the others continue"),
            Survival::AfterFencing => format!("{how}; then the other node continues"),
            Survival::WithWitness => format!("the witness lets the others continue; {how}"),
        };
        Effect::new(Outcome::Continue, text)
    }

    fn of_node(&self, loss: Loss<'_>) -> Row {
        let id = NodeId(loss.node.id);
        let name = &loss.node.name;
        let fencing = self.fencing(loss);
        let effect = self.effect_of(loss, fencing.as_ref());
        let mut row = match loss.dead_method {
            None => Row {
                promised: self.config.nodes.len() > 1,
                ..self.row(SingleFailure::Node(id), format!("node {name}"), effect)
            },
            Some(_) => Row {
                promised: effect.outcome == Outcome::Continue,
                ..self.row(SingleFailure::Power(id), format!("power {name}"), effect)
            },
        };
        row.subject.clone_from(name);
        if loss.survival == Some(Survival::WithWitness) {
            row.after_ms += u64::from(self.config.rank_delay_ms());
        }
        if let Some(fencing) = fencing {
            row.after_ms += fencing.after_ms;
            row.off_after_ms = self.off_after_ms(loss);
            row.method = Some(fencing.method.name.clone());
            row.steps.clone_from(&fencing.method.steps);
            row.fence_kind = fencing.method.kind;
            row.evidence = Some(fencing.evidence);
            let proof = self.proof(loss.node, fencing.method);
            row.proved_at = proof.map(|proof| proof.time_s);
        }
        row
    }

    /// The links that all nodes have, and that do not fail together with this one.
    fn spares_of(&self, link: u8) -> Vec<u8> {
        let is_complete = |spare: u8| {
            let has_it = |node: &Node| node.addresses().any(|(number, _)| number == spare);
            self.config.nodes.iter().all(has_it)
        };
        let is_coupled = |spare: u8| {
            let mut pairs = self.reports.values().flat_map(|own| &own.coupled_links);
            pairs.any(|pair| pair.contains(&link) && pair.contains(&spare))
        };
        let links = self.links().into_iter();
        links
            .filter(|spare| *spare != link && is_complete(*spare) && !is_coupled(*spare))
            .collect()
    }

    fn of_link(&self, link: u8) -> Row {
        let spares = self.spares_of(link);
        let mut nodes = self.config.nodes.iter();
        let carries_all_locks = link == 0 && nodes.any(|node| node.wire == Wire::InTree);
        let mut members = self.members().into_iter();
        let effect = match spares
            .iter()
            .find(|spare| !self.broken_links.contains(spare))
        {
            Some(_) if carries_all_locks => Effect::new(
                Outcome::Wait,
                "locks block, because the in-tree module uses only this link; nodes may be fenced",
            ),
            Some(spare) => Effect::new(Outcome::Continue, format!("traffic moves to link {spare}")),
            None if members.any(|member| self.continues_alone(member, link)) => Effect::new(
                Outcome::OneContinues,
                "one node continues, if it can still fence the rest",
            ),
            None => self.without_quorum(),
        };
        Row {
            promised: !spares.is_empty() && !carries_all_locks,
            ..self.row(SingleFailure::Link(link), format!("link {link}"), effect)
        }
    }

    fn continues_alone(&self, node: NodeId, lost_link: u8) -> bool {
        let members = self.members();
        let report = &self.reports[&node];
        let others = Vec::from_iter(members.iter().copied().filter(|other| *other != node));
        let has_witness = report.reaches_witness && report.witness_avoids.contains(&lost_link);
        let rule = self.config.quorum_rule();
        rule.survival(&members, &others, has_witness).is_some()
    }
}
