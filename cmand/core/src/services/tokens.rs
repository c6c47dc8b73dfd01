// SPDX-License-Identifier: GPL-2.0-only
//! Fencing tokens: the view number, followed by a count that all members keep in total order.
//!
//! A token is greater than every token that any node had issued when it was requested. The safety
//! argument is in `docs/internals/tokens.md`.

use std::fmt;
use std::mem::take;

use crate::Effect;
use crate::NodeId;
use crate::ViewId;

/// The most requests that wait on one node.
const WAITING_LIMIT: usize = 128;

/// A power of ten, so that people can read the view number in a token.
const PER_VIEW: u64 = 1_000_000_000_000;

/// Tokens fit the signed 64-bit integers of shells and databases.
const VIEW_LIMIT: u64 = i64::MAX as u64 / PER_VIEW;

const PREFIX: &[u8] = b"token:";

/// Why a request got no token. The text is what the token socket answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// This node is not a quorate member.
    Inquorate,
    /// Another cluster may be issuing tokens.
    Provisional,
    /// The count or the view number does not fit a token.
    Exhausted,
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Inquorate => "inquorate",
            Self::Provisional => "another cluster could be quorate; see cmand.tokens in cmand(8)",
            Self::Exhausted => "this view has no tokens left; see cmand(8)",
        })
    }
}

/// A broadcast that reserves tokens for a batch of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TokenClaim {
    count: u8,
    /// Distinguishes it from the sender's abandoned claims.
    serial: u32,
}

impl TokenClaim {
    /// Reserves nothing. When it is delivered, its sender claims again.
    pub(crate) fn postponed(self) -> Self {
        Self { count: 0, ..self }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [PREFIX, &[self.count], &self.serial.to_le_bytes()].concat()
    }

    fn decode(payload: &[u8]) -> Option<Self> {
        let (&count, serial) = payload.strip_prefix(PREFIX)?.split_first()?;
        let serial = u32::from_le_bytes(serial.try_into().ok()?);
        Some(Self { count, serial })
    }
}

/// A caller with its token, or with the reason why it gets none.
pub type Answer<C> = (C, Result<u64, Denial>);

/// Issues tokens to local callers, which are of any type `C`.
#[derive(Debug)]
pub struct Tokens<C> {
    me: NodeId,
    /// The installed view, if a quorum has decided it.
    view: Option<ViewId>,
    is_quorate: bool,
    /// The tokens that all members have claimed in this view.
    claimed: u64,
    /// Callers that wait for the next claim. An earlier claim could give them too low a token.
    queued: Vec<C>,
    /// This node's latest claim, and the callers that wait for its delivery.
    claim: TokenClaim,
    claimants: Vec<C>,
    answers: Vec<Answer<C>>,
}

impl<C> Tokens<C> {
    /// The state of a node without a view.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            view: None,
            is_quorate: false,
            claimed: 0,
            queued: Vec::new(),
            claim: TokenClaim::default(),
            claimants: Vec::new(),
            answers: Vec::new(),
        }
    }

    /// Whether this node is a quorate member.
    #[must_use]
    pub fn is_quorate(&self) -> bool {
        self.is_quorate && self.view.is_some()
    }

    /// Whether [`Self::request`] may be called.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.queued.len() + self.claimants.len() < WAITING_LIMIT
    }

    /// Asks for a token, which [`Self::take_answers`] returns later.
    ///
    /// # Panics
    /// If there is no room.
    pub fn request(&mut self, caller: C) {
        assert!(self.has_room(), "the shell checks for room");
        self.queued.push(caller);
        self.deny_if_inquorate();
    }

    /// A claim to pass to [`crate::Core::claim`].
    pub fn next_claim(&mut self) -> Option<TokenClaim> {
        if !self.claimants.is_empty() || self.queued.is_empty() {
            return None;
        }
        self.claimants = take(&mut self.queued);
        self.claim = TokenClaim {
            count: self.claimants.len() as u8,
            serial: self.claim.serial.wrapping_add(1),
        };
        Some(self.claim)
    }

    /// The core has refused a claim.
    pub fn handle_unsent(&mut self, claim: TokenClaim, denial: Denial) {
        if claim == self.claim {
            let denied = self.claimants.drain(..).map(|it| (it, Err(denial)));
            self.answers.extend(denied);
        }
    }

    /// Returns `true` if the effect delivered a claim, which concerns nobody else.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few effects matter here")]
    pub fn consume(&mut self, effect: &Effect) -> bool {
        match effect {
            Effect::Told { from, payload } => {
                if let Some(claim) = TokenClaim::decode(payload) {
                    self.deliver(*from, claim);
                    return true;
                }
            }
            Effect::View(view) => {
                let id = ViewId {
                    number: view.number,
                    tag: view.tag,
                };
                (self.view, self.claimed) = (view.quorate.then_some(id), 0);
                // The claim was made when the members of the previous view had been heard.
                self.queued.append(&mut self.claimants);
            }
            Effect::Quorum { quorate, .. } => self.is_quorate = *quorate,
            Effect::Rejoining { .. } | Effect::Expelled { .. } | Effect::Left => {
                (self.view, self.is_quorate) = (None, false);
            }
            _ => {}
        }
        self.deny_if_inquorate();
        false
    }

    /// The requests that have completed.
    pub fn take_answers(&mut self) -> Vec<Answer<C>> {
        take(&mut self.answers)
    }

    fn deliver(&mut self, from: NodeId, claim: TokenClaim) {
        let counts = self.claimed + 1..;
        self.claimed += u64::from(claim.count);
        if (from, claim) == (self.me, self.claim.postponed()) {
            self.queued.append(&mut self.claimants);
        }
        if (from, claim) != (self.me, self.claim) {
            return;
        }
        for (caller, count) in self.claimants.drain(..).zip(counts) {
            let token = match self.view {
                Some(view) if view.is_provisional() => Err(Denial::Provisional),
                Some(view) if view.number < VIEW_LIMIT && count < PER_VIEW => {
                    Ok(view.number * PER_VIEW + count)
                }
                Some(_) | None => Err(Denial::Exhausted),
            };
            self.answers.push((caller, token));
        }
    }

    fn deny_if_inquorate(&mut self) {
        if !self.is_quorate() {
            self.claimants.append(&mut self.queued);
            self.handle_unsent(self.claim, Denial::Inquorate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::View;

    fn install(tokens: &mut Tokens<char>, number: u64) {
        tokens.consume(&Effect::View(View {
            number,
            tag: 0,
            members: Vec::new(),
            joined: Vec::new(),
            departed: Vec::new(),
            quorate: true,
        }));
        let (quorate, reason) = (true, String::new());
        tokens.consume(&Effect::Quorum {
            quorate,
            may_lock: true,
            reason,
        });
    }

    fn claiming(view: u64) -> (Tokens<char>, TokenClaim) {
        let mut tokens = Tokens::new(NodeId(1));
        install(&mut tokens, view);
        tokens.request('a');
        let claim = tokens.next_claim().unwrap();
        (tokens, claim)
    }

    fn deliver(tokens: &mut Tokens<char>, from: u32, claim: TokenClaim) -> Vec<Answer<char>> {
        let (from, payload) = (NodeId(from), claim.encode());
        assert!(tokens.consume(&Effect::Told { from, payload }));
        tokens.take_answers()
    }

    #[test]
    fn a_claim_serves_only_the_requests_that_preceded_it() {
        let (mut tokens, claim) = claiming(7);
        assert_eq!(claim.encode(), b"token:\x01\x01\0\0\0");
        tokens.request('b');
        assert_eq!(tokens.next_claim(), None);
        assert_eq!(deliver(&mut tokens, 2, claim), []);
        let answers = deliver(&mut tokens, 1, claim);
        assert_eq!(answers, [('a', Ok(7_000_000_000_002))]);
    }

    #[test]
    fn a_claim_from_an_earlier_view_serves_nobody() {
        let (mut tokens, old) = claiming(7);
        install(&mut tokens, 8);
        let new = tokens.next_claim().unwrap();
        tokens.handle_unsent(old, Denial::Inquorate);
        assert_eq!(deliver(&mut tokens, 1, old), []);
        tokens.handle_unsent(new, Denial::Inquorate);
        assert_eq!(tokens.take_answers(), [('a', Err(Denial::Inquorate))]);
    }

    #[test]
    fn a_postponed_claim_is_repeated() {
        let (mut tokens, claim) = claiming(7);
        assert_eq!(deliver(&mut tokens, 1, claim.postponed()), []);
        assert!(tokens.next_claim().is_some());
    }

    #[test]
    fn tokens_never_wrap() {
        for (view, claimed) in [(VIEW_LIMIT, 0), (7, PER_VIEW - 1)] {
            let (mut tokens, claim) = claiming(view);
            tokens.claimed = claimed;
            let answers = deliver(&mut tokens, 1, claim);
            assert_eq!(answers, [('a', Err(Denial::Exhausted))]);
        }
    }
}
