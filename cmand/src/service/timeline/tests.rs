// SPDX-License-Identifier: GPL-2.0-only
//! From local events to the merged timeline. In every test, n3 fails and n1 and n2 survive.

use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::events::Kind::*;
use cmand_client::BootId;
use cmand_client::Departed;
use cmand_client::Departure;
use cmand_client::Incarnation;
use cmand_client::Member;

use super::incident::EVENT_LIMIT;
use super::incident::QUIET_MS;
use super::*;

/// Relative to `clock`, n3 is reachable from 100, silent from 1000, and removed at 2010.
fn incident(me: u32, clock: u64, events: &[(u64, Kind)]) -> Incident {
    let member = |id| Member {
        node: NodeId(id),
        incarnation: Incarnation(1),
        boot: BootId([1; 16]),
    };
    let view = cmand_core::View {
        number: 8,
        tag: 0,
        members: vec![member(1), member(2)],
        joined: Vec::new(),
        departed: vec![Departed {
            member: member(3),
            why: Departure::NodeFailed,
            fenced: None,
        }],
        quorate: true,
    };
    let (mut contacts, node, silent_ms) = (Contacts::default(), NodeId(3), 1000);
    contacts.record(clock + 100, &cmand_core::Event::NodeReachable { node });
    contacts.record(
        clock + 2000,
        &cmand_core::Event::NodeUnreachable { node, silent_ms },
    );
    let name = |node| format!("n{node}");
    let mut incident = Incident::new(NodeId(me), &view, (clock + 2010, clock), &contacts, &name);
    let record = |&(at, kind)| Record {
        time_ms: 0,
        boot_ms: clock + at,
        event: Event {
            by: Some(1),
            failed: vec![3],
            lockspace: matches!(kind, RecoveryStarted | RecoveryDone).then(|| "web".to_owned()),
            ..Event::about(kind, 3, "n3", "")
        },
    };
    incident.extend(events.iter().map(record).collect());
    incident
}

fn merge(incidents: &[Incident]) -> Timeline {
    let sent = incidents
        .iter()
        .map(|it| Account::decode(&it.account().encode()).unwrap());
    Timeline::merge(&(1..).map(NodeId).zip(sent).collect()).unwrap()
}

fn steps(incidents: &[Incident]) -> String {
    let steps = merge(incidents).steps.into_iter();
    Vec::from_iter(steps.map(|it| format!("{}+{}", it.event.kind, it.took_ms))).join(" ")
}

#[test]
fn unrelated_clocks_give_each_step_once_and_in_causal_order() {
    let n1 = [(2011, FenceRequired), (2020, FenceAttempt), (2500, Fenced)];
    // Only n2 has the lockspace, and it has installed the view 5 ms later than n1.
    let n2 = [
        (2011, FenceRequired),
        (2015, FenceAttempt),
        (2495, Fenced),
        (2497, RecoveryStarted),
        (2530, RecoveryDone),
        (9000, RecoveryDone),
    ];
    assert_eq!(
        steps(&[incident(1, 777_000_000, &n1), incident(2, 0, &n2)]),
        "last_heartbeat+0 node_unreachable+1000 view+10 fence_required+1 fence_attempt+9 \
         fenced+480 recovery_started+0 recovery_done+30"
    );
}

#[test]
fn fencing_before_the_view_counts_but_the_previous_failure_does_not() {
    let events = [
        (50, FenceRequired),
        (110, Fenced),
        (500, FenceRequired),
        (510, FenceAttempt),
        (1400, Fenced),
        (120, RecoveryStarted),
        (130, RecoveryDone),
    ];
    assert_eq!(
        steps(&[incident(1, 0, &events)]),
        "fence_required+0 fence_attempt+10 last_heartbeat+490 fenced+400 node_unreachable+600 \
         view+10"
    );
}

#[test]
fn endless_attempts_keep_the_incident_open_and_its_account_bounded() {
    let mut events = vec![(2011, FenceRequired)];
    events.extend((3000..4000).map(|at| (at, FenceAttempt)));
    assert!(incident(1, 0, &events).is_open(9 * QUIET_MS));
    events.push((5000, Fenced));
    assert!(!incident(1, 0, &events).is_open(5000 + QUIET_MS));
    let timeline = merge(&[incident(1, 0, &events)]);
    assert_eq!(timeline.omitted as usize, 1005 - EVENT_LIMIT);
    assert_eq!(timeline.steps[EVENT_LIMIT - 1].at_ms, 4000);
    assert_eq!(timeline.missing[0].name, "n2");
}
