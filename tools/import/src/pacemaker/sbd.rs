// SPDX-License-Identifier: GPL-2.0-only
//! How Pacemaker used sbd: the resources of `fence_sbd`, `external/sbd` and `fence_watchdog`, and
//! the watchdog timeout.
//!
//! `[watchdog]` replaces all of them. It is the last method of every node, and always resets. Any
//! other set of nodes, order or action is a TO DO.

use cmand_config::Action;

use super::call;
use super::hosts::Hosts;
use super::resources::Resource;
use super::resources::SCHEDULING;
use super::survey;
use super::topology::Levels;
use super::topology::Topology;
use super::values;
use crate::agent::Agent;
use crate::document::Item;
use crate::document::Settings;
use crate::draft::DiskList;
use crate::draft::Draft;
use crate::draft::Node;
use crate::draft::SbdUse;
use crate::machine::Machine;
use crate::remarks::Remarks;

const WATCHDOG: &str = "fence_watchdog";

/// Parameters of the agents and of Pacemaker that say how to run the agent.
const HOW_TO_RUN: &str = "sbd_path timeout_bypass power_timeout power_wait shell_timeout \
    login_timeout disable_timeout retry_on stonith_status_sleep quiet verbose verbose_level debug \
    debug_file separator plug_separator nodename priority pcmk_host_argument";

/// An enabled sbd resource.
struct Device<'a> {
    id: &'a str,
    writes_pills: bool,
    /// `None`: a TO DO explains why they are unknown.
    hosts: Option<Hosts>,
    /// The slot that the agent writes for every victim, if that is fixed.
    plug: Option<String>,
    resource: &'a Resource<'a>,
}

/// The parts of the CIB that decide how sbd was used.
pub(super) struct Sbd<'a> {
    pub(super) configuration: &'a Item,
    /// The enabled sbd resources.
    pub(super) resources: &'a [Resource<'a>],
    pub(super) topology: &'a Topology<'a>,
    /// The property that switches watchdog fencing on.
    pub(super) watchdog_timeout: Option<&'a Item>,
    /// The cluster's fencing action.
    pub(super) action: Action,
}

impl Sbd<'_> {
    pub(super) fn translate(
        &self,
        machine: &dyn Machine,
        draft: &mut Draft,
        remarks: &mut Remarks,
    ) {
        let mut used = SbdUse::default();
        let mut devices = Vec::new();
        for resource in self.resources {
            let device = Device::read(resource, machine, remarks);
            device.nodes(&draft.nodes, remarks);
            device.action(self.action, remarks);
            used.pill_resources.extend(device.disks());
            // Without the timeout, Pacemaker does not use fence_watchdog.
            if device.writes_pills || self.watchdog_timeout.is_some() {
                devices.push(device);
            }
        }
        // A negative value stands for twice sbd's timeout.
        if let Some(item) = self.watchdog_timeout
            && !item.peek().trim_start().starts_with('-')
        {
            let wait_ms = remarks.parse(item, "a duration", values::duration_ms);
            used.watchdog_wait = wait_ms.map(|wait_ms| (item.place, wait_ms));
        }
        if let Some(item) = self.watchdog_timeout.filter(|_| self.action == Action::Off) {
            remarks.todo(
                item.place,
                always_resets("the cluster's fencing action is off"),
            );
        }
        for (node, levels) in draft.nodes.iter_mut().zip(&self.topology.0) {
            self.node(node, levels, &devices, remarks);
        }
        draft.sbd = Some(used);
    }

    fn node(
        &self,
        node: &mut Node,
        levels: &Levels<'_>,
        all: &[Device<'_>],
        remarks: &mut Remarks,
    ) {
        let name = node.name.clone();
        let serves = |device: &&Device<'_>| match (levels, &device.hosts) {
            (Levels::Unknown, _) | (_, None) => true,
            (Levels::None, Some(hosts)) => hosts.serves(&name, false),
            (Levels::ByIndex(levels), Some(hosts)) => {
                let mut levels = levels.values();
                levels.any(|level| level.devices.contains(&device.id)) && hosts.serves(&name, true)
            }
        };
        let serving = Vec::from_iter(all.iter().filter(serves));
        let delays = serving.iter().map(|device| device.delay_ms(&name, remarks));
        node.sbd_delay_ms = delays.min().unwrap_or(0);
        if serving.is_empty() && !self.is_watchdog_implied(levels) {
            let message = format!(
                "Pacemaker did not fence {name} through sbd, but [watchdog] applies to every node. \
                 Test that node's watchdog; if it has none that you trust, import without --sbd"
            );
            remarks.todo(node.place, message);
        }
        if let Levels::ByIndex(levels) = levels {
            let is_sbd = |ids: &[&str]| serving.iter().any(|device| ids.contains(&device.id));
            let mut from_sbd = levels.values().skip_while(|level| !is_sbd(&level.devices));
            if let Some(level) = from_sbd.find(|level| !is_sbd(&level.devices)) {
                let message = "this level came after sbd, but here it is tried before [watchdog]; \
                               check that the order is acceptable";
                remarks.todo(level.place, message);
            }
        }
    }

    /// The watchdog timeout alone covers the nodes without levels. A `fence_watchdog` resource,
    /// even a disabled one, replaces that default.
    fn is_watchdog_implied(&self, levels: &Levels<'_>) -> bool {
        let mut primitives = survey::primitives(self.configuration).into_iter();
        self.watchdog_timeout.is_some()
            && !matches!(levels, Levels::ByIndex(_))
            && primitives.all(|it| survey::attribute(it, "type") != WATCHDOG)
    }
}

impl<'a> Device<'a> {
    fn read(resource: &'a Resource<'a>, machine: &dyn Machine, remarks: &mut Remarks) -> Self {
        let (id, primitive) = (resource.id(), resource.primitive);
        let agent = Agent::new(survey::attribute(primitive, "type"), machine);
        let operations = primitive.named("operations");
        operations.for_each(|all| all.dismiss(SCHEDULING));
        resource.parameters.reject_conditional(|_| true, remarks);

        let settings = &resource.parameters.settings;
        let mut options = settings.read_options(|name| ["plug", "port"].contains(&name));
        let of_hosts = settings.iter().filter(|it| it.name != "pcmk_host_argument");
        let hosts = Hosts::read(&of_hosts.collect(), &agent, &mut options, remarks);
        settings.dismiss(HOW_TO_RUN, "[watchdog] runs no agent");
        super::device::dismiss_unused(settings);
        settings.dismiss("delay", "the device fences no node");
        Self {
            id,
            writes_pills: agent.name != WATCHDOG,
            hosts,
            plug: options.into_values().next(),
            resource,
        }
    }

    fn settings(&self) -> &'a Settings<'a> {
        &self.resource.parameters.settings
    }

    /// The disks that it writes to. An empty list stands for those of sbd's file.
    fn disks(&self) -> Option<DiskList> {
        self.writes_pills.then(|| {
            let item = self.settings().get_any(&["devices", "sbd_device"]);
            let place = item.unwrap_or(self.resource.primitive).place;
            DiskList::new(place, item.map_or("", Item::read).split([';', ',']))
        })
    }

    fn action(&self, requested: Action, remarks: &mut Remarks) {
        let (id, settings) = (self.id, self.settings());
        let mut todo = |item: &Item, cause: String| remarks.todo(item.place, always_resets(&cause));
        let is_reset = |text: &str| ["", "reboot", "reset"].contains(&text);
        let mapped = settings.get(&format!("pcmk_{requested}_action"));
        let mapped = mapped.or_else(|| settings.get("action").filter(|it| !is_reset(it.peek())));
        let mut changes = Vec::from_iter(mapped.filter(|item| !is_reset(item.read())));
        if mapped.is_none() && requested == Action::Off {
            todo(
                self.resource.primitive,
                format!("device {id} powered nodes off"),
            );
        }
        // With `onoff`, fence_sbd sends `off`, and its `on` only clears the mailbox.
        let method = settings.get("method");
        changes.extend(method.filter(|item| !item.read().eq_ignore_ascii_case("cycle")));
        let crashdump = settings.get("crashdump");
        changes.extend(crashdump.filter(|item| values::boolean(item.read()) != Some(false)));
        for item in changes {
            todo(item, format!("{} of {id} is {:?}", item.name, item.peek()));
        }
    }

    /// Lists the device's nodes, and checks that it used the slots with their names.
    fn nodes(&self, nodes: &[Node], remarks: &mut Remarks) {
        let Some(hosts) = &self.hosts else {
            return;
        };
        let (id, place) = (self.id, self.resource.primitive.place);
        let names = nodes.iter().map(|node| node.name.as_str());
        let names = Vec::from_iter(names.filter(|name| hosts.serves(name, false)));
        let message = format!(
            "device {id}, with the hosts {names:?}, became [watchdog], the last method of \
             every node"
        );
        remarks.note(place, message);
        for name in names.into_iter().filter(|_| self.writes_pills) {
            let mapped = hosts.options_for(name).into_values().next();
            let slot = self.plug.clone().or(mapped);
            if let Some(slot) = slot.filter(|slot| !slot.eq_ignore_ascii_case(name)) {
                let message = format!(
                    "device {id} used the slot {slot:?} for {name}. Here each node uses the slot \
                     with its node name; `fence_tool disk add` creates one"
                );
                remarks.todo(place, message);
            }
        }
    }

    /// The fixed delay before the node was fenced.
    fn delay_ms(&self, node: &str, remarks: &mut Remarks) -> u32 {
        let (base_ms, max_ms) = call::delay_ms(self.settings(), node, remarks);
        let own = self.settings().get("delay");
        let own_s = own.and_then(|item| remarks.number(item)).unwrap_or(0);
        if max_ms > 0 || own_s > 0 {
            let message = format!(
                "[watchdog] has no delay, so the delay, pcmk_delay_base and pcmk_delay_max of {} \
                 only select the preferred node of a fence race",
                self.id
            );
            remarks.note(self.resource.primitive.place, message);
        }
        base_ms.saturating_add(own_s.saturating_mul(1000))
    }
}

fn always_resets(cause: &str) -> String {
    format!(
        "{cause}, but [watchdog] always resets a node, without a crash dump, and the node then \
         rejoins. To keep it out, do not start cmand at boot, or add a power method with the \
         action off"
    )
}
