// SPDX-License-Identifier: GPL-2.0-only
//! The daemons on the nodes of a cluster: configured, started in their order, asked through their
//! tools. Each scenario defines their expected behaviour.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use guest_init::protocol::Run as Program;
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Output;
use crate::node::Running;
use crate::node::pause_polling;
use crate::node::program_of;
use crate::spec::Kind;
use crate::spec::UML_MODULE;

/// Where our programs are on a node.
pub const BIN: &str = "/opt/conclave/bin";

/// Where nodes have the daemons with the protocols of a future release.
pub const FEATURED: &str = "/opt/conclave/featured";

/// More time than any step of a cluster takes on a busy host.
pub const STEP_LIMIT: Duration = Duration::from_secs(60);

/// How long the kernel may lag behind cmand. Short: the others are about to give its locks away.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// The detection time of a cluster that tolerates a loaded host.
pub(crate) const TOLERANT_DETECTION: &str = "detection_ms = 5000\n";

/// The lock manager that the nodes load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Module {
    /// Our `dlm.ko`.
    Ours,
    /// The module of the distribution's kernel.
    InTree,
}

impl Module {
    /// The command that loads it on a kind of node.
    #[must_use]
    pub fn load(self, kind: Kind) -> String {
        match (self, kind) {
            // The cipher library is a module under QEMU, and built in on User Mode Linux.
            (Module::Ours, Kind::Qemu) => {
                "modprobe libchacha20poly1305 && insmod /opt/conclave/kmod/dlm.ko".to_owned()
            }
            (Module::Ours, _) => format!("insmod {UML_MODULE}"),
            (Module::InTree, _) => "modprobe dlm".to_owned(),
        }
    }

    /// The command that unloads it, and with it what used it.
    pub(crate) const UNLOAD: &str = "for user in $(ls /sys/module/dlm/holders); do \
                                     rmmod $user; done; rmmod dlm";
}

/// The daemons of one node.
#[derive(Clone, Debug)]
pub struct Daemons {
    /// The daemon for membership and quorum.
    pub cmand: Running,
    /// The daemon that has failed nodes fenced.
    pub fenced: Running,
    /// The daemon that steers lockspaces and keeps POSIX locks.
    pub dlm_controld: Running,
    /// The server for corosync's clients; see [`Stack::with_groupd`].
    pub groupd: Option<Running>,
}

/// The stack on all nodes of a cluster.
#[derive(Debug)]
pub struct Stack {
    cluster: Arc<Cluster>,
    modules: BTreeMap<u32, Module>,
    /// Arguments for loading the module.
    parameters: String,
    config: String,
    has_groupd: bool,
    daemons: Mutex<BTreeMap<u32, Daemons>>,
}

impl Stack {
    /// The stack with its default settings and a lock manager for each node; nothing runs yet.
    #[must_use]
    pub fn new(cluster: &Arc<Cluster>, module: impl Fn(u32) -> Module) -> Self {
        let ids = cluster.nodes().iter().map(Node::id);
        let modules = ids.map(|id| (id, module(id))).collect();
        Stack {
            cluster: Arc::clone(cluster),
            config: config(cluster, &modules),
            modules,
            parameters: String::new(),
            has_groupd: false,
            daemons: Mutex::default(),
        }
    }

    /// The same with another way to fence every node: this text in place of the power switch as its
    /// device, which is called `vm` all the same.
    #[must_use]
    pub fn fenced_by(mut self, device: &str) -> Self {
        self.config = self.config.replace(POWER, device);
        self
    }

    /// The same for an agent that has no option `plug`.
    #[must_use]
    pub fn without_plugs(mut self) -> Self {
        for node in self.cluster.nodes() {
            self.config = self
                .config
                .replace(&format!(", plug = \"{}\"", node.name()), "");
        }
        self
    }

    /// The same with these lines in `[watchdog]`, and without the power switch.
    #[must_use]
    pub fn fenced_by_watchdog(mut self, lines: &str) -> Self {
        for node in self.cluster.nodes() {
            self.config = self.config.replace(&power_method(node.name()), "");
        }
        self.with_sections(&format!("[watchdog]\nallow_guest = true\n{lines}"))
    }

    /// The same with a line more in the section `[cluster]`.
    #[must_use]
    pub fn with_cluster(mut self, line: &str) -> Self {
        if line.contains("detection_ms") {
            self.config = self.config.replacen(TOLERANT_DETECTION, "", 1);
        }
        let name = "name = \"conclave\"\n";
        self.config = self.config.replacen(name, &format!("{name}{line}\n"), 1);
        self
    }

    /// The same with a line more in the section of a node.
    #[must_use]
    pub fn with_node(mut self, id: u32, line: &str) -> Self {
        let head = head(id);
        self.config = self.config.replacen(&head, &format!("{head}{line}\n"), 1);
        self
    }

    /// The same with groupd on every node.
    #[must_use]
    pub fn with_groupd(mut self) -> Self {
        self.has_groupd = true;
        self
    }

    /// The same with module parameters, such as `read_ahead=0`.
    #[must_use]
    pub fn with_parameters(mut self, parameters: &str) -> Self {
        parameters.clone_into(&mut self.parameters);
        self
    }

    /// The same with another configuration.
    #[must_use]
    pub fn with_config(mut self, text: String) -> Self {
        self.config = text;
        self
    }

    /// The same with more sections.
    #[must_use]
    pub fn with_sections(mut self, text: &str) -> Self {
        self.config += text;
        self
    }

    /// The same with other ways to fence a node, which come before the power switch: sections
    /// `[[node.fence]]`.
    #[must_use]
    pub fn with_methods(mut self, id: u32, methods: &str) -> Self {
        let last = format!(
            "[[node.fence]]\nname = \"power\"\ndevices = [ {{ device = \"vm\", plug = \"n{id}\""
        );
        self.config = self.config.replacen(&last, &format!("{methods}{last}"), 1);
        self
    }

    /// The same with a section `[dlm]`.
    #[must_use]
    pub fn with_dlm(mut self, lines: &str) -> Self {
        self.config += &format!("[dlm]\n{lines}\n");
        self
    }

    /// The same without a node, which [`Stack::start`] leaves out then.
    #[must_use]
    pub fn without_node(mut self, id: u32) -> Self {
        self.config = without_node(&self.config, id);
        self
    }

    /// Text of the `cluster.toml` that all nodes get.
    #[must_use]
    pub fn config(&self) -> &str {
        &self.config
    }

    /// The same with the first network only, whatever the nodes have.
    #[must_use]
    pub fn with_one_network(mut self) -> Self {
        let lines = self.config.lines();
        let lines = lines.filter(|line| !line.starts_with("ring1_addr"));
        self.config = lines.map(|line| format!("{line}\n")).collect();
        self
    }

    /// Starts module and daemons on all nodes that are configured, and waits until they are one
    /// quorate cluster.
    pub async fn start(&self) -> Result<()> {
        let ids = self.cluster.nodes().iter().map(Node::id);
        let all: Vec<u32> = ids.filter(|id| self.config.contains(&head(*id))).collect();
        for id in &all {
            self.start_on(*id).await?;
        }
        for id in &all {
            self.wait_for_view(*id, &all, STEP_LIMIT).await?;
        }
        Ok(())
    }

    /// Puts the configuration on a node that has booted, and loads its module.
    pub async fn prepare(&self, id: u32) -> Result<()> {
        let node = self.cluster.node(id);
        configure(node, &self.config).await?;
        let module = self.modules[&id];
        let load = format!("{} {}", module.load(node.kind()), self.parameters);
        node.sh(&load).await?.ok()?;
        Ok(())
    }

    /// Starts module and daemons on one node that has booted, each when the one before it
    /// listens.
    pub async fn start_on(&self, id: u32) -> Result<Daemons> {
        self.prepare(id).await?;
        self.start_daemons(id).await
    }

    /// Has a node use the programs of [`FEATURED`] from their next start on.
    pub async fn use_featured(&self, id: u32) -> Result<()> {
        let script =
            format!("set -e; cd {FEATURED}; for x in *; do mount --bind $x {BIN}/$x; done");
        self.cluster.node(id).sh(&script).await?.ok().map(drop)
    }

    /// Starts the daemons on a node that is prepared.
    pub async fn start_daemons(&self, id: u32) -> Result<Daemons> {
        let node = self.cluster.node(id);
        if self.config.contains("[watchdog]") {
            start_watchdog(node).await?;
        }
        let cmand = daemon(node, "cmand").await?;
        let fenced = daemon(node, "fenced").await?;
        let dlm_controld = daemon(node, "dlm_controld").await?;
        let groupd = match self.has_groupd {
            true => Some(daemon_with(node, "groupd", &[]).await?),
            false => None,
        };
        let daemons = Daemons {
            cmand,
            fenced,
            dlm_controld,
            groupd,
        };
        let mut all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(id, daemons.clone());
        Ok(daemons)
    }

    /// Prepares a node, but with the lock manager that this command loads.
    pub async fn prepare_with(&self, id: u32, load: &str) -> Result<()> {
        self.prepare(id).await?;
        let script = format!("rmmod dlm && {load}");
        self.cluster.node(id).sh(&script).await?.ok().map(drop)
    }

    /// Starts dlm_controld again on a node where it has ended.
    pub async fn start_dlm_controld(&self, id: u32) -> Result<()> {
        let daemon = daemon(self.cluster.node(id), "dlm_controld").await?;
        self.replace(id, |daemons| daemons.dlm_controld = daemon);
        Ok(())
    }

    /// Starts fenced again on a node where it has ended.
    pub async fn start_fenced(&self, id: u32) -> Result<()> {
        let daemon = daemon(self.cluster.node(id), "fenced").await?;
        self.replace(id, |daemons| daemons.fenced = daemon);
        Ok(())
    }

    fn replace(&self, id: u32, replace: impl FnOnce(&mut Daemons)) {
        let mut all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        all.get_mut(&id).map(replace);
    }

    /// The daemons of a node.
    pub fn daemons(&self, id: u32) -> Result<Daemons> {
        let all = self.daemons.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&id)
            .cloned()
            .with_context(|| format!("nothing was started on n{id}"))
    }

    /// The longest any node was silent and heard again in time, as the others saw it: how near
    /// the host came to failing a healthy node.
    pub async fn longest_silence(&self) -> Result<Duration> {
        let mut longest = 0;
        for node in self.cluster.nodes() {
            let tools = format!("{BIN}/cman_tool nodes --json");
            let seen = json(node, &tools).await?;
            let each = seen.as_array().into_iter().flatten();
            let each = each.filter_map(|node| node["longest_silent_ms"].as_u64());
            longest = longest.max(each.max().unwrap_or(0));
        }
        Ok(Duration::from_millis(longest))
    }

    /// Ends the daemons of all nodes in good order and unloads the module: nothing may be left.
    pub async fn stop(&self) -> Result<()> {
        for node in self.cluster.nodes() {
            self.stop_on(node.id()).await?;
        }
        Ok(())
    }

    /// The same on one node.
    pub async fn stop_on(&self, id: u32) -> Result<()> {
        self.stop_daemons(id).await?;
        self.cluster.node(id).sh(Module::UNLOAD).await?.ok()?;
        Ok(())
    }

    /// Stops the daemons of one node cleanly, and leaves its modules loaded.
    pub async fn stop_daemons(&self, id: u32) -> Result<()> {
        let daemons = self.daemons(id)?;
        let others = [&daemons.dlm_controld, &daemons.fenced, &daemons.cmand];
        for daemon in daemons.groupd.iter().chain(others) {
            daemon.stop(STEP_LIMIT).await?;
        }
        Ok(())
    }

    /// A node of its cluster.
    #[must_use]
    pub fn node(&self, id: u32) -> &Node {
        self.cluster.node(id)
    }

    /// Runs one of our tools on a node.
    pub async fn tool(&self, id: u32, command: &str) -> Result<Output> {
        let script = format!("PATH={BIN}:$PATH; {command}");
        self.cluster.node(id).sh(&script).await
    }

    /// The output of `cman_tool status` on a node.
    pub async fn status(&self, id: u32) -> Result<Value> {
        json(self.cluster.node(id), "cman_tool status --json").await
    }

    /// Waits until a node is in a quorate view of exactly these nodes.
    pub async fn wait_for_view(&self, id: u32, members: &[u32], limit: Duration) -> Result<()> {
        let what = format!("n{id} in a quorate view of {members:?}");
        let tools = format!("{BIN}/cman_tool nodes --json");
        self.wait(&what, limit, || async {
            let status = self.status(id).await?;
            let nodes = json(self.cluster.node(id), &tools).await?;
            let is_member = |node: &&Value| node["member"] == true;
            let nodes = nodes.as_array().cloned().unwrap_or_default();
            let seen: Vec<u64> = nodes
                .iter()
                .filter(is_member)
                .filter_map(|node| node["node"].as_u64())
                .collect();
            let wanted: Vec<u64> = members.iter().map(|id| u64::from(*id)).collect();
            Ok(status["quorate"] == true && seen == wanted)
        })
        .await
    }

    /// Waits until `cman_tool status` on a node says that it is (not) quorate; returns the answer.
    pub async fn wait_for_quorate(&self, id: u32, quorate: bool) -> Result<Value> {
        let what = format!("n{id} quorate={quorate}");
        self.wait(&what, STEP_LIMIT, || async {
            Ok(self.status(id).await?["quorate"] == quorate)
        })
        .await?;
        self.status(id).await
    }

    /// Waits until our lock manager grants nothing in a lockspace, on a node whose cmand has just
    /// said that it has no quorum: another of its threads tells the kernel.
    pub async fn wait_for_closed(&self, id: u32, lockspace: &str) -> Result<()> {
        let last = format!("dmesg | grep 'dlm: {lockspace}: .*quor' | tail -n 1");
        let closed = format!("{last} | grep 'no quorum'");
        let node = self.cluster.node(id);
        let limit = match self.cluster.is_tolerant() {
            true => STEP_LIMIT,
            false => CLOSE_LIMIT,
        };
        node.wait_for_sh(&closed, limit).await.map(drop)
    }

    /// Waits until the fence domain has no victims, as this node sees it.
    pub async fn wait_for_no_victims(&self, id: u32) -> Result<()> {
        self.wait(&format!("n{id} without victims"), STEP_LIMIT, || async {
            let domain = json(self.cluster.node(id), "fence_tool ls --json").await?;
            Ok(domain["victim_count"] == 0 && domain["wait"] == "none")
        })
        .await
    }

    pub(crate) async fn wait<F>(
        &self,
        what: &str,
        limit: Duration,
        mut look: impl FnMut() -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<bool>>,
    {
        let start = Instant::now();
        loop {
            let last = look().await;
            if matches!(last, Ok(true)) {
                return Ok(());
            }
            if start.elapsed() >= limit {
                last?;
                bail!("{what}: not within {limit:?}");
            }
            pause_polling(start).await;
        }
    }
}

/// Asks a tool for JSON.
pub async fn json(node: &Node, command: &str) -> Result<Value> {
    let path = format!("PATH={BIN}:$PATH; {command}");
    let output = node.sh(&path).await?;
    // A tool that answers "no" (exit status 2) answers all the same.
    match serde_json::from_slice(&output.stdout) {
        Ok(value) => Ok(value),
        Err(error) => {
            let said = output.text();
            // A tool that failed says why on its standard error.
            output.ok()?;
            Err(error).with_context(|| format!("{}: {command}: {said}", node.name()))
        }
    }
}

/// Writes `cluster.toml` and the key.
pub(crate) async fn configure(node: &Node, config: &str) -> Result<()> {
    node.write_file("/etc/cluster/cluster.toml", config.as_bytes(), 0o600)
        .await?;
    // The same on every node and boot; a test cluster has no secrets.
    let key = "c0nclave".repeat(8);
    node.write_file("/etc/cluster/cluster.key", key.as_bytes(), 0o600)
        .await
}

async fn daemon(node: &Node, name: &str) -> Result<Running> {
    daemon_with(node, name, &["--debug"]).await
}

/// Loads the driver of QEMU's watchdog if there is no other, and starts the daemon that holds it.
pub(crate) async fn start_watchdog(node: &Node) -> Result<Running> {
    node.sh("test -e /dev/watchdog || modprobe i6300esb")
        .await?
        .ok()?;
    daemon_with(node, "fenced-watchdog", &[]).await
}

/// Starts one of our daemons, and waits until it listens.
pub(crate) async fn daemon_with(node: &Node, name: &str, options: &[&str]) -> Result<Running> {
    let path = format!("{BIN}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    let program = Program {
        env: vec![("PATH".to_owned(), path)],
        ..program_of(&[&[format!("{BIN}/{name}").as_str()], options].concat())
    };
    let running = node.spawn(name, program)?;
    let look = match name {
        // It has its socket before it has the module, and a join in between would fail.
        "dlm_controld" => format!("{BIN}/dlm_tool ls"),
        "fenced-watchdog" => format!("{BIN}/fence_tool watchdog status"),
        "groupd" => "corosync-cmapctl -g totem.cluster_name".to_owned(),
        _ => format!("test -S /run/cluster/{name}.sock"),
    };
    let listens = node.wait_for_sh(&look, STEP_LIMIT);
    tokio::select! {
        listens = listens => listens.map(|_| running.clone()),
        Ok(end) = running.wait(STEP_LIMIT) => {
            bail!("{name} on {} ended: {end:?}: {}", node.name(), running.lines().join("\n"))
        }
    }
}

/// How the section of a node begins.
fn head(id: u32) -> String {
    format!("[[node]]\nid = {id}\n")
}

/// A configuration without the section of a node.
#[must_use]
pub fn without_node(config: &str, id: u32) -> String {
    let Some((before, section)) = config.split_once(&head(id)) else {
        return config.to_owned();
    };
    let next = section.find("[[node]]\n").unwrap_or(section.len());
    format!("{before}{}", &section[next..])
}

/// The device that all nodes are fenced with.
const POWER: &str = "agent = \"fence_vm\"\n";

fn power_method(name: &str) -> String {
    format!(
        "[[node.fence]]\nname = \"power\"\ndevices = [ {{ device = \"vm\", plug = \"{name}\" }} ]\n"
    )
}

fn config(cluster: &Cluster, modules: &BTreeMap<u32, Module>) -> String {
    let detection = if cluster.is_tolerant() {
        TOLERANT_DETECTION
    } else {
        ""
    };
    // On a busy host nodes come up far apart, and one that is late is not to be fenced for it.
    let mut text = format!(
        "[cluster]\nname = \"conclave\"\n{detection}[fence]\npost_join_delay_ms = 60000\n\
         [[fence_device]]\nname = \"vm\"\n{POWER}"
    );
    for node in cluster.nodes() {
        let (id, name, address) = (node.id(), node.name(), node.address());
        let wire = match modules[&id] {
            Module::Ours => "authenticated",
            Module::InTree => "in-tree",
        };
        let second = node.second_address();
        let second = second.map(|address| format!("ring1_addr = \"{address}\"\n"));
        let second = second.unwrap_or_default();
        text += &format!(
            "[[node]]\nid = {id}\nname = \"{name}\"\naddress = \"{address}\"\n{second}\
             wire = \"{wire}\"\n"
        );
        text += &power_method(name);
    }
    text
}
