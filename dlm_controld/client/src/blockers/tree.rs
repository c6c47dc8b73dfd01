// SPDX-License-Identifier: GPL-2.0-only
//! The wait report as an indented tree: each root cause, with the waits that it delays below it.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_rt::text::duration;
use cluster_rt::text::one_line;
use serde::Serialize;

use super::Blockers;
use super::Process;
use super::Summary;
use super::Waiter;
use super::node_name;
use super::warnings;

/// Longer chains are not indented further; each line still names its blockers.
const DEPTH_LIMIT: usize = 12;

/// A line of the tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Line {
    /// 0 for a root; otherwise one more than the line that it depends on, and at most 12.
    pub depth: usize,
    /// What the line describes.
    pub kind: LineKind,
    /// The text, with control characters escaped.
    pub text: String,
}

/// What a [`Line`] describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LineKind {
    /// A root: locking is suspended in a lockspace.
    Stall,
    /// A root: a cycle of waits.
    Cycle,
    /// A root: a holder that is not known to wait.
    Holder,
    /// A root: the blocker is unknown.
    Unknown,
    /// A waiting request.
    Wait,
    /// A part of the report is missing.
    Warning,
}

type Root<'a> = (LineKind, String, Vec<&'a Waiter>);

impl Blockers {
    /// The report in depth-first order, followed by warnings. Each wait appears once, below the
    /// first of its roots. Empty if nothing waits and nothing is missing.
    #[must_use]
    pub fn tree(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut push = |depth: usize, kind, text: &str| {
            let (depth, text) = (depth.min(DEPTH_LIMIT), one_line(&text.replace('\\', r"\\")));
            lines.push(Line { depth, kind, text });
        };
        let mut dependents: BTreeMap<usize, Vec<&Waiter>> = BTreeMap::new();
        for wait in &self.waits {
            for id in wait.depends_on() {
                dependents.entry(id).or_default().push(wait);
            }
        }
        let mut shown = BTreeSet::new();
        for (kind, text, mut waits) in self.roots() {
            waits.retain(|wait| shown.insert(wait.id));
            if !waits.is_empty() || matches!(kind, LineKind::Stall | LineKind::Cycle) {
                push(0, kind, &text);
            }
            let mut open: Vec<_> = waits.into_iter().rev().map(|wait| (1, wait)).collect();
            while let Some((depth, wait)) = open.pop() {
                push(depth, LineKind::Wait, &self.describe(wait));
                let below = dependents.get(&wait.id).into_iter().flatten().rev();
                open.extend(
                    below
                        .filter(|one| shown.insert(one.id))
                        .map(|one| (depth + 1, *one)),
                );
            }
        }
        for warning in warnings(&self.nodes) {
            push(0, LineKind::Warning, &warning);
        }
        for Summary {
            name,
            waiting,
            omitted,
            ..
        } in &self.lockspaces
        {
            if *omitted > 0 {
                let text = format!("lockspace {name}: {omitted} of {waiting} waits are not shown");
                push(0, LineKind::Warning, &text);
            }
        }
        if self.cached_ms >= 2000 {
            let text = format!("this report is {} old", duration(self.cached_ms));
            push(0, LineKind::Warning, &text);
        }
        lines
    }

    fn roots(&self) -> Vec<Root<'_>> {
        let select = |wanted: &dyn Fn(&Waiter) -> bool| -> Vec<&Waiter> {
            self.waits.iter().filter(|wait| wanted(wait)).collect()
        };
        let mut roots = Vec::new();
        for Summary { name, stall, .. } in &self.lockspaces {
            if let Some(stall) = stall {
                let waits = select(&|wait| wait.lockspace == *name);
                roots.push((LineKind::Stall, format!("lockspace {name}: {stall}"), waits));
            }
        }
        for cycle in &self.cycles {
            let waits = select(&|wait| cycle.contains(&wait.id));
            let who: BTreeSet<_> = waits.iter().map(|wait| self.who(&wait.process)).collect();
            let text = format!("possible deadlock: {}", Vec::from_iter(who).join(", "));
            roots.push((LineKind::Cycle, text, waits));
        }
        let mut places = BTreeMap::new();
        for wait in &self.waits {
            let holders = wait.blockers.iter().filter(|one| one.waits.is_empty());
            let mut found: Vec<_> = holders
                .map(|one| {
                    (
                        LineKind::Holder,
                        format!("{} blocks:", self.who(&one.process)),
                    )
                })
                .collect();
            if wait.blockers.is_empty() {
                let text = match wait.resource.master {
                    Some(node) => format!(
                        "no blocker reported by master {}:",
                        node_name(&self.nodes, node)
                    ),
                    None => "blocker unknown:".to_owned(),
                };
                found.push((LineKind::Unknown, text));
            }
            for (kind, text) in found {
                let place = *places.entry(text.clone()).or_insert_with(|| {
                    roots.push((kind, text, Vec::new()));
                    roots.len() - 1
                });
                roots[place].2.push(wait);
            }
        }
        roots
    }

    fn describe(&self, wait: &Waiter) -> String {
        let age = wait.age_ms.map(|ms| duration(ms) + " ").unwrap_or_default();
        let request = match &wait.granted {
            Some(granted) => format!("to convert {granted} to {}", wait.mode),
            None => format!("for {}", wait.mode),
        };
        let (who, what) = (self.who(&wait.process), &wait.resource);
        let mut text = format!("{who} waits {age}{request} on {what} in {}", wait.lockspace);
        for blocker in &wait.blockers {
            let (who, mode) = (self.who(&blocker.process), &blocker.mode);
            text += &match blocker.queued {
                true => format!("; queued behind {mode} of {who}"),
                false => format!("; held {mode} by {who}"),
            };
        }
        if wait.more_blockers > 0 {
            text += &format!("; and {} more", wait.more_blockers);
        }
        text
    }

    fn who(&self, process: &Process) -> String {
        process.describe(&self.nodes)
    }
}
