// SPDX-License-Identifier: GPL-2.0-only
//! The commands that an operator and Pacemaker run during the faults.

pub(crate) mod repairs;

use fenced_core::NodeId;
use fenced_core::node::Request;

use crate::Feature;
use crate::cluster::Cluster;
use crate::event::Event;
use crate::fenceds::requests::CONSOLE;
use crate::violation::Violation;

/// The longest pause between two requests, ms.
const PAUSE_MS: u64 = 5_000;

/// The longest pause between two pushes, ms.
const PUSH_MS: u64 = 6_000;

/// The longest pause between two rotations, ms.
const ROTATE_MS: u64 = 8_000;

pub(crate) fn run_command(cluster: &mut Cluster) -> Result<(), Violation> {
    if cluster.env.healed {
        return Ok(());
    }
    let pause_ms = cluster.env.random.within(10, PAUSE_MS);
    cluster.env.after(pause_ms, Event::Command);
    let [on, target] =
        [(); 2].map(|()| cluster.env.random.within(1, cluster.env.plan.nodes.into()) as u32);
    let (node, reason) = (NodeId(target), "requested".to_owned());
    match cluster.env.random.below(10) {
        // A node that starts alone can repeat view numbers that another has lost.
        0..=5 if cluster.env.plan.has(Feature::LostState) => {}
        0..=4 if !cluster.env.machines[target].up => {
            let (is_alive, at) = (false, cluster.env.now_ms / 1000);
            cluster.fenceds.ask_fenced(
                &mut cluster.env,
                CONSOLE,
                Request::Acknowledge { node, is_alive, at },
            );
        }
        5 => cluster.fenceds.ask_fenced(
            &mut cluster.env,
            CONSOLE,
            Request::Fence {
                node,
                boot_id: None,
                reason,
            },
        ),
        6..=8 => {
            let accept_fabric = cluster.env.random.percent(50);
            cluster.fenceds.ask_fenced(
                &mut cluster.env,
                on,
                Request::Ensure {
                    node,
                    accept_fabric,
                    reason,
                },
            );
        }
        0..=2 => cluster.cmands.unblock(&mut cluster.env, on)?,
        _ => cluster.fenceds.interrupt_request(&mut cluster.env, on),
    }
    Ok(())
}

/// Picks a quorate node for an operator's command, and schedules the next command.
fn operator_node(cluster: &mut Cluster, pause_ms_max: u64, next: Event) -> Option<u32> {
    if cluster.env.healed {
        return None;
    }
    let pause = cluster.env.random.within(10, pause_ms_max);
    cluster.env.after(pause, next);
    let node = cluster.env.random.pick(&cluster.cmands.quorate_nodes())?;
    (cluster.env.machines[node].paused_until <= cluster.env.now_ms).then_some(node)
}

/// An operator edits a node's file and pushes it. The node may refuse.
pub(crate) fn push_file(cluster: &mut Cluster) -> Result<(), Violation> {
    let Some(node) = operator_node(cluster, PUSH_MS, Event::Push) else {
        return Ok(());
    };
    let file = cluster.env.file_of(node).clone();
    let file = if cluster.env.plan.file.witness.is_some() && cluster.env.random.percent(70) {
        file.edited_ties(&mut cluster.env.random)
    } else {
        file.edited(&mut cluster.env.random)
    };
    let text = cluster.env.add_file(node, file).to_string();
    cluster
        .cmands
        .run_changes(&mut cluster.env, node, |changes, _| {
            drop(changes.push(text))
        })
}

pub(crate) fn rotate_key(cluster: &mut Cluster) -> Result<(), Violation> {
    let Some(node) = operator_node(cluster, ROTATE_MS, Event::Rotate) else {
        return Ok(());
    };
    cluster.cmands.rotate(&mut cluster.env, node)
}
