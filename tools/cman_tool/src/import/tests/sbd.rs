// SPDX-License-Identifier: GPL-2.0-only
//! The import of sbd's settings.

use pill_disk::Fault;
use pill_disk::format::Header;
use pill_disk::format::Slot;
use pill_disk::format::Table;

use super::*;

/// The disk `/dev/waitN` has a msgwait of N seconds, and slots for n1 to n3.
pub(super) fn disk(path: &str) -> Result<Table, pill_disk::Error> {
    let msgwait = path.strip_prefix("/dev/wait");
    let msgwait = msgwait.ok_or_else(|| pill_disk::Error::Disk(path.into(), Fault::Foreign))?;
    let header = Header {
        slots: 255,
        sector_size: 512,
        watchdog_s: 5,
        msgwait_s: msgwait.parse().unwrap(),
        uuid: format!("{msgwait:0>32}").parse().unwrap(),
    };
    let records = ["n1", "n2", "n3"].map(|node| [Slot::encode(node, None), [0; _]]);
    Ok(Table::decode(header, records.as_flattened()))
}

fn cluster(nodes: usize, sbd: &str, cib: Option<&str>) -> Imported {
    let conf = corosync_conf(nodes, if nodes == 2 { "two_node: 1" } else { "" });
    let inputs = Inputs {
        corosync: conf.as_bytes(),
        cib: cib.map(str::as_bytes),
        dlm: None,
        sbd: Some(sbd.as_bytes()),
    };
    convert(inputs, &Lab).unwrap()
}

#[test]
fn the_times_fit_the_shortest_msgwait() {
    for (msgwait_s, timeout_ms) in [(10, 2000), (15, 4000), (60, 5000)] {
        let sbd = format!("# sbd\nSBD_DEVICE=\"/dev/wait90;/dev/wait{msgwait_s}\"\nSBD_OPTS=\n");
        let config = cluster(2, &sbd, None).assert_complete().config();
        let watchdog = config.watchdog.unwrap();
        assert_eq!(watchdog.disks.len(), 2);
        assert_eq!(watchdog.terms.timeout_ms, timeout_ms);
        assert!(watchdog.terms.wait_ms() <= msgwait_s * 1000);
    }
}

#[test]
fn fenced_replaces_pacemakers_sbd_resources_and_levels() {
    let resources =
        device("pill", "fence_sbd", "devices=/dev/wait60") + &device("dog", "fence_watchdog", "");
    let levels = "<fencing-topology><fencing-level id='l' target='n1' index='1' devices='pill'/>\
                  </fencing-topology>";
    let cib = cib("stonith-watchdog-timeout=10", &resources, levels);
    let imported = cluster(3, "SBD_PACEMAKER=yes", Some(&cib));
    let config = imported.assert_complete().config();
    assert!(config.fence.enabled);
    assert_eq!(config.watchdog.unwrap().disks.len(), 1);
    imported
        .assert_has("--name stonith-watchdog-timeout --delete")
        .assert_has("fence_conclave")
        .assert_has("[@id='pill']")
        .assert_has("[@id='dog']");
    cluster(3, "SBD_DEVICE=/dev/wait20", Some(&cib)).assert_todo("other disks");
}

#[test]
fn pacemaker_waits_for_a_long_watchdog() {
    let imported = cluster(3, "SBD_WATCHDOG_TIMEOUT=100", Some(&cib("", "", "")));
    let mut commands = imported.cib_commands.iter();
    let timeout = commands.find_map(|it| it.split_once("pcmk_reboot_timeout -v "));
    let timeout_s: u64 = timeout.unwrap().1.trim_end_matches('s').parse().unwrap();
    assert!(timeout_s * 1000 > imported.config().watchdog.unwrap().terms.wait_ms());
}

#[test]
fn what_cannot_be_kept_is_a_todo() {
    for (nodes, sbd, words) in [
        (3, "SBD_DEVICE=/dev/wait4", "no safe times"),
        (3, "SBD_DEVICE=/dev/sda", "no sbd header"),
        (4, "SBD_DEVICE=/dev/wait60", "no slot for node \"n4\""),
        (2, "", "survivor"),
        (3, "SBD_WATCHDOG_DEV=/dev/null", "without a watchdog"),
        (3, "SBD_WATCHDOG_TIMEOUT=soon", "not a number"),
        (3, "SBD_STARTMODE=clean", "rejoins"),
        (3, "SBD_OPTS='-d /dev/sdb'", "SBD_OPTS"),
        (3, "SBD_FUTURE=1", "not understood"),
    ] {
        cluster(nodes, sbd, None).assert_todo(words);
    }
}

#[test]
fn a_truncated_or_foreign_file_is_an_error() {
    for line in ["SBD_DEVICE=\"/dev/a", "SBD_DEVICE=$DISK", "totem {", "=1"] {
        let error = crate::import::sbd::parse(format!("\n{line}").as_bytes()).unwrap_err();
        assert_eq!(error.place.line, 2, "{line}");
    }
}

#[test]
fn the_vote_of_a_quorum_device_is_not_expected() {
    let conf = corosync_conf(4, "expected_votes: 5\ndevice {\nmodel: net\n}");
    let inputs = Inputs {
        corosync: conf.as_bytes(),
        cib: None,
        dlm: None,
        sbd: Some(b"SBD_PACEMAKER=yes"),
    };
    let config = convert(inputs, &Lab).unwrap().config();
    assert_eq!(config.cluster.expected_votes, 4);
}
