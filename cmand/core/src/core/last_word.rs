// SPDX-License-Identifier: GPL-2.0-only
//! Last words: a daemon that ends without a leave is missed at once, not after the detection time.
//!
//! cmand seals one for each other node and link ([`crate::seal::Keys::last_word`]) and leaves them
//! with a process beside it, and that for link 0 with the kernel's lock manager as well. Both send
//! them when the kernel has closed the files of the daemon. The incarnation that a last word is of
//! is never heard again, so it must not be said early.
//! The first word that comes ends its incarnation. The others, and one that is recorded and sent
//! again, find it ended; one of an incarnation that is not known here changes nothing.

use super::Core;
use super::log;
use crate::Instant;
use crate::Level;
use crate::NodeId;
use crate::Sink;
use crate::seal::Drop;
use crate::seal::Header;

impl Core {
    /// An authentic packet with the counter of a last word came.
    pub(super) fn take_last_word(
        &mut self,
        now: Instant,
        header: &Header,
        body: &[u8],
        fx: &mut dyn Sink,
    ) -> Result<(), Drop> {
        if !body.is_empty() {
            return Err(Drop::Malformed);
        }
        let peer = self.peers.get_mut(&header.from).ok_or(Drop::UnknownNode)?;
        if peer.retired.contains(&header.incarnation) {
            return Ok(());
        }
        let silent_ms = peer.silent_ms(now).unwrap_or(0);
        if !peer.end(header.incarnation) {
            return Err(Drop::Retired);
        }
        self.count("last_words");
        self.changed = true;
        let text = format!(
            "node failed: its cmand exited without a clean leave: node={} incarnation={} \
             silent_ms={silent_ms}",
            header.from, header.incarnation
        );
        log(fx, Level::Warn, text);
        Ok(())
    }

    /// Whether the incarnation of a node that is known here has said its last word.
    pub(super) fn has_ended(&self, node: NodeId) -> bool {
        let remote = self.peers.get(&node).and_then(|peer| peer.remote.as_ref());
        remote.is_some_and(|remote| remote.has_ended)
    }
}
