// SPDX-License-Identifier: GPL-2.0-only
//! Translates the fencing of a Pacemaker cluster, from the output of `cibadmin --query`.
//!
//! Pacemaker works out at run time which devices fence a node, and with which arguments. This
//! module does the same once for each node: every fencing level becomes a method, and without
//! levels every device that can fence the node becomes a method of its own.

mod call;
mod device;
mod facts;
mod fencer;
pub(super) mod handover;
mod hosts;
mod methods;
mod pattern;
mod placement;
mod properties;
mod references;
mod removal;
mod resources;
mod sbd;
mod sets;
mod survey;
mod topology;
pub(super) mod values;
mod xml;

use self::device::Devices;
pub use self::facts::CibFacts;
use self::fencer::Fencer;
use self::properties::Properties;
use self::sbd::Sbd;
use self::topology::Topology;
use super::document::Form;
use super::document::Item;
use super::draft::Draft;
use super::machine::Machine;
use super::remarks::Remarks;
use super::source::Malformed;

const NOT_FENCING: &str = "unrelated to how nodes are fenced";

const PACEMAKERS: &str = "Pacemaker keeps managing this";

/// Parses a CIB, or its `configuration` or `resources`. The result always has `configuration` as
/// a child.
pub(super) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let mut root = xml::parse(bytes)?;
    for (inner, outer) in [("resources", "configuration"), ("configuration", "cib")] {
        if root.name == inner {
            let wrapper = Item::new(root.place, Form::Section, outer, "");
            let wrapped = std::mem::replace(&mut root, wrapper);
            root.children.push(wrapped);
        }
    }
    if root.name != "cib" || root.named("configuration").count() != 1 {
        let message = "expected a CIB with one configuration, as `cibadmin --query` prints it";
        return Err(root.place.malformed(message));
    }
    references::expand(&mut root);
    Ok(root)
}

pub(super) fn translate(
    cib: &Item,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    // The attributes of the root are version counters and the state of the running cluster.
    for attribute in cib
        .children
        .iter()
        .filter(|item| item.form == Form::Attribute)
    {
        attribute.read();
    }
    cib.named("status")
        .for_each(|status| status.dismiss(NOT_FENCING));
    for configuration in cib.enter("configuration") {
        if configuration
            .sections()
            .all(|section| section.name == "resources")
        {
            let message = "this is only the resources section, without fencing levels and cluster \
                           properties; import the output of `cibadmin --query` without --scope";
            remarks.todo(configuration.place, message);
        }
        let members = members(configuration, draft, remarks);
        let pairs = properties::pairs(configuration, remarks);
        let mut fencer = Fencer::read(&pairs, remarks);
        let watchdog_timeout = fencer.watchdog;
        fencer.translate(configuration, draft, remarks);
        fencer.translate_tie(configuration, &pairs, draft, remarks);
        properties::quorum_policy(&pairs.settings, draft, remarks);
        if !draft.runs_fenced() {
            let all = pairs.all().chain(configuration.sections());
            all.for_each(|item| item.dismiss(PACEMAKERS));
            continue;
        }
        let properties = Properties::read(&pairs, draft, remarks);
        let topology = Topology::read(configuration, &members, draft, remarks);
        let devices = Devices::read(configuration, &properties, machine, draft, remarks);
        methods::translate(&devices, &topology, &properties, draft, remarks);
        if draft.replaces_sbd {
            let sbd = Sbd {
                configuration,
                resources: &devices.replaced,
                topology: &topology,
                watchdog_timeout,
                action: properties.action,
            };
            sbd.translate(machine, draft, remarks);
        }
        dismiss_the_rest(configuration);
    }
}

/// The `node` element of each node of the draft. Nodes without a name get theirs from it.
fn members<'a>(
    configuration: &'a Item,
    draft: &mut Draft,
    remarks: &mut Remarks,
) -> Vec<Option<&'a Item>> {
    let mut members = vec![None; draft.nodes.len()];
    let sections = configuration.enter("nodes");
    for element in sections.into_iter().flat_map(|nodes| nodes.named("node")) {
        let attribute = |name| element.attribute(name).map_or("", Item::peek);
        if ["remote", "ping"].contains(&attribute("type")) {
            element.dismiss("remote nodes are not cluster members; only Pacemaker fences them");
            continue;
        }
        element.dismiss("node attributes only serve to select fencing levels");
        let (uname, id) = (attribute("uname"), element.peek().parse::<u32>().ok());
        let nodes = &mut draft.nodes;
        let by_name = nodes
            .iter()
            .position(|node| !node.is_unnamed && node.name.eq_ignore_ascii_case(uname));
        let by_id = nodes.iter().position(|node| {
            node.is_unnamed && !uname.is_empty() && id.is_some_and(|id| node.old_ids.contains(&id))
        });
        match by_name.or(by_id) {
            Some(index) => {
                members[index] = Some(element);
                if std::mem::take(&mut nodes[index].is_unnamed) {
                    nodes[index].name = uname.to_owned();
                }
            }
            None => {
                let message = format!(
                    "Pacemaker has a node {uname:?} that corosync.conf does not name. If it is \
                     one of the nodes below, use one name in both files and import again"
                );
                remarks.todo(element.cover(), message);
            }
        }
    }
    members
}

fn dismiss_the_rest(configuration: &Item) {
    for section in configuration.sections() {
        match section.name.as_str() {
            "acls" | "tags" | "op_defaults" => section.dismiss(NOT_FENCING),
            "alerts" => section.dismiss("fenced logs its events; only Pacemaker sends alerts"),
            _ => {}
        }
    }
}
