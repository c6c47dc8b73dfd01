// SPDX-License-Identifier: GPL-2.0-only
//! What a `corosync.conf` asks of a cluster that follows it.
//!
//! Nobody reads remarks here, so a setting that the import would weaken with a remark is an error.
//! Unknown keys are ignored, as corosync ignores them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::PathBuf;

use cmand_config::Config;
use cmand_config::DETECTION_MS_MAX;
use cmand_config::Layout;
use cmand_config::Node;

use crate::corosync;
use crate::document::Item;
use crate::document::Settings;
use crate::draft::Draft;
use crate::machine::Machine;
use crate::machine::ThisMachine;
use crate::remarks::Remarks;
use crate::review;
use crate::source::Malformed;
use crate::source::Origin;
use crate::source::Place;
use crate::toml;

/// Settings that a witness supersedes.
const TIE_RULES: [&str; 3] = ["two_node", "auto_tie_breaker", "auto_tie_breaker_node"];

/// The keys of `totem` and its interfaces that take effect, or ask for what cmand always does.
const USED_KEYS: &str = "cluster_name cluster_uuid config_version consensus crypto_cipher \
    crypto_hash crypto_model ip_dscp ip_version keyfile knet_link_priority linknumber mcastport \
    ringnumber secauth token token_coefficient transport version";

/// The meaning of a `corosync.conf`.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The nodes, links, votes and timeout.
    pub layout: Layout,
    /// `keyfile`, if it is set.
    pub key_file: Option<PathBuf>,
    /// Whether it has a quorum device.
    pub has_device: bool,
    /// The settings that have no effect, although access, quorum or fencing may depend on them.
    pub ineffective: Vec<&'static str>,
    /// The other keys of `totem` and `system` that have no effect, such as tuning and misspellings.
    unused_keys: BTreeSet<String>,
    /// What else corosync would do differently with this file.
    pub caveats: Vec<&'static str>,
    /// The line of each node.
    node_lines: BTreeMap<u32, usize>,
    root: Item,
}

impl Proposal {
    /// Reads a file for a cluster with this configuration. A quorum device has no effect; a
    /// witness takes its place. `None` stands for a new configuration.
    ///
    /// # Errors
    /// The first error, as `line N: REASON`.
    pub fn parse(bytes: &[u8], active: Option<&Config>) -> Result<Self, String> {
        Self::read(bytes, active, &ThisMachine::default())
            .map_err(|error| format!("line {}: {}", error.place.line.max(1), error.message))
    }

    pub(crate) fn read(
        bytes: &[u8],
        active: Option<&Config>,
        machine: &dyn Machine,
    ) -> Result<Self, Malformed> {
        let mut root = corosync::parse(bytes)?;
        check_complete(&root, bytes)?;
        // A stored configuration can have IPv4 addresses for names that have both kinds, and the
        // node must stay on its peers' network.
        let uses_ipv4 = |node: &Node| node.addresses().all(|it| it.1.is_ipv4());
        if active.is_some_and(|it| it.nodes.iter().all(uses_ipv4))
            && setting(&root, "totem", "ip_version").is_none()
        {
            let default = corosync::parse(b"totem {\nip_version: ipv4-6\n}")?;
            root.children.extend(default.children);
        }
        let has_witness = active.is_some_and(|it| it.quorum.witness.is_some());
        let has_device = root
            .named("quorum")
            .any(|it| it.named("device").next().is_some());
        for quorum in root.children.iter_mut().filter(|it| it.name == "quorum") {
            quorum.children.retain(|item| match item.name.as_str() {
                "device" | "expected_votes" => !has_device,
                // corosync does not combine these with a device either.
                name => !((has_witness || has_device) && TIE_RULES.contains(&name)),
            });
        }
        let (mut draft, mut remarks) = (Draft::default(), Remarks::default());
        draft.ignores_consensus = active.is_some_and(|config| !config.groupd.includes_consensus);
        corosync::translate(&root, machine, &mut draft, &mut remarks);
        review::nodes(&draft, &mut remarks);
        if let Some(todo) = remarks.into_sorted().into_iter().find(|it| it.open) {
            return Err(todo.place.malformed(todo.message));
        }
        // corosync ignores `two_node` in other clusters, and crmsh relies on that.
        if draft.nodes.iter().filter(|node| node.votes > 0).count() != 2 {
            draft.quorum.retain(|(key, _)| *key != "two_node");
        }
        check_honoured(&root, &draft)?;
        let body = toml::body(&draft);
        let config = cmand_config::parse(&body).map_err(|errors| {
            locate(&body, errors[0].line, &root, &draft).malformed(errors[0].message.as_str())
        })?;
        Ok(Self {
            layout: Layout::of(&config),
            has_device,
            ineffective: ineffective(&root),
            unused_keys: unused_keys(&root),
            caveats: caveats(&root),
            key_file: setting(&root, "totem", "keyfile").map(|item| item.peek().into()),
            node_lines: draft
                .nodes
                .iter()
                .map(|it| (it.id, it.place.line))
                .collect(),
            root,
        })
    }

    /// The deviations from this file that endanger nothing, as sentences without a full stop.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.unused_keys.is_empty() {
            let keys = Vec::from_iter(self.unused_keys.iter().cloned()).join(", ");
            notes.push(format!(
                "These keys of corosync.conf have no effect: {keys}"
            ));
        }
        if self.layout.detection_ms == DETECTION_MS_MAX {
            notes.push(format!(
                "The timeout is {DETECTION_MS_MAX} ms, even if corosync.conf asks for more"
            ));
        }
        notes
    }

    /// The first difference from a layout, as `line N: CHANGE`.
    #[must_use]
    pub fn difference(&self, old: &Layout) -> Option<String> {
        let new = &self.layout;
        let at = |section, key| place(&self.root, section, key).line;
        let changed = new
            .nodes
            .iter()
            .find(|(id, it)| old.nodes.get(id) != Some(it));
        let mut gone = old.nodes.iter().filter(|it| !new.nodes.contains_key(it.0));
        let (line, change) = if new.name != old.name {
            let change = format!("the cluster is named {}, not {}", old.name, new.name);
            (at("totem", "cluster_name"), change)
        } else if let Some((_, node)) = gone.next() {
            (at("nodelist", ""), format!("node {} is removed", node.name))
        } else if let Some((id, node)) = changed {
            let how = old.nodes.get(id).map_or("new", |_| "changed");
            (self.node_lines[id], format!("node {} is {how}", node.name))
        } else if new.detection_ms != old.detection_ms {
            let (old, new) = (old.detection_ms, new.detection_ms);
            let change = format!("the timeout changes from {old} to {new} ms");
            (at("totem", "token"), change)
        } else if (new.port, &new.priorities) != (old.port, &old.priorities) {
            let change = "a link's port or priority changes".to_owned();
            (at("totem", "interface"), change)
        } else if new != old {
            (at("quorum", ""), "the quorum options change".to_owned())
        } else {
            return None;
        };
        Some(format!("line {line}: {change}"))
    }
}

fn setting<'a>(root: &'a Item, section: &'a str, key: &str) -> Option<&'a Item> {
    Settings::last_wins(&Vec::from_iter(root.named(section))).get(key)
}

/// The place of an item in a section, or else of that section.
fn place(root: &Item, section: &str, name: &str) -> Place {
    let items = root.named(section).flat_map(|section| &section.children);
    let item = items.filter(|item| item.name == name).last();
    item.or(root.named(section).next()).unwrap_or(root).place
}

fn has_value(root: &Item, section: &str, key: &str, value: &str) -> bool {
    setting(root, section, key).is_some_and(|item| item.peek() == value)
}

fn ineffective(root: &Item) -> Vec<&'static str> {
    let has_section = |name| root.named(name).next().is_some();
    let mut all = Vec::new();
    if has_section("uidgid") {
        all.push("uidgid has no effect; move it to a file in /etc/corosync/uidgid.d");
    }
    if setting(root, "totem", "ip_dscp")
        .is_some_and(|item| cmand_config::dscp::parse(item.peek()).is_none())
    {
        all.push("ip_dscp has no effect; use a number up to 63, or a name such as cs6 or ef");
    }
    if has_section("nozzle") {
        all.push("nozzle has no effect; there is no virtual network device");
    }
    if has_section("resources") {
        all.push("resources has no effect; nothing feeds its watchdog");
    }
    if has_value(root, "quorum", "allow_downscale", "1") {
        all.push("allow_downscale has no effect");
    }
    if has_value(root, "quorum", "expected_votes_tracking", "1") {
        all.push("expected_votes_tracking has no effect");
    }
    all
}

fn unused_keys(root: &Item) -> BTreeSet<String> {
    let interfaces = root
        .named("totem")
        .flat_map(|totem| totem.named("interface"));
    let sections = root
        .named("totem")
        .chain(interfaces)
        .chain(root.named("system"));
    let is_used = |item: &Item| {
        let is_passive = item.name == "link_mode" && item.peek() == "passive";
        is_passive || USED_KEYS.split_whitespace().any(|key| key == item.name)
    };
    let unused = sections
        .flat_map(Item::settings)
        .filter(|item| !is_used(item));
    unused.map(|item| item.name.clone()).collect()
}

fn caveats(root: &Item) -> Vec<&'static str> {
    let mut all = Vec::new();
    if has_value(root, "logging", "to_logfile", "yes") {
        all.push("the daemons log to the journal, not to logfile");
    }
    if has_value(root, "quorum", "last_man_standing", "1") {
        all.push("last_man_standing implies wait_for_all, and disables auto_tie_breaker");
    }
    all
}

/// A file that is cut off between two sections has a valid syntax.
fn check_complete(root: &Item, bytes: &[u8]) -> Result<(), Malformed> {
    let end = Origin::Corosync.at(bytes.trim_ascii_end().split(|it| *it == b'\n').count());
    for (section, key) in [
        ("totem", "cluster_name"),
        ("nodelist", "node"),
        ("quorum", "provider"),
    ] {
        let mut items = root.named(section).flat_map(|section| &section.children);
        if !items.any(|item| item.name == key) {
            let message =
                format!("there is no {key} in a {section} section; is the file truncated?");
            return Err(end.malformed(message));
        }
    }
    Ok(())
}

/// Refuses what cmand cannot do.
fn check_honoured(root: &Item, draft: &Draft) -> Result<(), Malformed> {
    if let Some(key) = setting(root, "totem", "key") {
        return Err(key
            .place
            .malformed("a key in this file is not supported; use authkey"));
    }
    // An id that the import chooses could change with the next edit.
    if let Some(node) = draft.nodes.iter().find(|node| node.old_ids != [node.id]) {
        let limit = cmand_config::NODE_ID_MAX;
        let message = format!("node {} needs a nodeid from 1 to {limit}", node.name);
        return Err(node.place.malformed(message));
    }
    let has = |key| draft.has_quorum_option(key);
    if let Some(item) = setting(root, "quorum", "wait_for_all")
        && !has("wait_for_all")
        && (has("two_node") || has("last_man_standing"))
    {
        return Err(item.place.malformed(
            "two_node and last_man_standing need wait_for_all, or two nodes that start apart \
             would both be quorate; remove this line, and start one node alone with \
             `pcs quorum unblock`",
        ));
    }
    let votes: u64 = draft.nodes.iter().map(|node| u64::from(node.votes)).sum();
    if let Some(item) = setting(root, "quorum", "expected_votes")
        && item.peek().parse() != Ok(votes)
        && draft.cluster.iter().all(|it| it.0 != "expected_votes")
    {
        return Err(item.place.malformed(format!(
            "expected_votes must be at least the nodes' {votes} votes, or two partitions could \
             both be quorate, and less than twice as many"
        )));
    }
    Ok(())
}

/// The place in the file from which a line of the translation comes.
fn locate(body: &str, line: usize, root: &Item, draft: &Draft) -> Place {
    let headers = Vec::from_iter(body.lines().take(line).filter(|it| it.starts_with('[')));
    let nodes = headers.iter().filter(|it| **it == "[[node]]").count();
    match headers.last() {
        Some(&"[[node]]") => draft.nodes[nodes - 1].place,
        Some(&"[quorum]") => place(root, "quorum", ""),
        Some(_) | None => place(root, "totem", ""),
    }
}
