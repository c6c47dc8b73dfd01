// SPDX-License-Identifier: GPL-2.0-only
//! Chooses the addresses of new nodes: the given one, else that of the name, else the only one.

use std::net::IpAddr;
use std::str::FromStr;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use crate::Host;
use crate::Session;
use crate::facts::Facts;

/// Accepts what is a plain word for ssh, the shell and TOML.
pub fn name(text: &str) -> Result<String, String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let is_valid = (1..=cmand_config::NAME_LIMIT).contains(&text.len())
        && text.chars().all(is_plain)
        && !text.starts_with('-');
    let rule = "use 1 to 63 letters, digits, dots, dashes or underscores";
    is_valid.then(|| text.to_owned()).ok_or(rule.to_owned())
}

/// A node on the command line: `NAME` or `NAME=ADDRESS,...`.
#[derive(Debug, Clone)]
pub struct NodeName {
    pub(crate) name: String,
    pub(crate) addresses: Vec<IpAddr>,
}

impl FromStr for NodeName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, list) = text
            .split_once('=')
            .map_or((text, None), |it| (it.0, Some(it.1)));
        let addresses: Result<_, _> = list
            .iter()
            .flat_map(|it| it.split(','))
            .map(str::parse)
            .collect();
        Ok(Self {
            name: name(first)?,
            addresses: addresses.map_err(|_| "IP addresses must follow the =")?,
        })
    }
}

impl NodeName {
    pub(crate) fn host(&self) -> Host {
        Host {
            name: self.name.clone(),
            address: self.addresses.first().copied(),
        }
    }

    /// The given addresses, or else that of the name, for a machine that is not inspected.
    pub(crate) fn locate(&self, session: Session<'_>) -> Result<Vec<IpAddr>> {
        if !self.addresses.is_empty() {
            return Ok(self.addresses.clone());
        }
        let name = &self.name;
        let found = only(name, session.machines.resolve(name))?;
        Ok(vec![found.with_context(|| {
            format!("cannot resolve {name}; write {name}=ADDRESS")
        })?])
    }
}

/// The single IPv4 address, or else the single IPv6 address.
fn only(name: &str, mut all: Vec<IpAddr>) -> Result<Option<IpAddr>> {
    all.sort();
    all.dedup();
    match all[..] {
        [one, other, ..] if one.is_ipv4() == other.is_ipv4() => {
            bail!("{name} has both {one} and {other}; write {name}=ADDRESS, with one for each link")
        }
        _ => Ok(all.first().copied()),
    }
}

/// An IP network, such as `192.0.2.0/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(IpAddr, u8);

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

/// A machine whose addresses are to be chosen.
pub(crate) struct Candidate<'a> {
    name: &'a str,
    given: &'a [IpAddr],
    /// Those that an earlier attempt has chosen, or else those of its name.
    known: Vec<IpAddr>,
    own: &'a [(IpAddr, u8)],
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(session: Session<'_>, node: &'a NodeName, facts: &'a Facts) -> Self {
        let stored = facts
            .config()
            .and_then(|it| it.nodes.into_iter().find(|it| it.name == node.name));
        let known = stored.map_or_else(
            || session.machines.resolve(&node.name),
            |it| it.addresses().map(|it| it.1).collect(),
        );
        Self {
            name: &node.name,
            given: &node.addresses,
            known,
            own: &facts.addresses,
        }
    }

    /// Chooses among those of the machine's addresses that fit.
    fn choose(&self, fits: impl Fn(Network) -> bool) -> Result<Option<IpAddr>> {
        let all = Vec::from_iter(
            self.own
                .iter()
                .filter(|it| fits(Network(it.0, it.1)))
                .map(|it| it.0),
        );
        let among =
            |some: &[IpAddr]| Vec::from_iter(all.iter().copied().filter(|it| some.contains(it)));
        let best = [among(self.given), among(&self.known)]
            .into_iter()
            .find(|it| !it.is_empty());
        only(self.name, best.unwrap_or(all))
    }

    fn owned(&self, address: IpAddr) -> Result<IpAddr> {
        let found = self.own.iter().map(|it| it.0).find(|it| *it == address);
        found.with_context(|| format!("{} does not have the address {address}", self.name))
    }

    /// The given address of the link at this position.
    fn given(&self, place: usize) -> Result<Option<IpAddr>> {
        self.given.get(place).map(|it| self.owned(*it)).transpose()
    }

    fn named(&self) -> Result<Option<IpAddr>> {
        self.choose(|it| self.known.contains(&it.0))
    }

    fn within(&self, network: Network) -> Result<IpAddr> {
        for given in self.given.iter().filter(|it| network.contains(**it)) {
            self.owned(*given)?;
        }
        self.choose(|it| network.contains(it.0))?.with_context(|| {
            format!(
                "{} has no address in {}/{}",
                self.name, network.0, network.1
            )
        })
    }

    /// Its address on the link at this position, on which another node has `other`.
    pub(crate) fn beside(&self, place: usize, other: IpAddr) -> Result<IpAddr> {
        if let Some(given) = self.given(place)? {
            return Ok(given);
        }
        let found = match self.choose(|it| it.contains(other))? {
            None if place == 0 => self.named()?,
            found => found,
        };
        found.with_context(|| {
            format!(
                "{0} has no address on the network of {other}; write {0}=ADDRESS",
                self.name
            )
        })
    }
}

/// The nodes' addresses, by link.
pub(crate) fn links(nodes: &[Candidate<'_>], networks: &[Network]) -> Result<Vec<Vec<IpAddr>>> {
    if !networks.is_empty() {
        return networks
            .iter()
            .map(|network| nodes.iter().map(|it| it.within(*network)).collect())
            .collect();
    }
    let longest = nodes
        .iter()
        .map(|it| it.given)
        .max_by_key(|it| it.len())
        .unwrap_or_default();
    let further = longest
        .iter()
        .enumerate()
        .skip(1)
        .map(|(place, other)| nodes.iter().map(|it| it.beside(place, *other)).collect());
    [first_link(nodes)].into_iter().chain(further).collect()
}

/// Each node's address on link 0: that of its name, or else the one on the only shared network.
fn first_link(nodes: &[Candidate<'_>]) -> Result<Vec<IpAddr>> {
    if let Some(given) = nodes.iter().find_map(|it| it.given.first()) {
        return nodes.iter().map(|it| it.beside(0, *given)).collect();
    }
    let named: Vec<Option<IpAddr>> = nodes.iter().map(Candidate::named).collect::<Result<_>>()?;
    // Debian resolves a machine's own name to a loopback address.
    if let Some(known) = named.iter().flatten().next() {
        return named
            .iter()
            .zip(nodes)
            .map(|(found, it)| found.map_or_else(|| it.beside(0, *known), Ok))
            .collect();
    }
    let is_shared = |network: &Network| {
        nodes[1..].iter().all(|node| {
            // Every machine has the same address on a container bridge, for example.
            node.own
                .iter()
                .any(|it| network.contains(it.0) && it.0 != network.0)
        })
    };
    let own = nodes[0].own.iter().map(|it| Network(it.0, it.1));
    match Vec::from_iter(own.filter(is_shared))[..] {
        [network] => nodes.iter().map(|it| it.within(network)).collect(),
        _ => bail!("cannot tell which network to use; add --network, or write NAME=ADDRESS"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_given_or_the_only_one_and_never_a_guess() {
        let two = ["10.1.0.1/16 10.2.0.1/16", "10.2.0.2/16 10.1.0.2/16"];
        let bridged = ["172.17.0.1/16 fd00::1/64", "172.17.0.1/16 fd00::2/64"];
        let floating = ["10.1.0.1/16", "10.1.0.200/32 10.1.0.2/16"];
        for (second, own, networks, expected) in [
            ("b=10.2.0.2", two, "", "[[10.2.0.1, 10.2.0.2]]"),
            ("b=10.2.0.2,10.1.0.2", two, "", "[10.1.0.1, 10.1.0.2]]"),
            ("b", two, "", "--network"),
            ("b", bridged, "", "[[fd00::1, fd00::2]]"),
            ("b=10.1.0.3", two, "", "does not have the address"),
            (
                "b=10.1.0.3",
                two,
                "10.1.0.0/16",
                "does not have the address",
            ),
            (
                "b=10.1.0.2",
                floating,
                "10.1.0.0/16",
                "[[10.1.0.1, 10.1.0.2]]",
            ),
            ("b", floating, "10.1.0.0/16", "b has both"),
        ] {
            let parse = |all: &str| {
                Vec::from_iter(
                    all.split_whitespace()
                        .map(|it| it.parse::<Network>().unwrap()),
                )
            };
            let own = own.map(|all| Vec::from_iter(parse(all).iter().map(|it| (it.0, it.1))));
            let names = ["a", second].map(|it| it.parse::<NodeName>().unwrap());
            let nodes = [0, 1].map(|at| Candidate {
                name: &names[at].name,
                given: &names[at].addresses,
                known: Vec::new(),
                own: &own[at],
            });
            let found = format!("{:?}", links(&nodes, &parse(networks)));
            assert!(found.contains(expected), "{second} {networks}: {found}");
        }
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
