// SPDX-License-Identifier: GPL-2.0-only
//! Fence devices of a Pacemaker cluster, from the output of `cibadmin --query`.
//!
//! The mapping that Pacemaker derives while it runs (which device knows which node) is written down
//! here, so a remark says where that is a guess. Without levels Pacemaker tries one device after
//! the other, by priority: each becomes a method of its own.

use std::collections::BTreeMap;

use quick_xml::Reader;
use quick_xml::XmlVersion;
use quick_xml::events::BytesStart;
use quick_xml::events::Event;

use super::Remarks;
use super::toml::Device;
use super::toml::Method;
use super::toml::Node;
use super::toml::Use;

/// A resource of class stonith.
#[derive(Debug, Default)]
struct Primitive {
    id: String,
    agent: String,
    /// Options for the agent, without those that Pacemaker reads itself.
    options: Vec<(String, String)>,
    /// Pacemaker's own: names that begin with `pcmk_`, and a few older ones.
    settings: BTreeMap<String, String>,
}

/// A level of a node's topology.
#[derive(Debug)]
struct Level {
    target: String,
    index: u32,
    devices: Vec<String>,
}

#[derive(Debug, Default)]
struct Cib {
    primitives: Vec<Primitive>,
    levels: Vec<Level>,
    is_off: bool,
}

/// Options that Pacemaker keeps to itself.
fn is_setting(name: &str) -> bool {
    name.starts_with("pcmk_") || ["priority", "provides", "stonith-timeout"].contains(&name)
}

/// Gives the nodes their methods; the devices.
pub(super) fn fencing(
    cib: &str,
    nodes: &mut [Node],
    remarks: &mut Remarks,
) -> Result<Vec<Device>, String> {
    let mut cib = read(cib)?;
    if cib.is_off {
        remarks.say(
            0,
            "Pacemaker has stonith-enabled=false: its cluster does not fence. This one does, and \
             recovers nothing before; without methods that work it stops at the first failure",
        );
    }
    cib.primitives
        .retain(|primitive| is_usable(primitive, remarks));
    if cib.primitives.is_empty() {
        remarks.ask(
            0,
            "Pacemaker's configuration has no fence device that can be used here; write \
             [[fence_device]] and [[node.fence]], see cluster.toml(5)",
        );
    }
    cib.primitives.sort_by_key(|primitive| {
        let priority = primitive.settings.get("priority");
        std::cmp::Reverse(
            priority
                .and_then(|value| value.parse::<i64>().ok())
                .unwrap_or(0),
        )
    });
    let devices = cib
        .primitives
        .iter()
        .map(|primitive| device(primitive, remarks))
        .collect();
    let several: Vec<&str> = cib
        .primitives
        .iter()
        .filter(|one| one.hosts().is_none())
        .map(|one| one.id.as_str())
        .collect();
    if !several.is_empty() {
        let message = format!(
            "{}: Pacemaker asks the device which nodes it has; it is written for every node here, \
             with the node's name as plug. Check that with `cman_tool config check` and by fencing \
             each node once",
            several.join(", ")
        );
        remarks.say(0, message);
    }
    for node in nodes.iter_mut() {
        node.fence = methods(&cib, &node.name);
        if node.fence.is_empty() && !cib.primitives.is_empty() {
            let message = format!(
                "no fence device of Pacemaker is for node {}; add one",
                node.name
            );
            remarks.ask(node.line, message);
        }
    }
    Ok(devices)
}

impl Primitive {
    /// The nodes it is for, each with its plug if one is named; none: it is asked.
    fn hosts(&self) -> Option<BTreeMap<&str, Option<&str>>> {
        let mut hosts = BTreeMap::new();
        let is_between = |c: char| c.is_whitespace() || c == ',' || c == ';';
        if let Some(list) = self.settings.get("pcmk_host_list") {
            let names = list.split(is_between).filter(|name| !name.is_empty());
            hosts.extend(names.map(|name| (name, None)));
        }
        if let Some(map) = self.settings.get("pcmk_host_map") {
            // A node may have several plugs, with commas: only blanks and semicolons separate
            // nodes.
            let entries = map.split(|c: char| c.is_whitespace() || c == ';');
            let pairs = entries.filter_map(|entry| entry.split_once([':', '=']));
            hosts.extend(pairs.map(|(name, plug)| (name, Some(plug))));
        }
        (!hosts.is_empty()).then_some(hosts)
    }

    /// How long it waits before it fences a node, at least and at most, milliseconds.
    fn delay_ms(&self, node: &str) -> (u32, u32) {
        let of = |name| self.settings.get(name).map_or("", String::as_str);
        // One for all nodes, or one for each: `n1:5s;n2:0`.
        let base = of("pcmk_delay_base");
        let mut each = base.split([';', ' ']).filter_map(|one| one.split_once(':'));
        let is_for_each = base.contains(':');
        let own = each
            .find(|(name, _)| *name == node)
            .map_or("", |(_, time)| time);
        let base = milliseconds(if is_for_each { own } else { base });
        (base, milliseconds(of("pcmk_delay_max")).max(base))
    }

    fn has_plug(&self) -> bool {
        self.options
            .iter()
            .any(|(name, _)| ["plug", "port"].contains(&name.as_str()))
    }

    /// How it is used for a node, if it is for that node.
    fn usage(&self, node: &str) -> Option<Use> {
        let hosts = self.hosts();
        let plug = match &hosts {
            // A device that is for one node has no plugs, or has its own among its options.
            Some(hosts) => match hosts.get(node)? {
                Some(plug) => Some(*plug),
                None => (hosts.len() > 1 && !self.has_plug()).then_some(node),
            },
            None => (!self.has_plug()).then_some(node),
        };
        let mut options: Vec<(String, String)> = Vec::new();
        let action = self.settings.get("pcmk_reboot_action");
        if let Some(action) = action.filter(|action| ["off", "reboot"].contains(&action.as_str())) {
            options.push(("action".to_owned(), action.clone()));
        }
        options.extend(plug.map(|plug| ("plug".to_owned(), plug.to_owned())));
        Some(Use {
            device: self.id.clone(),
            options,
        })
    }
}

fn is_usable(primitive: &Primitive, remarks: &mut Remarks) -> bool {
    let Primitive { id, agent, .. } = primitive;
    let why = if !agent.starts_with("fence_") {
        "is a plugin of cluster-glue; take the fence agent of the same device (`man -k fence_`)"
    } else if agent == "fence_sbd" || agent == "fence_watchdog" {
        "needs the sbd daemon, which asks Pacemaker and corosync how they are"
    } else {
        return true;
    };
    remarks.say(0, format!("fence device {id} was left out: {agent} {why}"));
    false
}

fn device(primitive: &Primitive, remarks: &mut Remarks) -> Device {
    let used = [
        "pcmk_host_list",
        "pcmk_host_map",
        "pcmk_host_check",
        "pcmk_host_argument",
        "pcmk_delay_base",
        "pcmk_delay_max",
        "pcmk_reboot_action",
        "pcmk_reboot_timeout",
        "pcmk_monitor_timeout",
        "pcmk_status_timeout",
        "priority",
        "provides",
    ];
    let rest = primitive
        .settings
        .keys()
        .filter(|name| !used.contains(&name.as_str()));
    let rest: Vec<&str> = rest.map(String::as_str).collect();
    if !rest.is_empty() {
        let message = format!(
            "fence device {}: {} left out",
            primitive.id,
            rest.join(", ")
        );
        remarks.say(0, message);
    }
    let limit = primitive.settings.get("pcmk_reboot_timeout");
    Device {
        name: primitive.id.clone(),
        agent: primitive.agent.clone(),
        timeout_s: limit.and_then(|limit| limit.trim_end_matches('s').parse().ok()),
        options: primitive.options.clone(),
    }
}

/// A time as Pacemaker has it, seconds without a unit; no longer than a delay may be here.
fn milliseconds(time: &str) -> u32 {
    let units = [
        ("ms", 1),
        ("sec", 1000),
        ("s", 1000),
        ("min", 60_000),
        ("m", 60_000),
        ("", 1000),
    ];
    let numbers = units.iter().filter_map(|(unit, factor)| {
        let number: u32 = time.trim().strip_suffix(unit)?.trim().parse().ok()?;
        Some(number.saturating_mul(*factor))
    });
    numbers
        .into_iter()
        .next()
        .unwrap_or(0)
        .min(cluster_rt::config::FENCE_DELAY_MS_MAX)
}

fn methods(cib: &Cib, node: &str) -> Vec<Method> {
    let delay_ms = |uses: &[Use]| {
        let first = uses.first().map(|used| used.device.as_str());
        let mut primitives = cib.primitives.iter();
        let first = primitives.find(|primitive| Some(primitive.id.as_str()) == first);
        first.map_or((0, 0), |primitive| primitive.delay_ms(node))
    };
    let usage = |id: &str| {
        let primitive = cib.primitives.iter().find(|primitive| primitive.id == id)?;
        primitive.usage(node)
    };
    let mut levels: Vec<&Level> = cib
        .levels
        .iter()
        .filter(|level| level.target == node)
        .collect();
    levels.sort_by_key(|level| level.index);
    if levels.is_empty() {
        let ids = cib.primitives.iter().map(|primitive| primitive.id.as_str());
        let uses = ids.filter_map(usage);
        let method = |used: Use| Method {
            name: used.device.clone(),
            delay_ms: delay_ms(std::slice::from_ref(&used)),
            devices: vec![used],
        };
        return uses.map(method).collect();
    }
    let method = |level: &&Level| {
        let uses = level.devices.iter().filter_map(|id| usage(id));
        let devices: Vec<Use> = uses.collect();
        Method {
            name: format!("level-{}", level.index),
            delay_ms: delay_ms(&devices),
            devices,
        }
    };
    let methods = levels.iter().map(method);
    methods
        .filter(|method| !method.devices.is_empty())
        .collect()
}

fn read(text: &str) -> Result<Cib, String> {
    let mut reader = Reader::from_str(text);
    let mut cib = Cib::default();
    let mut open: Option<Primitive> = None;
    let mut is_cib = false;
    loop {
        let event = reader.read_event();
        match event.map_err(|error| format!("Pacemaker's configuration: {error}"))? {
            Event::Start(element) | Event::Empty(element) => match element.name().as_ref() {
                "cib" | "resources" | "configuration" => is_cib = true,
                "primitive" => open = primitive(&element),
                "nvpair" => pair(&element, open.as_mut(), &mut cib),
                "fencing-level" => cib.levels.extend(level(&element)),
                _ => {}
            },
            Event::End(element) if element.name().as_ref() == "primitive" => {
                cib.primitives.extend(open.take());
            }
            Event::Eof => break,
            Event::End(_)
            | Event::Text(_)
            | Event::CData(_)
            | Event::Comment(_)
            | Event::Decl(_)
            | Event::PI(_)
            | Event::DocType(_)
            | Event::GeneralRef(_) => {}
        }
    }
    if !is_cib {
        return Err(
            "Pacemaker's configuration is the XML that `cibadmin --query` prints".to_owned(),
        );
    }
    Ok(cib)
}

fn primitive(element: &BytesStart<'_>) -> Option<Primitive> {
    attribute(element, "class").filter(|class| class == "stonith")?;
    Some(Primitive {
        id: attribute(element, "id")?,
        agent: attribute(element, "type")?,
        ..Primitive::default()
    })
}

fn pair(element: &BytesStart<'_>, open: Option<&mut Primitive>, cib: &mut Cib) {
    let names = [attribute(element, "name"), attribute(element, "value")];
    let [Some(name), Some(value)] = names else {
        return;
    };
    match open {
        Some(primitive) if is_setting(&name) => drop(primitive.settings.insert(name, value)),
        Some(primitive) => primitive.options.push((name, value)),
        None => {
            let is_off = ["false", "no", "off", "0"].contains(&value.to_lowercase().as_str());
            cib.is_off |= name == "stonith-enabled" && is_off;
        }
    }
}

fn level(element: &BytesStart<'_>) -> Option<Level> {
    let devices = attribute(element, "devices")?;
    Some(Level {
        target: attribute(element, "target")?,
        index: attribute(element, "index")?.parse().ok()?,
        devices: devices.split(',').map(|id| id.trim().to_owned()).collect(),
    })
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    let attribute = element.try_get_attribute(name).ok()??;
    let value = attribute.normalized_value(XmlVersion::Implicit1_0).ok()?;
    Some(value.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_read_as_pacemaker_has_them() {
        for (time, want) in [
            ("", 0),
            ("5", 5_000),
            ("5s", 5_000),
            ("1500ms", 1_500),
            ("1min", 60_000),
            ("90", 60_000),
            ("soon", 0),
        ] {
            assert_eq!(milliseconds(time), want, "{time}");
        }
        let mut primitive = Primitive::default();
        let mut set = |name: &str, value: &str| {
            primitive.settings.insert(name.to_owned(), value.to_owned());
            [primitive.delay_ms("n1"), primitive.delay_ms("n2")]
        };
        assert_eq!(set("pcmk_delay_max", "9s"), [(0, 9_000), (0, 9_000)]);
        let each = set("pcmk_delay_base", "n1:0;n2:10s");
        assert_eq!(each, [(0, 9_000), (10_000, 10_000)]);
    }
}
