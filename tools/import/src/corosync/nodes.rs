// SPDX-License-Identifier: GPL-2.0-only
//! The nodes of corosync.conf: the `nodelist`, or the `member` sections of corosync 1.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;

use cmand_config as config;

use crate::document::Item;
use crate::document::Settings;
use crate::draft::Node;
use crate::machine::Machine;
use crate::remarks::Remarks;
use crate::source::Place;

/// Turns the addresses of corosync.conf into IP addresses.
struct Resolver<'a> {
    machine: &'a dyn Machine,
    ip_version: Option<&'a Item>,
    /// The `ip_version` of a file that has none.
    default: &'static str,
}

/// The nodes, ordered by id. `interfaces` is ordered by link.
pub(super) fn read(
    root: &Item,
    totem: &Settings<'_>,
    interfaces: &[(u8, &Item)],
    machine: &dyn Machine,
    remarks: &mut Remarks,
) -> Vec<Node> {
    let ip_version = totem.get("ip_version");
    let is_multicast = totem.get("transport").is_some_and(|it| it.peek() == "udp");
    let resolver = Resolver {
        machine,
        ip_version,
        default: if is_multicast { "ipv4" } else { "ipv6-4" },
    };
    let lists = root.enter("nodelist");
    let sections = lists.iter().flat_map(|list| list.enter("node"));
    let mut nodes: Vec<Node> = sections
        .filter_map(|section| listed(section, &resolver, remarks))
        .collect();
    // Nothing says which members of further rings are the same node, so those stay unread.
    if let Some((link, interface)) = interfaces.first().filter(|_| nodes.is_empty()) {
        for member in interface.enter("member") {
            let address = Settings::last_wins(&[member]).get("memberaddr");
            nodes.extend(address.and_then(|address| {
                with_addresses(member.place, &[(*link, address)], &resolver, remarks)
            }));
        }
    }
    if nodes.is_empty() {
        remarks.todo(
            Place::NONE,
            "there is no nodelist. Write a [[node]] with id, name and address for each node; \
             `crm_node -l` and `corosync-cfgtool -s` show them on the running cluster",
        );
    }
    assign_ids(&mut nodes, remarks);
    nodes.sort_by_key(|node| node.id);
    for node in nodes.iter_mut().filter(|node| node.is_unnamed) {
        node.name = format!("node{}", node.id);
    }
    nodes
}

fn listed(section: &Item, resolver: &Resolver<'_>, remarks: &mut Remarks) -> Option<Node> {
    let settings = Settings::last_wins(&[section]);
    let filled = |key: &str| settings.get(key).filter(|item| !item.read().is_empty());
    let links: Vec<(u8, &Item)> = (0..)
        .take(config::LINK_LIMIT)
        .filter_map(|link| Some((link, filled(&format!("ring{link}_addr"))?)))
        .collect();
    let Some(mut node) = with_addresses(section.place, &links, resolver, remarks) else {
        remarks.todo(
            section.cover(),
            "this node has no ring0_addr and was left out",
        );
        return None;
    };
    if let Some(name) = filled("name") {
        node.name = name.read().to_owned();
        node.is_unnamed = false;
    }
    if let Some(id) = settings.get("nodeid").and_then(|item| remarks.number(item)) {
        node.old_ids = vec![id];
        if (1..=config::NODE_ID_MAX).contains(&id) {
            node.id = id;
        }
    }
    if let Some(votes) = settings
        .get("quorum_votes")
        .and_then(|item| remarks.number(item))
    {
        node.votes = votes;
    }
    Some(node)
}

/// A node without an id, named after its first address if that is a host name.
fn with_addresses(
    place: Place,
    links: &[(u8, &Item)],
    resolver: &Resolver<'_>,
    remarks: &mut Remarks,
) -> Option<Node> {
    let first = links.first()?.1.read();
    let addresses: BTreeMap<u8, String> = links
        .iter()
        .map(|(link, item)| (*link, resolver.resolve(item, remarks)))
        .collect();
    // Corosync derives a missing id from the IPv4 address, optionally without the highest bit.
    let derived = addresses.values().next()?.parse().ok();
    let derived = derived.map(std::net::Ipv4Addr::to_bits);
    Some(Node {
        place,
        id: 0,
        old_ids: derived.map_or_else(Vec::new, |id| vec![id, id & config::NODE_ID_MAX]),
        name: first.to_owned(),
        is_unnamed: first.parse::<IpAddr>().is_ok(),
        addresses,
        votes: 1,
        weight: None,
        wins_ties: false,
        sbd_delay_ms: 0,
        methods: Vec::new(),
    })
}

impl Resolver<'_> {
    /// The address, or the name itself with a TO DO.
    fn resolve(&self, item: &Item, remarks: &mut Remarks) -> String {
        let name = item.read();
        let usable = |address: IpAddr, remarks: &mut Remarks| {
            if matches!(address, IpAddr::V6(it) if it.is_unicast_link_local()) {
                let message = format!(
                    "{name} is link-local, which cmand cannot use; give the nodes \
                     other IPv6 addresses, such as unique local ones"
                );
                remarks.todo(item.place, message);
            }
            address.to_string()
        };
        if let Ok(address) = name.parse() {
            return usable(address, remarks);
        }
        let version = self.ip_version.map_or(self.default, Item::read);
        let families: &[fn(&IpAddr) -> bool] = match version {
            "ipv4" => &[IpAddr::is_ipv4],
            "ipv6" => &[IpAddr::is_ipv6],
            "ipv4-6" => &[IpAddr::is_ipv4, IpAddr::is_ipv6],
            _ => &[IpAddr::is_ipv6, IpAddr::is_ipv4],
        };
        let all = self.machine.addresses(name);
        let mut families = families.iter();
        match families.find_map(|is_wanted| all.iter().copied().find(is_wanted)) {
            Some(address) => {
                let message = format!("{name} was resolved to {address} on this machine");
                remarks.note(item.place, message);
                usable(address, remarks)
            }
            None => {
                let message = format!("cannot resolve {name}; put its address below");
                remarks.todo(item.place, message);
                name.to_owned()
            }
        }
    }
}

/// Gives the lowest free ids to the nodes without a usable one.
fn assign_ids(nodes: &mut [Node], remarks: &mut Remarks) {
    let mut used: BTreeSet<u32> = nodes.iter().map(|node| node.id).collect();
    for node in nodes.iter_mut().filter(|node| node.id == 0) {
        node.id = (1..).find(|id| !used.contains(id)).unwrap_or(1);
        used.insert(node.id);
        let (name, id) = (&node.name, node.id);
        let message =
            format!("the nodeid of {name} is missing or out of range; its id is now {id}");
        remarks.note(node.place, message);
    }
}
