// SPDX-License-Identifier: GPL-2.0-only
//! What a machine is, has and runs.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::client::CallError;
use cluster_rt::daemons::Daemon;
use cmand_client::NewKey;
use cmand_config as config;
use nix::sys::socket::SockaddrStorage;
use serde::Deserialize;
use serde::Serialize;

use super::units;
use super::units::Unit;
use crate::Options;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Facts {
    pub(crate) host_name: String,
    /// With their prefix lengths, and without loopback and link-local ones.
    pub(crate) addresses: Vec<(IpAddr, u8)>,
    pub(crate) is_guest: bool,
    /// Whether the DLM is the kernel's own: the loaded module, or else the one that would load.
    pub(crate) is_in_tree: Option<bool>,
    /// The text of `cluster.toml`.
    pub(crate) file: Option<String>,
    pub(crate) key: Option<NewKey>,
    pub(crate) cmand: Option<Running>,
    pub(crate) lockspaces: Vec<String>,
    /// The number of queues and checkpoints, if groupd has the state of the group services.
    pub(crate) stores: Option<usize>,
    units: Vec<Unit>,
}

/// The state of a running cmand.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Running {
    pub(crate) is_quorate: bool,
    pub(crate) members: Vec<u32>,
    /// A silent member for which a maintenance window waits.
    pub(crate) awaited: Option<String>,
    /// The text of the active configuration.
    pub(crate) text: String,
}

impl Facts {
    pub(super) fn gather(options: &Options) -> Result<Self> {
        let file = read(config::PATH.as_ref())?.map(|it| String::from_utf8_lossy(&it).into_owned());
        let stored = file.as_deref().and_then(|text| config::parse(text).ok());
        let key_file = stored.map_or(config::KEY_FILE.into(), |it| it.cluster.key_file);
        let lockspaces = std::fs::read_dir("/sys/kernel/dlm")
            .into_iter()
            .flatten()
            .flatten();
        Ok(Self {
            host_name: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
            addresses: addresses()?,
            is_guest: cluster_rt::guest::is_this_machine(),
            is_in_tree: is_in_tree(),
            file,
            key: read(&key_file)?.map(NewKey),
            cmand: running(options)?,
            lockspaces: lockspaces
                .map(|it| it.file_name().display().to_string())
                .collect(),
            stores: crate::groups::count_stores(options),
            units: units::list(),
        })
    }

    fn unit(&self, name: &str) -> Option<&Unit> {
        self.units.iter().find(|it| it.name == name)
    }

    pub(crate) fn has(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some()
    }

    pub(crate) fn is_enabled(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some_and(|it| it.is_enabled)
    }

    pub(crate) fn runs(&self, daemon: Daemon) -> bool {
        self.unit(daemon.name()).is_some_and(|it| it.is_active)
    }

    pub(crate) fn runs_hooks(&self) -> bool {
        self.unit(units::HOOKS).is_some_and(|it| it.is_active)
    }

    /// Whether `corosync.service` is active, with corosync or with groupd.
    pub(crate) fn runs_corosync(&self) -> bool {
        self.unit("corosync").is_some_and(|it| it.is_active)
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => Ok(Some(
            result.with_context(|| format!("reading {}", path.display()))?,
        )),
    }
}

fn running(options: &Options) -> Result<Option<Running>> {
    let status = match crate::status(options) {
        Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
            return Ok(None);
        }
        status => status?,
    };
    let nodes = crate::nodes(options)?;
    let members = nodes.iter().filter(|it| it.member);
    let silent = members.clone().find(|it| !it.heard);
    Ok(Some(Running {
        is_quorate: status.quorate,
        awaited: status.maintenance.and(silent).map(|it| it.name.clone()),
        members: members.map(|it| it.node.0).collect(),
        text: crate::expected::present(options)?,
    }))
}

/// The oldest come first. A floating or temporary address is newer than the machine's own.
fn addresses() -> Result<Vec<(IpAddr, u8)>> {
    let all = nix::ifaddrs::getifaddrs()?.filter_map(|it| address(&it));
    let (mut all, ipv6): (Vec<_>, Vec<_>) = all.partition(|it| it.0.is_ipv4());
    // Linux lists the newest IPv6 address first.
    all.extend(ipv6.into_iter().rev());
    Ok(all)
}

fn address(interface: &nix::ifaddrs::InterfaceAddress) -> Option<(IpAddr, u8)> {
    let ip = |it: &SockaddrStorage| {
        let v4 = it.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        v4.or_else(|| it.as_sockaddr_in6().map(|it| it.ip().into()))
    };
    let address = ip(interface.address.as_ref()?)?;
    let (is_link_local, length) = match (address, ip(interface.netmask.as_ref()?)?) {
        (IpAddr::V4(it), IpAddr::V4(mask)) => (it.is_link_local(), mask.to_bits().count_ones()),
        (IpAddr::V6(it), IpAddr::V6(mask)) => {
            (it.is_unicast_link_local(), mask.to_bits().count_ones())
        }
        _ => return None,
    };
    (!is_link_local && !address.is_loopback()).then_some((address, length as u8))
}

fn is_in_tree() -> Option<bool> {
    if Path::new("/sys/kernel/dlm").exists() {
        return Some(dlm_client::Client::open().is_err());
    }
    let output = Command::new("modinfo")
        .args(["--field=intree", "dlm"])
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| output.stdout.starts_with(b"Y"))
}
