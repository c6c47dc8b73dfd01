// SPDX-License-Identifier: GPL-2.0-only
//! The facts about other nodes that the kernel's lock manager needs: their addresses, whether they
//! are up, and the last word that each gets when this incarnation has ended. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::SocketAddr;

use cluster_rt::config::Config;
use cluster_rt::config::LINK_PRIORITY;
use cluster_rt::config::Node;
use cluster_rt::config::Wire;
use cmand_core::Incarnation;
use cmand_core::LinkId;
use cmand_core::NodeId;
use cmand_core::seal::Keys;
use cmand_core::seal::Secret;
use dlm_client::LastWord;
use dlm_client::Link;
use dlm_client::NodeUpdate;
use dlm_client::WireKey;

use crate::last_words::Word;

/// A change that the kernel's lock manager must know of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Update {
    /// These nodes are configured from now on.
    Configured(Configured),
    Node {
        node: u32,
        incarnation: u64,
        up: bool,
    },
    Quorum(bool),
    /// This link is now the best of several to a node.
    BestLink {
        node: u32,
        link: u8,
    },
    /// This node is another incarnation now, which knows no nodes yet.
    Rejoin(u64),
    /// This incarnation has left, or was expelled or refused: nobody is to be told of its end.
    Ended,
    /// The cluster has another key: for connections that are made from now on, and last words.
    Key(Secret),
}

/// The configuration, as far as the kernel has to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Configured {
    pub(crate) nodes: BTreeMap<u32, Place>,
    /// Priorities of links that have one.
    priorities: BTreeMap<u8, u8>,
}

/// Where a configured node is, and how its lock manager speaks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// Its address on link 0.
    pub(crate) address: IpAddr,
    /// Its addresses on all links, that one included.
    links: BTreeMap<u8, IpAddr>,
    pub(crate) wire: Wire,
}

/// The part of a configuration that the kernel thread needs.
pub(crate) fn configured(config: &Config) -> Configured {
    let place = |node: &Node| Place {
        address: node.address,
        links: node.addresses().collect(),
        wire: node.wire,
    };
    let nodes = config.nodes.iter();
    Configured {
        nodes: nodes.map(|node| (node.id, place(node))).collect(),
        priorities: config.links.clone(),
    }
}

/// The state that the kernel should know.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) cluster: String,
    pub(crate) node: u32,
    /// Where cmand listens, on all nodes.
    pub(crate) port: u16,
    pub(crate) incarnation: u64,
    pub(crate) quorate: bool,
    /// See [`Update::Ended`].
    pub(crate) has_ended: bool,
    pub(crate) keys: Keys,
    pub(crate) configured: Configured,
    /// The best link to each node of which that was said.
    pub(crate) best: BTreeMap<u32, u8>,
    /// Incarnation and state of every node that was ever up.
    pub(crate) nodes: BTreeMap<u32, (u64, bool)>,
    /// Nodes that the kernel has to forget before it is told of others, which may have their
    /// addresses now.
    pub(crate) obsolete: BTreeSet<u32>,
}

impl Known {
    pub(crate) fn note(&mut self, update: &Update) {
        match *update {
            Update::Configured(ref configured) => self.configure(configured),
            Update::Node {
                node,
                incarnation,
                up,
            } => {
                self.nodes.insert(node, (incarnation, up));
            }
            Update::Quorum(quorate) => self.quorate = quorate,
            Update::Ended => self.has_ended = true,
            Update::BestLink { node, link } => {
                self.best.insert(node, link);
            }
            Update::Key(ref secret) => self.keys = Keys::new(&self.cluster, &secret.0),
            Update::Rejoin(incarnation) => {
                self.incarnation = incarnation;
                self.nodes.clear();
            }
        }
    }

    /// A node that is removed is forgotten, and so is one that moves while it is down. A node that
    /// moves while it is up had moved before: this node was away, and corrects the address.
    fn configure(&mut self, new: &Configured) {
        let old = std::mem::replace(&mut self.configured, new.clone());
        self.nodes.retain(|node, (_, up)| {
            let before = old.nodes.get(node).map(|place| place.address);
            let place = new.nodes.get(node);
            let stays = place.is_some_and(|place| *up || Some(place.address) == before);
            if !stays {
                self.obsolete.insert(*node);
                self.best.remove(node);
            }
            stays
        });
    }

    pub(crate) fn node_update(&self, node: u32) -> Option<NodeUpdate> {
        let (incarnation, up) = *self.nodes.get(&node)?;
        let configured = self.configured.nodes.get(&node)?;
        Some(NodeUpdate {
            node,
            incarnation,
            address: configured.address,
            links: self.links(node),
            up,
            key: self.wire_key(node, incarnation, configured.wire),
            last_word: up.then(|| self.last_word(node)),
        })
    }

    /// The addresses of a node if it has several, in the order in which lock messages should try
    /// them: the link that works best now, then by priority and number, as messages of groups.
    pub(crate) fn links(&self, node: u32) -> Vec<Link> {
        let configured = self.configured.nodes.get(&node);
        let links = configured.into_iter().flat_map(|node| &node.links);
        let mut links: Vec<Link> = links
            .map(|(number, address)| Link {
                number: *number,
                address: *address,
            })
            .collect();
        if links.len() < 2 {
            return Vec::new();
        }
        let best = self.best.get(&node).copied();
        links.sort_by_key(|link| {
            let priority = self.configured.priorities.get(&link.number);
            let priority = priority.copied().unwrap_or(LINK_PRIORITY);
            (best != Some(link.number), Reverse(priority), link.number)
        });
        links
    }

    /// The last word that the kernel sends to another node when this incarnation has ended.
    fn last_word(&self, node: u32) -> LastWord {
        LastWord {
            port: self.port,
            // The kernel knows the nodes on the first link.
            bytes: self.seal_last_word(node, LinkId::default()),
        }
    }

    fn seal_last_word(&self, node: u32, link: LinkId) -> Vec<u8> {
        let own = (NodeId(self.node), Incarnation(self.incarnation));
        self.keys.last_word(own.0, own.1, NodeId(node), link)
    }

    /// The last words that go to all other nodes when this incarnation has ended, on each link.
    /// They depend on no view, so they are ready before the first one. A node that does not know
    /// this incarnation ignores its word.
    pub(crate) fn last_words(&self) -> Vec<Word> {
        let own = self.configured.nodes.get(&self.node);
        let places = self.configured.nodes.iter();
        let places = places.filter(|(node, _)| **node != self.node && !self.has_ended);
        let ways = places.flat_map(|(&node, place)| {
            let links = place.links.iter();
            links.filter_map(move |(link, to)| Some((node, *link, *own?.links.get(link)?, *to)))
        });
        let words = ways.map(|(node, link, from, to)| Word {
            from,
            to: SocketAddr::new(to, self.port),
            bytes: self.seal_last_word(node, LinkId(link)),
        });
        words.collect()
    }

    /// The key that this incarnation and another node's share; none if one of the two speaks in
    /// clear.
    fn wire_key(&self, node: u32, incarnation: u64, wire: Wire) -> Option<WireKey> {
        let own_wire = self.configured.nodes.get(&self.node).map(|own| own.wire);
        match (own_wire, wire) {
            (Some(Wire::Authenticated), Wire::Authenticated) => {}
            (Some(Wire::InTree) | None, _) | (_, Wire::InTree) => return None,
        }
        let own = (NodeId(self.node), Incarnation(self.incarnation));
        let other = (NodeId(node), Incarnation(incarnation));
        Some(WireKey(self.keys.wire_key(own, other)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node on these links.
    fn place(node: u8, wire: Wire, links: &[u8]) -> Place {
        let at = |link: &u8| (*link, IpAddr::from([10, *link, 0, node]));
        Place {
            address: IpAddr::from([10, 0, 0, node]),
            links: links.iter().map(at).collect(),
            wire,
        }
    }

    /// Three nodes on link 0, the third with the in-tree module.
    fn three() -> Configured {
        let wires = [Wire::Authenticated, Wire::Authenticated, Wire::InTree];
        let nodes = (1..).zip(wires);
        Configured {
            nodes: nodes
                .map(|(node, wire)| (u32::from(node), place(node, wire, &[0])))
                .collect(),
            priorities: BTreeMap::new(),
        }
    }

    fn known() -> Known {
        Known {
            cluster: "alpha".to_owned(),
            node: 1,
            port: 5405,
            incarnation: 7,
            quorate: false,
            has_ended: false,
            keys: Keys::new("alpha", &[7; 32]),
            configured: three(),
            best: BTreeMap::new(),
            nodes: BTreeMap::new(),
            obsolete: BTreeSet::new(),
        }
    }

    fn update(node: u32, incarnation: u64) -> Update {
        Update::Node {
            node,
            incarnation,
            up: true,
        }
    }

    #[test]
    fn the_last_state_of_each_node_is_kept_until_a_new_incarnation() {
        let mut known = known();
        let (node, incarnation) = (2, 9);
        for up in [true, false] {
            known.note(&Update::Node {
                node,
                incarnation,
                up,
            });
        }
        known.note(&Update::Quorum(true));
        let told = known.node_update(2).unwrap();
        assert_eq!((told.incarnation, told.up), (9, false));
        assert_eq!(told.address, IpAddr::from([10, 0, 0, 2]));
        assert!(known.quorate && known.node_update(3).is_none());
        // A node that is added while the cluster runs is reported like the others.
        known.note(&update(4, 5));
        assert!(known.node_update(4).is_none());
        let mut four = three();
        four.nodes.insert(4, place(4, Wire::InTree, &[0]));
        known.note(&Update::Configured(four));
        let address = IpAddr::from([10, 0, 0, 4]);
        assert_eq!(known.node_update(4).unwrap().address, address);
        known.note(&Update::Rejoin(8));
        assert!(known.node_update(4).is_none());
        assert_eq!(known.incarnation, 8);
    }

    #[test]
    fn a_node_that_moves_or_goes_is_forgotten_unless_it_is_up() {
        let mut known = known();
        let (node, incarnation, up) = (3, 5, false);
        known.note(&update(2, 9));
        known.note(&Update::Node {
            node,
            incarnation,
            up,
        });
        known.note(&Update::Configured(three()));
        assert!(known.obsolete.is_empty());
        let mut moved = three();
        moved.nodes.insert(2, place(22, Wire::InTree, &[0]));
        moved.nodes.insert(3, place(33, Wire::InTree, &[0]));
        known.note(&Update::Configured(moved.clone()));
        assert_eq!(known.obsolete, BTreeSet::from([3]));
        let address = |known: &Known, node| Some(known.node_update(node)?.address);
        assert_eq!(address(&known, 2), Some([10, 0, 0, 22].into()));
        assert_eq!(address(&known, 3), None);
        known.note(&update(3, 6));
        assert_eq!(address(&known, 3), Some([10, 0, 0, 33].into()));
        moved.nodes.remove(&2);
        known.note(&Update::Configured(moved));
        assert_eq!(known.obsolete, BTreeSet::from([2, 3]));
    }

    #[test]
    fn the_link_that_works_best_comes_first_and_one_alone_is_not_named() {
        let mut known = known();
        let (node, incarnation, up) = (2, 9, true);
        known.note(&Update::Node {
            node,
            incarnation,
            up,
        });
        let order = |known: &Known| -> Vec<u8> {
            let links = known.node_update(2).unwrap().links;
            links.iter().map(|link| link.number).collect()
        };
        assert!(order(&known).is_empty());
        let mut linked = three();
        linked
            .nodes
            .insert(2, place(2, Wire::Authenticated, &[0, 1, 4]));
        linked.priorities.insert(4, 7);
        known.note(&Update::Configured(linked));
        assert_eq!(order(&known), [4, 0, 1]);
        for link in [1, 0] {
            known.note(&Update::BestLink { node, link });
            assert_eq!(order(&known)[0], link);
        }
        let update = known.node_update(2).unwrap();
        assert_eq!(update.links[0].address, update.address);
    }

    #[test]
    fn both_ends_have_the_same_key_and_an_in_tree_node_has_none() {
        let (mut one, mut two) = (
            known(),
            Known {
                node: 2,
                incarnation: 9,
                ..known()
            },
        );
        one.note(&update(2, 9));
        two.note(&update(1, 7));
        let key = |known: &Known, node| known.node_update(node).unwrap().key;
        assert!(key(&one, 2).is_some());
        assert_eq!(key(&one, 2), key(&two, 1));
        let (before, word) = (key(&one, 2), one.last_word(2));
        one.note(&Update::Key(Secret(vec![8; 32])));
        assert_ne!((key(&one, 2), one.last_word(2)), (before, word));
        two.note(&Update::Key(Secret(vec![8; 32])));
        assert_eq!(key(&one, 2), key(&two, 1));
        one.note(&update(2, 10));
        assert_ne!(key(&one, 2), key(&two, 1), "another incarnation");
        one.note(&update(3, 5));
        assert_eq!(key(&one, 3), None);
        let mut three = Known {
            node: 3,
            incarnation: 5,
            ..known()
        };
        three.note(&update(1, 7));
        assert_eq!(key(&three, 1), None);
        assert!(!format!("{:?}", one.node_update(2)).contains("key: Some(WireKey("));
    }

    #[test]
    fn each_other_node_has_a_last_word_on_each_link_from_the_start_to_a_leave() {
        let mut known = known();
        let mut linked = three();
        for (node, links) in [(1, &[0, 1][..]), (2, &[0, 1]), (3, &[0, 1, 2])] {
            let place = place(node, Wire::InTree, links);
            linked.nodes.insert(node.into(), place);
        }
        known.note(&Update::Configured(linked));
        let ways = |known: &Known| -> Vec<String> {
            let words = known.last_words();
            words.iter().map(|word| format!("{word:?}")).collect()
        };
        // This node is not on link 2.
        let all = [
            "Word(10.0.0.1 to 10.0.0.2:5405)",
            "Word(10.1.0.1 to 10.1.0.2:5405)",
            "Word(10.0.0.1 to 10.0.0.3:5405)",
            "Word(10.1.0.1 to 10.1.0.3:5405)",
        ];
        assert_eq!(ways(&known), all);
        // The kernel says the same as one of them.
        assert_eq!(known.last_words()[0].bytes, known.last_word(2).bytes);
        for update in [Update::Key(Secret(vec![8; 32])), Update::Rejoin(8)] {
            let before = known.last_words();
            known.note(&update);
            assert_eq!(ways(&known), all);
            assert!(known.last_words().iter().all(|word| !before.contains(word)));
        }
        known.note(&Update::Ended);
        assert_eq!(known.last_words(), []);
    }
}
