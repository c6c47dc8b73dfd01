// SPDX-License-Identifier: GPL-2.0-only
//! The meaning of the sections of `cluster.toml`, and the checks that their values go together.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use toml::de::DeTable;

use super::ANSWER_MS;
use super::ANSWER_MS_MAX;
use super::ANSWER_MS_MIN;
use super::Action;
use super::Cluster;
use super::Config;
use super::ConfigError;
use super::DEADLOCK_WAIT_MS;
use super::DELAY_MS_MAX;
use super::DETECTION_MS;
use super::DETECTION_MS_MAX;
use super::DETECTION_MS_MIN;
use super::DROP_RESOURCES_COUNT;
use super::DROP_RESOURCES_MS;
use super::DROP_RESOURCES_MS_MIN;
use super::Dlm;
use super::FENCE_DELAY_MS_MAX;
use super::FENCE_TIMEOUT_S;
use super::Fence;
use super::FenceDevice;
use super::FenceMethod;
use super::FenceUse;
use super::KEY_FILE;
use super::LINK_LIMIT;
use super::LINK_PRIORITY;
use super::LOCKSPACE_LIMIT;
use super::MONITOR_S_MAX;
use super::MONITOR_S_MIN;
use super::NAME_LIMIT;
use super::NODE_ID_MAX;
use super::NODE_LIMIT;
use super::Node;
use super::Options;
use super::PORT;
use super::POST_JOIN_DELAY_MS;
use super::VOTES_MAX;
use super::WEIGHT_MAX;
use super::Wire;
use super::groupd;
use super::hosts;
use super::quorum;
use super::reader::At;
use super::reader::ErrorCollector;
use super::reader::Section;
use super::reader::within;
use super::storage;
use super::watchdog;
use super::witness;

/// Keys with a node's address on each link, called as in corosync.conf; `address` is another name
/// of the first.
const ADDRESSES: [&str; LINK_LIMIT] = [
    "ring0_addr",
    "ring1_addr",
    "ring2_addr",
    "ring3_addr",
    "ring4_addr",
    "ring5_addr",
    "ring6_addr",
    "ring7_addr",
];

/// Fence devices by name, and whether all options of one are secret.
type Devices = BTreeMap<String, (FenceDevice, bool)>;

/// Longest time limit of an agent, an hour.
const FENCE_TIMEOUT_S_MAX: u32 = 3600;

/// Highest priority of a node; enough to tell all of them apart.
const FENCE_PRIORITY_MAX: u32 = 1000;

/// Most attempts of a fence method before the next one is tried: with more, a method that cannot
/// work would keep one waiting that can.
const FENCE_ATTEMPTS_MAX: u32 = 10;

pub(super) fn config(text: &str) -> Result<Config, Vec<ConfigError>> {
    let (document, errors) = DeTable::parse_recoverable(text);
    let mut mistakes = ErrorCollector::new(text);
    for error in &errors {
        mistakes.syntax(error);
    }
    let mut root = Section::new("the file", 0..0, document.get_ref());
    let config = read(&mut root, &mut mistakes);
    root.finish(&mut mistakes);
    match config {
        Some(config) if mistakes.is_empty() => Ok(config),
        Some(_) | None => Err(mistakes.into_vec()),
    }
}

fn read(root: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Option<Config> {
    let fence_devices = fence_devices(root, mistakes);
    let mut nodes = nodes(root, &fence_devices, mistakes);
    let links = links(root, &nodes, mistakes);
    let fence = fence(root, mistakes);
    let storage = storage::read(root, mistakes);
    let dlm = dlm(root, mistakes);
    let groupd = root.table("groupd", "[groupd]", mistakes);
    let watchdog = root.table("watchdog", "[watchdog]", mistakes);
    let mut quorum = root.table("quorum", "[quorum]", mistakes);
    let witness = root.table("witness", "[witness]", mistakes);
    let absent = quorum
        .as_mut()
        .map(|section| quorum::take_absent(section, &mut nodes, mistakes));
    let absent = absent.unwrap_or_default();
    let Some(section) = root.table("cluster", "[cluster]", mistakes) else {
        mistakes.add(&(0..0), "the [cluster] section is missing");
        return None;
    };
    let cluster = cluster(section, &nodes, absent.values().sum(), mistakes);
    let expected_votes = cluster.as_ref().map(|cluster| cluster.expected_votes);
    let quorum =
        quorum.map(|section| quorum::read(section, &nodes, absent, expected_votes, mistakes));
    let mut quorum = quorum.unwrap_or_default();
    quorum.witness = witness.and_then(|section| witness::read(section, &quorum, mistakes));
    let groupd = groupd.map(|section| groupd::read(section, &nodes, &quorum, mistakes));
    let mut config = Config {
        cluster: cluster?,
        quorum,
        nodes,
        links,
        fence_devices: fence_devices
            .into_values()
            .map(|(device, _)| device)
            .collect(),
        fence,
        storage,
        dlm,
        groupd: groupd.unwrap_or_default(),
        watchdog: None,
    };
    config.watchdog = watchdog.map(|section| watchdog::read(section, &config, mistakes));
    Some(config)
}

fn cluster(
    mut section: Section<'_, '_>,
    nodes: &[Node],
    absent: u32,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<Cluster> {
    let name = name("name", &mut section, mistakes);
    let config_version = section.number("config_version", 0..=u32::MAX, 0, mistakes);
    let key_file = absolute("key_file", &mut section, mistakes);
    let limits = DETECTION_MS_MIN..=DETECTION_MS_MAX;
    let detection_ms = section.number("detection_ms", limits, DETECTION_MS, mistakes);
    let limits = ANSWER_MS_MIN.max(detection_ms * 4)..=ANSWER_MS_MAX;
    let default = ANSWER_MS.max(detection_ms * 10);
    let answer_ms = section.number("answer_ms", limits, default, mistakes);
    let bpf = section.optional::<bool>("bpf", mistakes);
    let dscp = section.optional::<i64>("dscp", mistakes);
    let dscp = dscp.and_then(|dscp| within("dscp", &dscp, 0..=crate::dscp::MAX.into(), mistakes));
    let ports = 1..=u32::from(u16::MAX);
    let port = section.number("port", ports, u32::from(PORT), mistakes);
    let expected_votes = expected_votes(&mut section, nodes, absent, mistakes);
    section.finish(mistakes);
    Some(Cluster {
        name: name?.value,
        config_version,
        key_file: key_file.unwrap_or_else(|| KEY_FILE.into()),
        detection_ms,
        answer_ms,
        bpf: bpf.is_some_and(|yes| yes.value),
        dscp: dscp.and_then(|dscp| dscp.try_into().ok()),
        port: u16::try_from(port).unwrap_or(PORT),
        expected_votes,
    })
}

/// The votes of all nodes, or what the operator says they will be one day; without those of nodes
/// that are `absent`. Less than there are would let two halves of the cluster both reach a
/// majority.
fn expected_votes(
    section: &mut Section<'_, '_>,
    nodes: &[Node],
    absent: u32,
    mistakes: &mut ErrorCollector<'_>,
) -> u32 {
    let sum = nodes.iter().map(|node| node.votes).sum();
    let Some(expected) = section.optional::<i64>("expected_votes", mistakes) else {
        if sum == 0 && !nodes.is_empty() {
            mistakes.add(
                &section.at,
                "no node has votes, so the cluster could never be quorate",
            );
        }
        return sum;
    };
    let most = 1..=VOTES_MAX * 64;
    let Some(value) = within("expected_votes", &expected, most, mistakes) else {
        return sum;
    };
    let Some(counted) = value.checked_sub(absent).filter(|counted| *counted >= sum) else {
        let message = format!(
            "expected_votes is {value}, but the nodes have {} votes; two partitions could both be \
             quorate",
            sum + absent
        );
        mistakes.add(&expected.at, message);
        return sum;
    };
    let quorum = cmand_quorum::majority(counted);
    if quorum > sum {
        let message = format!(
            "expected_votes is {value}, so {quorum} votes are needed, but the nodes have only \
             {sum}; the cluster could never be quorate"
        );
        mistakes.add(&expected.at, message);
    }
    counted
}

fn name(
    key: &'static str,
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<At<String>> {
    let name = section.required::<String>(key, mistakes)?;
    let legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.value.is_empty() || name.value.len() > NAME_LIMIT || !name.value.chars().all(legal) {
        let message = format!(
            "{key} {:?} must have 1 to {NAME_LIMIT} letters, digits, dots, dashes or underscores",
            name.value
        );
        mistakes.add(&name.at, message);
    }
    Some(name)
}

/// Finds values that two sections must not share.
struct Unique<T> {
    what: &'static str,
    seen: BTreeSet<T>,
}

impl<T: Ord + Clone + std::fmt::Display> Unique<T> {
    fn new(what: &'static str) -> Self {
        Self {
            what,
            seen: BTreeSet::new(),
        }
    }

    fn check(&mut self, value: Option<&At<T>>, mistakes: &mut ErrorCollector<'_>) {
        if let Some(At { value, at }) = value
            && !self.seen.insert(value.clone())
        {
            mistakes.add(at, format!("{} {value} is used twice", self.what));
        }
    }
}

fn nodes(
    root: &mut Section<'_, '_>,
    devices: &Devices,
    mistakes: &mut ErrorCollector<'_>,
) -> Vec<Node> {
    let sections = root.tables("node", "[[node]]", mistakes);
    match sections.get(NODE_LIMIT) {
        Some(first) => {
            let message = format!("more than {NODE_LIMIT} nodes");
            mistakes.add(&first.at, message);
        }
        None if sections.is_empty() => {
            mistakes.add(&(0..0), "at least one [[node]] section is required");
        }
        None => {}
    }
    let mut ids = Unique::new("node id");
    let mut names = Unique::new("node name");
    let mut addresses = Unique::new("address");
    let mut nodes: Vec<Node> = Vec::new();
    let mut on_links = Vec::new();
    for mut section in sections {
        let id = node_id(&mut section, mistakes);
        let name = name("name", &mut section, mistakes);
        let address = first_address(&mut section, mistakes);
        let further = further_links(&mut section, &mut addresses, mistakes);
        let further_links = further.iter().map(|(link, at)| (*link, at.value)).collect();
        let votes = section.number("votes", 0..=VOTES_MAX, 1, mistakes);
        let wire = wire(&mut section, mistakes);
        let weight = section.number("weight", 0..=WEIGHT_MAX, 1, mistakes);
        let fence_priority = section.number("fence_priority", 0..=FENCE_PRIORITY_MAX, 0, mistakes);
        let fence = methods(&mut section, devices, mistakes);
        section.finish(mistakes);
        ids.check(id.as_ref(), mistakes);
        names.check(name.as_ref(), mistakes);
        addresses.check(address.as_ref(), mistakes);
        if let (Some(id), Some(name), Some(address)) = (id, name, address) {
            check_case(&name, &nodes, mistakes);
            nodes.push(Node {
                id: id.value,
                name: name.value,
                address: address.value,
                further_links,
                votes,
                wire,
                weight,
                fence_priority,
                fence,
            });
            on_links.push((0, address));
            on_links.extend(further);
        }
    }
    nodes.sort_by_key(|node| node.id);
    one_family(&nodes, mistakes);
    check_loopback(&on_links, mistakes);
    nodes
}

/// Host names and many fence devices ignore case, so one node could be fenced for the other.
fn check_case(name: &At<String>, nodes: &[Node], mistakes: &mut ErrorCollector<'_>) {
    let At { value: name, at } = name;
    let mut others = nodes.iter().map(|node| &node.name);
    if let Some(other) = others.find(|other| *other != name && other.eq_ignore_ascii_case(name)) {
        mistakes.add(
            at,
            format!("node names {other} and {name} differ only by case; rename one"),
        );
    }
}

/// A link is on loopback for all nodes, which then run on one machine, or for none.
fn check_loopback(addresses: &[(u8, At<IpAddr>)], mistakes: &mut ErrorCollector<'_>) {
    for (link, At { value, at }) in addresses {
        let mut others = addresses.iter().filter(|(other, _)| other == link);
        if value.is_loopback() && others.any(|(_, other)| !other.value.is_loopback()) {
            let message = format!(
                "{value} is a loopback address; use an address that the other nodes can reach"
            );
            mistakes.add(at, message);
        }
    }
}

fn wire(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Wire {
    let Some(wire) = section.optional::<String>("wire", mistakes) else {
        return Wire::Authenticated;
    };
    match wire.value.as_str() {
        "authenticated" => Wire::Authenticated,
        "in-tree" => Wire::InTree,
        other => {
            let message = format!("wire is {other:?}; it must be \"authenticated\" or \"in-tree\"");
            mistakes.add(&wire.at, message);
            Wire::Authenticated
        }
    }
}

/// One socket serves a link, so all addresses on it must be of one family.
fn one_family(nodes: &[Node], mistakes: &mut ErrorCollector<'_>) {
    let has_several = nodes.iter().any(|node| !node.further_links.is_empty());
    let mut families: BTreeMap<u8, BTreeSet<bool>> = BTreeMap::new();
    for (link, address) in nodes.iter().flat_map(Node::addresses) {
        families.entry(link).or_default().insert(address.is_ipv4());
    }
    for (link, _) in families.iter().filter(|(_, families)| families.len() > 1) {
        let on = if has_several {
            format!("on link {link} ")
        } else {
            String::new()
        };
        let message =
            format!("{on}some nodes have IPv4 addresses and some IPv6; use one address family");
        mistakes.add(&(0..0), message);
    }
}

/// Priorities of links, by their numbers.
fn links(
    root: &mut Section<'_, '_>,
    nodes: &[Node],
    mistakes: &mut ErrorCollector<'_>,
) -> BTreeMap<u8, u8> {
    let mut links = BTreeMap::new();
    let mut numbers = Unique::new("link");
    for mut section in root.tables("link", "[[link]]", mistakes) {
        let number = section.required::<i64>("number", mistakes);
        let limits = 0..=LINK_LIMIT as u32 - 1;
        let value = number
            .as_ref()
            .and_then(|number| within("number", number, limits, mistakes));
        let default = u32::from(LINK_PRIORITY);
        let priority = section.number("priority", 0..=u32::from(u8::MAX), default, mistakes);
        section.finish(mistakes);
        let (Some(number), Some(value)) = (number, value) else {
            continue;
        };
        let at = number.at;
        let mut addresses = nodes.iter().flat_map(Node::addresses);
        if !nodes.is_empty() && !addresses.any(|(link, _)| u32::from(link) == value) {
            let message = format!("no node has a ring{value}_addr, so there is no link {value}");
            mistakes.add(&at, message);
        }
        numbers.check(Some(&At { value, at }), mistakes);
        let narrow = |value: u32| u8::try_from(value).unwrap_or(u8::MAX);
        links.insert(narrow(value), narrow(priority));
    }
    links
}

fn node_id(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Option<At<u32>> {
    let id = section.required::<i64>("id", mistakes)?;
    let value = within("id", &id, 1..=NODE_ID_MAX, mistakes)?;
    Some(At { value, at: id.at })
}

/// The address on link 0, which has two names.
fn first_address(
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<At<IpAddr>> {
    let [first, ..] = ADDRESSES;
    let Some(ring) = section.optional::<String>(first, mistakes) else {
        let text = section.required::<String>("address", mistakes)?;
        return address("address", text, mistakes);
    };
    if section.optional::<String>("address", mistakes).is_some() {
        let message = format!("address and {first} are synonyms; remove one of them");
        mistakes.add(&ring.at, message);
    }
    address(first, ring, mistakes)
}

fn further_links(
    section: &mut Section<'_, '_>,
    addresses: &mut Unique<IpAddr>,
    mistakes: &mut ErrorCollector<'_>,
) -> BTreeMap<u8, At<IpAddr>> {
    let mut links = BTreeMap::new();
    for (link, key) in (0..).zip(ADDRESSES).skip(1) {
        let text = section.optional::<String>(key, mistakes);
        let address = text.and_then(|text| address(key, text, mistakes));
        addresses.check(address.as_ref(), mistakes);
        links.extend(address.map(|address| (link, address)));
    }
    links
}

fn address(
    key: &'static str,
    text: At<String>,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<At<IpAddr>> {
    let found = text.value.parse().or_else(|_| hosts::resolve(&text.value));
    let found = found.map(|address: IpAddr| address.to_canonical());
    let is_of_one = |address: IpAddr| {
        !address.is_unspecified() && !address.is_multicast() && address != Ipv4Addr::BROADCAST
    };
    let wrong = match found {
        Ok(value) if is_of_one(value) => return Some(At { value, at: text.at }),
        Ok(_) => "must be the node's own IP address".to_owned(),
        Err(wrong) => wrong,
    };
    mistakes.add(&text.at, format!("{key} {:?} {wrong}", text.value));
    None
}

fn methods(
    section: &mut Section<'_, '_>,
    known: &Devices,
    mistakes: &mut ErrorCollector<'_>,
) -> Vec<FenceMethod> {
    let mut methods = Vec::new();
    let mut names = Unique::new("fence method");
    for mut section in section.tables("fence", "[[node.fence]]", mistakes) {
        let name = name("name", &mut section, mistakes);
        names.check(name.as_ref(), mistakes);
        let entry = "{ device = \"NAME\", ... }";
        let uses = section.tables("devices", entry, mistakes);
        if uses.is_empty() {
            mistakes.add(&section.at, "[[node.fence]] has no devices");
        }
        let uses = uses.into_iter();
        let devices = uses.filter_map(|section| usage(section, known, mistakes));
        let devices: Vec<FenceUse> = devices.collect();
        let does = |used: &FenceUse| {
            let device = known.get(&used.device).map(|(device, _)| device);
            used.action.or(device.and_then(|device| device.action))
        };
        if !devices.is_empty() && devices.iter().all(|used| does(used) == Some(Action::On)) {
            let message = "a fence method that only switches devices on cannot fence a node; one \
                           of its devices must have the action reboot or off";
            mistakes.add(&section.at, message);
        }
        let attempts = section.number("attempts", 1..=FENCE_ATTEMPTS_MAX, 1, mistakes);
        let timeout_s = section.optional::<i64>("timeout_s", mistakes);
        let limits = 1..=FENCE_TIMEOUT_S_MAX;
        let timeout_s =
            timeout_s.and_then(|timeout| within("timeout_s", &timeout, limits, mistakes));
        let limits = 0..=FENCE_DELAY_MS_MAX;
        let delay_base_ms = section.number("delay_base_ms", limits.clone(), 0, mistakes);
        let delay_max = section.optional::<i64>("delay_max_ms", mistakes);
        let limits = delay_base_ms..=FENCE_DELAY_MS_MAX;
        let delay_max = delay_max.and_then(|max| within("delay_max_ms", &max, limits, mistakes));
        let delay_max_ms = delay_max.unwrap_or(delay_base_ms);
        let line = mistakes.line(section.at.start);
        section.finish(mistakes);
        if let Some(name) = name {
            methods.push(FenceMethod {
                name: name.value,
                devices,
                attempts,
                timeout_s,
                delay_base_ms,
                delay_max_ms,
                line,
            });
        }
    }
    methods
}

fn usage(
    mut section: Section<'_, '_>,
    known: &Devices,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<FenceUse> {
    let device = section.required::<String>("device", mistakes);
    let action = action(&mut section, mistakes);
    let rest = section.rest(mistakes);
    let device = device?;
    let is_secret = known
        .get(&device.value)
        .is_some_and(|(_, is_secret)| *is_secret);
    let options = options(rest, is_secret);
    if !known.contains_key(&device.value) {
        let message = format!("no [[fence_device]] is named {:?}", device.value);
        mistakes.add(&device.at, message);
    }
    Some(FenceUse {
        device: device.value,
        action,
        options,
    })
}

/// Reads the action of a device. After the action, the node must be known to be fenced.
fn action(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Option<Action> {
    let text = section.optional::<String>("action", mistakes)?;
    let action = Action::of_method(&text.value);
    if action.is_none() {
        let message = format!(
            "action {:?} does not fence the node; it must be reboot, off or on (or the legacy \
             names disable and enable)",
            text.value
        );
        mistakes.add(&text.at, message);
    }
    action
}

fn options(texts: BTreeMap<String, String>, is_secret: bool) -> Options {
    let mut options = Options::default();
    for (name, text) in texts {
        options.set(&name, &text, is_secret);
    }
    options
}

fn fence_devices(root: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Devices {
    let mut devices = BTreeMap::new();
    let mut names = Unique::new("fence device");
    for mut section in root.tables("fence_device", "[[fence_device]]", mistakes) {
        let name = name("name", &mut section, mistakes);
        names.check(name.as_ref(), mistakes);
        let agent = section.required::<String>("agent", mistakes);
        if let Some(agent) = agent.as_ref().filter(|agent| !is_program(&agent.value)) {
            let message = format!(
                "agent {:?} must be a program name or an absolute path",
                agent.value
            );
            mistakes.add(&agent.at, message);
        }
        let limits = 1..=FENCE_TIMEOUT_S_MAX;
        let timeout_s = section.number("timeout_s", limits, FENCE_TIMEOUT_S, mistakes);
        let monitor_s = section.optional::<i64>("monitor_s", mistakes);
        let monitor_s = monitor_s.filter(|monitor| monitor.value != 0);
        let limits = MONITOR_S_MIN..=MONITOR_S_MAX;
        let monitor_s =
            monitor_s.and_then(|monitor| within("monitor_s", &monitor, limits, mistakes));
        let ask_early = section.optional::<bool>("ask_early", mistakes);
        let is_secret = section.optional::<bool>("secret", mistakes);
        let is_secret = is_secret.is_some_and(|secret| secret.value);
        let options_file = absolute("options_file", &mut section, mistakes);
        let credential = credential(&mut section, mistakes);
        let (action, texts) = section
            .table("options", "options = { name = value }", mistakes)
            .map(|mut options| (action(&mut options, mistakes), options.rest(mistakes)))
            .unwrap_or_default();
        let line = mistakes.line(section.at.start);
        section.finish(mistakes);
        if let (Some(name), Some(agent)) = (name, agent) {
            let device = FenceDevice {
                name: name.value.clone(),
                agent: agent.value,
                timeout_s,
                monitor_s: monitor_s.unwrap_or(0),
                ask_early: ask_early.is_some_and(|ask_early| ask_early.value),
                action,
                options: options(texts, is_secret),
                options_file,
                credential,
                line,
            };
            devices.insert(name.value, (device, is_secret));
        }
    }
    devices
}

fn absolute(
    key: &'static str,
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<PathBuf> {
    let path = section.optional::<String>(key, mistakes)?;
    if !path.value.starts_with('/') {
        mistakes.add(&path.at, format!("{key} must be an absolute path"));
    }
    Some(path.value.into())
}

/// The name of a file in the directory of credentials, so no path.
fn credential(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Option<String> {
    let name = section.optional::<String>("credential", mistakes)?;
    if name.value.is_empty() || name.value.contains('/') || name.value.starts_with('.') {
        let message = format!(
            "credential {:?} must be a name from LoadCredential= in the service unit, not a path",
            name.value
        );
        mistakes.add(&name.at, message);
    }
    Some(name.value)
}

fn is_program(name: &str) -> bool {
    !name.is_empty() && !name.contains('\0') && (name.starts_with('/') || !name.contains('/'))
}

fn fence(root: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Fence {
    let mut fence = Fence {
        enabled: true,
        post_fail_delay_ms: 0,
        post_join_delay_ms: POST_JOIN_DELAY_MS,
        clean_start: false,
        skip_undefined: false,
        tie_delay_ms: None,
    };
    if let Some(mut section) = root.table("fence", "[fence]", mistakes) {
        let enabled = section.optional::<bool>("enabled", mistakes);
        fence.enabled = enabled.is_none_or(|yes| yes.value);
        let limits = 0..=DELAY_MS_MAX;
        fence.post_fail_delay_ms =
            section.number("post_fail_delay_ms", limits.clone(), 0, mistakes);
        fence.post_join_delay_ms = section.number(
            "post_join_delay_ms",
            limits.clone(),
            POST_JOIN_DELAY_MS,
            mistakes,
        );
        let tie_delay = section.optional::<i64>("tie_delay_ms", mistakes);
        fence.tie_delay_ms =
            tie_delay.and_then(|delay| within("tie_delay_ms", &delay, limits, mistakes));
        let clean_start = section.optional::<bool>("clean_start", mistakes);
        fence.clean_start = clean_start.is_some_and(|yes| yes.value);
        let skip_undefined = section.optional::<bool>("skip_undefined", mistakes);
        fence.skip_undefined = skip_undefined.is_some_and(|yes| yes.value);
        section.finish(mistakes);
    }
    fence
}

fn dlm(root: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Dlm {
    let mut dlm = Dlm {
        log_debug: false,
        public_names: false,
        enable_plock: true,
        plock_ownership: false,
        plock_delegation: true,
        plock_deadlock_detection: true,
        plock_rate_limit: 0,
        drop_resources_time_ms: DROP_RESOURCES_MS,
        drop_resources_count: DROP_RESOURCES_COUNT,
        drop_resources_age_ms: DROP_RESOURCES_MS,
        nodir: BTreeSet::new(),
        deadlock_detection: BTreeSet::new(),
        deadlock_wait_ms: DEADLOCK_WAIT_MS,
    };
    if let Some(mut section) = root.table("dlm", "[dlm]", mistakes) {
        let log_debug = section.optional::<bool>("log_debug", mistakes);
        dlm.log_debug = log_debug.is_some_and(|yes| yes.value);
        let public_names = section.optional::<bool>("public_names", mistakes);
        dlm.public_names = public_names.is_some_and(|yes| yes.value);
        let enable_plock = section.optional::<bool>("enable_plock", mistakes);
        dlm.enable_plock = enable_plock.is_none_or(|yes| yes.value);
        let ownership = section.optional::<bool>("plock_ownership", mistakes);
        dlm.plock_ownership = ownership.is_some_and(|yes| yes.value);
        let delegation = section.optional::<bool>("plock_delegation", mistakes);
        dlm.plock_delegation = delegation.is_none_or(|yes| yes.value);
        let detection = section.optional::<bool>("plock_deadlock_detection", mistakes);
        dlm.plock_deadlock_detection = detection.is_none_or(|yes| yes.value);
        dlm.plock_rate_limit = section.number("plock_rate_limit", 0..=u32::MAX, 0, mistakes);
        let times = DROP_RESOURCES_MS_MIN..=DELAY_MS_MAX;
        for (key, time) in [
            ("drop_resources_time_ms", &mut dlm.drop_resources_time_ms),
            ("drop_resources_age_ms", &mut dlm.drop_resources_age_ms),
        ] {
            *time = section.number(key, times.clone(), *time, mistakes);
        }
        dlm.drop_resources_count = section.number(
            "drop_resources_count",
            1..=1000,
            DROP_RESOURCES_COUNT,
            mistakes,
        );
        dlm.nodir = lockspaces("nodir", &mut section, mistakes);
        dlm.deadlock_detection = lockspaces("deadlock_detection", &mut section, mistakes);
        let waits = 100..=DELAY_MS_MAX;
        dlm.deadlock_wait_ms =
            section.number("deadlock_wait_ms", waits, DEADLOCK_WAIT_MS, mistakes);
        section.finish(mistakes);
    }
    dlm
}

fn lockspaces(
    key: &'static str,
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> BTreeSet<String> {
    let names = section.texts(key, "lockspace names, such as [\"web\"]", mistakes);
    for name in &names {
        if name.value.is_empty() || name.value.len() > LOCKSPACE_LIMIT {
            let message = format!(
                "{key}: {:?} is not a valid lockspace name; it must be 1 to {LOCKSPACE_LIMIT} \
                 bytes long",
                name.value
            );
            mistakes.add(&name.at, message);
        }
    }
    names.into_iter().map(|name| name.value).collect()
}
