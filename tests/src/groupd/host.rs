// SPDX-License-Identifier: GPL-2.0-only
//! A shell for groupd's core that records its output, and the requests of libcpg.

use groupd_core::ipc::Fields;
use groupd_core::{ClientId, Cluster, Effect, Host, Node, NodeId};

/// The default failure detection time.
pub const DETECTION_MS: u32 = 1000;

/// The default hold time.
pub const HOLD_MS: u32 = 2000;

/// A cluster of nodes 1 to `count` without fenced.
#[must_use]
pub fn cluster(count: u32) -> Cluster {
    let node = |id: u32| Node {
        name: format!("n{id}"),
        votes: 1,
        addresses: [(0, id.to_be_bytes().into())].into(),
    };
    Cluster {
        nodes: (1..=count).map(|id| (NodeId(id), node(id))).collect(),
        expected_votes: count,
        two_node: count == 2,
        detection_ms: DETECTION_MS,
        hold_ms: HOLD_MS,
        ..Cluster::default()
    }
}

/// The request of `cpg_join`.
#[must_use]
pub fn join(group: &[u8], pid: u32) -> Vec<u8> {
    Fields::new().name(group, 128).slot(pid).count(0).request(0)
}

/// The request of `cpg_mcast_joined`.
#[must_use]
pub fn mcast(payload: &[u8]) -> Vec<u8> {
    Fields::new()
        .padded(&[], 16)
        .count(payload.len())
        .bytes(payload)
        .request(2)
}

/// The output of a core.
#[derive(Debug, Default)]
pub struct Recorder {
    /// Responses to clients.
    pub responses: Vec<(ClientId, Vec<u8>)>,
    /// Events for clients.
    pub events: Vec<(ClientId, Vec<u8>)>,
    /// Messages for cmand.
    pub messages: Vec<Vec<u8>>,
    /// Clients to disconnect.
    pub disconnected: Vec<ClientId>,
    /// Everything else.
    pub effects: Vec<Effect>,
    /// The answer to [`Host::has_lockspaces`].
    pub has_lockspaces: bool,
}

impl Host for Recorder {
    fn respond(&mut self, client: ClientId, response: &[u8]) {
        self.responses.push((client, response.to_vec()));
    }

    fn notify_all(&mut self, clients: &[ClientId], head: &[u8], payload: &[u8]) {
        let event = |client: &ClientId| (*client, [head, payload].concat());
        self.events.extend(clients.iter().map(event));
    }

    fn message_limit(&self) -> usize {
        512 << 20
    }

    fn multicast(&mut self, message: &[u8]) {
        self.messages.push(message.to_vec());
    }

    fn disconnect(&mut self, client: ClientId, _: &str) {
        self.disconnected.push(client);
    }

    fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    fn has_lockspaces(&self) -> bool {
        self.has_lockspaces
    }

    fn is_own_pid(&self, _: ClientId, _: u32) -> bool {
        true
    }

    fn open_buffer(&mut self, _: ClientId, _: &[u8]) {}

    fn read_buffer(&mut self, _: ClientId, _: u64) -> Option<Vec<u8>> {
        None
    }

    fn close_buffer(&mut self, _: ClientId, _: u64) {}
}
