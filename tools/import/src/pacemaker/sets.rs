// SPDX-License-Identifier: GPL-2.0-only
//! The sets of name-value pairs in a CIB, merged in Pacemaker's order of precedence.

use std::cmp::Reverse;

use super::values;
use crate::document::Item;
use crate::document::Settings;
use crate::remarks::Remarks;

/// The set of cluster properties that goes before all others.
const BOOTSTRAP: &str = "cib-bootstrap-options";

/// The pairs of several sets.
#[derive(Debug)]
pub(super) struct Pairs<'a> {
    pub(super) settings: Settings<'a>,
    /// The pairs of sets with a rule, which apply only on some nodes or at some times.
    pub(super) conditional: Settings<'a>,
}

impl<'a> Pairs<'a> {
    /// Merges the sets called `kind` of `owners`. An earlier owner wins; within an owner the set
    /// with the higher score, and then the later set; within a set the first pair.
    pub(super) fn read(owners: &[&'a Item], kind: &str, remarks: &mut Remarks) -> Self {
        let (mut settings, mut conditional) = (Vec::new(), Vec::new());
        for owner in owners {
            let mut sets = owner.enter(kind);
            sets.reverse();
            let mut sets: Vec<_> = sets
                .into_iter()
                .map(|set| (score(set, remarks), set))
                .collect();
            sets.sort_by_key(|(score, set)| (set.peek() != BOOTSTRAP, Reverse(*score)));
            for (_, set) in sets {
                let has_rule = set.named("rule").map(Item::cover).count() > 0;
                // Pacemaker 1.0 wrapped the pairs in another element.
                let wrapped = set.enter("attributes").into_iter().flat_map(Item::settings);
                for pair in set.settings().chain(wrapped) {
                    if pair.peek().eq_ignore_ascii_case("#default") {
                        pair.dismiss("set to #default");
                    } else if has_rule {
                        conditional.push(pair);
                    } else {
                        settings.push(pair);
                    }
                }
            }
        }
        Self {
            settings: settings.into_iter().collect(),
            conditional: conditional.into_iter().collect(),
        }
    }

    /// Adds a TO DO for each conditional pair whose name `matters`; whether there was one.
    pub(super) fn reject_conditional(
        &self,
        matters: impl Fn(&str) -> bool,
        remarks: &mut Remarks,
    ) -> bool {
        let pairs = self.conditional.iter().filter(|pair| matters(&pair.name));
        let mut found = false;
        for pair in pairs {
            let message = format!(
                "{} depends on a rule and was left out; choose one value for all nodes and times",
                pair.name
            );
            remarks.todo(pair.cover(), message);
            found = true;
        }
        found
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &'a Item> {
        self.settings.iter().chain(self.conditional.iter())
    }
}

fn score(set: &Item, remarks: &mut Remarks) -> i64 {
    let score = set.attribute("score");
    score
        .and_then(|score| remarks.parse(score, "a score", values::score))
        .unwrap_or(0)
}

/// Whether a set has contents that were not understood, such as a reference without a target.
pub(super) fn is_incomplete(set: &Item) -> bool {
    let is_known = |child: &Item| ["rule", "attributes"].contains(&child.name.as_str());
    set.attribute("id-ref").is_some() || !set.sections().all(is_known)
}
