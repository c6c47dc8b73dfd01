// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes vote, one is silent, and there is nobody to agree with.

use super::*;
use crate::turns::Attempt;
use crate::turns::GRACE_MS;

/// When the second turn of the preferred node opens: two head starts, and the allowance for drift.
const SECOND_TURN_MS: u64 = 10_001;

/// Two nodes in a view, each with its fence daemon.
pub(super) fn two() -> Bus {
    let mut bus = Bus::new();
    bus.nodes = 2;
    bus.cluster_join(&[1, 2]);
    bus.daemon_join(1);
    bus.daemon_join(2);
    bus.run();
    bus
}

pub(super) fn tie_with(bus: &Bus, node: NodeId) -> Tie {
    let member = bus.cluster[&node];
    Tie {
        view: bus.view,
        tag: 0,
        node,
        incarnation: Some(member.incarnation),
        boot_id: Some(member.boot),
        preferred: None,
        is_agreed: None,
        postponed_ms: 0,
        early_ms: 0,
        has_exited: false,
    }
}

/// cmand tells a node of a tie, as it does when a majority is gone.
pub(super) fn tell(bus: &mut Bus, node: NodeId, tie: Option<Tie>) {
    bus.one(node, |domain, now, fx| {
        domain.handle_quorum(now, tie.is_none(), fx);
        domain.handle_tie(now, tie, fx);
    });
}

/// The view without a node that was fenced.
pub(super) fn go_on_without(bus: &mut Bus, gone: NodeId, fencing: Fencing) {
    let member = bus.cluster.remove(&gone).unwrap();
    bus.domains.remove(&gone);
    bus.view += 1;
    let view = View {
        number: bus.view,
        tag: 0,
        members: bus.cluster.values().copied().collect(),
        joined: Vec::new(),
        departed: vec![Departed {
            member,
            why: Departure::NodeFailed,
            fenced: Some(fencing),
        }],
        quorate: true,
    };
    bus.event(&Event::View(view));
    let nodes: Vec<NodeId> = bus.domains.keys().copied().collect();
    for node in nodes {
        bus.one(node, |domain, now, fx| domain.handle_quorum(now, true, fx));
    }
}

#[test]
fn the_lower_id_fences_at_once_and_the_higher_one_later() {
    let mut bus = two();
    for (node, other) in [(N1, N2), (N2, N1)] {
        let tie = tie_with(&bus, other);
        tell(&mut bus, node, Some(tie));
    }
    assert_eq!(bus.fenced, [(N1, N2)]);
    assert_eq!(bus.domains[&N1].tie(), Some((N2, TieWait::Fencing)));
    assert_eq!(bus.domains[&N2].tie(), Some((N1, TieWait::Delay)));
    bus.advance(4999);
    assert_eq!(bus.fenced.len(), 1);
    bus.advance(1);
    assert_eq!(bus.fenced, [(N1, N2), (N2, N1)]);
}

#[test]
fn the_preferred_node_goes_first_whenever_a_maintenance_window_ends() {
    for postponed_ms in (500..40_000).step_by(500) {
        let mut bus = two();
        bus.advance(postponed_ms);
        for (node, other) in [(N2, N1), (N1, N2)] {
            let mut tie = tie_with(&bus, other);
            tie.postponed_ms = postponed_ms;
            tell(&mut bus, node, Some(tie));
        }
        (0..300).for_each(|_| bus.advance(100));
        assert_eq!(bus.fenced, [(N1, N2), (N2, N1)], "after {postponed_ms} ms");
    }
}

#[test]
fn who_is_spared_is_said_by_the_configuration() {
    let mut bus = two();
    for (node, yields_to) in [(N1, vec![N2]), (N2, vec![])] {
        let domain = bus.domains.get_mut(&node).unwrap();
        domain.group.config.yields_to = yields_to.into_iter().collect();
    }
    for (node, other) in [(N1, N2), (N2, N1)] {
        let tie = tie_with(&bus, other);
        tell(&mut bus, node, Some(tie));
    }
    assert_eq!(bus.fenced, [(N2, N1)]);
    bus.advance(5000);
    assert_eq!(bus.fenced[1..], [(N1, N2)]);
}

#[test]
fn the_preference_of_cmand_goes_before_the_configuration() {
    let mut bus = two();
    for (node, other) in [(N1, N2), (N2, N1)] {
        let tie = Tie {
            preferred: Some(N2),
            ..tie_with(&bus, other)
        };
        tell(&mut bus, node, Some(tie));
    }
    assert_eq!(bus.fenced, [(N2, N1)]);
}

#[test]
fn what_fencing_made_possible_is_recorded_and_not_done_again() {
    let mut bus = two();
    let tie = tie_with(&bus, N2);
    let member = bus.cluster[&N2];
    tell(&mut bus, N1, Some(tie));
    bus.agent(N1, N2, false);
    assert_eq!(bus.broken, [], "it failed");
    bus.advance(SECOND_TURN_MS);
    assert_eq!(bus.fenced.len(), 2, "and is tried again");
    bus.agent(N1, N2, true);
    let fencing = Fencing {
        by: N1,
        at: 1000,
        method: Some(0),
    };
    assert_eq!(bus.broken, [(N1, tie, fencing)]);
    assert_eq!(bus.spared, []);
    go_on_without(&mut bus, N2, fencing);
    tell(&mut bus, N1, None);
    bus.advance(60_000);
    assert_eq!(bus.victims(N1), []);
    assert_eq!(bus.fenced.len(), 2, "nobody is fenced again for it");
    let domain = &bus.domains[&N1];
    assert_eq!(domain.state().view, bus.view, "others may recover");
    assert_eq!(domain.ended().collect::<Vec<_>>(), [(N2, member.boot)]);
}

#[test]
fn a_tie_that_is_over_spares_the_node() {
    let mut bus = two();
    let tie = tie_with(&bus, N2);
    tell(&mut bus, N1, Some(tie));
    tell(&mut bus, N1, None);
    assert_eq!(bus.spared, [(N1, N2)]);
    bus.agent(N1, N2, true);
    assert_eq!(bus.broken, [], "a late word counts for nothing");
    // Told again it is another tie.
    tell(&mut bus, N1, Some(tie));
    assert_eq!(bus.fenced.len(), 2);
}

#[test]
fn what_only_cuts_off_from_storage_decides_nothing() {
    let mut bus = two();
    bus.success.cut_off = Some(CutOff::Fenced);
    let tie = tie_with(&bus, N2);
    tell(&mut bus, N1, Some(tie));
    bus.agent(N1, N2, true);
    assert_eq!(bus.broken, []);
    bus.advance(SECOND_TURN_MS);
    assert_eq!(bus.fenced.len(), 2);
}

#[test]
fn a_victim_that_was_just_fenced_is_not_fenced_for_the_tie() {
    for (late_ms, again) in [(900, false), (1000, true)] {
        let mut bus = two();
        bus.pending.push_back((N1, accuse(2)));
        bus.run();
        assert_eq!(bus.fenced, [(N1, N2)]);
        bus.agent(N1, N2, true);
        // Its word does not come back: one of the two members is dead.
        bus.pending.clear();
        bus.advance(late_ms);
        let tie = tie_with(&bus, N2);
        tell(&mut bus, N1, Some(tie));
        assert_eq!(bus.broken.len(), usize::from(!again), "after {late_ms} ms");
        assert_eq!(bus.fenced.len(), 1 + usize::from(again));
    }
}

/// n1 went on because n2 was said to be fenced, and hears it: n2 is a victim, and in a tie again.
fn deceived() -> (Bus, Tie) {
    let mut bus = two();
    let (member, tie) = (bus.cluster[&N2], tie_with(&bus, N2));
    let fencing = Fencing {
        by: N1,
        at: 1,
        method: Some(0),
    };
    go_on_without(&mut bus, N2, fencing);
    bus.hears(N1, member);
    let view = bus.view;
    (bus, Tie { view, ..tie })
}

#[test]
fn a_node_that_is_fenced_for_a_second_tie_is_a_victim_no_longer() {
    for is_acknowledged in [false, true] {
        let (mut bus, tie) = deceived();
        tell(&mut bus, N1, Some(tie));
        bus.run();
        assert_eq!((bus.victims(N1), bus.fenced.len()), (vec![N2], 1));
        if is_acknowledged {
            bus.one(N1, |domain, _, fx| {
                assert!(domain.acknowledge_in_tie(N2, 2, fx));
            });
        } else {
            bus.agent(N1, N2, true);
        }
        bus.run();
        tell(&mut bus, N1, None);
        bus.advance(60_000);
        assert_eq!((bus.victims(N1), bus.fenced.len()), (vec![], 1));
    }
}

#[test]
fn a_run_that_a_heartbeat_has_refuted_breaks_no_tie() {
    let (mut bus, tie) = deceived();
    bus.run();
    bus.agent(N1, N2, true);
    bus.run();
    tell(&mut bus, N1, Some(tie));
    assert_eq!((bus.broken.len(), bus.fenced.len()), (0, 2));
}

#[test]
fn a_run_against_a_victim_is_waited_for() {
    for success in [true, false] {
        let mut bus = two();
        bus.pending.push_back((N1, accuse(2)));
        bus.run();
        bus.asks(N1, N2);
        bus.run();
        let tie = tie_with(&bus, N2);
        tell(&mut bus, N1, Some(tie));
        bus.advance(5000);
        assert_eq!(bus.fenced.len(), 1, "one agent at a time against a node");
        bus.agent(N1, N2, success);
        bus.advance(0);
        assert_eq!(bus.fenced.len(), 1, "it is the other node's turn");
        bus.advance(SECOND_TURN_MS - 5000);
        assert_eq!(bus.broken.len(), usize::from(success));
        assert_eq!(bus.fenced.len(), 1 + usize::from(!success));
    }
}

#[test]
fn an_agent_that_was_only_announced_does_not_hold_up_a_tie() {
    let mut bus = two();
    bus.pending.push_back((N1, accuse(2)));
    bus.run();
    bus.asks(N1, N2);
    // Nothing is delivered any more.
    bus.pending.clear();
    let tie = tie_with(&bus, N2);
    tell(&mut bus, N1, Some(tie));
    assert_eq!(bus.fenced.len(), 2);
    assert_eq!(bus.begun, []);
    // The run of the tie may start its agent without being announced.
    bus.asks(N1, N2);
    assert_eq!(bus.begun, [(N1, N2)]);
    assert!(bus.pending.is_empty());
    bus.agent(N1, N2, true);
    assert_eq!(bus.broken.len(), 1);
}

#[test]
fn another_daemons_agent_against_the_node_of_a_tie_is_waited_for() {
    let mut bus = Bus::three();
    bus.pending.push_back((N1, accuse(3)));
    bus.run();
    let begin = Message::Begin {
        node: N3,
        run: 7,
        limit_ms: 12_000,
        instead_of: None,
        doing: String::new(),
    };
    bus.one(N1, |domain, now, fx| {
        domain.handle_message(now, N2, begin, fx)
    });
    let before = bus.fenced.len();
    let tie = tie_with(&bus, N3);
    tell(&mut bus, N1, Some(tie));
    bus.advance(11_999);
    assert_eq!(bus.fenced.len(), before);
    bus.advance(1);
    assert_eq!(bus.fenced.len(), before + 1);
}

#[test]
fn a_node_that_was_in_no_view_fences_only_for_an_operator() {
    let tie = Tie {
        view: 0,
        tag: 0,
        node: N2,
        incarnation: None,
        boot_id: None,
        preferred: None,
        is_agreed: None,
        postponed_ms: 0,
        early_ms: 0,
        has_exited: false,
    };
    let begin = || {
        let mut bus = Bus::new();
        bus.nodes = 2;
        bus.clean_start = false;
        let domain = Domain::new(bus.config(N1));
        bus.domains.insert(N1, domain);
        bus.cluster.insert(N1, bus.new_member(1));
        tell(&mut bus, N1, Some(tie));
        bus.advance(3_600_000);
        assert_eq!(bus.fenced, []);
        assert_eq!(bus.domains[&N1].tie(), Some((N2, TieWait::Operator)));
        bus
    };
    let mut bus = begin();
    bus.one(N1, |domain, now, fx| {
        assert!(!domain.fence_in_tie(now, N3, fx), "it is in no tie");
        assert!(domain.fence_in_tie(now, N2, fx));
    });
    assert_eq!(bus.fenced, [(N1, N2)]);
    bus.agent(N1, N2, true);
    assert_eq!(bus.broken.len(), 1);
    let mut bus = begin();
    bus.one(N1, |domain, _, fx| {
        assert!(domain.acknowledge_in_tie(N2, 7, fx));
    });
    let (_, _, fencing) = bus.broken[0];
    assert_eq!((fencing.method, fencing.at), (None, 7));
    // The domain is founded in the view that follows: the other node was never seen, and is known
    // to be off.
    let unseen = Member::unseen(N2);
    bus.cluster.insert(N2, unseen);
    bus.domains.insert(N2, Domain::new(bus.config(N2)));
    go_on_without(&mut bus, N2, fencing);
    bus.group_join(&[N1]);
    bus.run();
    bus.advance(60_000);
    assert!(bus.domains[&N1].is_known());
    assert_eq!(bus.victims(N1), []);
    assert_eq!(bus.domains[&N1].ended().count(), 0);
}

/// Both nodes are in a tie, n2 since `late_ms` after n1, and their attempts fail after `fails_ms`.
/// Returns when each attempt of two minutes started, and on which node.
fn attempts_in_an_outage(late_ms: u64, fails_ms: [u64; 2]) -> Vec<(u64, NodeId)> {
    let mut bus = two();
    let attempt = Attempt {
        limit_ms: 4000,
        ..Attempt::default()
    };
    for domain in bus.domains.values_mut() {
        domain.group.config.tie.head_start_ms = None;
        domain.group.config.tie.attempts = [(N1, attempt), (N2, attempt)].into();
    }
    let mut starts: Vec<(u64, NodeId)> = Vec::new();
    for ms in (0..120_000).step_by(100) {
        for (node, other, notices_ms, fails_ms) in
            [(N1, N2, 0, fails_ms[0]), (N2, N1, late_ms, fails_ms[1])]
        {
            if ms == notices_ms {
                let tie = tie_with(&bus, other);
                tell(&mut bus, node, Some(tie));
            }
            if starts
                .iter()
                .any(|(at, by)| (at + fails_ms, *by) == (ms, node))
            {
                bus.agent(node, other, false);
            }
        }
        bus.advance(0);
        starts.extend(bus.fenced.drain(..).map(|(by, _)| (ms, by)));
        bus.now = bus.now.after(100);
    }
    starts
}

#[test]
fn no_attempt_starts_while_one_of_the_other_node_may_take_effect() {
    for late_ms in [0, 400, 1000] {
        for fails_ms in [[100, 100], [4000, 4000], [100, 4000], [2300, 700]] {
            let starts = attempts_in_an_outage(late_ms, fails_ms);
            let changes = starts.windows(2).filter(|pair| pair[0].1 != pair[1].1);
            let gaps: Vec<u64> = changes.map(|pair| pair[1].0 - pair[0].0).collect();
            assert!(gaps.len() >= 8, "both keep trying: {starts:?}");
            assert!(gaps.iter().all(|gap| *gap > 4000), "{starts:?}");
        }
    }
}

#[test]
fn a_daemon_that_slept_through_its_turn_waits_for_the_next_one_unless_an_operator_asks() {
    let mut bus = two();
    let tie = tie_with(&bus, N1);
    tell(&mut bus, N2, Some(tie));
    bus.advance(5000 + GRACE_MS + 1);
    assert_eq!(bus.fenced, []);
    assert!(bus.domains[&N2].next_timeout() > Some(Instant(SECOND_TURN_MS)));
    bus.one(N2, |domain, now, fx| {
        assert!(domain.fence_in_tie(now, N1, fx));
    });
    assert_eq!(bus.fenced, [(N2, N1)]);
}

#[test]
fn a_daemon_that_restarts_in_a_tie_keeps_its_role_and_its_turns() {
    let mut bus = two();
    let tie = tie_with(&bus, N2);
    let second = Tie {
        preferred: Some(N2),
        ..tie
    };
    tell(&mut bus, N1, Some(second));
    bus.advance(2000);
    let start = bus.domains[&N1].tie_start();
    let restart = |bus: &mut Bus| {
        let mut domain = Domain::new(bus.config(N1));
        domain.resume_tie(start);
        bus.domains.insert(N1, domain);
    };
    restart(&mut bus);
    tell(&mut bus, N1, Some(second));
    assert_eq!(bus.fenced, []);
    assert_eq!(bus.domains[&N1].next_timeout(), Some(Instant(5000)));
    // A tie that was over meanwhile is forgotten.
    restart(&mut bus);
    tell(&mut bus, N1, None);
    tell(&mut bus, N1, Some(tie));
    assert_eq!(bus.fenced, [(N1, N2)]);
}

#[test]
fn a_tie_is_reported_once_with_the_delay_until_the_first_turn() {
    for (own, node, delay_ms) in [(N1, N2, 0), (N2, N1, 5000)] {
        let mut bus = two();
        let tie = Some(tie_with(&bus, node));
        tell(&mut bus, own, tie);
        tell(&mut bus, own, tie);
        assert_eq!(bus.progress[&own], [Effect::TieOpened { node, delay_ms }]);
    }
}

#[test]
fn nobody_waits_for_a_turn_against_a_peer_whose_cmand_has_exited() {
    let mut bus = two();
    let tie = Tie {
        has_exited: true,
        ..tie_with(&bus, N1)
    };
    tell(&mut bus, N2, Some(tie));
    assert_eq!(bus.fenced, [(N2, N1)]);
    bus.agent(N2, N1, false);
    bus.advance(RETRY_DELAY_MS);
    assert_eq!(bus.fenced.len(), 2);
}

#[test]
fn an_off_allows_one_attempt_out_of_turn_and_the_turns_count_from_the_regular_timeout() {
    let mut bus = two();
    bus.one(N2, |domain, now, fx| domain.set_off(now, [N1].into(), fx));
    let tie = Tie {
        early_ms: 750,
        ..tie_with(&bus, N1)
    };
    tell(&mut bus, N2, Some(tie));
    assert!(bus.fenced == [(N2, N1)] && bus.domains[&N2].is_out_of_turn(N1));
    bus.agent(N2, N1, false);
    bus.advance(5749);
    assert_eq!(bus.fenced.len(), 1);
    bus.advance(1);
    assert!(bus.fenced.len() == 2 && !bus.domains[&N2].is_out_of_turn(N1));
}
