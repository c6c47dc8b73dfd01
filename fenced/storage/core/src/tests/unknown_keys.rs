// SPDX-License-Identifier: GPL-2.0-only
//! A key that the configuration does not have: a retired machine's, or a node's former one.

use cmand_view::{BootId, NodeId};

use super::fence_scsi;
use super::lab::{Lab, native, path};
use crate::Key;
use crate::report::Kind;

const UNKNOWN: Key = Key(7);

/// Node 9 has left its key on the LUN, and the daemons have started since.
fn with_retired_machine(seed: u64) -> Lab {
    let mut lab = Lab::new(seed, fence_scsi);
    lab.target("a").registrations.insert((9, 0), UNKNOWN);
    for node in 1..=3 {
        lab.restart(node);
    }
    lab.run(10);
    lab
}

#[track_caller]
fn assert_blocks_fencing(lab: &mut Lab) {
    lab.partition(3);
    // The survivors have the time to disown the key.
    lab.run(10);
    let why = lab.fence(3).unwrap_err();
    assert!(why.contains("key 0x7,"), "{why}");
}

#[test]
fn key_of_a_retired_machine_is_reported_and_does_not_block_fencing() {
    for seed in 0..10 {
        let mut lab = with_retired_machine(seed);
        assert_eq!(lab.problems(1), [Kind::Degraded]);
        // A victim that is still a member sees its own key disappear.
        if seed % 2 == 0 {
            lab.accuse(3);
        } else {
            lab.partition(3);
        }
        lab.fence(3).unwrap();
        assert!(!lab.can_write(3, "a"));
        assert!(lab.can_write(9, "a"), "the key is not ours to remove");

        // A node that is down and fenced does not count.
        lab.run(10);
        lab.partition(2);
        lab.fence(2).unwrap();
    }
}

#[test]
fn restarted_daemon_learns_that_the_key_is_not_the_victims() {
    let mut lab = with_retired_machine(1);
    lab.partition(3);
    lab.restart(1);
    lab.run(10);
    lab.fence(3).unwrap();
}

#[test]
fn path_that_fails_after_its_registration_does_not_block_fencing() {
    let mut lab = with_retired_machine(1);
    lab.failed_paths.insert((3, 1));
    lab.disk(3, "a").unused.insert("a1".into());
    lab.run(10);
    lab.partition(3);
    lab.fence(3).unwrap();
}

#[test]
fn former_key_on_a_failed_path_blocks_fencing_until_it_is_replaced() {
    for is_repaired in [false, true] {
        let mut lab = Lab::new(1, fence_scsi);
        lab.target("a").registrations.insert((3, 1), UNKNOWN);
        lab.failed_paths.insert((3, 1));
        lab.disk(3, "a").unused.insert("a1".into());
        lab.restart(3);
        lab.run(20);
        assert_eq!(lab.problems(1), [Kind::Unprotected]);
        if is_repaired {
            lab.failed_paths.clear();
            lab.run(20);
            lab.partition(3);
            lab.fence(3).unwrap();
            assert!(!lab.can_write(3, "a"));
        } else {
            assert_blocks_fencing(&mut lab);
        }
    }
}

#[test]
fn key_blocks_fencing_while_a_new_path_could_have_it() {
    let mut lab = with_retired_machine(1);
    lab.failed_paths.insert((3, 2));
    lab.disk(3, "a").paths.insert(path("a", 2));
    lab.run(10);
    assert_blocks_fencing(&mut lab);
}

#[test]
fn key_blocks_fencing_if_it_has_gained_a_registration() {
    let mut lab = with_retired_machine(1);
    lab.target("a").registrations.insert((3, 1), UNKNOWN);
    assert_blocks_fencing(&mut lab);
}

#[test]
fn key_blocks_fencing_if_multipathd_would_register_it() {
    let mut lab = Lab::new(1, fence_scsi);
    lab.multipathd_keys.insert(3, UNKNOWN);
    lab.target("a").registrations.insert((9, 0), UNKNOWN);
    lab.run(20);
    assert_blocks_fencing(&mut lab);
}

#[test]
fn key_blocks_fencing_if_the_victim_has_not_registered_in_this_boot() {
    let mut lab = with_retired_machine(1);
    lab.holds = |node, _, _| node == 3;
    lab.boot(3);
    lab.run(10);
    assert_blocks_fencing(&mut lab);
}

#[test]
fn key_blocks_fencing_beside_a_node_without_reports() {
    let mut lab = with_retired_machine(1);
    lab.cluster.victims.insert(NodeId(4), None);
    assert_eq!(lab.problems(1), [Kind::Unprotected]);
    assert!(lab.fence(4).unwrap_err().contains("key 0x7,"));

    lab.cluster.victims.clear();
    lab.cluster.members.insert(NodeId(4), BootId([4; 16]));
    assert!(lab.problems(1).contains(&Kind::Unprotected));
}

#[test]
fn fence_reservation_tolerates_no_unknown_key() {
    let mut lab = Lab::new(1, native);
    lab.target("a").registrations.insert((9, 0), UNKNOWN);
    lab.run(20);
    assert_eq!(lab.problems(1), [Kind::Unprotected]);
    assert_blocks_fencing(&mut lab);
}
