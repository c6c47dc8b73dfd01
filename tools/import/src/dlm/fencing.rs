// SPDX-License-Identifier: GPL-2.0-only
//! The fencing of dlm.conf: its options, and the devices that dlm_controld ran without Pacemaker.

use cmand_config as config;

use super::node_of;
use crate::agent::Agent;
use crate::document::Item;
use crate::document::Settings;
use crate::draft::Device;
use crate::draft::Draft;
use crate::draft::Method;
use crate::draft::Options;
use crate::draft::Use;
use crate::machine::Machine;
use crate::remarks::Remarks;
use crate::source::Place;

/// dlm_controld has no timeout for agents, so they get Pacemaker's default.
const TIMEOUT_S: u32 = 60;

pub(super) fn translate(
    root: &Item,
    settings: &Settings<'_>,
    has_cib: bool,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    devices(root, machine, draft, remarks);
    for directive in root.named("fence_all") {
        let agent = directive.attribute("agent").map_or("", Item::peek);
        if agent.rsplit('/').next() == Some("dlm_stonith") {
            directive.dismiss("dlm_stonith passes requests on to Pacemaker; see --cib");
        } else if draft.devices.is_empty() {
            let device = add_device(directive, "all", "unfence_all", machine, draft, remarks);
            for node in &mut draft.nodes {
                node.add_method(method("all", device, Options::new()));
            }
        }
    }
    if let Some(first) = draft.devices.first() {
        let message = format!(
            "dlm_controld had no timeout for fence agents; they get timeout_s = {TIMEOUT_S}"
        );
        remarks.note(first.place, message);
        if has_cib {
            let message = "both dlm.conf and the CIB configure fencing. Each node has the methods \
                           of dlm.conf first, then Pacemaker's; keep those that you want";
            remarks.todo(first.place, message);
        }
    }
    options(
        settings,
        !has_cib && !draft.devices.is_empty(),
        draft,
        remarks,
    );
}

/// `is_alone`: whether dlm_controld fenced by itself, and not through or beside Pacemaker.
fn options(settings: &Settings<'_>, is_alone: bool, draft: &mut Draft, remarks: &mut Remarks) {
    if let Some(item) = settings.get("post_join_delay")
        && let Some(seconds) = remarks.number(item)
    {
        let delay_ms = u64::from(seconds) * 1000;
        let delay_ms = remarks.limit(item, delay_ms, 0..=config::DELAY_MS_MAX, " ms");
        draft
            .fence
            .push(("post_join_delay_ms", delay_ms.to_string()));
    }
    if let Some(place) = disabled(settings, "enable_fencing", remarks) {
        let message = "enable_fencing=0 has no equivalent: recovery always waits for fencing. Make \
                       sure that every node has a method that works";
        remarks.todo(place, message);
    }
    if is_alone && let Some(place) = disabled(settings, "enable_startup_fencing", remarks) {
        draft.fence.push(("clean_start", "true".to_owned()));
        let message = "enable_startup_fencing=0 became clean_start, which can corrupt data if an \
                       absent node is still running";
        remarks.note(place, message);
    }
    settings.dismiss(
        "enable_startup_fencing",
        "absent nodes are fenced at startup, unless clean_start is set",
    );
    settings.dismiss(
        "enable_quorum_fencing enable_quorum_lockspace",
        "fencing and lockspace recovery always require quorum, except for the race of two_node",
    );
    settings.dismiss(
        "enable_concurrent_fencing repeat_failed_fencing",
        "fenced schedules fencing itself, and retries until it succeeds",
    );
}

/// The place of a switch that is off.
fn disabled(settings: &Settings<'_>, key: &str, remarks: &mut Remarks) -> Option<Place> {
    let item = settings.get(key)?;
    (remarks.number(item)? == 0).then_some(item.place)
}

/// Consecutive devices of a node that are named `base:suffix` with the same base form one method.
fn devices(root: &Item, machine: &dyn Machine, draft: &mut Draft, remarks: &mut Remarks) {
    let mut last_bases = vec![None; draft.nodes.len()];
    for directive in root.enter("device") {
        let name = directive.peek();
        let base = name.split_once(':').map(|(base, _)| base);
        let device = add_device(directive, name, "unfence", machine, draft, remarks);
        let mut connected = Vec::new();
        for connect in directive.named("connect") {
            let Some(index) = node_of(connect, draft, remarks) else {
                continue;
            };
            if connected.contains(&index) {
                let message = "this node is already connected to the device, and dlm_controld \
                               ignores the line. If it is a second power supply, add it to the \
                               node's method";
                remarks.todo(connect.cover(), message);
                continue;
            }
            connected.push(index);
            let mut options = arguments(connect);
            options.remove("node");
            let mut method = method(base.unwrap_or(name), device, options);
            let node = &mut draft.nodes[index];
            match node.methods.last_mut() {
                Some(last) if base.is_some() && last_bases[index] == base => {
                    last.uses.append(&mut method.uses);
                }
                Some(_) | None => node.add_method(method),
            }
            last_bases[index] = base;
        }
    }
}

fn add_device(
    directive: &Item,
    name: &str,
    unfence: &str,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) -> usize {
    let agent = Agent::new(directive.attribute("agent").map_or("", Item::read), machine);
    if let Some(line) = directive.enter(unfence).first()
        && let Some(message) = agent.missing_unfencing(name)
    {
        remarks.todo(line.place, message);
    }
    draft.add_device(Device {
        place: directive.place,
        name: name.to_owned(),
        kind: agent.kind,
        finds_victim: !agent.is_controller,
        agent: agent.name,
        timeout_s: TIMEOUT_S,
        monitor_s: None,
        options: arguments(directive),
    })
}

/// Reads a directive and its arguments. Agents use the last value of a name.
fn arguments(directive: &Item) -> Options {
    directive.read();
    Settings::last_wins(&[directive]).read_options(|_| true)
}

fn method(name: &str, device: usize, options: Options) -> Method {
    let used = Use {
        device,
        action: None,
        options,
    };
    Method {
        name: name.to_owned(),
        uses: vec![used],
        ..Method::default()
    }
}
