// SPDX-License-Identifier: GPL-2.0-only
//! Machines to be fenced that cost nothing.
//!
//! Three are played by daemons on one node, each with a boot id of its own, so that one can lose
//! its power and boot again in no time. cmand, fenced and the tools are the real ones.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use serde_json::Value;
use tokio::time::Instant;

use crate::node::Node;
use crate::node::Running;
use crate::stack::BIN;
use crate::stack::STEP_LIMIT;

/// The files that implement the machines.
const FILES: [(&str, &str); 3] = [
    ("/lab/off", include_str!("agents/off.sh")),
    ("/lab/start", include_str!("agents/start.sh")),
    ("/lab/sure", include_str!("agents/sure.sh")),
];

const METADATA: &str = r#"<?xml version="1.0" ?>
<resource-agent name="lab"><parameters><parameter name="plug"/><parameter name="feed"/>
<parameter name="password"/></parameters><actions><action name="on"/><action name="off"/>
<action name="reboot"/><action name="status"/><action name="metadata"/></actions></resource-agent>
"#;

/// Machines that are daemons of one node.
pub(super) struct Lab {
    pub(super) node: Node,
    daemons: BTreeMap<(u32, &'static str), Running>,
    /// How often each machine must have lost its power by now.
    pub(super) cuts: usize,
}

impl Lab {
    pub(super) async fn make(node: &Node, config: &str, agents: &[(&str, &str)]) -> Result<Self> {
        for (path, text) in FILES.iter().chain(agents) {
            node.write_file(path, text.as_bytes(), 0o755).await?;
        }
        node.write_file("/lab/metadata.xml", METADATA.as_bytes(), 0o644)
            .await?;
        node.write_file("/lab/key", "c0nclave".repeat(8).as_bytes(), 0o600)
            .await?;
        node.write_file("/lab/cluster.toml", config.as_bytes(), 0o600)
            .await?;
        node.sh("touch /lab/asked /lab/power; ip link set lo up")
            .await?
            .ok()?;
        Ok(Lab {
            node: node.clone(),
            daemons: BTreeMap::new(),
            cuts: 0,
        })
    }

    /// Boots a machine.
    pub(super) async fn start(&mut self, id: u32) -> Result<()> {
        let dir = format!("/lab/n{id}");
        let boot = format!(
            "mkdir -p {dir}; rm -f {dir}/*.sock; cat /proc/sys/kernel/random/uuid >{dir}/boot_id"
        );
        self.node.sh(&boot).await?.ok()?;
        self.start_daemon(id, "cmand", "--kernel off").await?;
        self.start_fenced(id).await
    }

    /// Starts the fence daemon of a machine, also after its death.
    pub(super) async fn start_fenced(&mut self, id: u32) -> Result<()> {
        let cmand = format!("--cmand /lab/n{id}/cmand.sock");
        self.start_daemon(id, "fenced", &cmand).await?;
        // It first asks the agents for their metadata, which takes the stock ones seconds.
        let answers = format!("{BIN}/fence_tool --socket /lab/n{id}/fenced.sock history");
        self.node.wait_for_sh(&answers, STEP_LIMIT).await.map(drop)
    }

    async fn start_daemon(&mut self, id: u32, name: &'static str, more: &str) -> Result<()> {
        let dir = format!("/lab/n{id}");
        let common = format!("--debug --node n{id} --config /lab/cluster.toml --state {dir}");
        let script = format!(
            "exec unshare -m /lab/start n{id} {name} {common} --socket {dir}/{name}.sock {more}"
        );
        // That of a daemon which was killed would be taken for the new one's.
        let stale = format!("rm -f {dir}/{name}.sock");
        self.node.sh(&stale).await?.ok()?;
        let words = ["sh", "-c", &script];
        let running = self.node.spawn_argv(&format!("{name}-{id}"), &words)?;
        let listens = format!("test -S {dir}/{name}.sock");
        self.node.wait_for_sh(&listens, STEP_LIMIT).await?;
        self.daemons.insert((id, name), running);
        Ok(())
    }

    pub(super) fn daemon(&self, id: u32, name: &'static str) -> Result<&Running> {
        let running = self.daemons.get(&(id, name));
        running.with_context(|| format!("no {name} was started on n{id}"))
    }

    /// The output of a tool on n1.
    pub(super) async fn tool(&self, name: &str, words: &str) -> Result<String> {
        self.tool_on(1, name, words).await
    }

    /// The output of a tool on a machine.
    pub(super) async fn tool_on(&self, id: u32, name: &str, words: &str) -> Result<String> {
        let socket = if name == "cman_tool" {
            "cmand"
        } else {
            "fenced"
        };
        let script = format!("{BIN}/{name} --socket /lab/n{id}/{socket}.sock {words}");
        Ok(self.node.sh(&script).await?.ok()?.text())
    }

    /// Waits until all machines are members and no victims, and those that were to be cut off were
    /// so once.
    pub(super) async fn wait_until_whole(&self) -> Result<()> {
        let begun = Instant::now();
        loop {
            let nodes = self.json("cman_tool", "nodes --json").await?;
            let domain = self.json("fence_tool", "ls --json").await?;
            let members = nodes.as_array().into_iter().flatten();
            let members = members.filter(|node| node["member"] == true).count();
            let all = serde_json::json!([1, 2, 3]);
            if members == 3 && domain["victim_count"] == 0 && domain["members"] == all {
                break;
            }
            ensure!(begun.elapsed() < STEP_LIMIT, "{nodes} {domain}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let cuts = self.node.read_text("/lab/power").await?;
        let cuts: Vec<&str> = cuts.lines().filter(|plug| *plug != "n9").collect();
        ensure!(cuts.len() == self.cuts, "{} were due: {cuts:?}", self.cuts);
        Ok(())
    }

    pub(super) async fn json(&self, name: &str, words: &str) -> Result<Value> {
        let text = self.tool(name, words).await?;
        serde_json::from_str(&text).with_context(|| format!("{name} {words}: {text}"))
    }

    /// Has n2 or n3 fenced, waits until everybody believes it, and boots it again. Returns the
    /// master's log, and then that of its deputy.
    pub(super) async fn fence(&mut self, id: u32) -> Result<String> {
        let since = self.daemon(1, "fenced")?.position();
        let deputy = self.daemon(if id == 2 { 3 } else { 2 }, "fenced")?.clone();
        let deputy_since = deputy.position();
        self.tool("fence_tool", &format!("fence {id} --yes"))
            .await?;
        let master_log = self.comes_back(id, since).await?;
        let deputy_log = deputy.lines().split_off(deputy_since).join("\n");
        Ok(format!("{master_log}\n{deputy_log}"))
    }

    /// Waits until everybody believes that a machine was fenced, and boots it again. Returns the
    /// master's log since that position.
    pub(super) async fn comes_back(&mut self, id: u32, since: usize) -> Result<String> {
        let master = self.daemon(1, "fenced")?.clone();
        let fenced = format!("fenced node={id}");
        let cleared = |line: &str| line.contains(&fenced) && line.contains("how=agent");
        master
            .wait_for_line_after(since, STEP_LIMIT, cleared)
            .await?;
        self.cuts += 1;
        self.start(id).await?;
        self.wait_until_whole().await?;
        let lines = master.lines();
        Ok(lines[since.min(lines.len())..].join("\n"))
    }

    /// No process of an agent is there, and fenced has kept nothing of what one printed.
    pub(super) async fn nothing_is_left(&self) -> Result<()> {
        let script = "! pgrep -f '[s]leep 1000' && pid=$(cat /lab/n1/fenced.pid) && \
                      kb=$(sed -n 's/^VmRSS:[^0-9]*\\([0-9]*\\) kB/\\1/p' /proc/$pid/status) && \
                      test $kb -lt 40000";
        self.node.sh(script).await?.ok().map(drop)
    }
}
