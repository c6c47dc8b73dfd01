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
use cluster_cli::Advise;
use cluster_cli::Failure;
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
use crate::cluster::Reach;
use crate::draft;
use crate::draft::Assignment;
use crate::facts::Facts;
use crate::identity::check_host_name;
use crate::machine::Machine;
use crate::machine::failure;
use crate::network::Candidate;
use crate::network::NodeName;
use crate::plan::Plan;
use crate::plan::compare;
use crate::pushes::Step;
use crate::request::File;
use crate::request::Request;
use crate::verify::checker::Checker;

/// The options of `node add`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Host name of the machine, optionally with =ADDRESS, or =ADDRESS,... for several links
    node: NodeName,
    /// A fence option in which the nodes differ, such as ip, or DEVICE.plug for one of several
    /// devices; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    each: Vec<Assignment>,
}

/// Configures the machine, adds it if necessary, and starts it.
pub fn run(session: Session<'_>, arguments: &Arguments) -> Result<Progress> {
    draft::check_assignments(&arguments.each)?;
    let name = &arguments.node.name;
    let (cluster, _locks) = Cluster::lock(session, Reach::RunningAnd(std::slice::from_ref(name)))?;
    cluster.check_without_corosync()?;
    let mut rejections = cluster.machines.iter().flat_map(|other| &other.rejection);
    if let Some(second) = rejections.find(|finding| finding.check == Check::SECOND_CLUSTER) {
        bail!(failure(second));
    }
    let listed = cluster.find(name)?;
    if let Some(machine) = listed {
        check_unchanged(cluster.node(machine), arguments)?;
        if cluster.quorate().is_err() && machine.cmand().is_none() {
            return prepare_stopped(&cluster, &with_any_key(machine));
        }
    }
    let member = cluster.quorate()?.machine;
    let members = cluster.members()?;
    let after = match listed {
        Some(_) => cluster.with(&cluster.text)?,
        None => cluster.with(&with_node(&cluster, arguments)?)?,
    };
    let mut new = after.get(name)?.clone();
    let is_joining = !members.contains(&new.id) || !cluster.runs_cmand(&new);
    if listed.is_some() && is_joining {
        new = with_any_key(&new);
    }
    let facts = new.facts()?;
    ensure!(
        !facts.runs_corosync(),
        Failure::new(format!("{name} runs corosync"))
            .next("run `systemctl disable --now corosync` there")
    );

    let mut plan = Plan::new(session);
    if is_joining {
        new.require_idle(cluster.session)?;
        cluster.check_change_of_members(&[&new])?;
        plan.notes = describe(&after.config, after.node(&new));
        plan.stop(&[&new]);
    }
    after.check_startup_fencing(&[&new], None)?;
    copy_files(&mut plan, &cluster, &new, is_joining)?;
    if is_joining {
        add_pill_slots(&mut plan, &cluster.config, member, new.name());
        plan.gate(|| {
            let prepared = after.with(&after.text)?;
            let mut checker = Checker::new(&prepared);
            checker.check_newcomer(prepared.get(name)?)?;
            checker.require(Failure::new(format!("{name} was not added")))
        });
    }
    if listed.is_none() {
        let request = cluster.push_request(member, &after.text, &members)?;
        let what = format!("add {name} to the configuration");
        plan.push(what, member, || Ok(request));
    }
    if facts.file.as_ref() != Some(&after.text) {
        plan.configure(&new, || {
            let facts = session.inspect_one(&member.host)?;
            Ok(facts.cmand.context("cmand has stopped")?.text)
        });
    }
    let unfinished = format!(
        "{name} has not started, but quorum may expect its vote until it starts or is removed"
    );
    plan.with_context(&unfinished, |plan| plan.start(&after, &[&new]));
    plan.enable(&after.config, &[&new]);
    plan.result = Some(format!("{name} is a member."));
    plan.apply_and_verify(&after)
}

/// Accepts a listed node with another key. The operator has named it, and it may have missed a
/// rotation.
fn with_any_key(machine: &Machine) -> Machine {
    let mut machine = machine.clone();
    machine
        .rejection
        .take_if(|finding| finding.check == Check::KEY_MISMATCH);
    machine
}

fn add_pill_slots(plan: &mut Plan<'_>, config: &Config, member: &Machine, name: &str) {
    for disk in config.watchdog.iter().flat_map(|watchdog| &watchdog.disks) {
        let request = Request::PillDisk {
            path: disk.path.clone(),
            nodes: vec![name.to_owned()],
            create_s: None,
        };
        let what = format!("give {name} a slot on {}", disk.path.display());
        plan.send(what, &[member], request);
    }
}

/// Gives a listed node this node's files, so that all can start together.
fn prepare_stopped(cluster: &Cluster<'_>, new: &Machine) -> Result<Progress> {
    let name = new.name();
    ensure!(
        new.id != cluster.home()?.id,
        Failure::new(format!(
            "{name} cannot copy the cluster's files from itself"
        ))
        .next(format!("run `cman_tool node add {name}` on another node"))
    );
    cluster.check_latest()?;
    check_key_is_latest(cluster, new)?;
    let mut plan = Plan::new(cluster.session);
    let is_current = new.facts()?.file.as_ref() == Some(&cluster.text);
    copy_files(&mut plan, cluster, new, true)?;
    if !is_current {
        super::edit::replace(&mut plan, cluster, new, &cluster.text)?;
    }
    plan.next = Some("no node is quorate; run `cman_tool start`, and repeat this command".into());
    plan.apply()
}

/// Refuses to spread a key that a rotation may have retired. A key file has no age, but a rotation
/// reaches a majority of the nodes.
fn check_key_is_latest(cluster: &Cluster<'_>, new: &Machine) -> Result<()> {
    let has_other_key = |facts: &Facts| facts.key.is_some() && !cluster.identity.is_key_of(facts);
    let holders = cluster.those(|machine| machine.is(|facts| cluster.identity.is_key_of(facts)));
    if !new.is(has_other_key) || 2 * holders.len() > cluster.machines.len() {
        return Ok(());
    }
    let home = &cluster.identity.home;
    let name = new.name();
    let danger = Failure::new(format!(
        "no majority of the nodes has the key of {home}, so that of {name} may be the newer one"
    ));
    let next = format!("if it is, run `cman_tool node add {home}` on {name}");
    cluster.session.refuse(danger.next(next))
}

/// A listed node keeps its settings. To ignore another plug would get the wrong machine reset.
fn check_unchanged(node: &Node, arguments: &Arguments) -> Result<()> {
    let addresses = Vec::from_iter(node.addresses().map(|(_, address)| address));
    let what = match arguments.each.iter().find(|option| !is_set(node, option)) {
        Some(option) => option.key.as_str(),
        None if !addresses.starts_with(&arguments.node.addresses) => "address",
        None => return Ok(()),
    };
    bail!(
        Failure::new(format!("{} is configured with another {what}", node.name))
            .next("change that with `cman_tool config edit` first")
    )
}

/// Whether one of a node's fence calls has this option.
fn is_set(node: &Node, option: &Assignment) -> bool {
    let calls = Vec::from_iter(node.fence.iter().flat_map(|method| &method.devices));
    let devices = Vec::from_iter(calls.iter().map(|call| call.device.clone()));
    let key = option.bare_key();
    if key == "device" {
        return devices.contains(&option.value);
    }
    calls.iter().enumerate().any(|(place, call)| {
        selectors(&devices, place, key).contains(&option.key)
            && call.options.open(key) == Some(&option.value)
    })
}

/// Fails unless a machine that is no node has this cluster's files, or none. A machine that was
/// removed while it was down still has them, and its cmand keeps trying to join.
pub(super) fn check_is_ours(cluster: &Cluster<'_>, name: &str, facts: &Facts) -> Result<()> {
    let ours = &cluster.config.cluster.name;
    let theirs = facts.config().map(|config| config.cluster.name);
    let cause = match &theirs {
        Some(theirs) if theirs != ours => format!("{name} is a node of the cluster {theirs}"),
        _ if facts.is_quorate() => format!("{name} is quorate in a second cluster called {ours}"),
        _ if facts.fingerprint().is_some() && !cluster.identity.is_key_of(facts) => {
            format!("{name} has another key, so it may be a node of another cluster")
        }
        _ => return Ok(()),
    };
    bail!(Failure::new(cause).next(format!(
        "if its files are obsolete, stop cmand on {name}, and empty /etc/cluster and \
         /var/lib/cluster there"
    )))
}

/// The configuration with a new node.
fn with_node(cluster: &Cluster<'_>, Arguments { node, each }: &Arguments) -> Result<String> {
    let session = cluster.session;
    let name = node.name.clone();
    let facts = session.inspect_one(&node.host())?;
    check_host_name(&name, &facts)?;
    check_is_ours(cluster, &name, &facts)?;
    let last = cluster.config.nodes.last().expect("a cluster has a node");
    ensure!(
        node.addresses.len() <= last.addresses().count(),
        "{name} has more addresses than the cluster has links"
    );
    if let Some(warning) = facts.module_warning() {
        session.warn(&warning);
    }
    let candidate = Candidate::new(session, node, &facts);
    let addresses = last
        .addresses()
        .enumerate()
        .map(|(place, (link, other))| Ok((link, candidate.beside(place, other)?)))
        .collect::<Result<_>>()?;
    let id = last.id + 1;
    let is_in_tree = facts.is_in_tree == Some(true);
    let options = each
        .iter()
        .map(|option| (option.key.clone(), option.value.clone()));
    let mut edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    edit.add_node((id, &name), is_in_tree, &options.collect())
        .map_err(anyhow::Error::msg)?;
    let listed = Listed {
        name,
        addresses,
        votes: 1,
    };
    with_nodes(edit, &cluster.config, |nodes| {
        drop(nodes.insert(id, listed))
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
    if let Some(armed) = &config.watchdog
        && let Some(new) = Step::new(edit.to_string())?.config.watchdog
        && armed.terms != new.terms
    {
        edit.set_lease(armed.terms.lease_ms);
    }
    let step = Step::new(edit.to_string())
        .advise("first change [watchdog] with `cman_tool config edit`")?;
    Ok(step.text)
}

/// Gives a machine the key in use, and the files that it lacks: the secrets, and if it `is_joining`
/// all else in `/etc/cluster`.
fn copy_files(
    plan: &mut Plan<'_>,
    cluster: &Cluster<'_>,
    new: &Machine,
    is_joining: bool,
) -> Result<()> {
    let session = cluster.session;
    let name = new.name();
    let key_file = &cluster.config.cluster.key_file;
    let devices = cluster.config.fence_devices.iter();
    let secrets = Vec::from_iter(devices.filter_map(|device| device.options_file.clone()));
    let members = cluster.those(|other| other.id != new.id && other.is(Facts::is_quorate));
    let mut copies: Vec<File> = Vec::new();
    for member in &members {
        copies.extend(session.call::<Vec<File>>(&member.host, &Request::Fetch(secrets.clone()))?);
    }
    let mut files = Vec::new();
    if is_joining {
        let quorate = cluster.quorate().map(|quorate| quorate.machine);
        let source = quorate.or_else(|_| cluster.home())?;
        let mut paths = secrets.clone();
        paths.push(PathBuf::from("/etc/cluster"));
        files = session.call::<Vec<File>>(&source.host, &Request::Fetch(paths))?;
        files.retain(|file| !is_own(&file.path) && file.path != *key_file);
    }
    for copy in &copies {
        if files.iter().all(|file| file.path != copy.path) {
            files.push(copy.clone());
        }
    }
    files.push(File::private(key_file, cluster.key()?));

    // A node that was away may have missed new secrets, but so may any one member.
    let is_agreed = |file: &File| {
        let mut same_path = copies
            .iter()
            .filter(|copy| copy.path == file.path)
            .peekable();
        same_path.peek().is_some() && same_path.all(|copy| copy.content == file.content)
    };
    let may_replace = |file: &File| file.path == *key_file || is_joining && is_agreed(file);
    let is_kept = |file: &mut File| {
        let differs = file
            .replaces
            .as_ref()
            .is_some_and(|old| *old != file.content);
        differs && !may_replace(file)
    };
    let mut files = compare(session, new, files)?;
    for kept in files.extract_if(.., is_kept) {
        session.warn(&format!("{name} keeps its own {}", kept.path.display()));
    }
    let what = format!("copy the key, secrets and hooks to {name}");
    plan.install(what, new, files);
    Ok(())
}

/// Whether a file is the configuration, which comes later, or a member's copy of an older file.
fn is_own(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("cluster.toml") || name.starts_with("cluster.key.") || name.contains(".old.")
}
