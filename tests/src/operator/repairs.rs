// SPDX-License-Identifier: GPL-2.0-only
//! The repairs that the cluster cannot make itself. docs/troubleshooting.md lists each of them. Any
//! other stuck node fails the run.

use cmand_core::Need;
use cmand_core::event::BootstrapBlocker as Blocker;
use fenced_core::NodeId;
use fenced_core::node::Request;

use crate::cluster::Cluster;
use crate::env::machine::{CHECK_MS, boot_id};
use crate::env::trace;
use crate::event::Event;
use crate::summary::Count;
use crate::violation::Violation;

/// When all is healed, an operator looks this often for files that need a manual fix, ms.
pub(crate) const REPAIR_MS: u64 = 40_000;

/// An operator does what the status asks for after a change that failures cut short. A node
/// whose file is merely older than that of those who act gets no help.
pub(crate) fn mend_files(cluster: &mut Cluster) -> Result<(), Violation> {
    cluster.env.after(REPAIR_MS, Event::MendFiles);
    let acting = cluster
        .cmands
        .quorate_nodes()
        .first()
        .map(|node| cluster.env.machines[*node].disk.file);
    let on_disks = cluster
        .env
        .machines
        .values()
        .map(|machine| machine.disk.file);
    let newest = on_disks.max_by_key(|file| cluster.env.files[*file].version);
    let right = acting.or(newest).unwrap_or(0);
    for node in 1..=cluster.env.plan.nodes {
        let is_wrong = cluster.env.file_of(node) != &cluster.env.files[right];
        let is_older = cluster.env.file_of(node).version < cluster.env.files[right].version;
        let needs_file = is_wrong && (acting.is_none() || !is_older);
        if needs_file {
            trace!(
                cluster.env,
                "node {node} is given file {right} by its operator"
            );
            cluster.env.machines[node].disk.file = right;
        }
        if cluster.cmands.copy_key(&mut cluster.env, node) || needs_file {
            cluster.env.summary[Count::Mended] += 1;
            cluster.power_off(node);
            cluster.env.after(1_000, Event::Boot { node });
        } else if acting.is_none() && asks_for_accept(cluster, node) {
            cluster.env.summary[Count::Mended] += 1;
            cluster
                .cmands
                .call(&mut cluster.env, node, |core, now, fx| {
                    core.accept_config(now, fx)
                })?;
        }
    }
    Ok(())
}

fn asks_for_accept(cluster: &Cluster, node: u32) -> bool {
    let cmand = cluster.cmands.nodes[node].as_ref();
    let need = cmand.and_then(|cmand| cmand.core.need(cluster.env.clock(node)));
    matches!(
        need,
        Some(
            Need::Choice
                | Need::Bootstrap(
                    Blocker::ConfigChanged
                        | Blocker::StateUnreadable
                        | Blocker::InquorateMismatch { .. }
                )
        )
    )
}

/// Does what the status of an inquorate node asks for because of lost state.
pub(crate) fn follow_advice(cluster: &mut Cluster, node: u32) -> Result<(), Violation> {
    let cmand = cluster.cmands.nodes[node].as_ref();
    let Some(cmand) = cmand.filter(|it| cluster.env.healed && !it.is_quorate()) else {
        return Ok(());
    };
    let need = cmand.core.need(cluster.env.clock(node));
    if need == Some(Need::Bootstrap(Blocker::StateUnreadable)) {
        cluster
            .cmands
            .call(&mut cluster.env, node, |core, now, fx| {
                core.accept_config(now, fx)
            })?;
    } else if need == Some(Need::Reset) {
        press_reset(cluster, node, "quorum needs a node without history");
    }
    Ok(())
}

pub(crate) fn reset_by_hand(cluster: &mut Cluster, node: u32) {
    if cluster.env.machines[node].is_spared {
        press_reset(cluster, node, "its fencing has not reset it");
    } else if cluster.cmands.nodes[node].is_none()
        && (cluster.cmands.quorate_nodes().is_empty() || !cluster.env.machines[node].was_quorate)
    {
        press_reset(cluster, node, "it runs no cmand, and no node will fence it");
    } else {
        cluster.env.need_reset(node);
    }
}

fn press_reset(cluster: &mut Cluster, node: u32, why: &str) {
    trace!(cluster.env, "node {node} is reset by its operator: {why}");
    cluster.env.summary[Count::ManualResets] += 1;
    cluster.power_off(node);
    cluster.env.after(1_000, Event::Boot { node });
}

/// Resets a fabric-fenced boot, and runs `fence_tool unfence` wherever the node is barred.
pub(crate) fn unfence(cluster: &mut Cluster, node: u32) {
    cluster.env.after(CHECK_MS, Event::Unfence { node });
    let id = NodeId(node);
    for on in 1..=cluster.env.plan.nodes {
        let Some(fenced) = &cluster.fenceds.nodes[on] else {
            continue;
        };
        let (domain, machine) = (fenced.core.domain(), &cluster.env.machines[node]);
        let is_barred = domain.is_cut_off(id);
        let record = domain.record(id).filter(|it| it.cut_off.is_some());
        if machine.up && record.is_some_and(|it| it.boot_id == Some(boot_id(node, machine.boot))) {
            press_reset(cluster, node, "it is fabric-fenced");
        }
        if is_barred {
            let by_hand = cluster.env.random.percent(30);
            cluster.fenceds.ask_fenced(
                &mut cluster.env,
                on,
                Request::Unfence { node: id, by_hand },
            );
        }
    }
}
