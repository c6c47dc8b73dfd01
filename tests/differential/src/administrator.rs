// SPDX-License-Identifier: GPL-2.0-only
//! Draws the procedures of the manuals of Proxmox VE and pcs, and breaks them into steps.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::rack::MACHINES;

pub(crate) const RELOAD: &str = "corosync-cfgtool -R";
const RESTART: &str = "systemctl restart corosync";
const STOP: &str = "systemctl stop corosync";

/// The content of `corosync.conf` and `authkey`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Files {
    /// Determines the name and the key.
    cluster: u8,
    /// pcs writes none.
    pub(crate) version: Option<u32>,
    token: u32,
    /// The network of each link.
    networks: Vec<u8>,
    pub(crate) votes: BTreeMap<u8, u32>,
}

impl Files {
    pub(crate) fn key(&self) -> String {
        self.cluster.to_string().repeat(256)
    }

    pub(crate) fn is_two_node(&self) -> bool {
        self.version.is_none() && self.votes.values().eq(&[1, 1])
    }

    pub(crate) fn conf(&self) -> String {
        let Self { cluster, token, .. } = self;
        let version = self
            .version
            .map(|it| format!("config_version: {it}\n"))
            .unwrap_or_default();
        let two_node = u8::from(self.is_two_node());
        let mut text = format!(
            "totem {{\nversion: 2\ncluster_name: c{cluster}\nsecauth: on\ntoken: {token}\n\
             token_coefficient: 100\n{version}}}\nlogging {{\nto_syslog: yes\n}}\n\
             quorum {{\nprovider: corosync_votequorum\ntwo_node: {two_node}\n}}\nnodelist {{\n"
        );
        for (id, votes) in &self.votes {
            text += &format!("node {{\nname: n{id}\nnodeid: {id}\nquorum_votes: {votes}\n");
            for (link, network) in self.networks.iter().enumerate() {
                text += &format!("ring{link}_addr: 10.0.{network}.{id}\n");
            }
            text += "}\n";
        }
        text + "}\n"
    }
}

#[derive(Debug)]
pub(crate) enum Action {
    Write(Vec<u8>, Files),
    Run(Vec<u8>, String),
    PowerOff(Vec<u8>),
    PowerOn(Vec<u8>),
    /// Installs the current programs over those of a release.
    Upgrade(u8),
    Compare,
}

pub(crate) struct Administrator {
    random: fastrand::Rng,
    files: Files,
    backups: Vec<Files>,
    off: BTreeSet<u8>,
    actions: Vec<Action>,
}

impl Administrator {
    pub(crate) fn plan(seed: u64, procedures: u32, upgrades: bool) -> Vec<Action> {
        let mut random = fastrand::Rng::with_seed(seed);
        let files = Files {
            cluster: 0,
            version: random.bool().then_some(1),
            token: 1500,
            networks: vec![0],
            votes: (1..=random.u8(2..=4)).map(|id| (id, 1)).collect(),
        };
        let mut own = Self {
            random,
            files,
            backups: Vec::new(),
            off: BTreeSet::new(),
            actions: Vec::new(),
        };
        own.distribute();
        own.run(own.running(), RESTART);
        if upgrades {
            own.upgrade();
        }
        let all = [
            Self::edit,
            Self::edit,
            Self::add,
            Self::remove,
            Self::separate,
            Self::readdress,
            Self::restore,
            Self::force,
            Self::lose_power,
            Self::repair,
        ];
        for _ in 0..procedures {
            all[own.random.usize(..all.len())](&mut own);
        }
        own.repair();
        own.actions
    }

    /// The listed nodes that have power. There is always one.
    fn running(&self) -> Vec<u8> {
        self.files
            .votes
            .keys()
            .copied()
            .filter(|it| !self.off.contains(it))
            .collect()
    }

    fn pick(&mut self) -> u8 {
        self.random
            .choice(self.running())
            .expect("a node has power")
    }

    fn step(&mut self, action: Action) {
        self.actions.extend([action, Action::Compare]);
    }

    fn run(&mut self, nodes: Vec<u8>, command: &str) {
        self.step(Action::Run(nodes, command.to_owned()));
    }

    fn distribute(&mut self) {
        self.files.version = self.files.version.map(|_| self.backups.len() as u32 + 1);
        self.backups.push(self.files.clone());
        self.actions
            .push(Action::Write(self.running(), self.files.clone()));
    }

    fn restart(&mut self) {
        if self.random.bool() {
            return self.run(self.running(), RESTART);
        }
        self.running()
            .into_iter()
            .for_each(|it| self.run(vec![it], RESTART));
    }

    fn apply(&mut self) {
        self.distribute();
        let node = self.pick();
        if self.random.u8(..3) > 0 {
            self.run(vec![node], RELOAD);
        } else {
            self.restart();
        }
    }

    /// The nodes are upgraded one at a time. An edit that was never reloaded may be waiting.
    fn upgrade(&mut self) {
        if self.random.u8(..4) > 0 {
            self.change_setting();
            self.distribute();
        }
        for node in MACHINES {
            self.actions.push(Action::Upgrade(node));
            if self.files.votes.contains_key(&node) {
                self.run(vec![node], RESTART);
            }
        }
    }

    fn edit(&mut self) {
        self.change_setting();
        self.apply();
    }

    fn change_setting(&mut self) {
        let node = self.pick();
        match self.random.u8(..3) {
            0 => self.files.token = 3300 - self.files.token,
            1 => self
                .files
                .votes
                .extend([(node, 3 - self.files.votes[&node])]),
            _ if self.files.networks.len() == 1 => self.files.networks.push(2),
            _ => self.files.networks.truncate(1),
        }
    }

    fn add(&mut self) {
        let Some(new) = MACHINES
            .into_iter()
            .find(|it| !self.files.votes.contains_key(it) && !self.off.contains(it))
        else {
            return self.remove();
        };
        let member = self.pick();
        self.actions.push(Action::Run(vec![new], STOP.to_owned()));
        self.files.votes.insert(new, 1);
        self.distribute();
        self.run(vec![member], RELOAD);
        self.run(vec![new], RESTART);
    }

    /// The removed node keeps its files, and comes back with them.
    fn remove(&mut self) {
        let kept = self.pick();
        let others = Vec::from_iter(self.files.votes.keys().copied().filter(|it| *it != kept));
        let Some(node) = self.random.choice(others) else {
            return;
        };
        if self.off.insert(node) {
            self.step(Action::PowerOff(vec![node]));
        }
        self.files.votes.remove(&node);
        self.apply();
        self.off.remove(&node);
        self.step(Action::PowerOn(vec![node]));
    }

    fn separate(&mut self) {
        if self.running().len() == 1 {
            return self.add();
        }
        let node = self.pick();
        self.run(vec![node], STOP);
        let cluster = if self.random.bool() { node } else { 0 };
        self.actions.push(Action::Write(
            vec![node],
            Files {
                cluster,
                votes: [(node, 1)].into(),
                ..self.files.clone()
            },
        ));
        self.run(vec![node], RESTART);
        self.files.votes.remove(&node);
        self.apply();
    }

    fn readdress(&mut self) {
        self.files.networks = vec![1 - self.files.networks[0]];
        self.distribute();
        self.restart();
    }

    fn restore(&mut self) {
        self.repair();
        let before = self.running();
        self.files = self.backups[self.random.usize(..self.backups.len())].clone();
        self.actions.push(Action::Run(before, STOP.to_owned()));
        self.actions
            .push(Action::Write(self.running(), self.files.clone()));
        self.run(self.running(), RESTART);
    }

    fn force(&mut self) {
        let mut nodes = self.running();
        self.random.shuffle(&mut nodes);
        let lost = nodes.split_off((nodes.len() / 2).max(1));
        self.off.extend(&lost);
        self.step(Action::PowerOff(lost));
        let votes: u32 = nodes.iter().map(|it| self.files.votes[it]).sum();
        self.run(vec![nodes[0]], &format!("corosync-quorumtool -e {votes}"));
    }

    /// All nodes lose power, and one may stay off.
    fn lose_power(&mut self) {
        self.actions.push(Action::PowerOff(self.running()));
        let node = self.pick();
        if self.running().len() > 1 && self.random.bool() {
            self.off.insert(node);
        }
        self.step(Action::PowerOn(self.running()));
    }

    /// The missing nodes get the current files, and return.
    fn repair(&mut self) {
        let nodes = Vec::from_iter(std::mem::take(&mut self.off));
        if !nodes.is_empty() {
            self.actions
                .push(Action::Write(nodes.clone(), self.files.clone()));
            self.step(Action::PowerOn(nodes));
        }
    }
}
