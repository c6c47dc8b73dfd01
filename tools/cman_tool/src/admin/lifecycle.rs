// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool start`, `stop` and `restart`: the order of the daemons on all nodes.
//!
//! cmand starts first, on all nodes. fenced starts only when they are members, because it resets
//! the missing ones. A stop goes the other way, and only for nodes without lockspaces.

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use cluster_rt::daemons::Daemon;
use cmand_config::Config;

use super::cluster::Cluster;
use super::cluster::Machine;
use super::facts::Facts;
use super::host::for_each;
use super::progress::Common;
use super::progress::Progress;
use super::request::Request;
use crate::Options;
use crate::verify;

/// The daemons that need cmand, in the order in which they start.
const CLIENTS: [Daemon; 3] = [Daemon::Fenced, Daemon::DlmControld, Daemon::Groupd];

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Names or ids of the nodes; the default is all
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    common: Common,
}

pub(crate) type Action = fn(&Cluster, &[&Machine], &mut Progress) -> Result<()>;

pub(crate) fn run(options: &Options, arguments: &Arguments, action: Action) -> Result<u8> {
    let cluster = Cluster::of_this_node(options, &arguments.common.ssh)?;
    cluster.check_without_corosync()?;
    let mut progress = Progress::new(&arguments.common);
    action(&cluster, &cluster.select(&arguments.nodes)?, &mut progress)?;
    progress.finish(options)
}

/// Whether a node of this cluster should run a daemon.
fn needs(config: &Config, facts: &Facts, daemon: Daemon) -> bool {
    match daemon {
        Daemon::Cmand => true,
        Daemon::Fenced => config.fence.enabled,
        Daemon::DlmControld => {
            config.fence.enabled && facts.has(daemon) && facts.is_in_tree.is_some()
        }
        Daemon::Groupd => facts.is_enabled(daemon) || facts.runs(daemon),
        Daemon::FencedWatchdog => config.watchdog.is_some(),
    }
}

/// Runs `systemctl VERB` for a daemon on those machines for which it is due.
fn control(
    verb: &str,
    daemon: Daemon,
    machines: &[&Machine],
    is_due: impl Fn(&Facts) -> bool,
    progress: &mut Progress,
) -> Result<()> {
    let mut machines = machines.to_vec();
    machines.retain(|it| it.facts().is_ok_and(&is_due));
    if machines.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(machines.iter().map(|it| it.host.name.as_str())).join(", ");
    let (verb, units) = (verb.to_owned(), vec![daemon.name().to_owned()]);
    progress.step(format!("{verb} {} on {names}", daemon.name()), || {
        let request = Request::Units { verb, units };
        for_each(&machines, |it| it.host.call::<()>(&request))
            .into_iter()
            .collect()
    })
}

pub(crate) fn start(
    cluster: &Cluster,
    targets: &[&Machine],
    progress: &mut Progress,
) -> Result<()> {
    for machine in targets {
        let name = &machine.host.name;
        ensure!(
            machine.facts()?.file.is_some() || progress.is_dry(),
            "{name} has no configuration; run `cman_tool node add {name}`"
        );
    }
    check_startup_fencing(cluster, targets, None)?;
    launch(
        cluster,
        targets,
        |facts, daemon| !facts.runs(daemon),
        progress,
    )
}

/// A new fence domain resets the nodes that it has not seen. `stopping` is about to leave the old.
fn check_startup_fencing(
    cluster: &Cluster,
    targets: &[&Machine],
    stopping: Option<u32>,
) -> Result<()> {
    let has_domain = |it: &Machine| {
        it.cmand().is_some_and(|it| it.is_quorate)
            && it.facts().is_ok_and(|it| it.runs(Daemon::Fenced))
            && Some(it.id) != stopping
    };
    let is_cold = cluster.config.fence.enabled && !cluster.machines.iter().any(has_domain);
    let is_left_out =
        |it: &&Machine| it.cmand().is_none() && targets.iter().all(|target| target.id != it.id);
    match cluster.machines.iter().find(is_left_out) {
        Some(machine) if is_cold => bail!(
            "fenced would reset {}, which is not running; start all nodes together, or use \
             systemctl if it should be fenced",
            machine.host.name
        ),
        Some(_) | None => Ok(()),
    }
}

fn launch(
    cluster: &Cluster,
    targets: &[&Machine],
    is_stopped: impl Fn(&Facts, Daemon) -> bool,
    progress: &mut Progress,
) -> Result<()> {
    let is_due = |it: &Facts, daemon| needs(&cluster.config, it, daemon) && is_stopped(it, daemon);
    let ids = Vec::from_iter(targets.iter().map(|it| it.id));
    let running = cluster.machines.iter().filter(|it| it.cmand().is_some());
    let members = Vec::from_iter(running.map(|it| it.id).chain(ids.clone()));
    let wait = |fencing: &[u32], progress: &Progress| {
        let (members, fencing) = (members.clone(), fencing.to_vec());
        let first = targets.first().filter(|_| !progress.is_dry());
        first.map_or(Ok(()), |it| {
            it.host.call::<()>(&Request::Wait { members, fencing })
        })
    };
    for daemon in [Daemon::FencedWatchdog, Daemon::Cmand] {
        control("start", daemon, targets, |it| is_due(it, daemon), progress)?;
    }
    wait(&[], progress).map_err(|error| error.context("fenced was not started"))?;
    for daemon in CLIENTS {
        control("start", daemon, targets, |it| is_due(it, daemon), progress)?;
    }
    wait(
        if cluster.config.fence.enabled {
            &ids
        } else {
            &[]
        },
        progress,
    )
}

/// Has the daemons start at boot. Before all nodes have joined once, a reboot could fence one.
pub(super) fn enable(
    cluster: &Cluster,
    targets: &[&Machine],
    progress: &mut Progress,
) -> Result<()> {
    for daemon in Daemon::ALL {
        let is_due = |it: &Facts| needs(&cluster.config, it, daemon) && !it.is_enabled(daemon);
        control("enable", daemon, targets, is_due, progress)?;
    }
    Ok(())
}

pub(super) fn disable(target: &Machine, progress: &mut Progress) -> Result<()> {
    let mut daemons = Daemon::ALL.into_iter();
    daemons.try_for_each(|daemon| {
        control(
            "disable",
            daemon,
            &[target],
            |it| it.is_enabled(daemon),
            progress,
        )
    })
}

pub(crate) fn stop(_: &Cluster, targets: &[&Machine], progress: &mut Progress) -> Result<()> {
    stop_clients(targets, progress)?;
    stop_cmand(targets, progress)
}

pub(super) fn stop_clients(targets: &[&Machine], progress: &mut Progress) -> Result<()> {
    targets.iter().try_for_each(|it| check_may_stop(it))?;
    let mut daemons = CLIENTS.into_iter().rev();
    daemons.try_for_each(|daemon| control("stop", daemon, targets, |it| it.runs(daemon), progress))
}

/// One node at a time, so that each leave is agreed.
pub(super) fn stop_cmand(targets: &[&Machine], progress: &mut Progress) -> Result<()> {
    for target in targets.iter().rev() {
        for daemon in [Daemon::Cmand, Daemon::FencedWatchdog] {
            control("stop", daemon, &[target], |it| it.runs(daemon), progress)?;
        }
    }
    Ok(())
}

fn check_may_stop(machine: &Machine) -> Result<()> {
    let (name, lockspaces) = (&machine.host.name, machine.facts()?.lockspaces.join(", "));
    ensure!(
        lockspaces.is_empty(),
        "{name} is in use: it has the lockspaces {}; unmount its cluster file systems, and stop \
         the other users of the DLM there",
        cluster_cli::one_line(&lockspaces)
    );
    if let Some(silent) = machine.cmand().and_then(|it| it.awaited.as_ref()) {
        bail!("{name} cannot leave while the maintenance window waits for {silent}");
    }
    Ok(())
}

/// Queues and checkpoints exist only in the memory of the groupd instances.
pub(super) fn check_group_data(cluster: &Cluster, machine: &Machine) -> Result<()> {
    let has_copy =
        |it: &Machine| it.id != machine.id && it.facts().is_ok_and(|it| it.stores.is_some());
    ensure!(
        machine.facts()?.stores.unwrap_or(0) == 0 || cluster.machines.iter().any(has_copy),
        "{} has the only copy of the queues and checkpoints; start groupd on another node, or \
         discard them with `systemctl stop groupd`",
        machine.host.name
    );
    Ok(())
}

pub(crate) fn restart(
    cluster: &Cluster,
    targets: &[&Machine],
    progress: &mut Progress,
) -> Result<()> {
    // An interrupted run has left a node stopped, which goes first.
    let mut targets = targets.to_vec();
    targets.sort_by_key(|it| it.facts().is_ok_and(|it| it.runs(Daemon::Cmand)));
    for id in targets.iter().map(|it| it.id) {
        let now = cluster.refresh()?;
        let machine = now
            .machines
            .iter()
            .find(|it| it.id == id)
            .expect("the same nodes");
        if machine.cmand().is_none() {
            start(&now, &[machine], progress)?;
            continue;
        }
        check_may_stop(machine)?;
        check_group_data(&now, machine)?;
        verify::check_restart(&now, machine)?;
        check_startup_fencing(&now, &[machine], Some(id))?;
        stop(&now, &[machine], progress)?;
        launch(&now, &[machine], |_, _| true, progress)?;
    }
    Ok(())
}
