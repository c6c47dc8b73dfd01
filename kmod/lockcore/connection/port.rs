// SPDX-License-Identifier: GPL-2.0-only
//! From which port a peer connects that proves nothing, and what follows from that.

use super::{ConnectionEffects, ConnectionId, Connections, Ending, Proof};

/// Where a connection comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// A port below 1024, which only an administrator's programs can have.
    Reserved,
    /// A port from 1024 on, which any program can have.
    Any,
}

/// The known source ports of a peer in its present incarnation.
pub(super) struct Origins {
    /// It has connected from a reserved port.
    pub(super) is_reserved: bool,
    /// The last connections from others: no more than two are in use.
    others: [Option<ConnectionId>; 2],
}

impl Origins {
    /// It has not connected yet.
    pub(super) const NONE: Self = Self {
        is_reserved: false,
        others: [None; 2],
    };
}

impl<A: Copy + PartialEq> Connections<A> {
    /// [`Connections::accepted`], from this port.
    pub fn accepted_from(
        &mut self,
        now_ms: u64,
        id: ConnectionId,
        from: A,
        port: Port,
        fx: &mut impl ConnectionEffects,
    ) {
        if self.config().proof == Proof::None {
            match port {
                // Its module can have been exchanged for the in-tree one only without lockspaces.
                Port::Any if self.origins.is_reserved && self.peer().users() > 0 => {
                    return self.turn_away(id, fx);
                }
                Port::Any => {
                    self.origins.is_reserved = false;
                    let [last, _] = self.origins.others;
                    self.origins.others = [Some(id), last];
                }
                Port::Reserved => {
                    self.origins.is_reserved = true;
                    let others = core::mem::take(&mut self.origins.others);
                    for other in others.into_iter().flatten() {
                        self.broken(now_ms, other, Ending::Reset, fx);
                    }
                }
            }
        }
        self.accepted(now_ms, id, from, fx);
    }
}
