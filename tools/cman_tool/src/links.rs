// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool links`: the state of each link to each node.

use std::collections::BTreeMap;

use cluster_cli::Cell;
use cluster_cli::Screen;
use cluster_cli::Table;
use cmand_client::Link;
use cmand_client::LinkState;
use cmand_client::Node;
use cmand_client::NodeId;
use schemars::JsonSchema;
use serde::Serialize;

/// A node and the links to it.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct NodeLinks {
    /// Id of the node in the configuration.
    node: NodeId,
    /// Name of the node in the configuration.
    name: String,
    /// Whether the node is reachable on any link.
    heard: bool,
    /// The links between it and this node; for this node its own addresses.
    links: Vec<Link>,
}

impl NodeLinks {
    /// Whether no link is broken. The links to an unreachable node do not count: it may be off.
    pub(crate) fn are_good(&self) -> bool {
        let is_good = |link: &Link| match link.state {
            LinkState::Own | LinkState::Up | LinkState::Unsteady => true,
            LinkState::Mute | LinkState::Deaf | LinkState::Down => false,
        };
        !self.heard || self.links.iter().all(is_good)
    }
}

/// The links of all nodes.
pub(crate) fn of(nodes: &[Node]) -> Vec<NodeLinks> {
    let links = |node: &Node| NodeLinks {
        node: node.node,
        name: node.name.clone(),
        heard: node.heard,
        links: node.links.clone(),
    };
    nodes.iter().map(links).collect()
}

/// A heading for each link, then one line per node.
pub(crate) fn render(out: &mut impl Screen, nodes: &[NodeLinks]) -> std::io::Result<()> {
    let mut by_link: BTreeMap<u8, Vec<(&str, &Link)>> = BTreeMap::new();
    for node in nodes {
        for link in &node.links {
            by_link
                .entry(link.link)
                .or_default()
                .push((&node.name, link));
        }
    }
    let mut table = Table::default();
    for (number, links) in by_link {
        table.push([format!("Link {number}").into()]);
        for (name, link) in links {
            table.push(["", name, &link.address, &describe(link)].map(Cell::from));
        }
    }
    table.write(out)
}

fn describe(link: &Link) -> String {
    let state = match link.state {
        LinkState::Own => "this node",
        LinkState::Up => "up",
        LinkState::Unsteady => "unsteady: heartbeats were lost recently",
        LinkState::Mute => "one-way: nothing received from the node",
        LinkState::Deaf => "one-way: the node receives nothing from here",
        LinkState::Down => "down",
    };
    let silent = match (link.state, link.silent_ms) {
        (LinkState::Mute | LinkState::Down, Some(silent_ms)) => {
            format!(" for {}.{} s", silent_ms / 1000, silent_ms % 1000 / 100)
        }
        (LinkState::Mute | LinkState::Down, None) => ", never heard".to_owned(),
        (LinkState::Own | LinkState::Up | LinkState::Unsteady | LinkState::Deaf, _) => {
            String::new()
        }
    };
    let used = if link.used { ", in use" } else { "" };
    format!("{state}{silent}{used}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(link: u8, node: u32, state: LinkState, used: bool, silent_ms: Option<u64>) -> Link {
        let address = if link == 0 {
            format!("192.0.2.1{node}")
        } else {
            format!("2001:db8::1{node}")
        };
        Link {
            link,
            address,
            state,
            used,
            silent_ms,
        }
    }

    fn nodes() -> Vec<NodeLinks> {
        let node = |id, heard, links| NodeLinks {
            node: NodeId(id),
            name: format!("n{id}"),
            heard,
            links,
        };
        vec![
            node(
                1,
                true,
                vec![
                    link(0, 1, LinkState::Own, false, None),
                    link(1, 1, LinkState::Own, false, None),
                ],
            ),
            node(
                2,
                true,
                vec![
                    link(0, 2, LinkState::Down, false, Some(12_345)),
                    link(1, 2, LinkState::Up, true, Some(40)),
                ],
            ),
            node(
                3,
                true,
                vec![
                    link(0, 3, LinkState::Deaf, false, Some(40)),
                    link(1, 3, LinkState::Unsteady, true, Some(40)),
                ],
            ),
            node(
                4,
                false,
                vec![
                    link(0, 4, LinkState::Down, true, None),
                    link(1, 4, LinkState::Down, false, None),
                ],
            ),
        ]
    }

    #[test]
    fn links_are_as_under_review() {
        let mut out = Vec::new();
        render(&mut out, &nodes()).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, include_str!("../fixtures/links.txt"));
        let json = serde_json::to_string_pretty(&nodes()).unwrap();
        assert_eq!(json, include_str!("../fixtures/links.json").trim_end());
    }

    #[test]
    fn a_node_that_is_off_is_no_broken_link() {
        let good: Vec<bool> = nodes().iter().map(NodeLinks::are_good).collect();
        assert_eq!(good, [true, false, false, true]);
    }
}
