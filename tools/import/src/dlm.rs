// SPDX-License-Identifier: GPL-2.0-only
//! Translates dlm.conf: the options of the stock dlm_controld, and its lockspace definitions.

mod fencing;
mod syntax;

use std::collections::BTreeMap;

use cmand_config as config;

pub(super) use self::syntax::parse;
use super::document::Item;
use super::document::Settings;
use super::draft::Draft;
use super::machine::Machine;
use super::remarks::Remarks;
use super::toml::text;

/// The TCP port of the DLM.
const PORT: u32 = 21064;

/// `has_cib`: whether Pacemaker's fencing is imported too.
pub(super) fn translate(
    root: &Item,
    has_cib: bool,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    let settings = Settings::last_wins(&[root]);
    locking(&settings, draft, remarks);
    network(root, &settings, remarks);
    lockspaces(root, draft, remarks);
    fencing::translate(root, &settings, has_cib, machine, draft, remarks);
    settings.dismiss(
        "daemon_debug foreground debug_logfile plock_debug enable_helper",
        "specific to the stock dlm_controld",
    );
}

fn locking(settings: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    for key in ["log_debug", "enable_plock", "plock_ownership"] {
        let value = settings.get(key).and_then(|item| remarks.number(item));
        draft
            .dlm
            .extend(value.map(|value| (key, (value != 0).to_string())));
    }
    let times = || config::DROP_RESOURCES_MS_MIN..=config::DELAY_MS_MAX;
    let counts = 1..=config::DROP_RESOURCES_COUNT;
    for (old, key, limits) in [
        ("plock_rate_limit", "plock_rate_limit", 0..=u32::MAX),
        ("drop_resources_time", "drop_resources_time_ms", times()),
        ("drop_resources_count", "drop_resources_count", counts),
        ("drop_resources_age", "drop_resources_age_ms", times()),
    ] {
        if let Some(item) = settings.get(old)
            && let Some(value) = remarks.number(item)
        {
            let value = remarks.limit(item, value.into(), limits, "");
            draft.dlm.push((key, value.to_string()));
        }
    }
}

fn network(root: &Item, settings: &Settings<'_>, remarks: &mut Remarks) {
    const MARK: &str = "DLM sockets get no mark here; make routing and firewall rules that depend \
                        on it match the DLM port instead";
    settings.dismiss("protocol", "DLM traffic always uses TCP");
    if let Some(item) = settings.get("port")
        && let Some(port) = remarks.number(item).filter(|port| *port != PORT)
    {
        let message = format!("the DLM port is {PORT} here, not {port}; adjust the firewalls");
        remarks.todo(item.place, message);
    }
    match settings.get("mark") {
        Some(mark) if mark.peek() == "0" => _ = mark.read(),
        Some(mark) => remarks.todo(mark.cover(), MARK),
        None => {}
    }
    for node in root.enter("node") {
        let arguments = Settings::last_wins(&[node]);
        if let Some(mark) = arguments.get("mark") {
            remarks.todo(mark.cover(), MARK);
            arguments.get("id").map(Item::cover);
        }
    }
}

fn lockspaces(root: &Item, draft: &mut Draft, remarks: &mut Remarks) {
    let mut nodir: BTreeMap<&str, bool> = BTreeMap::new();
    let mut weighted = Vec::new();
    for lockspace in root.enter("lockspace") {
        if let Some(item) = Settings::last_wins(&[lockspace]).get("nodir")
            && let Some(value) = remarks.number(item)
        {
            nodir.insert(lockspace.peek(), value != 0);
        }
        let mut weights: BTreeMap<usize, u32> = BTreeMap::new();
        for master in lockspace.enter("master") {
            match master_weight(master, draft, remarks) {
                Some((node, _)) if weights.contains_key(&node) => {
                    let message = "no effect: an earlier master line names the same node";
                    remarks.note(master.cover(), message);
                }
                weight => weights.extend(weight),
            }
        }
        if !weights.is_empty() {
            weighted.push((lockspace, weights));
        }
    }
    let names = nodir.iter().filter(|(_, is_on)| **is_on);
    let names: Vec<String> = names.map(|(name, _)| text(name)).collect();
    if !names.is_empty() {
        draft.dlm.push(("nodir", format!("[{}]", names.join(", "))));
    }
    let Some((first, weights)) = weighted.first() else {
        return;
    };
    if let Some((other, _)) = weighted.iter().find(|(_, other)| other != weights) {
        let message = format!(
            "{} and {} have different masters, but a node has one weight for all lockspaces; set \
             weight in each [[node]]",
            first.label(),
            other.label()
        );
        return remarks.todo(other.place, message);
    }
    for (index, node) in draft.nodes.iter_mut().enumerate() {
        node.weight = Some(weights.get(&index).copied().unwrap_or(0));
    }
    let message = "the master lines became weights, which apply to all lockspaces here";
    remarks.note(first.place, message);
}

/// The index of a master's node, and its weight.
fn master_weight(master: &Item, draft: &Draft, remarks: &mut Remarks) -> Option<(usize, u32)> {
    let arguments = Settings::last_wins(&[master]);
    let node = node_of(master, draft, remarks)?;
    let Some(item) = arguments.get("weight") else {
        return Some((node, 1));
    };
    let weight = remarks.number(item)?.into();
    Some((
        node,
        remarks.limit(item, weight, 0..=config::WEIGHT_MAX, ""),
    ))
}

/// The index of the node in a directive's `node=ID`. Without one, the directive becomes a TO DO.
fn node_of(directive: &Item, draft: &Draft, remarks: &mut Remarks) -> Option<usize> {
    let id = Settings::last_wins(&[directive]).get("node");
    let id: Option<u32> = id.and_then(|id| id.read().parse().ok());
    let mut nodes = draft.nodes.iter();
    let index = id.and_then(|id| nodes.position(|node| node.old_ids.contains(&id)));
    if index.is_none() {
        let label = directive.label();
        let message = format!("{label} names no node of corosync.conf and was left out");
        remarks.todo(directive.cover(), message);
    }
    index
}
