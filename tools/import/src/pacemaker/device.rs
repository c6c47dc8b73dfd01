// SPDX-License-Identifier: GPL-2.0-only
//! Turns fence resources into `[[fence_device]]`s, and decides which of them methods may use.

use std::cmp::Reverse;

use cmand_config as config;
use fence_agent::Kind;

use super::hosts::Hosts;
use super::placement::Placement;
use super::properties::Properties;
use super::resources;
use super::resources::Resource;
use super::resources::SCHEDULING;
use super::survey;
use super::values;
use crate::agent::Agent;
use crate::document::Item;
use crate::document::Settings;
use crate::draft;
use crate::draft::Draft;
use crate::draft::Options;
use crate::machine::Machine;
use crate::remarks::Remarks;
use crate::source::Place;

/// The default of fence_kdump's own `timeout`. Without the option, fenced passes a longer one.
const KDUMP_TIMEOUT_S: u32 = 60;

/// A device that methods can use.
#[derive(Debug)]
pub(super) struct Device<'a> {
    pub(super) id: &'a str,
    pub(super) place: Place,
    /// Index into [`Draft::devices`].
    pub(super) index: usize,
    pub(super) agent: Agent,
    pub(super) hosts: Hosts,
    pub(super) settings: Settings<'a>,
}

/// All fence resources of a CIB.
#[derive(Debug, Default)]
pub(super) struct Devices<'a> {
    /// In the order in which they are tried for a node without fencing levels.
    pub(super) usable: Vec<Device<'a>>,
    /// The ids of those that Pacemaker did not use either.
    pub(super) disabled: Vec<&'a str>,
    /// Those that `[watchdog]` replaces.
    pub(super) replaced: Vec<Resource<'a>>,
}

impl<'a> Devices<'a> {
    pub(super) fn read(
        configuration: &'a Item,
        properties: &Properties,
        machine: &dyn Machine,
        draft: &mut Draft,
        remarks: &mut Remarks,
    ) -> Self {
        let placement = Placement::read(configuration, properties.is_symmetric);
        let mut devices = Self::default();
        let mut enabled = Vec::new();
        for resource in resources::read(configuration, remarks) {
            let (id, primitive) = (resource.id(), resource.primitive);
            let agent = primitive.attribute("type").map_or("", Item::read);
            if is_stopped(&resource, remarks) {
                let message = format!("device {id} is disabled (target-role) and was left out");
                remarks.note(cover(&resource), message);
                devices.disabled.push(primitive.peek());
            } else if draft.replaces_sbd && survey::SBD.contains(&agent) {
                if placement.is_banned(&resource, &draft.nodes) {
                    let message = format!(
                        "location constraints let no node run device {id}, but [watchdog] fences \
                         in its place; check that you want that"
                    );
                    remarks.todo(primitive.place, message);
                }
                devices.replaced.push(resource);
            } else if let Some(problem) = unsupported(agent) {
                let message = format!("device {id} was left out: its agent {agent:?} {problem}");
                remarks.todo(cover(&resource), message);
            } else {
                enabled.push((priority(&resource, remarks), resource, agent));
            }
        }
        enabled.sort_by_key(|(priority, ..)| Reverse(*priority));
        for (_, resource, agent) in enabled {
            let agent = Agent::new(agent, machine);
            let device = Device::read(&resource, agent, properties, draft, remarks);
            if placement.is_banned(&resource, &draft.nodes) {
                let message = format!(
                    "location constraints let no node run device {}, so no method uses it; add \
                     methods, or delete it",
                    resource.id()
                );
                remarks.todo(resource.primitive.place, message);
            } else {
                devices.usable.extend(device);
            }
        }
        // fence_kdump is useless after another device has reset the node.
        devices
            .usable
            .sort_by_key(|device| device.agent.kind != Kind::Crash);
        devices
    }
}

impl<'a> Device<'a> {
    /// Adds the device to the draft. `None`: a TO DO explains why no method can use it.
    fn read(
        resource: &Resource<'a>,
        agent: Agent,
        properties: &Properties,
        draft: &mut Draft,
        remarks: &mut Remarks,
    ) -> Option<Self> {
        let (id, place) = (resource.primitive.peek(), resource.primitive.place);
        let settings = resource.parameters.settings.clone();
        let is_conditional = resource.parameters.reject_conditional(|_| true, remarks);
        let mut options = agent_options(&settings, remarks);
        let hosts = Hosts::read(&settings, &agent, &mut options, remarks);
        unfencing(resource, &agent, remarks);
        if agent.kind == Kind::Crash {
            let timeout = options.entry("timeout".to_owned());
            timeout.or_insert_with(|| KDUMP_TIMEOUT_S.to_string());
        }
        if agent.name == "fence_scsi" && !options.contains_key("key") {
            let message = "fenced gives the nodes other reservation keys than fence_scsi derived \
                           from corosync. Once the old cluster is stopped, clear its keys with \
                           sg_persist, or fencing can fail";
            remarks.note(place, message);
        }
        let index = draft.add_device(draft::Device {
            place,
            name: id.to_owned(),
            agent: agent.name.clone(),
            kind: agent.kind,
            finds_victim: agent.reads_nodename,
            timeout_s: properties.timeout_s,
            monitor_s: monitor_s(resource, &agent, remarks),
            options,
        });
        dismiss_unused(&settings);
        let hosts = hosts.filter(|_| !is_conditional && !resource.is_incomplete())?;
        Some(Self {
            id,
            place,
            index,
            agent,
            hosts,
            settings,
        })
    }
}

/// The place for a remark that deals with a whole resource, including what it inherits.
fn cover(resource: &Resource<'_>) -> Place {
    resource
        .parameters
        .all()
        .for_each(|pair| pair.dismiss("the device was left out"));
    resource.primitive.cover()
}

fn is_stopped(resource: &Resource<'_>, remarks: &mut Remarks) -> bool {
    resource
        .meta
        .reject_conditional(|name| name == "target-role", remarks);
    let role = resource.meta.settings.get("target-role");
    role.is_some_and(|role| role.read().eq_ignore_ascii_case("stopped"))
}

fn unsupported(agent: &str) -> Option<&'static str> {
    if survey::SBD.contains(&agent) {
        Some("needs SBD; add --sbd FILE to replace it, or see docs/pacemaker.md")
    } else if agent == "fence_conclave" {
        Some("only asks fenced; import the CIB as it was before the migration")
    } else if !agent.starts_with("fence_") || agent == "fence_legacy" {
        Some("is not a fence agent but a Linux-HA plugin; use the fence agent for the same device")
    } else {
        None
    }
}

/// Pacemaker documented `priority` as the order of devices, although it used no particular order.
fn priority(resource: &Resource<'_>, remarks: &mut Remarks) -> i64 {
    let item = resource.parameters.settings.get("priority");
    item.and_then(|item| remarks.parse(item, "a number", values::score))
        .unwrap_or(0)
}

/// The parameters that Pacemaker passes to the agent.
fn agent_options(settings: &Settings<'_>, remarks: &mut Remarks) -> Options {
    let own = ["action", "priority", "provides", "stonith-timeout"];
    let is_option = |name: &str| !name.starts_with("pcmk_") && !own.contains(&name);
    let mut options = settings.read_options(is_option);
    for secret in settings.iter().filter(|item| item.peek() == "lrm://") {
        options.remove(&secret.name);
        let message = format!(
            "{} is stored outside the CIB (see cibsecret); put it into the device's options_file",
            secret.name
        );
        remarks.todo(secret.cover(), message);
    }
    options
}

fn unfencing(resource: &Resource<'_>, agent: &Agent, remarks: &mut Remarks) {
    resource
        .meta
        .reject_conditional(|name| name == "provides", remarks);
    if let Some(item) = resource.meta.settings.get("provides")
        && item.peek().eq_ignore_ascii_case("unfencing")
    {
        item.read();
        if let Some(message) = agent.missing_unfencing(resource.id()) {
            remarks.todo(item.place, message);
        }
    }
}

/// The interval of the recurring monitor operation. All other operations are dismissed.
fn monitor_s(resource: &Resource<'_>, agent: &Agent, remarks: &mut Remarks) -> Option<u32> {
    let sections = resource.primitive.enter("operations");
    let operations: Vec<&Item> = sections
        .into_iter()
        .flat_map(|all| all.named("op"))
        .collect();
    operations
        .iter()
        .for_each(|operation| operation.dismiss(SCHEDULING));
    // A device that cannot be monitored is usually given a harmless action instead.
    let action = resource.parameters.settings.get("pcmk_monitor_action");
    if agent.kind == Kind::Crash || action.is_some_and(|action| action.peek() == "metadata") {
        return None;
    }
    let (operation, interval_ms) = operations.into_iter().rev().find_map(|operation| {
        let text = |name| operation.attribute(name).map_or("", Item::peek);
        let is_enabled = values::boolean(text("enabled")) != Some(false);
        let interval_ms = values::interval_ms(text("interval")).filter(|ms| *ms > 0)?;
        (text("name") == "monitor" && is_enabled).then_some((operation, interval_ms))
    })?;
    operation.read();
    operation
        .children
        .iter()
        .for_each(|child| child.dismiss(SCHEDULING));
    operation.attribute("name").map(Item::read);
    let interval = operation.attribute("interval")?;
    interval.read();
    let limits = config::MONITOR_S_MIN..=config::MONITOR_S_MAX;
    Some(remarks.limit(interval, interval_ms.div_ceil(1000), limits, " s"))
}

/// Dismisses Pacemaker's own parameters. Methods read those of them that they use afterwards.
pub(super) fn dismiss_unused(settings: &Settings<'_>) {
    settings.dismiss(
        "pcmk_reboot_action pcmk_reboot_timeout pcmk_reboot_retries pcmk_off_action \
         pcmk_off_timeout pcmk_off_retries pcmk_on_action pcmk_on_timeout pcmk_delay_base \
         pcmk_delay_max action",
        "not needed by any of the methods below",
    );
    settings.dismiss(
        "pcmk_monitor_action pcmk_monitor_timeout pcmk_monitor_retries pcmk_status_action \
         pcmk_status_timeout pcmk_status_retries pcmk_list_action pcmk_list_timeout \
         pcmk_list_retries pcmk_on_retries",
        "fenced runs these actions under their standard names, once, within the device's timeout_s",
    );
    settings.dismiss(
        "pcmk_action_limit",
        "fenced schedules fencing itself, and retries until it succeeds",
    );
    settings.dismiss(
        "stonith-timeout provides",
        "Pacemaker ignores it as a device parameter",
    );
}
