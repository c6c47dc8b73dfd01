// SPDX-License-Identifier: GPL-2.0-only
//! A key that the configuration does not have: a retired machine's, or a node's former one.

use super::fence_scsi;
use super::lab::{Lab, native};
use crate::Key;
use crate::report::Kind;

const UNKNOWN: Key = Key(7);

#[test]
fn unknown_key_blocks_fencing_under_every_name_of_the_agent() {
    for settings in [native, fence_scsi] {
        let mut lab = Lab::new(1, settings);
        lab.target("a").registrations.insert((9, 0), UNKNOWN);
        lab.run(20);
        assert_eq!(lab.problems(1), [Kind::Unprotected]);
        lab.partition(3);
        let why = lab.fence(3).unwrap_err();
        assert!(why.contains("key 0x7,"), "{why}");
        assert!(lab.can_write(9, "a"), "the key is not ours to remove");
    }
}

#[test]
fn mount_is_refused_until_an_unknown_key_is_removed() {
    for settings in [native, fence_scsi] {
        let mut lab = Lab::new(1, settings);
        lab.mount(2, "b").unwrap();
        lab.target("b").registrations.insert((9, 0), UNKNOWN);
        let why = lab.mount(1, "b").unwrap_err();
        assert!(why.contains("sg_persist --out --preempt"), "{why}");
        lab.target("b").registrations.remove(&(9, 0));
        lab.mount(1, "b").unwrap();
    }
}
