// SPDX-License-Identifier: GPL-2.0-only
//! Every configuration key that is new in 0.4.0 keeps its meaning.

use cluster_rt::config::corosync::check_stamp;
use cluster_rt::config::corosync::is_unconfirmed;

use super::COROSYNC;
use super::RELEASE;
use crate::fixture;
use crate::read;
use crate::v0_2_0::config::parse;

#[test]
fn the_keys_of_posix_locks_and_storage_are_read_whole() {
    let dlm = parse(RELEASE, "cluster.toml").dlm;
    assert!(!dlm.plock_delegation && !dlm.plock_deadlock_detection);

    let storage = parse(RELEASE, "input/reservation.toml").storage;
    assert_eq!(storage.timeout_s, Some(190));
    assert!(storage.self_reboot);
}

#[test]
fn the_stamp_of_a_reload_binds_the_layout_and_nothing_else() {
    let config = parse(COROSYNC, "cluster.toml");
    let conf = read(fixture(COROSYNC, "corosync.conf"));
    let check = |conf: String| check_stamp(&config, || Ok(conf.into()));
    assert_eq!(check(format!("{conf}logging {{\ndebug: on\n}}\n")), Ok(()));
    assert!(check(conf.replace("token: 4000", "token: 5000")).is_err());
}

#[test]
fn the_stamp_of_a_start_marks_a_layout_that_the_members_have_not_confirmed() {
    assert!(is_unconfirmed(&parse(COROSYNC, "prepared.toml")));
    assert!(!is_unconfirmed(&parse(COROSYNC, "cluster.toml")));
}
