// SPDX-License-Identifier: GPL-2.0-only
//! Which of a node's methods an operation uses, and in which order.

use super::Node;
use crate::Instant;
use crate::NodeId;
use crate::plugs::Rank;
use crate::power;
use crate::sequence::Method;

/// Why a method is skipped: its success was false.
pub const REFUTED: &str = "skipped, because the node has kept running after this method reported \
                           success; correct its plug, or run `fence_tool fence` to try it again";

/// Why a method is skipped: its status was false.
pub const WRONG_PLUG: &str = "skipped, because it has reported off while the node was running; \
                              correct its plug or its host";

const OUT_OF_TURN: &str = "skipped until this node's turn in the fence race";

impl Node {
    /// Orders a node's methods for the next operation, and marks those that must be skipped.
    pub fn arrange(&self, now: Instant, node: NodeId, methods: &mut [Method]) {
        let plugs = &self.parts.plugs;
        let switch = |method: &Method| power::Switch {
            node,
            method: method.name.clone(),
        };
        methods.sort_by_key(|method| plugs.rank(now, &switch(method)));
        for method in methods {
            let switch = switch(method);
            if plugs.wrong().any(|wrong| *wrong == switch) {
                method.end = Err(WRONG_PLUG);
            } else if !method.is_watchdog && self.domain.is_refuted(node, method.index) {
                // A watchdog cannot reset another machine, so it is used again.
                method.end = Err(REFUTED);
            } else if self.domain.is_out_of_turn(node) && plugs.rank(now, &switch) != Rank::SaidOff
            {
                method.end = Err(OUT_OF_TURN);
            }
        }
    }
}
