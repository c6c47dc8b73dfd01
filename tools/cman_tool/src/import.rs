// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool import`: a cluster.toml from corosync.conf, and its fencing from Pacemaker's
//! configuration.
//!
//! [`convert`] is pure but for the names it has resolved. Rule: nothing that changes how the
//! cluster behaves is dropped in silence. A setting that has no equivalent becomes a remark with
//! its line; what only the operator knows becomes a remark that makes the result incomplete, and
//! the reader of cluster.toml has the last word on that.

mod corosync;
mod pacemaker;
mod toml;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write;
use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use cluster_rt::config;
use serde::Serialize;

use self::corosync::Section;
use self::toml::Node;
use self::toml::text;

/// Where corosync reads its configuration.
pub(crate) const COROSYNC: &str = "/etc/corosync/corosync.conf";

/// Quorum options of corosync that cluster.toml may know by the same name, and what is different
/// where it does not.
const QUORUM: [(&str, &str); 5] = [
    (
        "two_node",
        "both nodes are needed to go on. With a small third one, which has a vote and no storage, \
         any two are enough",
    ),
    (
        "auto_tie_breaker",
        "after a cut into equal halves none of them acts here",
    ),
    (
        "last_man_standing",
        "quorum does not fall as nodes fail: a majority of all votes is needed",
    ),
    (
        "allow_downscale",
        "a clean leave does not lower quorum; `cman_tool leave remove` and last_man_standing do",
    ),
    (
        "wait_for_all",
        "a majority may begin, and has nodes fenced that it does not see",
    ),
];

/// The option that keeps the last nodes going, and the option for its delay.
const LAST_MAN: &str = "last_man_standing";
const WINDOW: &str = "last_man_standing_window";

/// The option that decides a tie.
const BREAKER: &str = "auto_tie_breaker";

/// The option that names the node that decides a tie.
const TIE_BREAKER: &str = "auto_tie_breaker_node";

/// Timers of totem; here they are derived from the detection time.
const TIMERS: [&str; 17] = [
    "token_retransmits_before_loss_const",
    "token_retransmit",
    "token_coefficient",
    "token_warning",
    "hold",
    "join",
    "send_join",
    "consensus",
    "merge",
    "downcheck",
    "fail_recv_const",
    "seqno_unchanged_const",
    "heartbeat_failures_allowed",
    "max_network_delay",
    "window_size",
    "max_messages",
    "miss_count_const",
];

/// Totem options whose equivalent needs no configuration, or that nobody misses.
const SETTLED: [&str; 13] = [
    "version",
    "cluster_name",
    "config_version",
    "token",
    "nodeid",
    "clear_node_high_bit",
    "threads",
    "netmtu",
    "vsftype",
    "ip_version",
    "ip_dscp",
    "cancel_token_hold_on_retransmit",
    "block_unlisted_ips",
];

/// Something an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Remark {
    /// The line it is about, from 1; 0 if none.
    pub(crate) line: usize,
    /// In one or two sentences.
    pub(crate) message: String,
    /// Whether the result cannot be used before it is settled.
    pub(crate) open: bool,
}

/// The result of the import, with remarks for the operator.
#[derive(Debug, Serialize)]
pub(crate) struct Imported {
    /// The configuration, remarks included.
    pub(crate) toml: String,
    /// First what must be settled before the result can be used, then the rest; each by line.
    pub(crate) remarks: Vec<Remark>,
}

impl Imported {
    /// Whether the configuration can be used as it is.
    pub(crate) fn is_complete(&self) -> bool {
        !self.remarks.iter().any(|remark| remark.open)
    }
}

/// Remarks being collected.
#[derive(Debug, Default)]
pub(super) struct Remarks(Vec<Remark>);

impl Remarks {
    fn say(&mut self, line: usize, message: impl Into<String>) {
        let message = message.into();
        self.0.push(Remark {
            line,
            message,
            open: false,
        });
    }

    fn ask(&mut self, line: usize, message: impl Into<String>) {
        let message = message.into();
        self.0.push(Remark {
            line,
            message,
            open: true,
        });
    }
}

/// Finds the address of a host name, an IPv4 one if there is.
pub(crate) fn resolve(name: &str) -> Option<IpAddr> {
    let found: Vec<IpAddr> = (name, 0)
        .to_socket_addrs()
        .ok()?
        .map(|at| at.ip())
        .collect();
    let usable = |address: &&IpAddr| !address.is_loopback() && !address.is_unspecified();
    let usable: Vec<&IpAddr> = found.iter().filter(usable).collect();
    let first = usable
        .iter()
        .find(|address| address.is_ipv4())
        .or(usable.first());
    first.map(|address| **address)
}

/// Makes a cluster.toml from the text of corosync.conf and, if there is one, the output of
/// `cibadmin --query`.
///
/// # Errors
/// A sentence with the line, if one of the two is not what it should be.
pub(crate) fn convert(
    conf: &str,
    cib: Option<&str>,
    resolve: &dyn Fn(&str) -> Option<IpAddr>,
) -> Result<Imported, String> {
    let root = corosync::parse(conf)?;
    let mut remarks = Remarks::default();
    let totem = root.merged("totem");
    let quorum = root.merged("quorum");
    let mut nodes = nodes(&root, &totem, resolve, &mut remarks);
    let priorities = priorities(&totem, &nodes, &mut remarks);
    let priorities = renumber_links(&mut nodes, priorities, &mut remarks);
    let mut cluster = cluster(&totem, &mut remarks);
    votes(&quorum, &nodes, &mut cluster, &mut remarks);
    let devices = match cib {
        Some(cib) => pacemaker::fencing(cib, &mut nodes, &mut remarks)?,
        None => {
            remarks.say(
                0,
                "corosync.conf does not say how nodes are fenced. With Pacemaker, add what \
                 `cibadmin --query` prints with --cib FILE; otherwise write [[fence_device]] and \
                 [[node.fence]], see cluster.toml(5). A node without a method that fails blocks \
                 recovery until an operator says that it is off",
            );
            Vec::new()
        }
    };
    others(&root, &totem, &mut remarks);
    let mut remarks = remarks.0;
    let body = toml::write(&cluster, &priorities, &nodes, &devices);
    // Whatever was overlooked above: the reader knows what it takes.
    for mistake in config::parse(&body).err().unwrap_or_default() {
        let line = body
            .lines()
            .nth(mistake.line.saturating_sub(1))
            .unwrap_or_default();
        let at = if line.is_empty() {
            String::new()
        } else {
            format!(" (at `{line}`)")
        };
        if !remarks.iter().any(|remark| remark.open) {
            remarks.push(Remark {
                line: 0,
                message: format!("{}{at}", mistake.message),
                open: true,
            });
        }
    }
    remarks.sort_by_key(|remark| (!remark.open, remark.line));
    Ok(Imported {
        toml: toml::with_remarks(&body, &remarks),
        remarks,
    })
}

/// Writes the result into a file that does not exist yet, for root only: it may have passwords.
pub(crate) fn save(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.with_context(|| format!("creating {}", path.display()))?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    written.with_context(|| format!("writing {}", path.display()))
}

/// Keys of the section [quorum] that the reader of this version knows, if it knows the section: it
/// names them itself when it meets one that it does not know.
fn known_keys() -> BTreeSet<String> {
    let mistakes = config::parse("[cluster]\nname = \"a\"\n[quorum]\nunknown = 1\n");
    let mistakes = mistakes.err().unwrap_or_default();
    let lists = mistakes
        .iter()
        .filter_map(|mistake| mistake.message.split("it knows: ").nth(1));
    lists
        .flat_map(|keys| keys.split(", "))
        .map(str::to_owned)
        .collect()
}

/// Lines of the section [cluster].
fn cluster(totem: &Section, remarks: &mut Remarks) -> Vec<String> {
    let mut lines = Vec::new();
    let legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match totem.get("cluster_name") {
        Some(entry) if !entry.value.is_empty() && entry.value.chars().all(legal) => {
            lines.push(format!("name = {}", text(&entry.value)));
        }
        Some(entry) => {
            let name: String = entry
                .value
                .chars()
                .map(|c| if legal(c) { c } else { '-' })
                .collect();
            let name = if name.is_empty() {
                "cluster".to_owned()
            } else {
                name
            };
            remarks.say(
                entry.line,
                format!(
                    "cluster_name {:?} has other characters than letters, digits, dots, dashes and \
                     underscores; it is {name:?} now. A GFS2 has the name in its superblock: \
                     tunegfs2 -o locktable={name}:FS DEVICE, while nobody has it mounted",
                    entry.value
                ),
            );
            lines.push(format!("name = {}", text(&name)));
        }
        None => {
            remarks.say(
                0,
                "there is no cluster_name; it is \"cluster\" now. The name is in the superblock of \
                 every GFS2",
            );
            lines.push("name = \"cluster\"".to_owned());
        }
    }
    if let Some((entry, token_ms)) = totem.number("token", remarks) {
        let limits = config::DETECTION_MS_MIN..=config::DETECTION_MS_MAX;
        let detection_ms = token_ms.clamp(*limits.start(), *limits.end());
        if detection_ms != config::DETECTION_MS {
            lines.push(format!("detection_ms = {detection_ms}"));
            remarks.say(
                entry.line,
                format!(
                    "token is kept as the detection time. The default, {} ms, is enough unless \
                     nodes pause for longer; `cman_tool nodes --json` has longest_silent_ms",
                    config::DETECTION_MS
                ),
            );
        }
    }
    let first = interfaces(totem).min_by_key(|(link, _)| *link);
    let first = first.map(|(_, interface)| interface);
    if let Some((_, port)) = first.and_then(|child| child.number("mcastport", remarks))
        && port != u32::from(config::PORT)
    {
        lines.push(format!("port = {port}"));
    }
    lines
}

/// The sections about links, with the number of each.
fn interfaces(totem: &Section) -> impl Iterator<Item = (u8, &Section)> {
    let interfaces = totem.children.iter();
    let interfaces = interfaces.filter(|child| child.name == "interface");
    interfaces.map(|child| {
        let mut keys = ["linknumber", "ringnumber"].into_iter();
        let number = keys.find_map(|key| child.get(key));
        let number = number.and_then(|entry| entry.value.parse().ok());
        (number.unwrap_or(0), child)
    })
}

/// Corosync may begin with any link; here there is always a link 0, which lock messages use.
fn renumber_links(
    nodes: &mut [Node],
    priorities: BTreeMap<u8, u32>,
    remarks: &mut Remarks,
) -> BTreeMap<u8, u32> {
    let links = nodes.iter().filter_map(|node| node.addresses.keys().min());
    let Some(first) = links.min().copied().filter(|first| *first > 0) else {
        return priorities;
    };
    for node in nodes.iter_mut() {
        let addresses = std::mem::take(&mut node.addresses).into_iter();
        node.addresses = addresses
            .map(|(link, address)| (link - first, address))
            .collect();
    }
    let message = format!(
        "the first link is {first}; it is link 0 now, and the others follow it. Lock messages use \
         that one"
    );
    remarks.say(nodes.first().map_or(0, |node| node.line), message);
    let priorities = priorities.into_iter();
    priorities
        .map(|(link, priority)| (link - first, priority))
        .collect()
}

/// The links that have a priority, where there are several.
fn priorities(totem: &Section, nodes: &[Node], remarks: &mut Remarks) -> BTreeMap<u8, u32> {
    let links: BTreeSet<u8> = nodes
        .iter()
        .flat_map(|node| node.addresses.keys().copied())
        .collect();
    let mut priorities = BTreeMap::new();
    if links.len() < 2 {
        return priorities;
    }
    for (link, interface) in interfaces(totem).filter(|(link, _)| links.contains(link)) {
        if let Some((_, priority)) = interface.number("knet_link_priority", remarks)
            && priority != u32::from(config::LINK_PRIORITY)
        {
            priorities.insert(link, priority);
        }
    }
    for key in ["link_mode", "rrp_mode"] {
        if let Some(entry) = totem.get(key).filter(|entry| entry.value != "passive") {
            let message = format!(
                "{key} {} has no equivalent: heartbeats go on all links, messages on the best one, \
                 and on all while one is in doubt",
                entry.value
            );
            remarks.say(entry.line, message);
        }
    }
    priorities
}

/// Everything about votes and quorum.
fn votes(quorum: &Section, nodes: &[Node], cluster: &mut Vec<String>, remarks: &mut Remarks) {
    let known = known_keys();
    let sum: u32 = nodes.iter().map(|node| node.votes).sum();
    if let Some((entry, expected)) = quorum.number("expected_votes", remarks)
        && expected != sum
        && !nodes.is_empty()
    {
        if expected > sum && expected / 2 < sum {
            cluster.push(format!("expected_votes = {expected}"));
        } else {
            let message = format!(
                "expected_votes is {expected}, but the nodes have {sum} votes; {sum} are expected now"
            );
            remarks.say(entry.line, message);
        }
    }
    let mut lines = Vec::new();
    for (key, difference) in QUORUM {
        let Some(entry) = quorum.get(key).filter(|entry| entry.is_on()) else {
            continue;
        };
        if known.contains(key) {
            lines.push(format!("{key} = true"));
        } else {
            remarks.say(entry.line, format!("{key} has no equivalent: {difference}"));
        }
    }
    if let Some(entry) = quorum.get(TIE_BREAKER)
        && known.contains(TIE_BREAKER)
    {
        let words: Vec<&str> = entry.value.split_whitespace().collect();
        let is_list = words.iter().all(|word| word.parse::<u32>().is_ok());
        let value = if is_list {
            format!("[{}]", words.join(", "))
        } else {
            text(&entry.value)
        };
        lines.push(format!("{TIE_BREAKER} = {value}"));
    }
    if lines.iter().any(|line| line.starts_with(LAST_MAN)) {
        if let Some((_, window_ms)) = quorum.number(WINDOW, remarks) {
            let window_s = window_ms.div_ceil(1000).clamp(1, 3600);
            lines.push(format!("{WINDOW}_s = {window_s}"));
        }
        if let Some(breaker) = quorum.get(BREAKER).filter(|entry| entry.is_on()) {
            lines.retain(|line| !line.starts_with(BREAKER));
            let message = format!(
                "{BREAKER} is left out: with {LAST_MAN}, of the last two nodes one goes on when \
                 the other one is fenced"
            );
            remarks.say(breaker.line, message);
        }
    }
    if !lines.is_empty() {
        cluster.extend([String::new(), "[quorum]".to_owned()]);
        cluster.append(&mut lines);
    }
    for device in quorum
        .children
        .iter()
        .filter(|child| child.name == "device")
    {
        let model = device.get("model").map_or("", |entry| &entry.value);
        remarks.say(
            device.line,
            format!(
                "the quorum device {model} has no equivalent, and its votes are gone: with an even \
                 number of nodes, half of them cannot go on alone. A small third node with a vote \
                 and without storage does the same"
            ),
        );
    }
    let settled = [
        "provider",
        "expected_votes",
        "expected_votes_tracking",
        WINDOW,
    ];
    let quorum_keys = QUORUM.map(|(key, _)| key);
    for entry in &quorum.entries {
        let key = entry.key.as_str();
        if !settled.contains(&key) && !quorum_keys.contains(&key) && !known.contains(key) {
            remarks.say(entry.line, format!("{key} has no equivalent"));
        }
    }
}

/// The nodes of the list, by id.
fn nodes(
    root: &Section,
    totem: &Section,
    resolve: &dyn Fn(&str) -> Option<IpAddr>,
    remarks: &mut Remarks,
) -> Vec<Node> {
    let list = root.merged("nodelist");
    let sections: Vec<&Section> = list
        .children
        .iter()
        .filter(|child| child.name == "node")
        .collect();
    let members = members(totem);
    if sections.is_empty() && members.is_empty() {
        remarks.ask(
            0,
            "there is no nodelist: corosync found its nodes by multicast or broadcast, and here \
             each has a section [[node]] with id, name and address. `corosync-cfgtool -s` and \
             `crm_node -l` on a running cluster tell them",
        );
        return Vec::new();
    }
    let mut nodes: Vec<Node> = Vec::new();
    for section in sections {
        nodes.extend(node(section, nodes.len(), resolve, remarks));
    }
    for (line, address) in members {
        let number = nodes.len() + 1;
        nodes.push(named_by_address(line, address, number, resolve, remarks));
    }
    number(&mut nodes, remarks);
    nodes.sort_by_key(|node| node.id);
    nodes
}

/// Members of an interface, as corosync 1 had them with udpu.
fn members(totem: &Section) -> Vec<(usize, &str)> {
    let interfaces = totem
        .children
        .iter()
        .filter(|child| child.name == "interface");
    let members = interfaces.take(1).flat_map(|interface| &interface.children);
    let members = members.filter(|child| child.name == "member");
    let addresses = members.filter_map(|member| member.get("memberaddr"));
    addresses
        .map(|entry| (entry.line, entry.value.as_str()))
        .collect()
}

fn named_by_address(
    line: usize,
    address: &str,
    number: usize,
    resolve: &dyn Fn(&str) -> Option<IpAddr>,
    remarks: &mut Remarks,
) -> Node {
    let is_name = address.parse::<IpAddr>().is_err();
    let name = if is_name {
        address.to_owned()
    } else {
        format!("node{number}")
    };
    if !is_name {
        let message = format!(
            "the node at {address} has no name; it is {name:?} now. Put its host name there, or \
             start its daemons with --node {name}"
        );
        remarks.ask(line, message);
    }
    Node {
        id: 0,
        line,
        name,
        addresses: BTreeMap::from([(0, found(line, address, resolve, remarks))]),
        votes: 1,
        fence: Vec::new(),
    }
}

fn node(
    section: &Section,
    before: usize,
    resolve: &dyn Fn(&str) -> Option<IpAddr>,
    remarks: &mut Remarks,
) -> Option<Node> {
    let links: Vec<_> = (0..config::LINK_LIMIT as u8)
        .filter_map(|link| Some((link, section.get(&format!("ring{link}_addr"))?)))
        .filter(|(_, entry)| !entry.value.is_empty())
        .collect();
    let Some((_, first)) = links.first() else {
        remarks.ask(section.line, "this node has no ring0_addr and was left out");
        return None;
    };
    let mut node = match section.get("name").filter(|entry| !entry.value.is_empty()) {
        Some(name) => Node {
            id: 0,
            line: section.line,
            name: name.value.clone(),
            addresses: BTreeMap::new(),
            votes: 1,
            fence: Vec::new(),
        },
        None => named_by_address(first.line, &first.value, before + 1, resolve, remarks),
    };
    let is_named = node.addresses.is_empty();
    let (number, _) = links[0];
    let known = std::mem::take(&mut node.addresses).into_values();
    node.addresses
        .extend(known.map(|address| (number, address)));
    let others = links.iter().skip(usize::from(!is_named));
    for (link, entry) in others {
        let address = found(entry.line, &entry.value, resolve, remarks);
        node.addresses.insert(*link, address);
    }
    if let Some((entry, id)) = section.number("nodeid", remarks) {
        if (1..=config::NODE_ID_MAX).contains(&id) {
            node.id = id;
        } else {
            let message = format!("nodeid {id} is out of range; the node gets another one");
            remarks.say(entry.line, message);
        }
    }
    if let Some((_, votes)) = section.number("quorum_votes", remarks) {
        node.votes = votes;
    }
    Some(node)
}

/// The address that a name stands for; the name itself if nobody knows, which the reader refuses.
fn found(
    line: usize,
    address: &str,
    resolve: &dyn Fn(&str) -> Option<IpAddr>,
    remarks: &mut Remarks,
) -> String {
    if let Ok(address) = address.parse::<IpAddr>() {
        return address.to_string();
    }
    match resolve(address) {
        Some(found) => {
            remarks.say(
                line,
                format!("{address} is {found} on this machine; addresses are fixed here"),
            );
            found.to_string()
        }
        None => {
            let message = format!("the address of {address} is not known here; put it in by hand");
            remarks.ask(line, message);
            address.to_owned()
        }
    }
}

/// Gives ids to the nodes without one, from the lowest that is free.
fn number(nodes: &mut [Node], remarks: &mut Remarks) {
    let mut used: BTreeSet<u32> = nodes.iter().map(|node| node.id).collect();
    let mut given = Vec::new();
    for node in nodes.iter_mut().filter(|node| node.id == 0) {
        node.id = (1..).find(|id| !used.contains(id)).unwrap_or(1);
        used.insert(node.id);
        given.push(format!("{} has {}", node.name, node.id));
    }
    if !given.is_empty() {
        let message = format!(
            "nodes without a nodeid, which corosync made from their addresses, got one: {}",
            given.join(", ")
        );
        remarks.say(0, message);
    }
}

/// Sections and keys that are about something else.
fn others(root: &Section, totem: &Section, remarks: &mut Remarks) {
    let timers: Vec<_> = totem
        .entries
        .iter()
        .filter(|entry| TIMERS.contains(&entry.key.as_str()))
        .collect();
    if let Some(first) = timers.first() {
        let names: Vec<&str> = timers.iter().map(|entry| entry.key.as_str()).collect();
        let message = format!(
            "{} left out: all timers follow from the detection time",
            names.join(", ")
        );
        remarks.say(first.line, message);
    }
    let crypto = ["secauth", "crypto_cipher", "crypto_hash"];
    let is_open = |entry: &corosync::Entry| ["none", "off", "no"].contains(&entry.value.as_str());
    let open = crypto.into_iter().filter_map(|key| totem.get(key));
    if let Some(entry) = open.into_iter().find(|entry| is_open(entry)) {
        let message = "nodes always encrypt and authenticate what they say: make a key with \
                       `cman_tool keygen` and copy it to every node";
        remarks.say(entry.line, message);
    }
    for entry in &totem.entries {
        let key = entry.key.as_str();
        let message = match key {
            "transport" if entry.value == "udp" => {
                "nodes send to each other's addresses; multicast is not used".to_owned()
            }
            "transport" => continue,
            "crypto_cipher" | "crypto_hash" | "secauth" | "crypto_model" => continue,
            "keyfile" | "key" | "knet_pmtud_interval" | "knet_mtu" => continue,
            "rrp_mode" | "link_mode" => continue,
            _ if TIMERS.contains(&key) || SETTLED.contains(&key) => continue,
            _ => format!("{key} has no equivalent"),
        };
        remarks.say(entry.line, message);
    }
    for section in &root.children {
        let message = match section.name.as_str() {
            "totem" | "quorum" | "nodelist" | "uidgid" | "qb" | "aisexec" | "amf" => continue,
            "logging" => {
                if section
                    .get("to_logfile")
                    .is_some_and(corosync::Entry::is_on)
                {
                    "the daemons log to the journal: journalctl -u cmand -u fenced -u dlm_controld"
                        .to_owned()
                } else {
                    continue;
                }
            }
            "service" => "what this section starts is started by systemd".to_owned(),
            "resources" | "system" => format!(
                "{} has no equivalent; the units of the daemons have a watchdog",
                section.name
            ),
            other => format!("the section {other} has no equivalent"),
        };
        remarks.say(section.line, message);
    }
}

#[cfg(test)]
mod tests;
