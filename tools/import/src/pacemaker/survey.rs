// SPDX-License-Identifier: GPL-2.0-only
//! Questions about the resources that stay with Pacemaker. None of them marks an item as read.

use crate::document::Item;

/// The agents that rely on the sbd service.
pub(super) const SBD: [&str; 3] = ["fence_sbd", "fence_watchdog", "external/sbd"];

/// The value of an attribute; empty if there is none.
pub(super) fn attribute<'a>(element: &'a Item, name: &str) -> &'a str {
    element.attribute(name).map_or("", Item::peek)
}

/// An item and everything in it.
pub(super) fn descendants(item: &Item) -> Vec<&Item> {
    let inner = item.children.iter().flat_map(descendants);
    std::iter::once(item).chain(inner).collect()
}

pub(super) fn primitives(configuration: &Item) -> Vec<&Item> {
    let all = configuration.named("resources").flat_map(descendants);
    all.flat_map(|item| item.named("primitive")).collect()
}

pub(super) fn is_stonith(primitive: &Item) -> bool {
    attribute(primitive, "class").eq_ignore_ascii_case("stonith")
}

pub(super) fn is_controld(primitive: &Item) -> bool {
    has_pacemaker_agent(primitive, "controld")
}

pub(super) fn is_remote(primitive: &Item) -> bool {
    has_pacemaker_agent(primitive, "remote")
}

fn has_pacemaker_agent(primitive: &Item, agent: &str) -> bool {
    attribute(primitive, "provider") == "pacemaker" && attribute(primitive, "type") == agent
}

/// The first item that may let a resource start before a lost node is fenced. A `requires` counts
/// even if it is overridden or conditional, and so does a reference without a target.
pub(super) fn starts_unfenced(configuration: &Item) -> Option<&Item> {
    let names = ["resources", "rsc_defaults", "op_defaults"].into_iter();
    let mut sections = names.flat_map(|name| configuration.named(name));
    sections.find_map(weak_requirement)
}

fn weak_requirement(item: &Item) -> Option<&Item> {
    // It does no harm to start a fence device on both nodes.
    if is_stonith(item) {
        return None;
    }
    let is_weak = match item.name.as_str() {
        "requires" => !["fencing", "unfencing"].contains(&&*item.peek().to_ascii_lowercase()),
        "meta_attributes" | "nvpair" => item.attribute("id-ref").is_some(),
        // The connection to a remote node requires only quorum by default.
        "primitive" => is_remote(item) || item.attribute("class").is_none(),
        _ => false,
    };
    let inner = || item.children.iter().find_map(weak_requirement);
    is_weak.then_some(item).or_else(inner)
}
