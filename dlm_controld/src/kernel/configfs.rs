// SPDX-License-Identifier: GPL-2.0-only
//! The distribution's module, by configfs and sysfs, as its own daemon does it.
//!
//! ```text
//! /sys/kernel/config/dlm/cluster/           cluster-wide attributes
//!   comms/NODE/    nodeid, addr, local      one per member; removed when it is down
//!   spaces/LS/nodes/NODE/  nodeid, weight   members of a lockspace
//! /sys/kernel/dlm/LS/  control, event_done, id, nodir
//! ```
//!
//! The kernel's configuration is remembered here and only differences are written. The module keeps
//! the monitor device's open count as a sign of life: when this process ends in any way, the module
//! stops every lockspace.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;

use dlm_controld_core::Found;
use dlm_controld_core::Module;
use dlm_controld_core::NodeId;
use dlm_controld_core::Phase;
use dlm_controld_core::Start;

use super::Answered;
use super::Identity;
use super::Kernel;
use super::KernelError;
use super::Members;
use super::files::Files;
use super::kmsg;

/// Where the module's directories are.
pub(crate) const CONFIGFS: &str = "/sys/kernel/config/dlm";
pub(super) const SYSFS: &str = "/sys/kernel/dlm";

/// The directory of the cluster; the name is the stock daemon's.
pub(super) const CLUSTER: &str = "cluster";

/// `sizeof(struct sockaddr_storage)`: the only length that `addr` takes.
pub(super) const ADDRESS_LENGTH: usize = 128;

/// The cluster's attributes that have no key in our configuration, with the module's defaults. The
/// module keeps their values when the directory is removed, until it is unloaded. Not every kernel
/// has all of them.
const DEFAULTS: [(&str, &str); 11] = [
    // TCP.
    ("protocol", "0"),
    ("tcp_port", "21064"),
    ("mark", "0"),
    ("buffer_size", "4096"),
    ("rsbtbl_size", "1024"),
    ("new_rsb_count", "128"),
    ("recover_timer", "5"),
    ("toss_secs", "10"),
    ("scan_secs", "5"),
    ("timewarn_cs", "500"),
    ("log_info", "1"),
];

/// The attribute of a member that has the module recover for it although it left cleanly.
const RELEASE_RECOVER: &str = "release_recover";

/// The lockspace directory that exists for a moment at the start, to look for [`RELEASE_RECOVER`].
const PROBE: &str = "dlm_controld-probe";

/// `control`: stop.
const STOP: &[u8] = b"0";
/// `control`: start.
const START: &[u8] = b"1";

/// The configuration written to the kernel.
#[derive(Default)]
struct Told {
    /// Other members with a `comms` entry, and the incarnation and address that it is for.
    comms: BTreeMap<u32, (u64, IpAddr)>,
    /// Nodes of each lockspace, and the weight that was written for each.
    spaces: BTreeMap<String, BTreeMap<NodeId, u32>>,
    /// Whether the module has [`RELEASE_RECOVER`].
    release_recover: bool,
    /// Held open for as long as this process steers the module.
    monitor: Option<File>,
}

/// Steers the distribution's module by the files it has in configfs and sysfs.
pub(crate) struct Configfs<F> {
    files: F,
    identity: Identity,
    configfs: PathBuf,
    sysfs: PathBuf,
    told: Mutex<Told>,
}

impl<F: Files> Configfs<F> {
    pub(crate) fn new(files: F, identity: Identity) -> Self {
        Self {
            files,
            identity,
            configfs: CONFIGFS.into(),
            sysfs: SYSFS.into(),
            told: Mutex::default(),
        }
    }

    fn told(&self) -> MutexGuard<'_, Told> {
        // Each change of it follows a completed file operation.
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(&self) -> PathBuf {
        self.configfs.join(CLUSTER)
    }

    fn comms(&self) -> PathBuf {
        self.cluster().join("comms")
    }

    fn space(&self, lockspace: &str) -> PathBuf {
        self.cluster().join("spaces").join(lockspace)
    }

    fn control(&self, lockspace: &str, file: &str) -> PathBuf {
        self.sysfs.join(lockspace).join(file)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), KernelError> {
        self.files
            .write(path, bytes)
            .map_err(failed("writing", path))
    }

    fn make(&self, path: &Path) -> Result<(), KernelError> {
        match self.files.make_directory(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            other => other.map_err(failed("creating", path)),
        }
    }

    fn remove(&self, path: &Path) -> Result<(), KernelError> {
        match self.files.remove_directory(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(failed("removing", path)),
        }
    }

    fn list(&self, path: &Path) -> Result<Vec<String>, KernelError> {
        self.files
            .directories(path)
            .map_err(failed("listing", path))
    }

    /// Removes the directory of a lockspace with all its nodes, also those of which only a part was
    /// written.
    fn remove_space(&self, space: &Path) -> Result<(), KernelError> {
        let nodes = space.join("nodes");
        for node in self.list(&nodes)? {
            self.remove(&nodes.join(node))?;
        }
        self.remove(space)
    }

    /// Removes whatever an earlier controller left, the cluster included.
    fn wipe(&self) -> Result<(), KernelError> {
        for cluster in self.list(&self.configfs)? {
            let cluster = self.configfs.join(cluster);
            for node in self.list(&cluster.join("comms"))? {
                self.remove(&cluster.join("comms").join(node))?;
            }
            for space in self.list(&cluster.join("spaces"))? {
                self.remove_space(&cluster.join("spaces").join(space))?;
            }
            self.remove(&cluster)?;
        }
        Ok(())
    }

    /// Returns the address that was written.
    fn add_comms(&self, node: u32) -> Result<IpAddr, KernelError> {
        let address = self
            .identity
            .addresses
            .of(node)
            .ok_or(KernelError::UnknownNode(node))?;
        let entry = self.comms().join(node.to_string());
        self.make(&entry)?;
        self.write(&entry.join("nodeid"), node.to_string().as_bytes())?;
        self.write(&entry.join("addr"), &socket_address(address))?;
        if node == self.identity.node {
            self.write(&entry.join("local"), b"1")?;
        }
        Ok(address)
    }

    fn node(&self, lockspace: &str, node: NodeId) -> PathBuf {
        self.space(lockspace).join("nodes").join(node.to_string())
    }

    fn add_node(&self, lockspace: &str, node: NodeId) -> Result<(), KernelError> {
        let entry = self.node(lockspace, node);
        self.make(&entry)?;
        self.write(&entry.join("nodeid"), node.to_string().as_bytes())
    }

    /// The module reads it when the lockspace is started.
    fn set_weight(&self, lockspace: &str, node: NodeId, weight: u32) -> Result<(), KernelError> {
        let file = self.node(lockspace, node).join("weight");
        self.write(&file, weight.to_string().as_bytes())
    }

    /// Reads an attribute; `None` if this kernel does not have it.
    fn read(&self, path: &Path) -> Result<Option<String>, KernelError> {
        match self.files.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => other.map(Some).map_err(failed("reading", path)),
        }
    }

    /// The kernel log; empty if it may lack the module's latest messages.
    fn log(&self) -> Result<String, KernelError> {
        let log_info = self.read(&self.cluster().join("log_info"))?;
        let log = match log_info.as_deref().map(str::trim) {
            Some("0") => Err(io::Error::other("the module's log_info is off")),
            Some(_) | None => self.files.kernel_log(),
        };
        Ok(log.unwrap_or_else(|error| {
            tracing::warn!(
                %error,
                "cannot check the kernel log for a lost leave request; if an unmount hangs, \
                 reset this node"
            );
            String::new()
        }))
    }

    /// Undoes the settings of an earlier controller. With another protocol or port, this node could
    /// not reach a node that has rebooted since.
    fn restore_defaults(&self) -> Result<(), KernelError> {
        for (setting, default) in DEFAULTS {
            let file = self.cluster().join(setting);
            let Some(found) = self.read(&file)? else {
                continue;
            };
            let found = found.trim();
            if found != default {
                tracing::info!(
                    setting,
                    found,
                    default,
                    "resetting a module setting to its default"
                );
            }
            // On Linux 6.12 and earlier, `mark` reads as 0 in a new directory, whatever its value.
            if found != default || setting == "mark" {
                self.write(&file, default.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Whether members of a lockspace have [`RELEASE_RECOVER`].
    fn probe_release_recover(&self) -> Result<bool, KernelError> {
        let entry = self.node(PROBE, NodeId(self.identity.node));
        self.make(&self.space(PROBE))?;
        self.make(&entry)?;
        let found = self.read(&entry.join(RELEASE_RECOVER))?;
        self.remove_space(&self.space(PROBE))?;
        Ok(found.is_some())
    }

    /// Updates the lockspace's directory to match the change. Departed nodes are removed first; a
    /// node that is back counts as a new member.
    fn set_nodes(&self, start: &Start) -> Result<(), KernelError> {
        let mut told = self.told();
        if !told.spaces.contains_key(&start.lockspace) {
            self.make(&self.space(&start.lockspace))?;
            self.write(
                &self.control(&start.lockspace, "id"),
                start.id.to_string().as_bytes(),
            )?;
        }
        let release_recover = told.release_recover;
        let nodes = told.spaces.entry(start.lockspace.clone()).or_default();
        let stays = |node: &NodeId| start.members.contains(node) && !start.renewed.contains(node);
        let gone: Vec<NodeId> = nodes.keys().copied().filter(|node| !stays(node)).collect();
        for node in gone {
            let entry = self.node(&start.lockspace, node);
            // Without the attribute, the core has had the node fenced.
            if release_recover && start.released.contains(&node) {
                self.write(&entry.join(RELEASE_RECOVER), b"1")?;
            }
            self.remove(&entry)?;
            nodes.remove(&node);
        }
        for (node, weight) in &start.weights {
            let before = nodes.get(node);
            if before.is_none() {
                self.add_node(&start.lockspace, *node)?;
            }
            if before != Some(weight) {
                self.set_weight(&start.lockspace, *node, *weight)?;
                nodes.insert(*node, *weight);
            }
        }
        Ok(())
    }
}

impl<F: Files> Kernel for Configfs<F> {
    fn name(&self) -> &'static str {
        "configfs"
    }

    fn reports_recovery(&self) -> bool {
        false
    }

    fn is_recovering(&self, lockspace: &str) -> bool {
        !has_recovered(lockspace)
    }

    fn lockspaces(&self) -> Result<Vec<String>, KernelError> {
        self.list(&self.sysfs)
    }

    fn survey(&self) -> Result<Vec<Found>, KernelError> {
        let names = self.lockspaces()?;
        let log = if names.is_empty() {
            String::new()
        } else {
            self.log()?
        };
        let mut all = Vec::new();
        for name in names {
            let id = match self.read(&self.control(&name, "id")) {
                Ok(Some(id)) => id,
                // It was released meanwhile.
                Ok(None) => continue,
                Err(error) if error.result() == -nix::libc::ENODEV => continue,
                Err(error) => return Err(error),
            };
            // The id is written before the first start, and the module cannot leave before that.
            let phase = if id.trim() == "0" {
                Phase::New { flags: 0 }
            } else if kmsg::is_leaving(&log, &name) {
                Phase::Leaving { recover: None }
            } else {
                Phase::Started
            };
            all.push(Found { name, phase });
        }
        Ok(all)
    }

    /// The order matters to the module: the monitor is open before there is a
    /// local node, so that it never takes this for a daemon without monitor.
    ///
    /// The local node is written here, not with the first view. Without it the module refuses a
    /// lockspace at once, and a mount at boot would fail instead of waiting for quorum.
    fn begin(&self) -> Result<Module, KernelError> {
        self.wipe()?;
        let cluster = self.cluster();
        self.make(&cluster)?;
        self.restore_defaults()?;
        let log_debug: &[u8] = if self.identity.log_debug { b"1" } else { b"0" };
        self.write(&cluster.join("log_debug"), log_debug)?;
        self.write(&cluster.join("recover_callbacks"), b"1")?;
        // No newline: the module would keep it and no file system's name match.
        self.write(
            &cluster.join("cluster_name"),
            self.identity.cluster.as_bytes(),
        )?;
        let release_recover = self.probe_release_recover()?;
        let mut told = self.told();
        told.release_recover = release_recover;
        told.monitor = Some(self.files.open_device("dlm-monitor")?);
        self.add_comms(self.identity.node)?;
        Ok(Module::InTree { release_recover })
    }

    /// Entries of departed nodes are removed first, and those with an address that the file has
    /// corrected. This node's entry stays: without it the module has no identity.
    fn set_members(&self, members: &Members) -> Result<(), KernelError> {
        let mut told = self.told();
        let own = self.identity.node;
        let stays = |node: &u32, (incarnation, address): &(u64, IpAddr)| {
            let is_there = self.identity.addresses.of(*node) == Some(*address);
            members.get(node) == Some(incarnation) && is_there
        };
        let gone: Vec<u32> = told
            .comms
            .iter()
            .filter(|(n, entry)| !stays(n, entry))
            .map(|(n, _)| *n)
            .collect();
        for node in gone {
            self.remove(&self.comms().join(node.to_string()))?;
            told.comms.remove(&node);
        }
        for (node, incarnation) in members.iter().filter(|(node, _)| **node != own) {
            if !told.comms.contains_key(node) {
                let address = self.add_comms(*node)?;
                told.comms.insert(*node, (*incarnation, address));
            }
        }
        Ok(())
    }

    fn renew(&self, node: u32) -> Result<(), KernelError> {
        if let Some((_, address)) = self.told().comms.get_mut(&node) {
            self.remove(&self.comms().join(node.to_string()))?;
            *address = self.add_comms(node)?;
        }
        Ok(())
    }

    fn stop(&self, lockspace: &str, _stays: bool) -> Result<(), KernelError> {
        let control = self.control(lockspace, "control");
        match self.files.write(&control, STOP) {
            // Gone with its creator: nothing runs.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(failed("writing", &control)),
        }
    }

    fn start(&self, start: &Start) -> Result<(), KernelError> {
        self.set_nodes(start)?;
        if start.nodir {
            // The setting cannot be taken back, and never is: see `Directory::nodir` of the core's
            // wire.
            self.write(&self.control(&start.lockspace, "nodir"), b"1")?;
        }
        self.write(&self.control(&start.lockspace, "control"), START)
    }

    fn answer(&self, lockspace: &str, result: i32) -> Result<Answered, KernelError> {
        let file = self.control(lockspace, "event_done");
        match self.files.write(&file, result.to_string().as_bytes()) {
            Ok(()) => Ok(Answered::Taken),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Answered::NobodyWaits),
            Err(error) => Err(failed("writing", &file)(error)),
        }
    }

    fn forget(&self, lockspace: &str) -> Result<(), KernelError> {
        if self.told().spaces.remove(lockspace).is_none() {
            return Ok(());
        }
        self.remove_space(&self.space(lockspace))
    }

    fn end(&self) -> Result<(), KernelError> {
        self.wipe()?;
        let mut told = self.told();
        *told = Told::default();
        Ok(())
    }
}

/// `DLM_RS_DONE` in the in-tree module's `recover_status`.
const RECOVERY_DONE: u32 = 0x40;

/// The in-tree module sends no event at the end of a recovery.
pub(crate) fn has_recovered(lockspace: &str) -> bool {
    let status = std::fs::read_to_string(format!("{SYSFS}/{lockspace}/recover_status"));
    let bits = status
        .ok()
        .and_then(|hex| u32::from_str_radix(hex.trim(), 16).ok());
    bits.is_some_and(|bits| bits & RECOVERY_DONE != 0)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KernelError {
    let path = path.to_owned();
    move |source| KernelError::File {
        action,
        path,
        source,
    }
}

/// `struct sockaddr_storage` with port 0, as `addr` takes it: family in host
/// byte order, then the fields of its kind.
fn socket_address(address: IpAddr) -> [u8; ADDRESS_LENGTH] {
    let mut bytes = [0; ADDRESS_LENGTH];
    let family = match address {
        IpAddr::V4(address) => {
            bytes[4..8].copy_from_slice(&address.octets());
            nix::libc::AF_INET
        }
        IpAddr::V6(address) => {
            bytes[8..24].copy_from_slice(&address.octets());
            nix::libc::AF_INET6
        }
    };
    // Both families' numbers are small.
    bytes[..2].copy_from_slice(&(family as u16).to_ne_bytes());
    bytes
}
