// SPDX-License-Identifier: GPL-2.0-only
//! The machine that a call acts on, as far as the call's options determine it.
//!
//! fenced sends `nodename` and `node` to every agent, but an agent ignores options that its
//! metadata does not list. Calls that differ in nothing else act on the same machine.

use cluster_rt::config::Options;

use crate::AgentCall;
use crate::Metadata;
use crate::stock;

/// The options by which fenced names the victim.
const VICTIM: [&str; 2] = ["nodename", "node"];

/// Prefixes of options that affect how an agent works, but not on which machine.
const MANNER: [&str; 8] = [
    "agent",
    "debug",
    "delay",
    "method",
    "power_wait",
    "quiet",
    "retry",
    "verbose",
];

/// Prefixes of options for logging in. A controller has one machine, whoever logs in and how.
const LOGIN: [&str; 9] = [
    "auth",
    "cipher",
    "hexadecimal_kg",
    "lanplus",
    "login",
    "passw",
    "privlvl",
    "ssl",
    "username",
];

/// Two calls with equal targets act on the same machine.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    program: String,
    /// The device, if some of its options are unknown here.
    device: Option<String>,
    /// `name=value`, by the options' current names. May contain secrets.
    options: Vec<String>,
}

impl Target {
    pub(crate) fn of(call: &AgentCall, agent: Option<&Metadata>) -> Self {
        let mut options = Vec::new();
        for line in call.options.lines().lines() {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            let name = agent.map_or_else(|| name.to_owned(), |agent| agent.current_name(name));
            let is_manner =
                name.ends_with("timeout") || MANNER.iter().any(|prefix| name.starts_with(prefix));
            if !is_manner && agent.is_none_or(|agent| selects(call, agent, &name)) {
                options.push(format!("{name}={value}"));
            }
        }
        options.sort();
        Self {
            program: stock::program(&call.agent).to_owned(),
            device: call.options.is_partial().then(|| call.device.clone()),
            options,
        }
    }
}

/// Whether the agent may select a machine by this option.
fn selects(call: &AgentCall, agent: &Metadata, name: &str) -> bool {
    if VICTIM.contains(&name) {
        agent.parameter(name).is_some() && !has_plug(call, agent)
    } else if name == "plug" {
        !controls_one_machine(call, agent) || has(&call.options, agent, "port_as_ip")
    } else {
        let is_login = LOGIN.iter().any(|prefix| name.starts_with(prefix));
        !(is_login && controls_one_machine(call, agent))
    }
}

/// The reason why a call names no machine, if the agent needs one.
pub(crate) fn missing(call: &AgentCall, agent: &Metadata) -> Option<String> {
    let options = &call.options;
    // An unknown option is reported by itself, and may be the missing one, misspelt.
    if options.is_partial() || !options.names().all(|name| agent.accepts(name)) {
        return None;
    }
    let is_required = |name| {
        let parameter = agent.parameter(name);
        parameter.is_some_and(|parameter| parameter.is_required && parameter.default.is_none())
    };
    let needs_plug = is_required("plug") || is_required("port") || stock::needs_plug(&call.agent);
    if needs_plug && !has_plug(call, agent) {
        let name = stock::instead_of_plug(&call.agent).filter(|name| *name == "key");
        let name = name.unwrap_or("plug");
        return Some(format!(
            "the agent needs the option {name:?} to identify the node; add it to the options of \
             the device's entry in the method"
        ));
    }
    if stock::program(&call.agent) == stock::MPATH && !has_numeric_key(options, agent) {
        let message = "the agent takes \"key\" or \"plug\" as the node's reservation key; set it \
                       to the hexadecimal reservation_key in that node's multipath.conf";
        return Some(message.to_owned());
    }
    let has_address = has(options, agent, "ip")
        || has(options, agent, "target")
        || has_plug(call, agent) && has(options, agent, "port_as_ip");
    let lacks_address = controls_one_machine(call, agent) && !has_address && !is_required("ip");
    lacks_address.then(|| {
        "the agent needs the option \"ip\"; add it to the options of the device or of its entry \
         in the method"
            .to_owned()
    })
}

/// Whether the reservation key is a hexadecimal number other than 0. `key` overrides `plug`.
fn has_numeric_key(options: &Options, agent: &Metadata) -> bool {
    let name = agent.name_in(options, "key");
    let name = name.or_else(|| agent.name_in(options, "plug"));
    let lines = options.lines();
    let mut pairs = lines.lines().filter_map(|line| line.split_once('='));
    let key = pairs.find(|(given, _)| Some(*given) == name);
    key.is_none_or(|(_, key)| {
        let digits = key.strip_prefix("0x").unwrap_or(key);
        u64::from_str_radix(digits, 16).is_ok_and(|number| number != 0)
    })
}

/// Whether the agent talks to the management controller of one machine.
pub(crate) fn controls_one_machine(call: &AgentCall, agent: &Metadata) -> bool {
    agent.parameter("port_as_ip").is_some() && !stock::needs_plug(&call.agent)
}

fn has_plug(call: &AgentCall, agent: &Metadata) -> bool {
    // Old agents know only the name `port`.
    let port = agent.parameter("plug").is_none().then_some("port");
    let names = [Some("plug"), port, stock::instead_of_plug(&call.agent)];
    let mut names = names.into_iter().flatten();
    names.any(|name| has(&call.options, agent, name))
}

/// Whether an option is set and not empty.
fn has(options: &Options, agent: &Metadata, name: &str) -> bool {
    let given = agent.name_in(options, name);
    given.is_some_and(|given| options.open(given) != Some(""))
}
