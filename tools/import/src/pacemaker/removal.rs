// SPDX-License-Identifier: GPL-2.0-only
//! The commands that delete resources from a CIB, which must stay valid after each of them.
//!
//! Pacemaker's schema allows neither a dangling reference nor an empty group, clone, tag or
//! resource set, so those are deleted too, and before the resources.

use std::collections::BTreeSet;

use super::survey::attribute;
use super::survey::descendants;
use crate::document::Item;
use crate::draft::is_name_character;
use crate::remarks::Remarks;

/// Each of these sections refers only to those before it.
const SECTIONS: [&str; 4] = ["resources", "tags", "constraints", "acls"];

/// Elements of which their parent needs at least one.
const MEMBERS: [&str; 5] = [
    "primitive",
    "group",
    "resource_set",
    "resource_ref",
    "obj_ref",
];

/// Attributes that hold the id of another element.
const REFERENCES: [&str; 5] = ["rsc", "with-rsc", "first", "then", "reference"];

struct Removal<'a> {
    /// The ids of the elements to delete.
    ids: BTreeSet<&'a str>,
    commands: Vec<String>,
}

pub(super) fn commands(
    configuration: &Item,
    primitives: &[&Item],
    remarks: &mut Remarks,
) -> Vec<String> {
    let mut removal = Removal {
        ids: primitives
            .iter()
            .map(|primitive| primitive.peek())
            .collect(),
        commands: Vec::new(),
    };
    for section in SECTIONS.iter().flat_map(|name| configuration.named(name)) {
        removal.visit(section, remarks);
    }
    removal.commands.reverse();
    removal.commands
}

impl<'a> Removal<'a> {
    fn visit(&mut self, parent: &'a Item, remarks: &mut Remarks) {
        for element in parent.sections() {
            if !self.is_obsolete(element) {
                self.visit(element, remarks);
                continue;
            }
            // What a constraint or a tag contains may be a reference to a resource that stays.
            let groups = descendants(element)
                .into_iter()
                .flat_map(|it| it.named("group"));
            self.ids.extend(groups.chain([element]).map(Item::peek));
            match xpath(parent, element) {
                Some(path) => self
                    .commands
                    .push(format!("cibadmin --delete --xpath \"{path}\"")),
                None => {
                    let label = element.label();
                    let message = format!("{label} has an unusual id; delete it from the CIB");
                    remarks.note(element.place, message);
                }
            }
        }
    }

    fn is_obsolete(&self, element: &Item) -> bool {
        let references = REFERENCES.iter().map(|name| attribute(element, name));
        let mut ids = references.chain([element.peek()]);
        let members = element
            .sections()
            .filter(|it| MEMBERS.contains(&it.name.as_str()));
        let mut members = members.peekable();
        ids.any(|id| !id.is_empty() && self.ids.contains(id))
            || members.peek().is_some() && members.all(|member| self.is_obsolete(member))
    }
}

/// `None` if the path would have a character that a shell might interpret.
fn xpath(parent: &Item, element: &Item) -> Option<String> {
    let step = |item: &Item| {
        let (name, id) = (&item.name, item.peek());
        let is_plain = !id.is_empty() && name.chars().chain(id.chars()).all(is_name_character);
        is_plain.then(|| format!("{name}[@id='{id}']"))
    };
    // The id of a reference is that of its target, so it is unique only within the parent.
    Some(match element.name.ends_with("_ref") {
        true => format!("//{}/{}", step(parent)?, step(element)?),
        false => format!("//{}", step(element)?),
    })
}
