// SPDX-License-Identifier: GPL-2.0-only
//! The options of `cman_tool init` that shape a configuration, and its commented text.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cmand_config as config;
use cmand_config::Edit;
use cmand_config::Node;
use cmand_config::stock_timing;
use witness_core::Enrolment;
use witness_core::escrow;

use crate::pushes::Step;

/// Where the agent's secrets are on every node.
pub const SECRETS: &str = "/etc/cluster/fence.options";

/// The `config_version` of a new cluster.
pub(crate) const FIRST_VERSION: u32 = 1;

/// A host pauses its guests for seconds during snapshots and migrations.
const GUEST_DETECTION_MS: u32 = 10_000;

/// Longer than the failover of an array's controller, and than iSCSI's default timeout of 120 s.
const STORAGE_TIMEOUT_S: u32 = 180;

/// Stands for the UUID of a disk that is not formatted yet.
pub(crate) fn unknown_uuid(place: usize) -> String {
    format!("00000000-0000-0000-0000-{place:012}")
}

/// How a new cluster detects failures and fences.
#[derive(Debug, Args)]
pub struct Settings {
    /// Fence with this agent, such as fence_ipmilan
    #[arg(long, value_name = "AGENT", value_parser = crate::network::name,
          required_unless_present_any = ["watchdog", "disks", "luns"])]
    agent: Option<String>,
    /// An option of the agent for all nodes; may be repeated. With DEVICE.KEY, here and in --each,
    /// a node has several devices, such as one for each power supply
    #[arg(short = 'o', long = "option", value_name = "KEY=VALUE", value_parser = pair,
          requires = "agent")]
    options: Vec<(String, String)>,
    /// An option of the agent with one value for each node, in their order; may be repeated
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = pair, requires = "agent")]
    each: Vec<(String, String)>,
    /// File with the agent's passwords as KEY=VALUE lines, or - for standard input
    #[arg(long, value_name = "FILE", requires = "agent")]
    pub secrets: Option<PathBuf>,
    /// Timeout of the agent [default: 30]
    #[arg(long, value_name = "SECONDS", requires = "agent")]
    agent_timeout: Option<u32>,
    /// Fence by reservations, after any agent, on this shared LUN and on all that come into use
    #[arg(long = "reserve", value_name = "DEVICE", value_parser = lun)]
    luns: Vec<String>,
    /// Fence with the watchdog, after any agent; IDENTITY selects it by its driver's name
    #[arg(long, value_name = "IDENTITY", require_equals = true)]
    watchdog: Option<Option<String>>,
    /// Format this blank shared disk for poison pills, and use the watchdog; up to three
    #[arg(long = "disk", value_name = "DEVICE")]
    pub(crate) disks: Vec<String>,
    /// Use the watchdog of virtual machines, which must then never be paused or migrated
    #[arg(long)]
    allow_guest: bool,
    /// Silence after which a node has failed [default: as corosync, such as 8030 for three nodes;
    /// at least 10000 for virtual machines]
    #[arg(long, value_name = "MS")]
    detection_ms: Option<u32>,
}

pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let is_valid =
        !key.is_empty() && key.chars().all(is_plain) && !value.contains(char::is_control);
    is_valid
        .then(|| (key.to_owned(), value.to_owned()))
        .ok_or("expected KEY=VALUE".to_owned())
}

fn lun(text: &str) -> Result<String, &'static str> {
    let is_valid =
        text.starts_with('/') && !text.contains(|it: char| it.is_control() || ", \"".contains(it));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected one device file, such as /dev/disk/by-id/wwn-0x...")
}

/// Refuses secrets and contradictions. A usage error would print the value.
pub(crate) fn check_pairs(pairs: &[(String, String)]) -> Result<()> {
    for (key, value) in pairs {
        ensure!(
            pairs.iter().all(|it| it.0 != *key || it.1 == *value),
            "{key} has two values; for several devices, write DEVICE.{key}=VALUE for each"
        );
        ensure!(
            !config::is_secret(key.rsplit('.').next().unwrap_or(key)),
            "other users can see a command's arguments; put {key} into a file, and use --secrets"
        );
    }
    Ok(())
}

/// A node of a new cluster.
#[derive(Debug)]
pub(crate) struct NewNode {
    pub(crate) name: String,
    /// By link.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) is_in_tree: bool,
    pub(crate) is_guest: bool,
}

/// A JSON string without control characters is a TOML string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The options for one device. Its own override those for all.
fn of_device<'a>(device: &str, pairs: &'a [(String, String)]) -> BTreeMap<&'a str, &'a str> {
    let common = pairs
        .iter()
        .filter(|it| !it.0.contains('.'))
        .map(|it| (&*it.0, &*it.1));
    let own = pairs.iter().filter_map(|(key, value)| {
        Some((
            key.rsplit_once('.').filter(|it| it.0 == device)?.1,
            &**value,
        ))
    });
    common.chain(own).collect()
}

fn assignments<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs
        .into_iter()
        .map(|(key, value)| format!("{key} = {}", quoted(value)));
    Vec::from_iter(pairs).join(", ")
}

impl Settings {
    /// The files in `/etc/cluster` that options name, such as an agent's ssh key.
    #[must_use]
    pub fn named_files(&self) -> Vec<PathBuf> {
        let paths = self.options.iter().map(|(_, value)| PathBuf::from(value));
        paths.filter(|it| it.starts_with("/etc/cluster")).collect()
    }

    /// The configuration, without a witness. `uuids` are those of the disks.
    pub(crate) fn text(&self, name: &str, nodes: &[NewNode], uuids: &[String]) -> Result<String> {
        check_pairs(&self.options)?;
        check_pairs(&self.each)?;
        let mut text = format!(
            "# See cluster.toml(5). Change this file with `cman_tool config edit`.\n\n\
             [cluster]\nname = {}\nconfig_version = {FIRST_VERSION}\n{}",
            quoted(name),
            self.detection(nodes)
        );
        if nodes.len() == 2 {
            text += "\n[quorum]\n# One node continues alone once it has fenced the other.\n\
                     two_node = true\n";
        }
        text += &format!(
            "\n[fence]\n# A starting cluster fences a node that is missing for this long.\n\
             post_join_delay_ms = {}\n",
            stock_timing::POST_JOIN_DELAY_MS
        );
        text += &self.storage(&nodes[0]);
        for (place, node) in nodes.iter().enumerate() {
            text += &self.node(place, node, nodes.len())?;
            if !self.luns.is_empty() {
                text += "[[node.fence]]\nname = \"reservation\"\n";
                text += "devices = [ { device = \"san\" } ]\n";
            }
        }
        text.extend(self.devices().into_iter().map(|it| self.device(it)));
        Ok(text + &self.watchdog(uuids))
    }

    /// Whether nothing but reservations would fence a node.
    pub(crate) fn has_only_reservations(&self) -> bool {
        self.agent.is_none() && self.watchdog.is_none() && self.disks.is_empty()
    }

    fn storage(&self, first: &NewNode) -> String {
        let text = format!(
            "\n[storage]\n# Fence a node whose storage stalls for this long while a peer's works.\n\
             timeout_s = {STORAGE_TIMEOUT_S}\n"
        );
        if self.luns.is_empty() {
            return text;
        }
        format!(
            "{text}self_reboot = true # a node that has lost its keys reboots and returns\n\n\
             [[fence_device]]\nname = \"san\"\nagent = \"{}\"\n\
             # Further LUNs are protected when they come into use.\n\
             # The salt tells the keys from those of other clusters. Never change it.\n\
             options = {{ devices = {}, salt = {} }}\n",
            fence_device::RESERVATION,
            quoted(&self.luns.join(",")),
            quoted(&format!("{}@{}", first.name, first.addresses[0]))
        )
    }

    fn detection(&self, nodes: &[NewNode]) -> String {
        let is_paused = nodes.iter().any(|it| it.is_guest) && !self.allow_guest;
        let stock_ms = stock_timing::detection_ms(nodes.len());
        let (default, reason) = match is_paused {
            true => (
                stock_ms.max(GUEST_DETECTION_MS),
                " Hosts pause their guests for seconds.",
            ),
            false => (stock_ms, ""),
        };
        let detection_ms = self.detection_ms.unwrap_or(default);
        format!(
            "# A node that is silent for this long is fenced.{reason}\ndetection_ms = {detection_ms}\n"
        )
    }

    fn node(&self, place: usize, node: &NewNode, count: usize) -> Result<String> {
        let mut text = format!(
            "\n[[node]]\nid = {}\nname = {}\n",
            place + 1,
            quoted(&node.name)
        );
        for (link, address) in node.addresses.iter().enumerate() {
            let key = if link == 0 {
                "address".to_owned()
            } else {
                format!("ring{link}_addr")
            };
            text += &format!("{key} = \"{address}\"\n");
        }
        if node.is_in_tree {
            text += "wire = \"in-tree\" # it has the kernel's own dlm.ko\n";
        }
        if self.agent.is_none() {
            return Ok(text);
        }
        let mut uses = Vec::new();
        for device in self.devices() {
            let mut own = vec![("device", device)];
            for (key, list) in of_device(device, &self.each) {
                let values = Vec::from_iter(list.split(','));
                ensure!(
                    values.len() == count,
                    "--each {key} needs {count} values, one for each node"
                );
                ensure!(
                    !values[place].trim().is_empty(),
                    "--each {key} has no value for {}",
                    node.name
                );
                own.push((key, values[place].trim()));
            }
            uses.push(format!("{{ {} }}", assignments(own)));
        }
        Ok(format!(
            "{text}[[node.fence]]\nname = \"agent\"\ndevices = [ {} ]\n",
            uses.join(", ")
        ))
    }

    /// The names of the agent's devices.
    fn devices(&self) -> BTreeSet<&str> {
        let keys = self.options.iter().chain(&self.each);
        let named = BTreeSet::from_iter(keys.filter_map(|it| Some(it.0.rsplit_once('.')?.0)));
        if named.is_empty() {
            ["fence"].into()
        } else {
            named
        }
    }

    fn device(&self, name: &str) -> String {
        let Some(agent) = &self.agent else {
            return String::new();
        };
        let mut text = format!(
            "\n[[fence_device]]\nname = \"{name}\"\nagent = {}\n\
             # Every node checks the device at this interval, for `cman_tool health`.\n\
             monitor_s = 300\n",
            quoted(agent)
        );
        let options = of_device(name, &self.options);
        if !options.is_empty() {
            text += &format!("options = {{ {} }}\n", assignments(options));
        }
        if let Some(seconds) = self.agent_timeout {
            text += &format!("timeout_s = {seconds}\n");
        }
        if self.secrets.is_some() {
            text += &format!("options_file = \"{SECRETS}\"\n");
        }
        text
    }

    fn watchdog(&self, uuids: &[String]) -> String {
        if self.watchdog.is_none() && self.disks.is_empty() {
            return String::new();
        }
        let mut text =
            "\n# A node is reset by its watchdog when its lease ends.\n[watchdog]\n".to_owned();
        if let Some(Some(identity)) = &self.watchdog {
            text += &format!("identity = {}\n", quoted(identity));
        }
        if self.allow_guest {
            text += "allow_guest = true # never pause, snapshot or migrate a node\n";
        }
        let disks = self.disks.iter().zip(uuids);
        let disks = disks
            .map(|(path, uuid)| format!("  {{ path = {}, uuid = \"{uuid}\" }},\n", quoted(path)));
        if !self.disks.is_empty() {
            text += &format!("disks = [\n{}]\n", String::from_iter(disks));
        }
        text
    }
}

/// Adds or replaces the witness, and returns the keys that it supersedes.
pub fn set_witness(
    edit: &mut Edit,
    address: SocketAddr,
    enrolment: &Enrolment,
    cluster_key: &[u8],
) -> Result<Vec<&'static str>> {
    let (ip, sealed) = (
        address.ip(),
        escrow::seal(cluster_key, enrolment.id, &enrolment.key),
    );
    ensure!(
        !matches!(ip, IpAddr::V6(it) if it.is_unicast_link_local()),
        "{ip} is a link-local address, which needs an interface on each node; use another address"
    );
    let superseded = edit.set_witness(&ip.to_string(), address.port(), enrolment.id.0, &sealed);
    let new = Step::new(edit.to_string()).context("the configuration would be invalid")?;
    if let Some(Node { name, .. }) = new.config.witness_host() {
        bail!("{ip} is an address of {name}, so both would fail together; use another machine");
    }
    Ok(superseded)
}
