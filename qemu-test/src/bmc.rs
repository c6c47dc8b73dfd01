// SPDX-License-Identifier: GPL-2.0-only
//! A node's management controller: OpenIPMI's simulator, connected to the rig's power switch.

use std::net::Ipv4Addr;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::stack::STEP_LIMIT;

/// The controller's one user and its power button.
const CONTROLLER: &str = r#"name "@NODE@"
set_working_mc 0x20
startlan 1
  addr @ADDRESS@ 623
  priv_limit admin
  allowed_auths_callback none md2 md5 straight
  allowed_auths_user none md2 md5 straight
  allowed_auths_operator none md2 md5 straight
  allowed_auths_admin none md2 md5 straight
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "@CHASSIS@"
user 2 true "fence" "@PASSWORD@" admin 10 none md2 md5 straight
"#;

/// The commands that create the controller.
pub(crate) const COMMANDS: &str = "mc_setbmc 0x20\n\
    mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\n\
    mc_enable 0x20\n";

/// Called with the machine and `get power`, or `set power 0`.
const CHASSIS: &str = r#"#!/bin/sh
press() { printf 'action=%s\nplug=%s\n' $2 $1 | /opt/conclave/bin/fence_vm >&2; }
case "$2 $3 $4" in
"get power ")
    press $1 status
    case $? in
    0) echo power:1 ;;
    2) echo power:0 ;;
    esac ;;
"set power 0") press $1 off ;;
"set power 1") press $1 on ;;
esac
"#;

/// The password of the controllers on the management network.
pub(crate) const PASSWORD: &str = "change-me";

/// Connects a node to the management network until its next reset. Each node simulates all
/// controllers on its own loopback, so they answer whichever node or link has failed.
pub(crate) async fn connect(cluster: &Cluster, host: &Node) -> Result<()> {
    for node in cluster.nodes() {
        simulate(host, node.name(), address_of(node), PASSWORD).await?;
    }
    Ok(())
}

/// Leaves a node without the management network. An agent fails at once, instead of timing out.
pub(crate) async fn disconnect(host: &Node) -> Result<()> {
    let script = "ip route add unreachable 127.0.2.0/24 table local";
    host.sh(script).await?.ok().map(drop)
}

/// The options with which `fence_ipmilan` reaches a node's controller on the management network.
pub(crate) fn agent_options(node: &Node) -> String {
    let address = address_of(node);
    format!("ip={address} username=fence password={PASSWORD} lanplus=1")
}

pub(crate) fn address_of(node: &Node) -> Ipv4Addr {
    let [.., host] = node.address().octets();
    Ipv4Addr::new(127, 0, 2, host)
}

/// The configuration of a controller, which runs the command `chassis` for its power button.
pub(crate) fn lan_conf(node: &str, address: Ipv4Addr, password: &str, chassis: &str) -> String {
    CONTROLLER
        .replace("@NODE@", node)
        .replace("@ADDRESS@", &address.to_string())
        .replace("@PASSWORD@", password)
        .replace("@CHASSIS@", chassis)
}

/// Runs the controller of `node` on `host`, at one of the host's addresses. Its user is `fence`.
pub(crate) async fn simulate(
    host: &Node,
    node: &str,
    address: Ipv4Addr,
    password: &str,
) -> Result<Running> {
    let dir = format!("/run/bmc-{node}");
    let controller = lan_conf(node, address, password, &format!("{dir}/chassis {node}"));
    for (name, text, mode) in [
        ("lan.conf", controller.as_str(), 0o600),
        ("bmc.emu", COMMANDS, 0o644),
        ("chassis", CHASSIS, 0o755),
    ] {
        let path = format!("{dir}/{name}");
        host.write_file(&path, text.as_bytes(), mode).await?;
    }
    let words = format!("ipmi_sim -n -c {dir}/lan.conf -f {dir}/bmc.emu -s {dir}/state");
    let words: Vec<&str> = words.split(' ').collect();
    let simulator = host.spawn_argv("ipmi_sim", &words)?;
    let answers = format!("ipmitool -I lanplus -H {address} -U fence -P {password} power status");
    host.wait_for_sh(&answers, STEP_LIMIT).await?;
    Ok(simulator)
}
