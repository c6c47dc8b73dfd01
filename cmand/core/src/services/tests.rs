// SPDX-License-Identifier: GPL-2.0-only
//! The real-time services on a node that has no view yet.

use super::local_groups::LocalGroups;
use super::reconfig::Reconfig;
use super::victims::Victims;
use crate::Departure;
use crate::NodeId;
use crate::RequestError;
use crate::fixture::*;
use crate::groups::Groups;
use crate::groups::Operation;
use crate::membership::Delivery;
use crate::membership::Membership;

#[test]
fn a_successor_joins_at_once_and_sees_nothing_of_its_predecessors() {
    let (membership, me) = (Membership::new(config(1).at(START)), NodeId(1));
    let (state, mut local, mut table) = (
        membership.state(),
        LocalGroups::default(),
        Groups::default(),
    );
    for _ in 0..3 {
        local.join(state, "g", false).unwrap();
        assert_eq!(
            local.join(state, "g", false),
            Err(RequestError::AlreadyMember)
        );
        local.depart("g", Operation::Leave("g")).unwrap();
        assert_eq!(local.send(state, "g", b""), Err(RequestError::NotMember));
    }
    local.join(state, "g", true).unwrap();
    assert!(!local.are_stateless());
    let mut deliver = |it| capture(|out| local.deliver(me, 1, (me, it), out)).1.len();
    assert_eq!(deliver(Delivery::GroupRefused("g".into())), 0);
    for _ in 0..2 {
        assert_eq!(
            deliver(Delivery::GroupChanged(table.join("g", me).unwrap())),
            0
        );
        assert_eq!(deliver(Delivery::GroupMessage("g".into(), vec![])), 0);
        assert_eq!(
            deliver(Delivery::GroupChanged(
                table.depart("g", me, Departure::Left).unwrap()
            )),
            0
        );
    }
    assert_eq!(
        deliver(Delivery::GroupChanged(table.join("g", me).unwrap())),
        1
    );
    assert_eq!(local.send(state, "g", b""), Ok(()));
}

#[test]
fn a_rollout_uses_the_longer_detection_time_and_the_shorter_interval() {
    for (configured_ms, expected) in [(400, (1000, Some(50))), (4000, (4000, Some(125)))] {
        let (mut active, mut reconfig) = (config(1), Reconfig::default());
        let mut new = active.clone();
        new.detection_ms = configured_ms;
        capture(|out| reconfig.activate(&mut active, new.clone(), out));
        assert_eq!((active.detection_ms, reconfig.interval_ms()), expected);
        assert_eq!(active.digest(), new.digest());
    }
}

#[test]
fn an_outdated_report_does_not_clear_a_victim() {
    let mut victims = Victims::default();
    victims.set(5, &[NodeId(2)]);
    for (view, is_cleared) in [(4, false), (5, true)] {
        victims.set(view, &[]);
        assert_eq!(victims.check(&config(1), NodeId(2), "").is_ok(), is_cleared);
    }
}
