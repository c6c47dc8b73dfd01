// SPDX-License-Identifier: GPL-2.0-only
//! `/etc/cluster/cluster.toml`, read by every daemon.
//!
//! [`parse`] reports every mistake with its line, and is pure but for host names (`hosts`);
//! [`load`] reads the file. Unknown keys are mistakes: a misspelt limit must not become a default.
//!
//! Not here: what follows from the values. Timers derived from
//! [`Cluster::detection_ms`] belong to cmand.

mod action;
mod build;
mod changes;
pub mod corosync;
pub mod dscp;
mod edit;
mod fence;
mod groupd;
pub mod host_name;
mod hosts;
mod layout;
mod margins;
mod options;
mod quorum;
mod reader;
pub mod stock_dlm;
pub mod stock_timing;
mod storage;
mod watchdog;
mod witness;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use cmand_quorum::NodeId;
use cmand_quorum::Rule;

pub use action::Action;
pub use changes::Change;
pub use changes::changes;
pub use changes::differ_only_in_votes;
pub use changes::fencing_differs;
pub use edit::Edit;
pub use edit::selectors;
pub use fence::FenceDevice;
pub use fence::FenceMethod;
pub use fence::FenceUse;
pub use groupd::Groupd;
pub use hosts::resolve;
pub use layout::Layout;
pub use layout::Listed;
pub use margins::Margins;
pub use options::Options;
pub use options::OptionsError;
pub use options::is_secret;
pub use quorum::Quorum;
pub use quorum::TieBreaker;
pub use storage::Storage;
pub use watchdog::Watchdog;
pub use witness::Witness;
pub use witness::witness_return_ms;

/// Where the configuration is read from unless a daemon is told otherwise.
pub const PATH: &str = "/etc/cluster/cluster.toml";

/// Where the key is read from unless configured.
pub const KEY_FILE: &str = "/etc/cluster/cluster.key";

/// Most links of a node: as corosync has it.
pub const LINK_LIMIT: usize = 8;

/// Priority of a link unless configured, as corosync has it.
pub const LINK_PRIORITY: u8 = 1;

/// UDP port unless configured; the one this field has always used.
pub const PORT: u16 = 5405;

/// The default UDP port of a quorum witness.
pub const WITNESS_PORT: u16 = 5406;

/// Time after which a silent node is suspected unless configured: long enough
/// for a busy host, short enough that a view without it comes within 2 s.
pub const DETECTION_MS: u32 = 1000;

/// Shortest detection time: five heartbeats of 40 ms, what an ordinary kernel
/// can schedule.
pub const DETECTION_MS_MIN: u32 = 200;

/// Longest detection time; beyond it an operator is faster.
pub const DETECTION_MS_MAX: u32 = 60_000;

/// Time after which a daemon that does not answer, or a lock wire that carries nothing, speaks
/// against a node, unless configured; ten detection times where these are longer. Twice what the
/// service manager waits before it kills a daemon that hangs.
pub const ANSWER_MS: u32 = 30_000;

/// Shortest such time: four detection times, and no less than a busy daemon may need.
pub const ANSWER_MS_MIN: u32 = 5_000;

/// Longest such time, an hour; beyond it an operator is faster.
pub const ANSWER_MS_MAX: u32 = 3_600_000;

/// Most nodes in a cluster. Every node sends to every other one; the view and
/// its acknowledgements fit one datagram up to here.
pub const NODE_LIMIT: usize = 64;

/// Most bytes of a file that cmand can give to other nodes.
pub const FILE_LIMIT: usize = 256 * 1024;

/// Largest node id: the lock manager keeps ids in signed 32-bit fields.
pub const NODE_ID_MAX: u32 = i32::MAX as u32;

/// Longest cluster or node name, bytes; what the lock manager's interfaces take.
pub const NAME_LIMIT: usize = 63;

/// Most votes of one node; sums of 64 such nodes stay far from overflow.
pub const VOTES_MAX: u32 = 1000;

/// Most shares that a node keeps of the directory of who masters what: 64 such nodes are a list
/// that a kernel can have in one piece of memory.
pub const WEIGHT_MAX: u32 = 100;

/// Longest name of a lockspace, bytes; the lock manager takes no more.
pub const LOCKSPACE_LIMIT: usize = 64;

/// Time limit of a fence agent unless configured.
pub const FENCE_TIMEOUT_S: u32 = 30;

/// Delay before nodes never seen are fenced unless configured, as fenced always
/// had it.
pub const POST_JOIN_DELAY_MS: u32 = 6000;

/// Shortest time between two questions whether a fence device answers, seconds: stock agents log in
/// for each, and some devices take one user at a time.
pub const MONITOR_S_MIN: u32 = 10;

/// Longest such time, a day.
pub const MONITOR_S_MAX: u32 = 86_400;

/// Why a virtual machine does not arm its watchdog.
pub const GUEST_REFUSAL: &str = "this is a virtual machine, whose watchdog stands still while it \
    is paused; use a fence agent, or set allow_guest in [watchdog] if it is never paused or \
    migrated";

/// Permission bits that let users read the file who are neither its owner nor of its group.
const FOR_OTHERS: u32 = 0o004;

/// Longest delay that may be configured, a day.
pub const DELAY_MS_MAX: u32 = 86_400_000;

/// Longest delay before a node is fenced, a minute: nobody recovers meanwhile.
pub const FENCE_DELAY_MS_MAX: u32 = 60_000;

/// Unless set otherwise, how often to look for files whose POSIX locks a node keeps and nobody
/// uses, and how long nobody must have used them. As the field's daemon has it.
pub const DROP_RESOURCES_MS: u32 = 10_000;

/// The shortest of these times: below, files would be forgotten between two uses.
pub const DROP_RESOURCES_MS_MIN: u32 = 100;

/// Unless set otherwise, how many such files one message names.
pub const DROP_RESOURCES_COUNT: u32 = 1000;

/// The default of `deadlock_wait_ms`. It gives a holder time to react to its blocking callback.
pub const DEADLOCK_WAIT_MS: u32 = 10_000;

/// The whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The settings of section `[cluster]`.
    pub cluster: Cluster,
    /// The settings of section `[quorum]`.
    pub quorum: Quorum,
    /// Sections `[[node]]`, by ascending id.
    pub nodes: Vec<Node>,
    /// Sections `[[link]]`: priorities by number of the link.
    pub links: BTreeMap<u8, u8>,
    /// Sections `[[fence_device]]`, in the order of the file.
    pub fence_devices: Vec<FenceDevice>,
    /// The settings of section `[fence]`.
    pub fence: Fence,
    /// The settings of section `[storage]`.
    pub storage: Storage,
    /// The settings of section `[dlm]`.
    pub dlm: Dlm,
    /// The settings of section `[groupd]`.
    pub groupd: Groupd,
    /// The settings of section `[watchdog]`, if there is one.
    pub watchdog: Option<Watchdog>,
}

/// The settings of section `[cluster]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Name; nodes of another cluster are ignored.
    pub name: String,
    /// The version of the file; the file in force has the highest.
    pub config_version: u32,
    /// File with the secret all nodes share.
    pub key_file: PathBuf,
    /// A node silent for this long is suspected; other timers are derived.
    pub detection_ms: u32,
    /// A node that is heard can be put out when one of its daemons does not answer, or its lock
    /// wire carries nothing, for this long.
    pub answer_ms: u32,
    /// UDP port of heartbeats and group messages, the same on all nodes.
    pub port: u16,
    /// Votes of the whole cluster: as configured, or the sum; without those of absent nodes.
    pub expected_votes: u32,
    /// Whether cmand loads its BPF programs when it starts.
    pub bpf: bool,
    /// The DSCP of cmand's and the module's packets, if the file has one.
    pub dscp: Option<u8>,
}

/// How a node's lock manager speaks to others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wire {
    /// As our module does among its own: both ends prove themselves, and what they say is sealed.
    Authenticated,
    /// As the module of the kernel's own tree does, in clear; who speaks from the node's address
    /// is believed.
    InTree,
}

/// A section `[[node]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Id of the node, 1 or higher; unique in the cluster.
    pub id: u32,
    /// Its name; by default the host name.
    pub name: String,
    /// Its address on link 0, which lock messages use as well.
    pub address: IpAddr,
    /// Its addresses on further links, by their numbers.
    pub further_links: BTreeMap<u8, IpAddr>,
    /// Votes of the node; 0 if it does not count towards quorum, or not now: [`Quorum::absent`].
    pub votes: u32,
    /// How its lock manager speaks to others.
    pub wire: Wire,
    /// Shares that its lock manager keeps of the directory of who masters what, relative to those
    /// of the others.
    pub weight: u32,
    /// If two nodes would fence each other, the node with the higher priority is spared. With equal
    /// priorities, the node with the lower id is spared.
    pub fence_priority: u32,
    /// How to fence it: tried in this order until one succeeds.
    pub fence: Vec<FenceMethod>,
}

impl Node {
    /// Its addresses by links, link 0 first.
    pub fn addresses(&self) -> impl Iterator<Item = (u8, IpAddr)> {
        let further = self.further_links.iter();
        let further = further.map(|(link, address)| (*link, *address));
        std::iter::once((0, self.address)).chain(further)
    }
}

/// The settings of section `[fence]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// Whether the cluster runs fenced. Without it, dlm_controld refuses to start.
    pub enabled: bool,
    /// Wait this long after a failure.
    pub post_fail_delay_ms: u32,
    /// Wait this long for nodes that were never seen.
    pub post_join_delay_ms: u32,
    /// Trust that nodes never seen are off.
    pub clean_start: bool,
    /// Trust that nodes never seen are off for which no method is configured.
    pub skip_undefined: bool,
    /// When two nodes do not hear each other, the node that is not spared waits this long before it
    /// has the other one fenced; none: as long as the other one may need.
    pub tie_delay_ms: Option<u32>,
}

/// The settings of section `[dlm]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dlm {
    /// Let the kernel module log more.
    pub log_debug: bool,
    /// Show process names and paths in wait reports to unprivileged users.
    pub public_names: bool,
    /// Keep POSIX locks; otherwise programs that want one get `ENOSYS`.
    pub enable_plock: bool,
    /// Let a node keep the POSIX locks of a file alone that it is the first to lock.
    pub plock_ownership: bool,
    /// A node's kernel decides the POSIX locks of the files that only this node keeps busy.
    pub plock_delegation: bool,
    /// Refuse a POSIX lock request that completes a cycle of waits with `EDEADLK`.
    pub plock_deadlock_detection: bool,
    /// Requests for POSIX locks a node answers per second; 0: all.
    pub plock_rate_limit: u32,
    /// How often to look for files that a node keeps and nobody uses, milliseconds.
    pub drop_resources_time_ms: u32,
    /// How many of them one message to the other nodes names.
    pub drop_resources_count: u32,
    /// How long nobody must have used them, milliseconds.
    pub drop_resources_age_ms: u32,
    /// Lockspaces that have no directory: the node that would keep a name masters it.
    pub nodir: BTreeSet<String>,
    /// Lockspaces in which deadlocks between programs are detected and broken.
    pub deadlock_detection: BTreeSet<String>,
    /// How long a request must wait before it can count as deadlocked, in milliseconds.
    pub deadlock_wait_ms: u32,
}

/// Checks that cmand can give a file to other nodes. The daemons start with a longer one, too.
///
/// # Errors
/// The length, the limit and the remedy.
pub fn check_length(text: &str) -> Result<(), String> {
    let length = text.len();
    if length <= FILE_LIMIT {
        return Ok(());
    }
    Err(format!(
        "the configuration is too large to send to other nodes: {length} bytes, and the limit is \
         {FILE_LIMIT}. Shorten its comments, or move fence device options to an options_file"
    ))
}

impl Config {
    /// Votes needed to act: more than half of the expected ones.
    #[must_use]
    pub fn quorum(&self) -> u32 {
        cmand_quorum::majority(self.cluster.expected_votes)
    }

    /// The quorum rule that cmand applies with this configuration.
    #[must_use]
    pub fn quorum_rule(&self) -> Rule {
        let nodes = self.nodes.iter().map(|node| (NodeId(node.id), node.votes));
        Rule {
            nodes: nodes.collect(),
            expected_votes: self.cluster.expected_votes,
            ties: self.quorum.ties(),
            wait_for_all: self.quorum.wait_for_all,
        }
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&self, id: u32) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether the file holds secrets.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        let devices = self.fence_devices.iter().map(|device| &device.options);
        let uses = self.nodes.iter().flat_map(|node| &node.fence);
        let uses = uses.flat_map(|method| &method.devices);
        devices
            .chain(uses.map(|used| &used.options))
            .any(Options::has_secrets)
    }

    /// Whether a node has a fence method, including the one that `[watchdog]` adds. Whether that
    /// method can fence it depends on its agents; see `Plan::can_fence` in `fence-agent`.
    #[must_use]
    pub fn has_fence_method(&self, node: &Node) -> bool {
        self.watchdog.is_some() || !node.fence.is_empty()
    }

    /// The fence device with this name.
    #[must_use]
    pub fn fence_device(&self, name: &str) -> Option<&FenceDevice> {
        self.fence_devices.iter().find(|device| device.name == name)
    }

    /// The node that this machine is: the one that matches `name`, by default the host name, with
    /// or without its domain and in any case.
    ///
    /// # Errors
    /// [`IdentityError`] when no node matches, or several do.
    pub fn local_node(&self, name: Option<&str>) -> Result<&Node, IdentityError> {
        match name {
            Some(name) => self.hosted(name),
            None => {
                let host = nix::unistd::gethostname()
                    .map_err(|source| IdentityError::Hostname(source.into()))?;
                self.hosted(&host.to_string_lossy())
                    .or_else(|error| self.node_at_local_address().ok_or(error))
            }
        }
    }

    /// corosync's node names need not be host names.
    fn node_at_local_address(&self) -> Option<&Node> {
        let interfaces = self
            .groupd
            .follows_corosync_conf
            .then(nix::ifaddrs::getifaddrs)?
            .ok()?;
        let local = Vec::from_iter(interfaces.filter_map(|it| {
            let address = it.address?;
            let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
            v4.or(address.as_sockaddr_in6().map(|it| it.ip().into()))
        }));
        let mut found = self
            .nodes
            .iter()
            .filter(|node| node.addresses().any(|it| local.contains(&it.1)));
        found.next().filter(|_| found.next().is_none())
    }

    /// Whether `corosync.conf` alone decides about nodes and votes, with corosync's risks.
    #[must_use]
    pub fn is_permissive(&self) -> bool {
        self.groupd.follows_corosync_conf && !self.fence.enabled
    }

    fn hosted(&self, host: &str) -> Result<&Node, IdentityError> {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        match crate::host_name::best_matches(&names, host)[..] {
            [place] => Ok(&self.nodes[place]),
            [] => Err(IdentityError::Unknown {
                name: host.to_owned(),
                names: names.join(", "),
            }),
            [one, other, ..] => Err(IdentityError::Ambiguous {
                name: host.to_owned(),
                names: [one, other].map(|place| names[place].to_owned()),
            }),
        }
    }
}

/// This machine cannot be identified as one of the configured nodes.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// No node has the name.
    #[error(
        "no [[node]] is named {name:?} (configured nodes: {names}); add a section for this \
         machine, or give its node name with --node"
    )]
    Unknown {
        /// The name looked for.
        name: String,
        /// The names there are.
        names: String,
    },
    /// Several nodes have the name, apart from domain or case.
    #[error("{name:?} matches several nodes, {names:?}; give the node's full name with --node")]
    Ambiguous {
        /// The name looked for.
        name: String,
        /// Two of the names that match.
        names: [String; 2],
    },
    /// The system does not tell its name.
    #[error("cannot read the host name: {0}; give the node's name with --node")]
    Hostname(std::io::Error),
}

/// One mistake in the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct ConfigError {
    /// Line of the file, from 1.
    pub line: usize,
    /// A description of the mistake and its correction.
    pub message: String,
}

/// The configuration could not be had.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file could not be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// Path of the configuration file.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The file holds secrets and everybody may read it.
    #[error(
        "{path} contains fence device passwords but is world-readable (mode {mode:04o}); run \
         `chmod 0600 {path}` on every node, and change those passwords"
    )]
    Open {
        /// Path of the configuration file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file has mistakes; one line each.
    #[error("{}", list(path, mistakes))]
    Mistakes {
        /// Path of the configuration file.
        path: PathBuf,
        /// All of them, by line.
        mistakes: Vec<ConfigError>,
    },
}

fn list(path: &Path, mistakes: &[ConfigError]) -> String {
    let lines: Vec<String> = mistakes
        .iter()
        .map(|mistake| format!("{}: {mistake}", path.display()))
        .collect();
    lines.join("\n")
}

/// Reads the text of a configuration.
///
/// # Errors
/// Every mistake found, by line.
pub fn parse(text: &str) -> Result<Config, Vec<ConfigError>> {
    build::config(text)
}

/// Reads a configuration file.
///
/// # Errors
/// [`LoadError`].
pub fn load(path: &Path) -> Result<Config, LoadError> {
    load_text(path).map(|(config, _)| config)
}

/// Reads a configuration file, and gives its text as well.
///
/// # Errors
/// [`LoadError`].
pub fn load_text(path: &Path) -> Result<(Config, String), LoadError> {
    let read = || {
        let mut file = File::open(path)?;
        let mode = file.metadata()?.mode() & 0o7777;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok((bytes, mode))
    };
    let (bytes, mode) = read().map_err(|source| LoadError::Read {
        path: path.to_owned(),
        source,
    })?;
    let wrong = |mistakes| LoadError::Mistakes {
        path: path.to_owned(),
        mistakes,
    };
    let text = utf8(bytes).map_err(|mistake| wrong(vec![mistake]))?;
    let config = parse(&text).map_err(wrong)?;
    if config.has_secrets() && mode & FOR_OTHERS != 0 {
        let path = path.to_owned();
        return Err(LoadError::Open { path, mode });
    }
    Ok((config, text))
}

/// The nodes replicate and compare `cluster.toml` byte for byte, so it is not [`decode`]d.
fn utf8(bytes: Vec<u8>) -> Result<String, ConfigError> {
    String::from_utf8(bytes).map_err(|error| {
        let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        ConfigError {
            line: good.split(|byte| *byte == b'\n').count(),
            message: "invalid UTF-8; save the file as UTF-8, or convert it with iconv".to_owned(),
        }
    })
}

/// The text of a file that a person has saved: UTF-8, or what its byte-order mark says.
/// Undecodable bytes become U+FFFD.
#[must_use]
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

#[cfg(test)]
mod tests;
