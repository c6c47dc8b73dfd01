// SPDX-License-Identifier: GPL-2.0-only
//! Back-pressure: tasks that wait for a peer's acknowledgements.

use super::PeerNode;
use crate::ffi::proxy;
use crate::ffi::time::recent_ms;
use crate::lockcore::peer::{Backlog, ACK_DELAY_MS};

impl PeerNode {
    /// The length of the queue to the peer.
    pub(in crate::transport) fn backlog(&self) -> Backlog {
        self.state.lock().machine.peer().backlog(recent_ms())
    }

    /// Whether the peer has stopped acknowledging packets.
    pub(in crate::transport) fn is_stalled(&self) -> bool {
        proxy::run(|| self.state.lock().machine.peer().stalled_ms(recent_ms())) >= ACK_DELAY_MS
    }

    /// Sleeps until the peer has acknowledged all but the last `slack` of the packets that are now
    /// in its window, or until it is found stalled. Later packets do not extend the wait.
    pub(in crate::transport) fn wait_for_acks(&self, slack: u32) {
        let seq = proxy::run(|| self.state.lock().machine.peer().recent_seq(slack));
        while proxy::run(|| self.prepare_to_wait(seq)) {
            self.acknowledged.wait_ms(ACK_DELAY_MS as u32);
            if self.is_stalled() {
                return;
            }
        }
    }

    fn prepare_to_wait(&self, seq: u32) -> bool {
        let mut state = self.state.lock();
        let peer = state.machine.peer();
        let must_wait = peer.users() > 0 && peer.is_unacked(seq);
        if must_wait {
            state.has_waiters = true;
            self.acknowledged.close();
        }
        must_wait
    }
}
