// SPDX-License-Identifier: GPL-2.0-only
//! UDP client sockets.

use std::net::IpAddr;
use std::net::SocketAddr;
use std::net::UdpSocket;

/// A socket on an ephemeral port that exchanges datagrams only with `peer`.
///
/// # Errors
/// The system's reason, such as a missing route.
pub fn connect(peer: SocketAddr) -> std::io::Result<UdpSocket> {
    let any = match peer {
        SocketAddr::V4(_) => IpAddr::from([0_u8; 4]),
        SocketAddr::V6(_) => IpAddr::from([0_u8; 16]),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket)
}
