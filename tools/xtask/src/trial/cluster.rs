// SPDX-License-Identifier: GPL-2.0-only
//! Three nodes on loopback: their configuration, their start, and queries through the real tools.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::bail;
use serde_json::Value;
use serde_json::json;

use super::directory::Directory;
use super::node::EXPORTER;
use super::node::MONITOR;
use super::node::Node;
use crate::run;

/// The nodes, in the order of their ids from 1.
pub(super) const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// Five times the default, so that a busy host that stalls a daemon causes no second failure.
pub(super) const DETECTION: Duration = Duration::from_secs(5);

/// A step that takes this long has hung.
const HUNG: Duration = Duration::from_secs(120);

/// The time between two checks of a condition.
const POLL: Duration = Duration::from_millis(100);

/// A running cluster; dropping it kills the nodes and then removes their files.
#[derive(Debug)]
pub(super) struct Cluster {
    programs: PathBuf,
    // Before `directory`, whose drop waits for the exit of the daemons.
    nodes: Vec<Node>,
    /// The node that was made to fail; an exit of any other daemon is an error.
    failed: Option<&'static str>,
    directory: Directory,
    /// Holds the port on 127.0.0.1, so that the kernel gives another port to a concurrent run.
    port: UdpSocket,
}

impl Cluster {
    /// Writes the files of all nodes; starts none.
    pub(super) fn prepare(programs: &Path) -> Result<Cluster> {
        let cluster = Cluster {
            programs: std::path::absolute(programs)?,
            nodes: Vec::new(),
            failed: None,
            directory: Directory::create()?,
            port: reserve_port().map_err(|why| {
                anyhow!("cannot use 127.0.0.1: {why}; run `ip link set lo up` as root")
            })?,
        };
        let (directory, dir) = (&cluster.directory, cluster.dir());
        directory.write("fence_try", 0o700, include_bytes!("agent.sh"))?;
        let config = config(cluster.port()?, &dir.join("fence_try"))?;
        let key = dir.join("cluster.key");
        let mut keygen = Command::new(cluster.programs.join("cman_tool"));
        run::output("creating the key", keygen.arg("keygen").arg(&key))?;
        let key = fs::read(&key).context("reading the key")?;
        for name in NAMES {
            directory.write(&format!("{name}/cluster.toml"), 0o600, config.as_bytes())?;
            directory.write(&format!("{name}/cluster.key"), 0o600, &key)?;
        }
        Ok(cluster)
    }

    /// The directory that holds one subdirectory for each node.
    pub(super) fn dir(&self) -> &Path {
        self.directory.path()
    }

    /// The directory of the daemons and tools.
    pub(super) fn programs(&self) -> &Path {
        &self.programs
    }

    /// The UDP port of all nodes.
    pub(super) fn port(&self) -> Result<u16> {
        Ok(self.port.local_addr()?.port())
    }

    /// Boots these nodes, each with a new boot id, and waits until all three are members.
    pub(super) fn boot(&mut self, names: &[&'static str]) -> Result<()> {
        self.power_on(names)?;
        // A node that is absent when the fence domain forms would be fenced.
        self.wait_for_members(&NAMES)?;
        self.start_fenced(names)?;
        self.wait_for("a fence domain of three", |cluster| {
            Ok(NAMES.iter().all(|name| {
                let domain = cluster.query("fence_tool", name, "ls");
                domain["members"] == json!([1, 2, 3]) && domain["victim_count"] == 0
            }))
        })
    }

    /// Starts an exporter for n1, and returns the address of its page.
    pub(super) fn start_exporter(&mut self) -> Result<String> {
        self.nodes
            .push(Node::exporter(&self.programs, &self.directory)?);
        self.wait_for("the exporter", |cluster| Ok(cluster.page().is_some()))?;
        self.page().context("reading the exporter's log")
    }

    /// The address of the status page, once the exporter has logged it.
    pub(super) fn page(&self) -> Option<String> {
        let log = fs::read_to_string(self.node(MONITOR).ok()?.log(EXPORTER)).ok()?;
        let (_, rest) = log.split_once("listening on ")?;
        Some(rest.split_once('\n')?.0.to_owned())
    }

    fn power_on(&mut self, names: &[&'static str]) -> Result<()> {
        self.nodes.retain(|node| !names.contains(&node.name()));
        self.failed = None;
        for name in names {
            let node = Node::boot(name, &self.programs, &self.directory)?;
            self.nodes.push(node);
        }
        Ok(())
    }

    fn start_fenced(&mut self, names: &[&str]) -> Result<()> {
        let nodes = self.nodes.iter_mut();
        nodes
            .filter(|node| names.contains(&node.name()))
            .try_for_each(|node| node.start_fenced(&self.programs, &self.directory))
    }

    /// Makes a node hang.
    pub(super) fn hang(&mut self, name: &'static str) -> Result<()> {
        self.failed = Some(name);
        self.node(name)?.hang()
    }

    /// Whether the fence agent has killed the node.
    pub(super) fn is_off(&self, name: &str) -> Result<bool> {
        Ok(self.node(name)?.is_off())
    }

    fn node(&self, name: &str) -> Result<&Node> {
        let node = self.nodes.iter().find(|node| node.name() == name);
        node.with_context(|| format!("{name} was not started"))
    }

    /// Waits until each of these nodes is quorate, in a membership of their number.
    pub(super) fn wait_for_members(&mut self, names: &[&str]) -> Result<()> {
        let what = format!("a quorate membership of {}", names.join(", "));
        self.wait_for(&what, |cluster| {
            Ok(names.iter().all(|name| {
                let status = cluster.query("cman_tool", name, "status");
                status["members"] == names.len() && status["quorate"] == true
            }))
        })
    }

    /// Waits for a condition. Fails early if a daemon exits unexpectedly or the disk fills up.
    pub(super) fn wait_for(
        &mut self,
        what: &str,
        is_met: impl Fn(&Cluster) -> Result<bool>,
    ) -> Result<()> {
        let begin = Instant::now();
        loop {
            self.directory.check_space()?;
            self.check_daemons()?;
            if is_met(self)? {
                return Ok(());
            }
            if begin.elapsed() > HUNG {
                bail!("timed out after {} s waiting for {what}", HUNG.as_secs());
            }
            std::thread::sleep(POLL);
        }
    }

    fn check_daemons(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            let (name, exits) = (node.name(), node.reap());
            if let Some((daemon, status)) = exits.first().filter(|_| self.failed != Some(name)) {
                let log = fs::read_to_string(node.log(daemon)).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default();
                bail!("{daemon} on {name} exited ({status}); its last log line:\n    {last}");
            }
        }
        Ok(())
    }

    /// Keeps the cluster up until this process is killed: reports daemons that exit, and boots
    /// nodes that were fenced. An operator may break the cluster, so this expects no quorum.
    pub(super) fn supervise(&mut self, report: impl Fn(&str)) -> Result<()> {
        let mut booting = Vec::new();
        loop {
            for node in &mut self.nodes {
                for (daemon, status) in node.reap() {
                    report(&format!("{daemon} on {} exited ({status}).", node.name()));
                }
            }
            for name in NAMES {
                if self.is_off(name)? {
                    report(&format!("{name} was fenced, and boots again."));
                    self.power_on(&[name])?;
                    booting.push(name);
                }
                if booting.contains(&name) && !self.query("cman_tool", name, "status").is_null() {
                    booting.retain(|other| *other != name);
                    self.start_fenced(&[name])?;
                }
            }
            std::thread::sleep(POLL);
        }
    }

    /// The output of `cman_tool` or `fence_tool` on a node.
    pub(super) fn tool(&self, tool: &str, node: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.programs.join(tool));
        command
            .current_dir(self.dir())
            .args(["--socket", &socket(tool, node)])
            .args(["--timeout", &HUNG.as_secs().to_string()]);
        run::output(&format!("{tool} on {node}"), command.args(args))
    }

    /// The JSON answer of a tool; null while the daemon is not listening.
    pub(super) fn query(&self, tool: &str, node: &str, verb: &str) -> Value {
        let text = self.tool(tool, node, &[verb, "--json"]).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Kills the nodes, and leaves their logs in the returned directory.
    pub(super) fn abandon(mut self) -> PathBuf {
        self.directory.keep();
        self.dir().to_owned()
    }
}

/// The socket that a tool needs for a node, relative to the cluster's directory.
pub(super) fn socket(tool: &str, node: &str) -> String {
    let daemon = if tool == "cman_tool" {
        "cmand"
    } else {
        "fenced"
    };
    format!("{node}/{daemon}.sock")
}

/// A free UDP port on a loopback interface that is up.
fn reserve_port() -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    // Binding succeeds on an interface that is down; connecting does not.
    socket.connect(socket.local_addr()?)?;
    Ok(socket)
}

/// The configuration, the same on all nodes.
fn config(port: u16, agent: &Path) -> Result<String> {
    // JSON's string escapes are valid in TOML.
    let agent = serde_json::to_string(agent).context("set TMPDIR to a path that is UTF-8")?;
    let detection_ms = DETECTION.as_millis();
    let mut text = format!(
        r#"[cluster]
name = "try"
config_version = 1
port = {port}
detection_ms = {detection_ms}
# Each node runs in its own directory, and has its own copy of the key there.
key_file = "/proc/self/cwd/cluster.key"

[[fence_device]]
name = "switch"
agent = {agent}
"#
    );
    for (id, name) in (1..).zip(NAMES) {
        text += &format!(
            r#"
[[node]]
id = {id}
name = "{name}"
address = "127.0.0.1{id}"
[[node.fence]]
name = "power"
devices = [ {{ device = "switch", plug = "{name}" }} ]
"#
        );
    }
    Ok(text)
}
