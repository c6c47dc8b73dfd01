// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool init`: from installed packages to a verified cluster.
//!
//! The configuration is written last, once the machines have passed the checks. Until then a
//! repeated command may have other options; afterwards it must have the same. Once the cluster has
//! been changed in another way, the options no longer describe it, and are only compared.

use std::cell::RefCell;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cluster_cli::Failure;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::stock_timing;
use fence_device::describe;

use super::secrets::are_equivalent;
use crate::Host;
use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::draft;
use crate::draft::FIRST_VERSION;
use crate::draft::NewNode;
use crate::draft::Settings;
use crate::facts::Facts;
use crate::identity::Identity;
use crate::identity::check_host_name;
use crate::machine::Machine;
use crate::network;
use crate::network::Candidate;
use crate::network::Network;
use crate::network::NodeName;
use crate::plan::Plan;
use crate::plan::compare;
use crate::pushes::Step;
use crate::request::Content;
use crate::request::File;
use crate::request::Request;
use crate::verify::checker::Checker;

/// The default of `fence_tool disk create`.
const MSGWAIT_S_MIN: u64 = 30;

/// For an "off", a stock agent reads the status, switches, and reads the status again.
const REQUESTS_PER_OFF: u64 = 3;

/// The longest cluster name that `mkfs.gfs2` accepts.
const GFS2_NAME_LIMIT: usize = 32;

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
    fn check(&self, session: Session<'_>) -> Result<()> {
        self.settings.require_fencing()?;
        let is_bare_pair = self.nodes.len() == 2 && self.witness.is_none();
        ensure!(
            !(is_bare_pair && self.settings.has_only_reservations()),
            Failure::new("reservations cannot decide a tie between two nodes")
                .next("add --witness")
        );
        if self.name.contains('.') || self.name.len() > GFS2_NAME_LIMIT {
            session.question(&format!(
                "mkfs.gfs2 refuses a cluster name with a dot or with more than {GFS2_NAME_LIMIT} \
                 characters, and only a stopped cluster can be renamed"
            ))?;
        }
        Ok(())
    }

    /// The configuration for machines that are not inspected.
    pub fn offline(&self, session: Session<'_>, is_guest: bool) -> Result<String> {
        self.check(session)?;
        let new_node = |node: &NodeName| {
            Ok(NewNode {
                name: node.name.clone(),
                addresses: node.locate(session)?,
                is_in_tree: false,
                is_guest,
            })
        };
        let nodes: Vec<NewNode> = self.nodes.iter().map(new_node).collect::<Result<_>>()?;
        Ok(Step::new(self.settings.text(&self.name, &nodes, &[])?)?.text)
    }
}

/// Creates the cluster, or completes it. `secrets` are the files that the options name.
pub fn run(session: Session<'_>, arguments: &Arguments, secrets: &[File]) -> Result<Progress> {
    arguments.check(session)?;
    let hosts = Vec::from_iter(arguments.nodes.iter().map(NodeName::host));
    let _locks = session.lock(hosts.clone())?;
    let founders = Founders::inspect(session, arguments, hosts)?;
    let uuids = (0..arguments.settings.disks.len()).map(draft::unknown_uuid);
    let draft = founders.draft(&Vec::from_iter(uuids))?;
    let existing = founders.existing(session)?;
    let is_new = existing.is_none();
    let key = founders.key(session)?;
    let identity = Identity {
        home: founders.nodes[0].name.clone(),
        key: Some(key.fingerprint()),
    };
    let cluster = Cluster::of_file(session, identity, existing.unwrap_or(draft));
    let names = Vec::from_iter(founders.nodes.iter().map(|node| node.name.clone()));
    let all = cluster.select(&names)?;
    let mut joining = all.clone();
    joining.retain(|machine| machine.cmand().is_none());
    cluster.check_change_of_members(&joining)?;
    cluster.check_startup_fencing(&all, None)?;

    let text = RefCell::new(cluster.text.clone());
    let mut plan = Plan::new(session);
    if cluster.is_stopped() {
        plan.gate(|| {
            let mut checker = Checker::new(&cluster);
            checker.check_links();
            checker.require(Failure::new("nothing was changed"))
        });
    }
    for machine in &all {
        copy_secrets(session, &mut plan, machine, &key, secrets)?;
    }
    if is_new {
        for node in &cluster.config.nodes {
            plan.notes.extend(describe(&cluster.config, node));
        }
        plan.configuration = Some(cluster.text.clone());
        format_disks(&mut plan, &cluster, &text);
        if let Some(witness) = &arguments.witness {
            enrol(&mut plan, &cluster, witness, &key, &text)?;
        }
    }
    if cluster.is_stopped() {
        plan.gate(|| {
            let prepared = cluster.with(&text.borrow())?;
            let mut checker = Checker::new(&prepared);
            checker.check_nodes(false);
            if is_new && prepared.config.fence.tie_delay_ms.is_some() {
                let mut edit = Edit::of(&prepared.text).map_err(anyhow::Error::msg)?;
                let fencing_ms = REQUESTS_PER_OFF * checker.slowest_query_ms();
                let detection_ms = prepared.config.cluster.detection_ms;
                edit.set_tie_delay(stock_timing::tie_delay_ms(fencing_ms, detection_ms));
                text.replace(edit.same_version());
            }
            checker.require(Failure::new("nothing was started").next(
                "correct the errors above, and repeat the command; the agent gets its options from \
                 -o, --each and --secrets",
            ))
        });
    }
    for machine in &all {
        if machine.facts()?.file.is_none() {
            plan.configure(machine, || Ok(text.borrow().clone()));
        }
    }
    plan.start(&cluster, &all);
    plan.enable(&cluster.config, &all);
    plan.apply_and_verify(&cluster)
}

fn copy_secrets(
    session: Session<'_>,
    plan: &mut Plan<'_>,
    machine: &Machine,
    key: &Content,
    secrets: &[File],
) -> Result<()> {
    let name = machine.name();
    let facts = machine.facts()?;
    let mut files = compare(session, machine, secrets.to_vec())?;
    if facts.file.is_some() {
        let is_changed = |file: &File| {
            let differs = |old: &Content| !are_equivalent(old.bytes(), file.content.bytes());
            file.path == Path::new(draft::SECRETS) && file.replaces.as_ref().is_some_and(differs)
        };
        ensure!(
            !files.iter().any(is_changed),
            Failure::new(format!("{name} has other secrets"))
                .next("change them with `cman_tool config secrets`")
        );
        files.retain(|file| file.replaces.is_none());
    }
    if facts.key.is_none() {
        files.push(File::private(config::KEY_FILE, key.bytes()));
    }
    let what = format!("copy the key and secrets to {name}");
    plan.install(what, machine, files);
    Ok(())
}

/// Formats the pill disks, and enters their UUIDs into `text`.
fn format_disks<'a>(plan: &mut Plan<'a>, cluster: &'a Cluster<'_>, text: &'a RefCell<String>) {
    let Some(watchdog) = &cluster.config.watchdog else {
        return;
    };
    let first = &cluster.machines[0].host;
    let msgwait_s = MSGWAIT_S_MIN.max(2 * watchdog.terms.wait_ms() / 1000);
    let nodes = Vec::from_iter(cluster.config.nodes.iter().map(|node| node.name.clone()));
    for disk in &watchdog.disks {
        let request = Request::PillDisk {
            path: disk.path.clone(),
            nodes: nodes.clone(),
            create_s: u32::try_from(msgwait_s).ok(),
        };
        let path = disk.path.display();
        let what = format!("format {path} for poison pills on {}", first.name);
        plan.change(what, move || {
            let uuid: String = cluster.session.call(first, &request)?;
            text.replace_with(|text| text.replace(&disk.uuid, &uuid));
            Ok(())
        });
    }
}

/// Enrols with the witness, and enters it into `text`.
fn enrol<'a>(
    plan: &mut Plan<'a>,
    cluster: &'a Cluster<'_>,
    witness: &NodeName,
    key: &'a Content,
    text: &'a RefCell<String>,
) -> Result<()> {
    let session = cluster.session;
    let host = witness.host();
    let address = witness.locate(session)?[0];
    plan.notes.push(format!("witness: address {address}"));
    let what = format!("enrol with the witness on {}", host.name);
    plan.change(what, move || {
        let enrolment = session
            .machines
            .enrol(&host, &cluster.config.cluster.name)?;
        let mut edit = Edit::of(&text.borrow()).map_err(anyhow::Error::msg)?;
        let address = (address, config::WITNESS_PORT).into();
        draft::set_witness(&mut edit, address, &enrolment, key.bytes())?;
        text.replace(edit.same_version());
        Ok(())
    });
    Ok(())
}

/// A machine that the command names.
struct Founder {
    name: String,
    facts: Facts,
}

/// The machines of a new cluster, which an earlier attempt may have configured.
struct Founders<'a> {
    arguments: &'a Arguments,
    machines: Vec<Founder>,
    /// In the same order.
    nodes: Vec<NewNode>,
}

impl Founder {
    /// Fails if the machine belongs to something else.
    fn new(name: String, facts: Facts, cluster: &str) -> Result<Self> {
        check_host_name(&name, &facts)?;
        if let Some(other) = facts.config().map(|config| config.cluster.name)
            && other != cluster
        {
            let next = format!("run `cman_tool node remove {name}` there, or end that cluster");
            bail!(Failure::new(format!("{name} is a node of the cluster {other}")).next(next));
        }
        ensure!(
            !facts.runs_corosync(),
            Failure::new(format!("{name} runs corosync")).next("see `cman_tool migrate --help`")
        );
        Ok(Self { name, facts })
    }
}

impl<'a> Founders<'a> {
    fn inspect(session: Session<'_>, arguments: &'a Arguments, hosts: Vec<Host>) -> Result<Self> {
        let mut machines = Vec::new();
        for (facts, host) in session.inspect(&hosts).into_iter().zip(hosts) {
            let founder = Founder::new(host.name, facts?, &arguments.name)?;
            if let Some(warning) = founder.facts.module_warning() {
                session.warn(&warning);
            }
            machines.push(founder);
        }
        let candidates = arguments.nodes.iter().zip(&machines);
        let candidates =
            candidates.map(|(node, machine)| Candidate::new(session, node, &machine.facts));
        let links = network::links(&Vec::from_iter(candidates), &arguments.networks)?;
        for given in arguments.nodes.iter().flat_map(|node| &node.addresses) {
            if !links.iter().any(|link| link.contains(given)) {
                session.warn(&format!(
                    "{given} is in no --network, so at most ssh uses it"
                ));
            }
        }
        let new_node = |(place, machine): (usize, &Founder)| NewNode {
            name: machine.name.clone(),
            addresses: links.iter().map(|link| link[place]).collect(),
            is_in_tree: machine.facts.is_in_tree == Some(true),
            is_guest: machine.facts.is_guest,
        };
        Ok(Self {
            nodes: machines.iter().enumerate().map(new_node).collect(),
            arguments,
            machines,
        })
    }

    /// The text with these disks, and a placeholder for any witness.
    fn draft(&self, uuids: &[String]) -> Result<Step> {
        let arguments = self.arguments;
        let text = arguments
            .settings
            .text(&arguments.name, &self.nodes, uuids)?;
        let mut edit = Edit::of(&text).map_err(anyhow::Error::msg)?;
        if arguments.witness.is_some() {
            edit.set_any_witness();
            edit.remove_empty("quorum");
        }
        Ok(Step::new(edit.same_version())?)
    }

    /// The configuration that the machines have already.
    fn existing(&self, session: Session<'_>) -> Result<Option<Step>> {
        let texts = self
            .machines
            .iter()
            .flat_map(|machine| machine.facts.text());
        let files = texts.flat_map(|text| Step::new(text.clone()));
        let latest = files.max_by_key(|file| file.config.cluster.config_version);
        match latest {
            Some(file) if file.config.cluster.config_version > FIRST_VERSION => {
                self.check_changed_cluster(session, &file.config)?;
                Ok(Some(file))
            }
            Some(_) | None => self.earlier_attempt(),
        }
    }

    /// The configuration of an earlier attempt, which must mean what the options say.
    fn earlier_attempt(&self) -> Result<Option<Step>> {
        let mut found: Option<Step> = None;
        for machine in &self.machines {
            let Some(text) = machine.facts.text() else {
                continue;
            };
            let is_like_others = found.as_ref().is_none_or(|first| first.text == *text);
            let file = Step::new(text.clone()).ok();
            found = file.filter(|file| is_like_others && self.differences(&file.config).is_empty());
            ensure!(
                found.is_some(),
                Failure::new(format!(
                    "{} has another {}, which is not replaced",
                    machine.name,
                    config::PATH
                ))
                .next(format!(
                    "change the cluster with `cman_tool config edit` or `node add`; to start \
                     again, run `cman_tool destroy {}` on {}",
                    self.arguments.name, machine.name
                ))
            );
        }
        Ok(found)
    }

    /// A provisioning script repeats its `init` for the life of the cluster.
    fn check_changed_cluster(&self, session: Session<'_>, stored: &Config) -> Result<()> {
        for Founder { name, facts } in &self.machines {
            let is_listed = stored.nodes.iter().any(|node| node.name == *name);
            ensure!(
                is_listed && facts.file.is_some(),
                Failure::new(format!(
                    "the cluster {} exists, and {name} is not set up as one of its nodes",
                    stored.cluster.name
                ))
                .next(format!("run `cman_tool node add {name}` on a member"))
            );
        }
        let differences = self.differences(stored);
        if !differences.is_empty() {
            session.warn(&format!(
                "the cluster has been changed since its creation, and keeps its settings. They \
                 differ from the options in: {}",
                differences.join(", ")
            ));
        }
        Ok(())
    }

    /// The settings in which a configuration is not what the options say.
    fn differences(&self, stored: &Config) -> Vec<String> {
        let disks = stored.watchdog.iter().flat_map(|watchdog| &watchdog.disks);
        let uuids = Vec::from_iter(disks.map(|disk| disk.uuid.clone()));
        let has_same_disks = uuids.len() == self.arguments.settings.disks.len();
        let Some(Step { mut config, .. }) = self.draft(&uuids).ok().filter(|_| has_same_disks)
        else {
            return vec!["the pill disks".to_owned()];
        };
        if config.quorum.witness.is_some() && stored.quorum.witness.is_some() {
            config.quorum.witness.clone_from(&stored.quorum.witness);
        }
        // A stored file can lack these keys, and the delay is measured.
        config.storage.timeout_s = stored.storage.timeout_s;
        config.fence.tie_delay_ms = stored.fence.tie_delay_ms;
        for (device, stored) in config.fence_devices.iter_mut().zip(&stored.fence_devices) {
            device.ask_early = stored.ask_early;
        }
        let changes = config::changes(&config, stored).into_iter();
        changes.map(|change| change.what).collect()
    }

    /// The key that the machines have already, or else a new one.
    fn key(&self, session: Session<'_>) -> Result<Content> {
        let mut holders = self.machines.iter();
        let Some(first) = holders.find(|machine| machine.facts.key.is_some()) else {
            return session.machines.new_key().map(Content::new);
        };
        let key = first.facts.key.clone().expect("it was found by its key");
        let differs = |other: &&Founder| other.facts.key.as_ref().is_some_and(|own| *own != key);
        if let Some(other) = holders.find(differs) {
            let cause = format!("{} and {} have different keys", first.name, other.name);
            let next = format!("remove the obsolete {}", config::KEY_FILE);
            bail!(Failure::new(cause).next(next));
        }
        Ok(key)
    }
}
