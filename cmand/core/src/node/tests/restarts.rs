// SPDX-License-Identifier: GPL-2.0-only
//! A second boot of a member: its reboot, or a copy of its machine.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::address;
use super::cluster::first;
use super::scenarios::whole;
use crate::BootId;
use crate::Core;
use crate::Effect;
use crate::NodeId;

const INTERVAL_MS: u64 = DETECTION_MS / 8;
const N3: NodeId = NodeId(3);

/// The boot of n3 in the last view of n1.
fn boot_of_n3(cluster: &Cluster) -> Option<BootId> {
    let members = &cluster.history.last_view(1).members;
    let n3 = members.iter().find(|member| member.node == N3);
    n3.map(|member| member.boot)
}

/// Runs the cluster beside a copy of n3 that gets all packets for n3's address.
fn run_with_copy(cluster: &mut Cluster, copy: &mut Core, ms: u64) {
    cluster.cut.extend([(NodeId(1), N3), (NodeId(2), N3)]);
    cluster.record = true;
    for _ in 0..ms / 5 {
        cluster.run(5);
        let mut effects = Vec::new();
        copy.handle_timeout(cluster.now, &mut effects);
        for (from, to, bytes) in std::mem::take(&mut cluster.recorded) {
            if to == N3 {
                copy.handle_datagram(cluster.now, first(address(from)), &bytes, &mut effects);
            }
        }
        while let Some(effect) = effects.pop() {
            match effect {
                Effect::Send { to, bytes } => {
                    let peer = NodeId(if to == first(address(NodeId(1))) {
                        1
                    } else {
                        2
                    });
                    cluster.inject(N3, peer, bytes);
                }
                Effect::Remember(write) => copy.stored(cluster.now, Ok(write), &mut effects),
                _ => {}
            }
        }
    }
}

#[test]
fn a_member_that_reboots_is_replaced_within_two_intervals_of_its_start() {
    for phase_ms in (0..INTERVAL_MS).step_by(20) {
        let mut cluster = whole(3);
        cluster.run(DETECTION_MS + phase_ms);
        let old = boot_of_n3(&cluster);
        cluster.reset(3);
        cluster.run(3 * INTERVAL_MS);
        cluster.start(N3);
        let is_replaced = |cluster: &Cluster| ![None, old].contains(&boot_of_n3(cluster));
        let took_ms = cluster.run_until(DETECTION_MS, is_replaced).unwrap();
        assert!(took_ms <= 2 * INTERVAL_MS, "{took_ms} ms at {phase_ms}");
    }
}

#[test]
fn a_copy_joins_only_after_the_original_has_stopped() {
    let mut cluster = whole(3);
    let mut config = cluster.config(N3);
    config.boot = BootId([9; 16]);
    let mut copy = Core::new(config, cluster.now);
    run_with_copy(&mut cluster, &mut copy, 5 * DETECTION_MS);
    assert_eq!(boot_of_n3(&cluster), None, "the original is still a victim");
    cluster.reset(3);
    run_with_copy(&mut cluster, &mut copy, DETECTION_MS);
    assert_eq!(boot_of_n3(&cluster), Some(BootId([9; 16])));
}
