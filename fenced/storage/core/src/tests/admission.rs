// SPDX-License-Identifier: GPL-2.0-only
//! How a LUN enters the cluster's set, and when it stays there.

use super::fence_scsi;
use super::lab::{Lab, native};
use crate::Input;
use crate::model::Target;
use crate::report::Kind;

/// Only node 3 has the LUN `b`.
fn with_private_lun(lab: &mut Lab) {
    for node in [1, 2] {
        lab.host(node).disks.remove("b");
    }
    lab.run(10);
}

/// Activates a logical volume, which asks nobody.
fn activate(lab: &mut Lab, node: u32) {
    let disk = lab.disk(node, "b");
    disk.users.insert("lvm_data".into(), "lvm data".into());
    disk.is_active = true;
    lab.run(10);
}

#[test]
fn mount_of_a_private_lun_is_refused_and_its_node_can_be_fenced() {
    for settings in [native, fence_scsi] {
        let mut lab = Lab::new(1, settings);
        with_private_lun(&mut lab);
        let why = lab.mount(3, "b").unwrap_err();
        assert!(why.contains("node 1 cannot read it"), "{why}");
        assert_eq!(*lab.target("b"), Target::default());
        lab.run(10);
        lab.partition(3);
        lab.fence(3).unwrap();
    }
}

#[test]
fn node_can_be_fenced_while_such_a_mount_waits() {
    let mut lab = Lab::new(1, native);
    with_private_lun(&mut lab);
    lab.disk(3, "b").users.insert("b".into(), "b".into());
    lab.disk(3, "b").is_active = true;
    let lockspace = "b".to_owned();
    lab.feed(
        3,
        Input::Cover {
            request: 0,
            lockspace,
        },
    );
    lab.run(10);
    lab.partition(3);
    lab.fence(3).unwrap();
}

#[test]
fn active_volume_outside_the_set_blocks_only_the_fencing_of_its_node() {
    let mut lab = Lab::new(1, native);
    with_private_lun(&mut lab);
    activate(&mut lab, 3);
    assert_eq!(lab.problems(3), [Kind::Unprotected]);
    lab.partition(2);
    lab.fence(2).unwrap();
    lab.partition(3);
    assert!(lab.fence(3).unwrap_err().contains("no path to LUN b"));
}

#[test]
fn active_volume_enters_the_set_when_the_last_member_can_read_it() {
    let mut lab = Lab::new(1, native);
    let disk = lab.host(2).disks.remove("b").unwrap();
    lab.run(10);
    activate(&mut lab, 3);
    lab.accuse(3);
    assert!(lab.fence(3).unwrap_err().contains("node 2 cannot read it"));
    lab.host(2).disks.insert("b".into(), disk);
    lab.fence(3).unwrap();
    assert!(!lab.can_write(3, "b") && lab.can_write(2, "b"));
}

#[test]
fn lun_stays_in_the_set_without_its_keys_while_a_member_cannot_read_it() {
    let mut lab = Lab::new(1, native);
    activate(&mut lab, 3);
    lab.host(2).disks.remove("b");
    lab.run(10);
    *lab.target("b") = Target::default();
    lab.run(10);
    assert!(lab.target("b").reserved.is_some());
}

#[test]
fn reservation_waits_for_a_member_that_only_reads() {
    let mut lab = Lab::new(1, native);
    lab.writers.insert((2, "b"));
    lab.mount(1, "b").unwrap();
}

#[test]
fn fence_scsi_covers_all_groups_when_a_push_removes_its_list() {
    let mut lab = Lab::new(1, fence_scsi);
    lab.idle_group = Some("b");
    for node in 1..=3 {
        let mut settings = fence_scsi(node);
        settings.scheme.as_mut().unwrap().listed.clear();
        lab.host(node).core.reconfigure(settings);
    }
    lab.run(30);
    lab.partition(3);
    lab.fence(3).unwrap();
    assert!(!lab.can_write(3, "b") && lab.can_write(2, "b"));
}
