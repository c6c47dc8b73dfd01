// SPDX-License-Identifier: GPL-2.0-only
//! The drills that follow docs/maintenance.md and docs/lost-quorum.md.

use cmand_core::{NodeId, RememberedConfig, Ties};
use fenced_core::node::Request;

use super::script::{Script, all_but, is_majority, members, only_if};
use crate::cluster::Cluster;
use crate::coverage::input;
use crate::env::machine::Disk;
use crate::file::{DETECTION_MS, File};

/// A node is unplugged in a window, which ends as soon as the cable is back. Nobody notices.
pub(super) fn window(script: &mut Script, cluster: &mut Cluster, node: u32) -> Option<()> {
    let fencing = &cluster.env.plan.fencing;
    only_if(!fencing.has_watchdog || fencing.pill_disks > 0)?;
    let (all, other) = (all_but(cluster, &[]), all_but(cluster, &[node])[0]);
    let (ring, random) = (cluster.groupds.ring(node), &mut cluster.env.random);
    let (outage_ms, expires) = (random.within(3_000, 10_000), random.percent(50));
    let window_ms = if expires {
        (outage_ms + 5_100) * 106 / 100
    } else {
        60_000
    };
    script.set_window(other, random.percent(50).then_some(node), window_ms);
    script.wait(1_000);
    script.run(move |it| it.env.network.set_side(node, 1));
    script.wait(random.below(2_000));
    // A side without quorum refuses this, even if it has not noticed the partition yet.
    let sides = [
        (node, other, vec![node]),
        (other, node, all_but(cluster, &[node])),
    ];
    for (on, target, _) in sides.into_iter().filter(|it| !is_majority(cluster, &it.2)) {
        script.run(move |it| {
            let request = Request::Fence {
                node: NodeId(target),
                boot_id: None,
                reason: "drill".into(),
            };
            it.fenceds.ask_fenced(&mut it.env, on, request);
        });
    }
    script.wait(outage_ms + 2_000);
    script.run(|it| it.env.reconnect());
    if !expires {
        script.set_window(other, None, 0);
    }
    script.recover_sparing(cluster, &all);
    script.require(
        "the clients of groupd see a failure in a window",
        move |it| it.groupds.ring(node) == ring,
    );
    Some(())
}

/// `quorum unblock` starts the cluster without a node. The next start waits for that node again.
pub(super) fn unblock(script: &mut Script, cluster: &mut Cluster, node: u32) -> Option<()> {
    let others = all_but(cluster, &[node]);
    only_if(cluster.env.file_of(1).wait_for_all && is_majority(cluster, &others))?;
    let first = others[0];
    script.each(&all_but(cluster, &[]), Cluster::power_off);
    script.each(&others, Cluster::boot);
    script.wait(2 * DETECTION_MS);
    script.attempt(move |it| it.cmands.unblock(&mut it.env, first));
    script.until(move |it| members(it, first).is_some());
    script.recover();
    script.shut_down(&others);
    script.each(&[first], Cluster::boot);
    script.wait(2 * DETECTION_MS);
    script.each(&[node], Cluster::power_off);
    script.each(&others, Cluster::boot);
    script.wait(5 * DETECTION_MS);
    Some(())
}

/// A node is down while the others install more views, and then they all lose power.
fn miss_views(script: &mut Script, node: u32, others: &[u32]) {
    script.shut_down(&[node]);
    if let [_, .., last] = *others {
        script.shut_down(&[last]);
        script.each(&[last], Cluster::boot);
    }
    script.wait(6 * DETECTION_MS);
    script.each(others, Cluster::power_off);
}

/// `fence_tool ack` starts the one of two nodes that did not run last.
pub(super) fn start_alone(script: &mut Script, cluster: &mut Cluster, node: u32) -> Option<()> {
    let others = all_but(cluster, &[node]);
    let has_rule = matches!(
        cluster.env.file_of(1).ties(),
        Ties::Fencing | Ties::Witness(_)
    );
    only_if(
        has_rule
            && others.len() == 1
            && !is_majority(cluster, &others)
            && !is_majority(cluster, &[node]),
    )?;
    miss_views(script, node, &others);
    script.each(&[node], Cluster::boot);
    script.wait(5 * DETECTION_MS);
    script.run(move |it| {
        let request = Request::Acknowledge {
            node: NodeId(others[0]),
            is_alive: false,
            at: 0,
        };
        it.fenceds.ask_fenced(&mut it.env, node, request);
    });
    script.until(move |it| it.is_locking(node));
    Some(())
}

/// All nodes but an outdated one are lost. It gets all votes, by `config accept` or by
/// `corosync adopt`, and new machines without votes replace the others.
pub(super) fn remove_lost_nodes(
    script: &mut Script,
    cluster: &mut Cluster,
    node: u32,
) -> Option<()> {
    only_if(!is_majority(cluster, &[node]))?;
    let (others, adopts) = (all_but(cluster, &[node]), cluster.env.random.percent(50));
    let mut file = File::plain(cluster.env.plan.nodes, false);
    file.version = cluster.env.file_of(node).version + 1;
    file.votes.extend(others.iter().map(|it| (NodeId(*it), 0)));
    let file = cluster.env.add_file(node, file);
    miss_views(script, node, &others);
    script.each(&others, move |it, lost| {
        it.env.machines[lost].disk = Disk {
            file,
            ..Disk::default()
        }
    });
    script.run(move |it| {
        let disk = &mut it.env.machines[node].disk;
        disk.file = file;
        if adopts {
            (disk.memory.1, disk.half, disk.open) = (RememberedConfig::Nothing, None, None);
        }
        it.boot(node);
    });
    script.wait(DETECTION_MS);
    if !adopts {
        script.attempt(move |it| {
            it.cmands.call(&mut it.env, node, |core, now, fx| {
                input!(core, accept_config(now, fx))
            })
        });
    }
    script.until(move |it| members(it, node).is_some());
    Some(())
}
