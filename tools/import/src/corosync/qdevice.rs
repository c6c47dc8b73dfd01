// SPDX-License-Identifier: GPL-2.0-only
//! The section `quorum.device`, which configures corosync-qdevice(8).
//!
//! A witness replaces the device. Its enrolment needs the witness's own machine, so `[witness]` is
//! always a TO DO. The preferred node is translated.

use cmand_config as config;

use crate::document::Item;
use crate::document::Settings;
use crate::draft::Draft;
use crate::remarks::Remarks;
use crate::source::Place;

/// The default of `sync_timeout`. That of the heuristics is half of it.
const SYNC_TIMEOUT_MS: u32 = 30_000;

const PROTOCOL: &str = "a witness has its own protocol, over UDP and always authenticated";

/// `devices`: the sections, of which there is at least one.
pub(super) fn translate(devices: &[&Item], draft: &mut Draft, remarks: &mut Remarks) {
    let Some(place) = devices.first().map(|first| first.place) else {
        return;
    };
    let inner = |name| {
        let sections = Vec::from_iter(devices.iter().flat_map(|device| device.enter(name)));
        Settings::last_wins(&sections)
    };
    let (device, net) = (Settings::last_wins(devices), inner("net"));
    draft.awaits_witness = true;
    remarks.todo(place, enrolment(&net));
    if let Some(model) = device.get("model") {
        remarks.parse(model, "net", |text| (text == "net").then_some(()));
    }
    votes(&device, &net, place, draft, remarks);
    tie_breaker(&net, place, draft, remarks);
    let sync_ms = sync_timeout_ms(&device, place, remarks);
    heuristics(&inner("heuristics"), sync_ms, remarks);
    device.dismiss("timeout", PROTOCOL);
    net.dismiss("tls port connect_timeout force_ip_version", PROTOCOL);
    net.dismiss(
        "keep_active_partition_tie_breaker",
        "a witness never takes its grant back, so the active half always keeps quorum",
    );
}

fn enrolment(net: &Settings<'_>) -> String {
    // The operator will paste the host into a shell.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:-_".contains(c);
    let is_host =
        |host: &&str| !host.is_empty() && !host.starts_with('-') && host.chars().all(is_plain);
    let host = net.get("host").map(Item::read);
    let host = host.filter(is_host).unwrap_or("HOST");
    format!(
        "replace the quorum device with a witness, or half of the nodes cannot continue alone. \
         Install conclave-witness on {host}, start witnessd there and open UDP port {}. Create the \
         cluster key, and run `ssh {host} witnessd enrol CLUSTER | cman_tool witness add {host} \
         --file FILE` with the names of this cluster and this file",
        config::WITNESS_PORT
    )
}

/// A witness is like `ffsplit` with one vote.
fn votes(
    device: &Settings<'_>,
    net: &Settings<'_>,
    place: Place,
    draft: &Draft,
    remarks: &mut Remarks,
) {
    let algorithm = net.get("algorithm");
    let is_lms = algorithm.and_then(|item| {
        remarks.parse(item, "ffsplit or lms", |text| match text {
            "ffsplit" => Some(false),
            "lms" | "2nodelms" => Some(true),
            _ => None,
        })
    });
    let sum: u64 = draft.nodes.iter().map(|node| u64::from(node.votes)).sum();
    let item = device.get("votes");
    let votes = item.and_then(|item| remarks.number(item)).map(u64::from);
    let default = match is_lms {
        Some(true) => sum.saturating_sub(1),
        Some(false) | None => 1,
    };
    let votes = votes.unwrap_or(default);
    let place = item.or(algorithm).map_or(place, |item| item.place);
    let problem = if votes == 0 {
        "the quorum device had no vote, but a witness lets half of the votes continue".to_owned()
    } else if votes > 1 {
        format!(
            "the {votes} votes of the quorum device could keep a minority quorate, as lms does. A \
             witness never lets less than half of the votes continue"
        )
    } else if !sum.is_multiple_of(2) {
        format!("the nodes have {sum} votes, and a witness has no effect while that is odd")
    } else {
        let message = "algorithm and votes: like the device, a witness lets half of the votes \
                       continue, but it never helps one half to start the cluster";
        return remarks.note(place, message);
    };
    remarks.todo(place, format!("algorithm and votes: {problem}"));
}

fn tie_breaker(net: &Settings<'_>, place: Place, draft: &mut Draft, remarks: &mut Remarks) {
    let item = net.get("tie_breaker");
    let nodes = &draft.nodes;
    let find = |rule: &str| {
        let mut indices = 0..nodes.len();
        let old_id = |index: &usize| nodes[*index].old_ids.first().copied();
        match rule {
            "lowest" => indices.min_by_key(old_id),
            "highest" => indices.max_by_key(old_id),
            id => indices.find(|at| id.parse().is_ok_and(|id| nodes[*at].old_ids.contains(&id))),
        }
    };
    let index = match item {
        Some(item) => remarks.parse(item, "lowest, highest or the id of a node", find),
        None => find("lowest"),
    };
    let Some(node) = index.map(|index| &mut draft.nodes[index]) else {
        return;
    };
    node.wins_ties = true;
    let message = format!(
        "tie_breaker ({}) preferred the half with {}, so that node has the higher fence_priority. \
         The other half waits for detection_ms before it asks the witness",
        item.map_or("lowest by default", Item::peek),
        node.name
    );
    remarks.note(item.map_or(place, |item| item.place), message);
}

fn sync_timeout_ms(device: &Settings<'_>, place: Place, remarks: &mut Remarks) -> u32 {
    let item = device.get("sync_timeout");
    let sync_ms = item.and_then(|item| remarks.number(item));
    let sync_ms = sync_ms.unwrap_or(SYNC_TIMEOUT_MS);
    let hold_ms = config::Groupd::default().hold_ms;
    let message = format!(
        "corosync waited up to {sync_ms} ms (sync_timeout) for the device's vote. Here Pacemaker \
         loses quorum after hold_ms in [groupd], {hold_ms} ms by default, and a [watchdog] without \
         disks resets the node after its lease; cluster.toml(5) says how to size them"
    );
    let place = item.map_or(place, |item| item.place);
    if sync_ms > hold_ms {
        remarks.todo(place, message);
    } else {
        remarks.note(place, message);
    }
    sync_ms
}

fn heuristics(settings: &Settings<'_>, sync_ms: u32, remarks: &mut Remarks) {
    let commands = Vec::from_iter(settings.iter().filter(|it| it.name.starts_with("exec_")));
    let mode = settings.get("mode");
    let Some(mode) = mode.filter(|mode| mode.peek() != "off" && !commands.is_empty()) else {
        const REASON: &str = "the heuristics are off, or have no command";
        commands.iter().for_each(|item| item.dismiss(REASON));
        return settings.dismiss("mode timeout sync_timeout interval", REASON);
    };
    let own = settings.get("sync_timeout");
    let timeout_ms = own.and_then(|item| remarks.number(item));
    let names = commands.iter().rev().map(|item| {
        item.cover();
        item.name.as_str()
    });
    let message = format!(
        "put the commands of {} in one script that fails if any of them does. Name it as \
         heuristics in [witness], with heuristics_timeout_ms = {}. It runs without devices or raw \
         sockets, and a half whose script fails asks the witness after that time",
        Vec::from_iter(names).join(", "),
        timeout_ms.unwrap_or(sync_ms / 2)
    );
    remarks.todo(mode.cover(), message);
    settings.dismiss("timeout interval", "heuristics run only in a tie");
}
