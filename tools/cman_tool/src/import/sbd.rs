// SPDX-License-Identifier: GPL-2.0-only
//! Translates sbd's environment file into `[watchdog]`, with times that fit the disks' msgwait.

use cmand_config as config;
use pill_disk::format::Header;
use watchdog_core::Terms;

use super::document::Form;
use super::document::Item;
use super::document::Settings;
use super::draft::Draft;
use super::machine::Machine;
use super::remarks::Remarks;
use super::source;
use super::source::Malformed;
use super::source::Origin;
use super::source::Place;
use super::toml::text;

/// sbd's default watchdog timeout.
const TIMEOUT_S: u32 = 5;

/// The longest timeout that cluster.toml accepts.
const TIMEOUT_S_MAX: u32 = 600;

pub(super) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let mut root = Item::new(Origin::Sbd.at(1), Form::Section, Origin::Sbd.name(), "");
    for (index, line) in source::decode(bytes, Origin::Sbd)?.lines().enumerate() {
        let (place, line) = (Origin::Sbd.at(index + 1), line.trim());
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let message = "expected NAME=VALUE on one line, without shell expansions";
        let (name, value) = assignment(line).ok_or_else(|| place.malformed(message))?;
        let item = Item::new(place, Form::Setting, name, value);
        root.children.push(item);
    }
    Ok(root)
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let value = unquote('"').or(unquote('\'')).unwrap_or(value);
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    (is_name && !value.contains(['"', '\'', '\\', '$', '`'])).then_some((name, value))
}

/// `cib_lists`: the disk lists of the CIB's sbd resources.
pub(super) fn translate(
    root: &Item,
    cib_lists: &[&Item],
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    let settings = Settings::last_wins(&[root]);
    let get = |name| settings.get(name).filter(|item| !item.read().is_empty());
    let device = get("SBD_WATCHDOG_DEV");
    if let Some(item) = device.filter(|item| item.peek() == "/dev/null") {
        let message =
            "sbd ran without a watchdog, but one is needed here; set device in [watchdog]";
        remarks.todo(item.place, message);
    }
    let device = device.map_or("/dev/watchdog", Item::peek);
    draft.watchdog.push(("device", text(device)));

    let lists = Vec::from_iter(get("SBD_DEVICE").iter().chain(cib_lists).copied());
    let headers = disks(&lists, machine, draft, remarks);
    let timeout_s = get("SBD_WATCHDOG_TIMEOUT").and_then(|item| remarks.number(item));
    times(timeout_s.unwrap_or(TIMEOUT_S), &headers, draft, remarks);

    if let Some(item) = get("SBD_STARTMODE").filter(|item| item.peek() != "always") {
        let message = "SBD_STARTMODE: here a node clears its pill and rejoins after a reset; to \
                       prevent that, do not start cmand at boot";
        remarks.todo(item.place, message);
    }
    if let Some(item) = get("SBD_OPTS") {
        let message = "SBD_OPTS was left out; check whether it sets a disk, a device or a timeout";
        remarks.todo(item.place, message);
    }
    settings.dismiss(
        "SBD_PACEMAKER SBD_SYNC_RESOURCE_STARTUP SBD_DELAY_START SBD_MOVE_TO_ROOT_CGROUP",
        "the watchdog follows cmand's quorum, not Pacemaker",
    );
    settings.dismiss(
        "SBD_TIMEOUT_ACTION SBD_WATCHDOG",
        "the watchdog always resets the node",
    );
    remarks.note(
        Place::NONE,
        "[watchdog] replaces sbd: on every node, disable sbd.service and enable \
         fenced-watchdog.service. Virtual machines also need allow_guest; see docs/watchdog.md",
    );
}

/// Writes the disks of the first list, and returns the headers that could be read.
fn disks(
    lists: &[&Item],
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) -> Vec<Header> {
    let Some(list) = lists.first() else {
        return Vec::new();
    };
    for other in lists.iter().filter(|other| paths(other) != paths(list)) {
        let message = "this resource names other disks than [watchdog] has; check which are right";
        remarks.todo(other.place, message);
    }
    let (mut headers, mut entries) = (Vec::new(), String::new());
    for path in paths(list) {
        let mut uuid = String::new();
        match machine.pill_disk(path) {
            Ok(table) => {
                let slots = draft.nodes.iter().map(|node| table.slot(&node.name));
                for fault in slots.filter_map(Result::err) {
                    remarks.todo(list.place, format!("pill disk {path}: {fault}"));
                }
                uuid = table.header.uuid.to_string();
                headers.push(table.header);
            }
            Err(error) => remarks.todo(
                list.place,
                format!("{error}. Its UUID and msgwait are needed; import as root on a node"),
            ),
        }
        entries += &format!("  {{ path = {}, uuid = {} }},\n", text(path), text(&uuid));
    }
    draft.watchdog.push(("disks", format!("[\n{entries}]")));
    headers
}

fn paths(list: &Item) -> Vec<&str> {
    let paths = list.peek().split([';', ',']).map(str::trim);
    let mut paths = Vec::from_iter(paths.filter(|path| !path.is_empty()));
    paths.sort_unstable();
    paths
}

fn times(timeout_s: u32, headers: &[Header], draft: &mut Draft, remarks: &mut Remarks) {
    // With disks, sbd takes the timeout from their headers.
    let old_s = headers.iter().map(|header| header.watchdog_s).min();
    let mut timeout_s = old_s.unwrap_or(timeout_s).clamp(1, TIMEOUT_S_MAX);
    if let Some(msgwait_s) = headers.iter().map(|header| header.msgwait_s).min() {
        let detection_ms = draft.detection_ms.unwrap_or(config::DETECTION_MS);
        // More than eight nodes send heartbeats less often, so they need a longer lease.
        let shortest_ms = detection_ms * if draft.nodes.len() > 8 { 2 } else { 1 };
        if let Some(terms) = fit(timeout_s, shortest_ms.max(1000), msgwait_s) {
            timeout_s = terms.timeout_ms / 1000;
            let lease_ms = terms.lease_ms.to_string();
            draft.watchdog.push(("lease_ms", lease_ms));
            let message = format!(
                "the times in [watchdog] fit the disks' msgwait of {msgwait_s} s: {terms}. Check \
                 the device with `fence_tool watchdog test --seconds {timeout_s}`, which resets \
                 the node"
            );
            remarks.note(Place::NONE, message);
        } else {
            let message = format!(
                "no safe times fit the disks' msgwait of {msgwait_s} s; lower detection_ms, or \
                 create the disks again with a longer msgwait"
            );
            remarks.todo(Place::NONE, message);
        }
    }
    draft.watchdog.push(("timeout_s", timeout_s.to_string()));
}

/// The terms within a msgwait with the timeout closest to sbd's, and then the longest lease.
fn fit(timeout_s: u32, shortest_ms: u32, msgwait_s: u32) -> Option<Terms> {
    let mut candidates = (1..=timeout_s).rev().flat_map(|timeout_s| {
        let leases = (shortest_ms..=3 * shortest_ms).rev().step_by(50);
        leases.map(move |lease_ms| Terms {
            lease_ms,
            timeout_ms: timeout_s * 1000,
            ..Terms::DEFAULT
        })
    });
    candidates.find(|terms| terms.wait_ms() <= u64::from(msgwait_s) * 1000)
}
