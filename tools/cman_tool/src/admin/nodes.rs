// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool node add` and `node remove`, on a running cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use clap::Subcommand;
use cmand_client::NodeId;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::Layout;
use cmand_config::Listed;
use cmand_config::Node;

use super::cluster;
use super::cluster::Cluster;
use super::cluster::Machine;
use super::draft;
use super::facts::Facts;
use super::host;
use super::host::Host;
use super::lifecycle;
use super::network;
use super::network::NodeName;
use super::progress::Common;
use super::progress::Progress;
use super::request::File;
use super::request::Request;
use crate::Options;
use crate::check::Findings;
use crate::push;
use crate::verify;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Configure a machine, add it to the running cluster, and start it; or set up a replaced one
    Add(Add),
    /// Stop a node, and remove it from the running cluster
    Remove {
        /// Name of the node
        #[arg(value_parser = host::name)]
        node: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Host name of the machine, optionally with =ADDRESS
    node: NodeName,
    /// A fence option in which the nodes differ, such as ip or plug; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = draft::pair)]
    each: Vec<(String, String)>,
    #[command(flatten)]
    common: Common,
}

pub(crate) fn run(options: &Options, command: &Command) -> Result<u8> {
    let (Command::Add(Add { common, .. }) | Command::Remove { common, .. }) = command;
    let cluster = Cluster::of_this_node(options, &common.ssh)?;
    cluster.check_without_corosync()?;
    let mut progress = Progress::new(common);
    match command {
        Command::Add(arguments) => add(&cluster, arguments, &mut progress)?,
        Command::Remove { node, .. } => remove(&cluster, node, common, &mut progress)?,
    }
    progress.finish(options)
}

fn find<'a>(cluster: &'a Cluster, name: &str) -> Result<Option<&'a Machine>> {
    let names = Vec::from_iter(cluster.machines.iter().map(|it| it.host.name.as_str()));
    let found = config::host_name::best_matches(&names, name);
    ensure!(
        found.len() < 2,
        "several nodes are called {name}; give the full name"
    );
    Ok(found.first().map(|at| &cluster.machines[*at]))
}

/// Whether a machine has this cluster's key, or none.
fn has_no_other_key(cluster: &Cluster, facts: &Facts) -> bool {
    let mut keys = cluster.machines.iter().filter_map(|it| it.facts().ok());
    facts.key.is_none() || keys.any(|it| it.key == facts.key)
}

/// Two nodes need a rule for ties, and a third one ends it.
fn set_nodes(edit: &mut Edit, config: &Config, change: impl FnOnce(&mut BTreeMap<u32, Listed>)) {
    let mut layout = Layout::of(config);
    change(&mut layout.nodes);
    let has_rule = layout.tie_breaker.is_some() || layout.last_man_standing_s.is_some();
    layout.two_node = layout.is_pair() && !has_rule && config.quorum.witness.is_none();
    edit.set_layout(&layout);
}

fn add(cluster: &Cluster, arguments: &Add, progress: &mut Progress) -> Result<()> {
    let (NodeName { name, address }, ssh) = (&arguments.node, &arguments.common.ssh);
    draft::refuse_secrets(&arguments.each)?;
    let (member, listed) = (cluster.quorate()?, find(cluster, name)?);
    let host = listed.map_or_else(|| Host::new(name, *address, ssh), |it| it.host.clone());
    let facts = cluster::inspect(&host)?;
    cluster::check_cluster(name, &facts, &cluster.config.cluster.name)?;
    ensure!(
        !facts.runs_corosync(),
        "{name} runs corosync; stop and disable it there"
    );
    let (text, push) = match listed {
        Some(machine) => {
            let node = cluster.config.node(machine.id);
            check_unchanged(node.expect("each machine is a node"), arguments)?;
            (cluster.text.clone(), None)
        }
        None => {
            ensure!(
                facts.cmand.is_none() && has_no_other_key(cluster, &facts),
                "{name} runs cmand or has another key, so it may be a node of another cluster"
            );
            let text = with_node(cluster, arguments, &facts)?;
            let push = cluster.push_request(&text, &cluster.members()?)?;
            (text, Some(push))
        }
    };
    if facts.cmand.is_none() {
        prepare(cluster, &host, progress)?;
        if !progress.is_dry() {
            verify::require_for(&Cluster::inspect(text.clone(), ssh)?, &host.name)?;
        }
    }
    if let Some(push) = push {
        progress.step(format!("add {name} to the configuration"), || {
            member.host.call(&push)
        })?;
    }
    let mut after = Cluster::inspect(text, ssh)?;
    if !progress.is_dry() {
        after = after.refresh()?;
    }
    if facts.cmand.is_none() && facts.file.as_ref() != Some(&after.text) {
        let files = vec![File::private(config::PATH, after.text.clone())];
        // Any file there is of this cluster, and has its key.
        let request = Request::Install {
            files,
            may_replace: true,
        };
        progress.step(format!("write {} on {name}", config::PATH), || {
            host.call(&request)
        })?;
        if !progress.is_dry() {
            after = after.refresh()?;
        }
    }
    let new = [find(&after, name)?.context("the node is not in the configuration")?];
    lifecycle::start(&after, &new, progress).with_context(|| {
        let port = after.config.cluster.port;
        format!(
            "{name} has not started, but quorum expects its vote; correct the cause, such as a \
             closed UDP port {port}, and repeat the command, or run `cman_tool node remove {name}`"
        )
    })?;
    lifecycle::enable(&after, &new, progress)?;
    if !progress.is_dry() {
        progress.verification = Some(verify::Verification::of(&after.refresh()?, false));
    }
    Ok(())
}

/// A listed node keeps its settings. To ignore another plug would get the wrong machine reset.
fn check_unchanged(node: &Node, arguments: &Add) -> Result<()> {
    let uses = || node.fence.iter().flat_map(|method| &method.devices);
    let is_set = |key: &str, value: &str| match key {
        "device" => uses().any(|it| it.device == value),
        _ => uses().any(|it| it.options.open(key) == Some(value)),
    };
    let what = match arguments.each.iter().find(|it| !is_set(&it.0, &it.1)) {
        Some((key, _)) => key,
        None if arguments.node.address.is_some_and(|it| it != node.address) => "address",
        None => return Ok(()),
    };
    bail!(
        "{} is configured with another {what}; change that with `cman_tool config edit` first",
        node.name
    )
}

fn with_node(cluster: &Cluster, arguments: &Add, facts: &Facts) -> Result<String> {
    let (config, node) = (&cluster.config, &arguments.node);
    let last = config.nodes.last().expect("a cluster has a node");
    let mut addresses: BTreeMap<u8, IpAddr> = BTreeMap::new();
    for (link, other) in last.addresses() {
        let has = |address: &IpAddr| facts.addresses.iter().any(|it| it.0 == *address);
        let named = || {
            node.candidates()
                .into_iter()
                .filter(has)
                .min()
                .filter(|_| link == 0)
        };
        let given = node.address.filter(|_| link == 0);
        let mut own = facts.addresses.clone();
        let preferred = named();
        own.sort_by_key(|it| Some(it.0) != preferred);
        let found = given.or(network::address_beside(&own, other)).or(preferred);
        let missing = || format!("{} has no address on the network of {other}", node.name);
        addresses.insert(link, found.with_context(missing)?);
    }
    let (id, name) = (last.id + 1, node.name.clone());
    let mut edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    let own = arguments.each.iter().cloned().collect();
    let added = edit.add_node((id, &name), facts.is_in_tree == Some(true), &own);
    added.map_err(anyhow::Error::msg)?;
    set_nodes(&mut edit, config, |nodes| {
        drop(nodes.insert(
            id,
            Listed {
                name,
                addresses,
                votes: 1,
            },
        ))
    });
    Ok(edit.to_string())
}

/// Gives a machine all that the configuration refers to.
fn prepare(cluster: &Cluster, host: &Host, progress: &mut Progress) -> Result<()> {
    let (config, member, name) = (&cluster.config, &cluster.quorate()?.host, &host.name);
    let mut paths = vec![
        PathBuf::from("/etc/cluster"),
        config.cluster.key_file.clone(),
    ];
    paths.extend(
        config
            .fence_devices
            .iter()
            .filter_map(|it| it.options_file.clone()),
    );
    let mut files: Vec<File> = member.call(&Request::Fetch(paths))?;
    // The configuration comes later, and the copies of it or of the key are the member's own.
    let is_own = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("cluster.toml")
            || name.starts_with("cluster.key.")
            || name.contains(".old.")
    };
    files.retain(|it| !is_own(&it.path));
    progress.step(format!("copy the key, secrets and hooks to {name}"), || {
        host.call(&Request::Install {
            files,
            may_replace: false,
        })
    })?;
    for disk in config.watchdog.iter().flat_map(|it| &it.disks) {
        let (path, nodes) = (disk.path.clone(), vec![name.clone()]);
        progress.step(format!("give {name} a slot on {}", path.display()), || {
            member
                .call::<String>(&Request::PillDisk {
                    path,
                    nodes,
                    create_s: None,
                })
                .map(drop)
        })?;
    }
    Ok(())
}

fn remove(cluster: &Cluster, name: &str, common: &Common, progress: &mut Progress) -> Result<()> {
    let Some(machine) = find(cluster, name)? else {
        return forget(cluster, &Host::new(name, None, &common.ssh), progress);
    };
    let (id, mut members) = (NodeId(machine.id), cluster.members()?);
    let is_member = members.contains(&id);
    members.retain(|it| *it != id);
    let is_staying = |it: &&Machine| members.contains(&NodeId(it.id)) && it.cmand().is_some();
    let staying = cluster.machines.iter().find(is_staying);
    let staying = staying.with_context(|| format!("no member but {name} is running"))?;
    // One of two nodes must give up its vote while both can agree to that.
    let drops_votes = is_member && cluster.config.quorum_rule().voters().count() == 2;
    ensure!(
        !drops_votes || cluster.config.quorum.witness.is_none(),
        "run `cman_tool witness remove` first, and set two_node with `cman_tool config edit`"
    );
    if !drops_votes {
        let text = without_node(cluster, id)?;
        cluster.push_request(&text, &members)?;
        check_fencing(&cluster.text, &text)?;
    }
    if is_member || machine.facts().is_ok() {
        lifecycle::check_group_data(cluster, machine)?;
        lifecycle::stop_clients(&[machine], progress)?;
        if drops_votes {
            progress.step(format!("stop counting the vote of {name}"), || {
                machine.host.call(&Request::DropVotes)
            })?;
        }
        lifecycle::stop_cmand(&[machine], progress)?;
        lifecycle::disable(machine, progress)?;
    }
    progress.step(format!("remove {name} from the configuration"), || {
        let now = cluster.refresh()?;
        staying
            .host
            .call(&now.push_request(&without_node(&now, id)?, &members)?)
    })?;
    if progress.is_dry() || machine.facts().is_err() {
        return Ok(());
    }
    forget(cluster, &machine.host, progress)
}

/// The members would refuse such a file too, but only after the node has stopped.
fn check_fencing(old: &str, new: &str) -> Result<()> {
    let findings = |text| anyhow::Ok(Findings::of(&push::parse(text)?, text, || false)?.0);
    match findings(new)?.new_error(&findings(old)?) {
        Some(error) => bail!("the remaining nodes would need other fencing, or a witness: {error}"),
        None => Ok(()),
    }
}

fn without_node(cluster: &Cluster, id: NodeId) -> Result<String> {
    let mut edit = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    set_nodes(&mut edit, &cluster.config, |nodes| {
        drop(nodes.remove(&id.0))
    });
    Ok(edit.to_string())
}

/// Sets aside the files of a machine that is no node any more, if they are this cluster's.
fn forget(cluster: &Cluster, host: &Host, progress: &mut Progress) -> Result<()> {
    let name = &host.name;
    let facts = cluster::inspect(host).with_context(|| format!("{name} is not a node"))?;
    cluster::check_cluster(name, &facts, &cluster.config.cluster.name)?;
    if facts.file.is_none() {
        return Ok(());
    }
    ensure!(
        has_no_other_key(cluster, &facts) && facts.cmand.is_none(),
        "{name} is not a node, and is left as it is"
    );
    progress.step(format!("set the configuration of {name} aside"), || {
        host.call(&Request::Forget)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_that_could_not_decide_a_tie_keep_the_third() {
        let text = |count: u32| {
            let node =
                |id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n");
            let (nodes, is_pair) = (String::from_iter((1..=count).map(node)), count == 2);
            format!("[cluster]\nname = 'a'\n[quorum]\ntwo_node = {is_pair}\n{nodes}")
        };
        check_fencing(&text(4), &text(3)).unwrap();
        let error = check_fencing(&text(3), &text(2)).unwrap_err().to_string();
        assert!(error.contains("cuts its power"), "{error}");
    }
}
