// SPDX-License-Identifier: GPL-2.0-only
//! This machine's addresses and network interfaces.

use std::net::IpAddr;
use std::path::Path;

use anyhow::Result;
use cluster_admin::facts::Address;
use cmand_config::Node;
use nix::ifaddrs::InterfaceAddress;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;

/// More layers than a bridge on a VLAN on a bond has.
const LAYERS_MAX: usize = 8;

/// Whether an interface has this address. With `ip_nonlocal_bind`, any address can be bound.
pub(super) fn has_address(address: IpAddr) -> bool {
    address.is_loopback() || interface(address).is_some()
}

/// The interface whose failure would take an address down. For an alias, a VLAN or a bridge with
/// one port, that is the interface beneath it.
pub(super) fn interface(address: IpAddr) -> Option<String> {
    let has_it = |own: &InterfaceAddress| own.address.as_ref().and_then(ip) == Some(address);
    let label = getifaddrs().ok()?.find(has_it)?.interface_name;
    let mut name = label.split([':', '.']).next()?.to_owned();
    for _ in 0..LAYERS_MAX {
        match only_lower(&name) {
            Some(lower) => name = lower,
            None => break,
        }
    }
    Some(name)
}

fn only_lower(name: &str) -> Option<String> {
    let entries = std::fs::read_dir(Path::new("/sys/class/net").join(name)).ok()?;
    let files = entries
        .flatten()
        .flat_map(|entry| entry.file_name().into_string());
    let mut lower = files.filter_map(|file| file.strip_prefix("lower_").map(str::to_owned));
    let first = lower.next()?;
    lower.next().is_none().then_some(first)
}

/// Two links of this node that use the same interface.
pub(super) struct Coupling {
    pub(super) links: [u8; 2],
    pub(super) interface: String,
}

pub(super) fn couplings(own: &Node) -> Vec<Coupling> {
    let located = |(link, address)| Some((link, interface(address)?));
    let links = Vec::from_iter(own.addresses().filter_map(located));
    let mut couplings = Vec::new();
    for (place, (link, name)) in links.iter().enumerate() {
        for (other, _) in links[place + 1..].iter().filter(|(_, other)| other == name) {
            couplings.push(Coupling {
                links: [*link, *other],
                interface: name.clone(),
            });
        }
    }
    couplings
}

/// The machine's addresses, without loopback and link-local ones.
pub(super) fn addresses() -> Result<Vec<Address>> {
    let addresses = getifaddrs()?.filter_map(|interface| address(&interface));
    Ok(addresses.collect())
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    match address.as_sockaddr_in() {
        Some(v4) => Some(v4.ip().into()),
        None => Some(address.as_sockaddr_in6()?.ip().into()),
    }
}

/// `None` for a loopback or link-local address.
fn address(interface: &InterfaceAddress) -> Option<Address> {
    let own = ip(interface.address.as_ref()?)?;
    let is_link_local = match own {
        IpAddr::V4(own) => own.is_link_local(),
        IpAddr::V6(own) => own.is_unicast_link_local(),
    };
    if is_link_local || own.is_loopback() {
        return None;
    }
    let bits = match ip(interface.netmask.as_ref()?)? {
        IpAddr::V4(mask) => mask.to_bits().count_ones(),
        IpAddr::V6(mask) => mask.to_bits().count_ones(),
    };
    Some(Address {
        ip: own,
        prefix_length: u8::try_from(bits).ok()?,
    })
}
