// SPDX-License-Identifier: GPL-2.0-only
//! What the parts of a node work on during one input.

use super::io::Output;
use crate::Instant;
use crate::domain::Domain;
use crate::domain::Effect;
use crate::wire::Message;

pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) domain: &'a mut Domain,
    /// The node routes these before it passes them on.
    pub(super) effects: Vec<Effect>,
    pub(super) out: &'a mut Vec<Output>,
}

impl Context<'_> {
    pub(super) fn send(&mut self, message: Message) {
        self.effects.push(Effect::Send(message));
    }
}
