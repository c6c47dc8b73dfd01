// SPDX-License-Identifier: GPL-2.0-only
//! Which failures of members a configuration survives: for health, `what-if` and `verify`.

use cmand_quorum::NodeId;
use cmand_quorum::Survival;

use crate::Config;
use crate::Node;

/// The effect of failures on quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Margins {
    /// Each member, and how the others keep quorum without it; `None` if they lose it.
    pub losses: Vec<(NodeId, Option<Survival>)>,
    /// The number of simultaneous failures that quorum survives in the worst case.
    pub tolerated: usize,
}

impl Config {
    /// The node that has the witness's address. Nodes on loopback all share one machine.
    #[must_use]
    pub fn witness_host(&self) -> Option<&Node> {
        let witness = self.quorum.witness.as_ref()?.address.ip();
        let has_it = |node: &&Node| node.addresses().any(|(_, address)| address == witness);
        self.nodes
            .iter()
            .find(has_it)
            .filter(|_| !witness.is_loopback())
    }

    /// The margins of a cluster of these members. `can_ask` says whether a member can use the
    /// witness. One survivor that can is enough.
    pub fn margins(&self, members: &[NodeId], can_ask: impl Fn(NodeId) -> bool) -> Margins {
        let (rule, host) = (
            self.quorum_rule(),
            self.witness_host().map(|it| NodeId(it.id)),
        );
        let losses = members.iter().map(|lost| {
            let mut survivors = members.iter().filter(|it| *it != lost);
            let has_witness = host != Some(*lost) && survivors.any(|it| can_ask(*it));
            (*lost, rule.survival(members, &[*lost], has_witness))
        });
        let has_witness = host.is_none() && members.iter().all(|it| can_ask(*it));
        Margins {
            losses: losses.collect(),
            tolerated: rule.failures_tolerated(members, has_witness),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Edit;

    #[test]
    fn a_witness_helps_only_a_survivor_that_reaches_it() {
        let survives = |witness: &str, asking: &[u32]| {
            let text = "[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'n1'\n\
                        address = '192.0.2.1'\n[[node]]\nid = 2\nname = 'n2'\n\
                        address = '192.0.2.2'\n";
            let mut edit = Edit::of(text).unwrap();
            edit.set_witness(witness, 5406, 1, &[0; _]);
            let config = crate::parse(&edit.to_string()).unwrap();
            let margins = config.margins(&[NodeId(1), NodeId(2)], |it| asking.contains(&it.0));
            Vec::from_iter(margins.losses.iter().map(|(_, it)| it.is_some()))
        };
        assert_eq!(survives("192.0.2.9", &[1, 2]), [true, true]);
        assert_eq!(survives("192.0.2.9", &[1]), [false, true]);
        assert_eq!(survives("192.0.2.2", &[1, 2]), [true, false]);
    }
}
