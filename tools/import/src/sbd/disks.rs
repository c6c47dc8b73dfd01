// SPDX-License-Identifier: GPL-2.0-only
//! The pill disks, which `-d`, `SBD_DEVICE` and Pacemaker's sbd resources must agree on.

use pill_disk::format::Header;

use crate::document::Item;
use crate::document::Settings;
use crate::draft::DiskList;
use crate::draft::Draft;
use crate::machine::Machine;
use crate::remarks::Remarks;
use crate::toml::text;

/// Writes the disks, and returns the headers that could be read.
pub(super) fn translate(
    all: &Settings<'_>,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) -> Vec<Header> {
    let Some(list) = choose(watched(all, remarks), draft, remarks) else {
        return Vec::new();
    };
    let (mut headers, mut entries) = (Vec::new(), String::new());
    for path in &list.paths {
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

/// The lists of sbd's file that name a disk, in order of precedence.
fn watched(all: &Settings<'_>, remarks: &mut Remarks) -> Vec<DiskList> {
    let options = super::repeated(all, "-d");
    let paths = || options.iter().map(|item| item.peek());
    let by_options = options.first().map(|it| DiskList::new(it.place, paths()));
    let variable = all.get("SBD_DEVICE");
    let list = |item: &Item| DiskList::new(item.place, item.read().split(';'));
    let mut lists = Vec::from_iter(by_options.into_iter().chain(variable.map(list)));
    lists.retain(|list| !list.paths.is_empty());
    let is_set = |item: &Item| item.name == "SBD_DEVICE" && !item.peek().is_empty();
    if let Some(item) = variable.filter(|_| lists.is_empty() && all.iter().any(is_set)) {
        let message = "SBD_DEVICE has a value, but its last assignment names no disk; correct or \
                       remove it, and import again";
        remarks.todo(item.place, message);
    }
    lists
}

/// The first list, with a TO DO for each contradiction.
fn choose(mut lists: Vec<DiskList>, draft: &Draft, remarks: &mut Remarks) -> Option<DiskList> {
    if let Some(resources) = draft.sbd.as_ref().map(|sbd| &sbd.pill_resources) {
        match (lists.first(), resources.first()) {
            (None, Some(resource)) => remarks.todo(
                resource.place,
                "this resource fences through a disk, but sbd's file names none. Without disks, \
                 all nodes reset when the network fails; set SBD_DEVICE and import again",
            ),
            (Some(list), None) => remarks.todo(
                list.place,
                "Pacemaker did not fence through these disks, but [watchdog] does, and fails while \
                 they are unavailable; keep them only if you want that",
            ),
            (None, None) | (Some(_), Some(_)) => {}
        }
        lists.extend(resources.iter().filter(|it| !it.paths.is_empty()).cloned());
    }
    let mut lists = lists.into_iter();
    let first = lists.next()?;
    for other in lists.filter(|other| other.paths != first.paths) {
        let message = "this line names other disks than [watchdog] has; check which are right";
        remarks.todo(other.place, message);
    }
    Some(first)
}
