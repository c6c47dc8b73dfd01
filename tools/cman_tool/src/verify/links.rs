// SPDX-License-Identifier: GPL-2.0-only
//! Tests the ports and the MTU between nodes.
//!
//! Before the first start, all nodes [`probe`] at the same time, on cmand's and the DLM's ports.
//! Each sends short and long datagrams until the others confirm that they have finished with it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::net::TcpListener;
use std::net::TcpStream;
use std::net::UdpSocket;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use cmand_config::Config;
use cmand_config::Node;
use serde::Deserialize;
use serde::Serialize;

use super::problem::Problem;
use super::problem::Problems;
use crate::plan::Step;

const DLM_PORT: u16 = 21064;

/// The length of cmand's shortest and longest datagrams.
const SIZES: [usize; 2] = [64, 1400];

/// Begins each datagram. The next byte says whether the sender has finished with the receiver.
const MAGIC: &[u8] = b"conclave probe";

/// Covers the different times at which ssh starts the nodes' probes.
const LIMIT: Duration = Duration::from_secs(20);
const ROUND: Duration = Duration::from_millis(100);

/// Rounds after the last confirmation, in case this node's own was lost.
const LINGER: u32 = 5;

const CONNECT_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Faults {
    pub(super) links: Vec<u8>,
    pub(super) problems: Vec<Problem>,
}

/// One link to one other node.
#[derive(Debug)]
struct Path<'a> {
    name: &'a str,
    link: u8,
    address: IpAddr,
    /// For each of [`SIZES`], whether such a datagram has arrived.
    has_received: [bool; 2],
    /// The result of connecting to the DLM port, once the peer is known to listen.
    connection: Option<std::io::Result<()>>,
    is_confirmed: bool,
}

fn paths<'a>(config: &'a Config, own: &Node, peers: &[u32]) -> Vec<Path<'a>> {
    let others = config
        .nodes
        .iter()
        .filter(|it| it.id != own.id && peers.contains(&it.id));
    let mut all = Vec::new();
    for node in others {
        let shared = node
            .addresses()
            .filter(|(link, _)| own.addresses().any(|it| it.0 == *link));
        all.extend(shared.map(|(link, address)| Path {
            name: &node.name,
            link,
            address,
            has_received: [false; 2],
            connection: None,
            is_confirmed: false,
        }));
    }
    all
}

impl Path<'_> {
    fn connect(&self) -> std::io::Result<()> {
        TcpStream::connect_timeout(&(self.address, DLM_PORT).into(), CONNECT_LIMIT).map(drop)
    }

    fn is_tested(&self) -> bool {
        self.has_received == [true; 2] && self.connection.is_some()
    }

    fn send(&self, socket: &UdpSocket, port: u16) {
        for size in SIZES {
            let mut datagram = [MAGIC, &[self.is_tested().into()]].concat();
            datagram.resize(size, 0);
            // The peer reports what it misses.
            let _ = socket.send_to(&datagram, (self.address, port));
        }
    }

    fn receive(&mut self, datagram: &[u8]) {
        if let Some([is_tested, ..]) = datagram.strip_prefix(MAGIC) {
            self.has_received[usize::from(datagram.len() == SIZES[1])] = true;
            self.is_confirmed |= *is_tested == 1;
            self.connection = self.connection.take().or_else(|| Some(self.connect()));
        }
    }

    fn report_connection(&self, error: &std::io::Error, problems: &mut Problems) {
        let (name, address) = (self.name, self.address);
        problems.error(format!(
            "cannot connect to {name} at {address}: {error}; open TCP port {DLM_PORT}"
        ));
    }
}

pub(crate) fn probe(text: &str, peers: &[u32]) -> Result<Faults> {
    let config = Step::new(text.to_owned())?.config;
    let (own, port) = (config.local_node(None)?, config.cluster.port);
    let (mut paths, mut sockets) = (paths(&config, own, peers), BTreeMap::new());
    let mut listeners = Vec::new();
    for (link, address) in own.addresses() {
        let busy = |port| format!("cannot use {}", SocketAddr::from((address, port)));
        listeners.push(TcpListener::bind((address, DLM_PORT)).with_context(|| busy(DLM_PORT))?);
        let socket = UdpSocket::bind((address, port)).with_context(|| busy(port))?;
        socket.set_nonblocking(true)?;
        sockets.insert(link, socket);
    }
    let (deadline, mut linger, mut buffer) = (Instant::now() + LIMIT, LINGER, [0; 2048]);
    while linger > 0 && Instant::now() < deadline {
        for (link, socket) in &sockets {
            let received = std::iter::from_fn(|| {
                let (length, from) = socket.recv_from(&mut buffer).ok()?;
                Some((buffer[..length].to_vec(), from.ip()))
            });
            for (datagram, from) in received.take(4096) {
                let path = paths
                    .iter_mut()
                    .find(|it| (it.link, it.address) == (*link, from));
                path.into_iter().for_each(|it| it.receive(&datagram));
            }
        }
        paths
            .iter()
            .for_each(|path| path.send(&sockets[&path.link], port));
        linger -= u32::from(paths.iter().all(|it| it.is_tested() && it.is_confirmed));
        std::thread::sleep(ROUND);
    }
    let (mut links, mut problems) = (Vec::new(), Problems::new(&own.name));
    for path in &paths {
        let (name, link) = (path.name, path.link);
        match path.has_received {
            [false, false] => {
                links.push(link);
                problems.error(format!(
                    "nothing arrives from {name} on link {link}; open UDP port {port}"
                ));
            }
            [true, false] => problems.warning(format!(
                "link {link} from {name} drops packets of {} bytes; check its MTU",
                SIZES[1]
            )),
            [_, true] => {}
        }
        if let Some(Err(error)) = &path.connection {
            path.report_connection(error, &mut problems);
        }
    }
    Ok(Faults {
        links,
        problems: problems.into_vec(),
    })
}

/// Tests the DLM port of running nodes. Listening there could make a mount fail, so a refused
/// connection counts as an open port.
pub(crate) fn knock(text: &str, peers: &[u32]) -> Result<Faults> {
    let config = Step::new(text.to_owned())?.config;
    let own = config.local_node(None)?;
    let mut problems = Problems::new(&own.name);
    for path in paths(&config, own, peers) {
        if let Some(error) = path
            .connect()
            .err()
            .filter(|it| it.kind() != ErrorKind::ConnectionRefused)
        {
            path.report_connection(&error, &mut problems);
        }
    }
    Ok(Faults {
        links: Vec::new(),
        problems: problems.into_vec(),
    })
}
