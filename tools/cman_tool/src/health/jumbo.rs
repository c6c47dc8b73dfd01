// SPDX-License-Identifier: GPL-2.0-only
//! The risk of jumbo frames for the in-tree module.
//!
//! cmand's packets fit into a standard frame, and Conclave's module keeps its segments as small.
//! The in-tree module uses the whole MTU, so a switch that drops large frames stalls it unnoticed.

use std::net::IpAddr;
use std::net::UdpSocket;
use std::path::Path;

use cmand_config::Config;
use rustix::net::sockopt;

const STANDARD_MTU: u32 = 1500;

/// With any value but 0, TCP reduces its segments when large ones are lost.
const PROBING: &str = "/proc/sys/net/ipv4/tcp_mtu_probing";

pub(super) fn advice(config: &Config) -> Option<String> {
    let addresses = config.nodes.iter().map(|node| node.address);
    let mtu = addresses.filter_map(mtu_towards).max()?;
    let is_probing = std::fs::read_to_string(PROBING).is_ok_and(|value| value.trim() != "0");
    if mtu <= STANDARD_MTU || is_probing || !may_use_in_tree_module(config) {
        return None;
    }
    Some(format!(
        "The cluster network has an MTU of {mtu}. If a switch drops such frames, the in-tree DLM \
         module stalls although the heartbeats pass. Set the sysctl net.ipv4.tcp_mtu_probing to 1 \
         on all nodes, or use Conclave's module"
    ))
}

/// The MTU of the route to another node. Connecting a UDP socket sends nothing.
fn mtu_towards(address: IpAddr) -> Option<u32> {
    let is_local = UdpSocket::bind((address, 0)).is_ok();
    if is_local {
        return None;
    }
    let any = if address.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect((address, cmand_config::PORT)).ok()?;
    match address {
        IpAddr::V4(_) => sockopt::ip_mtu(&socket).ok(),
        IpAddr::V6(_) => sockopt::ipv6_mtu(&socket).ok(),
    }
}

fn may_use_in_tree_module(config: &Config) -> bool {
    if !Path::new("/sys/module/dlm").exists() {
        return config.fence.enabled;
    }
    matches!(
        dlm_client::Client::open(),
        Err(dlm_client::Error::NotLoaded(_))
    )
}
