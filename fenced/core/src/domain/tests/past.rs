// SPDX-License-Identifier: GPL-2.0-only
//! The history: who fenced whom, and what failed before.

use super::*;
use crate::victim::Reason;

/// Entries in short: node, how, by whom, and whether it was refuted.
fn past(bus: &Bus, node: NodeId) -> Vec<(NodeId, How, NodeId, bool)> {
    let past = bus.domains[&node].past();
    let short = past.map(|entry| {
        let record = &entry.record;
        (entry.node, record.how, record.by, entry.is_refuted)
    });
    short.collect()
}

#[test]
fn all_daemons_have_the_same_past_and_who_comes_later_too() {
    let mut bus = Bus::three();
    bus.advance(50);
    let member = bus.cluster[&N2];
    bus.kill(2);
    bus.advance(700);
    bus.agent(N1, N2, true);
    bus.run();
    let entry = bus.domains[&N3].past().next().unwrap().clone();
    assert_eq!(entry.reason, Reason::Failed);
    assert_eq!(entry.record.took_ms, Some(700));
    // An operator has the next one off, and the first is heard again.
    bus.pending.push_back((N1, accuse(3)));
    let acknowledge = Message::Acknowledge {
        node: N3,
        at: 5,
        request: 1,
    };
    bus.pending.push_back((N1, acknowledge));
    bus.run();
    bus.hears(N1, member);
    bus.run();
    let all = [(N2, How::Agent, N1, true), (N3, How::Override, N1, false)];
    assert_eq!(past(&bus, N1), all);
    assert_eq!(past(&bus, N3), all);
    // One that was away, and one that knew nothing.
    bus.kill_daemon(N3);
    bus.kept.remove(&N3);
    bus.daemon_join(3);
    bus.run();
    assert_eq!(past(&bus, N3), all);
    // All are away, and only one has kept it.
    bus.kept.remove(&N1);
    bus.daemons_restart(&[1, 3]);
    bus.run();
    assert_eq!(
        (past(&bus, N1), past(&bus, N3)),
        (all.to_vec(), all.to_vec())
    );
}

#[test]
fn a_boot_accused_after_it_was_fenced_has_one_entry() {
    let mut bus = Bus::three();
    let member = bus.fenced_member();
    bus.pending.push_back((
        N3,
        Message::Accuse {
            node: N2,
            boot_id: Some(member.boot),
            reason: "its dlm_controld died".into(),
            request: 5,
        },
    ));
    bus.run();
    assert_eq!(bus.victims(N1), []);
    assert_eq!(past(&bus, N1), [(N2, How::Agent, N1, false)]);
}

#[test]
fn all_daemons_know_what_is_done_and_what_failed() {
    let mut bus = Bus::three();
    bus.kill(2);
    bus.asks(N1, N2);
    bus.run();
    let effort = |bus: &Bus, node: NodeId| bus.domains[&node].effort(N2).cloned().unwrap();
    let (by, doing) = (Some(N1), "off".to_owned());
    assert_eq!((effort(&bus, N3).by, effort(&bus, N3).doing), (by, doing));
    bus.agent(N1, N2, false);
    bus.run();
    for node in [N1, N3] {
        let effort = effort(&bus, node);
        assert_eq!((&*effort.doing, &*effort.failure), ("", "no answer"));
    }
    // A run that never had an agent to announce says why, and not again.
    let mut bus = Bus::three();
    bus.kill(2);
    bus.agent(N1, N2, false);
    assert_eq!(bus.pending.len(), 1);
    bus.run();
    assert_eq!(effort(&bus, N3).failure, "no answer");
    bus.advance(RETRY_DELAY_MS);
    bus.agent(N1, N2, false);
    assert!(bus.pending.is_empty());
}

#[test]
fn the_history_keeps_the_first_reason_of_a_node_that_fails_while_it_is_fenced() {
    let mut bus = Bus::three();
    let why = "dlm_controld ended with lockspaces".to_owned();
    let accuse = Message::Accuse {
        node: N2,
        boot_id: None,
        reason: why.clone(),
        request: 0,
    };
    bus.pending.push_back((N2, accuse));
    bus.run();
    bus.kill(2);
    // A daemon that joins meanwhile has the same history.
    bus.kill_daemon(N3);
    bus.daemon_join(3);
    bus.run();
    bus.agent(N1, N2, true);
    bus.run();
    for node in [N1, N3] {
        let reasons = bus.domains[&node].past().map(|entry| entry.reason.clone());
        assert!(reasons.eq([Reason::Accused(why.clone())]));
    }
}

#[test]
fn a_pause_and_an_announced_agent_have_known_ends() {
    let mut bus = Bus::three();
    bus.kill(2);
    bus.asks(N1, N2);
    bus.run();
    let until = bus.domains[&N3].group.replica().claims()[&N2].until;
    assert_eq!(
        bus.domains[&N3].timed_wait(N2),
        Some((Wait::Fencing, until))
    );
    bus.agent(N1, N2, false);
    bus.run();
    let retry = bus.now.after(RETRY_DELAY_MS);
    assert_eq!(bus.domains[&N1].timed_wait(N2), Some((Wait::Delay, retry)));
    bus.one(N1, |domain, now, fx| domain.handle_quorum(now, false, fx));
    assert_eq!(bus.domains[&N1].timed_wait(N2), None);
}
