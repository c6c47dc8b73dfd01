// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the addresses of new nodes.

use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::str::FromStr;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use super::host;

/// A node on the command line: `NAME` or `NAME=ADDRESS`.
#[derive(Debug, Clone)]
pub(crate) struct NodeName {
    pub(super) name: String,
    pub(super) address: Option<IpAddr>,
}

impl FromStr for NodeName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) = text
            .split_once('=')
            .map_or((text, None), |it| (it.0, Some(it.1)));
        let address = address.map(str::parse).transpose();
        Ok(Self {
            name: host::name(name)?,
            address: address.map_err(|_| "an IP address must follow the =")?,
        })
    }
}

impl NodeName {
    /// The given address, or else those that the name has on this machine.
    pub(super) fn candidates(&self) -> Vec<IpAddr> {
        let resolved = || {
            (self.name.as_str(), 0)
                .to_socket_addrs()
                .into_iter()
                .flatten()
        };
        let resolved = || {
            resolved()
                .map(|it| it.ip())
                .filter(|it| !it.is_loopback())
                .collect()
        };
        self.address.map_or_else(resolved, |it| vec![it])
    }
}

/// An IP network, such as `192.0.2.0/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Network(IpAddr, u8);

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(address, length): (&str, &str)| {
            let (address, length): (IpAddr, u8) = (address.parse().ok()?, length.parse().ok()?);
            (length <= if address.is_ipv4() { 32 } else { 128 }).then_some(Self(address, length))
        };
        text.split_once('/')
            .and_then(parse)
            .ok_or("expected a network such as 192.0.2.0/24")
    }
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        let bits = |it: IpAddr| match it {
            IpAddr::V4(it) => u128::from(it.to_bits()) << 96,
            IpAddr::V6(it) => it.to_bits(),
        };
        self.0.is_ipv4() == address.is_ipv4()
            && (bits(self.0) ^ bits(address)).leading_zeros() >= self.1.into()
    }
}

/// The addresses of a machine, with their prefix lengths.
pub(super) type Addresses<'a> = &'a [(IpAddr, u8)];

/// A machine's first address in a network.
pub(super) fn address_in(name: &str, own: Addresses, network: Network) -> Result<IpAddr> {
    let found = own.iter().map(|it| it.0).find(|it| network.contains(*it));
    found.with_context(|| format!("{name} has no address in {}/{}", network.0, network.1))
}

/// A machine's address on the network of another node's address.
pub(super) fn address_beside(own: Addresses, other: IpAddr) -> Option<IpAddr> {
    let is_neighbour =
        |(address, length): &&(IpAddr, u8)| Network(*address, *length).contains(other);
    own.iter().find(is_neighbour).map(|it| it.0)
}

/// Each node's address on link 0: that of its name, or else the one on the only shared network.
pub(super) fn first_link(nodes: &[(&NodeName, Addresses)]) -> Result<Vec<IpAddr>> {
    let mut named = Vec::new();
    for (node, own) in nodes {
        let mut found = node.candidates();
        found.retain(|wanted| own.iter().any(|(address, _)| address == wanted));
        if let Some(address) = node.address.filter(|_| found.is_empty()) {
            bail!("{} does not have the address {address}", node.name);
        }
        named.push(found.into_iter().min());
    }
    // Debian resolves a machine's own name to a loopback address.
    if let Some(known) = named.iter().flatten().next().copied() {
        let fill = |(found, (_, own)): (&Option<IpAddr>, &(&NodeName, Addresses))| {
            found.or(address_beside(own, known))
        };
        if let Some(all) = named.iter().zip(nodes).map(fill).collect() {
            return Ok(all);
        }
    }
    let on_network = |(address, length): &(IpAddr, u8)| {
        let all = nodes
            .iter()
            .map(|(_, own)| address_in("", own, Network(*address, *length)));
        // Every machine has the same address on a container bridge, for example.
        let all = all.collect::<Result<Vec<_>>>().ok()?;
        (!all[1..].contains(&all[0])).then_some(all)
    };
    let mut shared = Vec::from_iter(
        nodes
            .iter()
            .take(1)
            .flat_map(|it| it.1)
            .filter_map(on_network),
    );
    shared.dedup();
    match <[_; 1]>::try_from(shared) {
        Ok([all]) => Ok(all),
        Err(_) => bail!("cannot tell which network to use; add --network, or write NAME=ADDRESS"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(names: [&str; 2], addresses: [&str; 2]) -> Result<String> {
        let parse = |it: &str| {
            it.parse()
                .map(|Network(address, length)| (address, length))
                .unwrap()
        };
        let addresses = addresses.map(|all| Vec::from_iter(all.split(' ').map(parse)));
        let names = names.map(|it| it.parse::<NodeName>().unwrap());
        let chosen = first_link(&[(&names[0], &addresses[0]), (&names[1], &addresses[1])])?;
        Ok(format!("{chosen:?}"))
    }

    #[test]
    fn addresses_follow_a_name_or_the_only_shared_network() {
        let two = ["10.1.0.1/16 10.2.0.1/16", "10.2.0.2/16 10.1.0.2/16"];
        let given = choose(["localhost", "localhost=10.2.0.2"], two);
        assert_eq!(given.unwrap(), "[10.2.0.1, 10.2.0.2]");
        let unclear = choose(["localhost"; 2], two).unwrap_err();
        assert!(unclear.to_string().contains("--network"));
        let bridged = ["172.17.0.1/16 fd00::1/64", "172.17.0.1/16 fd00::2/64"];
        assert_eq!(
            choose(["localhost"; 2], bridged).unwrap(),
            "[fd00::1, fd00::2]"
        );
        let wrong = choose(["localhost", "localhost=10.3.0.2"], two).unwrap_err();
        assert!(wrong.to_string().contains("does not have the address"));
    }

    #[test]
    fn a_name_cannot_reach_ssh_or_a_shell_as_anything_else() {
        for name in [
            "",
            "-oProxyCommand",
            "a b",
            "a;b",
            "$(a)",
            "a\nb",
            "root@a",
            "a=b",
        ] {
            assert!(name.parse::<NodeName>().is_err(), "{name:?}");
        }
    }
}
