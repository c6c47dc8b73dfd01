// SPDX-License-Identifier: MIT OR Apache-2.0
//! A small map that outlives its members. Reads are ordered like writes, so none is stale.
//!
//! The write of a member that fails takes effect completely or not at all.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::Serialize;

use crate::Context;
use crate::Result;
use crate::Service;
use crate::error::require_room;
use crate::protocol::Kind;
use crate::protocol::OVERHEAD;
use crate::protocol::check_message;
use crate::protocol::check_name;

/// The bytes of one checkpoint. All of it fits a reader's backlog.
const CHECKPOINT_LIMIT: usize = 1 << 20;

/// A member's request. A read produces one notice for each entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Sets the value of a key.
    Set(String, Vec<u8>),
    /// Removes a key, if it exists.
    Remove(String),
    /// Reads one entry.
    Get(String),
    /// Reads all entries.
    Read,
}

/// A checkpoint.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    bytes: usize,
    entries: BTreeMap<String, Vec<u8>>,
}

fn cost(key: &str, value: &[u8]) -> usize {
    key.len() + value.len() + OVERHEAD
}

impl Checkpoint {
    fn bytes_without(&self, key: &str) -> usize {
        let old = self.entries.get(key).map_or(0, |value| cost(key, value));
        self.bytes.saturating_sub(old)
    }
}

impl Service for Checkpoint {
    const KIND: Kind = Kind::Checkpoint;
    type Terms = ();
    type Request = Request;
    type Notice = (String, Vec<u8>);

    fn check(request: &Request) -> Result<()> {
        match request {
            Request::Set(key, value) => check_name(key).and(check_message(value)),
            Request::Remove(key) | Request::Get(key) => check_name(key),
            Request::Read => Ok(()),
        }
    }

    fn apply(&mut self, request: Request, cx: &mut Context<'_>) -> Result<u64> {
        match request {
            Request::Set(key, value) => {
                let bytes = self.bytes_without(&key).saturating_add(cost(&key, &value));
                require_room(
                    bytes <= CHECKPOINT_LIMIT,
                    "the checkpoint is full; remove some keys",
                )?;
                if bytes > self.bytes {
                    cx.reserve()?;
                }
                self.bytes = bytes;
                self.entries.insert(key, value);
            }
            Request::Remove(key) => {
                self.bytes = self.bytes_without(&key);
                self.entries.remove(&key);
            }
            Request::Get(key) => {
                if let Some(entry) = self.entries.get_key_value(&key) {
                    cx.notify([cx.from], &entry);
                }
            }
            Request::Read => {
                for entry in &self.entries {
                    cx.notify([cx.from], &entry);
                }
            }
        }
        Ok(0)
    }

    fn size(&self) -> usize {
        self.bytes
    }
}
