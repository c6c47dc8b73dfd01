// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool node add`: a new node, or a listed one that was replaced or has missed a change.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cluster_observe::health::Check;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::Layout;
use cmand_config::Listed;
use cmand_config::Node;
use cmand_config::selectors;
use fence_device::describe;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::draft;
use crate::facts::Facts;
use crate::facts::fingerprint;
use crate::identity::check_host_name;
use crate::live::check_idle;
use crate::network::Candidate;
use crate::network::NodeName;
use crate::plan::Plan;
use crate::plan::compare;
use crate::pushes::Step;
use crate::request::File;
use crate::request::Request;
use crate::verify::survey::Survey;

/// The options of `node add`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Host name of the machine, optionally with =ADDRESS, or =ADDRESS,... for several links
    node: NodeName,
    /// A fence option in which the nodes differ, such as ip, or DEVICE.plug for one of several
    /// devices; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = draft::pair)]
    each: Vec<(String, String)>,
}

/// Configures the machine, adds it if necessary, and starts it.
pub fn run(session: Session<'_>, arguments: &Arguments) -> Result<Progress> {
    draft::check_pairs(&arguments.each)?;
    let (cluster, _locks) = Cluster::lock(session)?;
    cluster.check_without_corosync()?;
    let (name, listed) = (&arguments.node.name, cluster.find(&arguments.node.name)?);
    if let Some(second) = cluster
        .machines
        .iter()
        .flat_map(|it| &it.doubt)
        .find(|it| it.check == Check::SECOND_CLUSTER)
    {
        bail!(second.clone());
    }
    if let Some(machine) = listed {
        check_unchanged(cluster.node(machine), arguments)?;
        if cluster.quorate().is_err() && machine.cmand().is_none() {
            return prepare_stopped(&cluster, machine);
        }
    }
    let (member, members) = (cluster.quorate()?.0, cluster.members()?);
    let after = match listed {
        Some(_) => cluster.with(&cluster.text)?,
        None => cluster.with(&with_node(&cluster, arguments)?)?,
    };
    let mut new = after.get(name)?.clone();
    let is_joining = members.iter().all(|it| it.0 != new.id) || !cluster.hears(&new);
    // The operator has named a listed node, which may have missed a rotation.
    new.doubt
        .take_if(|it| it.check == Check::KEY_MISMATCH && listed.is_some() && is_joining);
    let facts = new.facts()?;
    ensure!(
        !facts.runs_corosync(),
        "{name} runs corosync; stop and disable it there"
    );

    let mut plan = Plan::new(session);
    if is_joining {
        check_idle(&new)?;
        cluster.check_window(&[&new])?;
        plan.notes = describe(&after.config, after.node(&new));
        plan.stop_clients(&[&new]);
        plan.stop_cmand(&[&new]);
    }
    after.check_startup_fencing(&[&new], None)?;
    copy_files(&mut plan, &cluster, &new, is_joining)?;
    if is_joining {
        for disk in cluster.config.watchdog.iter().flat_map(|it| &it.disks) {
            let request = Request::PillDisk {
                path: disk.path.clone(),
                nodes: vec![new.name().to_owned()],
                create_s: None,
            };
            plan.send(
                format!("give {name} a slot on {}", disk.path.display()),
                &[member],
                request,
            );
        }
        plan.gate(|| {
            let prepared = after.with(&after.text)?;
            let mut survey = Survey::new(&prepared);
            survey.check_newcomer(prepared.get(name)?)?;
            survey.require(&format!("{name} was not added"))
        });
    }
    if listed.is_none() {
        plan.send(
            format!("add {name} to the configuration"),
            &[member],
            cluster.push_request(member, &after.text, &members)?,
        );
    }
    if facts.file.is_none() || is_joining && facts.file.as_ref() != Some(&after.text) {
        plan.configure(&new, || {
            Ok(session
                .call::<Facts>(&member.host, &Request::Inspect)?
                .cmand
                .context("cmand has stopped")?
                .text)
        });
    }
    let (mut start, port) = (Plan::new(session), after.config.cluster.port);
    start.start(&after, &[&new], is_joining);
    plan.append(
        start,
        &format!(
            "{name} has not started, but quorum may expect its vote; correct the cause, such as a \
             closed UDP port {port}, and repeat the command, or run `cman_tool node remove {name}`"
        ),
    );
    plan.enable(&after.config, &[&new]);
    plan.apply_and_verify(&after)
}

/// Gives a listed node this node's files, so that all can start together.
fn prepare_stopped(cluster: &Cluster<'_>, new: &Machine) -> Result<Progress> {
    let mut plan = Plan::new(cluster.session);
    ensure!(
        new.id != cluster.home()?.id,
        "run this on a node that has the current files{}",
        cluster.first_doubt()
    );
    cluster.check_latest()?;
    let is_current = new.facts()?.file.as_ref() == Some(&cluster.text);
    copy_files(&mut plan, cluster, new, true)?;
    if !is_current {
        super::edit::replace(&mut plan, cluster, new, &cluster.text)?;
    }
    plan.notes
        .push("no node is quorate; run `cman_tool start`, and then this command again".to_owned());
    plan.apply()
}

/// A listed node keeps its settings. To ignore another plug would get the wrong machine reset.
fn check_unchanged(node: &Node, arguments: &Arguments) -> Result<()> {
    let uses = Vec::from_iter(node.fence.iter().flat_map(|method| &method.devices));
    let devices = Vec::from_iter(uses.iter().map(|it| it.device.clone()));
    let is_set = |(selector, value): &(String, String)| {
        let key = selector.rsplit('.').next().unwrap_or(selector);
        uses.iter().enumerate().any(|(place, it)| match key {
            "device" => it.device == *value,
            _ => {
                selectors(&devices, place, key).contains(selector)
                    && it.options.open(key) == Some(value)
            }
        })
    };
    let addresses = Vec::from_iter(node.addresses().map(|it| it.1));
    let what = match arguments.each.iter().find(|it| !is_set(it)) {
        Some((key, _)) => key,
        None if !addresses.starts_with(&arguments.node.addresses) => "address",
        None => return Ok(()),
    };
    bail!(
        "{} is configured with another {what}; change that with `cman_tool config edit` first",
        node.name
    )
}

fn with_node(cluster: &Cluster<'_>, Arguments { node, each }: &Arguments) -> Result<String> {
    let (name, facts) = (
        node.name.clone(),
        cluster
            .session
            .call::<Facts>(&node.host(), &Request::Inspect)?,
    );
    check_host_name(&name, &facts)?;
    if let Some(other) = facts
        .config()
        .filter(|it| it.cluster.name != cluster.config.cluster.name)
    {
        bail!("{name} is a node of the cluster {}", other.cluster.name);
    }
    ensure!(
        facts.cmand.is_none()
            && (facts.key.is_none() || facts.fingerprint() == cluster.identity.key),
        "{name} runs cmand or has another key, so it may be a node of another cluster; if it is \
         not, stop cmand there, and empty /etc/cluster and /var/lib/cluster"
    );
    let last = cluster.config.nodes.last().expect("a cluster has a node");
    ensure!(
        node.addresses.len() <= last.addresses().count(),
        "{name} has more addresses than the cluster has links"
    );
    facts
        .module_warning()
        .inspect(|it| cluster.session.warn(it));
    let candidate = Candidate::new(cluster.session, node, &facts);
    let addresses = last
        .addresses()
        .enumerate()
        .map(|(place, (link, other))| Ok((link, candidate.beside(place, other)?)));
    let (id, addresses) = (last.id + 1, addresses.collect::<Result<_>>()?);
    let mut edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    edit.add_node(
        (id, &name),
        facts.is_in_tree == Some(true),
        &each.iter().cloned().collect(),
    )
    .map_err(anyhow::Error::msg)?;
    with_nodes(edit, &cluster.config, |nodes| {
        nodes.extend([(
            id,
            Listed {
                name,
                addresses,
                votes: 1,
            },
        )])
    })
}

/// Changes the list of nodes, and the settings that depend on their number.
pub(super) fn with_nodes(
    mut edit: Edit,
    config: &Config,
    change: impl FnOnce(&mut BTreeMap<u32, Listed>),
) -> Result<String> {
    let mut layout = Layout::of(config);
    change(&mut layout.nodes);
    let has_rule = layout.tie_breaker.is_some() || layout.last_man_standing_s.is_some();
    layout.two_node = layout.is_pair() && !has_rule && config.quorum.witness.is_none();
    edit.set_layout(&layout);
    // The members keep the lease that they have armed, so its default must not change.
    let new = Step::new(edit.to_string())?.config.watchdog;
    if let Some((armed, _)) = config
        .watchdog
        .as_ref()
        .zip(new)
        .filter(|(old, new)| old.terms != new.terms)
    {
        edit.set_lease(armed.terms.lease_ms);
    }
    Ok(Step::new(edit.to_string())
        .context(
            "first change [watchdog] with `cman_tool config edit`, and run `cman_tool restart`",
        )?
        .text)
}

/// Gives a machine the key in use, and if it `is_joining` all that the configuration refers to.
fn copy_files(
    plan: &mut Plan<'_>,
    cluster: &Cluster<'_>,
    new: &Machine,
    is_joining: bool,
) -> Result<()> {
    let (session, config, name) = (cluster.session, &cluster.config, new.name());
    let mut keys = cluster
        .machines
        .iter()
        .filter_map(|it| it.facts().ok()?.key.as_ref());
    let key = keys
        .find(|it| Some(fingerprint(it)) == cluster.identity.key)
        .context("no node's key file has the key in use; run `cman_tool key rotate`")?;
    let mut shared = Vec::from_iter(
        config
            .fence_devices
            .iter()
            .filter_map(|it| it.options_file.clone()),
    );
    let mut files = Vec::new();
    if is_joining {
        let paths = shared
            .iter()
            .cloned()
            .chain([PathBuf::from("/etc/cluster")])
            .collect();
        let source = cluster.quorate().map_or(cluster.home()?, |it| it.0);
        files = session.call::<Vec<File>>(&source.host, &Request::Fetch(paths))?;
        files.retain(|it| !is_own(&it.path) && it.path != config.cluster.key_file);
    }
    files.push(File::private(&config.cluster.key_file, key.0.clone()));
    // Without a member as the source, this node may be the one with the old secrets.
    shared.retain(|_| cluster.quorate().is_ok());
    shared.push(config.cluster.key_file.clone());
    let mut files = compare(session, new, files)?;
    let differs = |it: &mut File| {
        !shared.contains(&it.path) && it.replaces.as_ref().is_some_and(|old| *old != it.content)
    };
    for kept in files.extract_if(.., differs) {
        session.warn(&format!("{name} keeps its own {}", kept.path.display()));
    }
    plan.install(
        format!("copy the key, secrets and hooks to {name}"),
        new,
        files,
    );
    Ok(())
}

/// Whether a file is the configuration, which comes later, or a member's copy of an older file.
fn is_own(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("cluster.toml") || name.starts_with("cluster.key.") || name.contains(".old.")
}
