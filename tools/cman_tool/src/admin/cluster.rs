// SPDX-License-Identifier: GPL-2.0-only
//! A configuration, and what each of its machines has reported.

use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use cluster_cli::choose;
use cmand_client::NodeId;
use cmand_config as config;
use cmand_config::Config;

use super::facts::Facts;
use super::facts::Running;
use super::host::Host;
use super::host::Ssh;
use super::host::for_each;
use super::host::is_named;
use super::request::Request;
use crate::Options;
use crate::plan;
use crate::plan::Step;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) config: Config,
    pub(crate) text: String,
    /// In the order of the configuration.
    pub(crate) machines: Vec<Machine>,
    ssh: Ssh,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) id: u32,
    pub(crate) host: Host,
    /// An error means that the machine is unreachable, or is not this node.
    facts: Result<Facts, String>,
}

/// Inspects a machine, which must be the one that its name says.
pub(super) fn inspect(host: &Host) -> Result<Facts> {
    let (facts, name) = (host.call::<Facts>(&Request::Inspect)?, &host.name);
    let own = cluster_cli::one_line(&facts.host_name);
    ensure!(
        is_named(name, &own),
        "{name}: its host name is {own}; a node must have its host name"
    );
    Ok(facts)
}

/// Fails if a machine has the configuration of a cluster with another name.
pub(super) fn check_cluster(name: &str, facts: &Facts, cluster: &str) -> Result<()> {
    let texts = facts.cmand.iter().map(|it| &it.text).chain(&facts.file);
    for theirs in texts.filter_map(|text| config::parse(text).ok()) {
        let theirs = theirs.cluster.name;
        ensure!(
            theirs == cluster,
            "{name} is a node of the cluster {theirs}"
        );
    }
    Ok(())
}

impl Machine {
    pub(crate) fn facts(&self) -> Result<&Facts> {
        self.facts.as_ref().map_err(|error| anyhow!("{error}"))
    }

    pub(crate) fn cmand(&self) -> Option<&Running> {
        self.facts.as_ref().ok()?.cmand.as_ref()
    }
}

impl Cluster {
    /// The cluster of this node, with the active configuration if any node is quorate.
    pub(crate) fn of_this_node(options: &Options, ssh: &Ssh) -> Result<Self> {
        let text = match crate::expected::present(options) {
            Ok(text) => text,
            Err(_) => config::load_text(Path::new(config::PATH))?.1,
        };
        let cluster = Self::inspect(text, ssh)?;
        match cluster.quorate().ok().and_then(Machine::cmand) {
            Some(active) if active.text != cluster.text => Self::inspect(active.text.clone(), ssh),
            Some(_) | None => Ok(cluster),
        }
    }

    pub(super) fn inspect(text: String, ssh: &Ssh) -> Result<Self> {
        let Step { text, config } = Step::new(text)?;
        let found = for_each(&config.nodes, |node| {
            let host = Host::new(&node.name, Some(node.address), ssh);
            let facts = inspect(&host);
            (node.id, host, facts)
        });
        let check = |host: &Host, it: &Facts| check_cluster(&host.name, it, &config.cluster.name);
        let key = found.iter().find_map(|(_, host, facts)| {
            let facts = facts.as_ref().ok()?;
            facts
                .key
                .clone()
                .filter(|_| facts.file.is_some() && check(host, facts).is_ok())
        });
        // An interrupted change of the cluster's name leaves stopped nodes with both names.
        let is_renamed = |it: &Facts| it.cmand.is_none() && key.is_some() && it.key == key;
        let machines = found.into_iter().map(|(id, host, facts)| {
            let facts = facts.and_then(|facts| match check(&host, &facts) {
                Err(error) if !is_renamed(&facts) => Err(error),
                Ok(()) | Err(_) => Ok(facts),
            });
            let facts = facts.map_err(|error| format!("{error:#}"));
            Machine { id, host, facts }
        });
        let machines = machines.collect();
        Ok(Self {
            config,
            text,
            machines,
            ssh: ssh.clone(),
        })
    }

    /// The same cluster as it is now.
    pub(super) fn refresh(&self) -> Result<Self> {
        let mut cluster = Self::inspect(self.text.clone(), &self.ssh)?;
        if let Some(active) = cluster.quorate().ok().and_then(Machine::cmand) {
            Step {
                text: cluster.text,
                config: cluster.config,
            } = Step::new(active.text.clone())?;
        }
        Ok(cluster)
    }

    /// The machines with these names or ids; all if there are none.
    pub(super) fn select(&self, names: &[String]) -> Result<Vec<&Machine>> {
        let all = Vec::from_iter(
            self.machines
                .iter()
                .map(|it| (it.id, it.host.name.as_str())),
        );
        let places: Vec<usize> = names
            .iter()
            .map(|it| choose(&all, it))
            .collect::<Result<_>>()?;
        let is_selected = |(place, _): &(usize, _)| names.is_empty() || places.contains(place);
        Ok(self
            .machines
            .iter()
            .enumerate()
            .filter(is_selected)
            .map(|it| it.1)
            .collect())
    }

    pub(super) fn quorate(&self) -> Result<&Machine> {
        let is_quorate = |it: &&Machine| it.cmand().is_some_and(|it| it.is_quorate);
        let found = self.machines.iter().find(is_quorate);
        found.context("no node is quorate; run `cman_tool start`, or see `cman_tool status`")
    }

    pub(super) fn members(&self) -> Result<Vec<NodeId>> {
        let members = self
            .quorate()?
            .cmand()
            .into_iter()
            .flat_map(|it| &it.members);
        Ok(members.copied().map(NodeId).collect())
    }

    /// The request that takes a cluster of these members to a new configuration.
    pub(super) fn push_request(&self, text: &str, members: &[NodeId]) -> Result<Request> {
        let steps = plan::plan_text(&Step::new(self.text.clone())?, text, members)?;
        Ok(Request::Push {
            base: self.text.clone(),
            steps: steps.into_iter().map(|it| it.text).collect(),
        })
    }

    /// Pacemaker would take a stop or start of the daemons beneath it for a failure.
    pub(super) fn check_without_corosync(&self) -> Result<()> {
        let runs_it = |it: &Machine| it.facts().is_ok_and(Facts::runs_corosync);
        let is_used = self.machines.iter().any(runs_it) || crate::migrate::is_switched();
        ensure!(
            !is_used,
            "corosync.service controls this cluster; use `pcs cluster` or `crm cluster`, as \
             /usr/share/doc/conclave/pacemaker.md describes"
        );
        Ok(())
    }
}
