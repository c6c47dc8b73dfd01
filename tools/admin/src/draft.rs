// SPDX-License-Identifier: GPL-2.0-only
//! The options of `cman_tool init` that shape a configuration, and its commented text.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cluster_cli::Failure;
use cmand_config as config;
use cmand_config::Edit;
use cmand_config::Node;
use cmand_config::stock_timing;
use toml_writer::ToTomlValue;
use toml_writer::TomlStringBuilder;
use witness_core::Enrolment;
use witness_core::escrow;

use crate::pushes::Step;

/// Where the agent's secrets are on every node.
pub const SECRETS: &str = "/etc/cluster/fence.options";

/// The `config_version` of a new cluster.
pub(crate) const FIRST_VERSION: u32 = 1;

/// A host pauses its guests for seconds during snapshots and migrations.
const GUEST_DETECTION_MS: u32 = 10_000;

/// Agents of clouds, which answer a query at once, but may need minutes to stop an instance.
const CLOUD_AGENTS: [&str; 8] = [
    "fence_aliyun",
    "fence_aws",
    "fence_azure_arm",
    "fence_compute",
    "fence_gce",
    "fence_ibm_powervs",
    "fence_ibm_vpc",
    "fence_openstack",
];

/// chrony slews a clock by up to 8.3 %.
const DRIFT_PERCENT: u8 = 10;

/// Stands for the UUID of a disk that is not formatted yet.
pub(crate) fn unknown_uuid(place: usize) -> String {
    format!("00000000-0000-0000-0000-{place:012}")
}

/// How a new cluster detects failures and fences.
#[derive(Debug, Args)]
pub struct Settings {
    /// Fence with this agent, such as fence_ipmilan
    #[arg(long, value_name = "AGENT", value_parser = crate::network::name)]
    agent: Option<String>,
    /// An option of the agent for all nodes; may be repeated. With DEVICE.KEY, here and in --each,
    /// a node has several devices, such as one for each power supply
    #[arg(
        short = 'o',
        long = "option",
        value_name = "KEY=VALUE",
        requires = "agent"
    )]
    options: Vec<Assignment>,
    /// An option of the agent with one value for each node, in their order; may be repeated
    #[arg(long, value_name = "KEY=VALUE,...", requires = "agent")]
    each: Vec<Assignment>,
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

/// A fence option on the command line: `KEY=VALUE` or `DEVICE.KEY=VALUE`.
#[derive(Debug, Clone)]
pub struct Assignment {
    /// With the device, if one is named.
    pub(crate) key: String,
    pub(crate) value: String,
}

impl FromStr for Assignment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected KEY=VALUE";
        let (key, value) = text.split_once('=').ok_or(EXPECTED)?;
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if key.is_empty() || !key.chars().all(is_plain) || value.contains(char::is_control) {
            return Err(EXPECTED);
        }
        Ok(Self {
            key: key.to_owned(),
            value: value.to_owned(),
        })
    }
}

impl Assignment {
    /// The device, unless the option is for all devices.
    fn device(&self) -> Option<&str> {
        self.key.rsplit_once('.').map(|(device, _)| device)
    }

    /// The key without the device.
    pub(crate) fn bare_key(&self) -> &str {
        self.key.rsplit_once('.').map_or(&self.key, |(_, key)| key)
    }
}

fn lun(text: &str) -> Result<String, &'static str> {
    let is_special = |letter: char| letter.is_control() || ", \"".contains(letter);
    if !text.starts_with('/') || text.contains(is_special) {
        return Err("expected one device file, such as /dev/disk/by-id/wwn-0x...");
    }
    Ok(text.to_owned())
}

/// Refuses secrets and contradictions. A usage error would print the value.
pub(crate) fn check_assignments(all: &[Assignment]) -> Result<()> {
    for option in all {
        let key = &option.key;
        let contradicts = |other: &Assignment| other.key == *key && other.value != option.value;
        ensure!(
            !all.iter().any(contradicts),
            Failure::new(format!("{key} has two values")).next(format!(
                "for several devices, write DEVICE.{key}=VALUE for each"
            ))
        );
        ensure!(
            !config::is_secret(option.bare_key()),
            Failure::new("other users can see a command's arguments")
                .next(format!("put {key} into a file, and use --secrets"))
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

fn quoted(text: &str) -> String {
    TomlStringBuilder::new(text).as_basic().to_toml_value()
}

/// The options for one device. Its own override those for all.
fn of_device<'a>(device: &str, all: &'a [Assignment]) -> BTreeMap<&'a str, &'a str> {
    let common = all.iter().filter(|option| option.device().is_none());
    let own = all.iter().filter(|option| option.device() == Some(device));
    common
        .chain(own)
        .map(|option| (option.bare_key(), option.value.as_str()))
        .collect()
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
        let paths = self
            .options
            .iter()
            .map(|option| PathBuf::from(&option.value));
        paths
            .filter(|path| path.starts_with("/etc/cluster"))
            .collect()
    }

    /// The configuration, without a witness. `uuids` are those of the disks.
    pub(crate) fn text(&self, name: &str, nodes: &[NewNode], uuids: &[String]) -> Result<String> {
        check_assignments(&self.options)?;
        check_assignments(&self.each)?;
        let (detection_ms, reason) = self.detection(nodes);
        let mut text = format!(
            "# See cluster.toml(5). Change this file with `cman_tool config edit`.\n\n\
             [cluster]\nname = {}\nconfig_version = {FIRST_VERSION}\n\
             # A node that is silent for this long is fenced.{reason}\n\
             detection_ms = {detection_ms}\n",
            quoted(name)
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
        if self.has_tie_delay(nodes.len()) {
            text += &format!(
                "# In a fence race, the node that is not preferred waits for this long.\n\
                 tie_delay_ms = {}\n",
                stock_timing::tie_delay_ms(0, detection_ms)
            );
        }
        text += &self.storage(&nodes[0]);
        for (place, node) in nodes.iter().enumerate() {
            text += &self.node(place, node, nodes.len())?;
            if !self.luns.is_empty() {
                text += "[[node.fence]]\nname = \"reservation\"\n";
                text += "devices = [ { device = \"san\" } ]\n";
            }
        }
        text.extend(self.devices().into_iter().map(|name| self.device(name)));
        Ok(text + &self.watchdog(uuids))
    }

    /// Fails unless the options name a way to fence.
    pub(crate) fn require_fencing(&self) -> Result<()> {
        ensure!(
            !self.has_only_reservations() || !self.luns.is_empty(),
            Failure::new("a cluster needs a way to fence a failed node").next(
                "add --agent for a power device or a hypervisor, --watchdog, --disk for poison \
                 pills, or --reserve for SCSI or NVMe reservations; see `cman_tool init --help`"
            )
        );
        Ok(())
    }

    /// Whether nothing but reservations would fence a node.
    pub(crate) fn has_only_reservations(&self) -> bool {
        self.agent.is_none() && self.watchdog.is_none() && self.disks.is_empty()
    }

    fn storage(&self, first: &NewNode) -> String {
        let text = format!(
            "\n[storage]\n# Fence a node whose storage stalls for this long while a peer's works.\n\
             timeout_s = {}\n",
            cmand_config::Storage::USUAL_TIMEOUT_S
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

    /// Whether a pair's fencing takes about as long as a query of its devices. A cloud, or a device
    /// that needs a longer timeout, switches far more slowly, and no query has the `delay`.
    fn has_tie_delay(&self, node_count: usize) -> bool {
        let mut options = self.options.iter().chain(&self.each);
        let is_cloud = |agent: &str| CLOUD_AGENTS.iter().any(|name| agent.ends_with(name));
        node_count == 2
            && self.agent.as_deref().is_some_and(|agent| !is_cloud(agent))
            && self
                .agent_timeout
                .is_none_or(|seconds| seconds <= config::FENCE_TIMEOUT_S)
            && !options.any(|option| option.bare_key() == "delay")
    }

    /// The detection time, and a remark on it.
    fn detection(&self, nodes: &[NewNode]) -> (u32, &'static str) {
        let may_be_paused = nodes.iter().any(|node| node.is_guest) && !self.allow_guest;
        let mut default = stock_timing::detection_ms(nodes.len());
        let mut reason = "";
        if may_be_paused {
            default = default.max(GUEST_DETECTION_MS);
            reason = " Hosts pause their guests for seconds.";
        }
        (self.detection_ms.unwrap_or(default), reason)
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
        let all = self.options.iter().chain(&self.each);
        let named = BTreeSet::from_iter(all.filter_map(Assignment::device));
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
        if fence_device::can_ask_early(agent) {
            text += "# A node that this device reports as off is fenced without a timeout.\n\
                     ask_early = true\n";
        }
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
        text += &format!("drift_percent = {DRIFT_PERCENT} # covers chrony's fastest slew\n");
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
    let ip = address.ip();
    let sealed = escrow::seal(cluster_key, enrolment.id, &enrolment.key);
    ensure!(
        !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()),
        "{ip} is a link-local address, which needs an interface on each node; use another address"
    );
    let superseded = edit.set_witness(&ip.to_string(), address.port(), enrolment.id.0, &sealed);
    let new = Step::new(edit.to_string()).context("the configuration would be invalid")?;
    if let Some(Node { name, .. }) = new.config.witness_host() {
        bail!("{ip} is an address of {name}, so both would fail together; use another machine");
    }
    Ok(superseded)
}
