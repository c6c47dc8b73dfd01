// SPDX-License-Identifier: GPL-2.0-only
//! Gathers this machine's facts.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use cluster_admin::facts::Facts;
use cluster_admin::facts::Peer;
use cluster_admin::facts::Running;
use cluster_admin::request::VERSION;
use cluster_rt::client::CallError;
use cmand_client::Link;
use cmand_client::LinkState;
use cmand_client::NewKey;
use cmand_config as config;
use fence_device::Proof;
use nix::sys::socket::SockaddrStorage;

use super::units;
use crate::cmand;
use crate::options::Options;

pub(super) fn gather(options: &Options) -> Result<Facts> {
    let file = read(config::PATH.as_ref())?.map(|it| String::from_utf8_lossy(&it).into_owned());
    let stored = file.as_deref().and_then(|text| config::parse(text).ok());
    let key_file = stored.map_or(config::KEY_FILE.into(), |it| it.cluster.key_file);
    let lockspaces = std::fs::read_dir("/sys/kernel/dlm")
        .into_iter()
        .flatten()
        .flatten();
    Ok(Facts {
        version: VERSION,
        boot: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok(),
        proof: read(Proof::PATH.as_ref())?.map(NewKey),
        is_migrated: crate::migrate::is_switched(),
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

pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => Ok(Some(
            result.with_context(|| format!("reading {}", path.display()))?,
        )),
    }
}

pub(super) fn works(link: &Link) -> bool {
    [LinkState::Own, LinkState::Up, LinkState::Unsteady].contains(&link.state)
}

pub(crate) fn running(options: &Options) -> Result<Option<Running>> {
    let status = match cmand::status(options) {
        Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
            return Ok(None);
        }
        status => status?,
    };
    let nodes = cmand::nodes(options)?;
    let members = nodes.iter().filter(|it| it.member);
    let silent = members.clone().find(|it| !it.heard);
    let peers = nodes.iter().filter(|it| it.heard).map(|node| {
        let links = node
            .links
            .iter()
            .filter(|it| works(it))
            .map(|it| it.link)
            .collect();
        (
            node.node.0,
            Peer {
                incarnation: node.incarnation.map(|it| it.0),
                links,
            },
        )
    });
    Ok(Some(Running {
        key: Some(status.key),
        window: status.maintenance.clone(),
        peers: Some(peers.collect()),
        is_quorate: status.quorate,
        awaited: status.maintenance.and(silent).map(|it| it.name.clone()),
        members: members.map(|it| it.node.0).collect(),
        text: crate::expected::present(options)?,
    }))
}

/// Whether an interface has this address. With `ip_nonlocal_bind`, any address can be bound.
pub(super) fn has_address(address: IpAddr) -> bool {
    address.is_loopback() || interface(address).is_some()
}

/// The interface that has an address, without the suffix of an alias or a VLAN.
pub(super) fn interface(address: IpAddr) -> Option<String> {
    let found = nix::ifaddrs::getifaddrs()
        .ok()?
        .find(|it| it.address.as_ref().and_then(ip) == Some(address))?;
    found
        .interface_name
        .split([':', '.'])
        .next()
        .map(str::to_owned)
}

/// The machine's addresses, the oldest first. A caller of release 0.3.0 takes the first that fits.
fn addresses() -> Result<Vec<(IpAddr, u8)>> {
    let all = nix::ifaddrs::getifaddrs()?.filter_map(|it| address(&it));
    let (mut all, ipv6): (Vec<_>, Vec<_>) = all.partition(|it| it.0.is_ipv4());
    // Linux lists the newest IPv6 address first.
    all.extend(ipv6.into_iter().rev());
    Ok(all)
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
}

fn address(interface: &nix::ifaddrs::InterfaceAddress) -> Option<(IpAddr, u8)> {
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
