// SPDX-License-Identifier: GPL-2.0-only
//! The configuration that the translators build, before it is written as TOML.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_config as config;
use cmand_config::Action;
use fence_agent::Kind;

use super::source::Place;

/// The longest timeout of a fence device or method that cluster.toml accepts.
pub(super) const TIMEOUT_S_MAX: u32 = 3600;

/// Options of a fence agent.
pub(super) type Options = BTreeMap<String, String>;

/// The keys of a section, with their values in TOML syntax.
pub(super) type Table = Vec<(&'static str, String)>;

/// A cluster.toml under construction.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) cluster: Table,
    pub(super) quorum: Table,
    pub(super) fence: Table,
    pub(super) dlm: Table,
    pub(super) groupd: Table,
    pub(super) watchdog: Table,
    /// Whether the result gets a `[watchdog]` in place of sbd.
    pub(super) replaces_sbd: bool,
    /// The cluster takes only corosync's token timeout, because it lacks `include_consensus`.
    pub(super) ignores_consensus: bool,
    /// How Pacemaker used sbd. `None` without a CIB.
    pub(super) sbd: Option<SbdUse>,
    /// Whether a TO DO asks for a `[witness]` in place of a quorum device.
    pub(super) awaits_witness: bool,
    /// Shell commands that adapt Pacemaker's CIB to this configuration.
    pub(super) cib_commands: Vec<String>,
    /// `None`: the default.
    pub(super) detection_ms: Option<u32>,
    /// The priorities that are not the default, by link.
    pub(super) link_priorities: BTreeMap<u8, u32>,
    pub(super) nodes: Vec<Node>,
    pub(super) devices: Vec<Device>,
    /// The head start that the preferred node had in a fence race, apart from method delays.
    pub(super) head_start_ms: u32,
}

/// What the CIB says about sbd.
#[derive(Debug, Default)]
pub(super) struct SbdUse {
    /// The disks of each resource that writes pills; none if it takes them from sbd's file.
    pub(super) pill_resources: Vec<DiskList>,
    /// How long Pacemaker waited for a node's watchdog, in milliseconds.
    pub(super) watchdog_wait: Option<(Place, u64)>,
}

/// The pill disks that one setting names.
#[derive(Debug, Clone)]
pub(super) struct DiskList {
    pub(super) place: Place,
    pub(super) paths: BTreeSet<String>,
}

impl DiskList {
    pub(super) fn new<'a>(place: Place, paths: impl Iterator<Item = &'a str>) -> Self {
        let paths = paths.map(str::trim).filter(|path| !path.is_empty());
        let paths = paths.map(str::to_owned).collect();
        Self { place, paths }
    }
}

/// A `[[node]]`.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) place: Place,
    pub(super) id: u32,
    /// The ids by which the CIB and dlm.conf may refer to it.
    pub(super) old_ids: Vec<u32>,
    pub(super) name: String,
    /// Whether `name` is a placeholder.
    pub(super) is_unnamed: bool,
    /// Its address on each link.
    pub(super) addresses: BTreeMap<u8, String>,
    pub(super) votes: u32,
    pub(super) weight: Option<u32>,
    pub(super) wins_ties: bool,
    /// How long Pacemaker waited before it fenced this node through sbd.
    pub(super) sbd_delay_ms: u32,
    pub(super) methods: Vec<Method>,
}

/// A `[[node.fence]]`.
#[derive(Debug, Default)]
pub(super) struct Method {
    pub(super) name: String,
    pub(super) uses: Vec<Use>,
    /// The number of attempts and the timeout in seconds of all together; `None`: one attempt.
    pub(super) retries: Option<(u32, u32)>,
    pub(super) delay_base_ms: u32,
    pub(super) delay_max_ms: u32,
}

/// The use of a device against one node.
#[derive(Debug)]
pub(super) struct Use {
    /// Index into [`Draft::devices`].
    pub(super) device: usize,
    /// `None`: the agent's default.
    pub(super) action: Option<Action>,
    pub(super) options: Options,
}

/// A `[[fence_device]]`.
#[derive(Debug)]
pub(super) struct Device {
    pub(super) place: Place,
    pub(super) name: String,
    pub(super) agent: String,
    pub(super) kind: Kind,
    /// Whether the agent can select the victim by the `nodename` or `node` that fenced adds.
    pub(super) finds_victim: bool,
    pub(super) timeout_s: u32,
    pub(super) monitor_s: Option<u32>,
    pub(super) options: Options,
}

impl Draft {
    /// The configuration in `body`, with the witness that it still lacks; `None` if it is invalid.
    pub(super) fn parse(&self, body: &str) -> Option<config::Config> {
        let witnessed = self.awaits_witness.then(|| with_any_witness(body));
        witnessed.flatten().or_else(|| config::parse(body).ok())
    }

    /// Whether an option of `[quorum]` is switched on.
    pub(super) fn has_quorum_option(&self, key: &str) -> bool {
        self.quorum.iter().any(|(name, _)| *name == key)
    }

    /// Leaves fencing to Pacemaker.
    pub(super) fn disable_fenced(&mut self) {
        self.fence.push(("enabled", "false".to_owned()));
    }

    /// Gives fenced the stock stack's wait at startup, unless dlm.conf has its own.
    pub(super) fn wait_for_late_nodes(&mut self) {
        const KEY: &str = "post_join_delay_ms";
        if self.runs_fenced() && self.fence.iter().all(|(key, _)| *key != KEY) {
            let delay_ms = cmand_config::stock_timing::POST_JOIN_DELAY_MS;
            self.fence.push((KEY, delay_ms.to_string()));
        }
    }

    /// The section `[storage]`, which only fenced reads.
    pub(super) fn storage(&self) -> Table {
        if !self.runs_fenced() {
            return Table::new();
        }
        let mut table = vec![("timeout_s", config::Storage::USUAL_TIMEOUT_S.to_string())];
        let reserves = |device: &Device| ["fence_scsi", "fence_mpath"].contains(&&*device.agent);
        if self.devices.iter().any(reserves) {
            table.push(("self_reboot", "true".to_owned()));
        }
        table
    }

    pub(super) fn runs_fenced(&self) -> bool {
        self.fence.iter().all(|(key, _)| *key != "enabled")
    }

    /// Adds a device under a valid and unique name, and returns its index.
    pub(super) fn add_device(&mut self, mut device: Device) -> usize {
        let taken: Vec<&str> = self.devices.iter().map(|old| old.name.as_str()).collect();
        device.name = unique_name(&device.name, &taken);
        self.devices.push(device);
        self.devices.len() - 1
    }
}

impl Node {
    /// Appends a method under a valid and unique name.
    pub(super) fn add_method(&mut self, mut method: Method) {
        let taken: Vec<&str> = self.methods.iter().map(|old| old.name.as_str()).collect();
        method.name = unique_name(&method.name, &taken);
        self.methods.push(method);
    }
}

/// Whether cluster.toml accepts a character in a name.
pub(super) fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

/// The closest name that cluster.toml accepts.
pub(super) fn valid_name(name: &str) -> String {
    let valid = name
        .chars()
        .map(|c| if is_name_character(c) { c } else { '-' });
    valid.take(config::NAME_LIMIT).collect()
}

pub(super) fn unique_name(wanted: &str, taken: &[&str]) -> String {
    let base = valid_name(wanted);
    let (mut name, mut number) = (base.clone(), 1);
    while taken.iter().any(|other| other.eq_ignore_ascii_case(&name)) {
        number += 1;
        let suffix = format!("-{number}");
        let length = base.len().min(config::NAME_LIMIT - suffix.len());
        name = format!("{}{suffix}", &base[..length]);
    }
    name
}

/// The configuration as it will be after `cman_tool witness add`.
pub(crate) fn with_any_witness(text: &str) -> Option<cmand_config::Config> {
    let mut edit = cmand_config::Edit::of(text).ok()?;
    edit.set_any_witness();
    cmand_config::parse(&edit.to_string()).ok()
}
