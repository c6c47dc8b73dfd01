// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool init`: from installed packages to a verified cluster.
//!
//! The configuration is written last, once the machines have passed the checks. Until then a
//! repeated command may have other options; afterwards it must have the same.

use std::cell::RefCell;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cmand_client::NewKey;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use fence_device::describe;

use super::secrets::are_equivalent;
use crate::Host;
use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::cluster::inspect;
use crate::draft;
use crate::draft::NewNode;
use crate::draft::Settings;
use crate::facts::Facts;
use crate::facts::fingerprint;
use crate::identity::Identity;
use crate::identity::check_host_name;
use crate::network;
use crate::network::Candidate;
use crate::network::Network;
use crate::network::NodeName;
use crate::plan::Plan;
use crate::plan::compare;
use crate::pushes::Step;
use crate::request::File;
use crate::request::Request;
use crate::verify::survey::Survey;

/// The default of `fence_tool disk create`.
const MSGWAIT_S_MIN: u64 = 30;

/// The options of `init`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the cluster
    #[arg(value_parser = network::name)]
    name: String,
    /// Host names of the nodes, each optionally with =ADDRESS, or =ADDRESS,... for several links
    #[arg(value_name = "NODE", required = true, num_args = 1..=config::NODE_LIMIT)]
    nodes: Vec<NodeName>,
    /// The fencing and the detection time.
    #[command(flatten)]
    pub settings: Settings,
    /// Enrol the cluster with the witnessd of this machine
    #[arg(long, value_name = "HOST")]
    witness: Option<NodeName>,
    /// Use the nodes' addresses in this network; repeat it for redundant links
    #[arg(long = "network", value_name = "ADDRESS/LENGTH")]
    networks: Vec<Network>,
    /// Contact no machine, and write the files for /etc/cluster to this directory
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["witness", "networks", "disks"])]
    pub output: Option<PathBuf>,
}

impl Arguments {
    fn check(&self) -> Result<()> {
        let is_bare_pair = self.nodes.len() == 2 && self.witness.is_none();
        ensure!(
            !(is_bare_pair && self.settings.has_only_reservations()),
            "reservations cannot decide a tie between two nodes; add --witness"
        );
        Ok(())
    }

    /// The configuration for machines that are not inspected.
    pub fn offline(&self, session: Session<'_>, is_guest: bool) -> Result<String> {
        self.check()?;
        let node = |it: &NodeName| {
            Ok(NewNode {
                name: it.name.clone(),
                addresses: it.locate(session)?,
                is_in_tree: false,
                is_guest,
            })
        };
        let nodes: Vec<NewNode> = self.nodes.iter().map(node).collect::<Result<_>>()?;
        Ok(Step::new(self.settings.text(&self.name, &nodes, &[])?)?.text)
    }
}

/// Creates the cluster, or completes it. `secrets` are the files that the options name.
pub fn run(session: Session<'_>, arguments: &Arguments, secrets: &[File]) -> Result<Progress> {
    arguments.check()?;
    let hosts = Vec::from_iter(arguments.nodes.iter().map(NodeName::host));
    let _locks = session.lock(hosts.clone())?;
    let founding = Founding::inspect(session, arguments, hosts)?;
    let uuids = (0..arguments.settings.disks.len()).map(draft::unknown_uuid);
    let draft = founding.draft(&Vec::from_iter(uuids))?;
    let (existing, key) = (founding.existing()?, founding.key(session)?);
    let is_new = existing.is_none();
    let identity = Identity {
        home: founding.nodes[0].name.clone(),
        key: Some(fingerprint(&key)),
    };
    let found = founding.machines.into_iter().map(|it| Ok(it.1)).collect();
    let cluster = Cluster::judge(
        session,
        identity,
        existing.map_or(Ok(draft), Step::new)?,
        found,
    )
    .confirm();
    let all = cluster.select_unless(&[], |_| false)?;
    cluster.check_window(&Vec::from_iter(
        all.iter().copied().filter(|it| it.cmand().is_none()),
    ))?;

    let text = RefCell::new(cluster.text.clone());
    let mut plan = Plan::new(session);
    if cluster.is_stopped() {
        plan.gate(|| {
            let mut survey = Survey::new(&cluster);
            survey.check_links();
            survey.require("nothing was changed")
        });
    }
    for machine in &all {
        copy_secrets(session, &mut plan, machine, &key, secrets)?;
    }
    if is_new {
        plan.notes.extend(
            cluster
                .config
                .nodes
                .iter()
                .flat_map(|it| describe(&cluster.config, it)),
        );
        plan.configuration = Some(cluster.text.clone());
        format_disks(&mut plan, &cluster, &text);
        if let Some(witness) = &arguments.witness {
            enrol(&mut plan, &cluster, witness, &key, &text)?;
        }
    }
    if cluster.is_stopped() {
        plan.gate(|| {
            let prepared = cluster.with(&text.borrow())?;
            let mut survey = Survey::new(&prepared);
            survey.check_nodes(false);
            survey.require("nothing was started (-o and --each set the agent's options)")
        });
    }
    for machine in &all {
        if machine.facts()?.file.is_none() {
            plan.configure(machine, || Ok(text.borrow().clone()));
        }
    }
    plan.start(&cluster, &all, false);
    plan.enable(&cluster.config, &all);
    plan.apply_and_verify(&cluster)
}

fn copy_secrets(
    session: Session<'_>,
    plan: &mut Plan<'_>,
    machine: &Machine,
    key: &NewKey,
    secrets: &[File],
) -> Result<()> {
    let (name, facts) = (machine.name(), machine.facts()?);
    let mut files = compare(session, machine, secrets.to_vec())?;
    if facts.file.is_some() {
        let is_changed = |file: &File| {
            let differs = |old: &NewKey| !are_equivalent(&old.0, &file.content.0);
            file.path == Path::new(draft::SECRETS) && file.replaces.as_ref().is_some_and(differs)
        };
        ensure!(
            !files.iter().any(is_changed),
            "{name} has other secrets; change them with `cman_tool config secrets`"
        );
        files.retain(|it| it.replaces.is_none());
    }
    files.extend(
        facts
            .key
            .is_none()
            .then(|| File::private(config::KEY_FILE, key.0.clone())),
    );
    plan.install(
        format!("copy the key and secrets to {name}"),
        machine,
        files,
    );
    Ok(())
}

/// Formats the pill disks, and enters their UUIDs into `text`.
fn format_disks<'a>(plan: &mut Plan<'a>, cluster: &'a Cluster<'_>, text: &'a RefCell<String>) {
    let (Some(watchdog), first) = (&cluster.config.watchdog, &cluster.machines[0].host) else {
        return;
    };
    let create_s = u32::try_from(MSGWAIT_S_MIN.max(2 * watchdog.terms.wait_ms() / 1000)).ok();
    for disk in &watchdog.disks {
        let (path, nodes) = (
            disk.path.clone(),
            cluster
                .config
                .nodes
                .iter()
                .map(|it| it.name.clone())
                .collect(),
        );
        plan.change(
            format!(
                "format {} for poison pills on {}",
                path.display(),
                first.name
            ),
            move || {
                let uuid: String = cluster.session.call(
                    first,
                    &Request::PillDisk {
                        path,
                        nodes,
                        create_s,
                    },
                )?;
                text.replace_with(|it| it.replace(&disk.uuid, &uuid));
                Ok(())
            },
        );
    }
}

/// Enrols with the witness, and enters it into `text`.
fn enrol<'a>(
    plan: &mut Plan<'a>,
    cluster: &'a Cluster<'_>,
    witness: &NodeName,
    key: &'a NewKey,
    text: &'a RefCell<String>,
) -> Result<()> {
    let (host, address) = (witness.host(), witness.locate(cluster.session)?[0]);
    plan.notes.push(format!("witness: address {address}"));
    plan.change(
        format!("enrol with the witness on {}", host.name),
        move || {
            let enrolment = cluster
                .session
                .machines
                .enrol(&host, &cluster.config.cluster.name)?;
            let mut edit = Edit::of(&text.borrow()).map_err(anyhow::Error::msg)?;
            draft::set_witness(
                &mut edit,
                (address, config::WITNESS_PORT).into(),
                &enrolment,
                &key.0,
            )?;
            text.replace(edit.same_version());
            Ok(())
        },
    );
    Ok(())
}

/// The machines of a new cluster, which an earlier attempt may have configured.
struct Founding<'a> {
    arguments: &'a Arguments,
    machines: Vec<(Host, Facts)>,
    nodes: Vec<NewNode>,
}

impl<'a> Founding<'a> {
    fn inspect(session: Session<'_>, arguments: &'a Arguments, hosts: Vec<Host>) -> Result<Self> {
        let mut machines = Vec::new();
        for (facts, host) in inspect(session, &hosts).into_iter().zip(hosts) {
            let (name, facts) = (&host.name, facts.with_context(|| host.name.clone())?);
            check_host_name(name, &facts)?;
            if let Some(other) = facts
                .config()
                .filter(|it| it.cluster.name != arguments.name)
            {
                bail!("{name} is a node of the cluster {}", other.cluster.name);
            }
            ensure!(
                !facts.runs_corosync(),
                "{name} runs corosync; see `cman_tool migrate`"
            );
            facts.module_warning().inspect(|it| session.warn(it));
            machines.push((host, facts));
        }
        let candidates = arguments
            .nodes
            .iter()
            .zip(&machines)
            .map(|(node, it)| Candidate::new(session, node, &it.1));
        let links = network::links(&Vec::from_iter(candidates), &arguments.networks)?;
        for given in arguments.nodes.iter().flat_map(|it| &it.addresses) {
            if !links.iter().any(|it| it.contains(given)) {
                session.warn(&format!(
                    "{given} is in no --network, so at most ssh uses it"
                ));
            }
        }
        let nodes = machines
            .iter()
            .enumerate()
            .map(|(place, (host, facts))| NewNode {
                name: host.name.clone(),
                addresses: links.iter().map(|link| link[place]).collect(),
                is_in_tree: facts.is_in_tree == Some(true),
                is_guest: facts.is_guest,
            });
        Ok(Self {
            nodes: nodes.collect(),
            arguments,
            machines,
        })
    }

    /// The text with these disks, and a placeholder for any witness.
    fn draft(&self, uuids: &[String]) -> Result<Step> {
        let Arguments {
            name,
            settings,
            witness,
            ..
        } = self.arguments;
        let text = settings.text(name, &self.nodes, uuids)?;
        let mut edit = Edit::of(&text).map_err(anyhow::Error::msg)?;
        if witness.is_some() {
            edit.set_any_witness();
            edit.remove_empty("quorum");
        }
        Ok(Step::new(edit.same_version())?)
    }

    /// The configuration of an earlier attempt, which must mean what the options say.
    fn existing(&self) -> Result<Option<String>> {
        let mut found = None;
        for (host, facts) in &self.machines {
            let Some(text) = facts
                .cmand
                .as_ref()
                .map(|it| &it.text)
                .or(facts.file.as_ref())
            else {
                continue;
            };
            let is_same = config::parse(text).is_ok_and(|it| self.means(&it));
            ensure!(
                is_same && found.is_none_or(|first| first == text),
                "{} has another {}, which is not replaced. Change a cluster with `cman_tool node \
                 add` or `config edit`; to start again, stop it and remove that file and \
                 /var/lib/cluster on every node",
                host.name,
                config::PATH
            );
            found = Some(text);
        }
        Ok(found.cloned())
    }

    fn means(&self, stored: &Config) -> bool {
        let disks = stored.watchdog.iter().flat_map(|it| &it.disks);
        let uuids = Vec::from_iter(disks.map(|it| it.uuid.clone()));
        let is_complete = uuids.len() == self.arguments.settings.disks.len();
        self.draft(&uuids).is_ok_and(|Step { mut config, .. }| {
            if config.quorum.witness.is_some() && stored.quorum.witness.is_some() {
                config.quorum.witness.clone_from(&stored.quorum.witness);
            }
            // Release 0.3.0 did not write this key.
            config.storage.timeout_s = stored.storage.timeout_s;
            is_complete && config::changes(stored, &config).is_empty()
        })
    }

    fn key(&self, session: Session<'_>) -> Result<NewKey> {
        let mut keys = self
            .machines
            .iter()
            .filter_map(|(host, it)| Some((&host.name, it.key.as_ref()?)));
        let Some((first, key)) = keys.next() else {
            return session.machines.new_key().map(NewKey);
        };
        if let Some((other, _)) = keys.find(|(_, it)| *it != key) {
            bail!(
                "{first} and {other} have different keys in {}; remove one",
                config::KEY_FILE
            );
        }
        Ok(key.clone())
    }
}
