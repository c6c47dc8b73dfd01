// SPDX-License-Identifier: GPL-2.0-only
//! Programs ask every cmand for fencing tokens.
//!
//! Tokens must be unique, and greater than all that were issued before they were requested.

use std::collections::BTreeSet;

use cmand_core::Effect;
use cmand_core::tokens::Denial;

use super::Cmands;
use crate::coverage::input;
use crate::env::Env;
use crate::summary::Count;
use crate::violation::{Violation, broken};

/// All tokens that were issued.
pub(super) type Issued = BTreeSet<u64>;

impl Cmands {
    /// Makes some requests, each of which carries the highest token so far.
    pub(super) fn request_tokens(&mut self, env: &mut Env, node: u32) -> Result<(), Violation> {
        let highest = self.tokens.last().copied().unwrap_or(0);
        let count = env.random.below(8).saturating_sub(5);
        let Some(cmand) = &mut self.nodes[node] else {
            return Ok(());
        };
        for _ in 0..count {
            if cmand.tokens.has_room() {
                cmand.tokens.request(highest);
            }
        }
        if let Some(claim) = cmand.tokens.next_claim()
            && let Some(Err(denial)) =
                self.call(env, node, |it, now, fx| input!(it, claim(now, claim, fx)))?
            && let Some(cmand) = &mut self.nodes[node]
        {
            cmand.tokens.handle_unsent(claim, denial);
        }
        Ok(())
    }

    /// Returns `true` if the effect concerns tokens only.
    pub(super) fn issue_tokens(
        &mut self,
        env: &mut Env,
        node: u32,
        effect: &Effect,
    ) -> Result<bool, Violation> {
        let Some(cmand) = &mut self.nodes[node] else {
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
            env.summary[Count::Tokens] += 1;
        }
        Ok(is_consumed)
    }
}
