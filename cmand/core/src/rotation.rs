// SPDX-License-Identifier: GPL-2.0-only
//! How members agree to another key: all take it, or none does.
//!
//! ```text
//!             Ask              Ready of all            Agree: as a configuration
//!   (nothing) --> introduced --------------> handed over ----------------------> taken
//!       ^              |                          |
//!       +--------------+--------------------------+
//!              somebody objects or does not answer, or another view
//! ```
//! All of it is told to all members in one order ([`crate::Core::tell`]). The first two words only
//! serve the secrecy of the third (see [`crate::handover`]); from there on it is the agreement on a
//! file, with a parcel in its place. A member says that it agrees when the new key is on its disk
//! and its core opens what is sealed with it: so when the last one has, all can go over to it, one
//! after the other. Files, clocks and clients are the daemon's.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::NodeId;
use crate::agreement;
use crate::agreement::Agreement;
use crate::agreement::Proposal;
use crate::handover::Public;

/// A message between members about a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Word {
    /// The sender has a new key for all, and wants to know how to hand it over.
    Ask,
    /// The public half with which the new key can be sealed for the sender.
    Ready {
        /// The node that asked to hand over a key.
        to: NodeId,
        /// For this one time.
        public: Public,
    },
    /// The agreement itself; its texts are parcels.
    Agree(agreement::Word),
}

/// An action that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Draw a private half for who asks, and tell all the public one.
    Introduce {
        /// The node that asked to hand over a key.
        to: NodeId,
    },
    /// Seal the new key for these, which are all members, and propose it.
    HandOver {
        /// Each member with its public half.
        to: Vec<(NodeId, Public)>,
    },
    /// Put the key in the parcel beside the present one, and tell all the verdict.
    Look {
        /// To be named in the verdict.
        of: Proposal,
        /// The node that proposed the key.
        by: NodeId,
        /// The parcel with the new key, as text.
        text: String,
    },
    /// The new key is now the cluster's key: switch to it.
    Take {
        /// The node that proposed the key.
        by: NodeId,
    },
    /// Drop the proposed key.
    Forget {
        /// The node that proposed the key.
        by: NodeId,
        /// Why, for the operator.
        reason: String,
    },
    /// Tell this node's operator why there is no new key.
    Refuse {
        /// Why, for the operator.
        reason: String,
    },
    /// Tell all this.
    Tell(Word),
}

/// How far a change of the key is, as every member sees it.
#[derive(Debug)]
pub struct Rotation {
    me: NodeId,
    members: BTreeSet<NodeId>,
    /// This node has asked, and these have answered.
    ready: Option<BTreeMap<NodeId, Public>>,
    agreement: Agreement,
}

impl Rotation {
    /// Nothing is agreed on yet. `me`: this node.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            members: BTreeSet::new(),
            ready: None,
            agreement: Agreement::new(me),
        }
    }

    /// This node has a new key for all, and tells them this.
    pub fn begin(&mut self) -> Word {
        self.ready = Some(BTreeMap::new());
        Word::Ask
    }

    /// A view is in force; `id`: its number and tag.
    pub fn handle_view(&mut self, id: (u64, u64), members: &[NodeId]) -> Vec<Step> {
        self.members = members.iter().copied().collect();
        let reason = "the membership changed during the key rotation; try again";
        let refused = self.ready.take().map(|_| refuse(reason));
        // Nobody presents a key to who joins: it must have it.
        let steps = self.agreement.handle_view(id, members, &[]);
        refused
            .into_iter()
            .chain(self.translate(None, steps))
            .collect()
    }

    /// This node is in no view any more. Whether the others go over to a key that it agreed to is
    /// not known: that stays as it is.
    pub fn leave(&mut self) -> Step {
        self.ready = None;
        self.agreement.end("");
        refuse("this node is no longer a cluster member")
    }

    /// A member told all something.
    pub fn handle_word(&mut self, from: NodeId, word: Word) -> Vec<Step> {
        match word {
            Word::Ask => vec![Step::Introduce { to: from }],
            Word::Ready { to, public } => {
                let Some(ready) = self.ready.as_mut().filter(|_| to == self.me) else {
                    return Vec::new();
                };
                ready.insert(from, public);
                if !self.members.iter().all(|node| ready.contains_key(node)) {
                    return Vec::new();
                }
                let to = self.ready.take().unwrap_or_default().into_iter().collect();
                vec![Step::HandOver { to }]
            }
            Word::Agree(word) => {
                let steps = self.agreement.handle_word(from, word);
                self.translate(Some(from), steps)
            }
        }
    }

    /// Aborts a rotation that has timed out, with a reason that names the nodes that have not
    /// answered. Once the vote has begun, the abort is a no vote, and its position in the total
    /// order decides whether the new key is still activated.
    pub fn give_up(&mut self, limit_s: u64, name: impl Fn(NodeId) -> String) -> Option<Step> {
        let said = |missing: Vec<NodeId>| {
            let names: Vec<String> = missing.into_iter().map(&name).collect();
            format!(
                "{} did not answer within {limit_s} s; check that cmand is responsive there, and \
                 try again",
                names.join(", ")
            )
        };
        if let Some(ready) = self.ready.take() {
            let missing = self.members.iter().copied();
            let missing = missing.filter(|node| !ready.contains_key(node));
            return Some(refuse(&said(missing.collect())));
        }
        let (of, missing) = self.agreement.awaited()?;
        let objection = Some(said(missing));
        let verdict = agreement::Word::Verdict { of, objection };
        Some(Step::Tell(Word::Agree(verdict)))
    }

    fn translate(&mut self, from: Option<NodeId>, steps: Vec<agreement::Step>) -> Vec<Step> {
        let mut all = Vec::new();
        for step in steps {
            all.push(match step {
                agreement::Step::Look { of, text } => Step::Look {
                    of,
                    by: from.unwrap_or(self.me),
                    text,
                },
                agreement::Step::Take { by, .. } => {
                    // In force from here on, whatever this node still has to do for it.
                    self.agreement.handle_taken();
                    Step::Take { by }
                }
                agreement::Step::Forget { by, reason } => Step::Forget { by, reason },
                agreement::Step::Answer(Err(reason)) => refuse(&reason),
                agreement::Step::Busy { .. } => refuse("another key rotation is in progress"),
                // The operator is answered when all use it; and keys are presented to nobody.
                agreement::Step::Answer(Ok(()))
                | agreement::Step::Present
                | agreement::Step::Compare { .. } => continue,
            });
        }
        all
    }
}

fn refuse(reason: &str) -> Step {
    let reason = reason.to_owned();
    Step::Refuse { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn members() -> [Rotation; 3] {
        let mut members = NODES.map(Rotation::new);
        for member in &mut members {
            assert_eq!(member.handle_view((1, 7), &NODES), []);
        }
        members
    }

    fn tell(members: &mut [Rotation], from: u32, word: &Word) -> Vec<Vec<Step>> {
        let told = members.iter_mut();
        told.map(|member| member.handle_word(NodeId(from), word.clone()))
            .collect()
    }

    fn ready(node: u8) -> Word {
        Word::Ready {
            to: NodeId(2),
            public: [node; 32],
        }
    }

    /// The second member has proposed, and all have to look.
    fn proposed(members: &mut [Rotation]) -> Proposal {
        assert_eq!(members[1].begin(), Word::Ask);
        for steps in tell(members, 2, &Word::Ask) {
            assert_eq!(steps, [Step::Introduce { to: NodeId(2) }]);
        }
        for node in [3, 1] {
            assert!(tell(members, node, &ready(node as u8)).concat().is_empty());
        }
        let to = NODES.map(|node| (node, [node.0 as u8; 32])).to_vec();
        let told = tell(members, 2, &ready(2));
        assert_eq!(told, [vec![], vec![Step::HandOver { to }], vec![]]);
        let text = "parcel".to_owned();
        let told = tell(members, 2, &Word::Agree(agreement::Word::Propose { text }));
        match &told[0][..] {
            [Step::Look { of, by, .. }] if *by == NodeId(2) => *of,
            other => panic!("{other:?}"),
        }
    }

    fn verdict(of: Proposal, objection: Option<&str>) -> Word {
        let objection = objection.map(str::to_owned);
        Word::Agree(agreement::Word::Verdict { of, objection })
    }

    #[test]
    fn all_take_the_key_that_all_have_written() {
        let mut members = members();
        let of = proposed(&mut members);
        for node in [1, 2] {
            let told = tell(&mut members, node, &verdict(of, None));
            assert!(told.concat().is_empty());
        }
        let take = vec![Step::Take { by: NodeId(2) }];
        let told = tell(&mut members, 3, &verdict(of, None));
        assert_eq!(told, [take.clone(), take.clone(), take]);
        // Another view ends nothing any more.
        assert_eq!(members[0].handle_view((2, 7), &NODES[..2]), []);
    }

    #[test]
    fn one_that_cannot_keeps_it_from_all_and_the_operator_hears_why() {
        let mut members = members();
        let of = proposed(&mut members);
        let told = tell(&mut members, 3, &verdict(of, Some("n3: no space")));
        assert!(matches!(&told[0][..], [Step::Forget { .. }]));
        assert!(matches!(
            &told[1][..],
            [Step::Forget { .. }, Step::Refuse { reason }] if reason == "n3: no space"
        ));
    }

    #[test]
    fn a_node_that_comes_or_goes_ends_it_at_every_step() {
        let mut members = members();
        members[1].begin();
        let steps = members[1].handle_view((2, 7), &NODES);
        assert!(matches!(&steps[..], [Step::Refuse { .. }]));
        assert_eq!(members[0].handle_view((2, 7), &NODES), []);
        members[2].handle_view((2, 7), &NODES);
        proposed(&mut members);
        let ended = members[0].handle_view((3, 7), &NODES[..2]);
        assert!(matches!(&ended[..], [Step::Forget { .. }]));
    }

    #[test]
    fn who_does_not_answer_is_named_and_the_order_decides() {
        let mut members = members();
        let name = |node: NodeId| format!("n{node}");
        members[1].begin();
        tell(&mut members, 2, &ready(2));
        tell(&mut members, 3, &ready(3));
        let Some(Step::Refuse { reason }) = members[1].give_up(4, name) else {
            panic!("it waits for the first member");
        };
        assert!(
            reason.starts_with("n1 did not answer within 4 s"),
            "{reason}"
        );
        assert_eq!(members[1].give_up(4, name), None);

        let of = proposed(&mut members);
        for node in [1, 2] {
            tell(&mut members, node, &verdict(of, None));
        }
        let Some(Step::Tell(word)) = members[1].give_up(4, name) else {
            panic!("it waits for the third member");
        };
        // The last good word was told before.
        let told = tell(&mut members, 3, &verdict(of, None));
        assert!(matches!(told[0][..], [Step::Take { .. }]));
        assert!(tell(&mut members, 2, &word).concat().is_empty());
    }
}
