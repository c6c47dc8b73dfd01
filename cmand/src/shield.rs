// SPDX-License-Identifier: GPL-2.0-only
//! Keeps a flood of datagrams from crowding out heartbeats.
//!
//! Any local user can send to cmand's port faster than the membership thread can read. During a
//! flood, a socket filter therefore drops all datagrams but those from the configured nodes' own
//! ports, before they take room in the receive buffer. The filter is not permanent, because death
//! notices come from other ports, and nodes with a mismatched configuration from other addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::net::UdpSocket;

use cluster_rt::log;
use cmand_core::Instant;
use nix::libc;
use socket2::SockFilter;
use socket2::SockRef;

/// So many datagrams from other senders within `WINDOW_MS` are a flood. The receive buffer holds
/// several times as many.
const FLOOD: u32 = 1000;
const WINDOW_MS: u64 = 1000;

/// How long the filter stays. Only its removal shows whether the flood has ended.
const HOLD_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(crate) struct Shield {
    nodes: BTreeSet<(IpAddr, u16)>,
    /// Datagrams from other senders in the current window.
    count: u32,
    window_end: Instant,
    raised_until: Option<Instant>,
}

impl Shield {
    /// Sets the addresses of all nodes. The next update removes a filter for the old ones.
    pub(crate) fn set_nodes(&mut self, nodes: impl Iterator<Item = SocketAddr>) {
        self.nodes = nodes.map(|at| (at.ip(), at.port())).collect();
        self.raised_until = self.raised_until.map(|_| Instant::default());
    }

    /// Counts a received datagram.
    pub(crate) fn note(&mut self, now: Instant, from: SocketAddr) {
        if self.nodes.contains(&(from.ip(), from.port())) {
            return;
        }
        if self.window_end <= now {
            (self.count, self.window_end) = (0, now.after(WINDOW_MS));
        }
        self.count += 1;
    }

    /// Attaches or removes the filter.
    pub(crate) fn update<'a>(
        &mut self,
        now: Instant,
        sockets: impl Iterator<Item = &'a UdpSocket>,
    ) {
        if self.count >= FLOOD {
            (self.count, self.raised_until) = (0, Some(now.after(HOLD_MS)));
            let result = sockets
                .map(|socket| self.attach(socket))
                .fold(Ok(()), Result::and);
            if log::is_due("datagram flood", "") {
                match result {
                    Ok(()) => tracing::warn!("UDP flood; receiving from configured nodes only"),
                    Err(error) => tracing::warn!(%error, "cannot filter a UDP flood"),
                }
            }
        } else if self.raised_until.take_if(|until| *until <= now).is_some() {
            // This fails for a socket that was opened in the meantime.
            sockets.for_each(|socket| drop(SockRef::from(socket).detach_filter()));
        }
    }

    /// The filter compares the source port, which is the same for all nodes, and the last four
    /// bytes of the source address.
    fn attach(&self, socket: &UdpSocket) -> std::io::Result<()> {
        let own = socket.local_addr()?;
        let op = |code: u32, skips: [u8; 2], k| SockFilter::new(code as u16, skips[0], skips[1], k);
        let load = |size, at: i32| op(libc::BPF_LD | size | libc::BPF_ABS, [0, 0], at as u32);
        let compare = |value, skips| op(libc::BPF_JMP | libc::BPF_JEQ, skips, value);
        let keep = |bytes| op(libc::BPF_RET, [0, 0], bytes);
        // Offsets count from the UDP header, or with SKF_NET_OFF from the IP header.
        let address_tail = libc::SKF_NET_OFF + if own.is_ipv4() { 12 } else { 20 };
        let mut program = vec![
            load(libc::BPF_H, 0),
            compare(own.port().into(), [1, 0]),
            keep(0),
            load(libc::BPF_W, address_tail),
        ];
        for (ip, _) in &self.nodes {
            let tail = match ip {
                IpAddr::V4(ip) if own.is_ipv4() => ip.to_bits(),
                IpAddr::V6(ip) if own.is_ipv6() => ip.to_bits() as u32,
                IpAddr::V4(_) | IpAddr::V6(_) => continue,
            };
            program.extend([compare(tail, [0, 1]), keep(u32::MAX)]);
        }
        program.push(keep(0));
        SockRef::from(socket).attach_filter(&program)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Sends from each socket in turn, and returns whose datagram arrives first.
    fn first_heard(own: &UdpSocket, senders: &[&UdpSocket]) -> usize {
        for (number, sender) in (0..).zip(senders) {
            sender
                .send_to(&[number], own.local_addr().unwrap())
                .unwrap();
        }
        let (mut number, mut heard) = ([0], Vec::new());
        while heard.last() != Some(&(senders.len() - 1)) {
            own.recv(&mut number).unwrap();
            heard.push(number[0].into());
        }
        heard[0]
    }

    #[test]
    fn only_a_flood_shuts_other_senders_out_and_only_for_a_while() {
        for ip in ["127.0.0.1", "::1"] {
            // A machine may have no IPv6.
            let Ok(own) = UdpSocket::bind((ip, 0)) else {
                continue;
            };
            own.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            let (address, other) = (own.local_addr().unwrap(), UdpSocket::bind((ip, 0)).unwrap());
            let mut shield = Shield::default();
            shield.set_nodes([address].into_iter());
            let mut after = |count, from: &UdpSocket, ms| {
                (0..count).for_each(|_| shield.note(Instant(ms), from.local_addr().unwrap()));
                shield.update(Instant(ms), [&own].into_iter());
                first_heard(&own, &[&other, &own])
            };
            assert_eq!(after(FLOOD, &own, 0), 0);
            assert_eq!(after(FLOOD - 1, &other, 0), 0);
            assert_eq!(after(FLOOD - 1, &other, WINDOW_MS), 0);
            assert_eq!(after(1, &other, WINDOW_MS), 1);
            if address.is_ipv4() {
                let same_port = UdpSocket::bind(("127.0.0.2", address.port())).unwrap();
                assert_eq!(first_heard(&own, &[&same_port, &own]), 1);
            }
            assert_eq!(after(0, &other, WINDOW_MS + HOLD_MS), 0);
        }
    }
}
