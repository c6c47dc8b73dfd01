// SPDX-License-Identifier: GPL-2.0-only
//! Programs ask every cmand for fencing tokens, and now and then all machines lose power.
//!
//! Tokens must be unique, and greater than all that were issued before they were requested.

use std::collections::BTreeSet;

use cmand_core::Effect;
use cmand_core::tokens::Denial;

use super::{Event, World, trace};
use crate::truth::{Violation, broken};

/// All tokens that were issued.
pub(super) type Issued = BTreeSet<u64>;

impl World {
    /// Makes some requests, each of which carries the highest token so far.
    pub(super) fn request_tokens(&mut self, node: u32) -> Result<(), Violation> {
        let highest = self.tokens.last().copied().unwrap_or(0);
        let count = self.random.below(8).saturating_sub(5);
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(());
        };
        for _ in 0..count {
            if cmand.tokens.has_room() {
                cmand.tokens.request(highest);
            }
        }
        if let Some(claim) = cmand.tokens.next_claim()
            && let Some(Err(denial)) = self.member(node, |it, now, fx| it.claim(now, claim, fx))?
            && let Some(cmand) = &mut self.machine(node).cmand
        {
            cmand.tokens.handle_unsent(claim, denial);
        }
        Ok(())
    }

    /// Returns `true` if the effect concerns tokens only.
    pub(super) fn issue_tokens(&mut self, node: u32, effect: &Effect) -> Result<bool, Violation> {
        let Some(cmand) = &mut self.machine(node).cmand else {
            return Ok(false);
        };
        let is_consumed = cmand.tokens.consume(effect);
        for (highest, answer) in cmand.tokens.take_answers() {
            let token = match answer {
                Ok(token) => token,
                Err(Denial::Inquorate) => continue,
                Err(denial) => return broken(format!("node {node} denies a token: {denial}")),
            };
            if token <= highest || !self.tokens.insert(token) {
                return broken(format!("node {node} issues token {token} after {highest}"));
            }
            self.summary.tokens += 1;
        }
        Ok(is_consumed)
    }

    pub(super) fn lose_all_power(&mut self) {
        trace!(self, "all machines lose power");
        for node in 1..=self.plan.nodes {
            self.power_off(node);
            let pause = self.random.within(100, 4_000);
            self.after(pause, Event::Boot { node });
        }
    }
}
