// SPDX-License-Identifier: GPL-2.0-only
//! Targets that differ from the standard, are full, or lose paths.

use cmand_view::{BootId, NodeId};

use super::lab::{Lab, native};
use crate::disk::{Command, Error};
use crate::model::Target;
use crate::{Key, Settings};

#[test]
fn target_without_preempt_and_abort_is_refused_and_not_reserved() {
    let mut lab = Lab::new(1, native);
    lab.rejects = |command| matches!(command, Command::Preempt(..)).then_some(Error::Unsupported);
    let why = lab.mount(1, "b").unwrap_err();
    assert!(why.contains("rejects PREEMPT AND ABORT"), "{why}");
    lab.run(20);
    assert_eq!(lab.target("b").reserved, None);
}

/// Two nodes that reserve at the same moment through different gateways hide the difference. Then
/// each gateway is reserved, and the next test applies.
#[test]
fn target_whose_gateways_do_not_share_reservations_is_refused() {
    let mut refusals = 0;
    for seed in 0..20 {
        let mut lab = Lab::new(seed, native);
        lab.gateway = Some(Target::default());
        lab.disk(1, "b").users.insert("b".into(), "b".into());
        lab.run(20);
        let is_hidden =
            lab.gateway.as_ref().unwrap().reserved.is_some() && lab.target("b").reserved.is_some();
        if !is_hidden {
            let problems = lab.problem_texts(1);
            assert!(problems.contains("do not share"), "seed {seed}: {problems}");
            lab.mount(1, "b").unwrap_err();
            refusals += 1;
        }
    }
    assert!(refusals >= 10, "{refusals}");
}

#[test]
fn victim_loses_its_key_on_every_gateway() {
    for seed in 0..20 {
        let mut lab = Lab::new(seed, native);
        lab.mount(3, "b").unwrap();
        lab.run(10);
        lab.gateway = Some(lab.target("b").clone());
        lab.partition(3);
        lab.fence(3).unwrap();
        assert!(!lab.can_write(3, "b"), "seed {seed}");
        assert!(!lab.gateway.unwrap().accepts((3, 1)), "seed {seed}");
    }
}

#[test]
fn preempt_that_hangs_is_repeated_on_another_path() {
    let mut lab = Lab::new(1, native);
    lab.holds = |_, path, command| path.sequence == 0 && matches!(command, Command::Preempt(..));
    lab.partition(3);
    lab.fence(3).unwrap();
}

#[test]
fn node_without_paths_gives_up_at_once() {
    for hangs in [false, true] {
        let mut lab = Lab::new(1, native);
        if hangs {
            lab.holds = |node, _, _| node == 1;
            lab.run(20);
        } else {
            lab.failed_paths = [(1, 0), (1, 1)].into();
        }
        lab.partition(3);
        let start = lab.now_ms();
        assert!(lab.fence(3).unwrap_err().contains("no working path"));
        assert_eq!(lab.now_ms(), start);
    }
}

#[test]
fn error_of_a_full_target_is_shown() {
    let mut lab = Lab::new(1, native);
    lab.rejects =
        |command| matches!(command, Command::Register(_)).then(|| Error::Failed("no room".into()));
    assert!(lab.mount(1, "b").unwrap_err().ends_with(": no room"));
}

fn key_of(node: u32) -> Key {
    let Settings { scheme, .. } = native(1);
    scheme.unwrap().derive(NodeId(node), BootId([0xee; 16]))
}

#[test]
fn keys_of_earlier_boots_are_removed_except_on_lio() {
    for is_lio in [false, true] {
        let mut lab = Lab::new(1, native);
        lab.disk(2, "a").keeps_old_keys = is_lio;
        lab.run(10);
        lab.target("a").registrations.insert((2, 7), key_of(2));
        lab.run(10);
        assert_eq!(lab.target("a").accepts((2, 7)), is_lio);
    }
}

#[test]
fn removed_node_loses_its_derived_key_but_a_new_member_does_not() {
    let mut lab = Lab::new(1, native);
    lab.cluster.members.insert(NodeId(5), BootId([0xee; 16]));
    lab.target("a").registrations.insert((4, 0), key_of(4));
    lab.target("a").registrations.insert((5, 0), key_of(5));
    lab.run(10);
    assert!(!lab.can_write(4, "a") && lab.can_write(5, "a"));
}
