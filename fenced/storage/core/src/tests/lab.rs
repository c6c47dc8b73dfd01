// SPDX-License-Identifier: GPL-2.0-only
//! Three nodes with two paths to each of two LUNs. The test plays the fence domain.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use cmand_view::BootId;
use cmand_view::Instant;
use cmand_view::NodeId;

use crate::Cluster;
use crate::Input;
use crate::Key;
use crate::Output;
use crate::Scheme;
use crate::Settings;
use crate::Storage;
use crate::disk::ALL_GROUPS;
use crate::disk::Answer;
use crate::disk::Command;
use crate::disk::Disk;
use crate::disk::Error;
use crate::disk::Job;
use crate::disk::Outcome;
use crate::disk::Path;
use crate::disk::Protocol;
use crate::disk::Survey;
use crate::model::Nexus;
use crate::model::Target;
use crate::report::Kind;
use crate::report::Part;

pub(super) const LUNS: [&str; 2] = ["a", "b"];

pub(super) struct Host {
    pub(super) core: Storage,
    pub(super) disks: BTreeMap<String, Disk>,
    /// The domain as it was when the node was partitioned.
    stale: Option<Cluster>,
    pub(super) held: BTreeSet<String>,
    pub(super) is_evicted: bool,
    pub(super) is_fenced: bool,
}

pub(super) struct Lab {
    now: Instant,
    settings: fn(u32) -> Settings,
    pub(super) cluster: Cluster,
    pub(super) hosts: BTreeMap<u32, Host>,
    pub(super) targets: BTreeMap<String, Target>,
    /// The commands that do not reach the target yet.
    pub(super) holds: fn(u32, &Path, Command) -> bool,
    /// When all held commands arrive.
    pub(super) release_at: Option<Instant>,
    /// The answer of the target instead of executing a command.
    pub(super) rejects: fn(Command) -> Option<Error>,
    /// The second path of the LUN `b` leads to a gateway with its own state.
    pub(super) gateway: Option<Target>,
    /// The LUN of a shared volume group without active volumes, which only LVM knows.
    pub(super) idle_group: Option<&'static str>,
    /// The paths on which every command fails.
    pub(super) failed_paths: BTreeSet<Nexus>,
    /// The nodes whose `multipath.conf` has a fixed key.
    pub(super) multipathd_keys: BTreeMap<u32, Key>,
    /// The share of replies to changes that are lost, in percent.
    pub(super) loss: u64,
    /// The nodes and LUNs on which no write may fail at any step.
    pub(super) writers: BTreeSet<(u32, &'static str)>,
    /// All changes that reached the target.
    pub(super) changes: Vec<(u32, String, Command)>,
    /// Each with its outcome, once the target has executed it.
    jobs: Vec<(u32, u64, Job, Option<Outcome>)>,
    messages: VecDeque<(u32, Part)>,
    answer: Option<Result<(), String>>,
    group_view: u64,
    seed: u64,
}

pub(super) fn native(_: u32) -> Settings {
    let scheme = Scheme {
        cluster: "alpha".into(),
        nodes: [1, 2, 3].map(NodeId).into(),
        is_native: true,
        ..Scheme::default()
    };
    Settings {
        scheme: Some(scheme),
        timeout_ms: Some(60_000),
    }
}

pub(super) fn path(lun: &str, sequence: u64) -> Path {
    Path {
        name: format!("{lun}{sequence}"),
        sequence,
        protocol: Protocol::Scsi,
    }
}

impl Lab {
    /// The LUN `a` is listed, and mounted on all nodes. The seed orders commands and messages.
    pub(super) fn new(seed: u64, settings: fn(u32) -> Settings) -> Self {
        let mut lab = Self {
            now: Instant(1),
            settings,
            seed,
            group_view: 0,
            loss: 0,
            answer: None,
            cluster: Cluster {
                is_quorate: true,
                ..Cluster::default()
            },
            hosts: BTreeMap::new(),
            targets: LUNS.map(|it| (it.into(), Target::default())).into(),
            holds: |_, _, _| false,
            release_at: None,
            rejects: |_| None,
            gateway: None,
            idle_group: None,
            failed_paths: BTreeSet::new(),
            multipathd_keys: BTreeMap::new(),
            writers: BTreeSet::new(),
            changes: Vec::new(),
            jobs: Vec::new(),
            messages: VecDeque::new(),
        };
        (1..=3).for_each(|node| lab.boot(node));
        (1..=3).for_each(|node| lab.mount(node, "a").unwrap());
        lab.run(6);
        lab.changes.clear();
        lab
    }

    pub(super) fn random(&mut self, below: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.seed >> 33) % below
    }

    pub(super) fn host(&mut self, node: u32) -> &mut Host {
        self.hosts.get_mut(&node).unwrap()
    }

    pub(super) fn disk(&mut self, node: u32, lun: &str) -> &mut Disk {
        self.host(node).disks.get_mut(lun).unwrap()
    }

    pub(super) fn target(&mut self, lun: &str) -> &mut Target {
        self.targets.get_mut(lun).unwrap()
    }

    pub(super) fn boot(&mut self, node: u32) {
        let disk = |lun: &str| Disk {
            paths: [path(lun, 0), path(lun, 1)].into(),
            map: Some(lun.into()),
            initiators: [format!("iqn.{node}")].into(),
            listed: (lun == "a").then(|| "/dev/a".into()),
            ..Disk::default()
        };
        self.hosts.insert(
            node,
            Host {
                core: Storage::new(NodeId(node), Settings::default(), BTreeSet::new()),
                disks: LUNS.map(|it| (it.into(), disk(it))).into(),
                stale: None,
                held: BTreeSet::new(),
                is_evicted: false,
                is_fenced: false,
            },
        );
        self.writers.retain(|it| it.0 != node);
        self.cluster.victims.remove(&NodeId(node));
        self.cluster
            .members
            .insert(NodeId(node), BootId([self.group_view as u8; 16]));
        self.restart(node);
    }

    /// Restarts a daemon. It gets the domain's state after the others' relays.
    pub(super) fn restart(&mut self, node: u32) {
        self.jobs.retain(|it| it.0 != node);
        self.messages.retain(|it| it.0 != node);
        self.host(node).core = Storage::new(
            NodeId(node),
            (self.settings)(node),
            self.hosts[&node].held.clone(),
        );
        self.group_view += 1;
        self.broadcast(&Input::Joined(self.group_view));
        (0..self.messages.len()).for_each(|_| self.deliver());
    }

    pub(super) fn mount(&mut self, node: u32, lun: &'static str) -> Result<(), String> {
        let disk = self.disk(node, lun);
        (disk.users, disk.is_active) = ([(lun.into(), lun.into())].into(), true);
        self.ask(
            node,
            Input::Cover {
                request: 0,
                lockspace: lun.into(),
            },
        )?;
        self.writers.insert((node, lun));
        Ok(())
    }

    pub(super) fn accuse(&mut self, node: u32) {
        self.writers.retain(|it| it.0 != node);
        self.cluster.victims.insert(
            NodeId(node),
            self.cluster.members.get(&NodeId(node)).copied(),
        );
    }

    /// The node still believes that it is quorate, until [`Self::lose_quorum`].
    pub(super) fn partition(&mut self, node: u32) {
        self.host(node).stale = Some(self.cluster.clone());
        self.accuse(node);
        self.cluster.members.remove(&NodeId(node));
    }

    pub(super) fn lose_quorum(&mut self, node: u32) {
        self.host(node).stale.as_mut().unwrap().is_quorate = false;
    }

    /// Node 1 fences a victim.
    pub(super) fn fence(&mut self, victim: u32) -> Result<(), String> {
        let node = NodeId(victim);
        self.ask(
            1,
            Input::Exclude {
                request: 0,
                node,
                limit_ms: 30_000,
            },
        )?;
        let boot = self.cluster.victims.remove(&node).unwrap();
        self.cluster.cut_off.insert(node, boot);
        Ok(())
    }

    pub(super) fn can_write(&self, node: u32, lun: &str) -> bool {
        (0..3).any(|path| self.targets[lun].accepts((node, path)))
    }

    pub(super) fn problems(&self, node: u32) -> Vec<Kind> {
        let status = self.hosts[&1].core.status(self.now, &self.cluster);
        status.reports[&NodeId(node)]
            .values()
            .flat_map(|it| &it.problems)
            .map(|it| it.0)
            .collect()
    }

    pub(super) fn problem_texts(&self, node: u32) -> String {
        let status = self.hosts[&node].core.status(self.now, &self.cluster);
        let entries = status.reports[&NodeId(node)].values();
        let texts = entries
            .flat_map(|entry| &entry.problems)
            .map(|(_, text)| text.as_str());
        Vec::from_iter(texts).join("; ")
    }

    /// The commands that are held now arrive after the timeout of a registration.
    pub(super) fn release_at_timeout(&mut self) {
        self.release_at = Some(self.now.after(crate::COMMAND_MS.into()));
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now.0
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now.after(1000 * seconds);
        self.run_until(|it| it.now >= end);
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..20_000 {
            if is_done(self) {
                return;
            }
            self.step();
        }
        panic!("no progress: {:#?}", self.hosts[&1].core);
    }

    fn ask(&mut self, node: u32, input: Input) -> Result<(), String> {
        self.feed(node, input);
        self.run_until(|it| it.answer.is_some());
        self.answer.take().unwrap()
    }

    /// Delivers a message, a command or a reply. Time passes only if there is none.
    pub(super) fn step(&mut self) {
        let is_held = |at: &usize| {
            let (node, _, Job::Command(path, command), None) = &self.jobs[*at] else {
                return false;
            };
            (self.holds)(*node, path, *command) && self.release_at.is_none_or(|at| self.now < at)
        };
        let ready = Vec::from_iter((0..self.jobs.len()).filter(|it| !is_held(it)));
        if ready.is_empty() && self.messages.is_empty() {
            self.now = self.now.after(2_500);
            return (1..=3).for_each(|node| self.feed(node, Input::Done(Vec::new())));
        }
        let Some(at) = ready.get(self.random(ready.len() as u64 + 2) as usize) else {
            return self.deliver();
        };
        match self.jobs.remove(*at) {
            (node, id, _, Some(outcome)) => self.feed(node, Input::Done(vec![(id, outcome)])),
            (node, id, job, None) => {
                let outcome = self.execute(node, &job);
                self.jobs.push((node, id, job, Some(outcome)));
            }
        }
        for (node, lun) in &self.writers {
            let works = (0..2).all(|path| self.targets[*lun].accepts((*node, path)));
            assert!(
                works,
                "a write of node {node} to {lun} fails: {:?}",
                self.changes
            );
        }
    }

    fn execute(&mut self, node: u32, job: &Job) -> Outcome {
        let (path, command) = match job {
            Job::Survey(scope) => {
                let mut disks = self.hosts[&node].disks.clone();
                if let Some(lun) = self.idle_group
                    && scope.groups.contains(ALL_GROUPS)
                {
                    let users = &mut disks.get_mut(lun).unwrap().users;
                    users.insert("lvm_*".into(), "lvm".into());
                }
                return Ok(Answer::Survey(Survey {
                    disks,
                    ..Survey::default()
                }));
            }
            Job::Multipath(..) => {
                return match self.multipathd_keys.get(&node) {
                    Some(key) => Err(Error::OtherKey(*key)),
                    None => Ok(Answer::Done),
                };
            }
            Job::Command(path, _) if self.failed_paths.contains(&(node, path.sequence)) => {
                return Err(Error::Failed("the path is down".into()));
            }
            Job::Command(path, Command::ReadKeys) if path.protocol == Protocol::Other => {
                return Err(Error::Unsupported);
            }
            Job::Command(path, command) => (path, *command),
        };
        if let Some(error) = (self.rejects)(command) {
            return Err(error);
        }
        let target = match &mut self.gateway {
            Some(gateway) if path.name == "b1" => gateway,
            _ => self.targets.get_mut(&path.name[..1]).unwrap(),
        };
        let outcome = target.execute((node, path.sequence), command);
        if !matches!(
            command,
            Command::ReadBlock
                | Command::ReadKeys
                | Command::Verify(_)
                | Command::Preempt(_, Key::UNUSED, _)
        ) {
            self.changes.push((node, path.name.clone(), command));
            if self.random(100) < self.loss {
                return Err(Error::Failed("timeout".into()));
            }
        }
        outcome
    }

    fn deliver(&mut self) {
        if let Some((from, part)) = self
            .messages
            .pop_front()
            .filter(|it| self.hosts[&it.0].stale.is_none())
        {
            self.broadcast(&Input::Delivered(NodeId(from), part));
        }
    }

    fn broadcast(&mut self, input: &Input) {
        for node in Vec::from_iter(self.cluster.members.keys().copied()) {
            self.feed(node.0, input.clone());
        }
    }

    pub(super) fn feed(&mut self, node: u32, input: Input) {
        let Some(host) = self.hosts.get_mut(&node) else {
            return;
        };
        let cluster = host.stale.as_mut().unwrap_or(&mut self.cluster);
        cluster.is_sound = cluster.is_quorate && !cluster.victims.contains_key(&NodeId(node));
        host.core.handle(self.now, input);
        for output in host.core.poll(self.now, cluster) {
            match output {
                Output::Start(id, job) => self.jobs.push((node, id, job, None)),
                Output::Send(part) => self.messages.push_back((node, part)),
                Output::Answer(_, result) => self.answer = Some(result),
                Output::Save(held) => host.held = held,
                Output::Evict(_) => host.is_evicted = true,
                Output::Fenced => host.is_fenced = true,
            }
        }
    }
}
