// SPDX-License-Identifier: GPL-2.0-only
//! A configuration, and what each of its machines has reported.

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::host_name::best_matches;

use crate::Held;
use crate::Host;
use crate::Session;
use crate::facts::Facts;
use crate::facts::Running;
use crate::identity::Identity;
use crate::identity::check_membership;
use crate::pushes::Step;
use crate::pushes::plan_text;
use crate::request::Request;
use crate::session::decode;

pub(crate) struct Cluster<'a> {
    pub(crate) session: Session<'a>,
    pub(crate) identity: Identity,
    pub(crate) config: Config,
    pub(crate) text: String,
    /// In the order of the configuration.
    pub(crate) machines: Vec<Machine>,
}

#[derive(Debug, Clone)]
pub(crate) struct Machine {
    pub(crate) id: u32,
    pub(crate) host: Host,
    /// What the machine reported, whoever it is.
    pub(crate) reported: Option<Facts>,
    /// Why it does not count as this node.
    pub(crate) doubt: Option<Finding>,
}

impl Machine {
    pub(crate) fn name(&self) -> &str {
        &self.host.name
    }

    /// Fails if the machine is unreachable, or is not this node.
    pub(crate) fn facts(&self) -> Result<&Facts, Finding> {
        match &self.doubt {
            Some(doubt) => Err(doubt.clone()),
            None => Ok(self
                .reported
                .as_ref()
                .expect("an unreachable machine is in doubt")),
        }
    }

    pub(crate) fn cmand(&self) -> Option<&Running> {
        self.facts().ok()?.cmand.as_ref()
    }

    /// Fails unless its agent serves the requests of version 1.
    pub(crate) fn check_version(&self) -> Result<()> {
        ensure!(
            self.facts()?.version >= 1,
            "{} has an earlier release; finish the upgrade first",
            self.name()
        );
        Ok(())
    }
}

pub(crate) fn names(machines: &[&Machine]) -> String {
    Vec::from_iter(machines.iter().map(|it| it.name())).join(", ")
}

fn hosts(config: &Config) -> Vec<Host> {
    config
        .nodes
        .iter()
        .map(|it| Host {
            name: it.name.clone(),
            address: Some(it.address),
        })
        .collect()
}

pub(crate) fn inspect(session: Session<'_>, hosts: &[Host]) -> Vec<Result<Facts>> {
    session
        .machines
        .call_each(&Vec::from_iter(hosts), &Request::Inspect)
        .into_iter()
        .map(decode)
        .collect()
}

impl<'a> Cluster<'a> {
    /// Takes the lock, and inspects the cluster of this node.
    pub(crate) fn lock(session: Session<'a>) -> Result<(Self, Vec<Held>)> {
        let (cluster, locks) = Self::lock_even_if_removed(session)?;
        cluster.home()?;
        Ok((cluster, locks))
    }

    pub(crate) fn lock_even_if_removed(session: Session<'a>) -> Result<(Self, Vec<Held>)> {
        let locks = session.lock(hosts(&Step::new(session.machines.home()?.1)?.config))?;
        Ok((Self::of_home(session)?, locks))
    }

    /// The cluster of this node, with the active configuration if any of its nodes is quorate.
    pub(crate) fn of_home(session: Session<'a>) -> Result<Self> {
        let (host_name, text) = session.machines.home()?;
        let file = Step::new(text)?;
        let names = Vec::from_iter(file.config.nodes.iter().map(|it| it.name.as_str()));
        let [place] = best_matches(&names, &host_name)[..] else {
            bail!(
                "this machine, {host_name}, is not a node of its configuration; run this on a node"
            );
        };
        let (home, found) = (
            names[place].to_owned(),
            inspect(session, &hosts(&file.config)),
        );
        let key = match &found[place] {
            Ok(facts) => facts.fingerprint(),
            Err(error) => bail!("{home}: {error:#}"),
        };
        let cluster = Self::judge(session, Identity { home, key }, file, found)
            .confirm()
            .follow()?;
        cluster.check_home()?;
        Ok(cluster)
    }

    /// A copy of a node has its key and its file, but must not administer the original's cluster.
    fn check_home(&self) -> Result<()> {
        let Ok(home) = self.home() else { return Ok(()) };
        let own = home
            .facts()
            .context("this machine cannot administer the cluster")?;
        let lists_home_elsewhere = |machine: &Machine| {
            let facts = machine.facts().ok()?;
            let theirs = facts.config()?;
            let node = |name: &str| theirs.nodes.iter().find(|it| it.name == name);
            Some(facts.is_at(node(machine.name())?) && !own.is_at(node(home.name())?))
        };
        let is_member = home.cmand().is_some_and(|it| it.is_quorate);
        match self
            .machines
            .iter()
            .find(|it| !is_member && lists_home_elsewhere(it) == Some(true))
        {
            Some(other) => bail!(
                "{} knows {} at another address, so this machine may be a copy; run this on \
                 another node",
                other.name(),
                home.name()
            ),
            None => Ok(()),
        }
    }

    /// `found` is in the order of the nodes.
    pub(crate) fn judge(
        session: Session<'a>,
        identity: Identity,
        Step { text, config }: Step,
        found: Vec<Result<Facts>>,
    ) -> Self {
        let machines =
            config
                .nodes
                .iter()
                .zip(hosts(&config))
                .zip(found)
                .map(|((node, host), facts)| {
                    let doubt = match &facts {
                        Ok(facts) => identity.check(&config, node, facts).err(),
                        Err(error) => Some(
                            Check::UNCHECKED
                                .fails(format!("cannot inspect {}: {error:#}", node.name))
                                .about_node(&node.name),
                        ),
                    };
                    Machine {
                        id: node.id,
                        host,
                        reported: facts.ok(),
                        doubt,
                    }
                });
        let machines = machines.collect();
        let mut cluster = Self {
            session,
            identity,
            config,
            text,
            machines,
        };
        if let Ok((member, view)) = cluster.quorate().map(|(it, view)| (it.id, view.clone())) {
            for (machine, node) in cluster.machines.iter_mut().zip(&cluster.config.nodes) {
                let doubt = machine.reported.as_ref().and_then(|it| {
                    check_membership(&cluster.config, (member, &view), node, it).err()
                });
                let is_worse = doubt
                    .as_ref()
                    .is_some_and(|it| it.check == Check::SECOND_CLUSTER);
                if is_worse || machine.doubt.is_none() {
                    machine.doubt = doubt;
                }
            }
        }
        cluster
    }

    /// Inspects the machines of another configuration of this cluster.
    pub(crate) fn with(&self, text: &str) -> Result<Self> {
        let file = Step::new(text.to_owned())?;
        let found = inspect(self.session, &hosts(&file.config));
        Ok(Self::judge(self.session, self.identity.clone(), file, found).confirm())
    }

    /// Inspects again if machines contradict each other, as they do when one joins or leaves
    /// between their replies.
    pub(crate) fn confirm(self) -> Self {
        if self
            .machines
            .iter()
            .all(|it| it.reported.is_none() || it.doubt.is_none())
        {
            return self;
        }
        let Self {
            session,
            identity,
            config,
            text,
            ..
        } = self;
        let found = inspect(session, &hosts(&config));
        Self::judge(session, identity, Step { text, config }, found)
    }

    /// The same cluster as it is now.
    pub(crate) fn refresh(&self) -> Result<Self> {
        self.with(&self.text)?.follow()
    }

    fn follow(self) -> Result<Self> {
        match self.quorate() {
            Ok((_, active)) if active.text != self.text => self.with(&active.text),
            Ok(_) | Err(_) => Ok(self),
        }
    }

    pub(crate) fn node(&self, machine: &Machine) -> &cmand_config::Node {
        self.config
            .node(machine.id)
            .expect("each machine is a node")
    }

    pub(crate) fn home(&self) -> Result<&Machine> {
        let home = &self.identity.home;
        self.machines
            .iter()
            .find(|it| it.name() == home)
            .with_context(|| {
                format!("{home} has been removed from the cluster; run this on a node")
            })
    }

    /// The node with this host name, with or without its domain.
    pub(crate) fn find(&self, name: &str) -> Result<Option<&Machine>> {
        let found = best_matches(
            &Vec::from_iter(self.machines.iter().map(Machine::name)),
            name,
        );
        ensure!(
            found.len() < 2,
            "several nodes are called {name}; give the full name"
        );
        Ok(found.first().map(|at| &self.machines[*at]))
    }

    /// The node with this name or id.
    pub(crate) fn get(&self, name: &str) -> Result<&Machine> {
        let all = Vec::from_iter(self.machines.iter().map(|it| (it.id, it.name())));
        Ok(&self.machines[cluster_cli::choose(&all, name)?])
    }

    /// The nodes with these names or ids. Without names: all but the doubted ones that are down.
    pub(crate) fn select(&self, names: &[String]) -> Result<Vec<&Machine>> {
        self.select_unless(names, |it| self.is_down(it))
    }

    pub(crate) fn select_unless(
        &self,
        names: &[String],
        may_skip: impl Fn(&Machine) -> bool,
    ) -> Result<Vec<&Machine>> {
        let ids: Vec<u32> = names
            .iter()
            .map(|it| Ok(self.get(it)?.id))
            .collect::<Result<_>>()?;
        let mut selected = Vec::new();
        for machine in self
            .machines
            .iter()
            .filter(|it| ids.is_empty() || ids.contains(&it.id))
        {
            match machine.facts() {
                Ok(_) => selected.push(machine),
                Err(doubt) if ids.is_empty() && may_skip(machine) => self
                    .session
                    .warn(&format!("{} is left out: {doubt}", machine.name())),
                Err(doubt) => return Err(doubt.into()),
            }
        }
        Ok(selected)
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = (u32, &Running)> + Clone {
        self.machines
            .iter()
            .filter_map(|it| Some((it.id, it.cmand()?)))
    }

    /// Whether no machine runs cmand, not even a doubted one.
    pub(crate) fn is_stopped(&self) -> bool {
        self.machines
            .iter()
            .flat_map(|it| &it.reported)
            .all(|it| it.cmand.is_none())
    }

    /// Fails if a node has a later configuration with other nodes, and none is quorate.
    pub(crate) fn check_latest(&self) -> Result<()> {
        let is_later = |machine: &&Machine| {
            machine
                .facts()
                .ok()
                .and_then(Facts::config)
                .is_some_and(|it| {
                    it.cluster.config_version > self.config.cluster.config_version
                        && hosts(&it) != hosts(&self.config)
                })
        };
        match self
            .machines
            .iter()
            .find(is_later)
            .filter(|_| self.quorate().is_err())
        {
            Some(other) => bail!(
                "{} has a later configuration; run this command there",
                other.name()
            ),
            None => Ok(()),
        }
    }

    /// A remark for an error that a doubted machine may have caused.
    pub(crate) fn first_doubt(&self) -> String {
        self.machines
            .iter()
            .find_map(|it| it.doubt.as_ref())
            .map(|it| format!(". Note: {it}"))
            .unwrap_or_default()
    }

    pub(crate) fn hears(&self, machine: &Machine) -> bool {
        machine.cmand().is_some() || self.views().any(|(_, it)| it.hears(machine.id))
    }

    /// Whether a node is known not to take part in the cluster.
    pub(crate) fn is_down(&self, machine: &Machine) -> bool {
        // An isolated node hears nobody, but its view still has the others.
        let has_left = self
            .views()
            .any(|(id, it)| it.members.contains(&id) && !it.members.contains(&machine.id));
        !self.hears(machine)
            && machine
                .reported
                .as_ref()
                .map_or(has_left, |it| it.cmand.is_none())
    }

    /// A quorate node, this one if possible.
    pub(crate) fn quorate(&self) -> Result<(&Machine, &Running)> {
        let mut all = self.home().into_iter().chain(&self.machines);
        let found = all.find_map(|it| Some((it, it.cmand().filter(|it| it.is_quorate)?)));
        found.with_context(|| {
            format!(
                "no node is quorate; run `cman_tool start`, or see `cman_tool status`{}",
                self.first_doubt()
            )
        })
    }

    pub(crate) fn members(&self) -> Result<Vec<NodeId>> {
        Ok(self
            .quorate()?
            .1
            .members
            .iter()
            .copied()
            .map(NodeId)
            .collect())
    }

    /// The request with which a member takes a cluster of these members to a new configuration.
    pub(crate) fn push_request(
        &self,
        by: &Machine,
        text: &str,
        members: &[NodeId],
    ) -> Result<Request> {
        let base = by
            .cmand()
            .with_context(|| format!("{} has stopped", by.name()))?
            .text
            .clone();
        let steps = plan_text(&Step::new(self.text.clone())?, text, members)?;
        Ok(Request::Push {
            base,
            steps: steps.into_iter().map(|it| it.text).collect(),
        })
    }

    /// Whether `corosync.service` starts and stops the daemons.
    pub(crate) fn has_corosync(&self) -> bool {
        self.machines
            .iter()
            .flat_map(Machine::facts)
            .any(|it| it.runs_corosync() || it.is_migrated)
    }

    /// Pacemaker would take a stop or start of the daemons beneath it for a failure.
    pub(crate) fn check_without_corosync(&self) -> Result<()> {
        ensure!(
            !self.has_corosync(),
            "corosync.service controls this cluster; use `pcs cluster` or `crm cluster`, as \
             /usr/share/doc/conclave/pacemaker.md describes"
        );
        Ok(())
    }
}
