// SPDX-License-Identifier: GPL-2.0-only
//! Machines in memory, and their answers to requests. The daemons are reduced to their membership
//! and to the situations in which they would reset a node.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_observe::health::Check;
use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::KEY_FILE;
use cmand_config::PATH;
use fence_device::Proof;
use serde_json::Value;
use serde_json::json;

use crate::draft::SECRETS;
use crate::facts::Facts;
use crate::facts::Peer;
use crate::facts::Running;
use crate::facts::Unit;
use crate::pushes::Step;
use crate::report::FenceKind;
use crate::report::Method;
use crate::report::NetworkFaults;
use crate::report::Problems;
use crate::report::Report;
use crate::request::Content;
use crate::request::File;
use crate::request::Request;

#[derive(Debug, Clone)]
pub(super) struct Cmand {
    pub(super) file: Step,
    pub(super) key: Content,
    incarnation: u64,
    has_view: bool,
    /// As one of two nodes, it has had quorum, or has fenced the other.
    may_be_alone: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    pub(super) name: String,
    /// The last byte of its addresses.
    pub(super) byte: u8,
    pub(super) version: u16,
    /// Its agent answers, but cannot create its lock file.
    pub(super) cannot_lock: bool,
    pub(super) is_off: bool,
    pub(super) is_in_tree: bool,
    pub(super) boot: u32,
    pub(super) files: BTreeMap<PathBuf, Content>,
    pub(super) active: BTreeSet<String>,
    pub(super) enabled: BTreeSet<String>,
    pub(super) masked: Option<Daemon>,
    /// A daemon that exits after each start, while its unit stays active.
    pub(super) failing: Option<Daemon>,
    /// Whether both of its links use one interface.
    pub(super) has_one_interface: bool,
    pub(super) cmand: Option<Cmand>,
    pub(super) dead_link: Option<u8>,
    pub(super) lockspaces: Vec<String>,
    /// The machine that its fence device switches instead.
    pub(super) wired_to: Option<usize>,
    pub(super) is_read_only: bool,
    /// Further errors that its checks find.
    pub(super) errors: Vec<String>,
}

impl Machine {
    pub(super) fn text(&self, path: &str) -> Option<String> {
        Some(String::from_utf8_lossy(self.files.get(Path::new(path))?.bytes()).into_owned())
    }

    pub(super) fn write(&mut self, path: &str, content: &str) {
        self.files.insert(path.into(), Content::new(content));
    }

    pub(super) fn address(&self, link: u8) -> IpAddr {
        [10, 0, link, self.byte].into()
    }

    pub(super) fn reboot(&mut self) {
        (self.cmand, self.boot) = (None, self.boot + 1);
        self.active.clear();
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    pub(super) window: Option<Maintenance>,
    /// What the fence devices accept.
    pub(super) secrets: String,
    /// Why healthy nodes would have been reset.
    pub(super) resets: Vec<&'static str>,
    pub(super) serial: u64,
}

impl World {
    /// The ids and the machines with which a machine's cmand has a view.
    pub(super) fn group(&self, at: usize) -> BTreeMap<NodeId, usize> {
        let Some(own) = &self.machines[at].cmand else {
            return BTreeMap::new();
        };
        let found = own.file.config.nodes.iter().filter_map(|node| {
            let is_peer = |it: &Machine| {
                let own_address = self.machines[at].address(0);
                let admits = |peer: &Cmand| {
                    let mut nodes = peer.file.config.nodes.iter();
                    peer.key == own.key && nodes.any(|it| it.address == own_address)
                };
                let is_self = std::ptr::eq(it, &self.machines[at]);
                it.address(0) == node.address
                    && it.cmand.as_ref().is_some_and(|it| is_self || admits(it))
            };
            Some((NodeId(node.id), self.machines.iter().position(is_peer)?))
        });
        found.collect()
    }

    pub(super) fn is_quorate(&self, at: usize) -> bool {
        self.machines[at].cmand.as_ref().is_some_and(|cmand| {
            let (all, group) = (
                Vec::from_iter(cmand.file.config.nodes.iter().map(|it| NodeId(it.id))),
                self.group(at),
            );
            let lost = Vec::from_iter(all.iter().copied().filter(|it| !group.contains_key(it)));
            lost.is_empty()
                || (all.len() != 2 || cmand.may_be_alone)
                    && cmand
                        .file
                        .config
                        .quorum_rule()
                        .survival(&all, &lost, true)
                        .is_some()
        })
    }

    fn links(&self, config: &Config, pair: [usize; 2]) -> Vec<u8> {
        let links = config.nodes[0].addresses().map(|it| it.0);
        links
            .filter(|link| {
                pair[0] == pair[1]
                    || pair
                        .iter()
                        .all(|it| self.machines[*it].dead_link != Some(*link))
            })
            .collect()
    }

    fn facts(&self, at: usize) -> Facts {
        let (machine, group) = (&self.machines[at], self.group(at));
        let cmand = machine.cmand.as_ref().map(|own| {
            let peer = |other: usize| Peer {
                incarnation: self.machines[other].cmand.as_ref().map(|it| it.incarnation),
                links: self.links(&own.file.config, [at, other]),
            };
            Running {
                is_quorate: self.is_quorate(at),
                members: group.keys().copied().filter(|_| own.has_view).collect(),
                reason: String::new(),
                failed_daemons: Vec::new(),
                awaited: None,
                text: own.file.text.clone(),
                key: own.key.fingerprint(),
                window: self.window.clone(),
                peers: group.iter().map(|(id, it)| (*id, peer(*it))).collect(),
            }
        });
        let unit = |it: Daemon| Unit {
            name: it.name().into(),
            is_masked: machine.masked == Some(it),
            is_enabled: machine.enabled.contains(it.name()),
            is_active: machine.active.contains(it.name()),
            failure: (machine.failing == Some(it)).then(|| "cannot load module dlm".into()),
        };
        Facts {
            version: machine.version,
            host_name: machine.name.clone(),
            boot: Some(machine.boot.to_string()),
            addresses: [0, 1].map(|it| (machine.address(it), 24).into()).into(),
            is_in_tree: Some(machine.is_in_tree),
            file: machine.text(PATH),
            key: machine.files.get(Path::new(KEY_FILE)).cloned(),
            proof: machine.files.get(Path::new(Proof::PATH)).cloned(),
            cmand,
            answering: {
                let names = machine.active.iter().cloned();
                names
                    .filter(|it| machine.failing.is_none_or(|daemon| daemon.name() != it))
                    .collect()
            },
            lockspaces: machine.lockspaces.clone(),
            units: Daemon::ALL.map(unit).into(),
            state_error: machine.is_read_only.then(|| "it is read-only".into()),
            ..Facts::default()
        }
    }

    /// Gives all members the latest of their files.
    fn activate(&mut self, at: usize) {
        let group = self.group(at);
        let files = group
            .values()
            .map(|it| &self.machines[*it].cmand.as_ref().unwrap().file);
        let version = |it: &Step| it.config.cluster.config_version;
        let latest = files.max_by_key(|it| version(it)).unwrap().clone();
        for member in group.into_values() {
            if version(&self.machines[member].cmand.as_ref().unwrap().file) == version(&latest) {
                continue;
            }
            self.machines[member].write(PATH, &latest.text);
            self.machines[member].cmand.as_mut().unwrap().file = latest.clone();
        }
        let is_quorate = self.is_quorate(at);
        for member in self.group(at).into_values().filter(|_| is_quorate) {
            let is_partial = self.group(at).len() < latest.config.nodes.len();
            let machine = &mut self.machines[member];
            machine.cmand.as_mut().unwrap().may_be_alone = true;
            let had_view = std::mem::replace(&mut machine.cmand.as_mut().unwrap().has_view, true);
            self.resets.extend(
                (is_partial && !had_view && machine.active.contains("fenced"))
                    .then_some("waiting fenced"),
            );
        }
    }

    fn control(&mut self, at: usize, verb: &str, unit: &str) -> Result<()> {
        let machine = &mut self.machines[at];
        let is_change = match verb {
            "start" => machine.active.insert(unit.into()),
            "stop" => machine.active.remove(unit),
            "enable" => machine.enabled.insert(unit.into()),
            _ => machine.enabled.remove(unit),
        };

        match (verb, unit) {
            _ if !is_change => return Ok(()),
            ("start", "cmand") => {
                self.serial += 1;
                machine.cmand = Some(Cmand {
                    file: Step::new(machine.text(PATH).unwrap())?,
                    key: machine.files[Path::new(KEY_FILE)].clone(),
                    incarnation: self.serial,
                    has_view: false,
                    may_be_alone: false,
                });
                self.activate(at);
            }
            ("stop", "cmand") => {
                assert!(machine.lockspaces.is_empty() && !machine.active.contains("fenced"));
                machine.cmand = None;
            }
            ("start", "fenced") => {
                let (count, group) = (
                    machine.cmand.as_ref().unwrap().file.config.nodes.len(),
                    self.group(at),
                );
                let has_domain = group
                    .values()
                    .any(|it| *it != at && self.machines[*it].active.contains(unit));
                self.resets
                    .extend((!has_domain && group.len() < count).then_some("startup fencing"));
                return Ok(());
            }
            _ => return Ok(()),
        }
        let covered = self.window.take().map(|it| it.nodes).unwrap_or_default();
        let is_exposed = |it: &Machine| covered.contains(&it.name) && it.active.contains("fenced");
        self.resets.extend(
            self.machines
                .iter()
                .any(is_exposed)
                .then_some("lost window"),
        );
        Ok(())
    }

    fn push(&mut self, at: usize, text: &str) -> Result<()> {
        ensure!(self.is_quorate(at), "inquorate");
        let new = Step::new(text.to_owned())?;
        if self
            .group(at)
            .values()
            .any(|it| self.links(&new.config, [at, *it]).is_empty())
        {
            self.resets.push("last link");
        }
        self.machines[at].write(PATH, text);
        self.machines[at].cmand.as_mut().unwrap().file = new;
        self.activate(at);
        Ok(())
    }

    fn report(&self, at: usize, text: &str, secrets: Option<String>) -> Result<Report> {
        let (config, mut report) = (
            Step::new(text.to_owned())?.config,
            Report {
                reaches_witness: true,
                coupled_links: Vec::from_iter(
                    self.machines[at].has_one_interface.then_some([0, 1]),
                ),
                watchdog_wait_ms: Some(9000),
                ..Report::default()
            },
        );
        let mut problems = Problems::new(&self.machines[at].name);
        for node in &config.nodes {
            let is_dead = fence_device::describe(&config, node)
                .concat()
                .contains("ip=dead");
            let answers = secrets.as_ref() == Some(&self.secrets) && !is_dead;
            report.turn_ms.insert(NodeId(node.id), 0);
            let method = Method {
                name: "agent".into(),
                kind: Some(FenceKind::Power),
                answers: Some(answers),
                took_ms: 2500,
                asks_early: false,
                delay_ms: 0,
                limit_ms: 30_000,
                devices: [node.name.clone()].into(),
                steps: Vec::new(),
            };
            report.methods.insert(NodeId(node.id), vec![method]);
            if !answers {
                problems.error(
                    Check::FENCE_DEVICE_FAILING
                        .fails("login failed")
                        .about_node(&node.name),
                );
            }
        }
        for error in &self.machines[at].errors {
            problems.error(Check::OTHER_WARNING.fails(error));
        }
        Ok(Report {
            problems: problems.into_vec(),
            ..report
        })
    }

    fn probe(&self, at: usize) -> NetworkFaults {
        let mut listed = self
            .machines
            .iter()
            .flat_map(|it| &it.cmand)
            .flat_map(|it| &it.file.config.nodes);
        let mut problems = Problems::new(&self.machines[at].name);
        if listed.any(|it| it.address == self.machines[at].address(0)) {
            problems.error(Check::SECOND_CLUSTER.fails("heartbeats"));
        }
        NetworkFaults {
            links: Vec::new(),
            problems: problems.into_vec(),
        }
    }

    pub(super) fn serve(&mut self, at: usize, request: &Request) -> Result<Value> {
        let machine = &mut self.machines[at];
        match request {
            Request::Lock if machine.cannot_lock => bail!("No space left on device"),
            Request::Lock | Request::Listen { .. } => {}
            Request::Obstacles => return Ok(json!(cluster_cli::Failure::new("GFS2 web"))),
            Request::Inspect => return Ok(json!(self.facts(at))),
            Request::Fetch(paths) => {
                let found = machine
                    .files
                    .iter()
                    .filter(|(path, _)| paths.iter().any(|it| path.starts_with(it)));
                return Ok(json!(Vec::from_iter(
                    found.map(|(path, it)| File::private(path, it.bytes()))
                )));
            }
            Request::Install { files, .. } => {
                let admits = |file: &File| {
                    machine
                        .files
                        .get(&file.path)
                        .is_none_or(|it| file.admits(it.bytes()))
                };
                ensure!(files.iter().all(admits), "other content");
                machine
                    .files
                    .extend(files.iter().map(|it| (it.path.clone(), it.content.clone())));
            }
            Request::Forget => machine
                .files
                .retain(|path, _| path != PATH && path != KEY_FILE),
            Request::Units { verb, units } => self.control(at, verb, &units[0])?,
            Request::Wait { members, .. } => ensure!(
                self.is_quorate(at) && members.iter().all(|it| self.group(at).contains_key(it))
            ),
            Request::Push { base, steps } => {
                ensure!(machine.cmand.as_ref().context("not running")?.file.text == *base);
                steps.iter().try_for_each(|it| self.push(at, it))?;
            }
            Request::DropVotes => {
                let Step { text, config } = &machine.cmand.as_ref().unwrap().file;
                let mut edit = Edit::of(text).unwrap();
                edit.count(config.local_node(Some(&machine.name))?.id, false);
                self.push(at, &edit.to_string())?;
            }
            Request::PillDisk { .. } => return Ok(json!("5b1c7a0e-3f42-4d8b-9a66-0c2d9e41f7b3")),
            Request::Check { text, .. } => {
                return Ok(json!(self.report(
                    at,
                    text,
                    self.machines[at].text(SECRETS)
                )?));
            }
            Request::TrySecrets { text, file, .. } => {
                return Ok(json!(
                    self.report(
                        at,
                        text,
                        String::from_utf8(file.content.bytes().to_vec()).ok()
                    )?
                    .problems
                ));
            }
            Request::CheckStart { text } => return Ok(Step::new(text.clone()).map(|_| json!([]))?),
            Request::Probe { .. } => return Ok(json!(self.probe(at))),
            Request::TestDlmPort { .. } => return Ok(json!(NetworkFaults::default())),
            Request::StartWithout { .. } => {
                assert!(machine.active.contains("fenced"));
                machine.cmand.as_mut().unwrap().may_be_alone = true;
                self.activate(at);
            }
            Request::Fence { node } => {
                let victim = self.group(at)[node];
                let hit = self.machines[victim].wired_to.unwrap_or(victim);
                self.machines[hit].reboot();
                return Ok(json!("agent"));
            }
        }
        Ok(Value::Null)
    }
}
