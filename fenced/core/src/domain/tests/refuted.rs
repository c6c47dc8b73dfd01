// SPDX-License-Identifier: GPL-2.0-only
//! Methods that report a false success, and daemons whose methods fail.

use super::*;

/// n3 is a victim, and n2 has seen it survive its first method.
fn refuted() -> Bus {
    let mut bus = Bus::three();
    bus.event(&Event::Message(N1, accuse(3)));
    bus.one(N2, |domain, _, fx| domain.handle_refuted(N3, 0, fx));
    bus.run();
    bus
}

fn is_refuted(bus: &Bus, on: NodeId) -> bool {
    assert!(!bus.domains[&on].is_refuted(N3, 1));
    bus.domains[&on].is_refuted(N3, 0)
}

#[test]
fn no_daemon_uses_a_refuted_method_against_that_boot() {
    let mut bus = refuted();
    bus.kill(3);
    bus.advance(3_600_000);
    assert!(is_refuted(&bus, N1) && is_refuted(&bus, N2));
}

#[test]
fn a_refutation_without_a_boot_does_not_apply_to_a_known_boot() {
    let mut bus = Bus::three();
    bus.kill(3);
    let message = Message::End {
        node: N3,
        run: 0,
        why: String::new(),
        suspended: [0].into(),
        boot_id: None,
    };
    bus.event(&Event::Message(N2, message));
    assert!(!is_refuted(&bus, N1));
}

#[test]
fn the_next_boot_gets_all_methods() {
    let mut bus = refuted();
    bus.kill(3);
    bus.cluster_join(&[3]);
    bus.kill(3);
    assert_eq!(bus.victims(N1), [N3]);
    assert!(!is_refuted(&bus, N1));
}

#[test]
fn the_node_behind_the_wrong_plug_learns_of_it_before_it_can_fence() {
    let mut bus = refuted();
    bus.kill(1);
    bus.run();
    bus.cluster_join(&[1]);
    bus.daemon_join(1);
    while !bus.domains[&N1].is_known() {
        let (from, message) = bus.pending.pop_front().unwrap();
        bus.event(&Event::Message(from, message));
    }
    assert!(is_refuted(&bus, N1));
}

#[test]
fn a_push_or_an_operators_request_allows_the_method_again() {
    let mut bus = refuted();
    let config = bus.config(N1);
    bus.one(N1, |domain, now, fx| domain.reconfigure(now, config, fx));
    assert!(!is_refuted(&bus, N1) && is_refuted(&bus, N2));
    bus.event(&Event::Message(N1, accuse(3)));
    assert!(!is_refuted(&bus, N2));
}

#[test]
fn the_next_daemon_tries_at_once_after_a_failure_and_then_leaves_it_to_the_master() {
    let mut bus = Bus::three();
    bus.kill(3);
    bus.agent(N1, N3, false);
    bus.run();
    assert_eq!(bus.fenced, [(N1, N3), (N2, N3)]);
    bus.agent(N2, N3, false);
    bus.run();
    bus.advance(RETRY_DELAY_MS);
    assert_eq!(bus.fenced, [(N1, N3), (N2, N3), (N1, N3)]);
}
