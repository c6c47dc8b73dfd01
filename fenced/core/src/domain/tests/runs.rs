// SPDX-License-Identifier: GPL-2.0-only
//! One run at a time, whoever is the master.

use super::*;

/// How long an agent may take here, milliseconds.
const LIMIT_MS: u64 = 20_000;

impl Bus {
    /// The last run of one node against another wants to start an agent.
    pub(super) fn asks(&mut self, by: NodeId, victim: NodeId) {
        let run = self.runs[&(by, victim)];
        self.one(by, |domain, now, fx| {
            domain.handle_begin(now, victim, run, (LIMIT_MS, "off".into()), fx);
        });
    }

    /// n2, the master, has an agent under way against n3 when the daemon of n1 joins.
    fn master_changes() -> Self {
        let mut bus = Self::new();
        bus.nodes = 4;
        bus.cluster_join(&[1, 2, 3, 4]);
        bus.daemon_join(2);
        bus.daemon_join(4);
        bus.run();
        let member = bus.cluster.remove(&N3).unwrap();
        bus.cluster_view(vec![member]);
        assert_eq!(
            (&bus.fenced[..], &bus.begun[..]),
            (&[(N2, N3)][..], &[][..])
        );
        bus.asks(N2, N3);
        assert_eq!(bus.begun, [], "not before all know");
        bus.run();
        assert_eq!(bus.begun, [(N2, N3)]);
        bus.daemon_join(1);
        bus.run();
        bus.assert_agreed();
        assert_eq!(bus.domains[&N4].master(), Some(N1));
        bus
    }
}

const N4: NodeId = NodeId(4);

#[test]
fn a_new_master_waits_for_the_run_of_the_last_one() {
    let mut bus = Bus::master_changes();
    assert_eq!(bus.domains[&N1].wait(), Wait::Fencing);
    bus.advance(LIMIT_MS - 1);
    assert_eq!(bus.fenced, [(N2, N3)]);
    // It has two agents to run, and goes on as long as it says so.
    bus.asks(N2, N3);
    bus.run();
    bus.advance(LIMIT_MS - 1);
    bus.agent(N2, N3, true);
    bus.run();
    assert_eq!((bus.victims(N1), bus.fenced.len()), (vec![], 1));
}

#[test]
fn a_new_master_begins_when_the_last_one_has_failed_or_left() {
    let mut bus = Bus::master_changes();
    bus.agent(N2, N3, false);
    bus.run();
    assert_eq!(bus.fenced[1..], [(N1, N3)]);
    let mut bus = Bus::master_changes();
    bus.domains.remove(&N2);
    bus.group_depart(N2, Departure::Left);
    assert_eq!(bus.fenced[1..], [(N1, N3)]);
}

#[test]
fn a_master_that_wakes_after_its_time_starts_nothing() {
    let mut bus = Bus::master_changes();
    // Of n2 nothing is heard until the time is over.
    bus.now = bus.now.after(LIMIT_MS);
    bus.one(N1, |domain, now, fx| domain.handle_timeout(now, fx));
    assert_eq!(bus.fenced[1..], [(N1, N3)]);
    bus.asks(N1, N3);
    // Both say so at the same time: who took over comes first.
    bus.asks(N2, N3);
    bus.run();
    assert_eq!(bus.begun, [(N2, N3), (N1, N3)]);
    assert_eq!(bus.abandoned, [(N2, N3)]);
    bus.agent(N1, N3, true);
    bus.run();
    assert_eq!((bus.victims(N4), bus.fenced.len()), (vec![], 2));
}

#[test]
fn of_two_that_begin_at_once_the_first_counts() {
    let mut bus = Bus::new();
    bus.cluster_join(&[1, 2, 3]);
    bus.daemon_join(2);
    bus.run();
    let member = bus.cluster.remove(&N3).unwrap();
    bus.cluster_view(vec![member]);
    bus.daemon_join(1);
    bus.run();
    assert_eq!(bus.fenced, [(N2, N3), (N1, N3)]);
    bus.asks(N1, N3);
    bus.asks(N2, N3);
    bus.run();
    assert_eq!(bus.begun, [(N1, N3)]);
    assert_eq!(bus.abandoned, [(N2, N3)]);
    bus.agent(N1, N3, true);
    bus.run();
    assert_eq!((bus.victims(N2), bus.fenced.len()), (vec![], 2));
}

#[test]
fn what_a_master_began_that_is_off_itself_keeps_nobody_waiting() {
    let mut bus = Bus::new();
    bus.nodes = 5;
    bus.cluster_join(&[1, 2, 3, 4, 5]);
    for node in [1, 2, 4] {
        bus.daemon_join(node);
    }
    bus.run();
    let member = bus.cluster.remove(&N3).unwrap();
    bus.cluster_view(vec![member]);
    bus.asks(N1, N3);
    bus.run();
    bus.kill(1);
    bus.run();
    assert_eq!(
        bus.fenced,
        [(N1, N3), (N2, N1)],
        "the dead master comes first"
    );
    bus.agent(N2, N1, true);
    bus.run();
    assert_eq!(bus.fenced[2..], [(N2, N3)]);
}

#[test]
fn a_boot_accused_after_it_was_fenced_is_not_fenced_again() {
    for is_member in [false, true] {
        let mut bus = Bus::three();
        let member = bus.cluster[&N2];
        let accuse = Message::Accuse {
            node: N2,
            boot_id: Some(member.boot),
            reason: "its dlm_controld died".into(),
            request: 5,
        };
        if is_member {
            // Its silence has not been noticed when the agent ends.
            bus.pending.push_back((N3, accuse.clone()));
            bus.run();
        } else {
            bus.kill(2);
        }
        bus.agent(N1, N2, true);
        bus.run();
        bus.pending.push_back((N3, accuse));
        let message = bus.pending.pop_front().unwrap().1;
        bus.event(&Event::Message(N3, message));
        // The accuser waits until it was a victim and is none any more.
        assert_eq!(bus.victims(N3), [N2], "member: {is_member}");
        bus.run();
        bus.assert_agreed();
        assert_eq!((bus.victims(N3), bus.fenced.len()), (vec![], 1));
        bus.hears(N1, member);
        bus.run();
        assert_eq!(bus.victims(N3), [N2], "it is still watched");
    }
}

#[test]
fn what_a_master_that_hangs_does_not_begin_the_next_daemon_does() {
    let mut bus = Bus::new();
    bus.nodes = 4;
    bus.cluster_join(&[1, 2, 3, 4]);
    for node in [1, 2, 4] {
        bus.daemon_join(node);
    }
    bus.run();
    let member = bus.cluster.remove(&N3).unwrap();
    bus.cluster_view(vec![member]);
    let deputy_ms = bus.config(N1).deputy_ms;
    bus.advance(deputy_ms - 1);
    assert_eq!(bus.fenced, [(N1, N3)], "and it says nothing of it");
    bus.advance(1);
    assert_eq!(bus.fenced[1..], [(N2, N3)]);
    bus.asks(N2, N3);
    bus.run();
    // It cannot reach the device. n4 tries at once, and n2 again after the delay.
    bus.agent(N2, N3, false);
    bus.run();
    bus.advance(RETRY_DELAY_MS);
    assert_eq!(bus.fenced[2..], [(N4, N3), (N2, N3)]);
    bus.asks(N4, N3);
    bus.asks(N2, N3);
    bus.run();
    assert_eq!(bus.begun.last(), Some(&(N4, N3)));
    bus.asks(N1, N3);
    assert_eq!(bus.abandoned, [(N2, N3), (N1, N3)], "the master wakes");
    bus.agent(N4, N3, true);
    bus.run();
    assert_eq!((bus.victims(N1), bus.victims(N4)), (vec![], vec![]));
}

#[test]
fn the_word_of_a_master_that_wakes_does_not_end_the_run_of_who_took_over() {
    let mut bus = Bus::master_changes();
    bus.now = bus.now.after(LIMIT_MS);
    bus.one(N1, |domain, now, fx| domain.handle_timeout(now, fx));
    bus.asks(N1, N3);
    bus.run();
    bus.agent(N2, N3, true);
    bus.run();
    assert_eq!(
        bus.victims(N4),
        [N3],
        "n1 may have switched it off just now"
    );
    bus.agent(N1, N3, true);
    bus.run();
    assert_eq!(bus.victims(N4), []);
}

#[test]
fn a_node_opens_its_way_to_storage_when_all_hear_that_it_is_about_to() {
    let open = |number| {
        (
            N3,
            Message::Open {
                number,
                storage: None,
            },
        )
    };
    let mut bus = Bus::three();
    bus.pending.push_back(open(1));
    assert_eq!(bus.opened, []);
    bus.run();
    assert_eq!(bus.opened, [(N3, 1)], "and no other node");
    // It was stopped, and comes back while the others want it fenced.
    bus.pending.push_back((N1, accuse(3)));
    bus.pending.push_back(open(2));
    bus.run();
    assert_eq!(bus.opened.len(), 1);
}

#[test]
fn all_members_report_the_same_steps_and_failures() {
    let mut bus = Bus::master_changes();
    bus.agent(N2, N3, false);
    bus.run();
    let (node, step) = (N3, "off".to_owned());
    let run = RunId {
        by: N2,
        number: bus.runs[&(N2, N3)],
    };
    let error = bus.domains[&N2].effort(N3).unwrap().failure.clone();
    let expected = [
        Effect::Announced { node, run, step },
        Effect::Failed { node, run, error },
    ];
    assert_eq!(bus.progress[&N2], expected);
    assert_eq!(bus.progress[&N4], expected);
    assert_eq!(bus.progress[&N1], expected[1..], "joined during the step");
}

#[test]
fn a_wrong_password_costs_two_logins_a_minute_and_every_daemon_gets_its_turn() {
    let mut bus = Bus::new();
    (bus.nodes, bus.retry_ms_max) = (5, RETRY_MS_MAX);
    bus.cluster_join(&[1, 2, 3, 4, 5]);
    (1..=5).for_each(|node| bus.daemon_join(node));
    bus.run();
    bus.kill(5);
    let victim = NodeId(5);
    let mut logins = Vec::new();
    let mut second = |bus: &mut Bus| {
        for (by, _) in std::mem::take(&mut bus.fenced) {
            let run = bus.runs[&(by, victim)];
            bus.one(by, |domain, now, fx| {
                domain.handle_begin(now, victim, run, (45_000, String::new()), fx)
            });
        }
        bus.run();
        for (by, _) in std::mem::take(&mut bus.begun) {
            logins.push((bus.now.0 / 1000, by.0));
            bus.agent(by, victim, false);
        }
        bus.run();
        bus.advance(1000);
    };
    (0..200).for_each(|_| second(&mut bus));
    bus.pending.push_back((N1, accuse(5)));
    (0..2).for_each(|_| second(&mut bus));
    let (times, daemons): (Vec<u64>, Vec<u32>) = logins.into_iter().unzip();
    assert_eq!(times, [0, 1, 13, 43, 73, 103, 133, 163, 193, 201]);
    assert_eq!(daemons[..8], [1, 2, 3, 4, 1, 2, 3, 4]);
}
