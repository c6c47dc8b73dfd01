// SPDX-License-Identifier: GPL-2.0-only
//! Power methods that switch the wrong node, or the right one too late.

use super::*;

/// n3 is a victim, and n2 has seen it survive its first method.
fn refuted() -> Bus {
    let mut bus = Bus::three();
    bus.event(&Event::Message(N1, accuse(3)));
    bus.one(N2, |it, now, fx| it.handle_refuted(now, N3, 0, fx));
    bus.run();
    bus
}

fn is_suspended(bus: &Bus, on: NodeId) -> bool {
    assert!(!bus.domains[&on].is_suspended(bus.now, N3, 1));
    bus.domains[&on].is_suspended(bus.now, N3, 0)
}

#[test]
fn a_method_that_harms_no_other_node_is_repeated() {
    let mut bus = refuted();
    bus.kill(3);
    bus.run();
    assert!(!is_suspended(&bus, N1) && !is_suspended(&bus, N2));
}

#[test]
fn a_method_is_suspended_while_quorum_is_lost() {
    let mut bus = refuted();
    for is_quorate in [false, true, false] {
        bus.one(N2, |it, now, fx| it.handle_quorum(now, is_quorate, fx));
        assert_eq!(is_suspended(&bus, N2), !is_quorate);
    }
    bus.advance(crate::domain::miswired::REBOOT_MS);
    assert!(!is_suspended(&bus, N2), "quorum may need the reset");
}

#[test]
fn the_node_that_was_reset_learns_of_the_suspension_before_it_can_fence() {
    let mut bus = refuted();
    bus.kill(1);
    bus.run();
    bus.cluster_join(&[1]);
    bus.daemon_join(1);
    while !bus.domains[&N1].is_known() {
        let (from, message) = bus.pending.pop_front().unwrap();
        bus.event(&Event::Message(from, message));
    }
    assert!(is_suspended(&bus, N1));
}

#[test]
fn a_suspension_ends_with_a_push_or_the_victims_reboot() {
    let mut bus = refuted();
    bus.kill(1);
    bus.run();
    assert!(is_suspended(&bus, N3));
    let config = bus.config(N3);
    bus.one(N3, |it, now, fx| it.reconfigure(now, config, fx));
    assert!(!is_suspended(&bus, N3));
    bus.kill(3);
    assert!(is_suspended(&bus, N2));
    bus.cluster_join(&[3]);
    bus.run();
    assert!(!is_suspended(&bus, N2));
}

#[test]
fn a_failure_counts_while_the_victim_is_believed_to_be_fenced() {
    let mut bus = Bus::three();
    let victim = bus.cluster[&N3];
    bus.kill(3);
    bus.agent(N1, N3, true);
    bus.run();
    bus.kill(2);
    bus.cluster.insert(N3, victim);
    bus.view_joined(vec![N3]);
    bus.one(N1, |it, now, fx| it.handle_refuted(now, N3, 0, fx));
    assert!(is_suspended(&bus, N1));
}

#[test]
fn a_node_that_outran_its_fencing_gets_time_to_rejoin_once_more() {
    let mut bus = Bus::three();
    bus.kill(3);
    let run = bus.runs[&(N1, N3)];
    bus.one(N1, |it, now, fx| {
        it.handle_begin(now, N3, run, (60_000, String::new()), fx)
    });
    bus.run();
    bus.advance(2000);
    bus.cluster_join(&[3]);
    bus.kill(3);
    bus.advance(3999);
    assert_eq!(bus.fenced.len(), 1);
    bus.advance(1);
    assert_eq!(bus.fenced.len(), 2);
}
