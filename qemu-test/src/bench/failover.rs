// SPDX-License-Identifier: GPL-2.0-only
//! The time from a node's failure until a survivor writes to that node's file on GFS2.
//!
//! Each stack has its defaults, which for Conclave is the file of `cman_tool init`. Both fence with
//! the stock agents for a management controller, and then for a PDU. A shorter timeout always fails
//! over sooner, so `tolerance` also measures which outages each stack survives.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cmand_config::stock_timing;
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::figure::Figure;
use super::figure::Of;
use super::stacks::StackSample;
use crate::any_stack::AnyStack;
use crate::bmc;
use crate::cluster::Cluster;
use crate::distribution::Distribution;
use crate::node::Node;
use crate::node::Running;
use crate::node::pause_polling;
use crate::node::program_of;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SURVIVED: &str = "longest survived outage";

/// The stock dlm_controld fences nobody for 30 s after a node has joined. The bench injects its
/// fault sooner than that, but stands for a cluster that has been running for a while.
pub(super) const NO_JOIN_DELAY: &str = "post_join_delay=0";

/// A fault begins this long after a heartbeat. That is the average case: about half of cmand's
/// heartbeat interval, and of the time for which an idle corosync holds the token.
const AFTER_HEARTBEAT: Duration = Duration::from_millis(400);

/// When the daemons of a node that reboots start again, at the earliest.
const REBOOT: Duration = Duration::from_secs(3);

/// Writes a file of the node's own over and over.
pub(super) const LOAD: &str = "i=0; while i=$((i+1)); printf '%8d\\n' $i | \
                    dd of=/mnt/shared/load.$(hostname) conv=notrunc,fsync status=none; \
                    do echo wrote $i; done";

/// The hook of the PDU, whose outlet N is the power of node N.
const OUTLET: &str = r#"#!/bin/sh
press() { printf 'action=%s\nplug=n%s\n' $1 $2 | /opt/conclave/bin/fence_vm >/dev/null 2>&1; }
case $1 in
get) press status $2 && echo on || echo off ;;
*) press $1 $2 ;;
esac
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Its controller says "off".
    SwitchedOff,
    /// Its controller is silent too.
    PowerCut,
    Hang,
    Reboot,
    /// cmand or corosync is killed.
    Crash,
}

/// One failure of the last of three nodes, or of the preferred one of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) nodes: u32,
    fault: Fault,
}

const fn case(name: &'static str, nodes: u32, fault: Fault) -> Case {
    Case { name, nodes, fault }
}

pub(super) const CASES: [Case; 8] = [
    case("switched off", 3, Fault::SwitchedOff),
    case("power cut", 3, Fault::PowerCut),
    case("hang", 3, Fault::Hang),
    case("reboot", 3, Fault::Reboot),
    case("pair, switched off", 2, Fault::SwitchedOff),
    case("pair, crash", 2, Fault::Crash),
    case("pair, hang", 2, Fault::Hang),
    case("pair, power cut", 2, Fault::PowerCut),
];

const fn figure(case: usize, ratio: f64) -> Figure {
    Figure::cost(CASES[case].name, "s").with_bar(Of::Ratio, ratio)
}

pub(super) const FIGURES: &[Figure] = &[
    figure(0, 0.3),
    figure(1, 0.3),
    figure(2, 0.8),
    figure(3, 1.0),
    figure(4, 0.3),
    figure(5, 0.3),
    figure(6, 1.0),
    figure(7, 0.6),
    Figure::rate(SURVIVED, "s"),
];

/// The node that fails.
pub(super) fn victim(cluster: &Cluster) -> &Node {
    cluster.node(if cluster.nodes().len() == 2 { 1 } else { 3 })
}

/// Whether a fence device has switched any node off.
pub(super) fn has_cut_power(cluster: &Cluster) -> bool {
    let events = cluster.power_log().events();
    events.iter().any(|event| event.request.action.cuts_power())
}

/// A stack under load.
pub(super) struct Site {
    stack: AnyStack,
    /// The victim's controller, which each other node simulates for itself.
    controllers: Vec<Running>,
}

/// The file of `cman_tool init`, with the PDU as each node's second method.
async fn config(cluster: &Cluster) -> Result<String> {
    let nodes = cluster.nodes();
    let names = Vec::from_iter(
        nodes
            .iter()
            .map(|node| format!("{}={}", node.name(), node.address())),
    );
    let addresses = Vec::from_iter(nodes.iter().map(|node| bmc::address_of(node).to_string()));
    let init = format!(
        "{BIN}/cman_tool init conclave {} --agent fence_ipmilan -o username=fence -o lanplus=1 \
         --each ip={} --detection-ms {} --output /tmp/init",
        names.join(" "),
        addresses.join(","),
        // The nodes stand for physical machines.
        stock_timing::detection_ms(nodes.len())
    );
    nodes[0].sh(&init).await?.ok()?;
    let mut text = nodes[0].read_text("/tmp/init/cluster.toml").await?;
    text = text.replace(
        "options = { ",
        &format!("options = {{ password = \"{}\", ", bmc::PASSWORD),
    );
    for (node, address) in nodes.iter().zip(addresses) {
        let end = format!("ip = \"{address}\" }} ]\n");
        let pdu = format!(
            "[[node.fence]]\nname = 'pdu'\ndevices = [ {{ device = 'pdu', plug = {} }} ]\n",
            node.id()
        );
        text = text.replace(&end, &format!("{end}{pdu}"));
    }
    Ok(
        text + "[[fence_device]]\nname = 'pdu'\nagent = 'fence_apc_snmp'\noptions = { ip = '127.0.0.1' }\n"
    )
}

/// The same devices for the stock dlm_controld. In a pair, the fencing of n1 is delayed by 5 s.
fn dlm_conf(cluster: &Cluster) -> String {
    let mut text = format!("{NO_JOIN_DELAY}\n\ndevice bmc /usr/sbin/fence_ipmilan action=reboot\n");
    for node in cluster.nodes() {
        let is_preferred = cluster.nodes().len() == 2 && node.id() == 1;
        let delay = if is_preferred { " delay=5" } else { "" };
        text += &format!(
            "connect bmc node={} {}{delay}\n",
            node.id(),
            bmc::agent_options(node)
        );
    }
    text += "\ndevice pdu /usr/sbin/fence_apc_snmp action=reboot ip=127.0.0.1\n";
    text.extend(
        cluster
            .nodes()
            .iter()
            .map(|node| format!("connect pdu node={0} plug={0}\n", node.id())),
    );
    text
}

/// Starts the devices, the stack, and a writer on every node.
pub(super) async fn start(sample: &StackSample<'_>) -> Result<Site> {
    let cluster = &sample.cluster;
    let mut controllers = Vec::new();
    for host in cluster.nodes() {
        host.write_file("/run/pdu", include_bytes!("../pdu.sh"), 0o755)
            .await?;
        host.write_file("/run/outlet", OUTLET.as_bytes(), 0o755)
            .await?;
        host.spawn_argv("pdu", &["/run/pdu", "/run/outlet"])?;
        for node in cluster.nodes().iter().filter(|node| node.id() != host.id()) {
            let controller =
                bmc::simulate(host, node.name(), bmc::address_of(node), bmc::PASSWORD).await?;
            controllers.extend((node.id() == victim(cluster).id()).then_some(controller));
        }
    }
    let stack = match sample.side {
        Module::Ours => AnyStack::Ours(
            Stack::new(cluster, |_| Module::Ours).with_config(config(cluster).await?),
        ),
        Module::InTree => AnyStack::Distribution(
            Distribution::new(cluster, |_| Module::InTree).fenced_by(dlm_conf(cluster)),
        ),
    };
    stack.start().await?;
    GFS2_TOOLS.make_on(cluster.node(1)).await?;
    for node in cluster.nodes() {
        GFS2_TOOLS.mount_on(node).await?;
    }
    if let AnyStack::Ours(stack) = &stack {
        // This stands for a periodic check after the busy start.
        let survivor = if cluster.nodes().len() == 2 { 2 } else { 1 };
        stack
            .tool(
                survivor,
                &format!("fence_tool test {}", victim(cluster).name()),
            )
            .await?
            .ok()?;
    }
    for node in cluster.nodes() {
        // The nodes share their cores, so busy writers would slow the agents of every node.
        let paced = LOAD.replace("; done", "; sleep 1; done");
        let load = node.spawn_argv("load", &["sh", "-c", &paced])?;
        load.wait_for_line(STEP_LIMIT, |line| line == "wrote 1")
            .await?;
    }
    // A cluster that has only just become quorate waits longer for a node that may return.
    tokio::time::sleep(Duration::from_millis(
        stock_timing::detection_ms(cluster.nodes().len()).into(),
    ))
    .await;
    Ok(Site { stack, controllers })
}

/// Returns midway between two heartbeats of the victim, so that a figure does not depend on chance.
pub(super) async fn await_mid_interval(cluster: &Cluster) -> Result<()> {
    tokio::time::timeout(
        STEP_LIMIT,
        cluster.switch().next_udp_from(victim(cluster).id()),
    )
    .await
    .context("the victim sends no heartbeats")??;
    tokio::time::sleep(AFTER_HEARTBEAT).await;
    Ok(())
}

impl Site {
    /// Injects a fault. Only a reboot takes time.
    async fn inject(&self, victim: &Node, fault: Fault) -> Result<()> {
        let (id, begun) = (victim.id(), Instant::now());
        match fault {
            Fault::SwitchedOff => victim.power_off().await,
            Fault::PowerCut => {
                for controller in &self.controllers {
                    controller.kill(Signal::SIGSTOP as i32).await?;
                }
                victim.power_off().await
            }
            Fault::Hang => victim.pause().await,
            Fault::Reboot => {
                victim.reset().await?;
                victim.wait_until_up().await?;
                tokio::time::sleep_until(begun + REBOOT).await;
                // The node may be fenced while its daemons start.
                let _ = self.stack.start_on(id).await;
                Ok(())
            }
            Fault::Crash => {
                let daemon = match &self.stack {
                    AnyStack::Ours(stack) => stack.daemons(id)?.cmand,
                    AnyStack::Distribution(stack) => stack.daemons(id)?.corosync,
                };
                daemon.kill(Signal::SIGKILL as i32).await
            }
        }
    }
}

/// Measures until a survivor has replayed the victim's journal, and has written to its file.
pub(super) async fn measure(sample: &mut StackSample<'_>, case: Case) -> Result<()> {
    let site = start(sample).await?;
    let cluster = std::sync::Arc::clone(&sample.cluster);
    let victim = victim(&cluster);
    let survivor = cluster.node(if victim.id() == 1 { 2 } else { 1 });
    await_mid_interval(&cluster).await?;
    let begun = Instant::now();
    let fault = async {
        site.inject(victim, case.fault).await?;
        std::future::pending().await
    };
    let write = async {
        // A victim whose daemon has crashed may hand its locks over until it is switched off.
        while case.fault == Fault::Crash && !has_cut_power(&cluster) {
            pause_polling(begun).await;
        }
        tokio::time::sleep(AFTER_HEARTBEAT).await;
        let script = format!(
            "echo alive | dd of={MOUNT}/load.{} conv=notrunc,fsync",
            victim.name()
        );
        survivor
            .run(program_of(&["sh", "-c", &script]), 3 * STEP_LIMIT)
            .await?
            .ok()
            .map(drop)
    };
    tokio::select! {
        result = fault => result,
        result = write => result,
    }?;
    let took = begun.elapsed();
    let has_replayed = survivor
        .sh(&format!("dmesg | grep -q '{}'", GFS2_TOOLS.replayed))
        .await?;
    ensure!(
        case.nodes > 2 || has_replayed.ok().is_ok(),
        "written before a recovery"
    );
    sample.add(case.name, took.as_secs_f64())
}
