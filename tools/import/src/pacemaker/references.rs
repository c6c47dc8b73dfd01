// SPDX-License-Identifier: GPL-2.0-only
//! Replaces `id-ref` and `template` references by copies of their targets.
//!
//! Each copy is accounted for where it is used. A reference without a target stays unread.

use std::collections::BTreeMap;

use crate::document::Form;
use crate::document::Item;

const SETS: [&str; 4] = [
    "instance_attributes",
    "meta_attributes",
    "cluster_property_set",
    "operations",
];

/// Items by element name and id.
type Targets = BTreeMap<(String, String), Item>;

pub(super) fn expand(cib: &mut Item) {
    let configurations = cib.children.iter_mut();
    for configuration in configurations.filter(|item| item.name == "configuration") {
        // Each pass copies only what the earlier ones have completed, so cycles cannot arise.
        for kinds in [&["nvpair"][..], &SETS, &["template"]] {
            let mut targets = Targets::new();
            collect(configuration, kinds, &mut targets);
            // Pacemaker ignores references when it selects fencing levels by node attribute.
            let sections = configuration.children.iter_mut();
            for section in sections.filter(|section| section.name != "nodes") {
                replace(section, &targets);
            }
        }
    }
}

fn collect(item: &Item, kinds: &[&str], targets: &mut Targets) {
    let (kind, id) = match item.form {
        Form::Setting => ("nvpair", item.attribute("id").map_or("", Item::peek)),
        Form::Section => (item.name.as_str(), item.peek()),
        Form::Attribute => return,
    };
    if kinds.contains(&kind) && !id.is_empty() {
        let key = (kind.to_owned(), id.to_owned());
        targets.entry(key).or_insert_with(|| item.clone());
    }
    for child in &item.children {
        collect(child, kinds, targets);
    }
}

fn replace(item: &mut Item, targets: &Targets) {
    let target = |kind: &str, attribute: &str| {
        let id = item.attribute(attribute)?.peek();
        targets.get(&(kind.to_owned(), id.to_owned()))
    };
    if let Some(target) = target(&item.name, "id-ref").filter(|_| item.children.len() == 1) {
        *item = target.clone();
    } else if let Some(template) = target("template", "template")
        && item.name == "primitive"
    {
        item.attribute("template").map(Item::cover);
        // Of equal sets the last one wins, so the primitive overrides its template.
        item.children.splice(..0, template.children.clone());
    } else {
        item.children
            .iter_mut()
            .for_each(|child| replace(child, targets));
    }
}
