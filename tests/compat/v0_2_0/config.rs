// SPDX-License-Identifier: GPL-2.0-only
//! Every configuration key that is new in 0.2.0 keeps its meaning.

use std::path::Path;

use cluster_rt::config;
use cluster_rt::config::Config;

use super::PAIR;
use super::RELEASE;
use crate::fixture;
use crate::read;

pub(crate) fn parse(release: &str, name: &str) -> Config {
    config::parse(&read(fixture(release, name))).unwrap()
}

#[test]
fn the_keys_of_dlm_controld_and_groupd_are_read_whole() {
    let Config { dlm, groupd, .. } = parse(RELEASE, "cluster.toml");
    assert!(dlm.public_names);
    assert_eq!(Vec::from_iter(&dlm.deadlock_detection), ["db"]);
    assert_eq!((dlm.deadlock_wait_ms, groupd.hold_ms), (1500, 1600));
    assert_eq!(groupd.socket_group.as_deref(), Some("77"));

    let config = parse(RELEASE, "input/pacemaker.toml");
    assert!(config.cluster.bpf && config.groupd.tie_is_quorate && !config.fence.enabled);
}

#[test]
fn the_keys_of_the_witness_are_read_whole() {
    let witness = parse(PAIR, "cluster.toml").quorum.witness.unwrap();
    assert_eq!(witness.address.to_string(), "127.0.0.250:15416");

    let witness = parse(RELEASE, "input/heuristics.toml")
        .quorum
        .witness
        .unwrap();
    assert_eq!(witness.address.to_string(), "192.0.2.250:5406");
    assert_eq!(witness.id, 0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f);
    assert_eq!(witness.sealed_key, [0xab; 48]);
    assert_eq!(
        witness.heuristics.join(" "),
        "/usr/bin/nc -z 192.0.2.254 443"
    );
    assert_eq!(witness.heuristics_timeout_ms, Some(1700));
}

#[test]
fn the_keys_of_the_watchdog_are_read_whole() {
    let watchdog = parse(PAIR, "cluster.toml").watchdog.unwrap();
    assert_eq!(watchdog.device, Path::new("/proc/self/cwd/watchdog"));
    assert!(watchdog.allow_guest);
    let terms = watchdog.terms;
    assert_eq!((terms.lease_ms, terms.timeout_ms), (10_000, 3000));
    assert_eq!((terms.reset_ms, terms.drift_percent), (400, 6));
    let [disk] = &watchdog.disks[..] else {
        panic!("not one disk")
    };
    assert_eq!(disk.path, Path::new("/proc/self/cwd/pills"));
    assert!(read(fixture(PAIR, "commands.jsonl")).contains(&format!("{:?}", disk.uuid)));
}
