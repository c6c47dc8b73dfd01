// SPDX-License-Identifier: GPL-2.0-only
//! Finds the fence resources among all resources, with what they inherit from groups and clones.

use super::sets;
use super::sets::Pairs;
use crate::document::Item;
use crate::remarks::Remarks;

const COLLECTIONS: [&str; 3] = ["group", "clone", "master"];

const OTHER_RESOURCES: &str = "Pacemaker manages resources; without it, move mounts to /etc/fstab";

pub(super) const SCHEDULING: &str = "fence devices are not scheduled as resources here";

/// A primitive of class `stonith`.
#[derive(Debug)]
pub(super) struct Resource<'a> {
    pub(super) primitive: &'a Item,
    /// The primitive and the groups and clones around it, from the inside out.
    pub(super) lineage: Vec<&'a Item>,
    pub(super) parameters: Pairs<'a>,
    pub(super) meta: Pairs<'a>,
}

impl Resource<'_> {
    pub(super) fn id(&self) -> &str {
        self.primitive.peek()
    }

    /// Whether some of its parameters were not understood.
    pub(super) fn is_incomplete(&self) -> bool {
        let owners = self.lineage.iter();
        owners
            .flat_map(|owner| owner.named("instance_attributes"))
            .any(sets::is_incomplete)
    }
}

/// The fence resources in the order of the file. All other resources are dismissed.
pub(super) fn read<'a>(configuration: &'a Item, remarks: &mut Remarks) -> Vec<Resource<'a>> {
    let mut lineages = Vec::new();
    for section in configuration.enter("resources") {
        for template in section.named("template") {
            template.dismiss("a template is translated where a fence device uses it");
        }
        find(section, &[], &mut lineages);
    }
    let defaults = configuration.enter("rsc_defaults");
    let pairs = Pairs::read(&defaults, "meta_attributes", remarks);
    pairs.all().for_each(|pair| pair.dismiss(SCHEDULING));
    let resources = lineages.into_iter().map(|lineage: Vec<&Item>| {
        let owners = [&lineage[..], &defaults].concat();
        let meta = Pairs::read(&owners, "meta_attributes", remarks);
        meta.all().for_each(|pair| pair.dismiss(SCHEDULING));
        let primitive = lineage[0];
        primitive
            .named("utilization")
            .for_each(|set| set.dismiss(SCHEDULING));
        Resource {
            primitive,
            parameters: Pairs::read(&lineage, "instance_attributes", remarks),
            meta,
            lineage,
        }
    });
    resources.collect()
}

fn find<'a>(parent: &'a Item, outer: &[&'a Item], lineages: &mut Vec<Vec<&'a Item>>) {
    for child in parent.sections() {
        let is_collection = COLLECTIONS.contains(&child.name.as_str());
        if !is_collection && !["primitive", "bundle"].contains(&child.name.as_str()) {
            continue;
        }
        let lineage = [&[child], outer].concat();
        if !may_fence(child) {
            child.dismiss(OTHER_RESOURCES);
        } else if is_collection {
            child.read();
            find(child, &lineage, lineages);
        } else if child
            .attribute("class")
            .is_some_and(|class| !class.read().is_empty())
        {
            child.read();
            lineages.push(lineage);
        }
    }
}

/// A primitive without a class, whose template is missing, could be a fence device.
pub(super) fn may_fence(resource: &Item) -> bool {
    if resource.name != "primitive" {
        return resource.sections().any(may_fence);
    }
    let class = resource.attribute("class").map_or("", Item::peek);
    class.is_empty() || class.eq_ignore_ascii_case("stonith")
}
