// SPDX-License-Identifier: GPL-2.0-only
//! The messages sent to the peers of the membership daemon when it has exited, so that they need
//! not wait for a timeout.
//!
//! The daemon has sealed the words, one for each peer that is up, and nobody can read them here.
//! They are said when its socket closes, however that came, and only then.

use kernel::{
    prelude::*, //
};

use crate::ffi::datagram::Datagrams;
use crate::ffi::global::global_mutex;
use crate::ffi::memory::NoReclaim;
use crate::ffi::socket::Address;
use crate::lockcore::members::NodeId;

/// A datagram for the membership daemon of a peer.
pub(super) struct LastWord {
    /// Where the peer is.
    pub(super) address: Address,
    /// Where its daemon listens.
    pub(super) port: u16,
    /// The message for the peer.
    pub(super) bytes: KVec<u8>,
}

global_mutex! {
    /// By peer. A leaf: nothing is called while it is held.
    static WORDS: KVec<(NodeId, LastWord)> = KVec::new();
    /// Makes the functions of this file possible.
    fn init;
}

/// Keeps the word for a peer in place of the last one; none: it is to be told nothing.
pub(super) fn set(node: NodeId, word: Option<LastWord>) -> Result {
    let mut words = WORDS.lock();
    let known = words.iter().position(|(other, _)| *other == node);
    match (known, word) {
        (None, None) => {}
        (None, Some(word)) => words.push((node, word), GFP_KERNEL)?,
        (Some(index), None) => drop(words.remove(index)),
        (Some(index), Some(word)) => {
            if let Some(place) = words.get_mut(index) {
                place.1 = word;
            }
        }
    }
    Ok(())
}

/// Nobody is to be told anything.
pub(super) fn forget() {
    drop(take());
}

/// Takes all words out: they are said once.
pub(super) fn take() -> KVec<(NodeId, LastWord)> {
    core::mem::replace(&mut *WORDS.lock(), KVec::new())
}

/// Sends the daemon's last words after it has exited. A peer that misses its message notices the
/// daemon's silence later.
pub(super) fn say(from: &Address, words: &[(NodeId, LastWord)]) {
    if words.is_empty() {
        return;
    }
    let _memory = NoReclaim::enter();
    let said = Datagrams::from(from).map(|socket| {
        let mut count = 0_usize;
        for (node, word) in words {
            match socket.send(&word.address, word.port, &word.bytes) {
                Ok(()) => count += 1,
                Err(e) => pr_warn!(
                    "node {}: cannot send the death notice: error {}\n",
                    node.0,
                    e.to_errno()
                ),
            }
        }
        count
    });
    match said {
        Ok(count) => pr_info!("cmand disconnected; sent its death notice to {count} nodes\n"),
        Err(e) => pr_warn!(
            "cmand disconnected; cannot send its death notice: error {}\n",
            e.to_errno()
        ),
    }
}
