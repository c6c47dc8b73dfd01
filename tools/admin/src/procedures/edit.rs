// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool config edit`: a new configuration for all nodes, running or stopped.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use fence_device::describe;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::draft::FIRST_VERSION;
use crate::identity::check_host_name;
use crate::live::check_links;
use crate::plan::Plan;
use crate::pushes::Step;

/// The text to edit. Its `config_version` names what the edit will replace.
pub fn current(session: Session<'_>) -> Result<String> {
    let cluster = Cluster::of_home(session)?;
    Ok(at_current_version(&cluster, &cluster.text)?.same_version())
}

fn at_current_version(cluster: &Cluster<'_>, text: &str) -> Result<Edit> {
    let mut edit = Edit::of(text).map_err(anyhow::Error::msg)?;
    edit.follow_version(cluster.config.cluster.config_version);
    Ok(edit)
}

/// Applies a configuration.
pub fn run(session: Session<'_>, text: &str) -> Result<Progress> {
    let new = Step::new(text.to_owned())?.config;
    let (cluster, _locks) = Cluster::lock(session)?;
    let (edit, old) = (at_current_version(&cluster, text)?, &cluster.config);
    let is_changed =
        edit.same_version() != at_current_version(&cluster, &cluster.text)?.same_version();
    let mut summary =
        Vec::from_iter(config::changes(old, &new).into_iter().map(|it| it.what)).join(", ");
    if summary.is_empty() {
        summary += "comments";
    }
    if is_changed {
        check_version(session, old, &new, &summary)?;
    }
    let mut plan = Plan::new(session);
    plan.notes = notes(old, &new);
    if cluster.is_stopped() {
        ensure!(
            new.nodes.iter().all(|it| old.node(it.id).is_some()),
            "start the cluster, and add nodes with `cman_tool node add`"
        );
        check_machines(&cluster, &new)?;
        distribute(
            &mut plan,
            &cluster,
            &if is_changed {
                edit.to_string()
            } else {
                cluster.text.clone()
            },
        )?;
    } else if is_changed {
        let member = cluster.quorate()?.0;
        let request = cluster.push_request(member, text, &cluster.members()?)?;
        check_links(session, [old, &new], &Vec::from_iter(cluster.views()), true)?;
        if old.watchdog != new.watchdog {
            plan.notes
                .push("[watchdog] changes, so run `cman_tool restart` afterwards".to_owned());
        }
        plan.send(format!("push the changes: {summary}"), &[member], request);
    }
    plan.apply()
}

/// Guards the changes that were made since the file's `config_version`.
///
/// A copy of a later version is a snapshot, and its script may rely on the refusal to notice
/// another administrator's change. The file of `init`, or one without a version, is typically kept
/// as the master copy and applied many times, so its version says nothing about its age.
fn check_version(session: Session<'_>, old: &Config, new: &Config, summary: &str) -> Result<()> {
    let base = new.cluster.config_version;
    let active = old.cluster.config_version;
    if base >= active {
        return Ok(());
    }
    let is_master_copy = base <= FIRST_VERSION;
    if is_master_copy {
        return session.question(&format!(
            "the file is not based on the current config_version {active}, so it may undo other \
             changes. It changes: {summary}"
        ));
    }
    session.refuse(&format!(
        "the file has config_version {base}, so it would undo the changes up to version {active}. \
         It changes: {summary}. Edit the current file, or remove that key from a file that you keep"
    ))
}

/// Checks new names and addresses. In a stopped cluster, no daemon votes on them.
fn check_machines(cluster: &Cluster<'_>, new: &Config) -> Result<()> {
    for machine in &cluster.machines {
        let (Some(node), Ok(facts)) = (new.node(machine.id), machine.facts()) else {
            continue;
        };
        if let Err(wrong) = check_host_name(&node.name, facts) {
            cluster.session.refuse(&format!(
                "{wrong}. Only cluster.toml.old.N on each node could undo this edit"
            ))?;
        } else if node.address != cluster.node(machine).address && !facts.is_at(node) {
            cluster.session.question(&format!(
                "{} does not have the address {} yet",
                node.name, node.address
            ))?;
        }
    }
    Ok(())
}

/// The addresses and fence calls that are new.
fn notes(old: &Config, new: &Config) -> Vec<String> {
    let [old, mut new] = [old, new]
        .map(|config| Vec::from_iter(config.nodes.iter().flat_map(|it| describe(config, it))));
    new.retain(|it| !old.contains(it));
    new
}

/// Replaces the file on all nodes of a stopped cluster.
fn distribute(plan: &mut Plan<'_>, cluster: &Cluster<'_>, text: &str) -> Result<()> {
    // This node goes last, so that a repeated command identifies the others by the same file.
    let mut machines = Vec::from_iter(&cluster.machines);
    machines.sort_by_key(|it| it.name() == cluster.identity.home);
    for machine in machines {
        if machine
            .reported
            .as_ref()
            .is_some_and(|it| it.file.as_deref() == Some(text))
        {
            continue;
        }
        replace(plan, cluster, machine, text)?;
    }
    Ok(())
}

/// Replaces a stopped node's file, unless it has changes that this node's lacks.
pub(super) fn replace(
    plan: &mut Plan<'_>,
    cluster: &Cluster<'_>,
    machine: &Machine,
    text: &str,
) -> Result<()> {
    let (name, version) = (machine.name(), cluster.config.cluster.config_version);
    if let Some(own) = machine
        .facts()
        .context("a stopped cluster needs all nodes for this; or start it first")?
        .config()
    {
        ensure!(
            own.cluster.config_version <= version,
            "{name} has a later configuration; run this command there"
        );
        if own.cluster.config_version == version
            && !config::changes(&cluster.config, &own).is_empty()
        {
            let loss = format!(
                "{name} has other settings at the same config_version, which would be lost"
            );
            // To distribute this node's file as it is, the others must give way.
            if text == cluster.text {
                cluster.session.question(&loss)?;
            } else {
                cluster.session.refuse(&loss)?;
            }
        }
    }
    let text = text.to_owned();
    plan.configure(machine, || Ok(text));
    Ok(())
}
