// SPDX-License-Identifier: GPL-2.0-only
//! Finds out, before cmand starts, whether other nodes are running under a cluster name.
//!
//! Members send heartbeats to absent nodes too, so it is enough to listen on cmand's port. Only a
//! packet's header is examined: a forged one could do no more than postpone a rename.

use std::net::UdpSocket;
use std::time::Duration;
use std::time::Instant;

use cmand_config::Config;
use cmand_core::LinkId;
use cmand_core::seal::DATAGRAM_LIMIT;
use cmand_core::seal::Keys;

const POLL: Duration = Duration::from_millis(20);

/// Listens for one detection time, in which a running node sends several heartbeats.
pub(super) fn are_running(config: &Config) -> bool {
    let keys = Keys::new(&config.cluster.name, &[]);
    let sockets = open_sockets(config);
    let deadline = Instant::now() + Duration::from_millis(config.cluster.detection_ms.into());
    while Instant::now() < deadline {
        if sockets.iter().any(|socket| has_packet(socket, &keys)) {
            return true;
        }
        std::thread::sleep(POLL);
    }
    false
}

/// One socket for each of this node's links that is up.
fn open_sockets(config: &Config) -> Vec<UdpSocket> {
    let Ok(node) = config.local_node(None) else {
        return Vec::new();
    };
    let open = |(_, address)| {
        let socket = UdpSocket::bind((address, config.cluster.port)).ok()?;
        socket.set_nonblocking(true).ok()?;
        Some(socket)
    };
    node.addresses().filter_map(open).collect()
}

fn has_packet(socket: &UdpSocket, keys: &Keys) -> bool {
    let mut buffer = [0; DATAGRAM_LIMIT];
    let Ok(length) = socket.recv(&mut buffer) else {
        return false;
    };
    let header = keys.claim(LinkId::default(), &buffer[..length]);
    header.is_ok_and(|header| !header.is_last_word())
}
