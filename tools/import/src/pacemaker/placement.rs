// SPDX-License-Identifier: GPL-2.0-only
//! Location constraints, which decide the nodes that may run a fence device.
//!
//! Here any node may run any device, so only one case matters: a device that no node may run is
//! effectively disabled.

use super::pattern::Pattern;
use super::resources::Resource;
use super::values;
use crate::document::Item;
use crate::draft::Node;

/// The constraints of a CIB.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    locations: Vec<&'a Item>,
    tags: Vec<&'a Item>,
    is_symmetric: bool,
}

impl<'a> Placement<'a> {
    pub(super) fn read(configuration: &'a Item, is_symmetric: bool) -> Self {
        let sections = configuration.enter("constraints");
        let mut locations = Vec::new();
        for constraint in sections.into_iter().flat_map(Item::sections) {
            if constraint.name == "rsc_location" {
                locations.push(constraint);
            }
            let kinds = ["rsc_location", "rsc_colocation", "rsc_order", "rsc_ticket"];
            if kinds.contains(&constraint.name.as_str()) {
                constraint.dismiss(
                    "fenced has no constraints. Any node may have to run any fence device, so run \
                     `fence_tool test` on all of them",
                );
            }
        }
        let tags = configuration
            .named("tags")
            .flat_map(Item::sections)
            .collect();
        Self {
            locations,
            tags,
            is_symmetric,
        }
    }

    /// Whether it is certain that none of the nodes may run the device.
    pub(super) fn is_banned(&self, resource: &Resource<'_>, nodes: &[Node]) -> bool {
        let mut ids: Vec<&str> = resource.lineage.iter().map(|owner| owner.peek()).collect();
        ids.extend(text(resource.primitive, "template"));
        let is_tagged = |tag: &&&Item| tag.sections().any(|member| ids.contains(&member.peek()));
        let tags: Vec<&str> = self
            .tags
            .iter()
            .filter(is_tagged)
            .map(|tag| tag.peek())
            .collect();
        ids.extend(tags);
        let locations = self
            .locations
            .iter()
            .filter(|location| applies(location, &ids));
        let locations: Vec<&Item> = locations.copied().collect();
        let is_banned = |node: &Node| {
            let scores = locations
                .iter()
                .flat_map(|location| scores(location, &node.name));
            let scores: Vec<i64> = scores.collect();
            scores.contains(&-values::INFINITY)
                || scores.iter().sum::<i64>() < 0
                || (scores.is_empty() && !self.is_symmetric)
        };
        !nodes.is_empty() && nodes.iter().all(is_banned)
    }
}

fn text<'a>(element: &'a Item, attribute: &str) -> Option<&'a str> {
    element.attribute(attribute).map(Item::peek)
}

fn applies(location: &Item, ids: &[&str]) -> bool {
    if let Some(pattern) = text(location, "rsc-pattern") {
        let inverted = pattern.strip_prefix('!');
        return Pattern::new(inverted.unwrap_or(pattern)).is_some_and(|pattern| {
            ids.iter().any(|id| pattern.is_match(id)) != inverted.is_some()
        });
    }
    let members = location.named("resource_set").flat_map(Item::sections);
    let mut named = members.map(Item::peek).chain(text(location, "rsc"));
    named.any(|id| ids.contains(&id))
}

/// The scores that a constraint gives a node. A rule that cannot be evaluated counts in its favour.
fn scores(location: &Item, node: &str) -> Vec<i64> {
    let score = |element: &Item| text(element, "score").and_then(values::score).unwrap_or(0);
    if let Some(name) = text(location, "node") {
        return Vec::from_iter(name.eq_ignore_ascii_case(node).then(|| score(location)));
    }
    let rules = location.named("rule");
    let holding = rules.filter(|rule| holds(rule, node).unwrap_or(score(rule) >= 0));
    holding.map(score).collect()
}

/// Evaluates a rule that consists of comparisons with the node's name.
fn holds(rule: &Item, node: &str) -> Option<bool> {
    let results = rule.sections().map(|expression| {
        text(expression, "attribute").filter(|name| *name == "#uname")?;
        let is_equal = text(expression, "value").map(|name| name.eq_ignore_ascii_case(node));
        match text(expression, "operation")? {
            "eq" => is_equal,
            "ne" => is_equal.map(|is_equal| !is_equal),
            "defined" => Some(true),
            _ => None,
        }
    });
    let results: Vec<bool> = results.collect::<Option<_>>()?;
    if text(rule, "boolean-op") == Some("or") {
        Some(results.contains(&true))
    } else {
        (!results.is_empty()).then_some(!results.contains(&false))
    }
}
