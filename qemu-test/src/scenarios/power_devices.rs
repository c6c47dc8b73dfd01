// SPDX-License-Identifier: GPL-2.0-only
//! Debian's agents for IPMI, Redfish and a PDU, against devices that are slow, act late, hang, or
//! cannot switch on. OpenIPMI's simulator and Net-SNMP's agent speak two of the protocols.
//!
//! The victim is n3 of a [`Lab`]. It loses its power once in each case, and is never cleared
//! before.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;

use super::lab::Lab;
use crate::bmc;
use crate::node::Node;
use crate::node::Running;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "power-devices",
    about: "agents for IPMI, Redfish and a PDU: devices that are slow, late, hung or dead",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const FILES: [(&str, &str); 5] = [
    ("/lab/outlet", include_str!("agents/outlet.sh")),
    ("/lab/device", include_str!("agents/device.sh")),
    ("/lab/pdu", include_str!("../pdu.sh")),
    ("/lab/redfish.py", include_str!("agents/redfish.py")),
    ("/lab/bmc.emu", bmc::COMMANDS),
];

/// A kind of device.
struct Device {
    /// The argument of `device.sh`.
    name: &'static str,
    agent: &'static str,
    options: &'static str,
}

const DEVICES: [Device; 3] = [
    Device {
        name: "ipmi",
        agent: "fence_ipmilan",
        options: "username = 'fence', password = 'secret', lanplus = true",
    },
    Device {
        name: "redfish",
        agent: "fence_redfish",
        options: "username = 'fence', password = 'secret', ssl_insecure = true",
    },
    Device {
        name: "pdu",
        agent: "fence_apc_snmp",
        options: "plug = 3",
    },
];

fn config(Device { agent, options, .. }: &Device) -> String {
    let mut text = format!(
        "[cluster]\nname = 'lab'\nkey_file = '/lab/key'\ndetection_ms = 5000\n\
         [fence]\nclean_start = true\n\
         [[fence_device]]\nname = 'power'\nagent = '/usr/sbin/{agent}'\ntimeout_s = 20\n\
         options = {{ ip = '127.0.0.1', {options} }}\n"
    );
    for id in 1..=3 {
        text += &format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '127.0.0.{id}'\n");
    }
    text + "[[node.fence]]\nname = 'power'\ndevices = [ { device = 'power' } ]\n"
}

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), DEVICES.len().try_into()?).with_image();
    let cluster = ctx.boot(&spec).await?;
    let [ipmi, redfish, pdu] = [0, 1, 2].map(|at| {
        let test = try_device(&cluster.nodes()[at], &DEVICES[at]);
        ctx.timed(DEVICES[at].name, test)
    });
    tokio::try_join!(ipmi, redfish, pdu).map(drop)
}

async fn try_device(node: &Node, device: &Device) -> Result<()> {
    let mut rack = Rack::new(node, device).await?;
    rack.fence_with("slow").await?;
    rack.fence_with("late").await?;
    rack.fence_with_hung_device().await?;
    rack.fence_dead_machine().await
}

/// A lab, and the server of its device.
struct Rack {
    lab: Lab,
    server: Running,
}

impl Rack {
    async fn new(node: &Node, device: &Device) -> Result<Self> {
        let mut lab = Lab::make(node, &config(device), &FILES).await?;
        let lan_conf = bmc::lan_conf("n3", Ipv4Addr::LOCALHOST, "secret", "/lab/device chassis");
        node.write_file("/lab/lan.conf", lan_conf.as_bytes(), 0o600)
            .await?;
        let prepare = "echo on >/lab/outlet.state; echo none >/lab/fault";
        node.sh(prepare).await?.ok()?;
        let server = node.spawn_argv(device.name, &["/lab/device", device.name])?;
        for id in 1..=3 {
            lab.start(id).await?;
        }
        lab.wait_until_whole().await?;
        let answers = format!("{BIN}/fence_tool --socket /lab/n1/fenced.sock test n3");
        node.wait_for_sh(&answers, 2 * STEP_LIMIT).await?;
        let wrong_plug = format!(
            "echo off >/lab/outlet.state; {answers} 2>&1 | grep 'but n3 is running' &&
             echo on >/lab/outlet.state && {answers}"
        );
        node.sh(&wrong_plug).await?.ok()?;
        Ok(Self { lab, server })
    }

    async fn fence_with(&mut self, fault: &str) -> Result<()> {
        let since = self.begin_fencing(fault).await?;
        self.wait_until_cleared(since).await?;
        self.boot_victim().await
    }

    /// Attempts fail while the device does not answer, and the victim remains one.
    async fn fence_with_hung_device(&mut self) -> Result<()> {
        self.server.kill(Signal::SIGSTOP as i32).await?;
        let since = self.begin_fencing("none").await?;
        let has_failed = |line: &str| line.contains("method power: ");
        self.lab
            .daemon(1, "fenced")?
            .wait_for_line_after(since, STEP_LIMIT, has_failed)
            .await?;
        let domain = self.lab.json("fence_tool", "ls --json").await?;
        ensure!(domain["victim_count"] == 1, "{domain}");
        self.server.kill(Signal::SIGCONT as i32).await?;
        self.wait_until_cleared(since).await?;
        self.boot_victim().await
    }

    /// Recovery does not wait for a machine that cannot power on, and health reports it.
    async fn fence_dead_machine(&mut self) -> Result<()> {
        let since = self.begin_fencing("dead").await?;
        self.wait_until_cleared(since).await?;
        let is_reported =
            format!("{BIN}/cman_tool --socket /lab/n1/cmand.sock health | grep FENCE_POWER_OFF");
        let node = &self.lab.node;
        node.wait_for_sh(&is_reported, STEP_LIMIT).await.map(drop)
    }

    /// Returns the position in the master's log.
    async fn begin_fencing(&mut self, fault: &str) -> Result<usize> {
        let node = &self.lab.node;
        node.write_file("/lab/fault", fault.as_bytes(), 0o644)
            .await?;
        let since = self.lab.daemon(1, "fenced")?.position();
        self.lab.tool("fence_tool", "fence n3 --yes").await?;
        self.lab.cuts += 1;
        Ok(since)
    }

    async fn wait_until_cleared(&self, since: usize) -> Result<()> {
        let is_cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
        self.lab
            .daemon(1, "fenced")?
            .wait_for_line_after(since, 2 * STEP_LIMIT, is_cleared)
            .await?;
        let cuts = self.lab.node.read_text("/lab/power").await?.lines().count();
        ensure!(cuts == self.lab.cuts, "cleared after {cuts} power cuts");
        Ok(())
    }

    /// Waits until no daemon owes an "on", and boots the machine.
    async fn boot_victim(&mut self) -> Result<()> {
        let is_on = "grep on /lab/outlet.state && ! grep -s method /lab/n[12]/fenced.off";
        self.lab.node.wait_for_sh(is_on, 2 * STEP_LIMIT).await?;
        self.lab.start(3).await?;
        self.lab.wait_until_whole().await
    }
}
