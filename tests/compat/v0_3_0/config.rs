// SPDX-License-Identifier: GPL-2.0-only
//! Every configuration key that is new in 0.3.0 keeps its meaning.

use std::time::Duration;

use cluster_rt::config::corosync::check_stamp;

use super::COROSYNC;
use super::PAIR;
use super::RELEASE;
use crate::fixture;
use crate::read;
use crate::v0_2_0::config::parse;

#[test]
fn the_keys_of_the_watchdog_are_read_whole() {
    let watchdog = parse(PAIR, "cluster.toml").watchdog.unwrap();
    assert_eq!(watchdog.disk_timeout, Duration::from_secs(17));
    let watchdog = parse(RELEASE, "input/identity.toml").watchdog.unwrap();
    assert_eq!(watchdog.identity.as_deref(), Some("iTCO_wdt"));
}

#[test]
fn the_stamp_of_a_reload_matches_the_same_corosync_conf() {
    let config = parse(COROSYNC, "cluster.toml");
    assert!(config.groupd.follows_corosync_conf);
    let conf = read(fixture(COROSYNC, "corosync.conf"));
    let check = |conf: &str| check_stamp(&config, || Ok(conf.into()));
    assert_eq!(check(&conf), Ok(()));
    assert!(check(&conf.replace("token: 4000", "token: 5000")).is_err());
}
