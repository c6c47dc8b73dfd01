// SPDX-License-Identifier: GPL-2.0-only
//! A model of one LUN of a SCSI target, for simulations.

use std::collections::BTreeMap;

use crate::Key;
use crate::disk::Answer;
use crate::disk::Command;
use crate::disk::Error;
use crate::disk::Outcome;
use crate::disk::Reservations;
use crate::disk::Type;

/// A node, and the number of one of its paths.
pub type Nexus = (u32, u64);

/// The default value has no keys, like a target that has forgotten them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// The key of each registered path.
    pub registrations: BTreeMap<Nexus, Key>,
    /// The reservation. Preempting its holder passes it on, so the holder does not matter here.
    pub reserved: Option<Type>,
}

impl Target {
    /// Whether a write on this path would succeed.
    #[must_use]
    pub fn accepts(&self, nexus: Nexus) -> bool {
        self.reserved.is_none() || self.registrations.contains_key(&nexus)
    }

    /// Executes a command that arrives on a path.
    ///
    /// # Errors
    /// A reservation conflict.
    pub fn execute(&mut self, nexus: Nexus, command: Command) -> Outcome {
        let own = self.registrations.get(&nexus).copied();
        let keys = Vec::from_iter(self.registrations.values().copied());
        match command {
            Command::ReadBlock => {}
            Command::ReadKeys => {
                return Ok(Answer::Keys(Reservations {
                    keys,
                    reserved: self.reserved,
                    is_persistent: true,
                }));
            }
            Command::Register(key) => drop(self.registrations.insert(nexus, key)),
            Command::Verify(key) if own == Some(key) => {}
            Command::Reserve(key, kind) if own == Some(key) && self.reserved.is_none() => {
                self.reserved = Some(kind)
            }
            Command::Preempt(key, victim, _) if own == Some(key) && keys.contains(&victim) => {
                self.registrations.retain(|_, key| *key != victim);
            }
            Command::Clear(key) if own == Some(key) => *self = Self::default(),
            Command::Verify(_)
            | Command::Reserve(..)
            | Command::Preempt(..)
            | Command::Clear(_) => return Err(Error::Conflict),
        }
        Ok(Answer::Done)
    }
}
