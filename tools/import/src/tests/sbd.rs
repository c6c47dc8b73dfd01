// SPDX-License-Identifier: GPL-2.0-only
//! The import of sbd's settings.

use pill_disk::Fault;
use pill_disk::format::Header;
use pill_disk::format::Slot;
use pill_disk::format::Table;
use watchdog_core::Terms;

use super::*;

/// The disk `/dev/waitN` has a msgwait of N seconds, half of that as its timeout, and slots for n1
/// to n3.
pub(super) fn disk(path: &str) -> Result<Table, pill_disk::Error> {
    let msgwait = path.strip_prefix("/dev/wait");
    let msgwait = msgwait.ok_or_else(|| pill_disk::Error::Disk(path.into(), Fault::Foreign))?;
    let msgwait_s: u32 = msgwait.parse().unwrap();
    let header = Header {
        slots: 255,
        sector_size: 512,
        watchdog_s: msgwait_s / 2,
        msgwait_s,
        uuid: format!("{msgwait:0>32}").parse().unwrap(),
    };
    let records = ["n1", "n2", "n3"].map(|node| [Slot::encode(node, None), [0; _]]);
    Ok(Table::decode(header, records.as_flattened()))
}

fn cluster(nodes: usize, sbd: &str, cib: Option<&str>) -> Imported {
    let conf = corosync_conf(nodes, if nodes == 2 { "two_node: 1" } else { "" })
        + "totem {\ntoken: 1400\ntoken_coefficient: 0\nconsensus: 1600\n}";
    import_sbd(&conf, sbd, cib)
}

fn with_disk(nodes: usize, properties: &str, resources: &str, sections: &str) -> Imported {
    let cib = cib(properties, resources, sections);
    cluster(nodes, "SBD_DEVICE=/dev/wait60", Some(&cib))
}

fn diskless(properties: &str, resources: &str, sections: &str) -> Imported {
    let cib = cib(properties, resources, sections);
    cluster(3, "SBD_PACEMAKER=yes", Some(&cib))
}

fn pill(parameters: &str) -> String {
    device("pill", "fence_sbd", parameters)
}

/// Levels for n1, with one device each.
fn levels(devices: &[&str]) -> String {
    let level = |(id, index)| {
        format!("<fencing-level id='l{index}' target='n1' index='{index}' devices='{id}'/>")
    };
    let levels: String = devices.iter().zip(1..).map(level).collect();
    format!("<fencing-topology>{levels}</fencing-topology>")
}

impl Imported {
    fn terms(&self) -> Terms {
        self.config().watchdog.unwrap().terms
    }
}

#[test]
fn the_lease_keeps_sbds_timeout() {
    for (sbd, lease_ms) in [
        ("SBD_PACEMAKER=yes", 5000),
        ("SBD_WATCHDOG_TIMEOUT=35s", 35_000),
        ("SBD_WATCHDOG_TIMEOUT=9\nSBD_OPTS=-1 20", 20_000),
        ("SBD_WATCHDOG_TIMEOUT=9\nSBD_DEVICE=/dev/wait120", 60_000),
    ] {
        let conf =
            corosync_conf(3, "") + "totem {\ntoken: 400\ntoken_coefficient: 0\nconsensus: 600\n}";
        let imported = import_sbd(&conf, sbd, None);
        assert_eq!(imported.assert_complete().terms().lease_ms, lease_ms);
        let body = imported.body().replace("[storage]\ntimeout_s", "");
        assert!(!body.contains("timeout_s"), "{sbd}");
    }
}

#[test]
fn a_longer_io_timeout_is_kept() {
    let imported = cluster(3, "SBD_DEVICE=/dev/wait60\nSBD_OPTS=-I 20", None);
    let watchdog = imported.assert_complete().config().watchdog.unwrap();
    assert_eq!(watchdog.disk_timeout.as_secs(), 20);
}

#[test]
fn a_stall_that_the_cluster_tolerates_resets_no_node() {
    let conf = corosync_conf(3, "") + "totem {\ntoken: 13000\nconsensus: 17000\n}";
    let imported = import_sbd(&conf, "SBD_WATCHDOG_TIMEOUT=20", None);
    assert_eq!(imported.assert_complete().terms().timeout_ms, 20_000);
}

#[test]
fn a_tolerance_that_does_not_fit_the_shortest_msgwait_is_a_todo() {
    for (disks, msgwait_s) in [("/dev/wait10", 10), ("/dev/wait90;/dev/wait30", 30)] {
        let imported = cluster(2, &format!("SBD_DEVICE={disks}"), None);
        let terms = imported.assert_todo("allows only a lease").terms();
        assert!(terms.wait_ms() <= msgwait_s * 1000);
    }
}

#[test]
fn a_long_watchdog_timeout_of_pacemaker_is_kept() {
    let wait_ms = |value| {
        let imported = diskless(&format!("stonith-watchdog-timeout={value}"), "", "");
        imported.assert_complete().terms().wait_ms()
    };
    assert!(wait_ms("2min") >= 120_000);
    assert_eq!(wait_ms("10"), wait_ms("-1"));
}

#[test]
fn fenced_replaces_pacemakers_sbd_resources_and_levels() {
    let resources = pill("devices=/dev/wait60") + &device("dog", "fence_watchdog", "");
    let property = "stonith-watchdog-timeout=10";
    let imported = with_disk(3, property, &resources, &levels(&["pill"]));
    let config = imported.assert_complete().config();
    assert!(config.fence.enabled);
    assert_eq!(config.watchdog.unwrap().disks.len(), 1);
    imported
        .assert_has("--name stonith-watchdog-timeout --delete")
        .assert_has("fence_conclave")
        .assert_has("[@id='pill']")
        .assert_has("[@id='dog']");
}

#[test]
fn pacemaker_waits_for_a_long_watchdog() {
    let imported = cluster(3, "SBD_WATCHDOG_TIMEOUT=200", Some(&cib("", "", "")));
    let mut commands = imported.cib_commands.iter();
    let timeout = commands.find_map(|it| it.split_once("pcmk_reboot_timeout -v "));
    let timeout_s: u64 = timeout.unwrap().1.trim_end_matches('s').parse().unwrap();
    assert!(timeout_s * 1000 > imported.terms().wait_ms());
}

#[test]
fn the_node_whose_pill_was_delayed_survives() {
    let for_n1 = device("other", "external/sbd", "pcmk_host_list=n1");
    for (resources, preferred) in [
        (pill("pcmk_delay_base=n1:0s;n2:15s"), "n2"),
        (pill("pcmk_delay_base=n1:5"), "n1"),
        (pill("pcmk_host_list=n2|delay=15") + &for_n1, "n2"),
        (pill("pcmk_delay_max=30"), ""),
    ] {
        let imported = with_disk(2, "", &resources, "");
        assert_eq!(imported.assert_complete().preferred(), preferred);
    }
    let pdu = device("pdu", "fence_apc", "pcmk_delay_base=n1:5");
    with_disk(2, "", &(pill("pcmk_delay_base=n2:5") + &pdu), "").assert_todo("different nodes");
}

#[test]
fn a_node_that_sbd_did_not_fence_is_a_todo() {
    let (timeout, pdu) = (
        "stonith-watchdog-timeout=10",
        device("pdu", "fence_apc", ""),
    );
    let dog = |parameters| device("watchdog", "fence_watchdog", parameters);
    let stop = set("meta_attributes", "target-role=Stopped") + "</primitive>";
    for imported in [
        diskless(timeout, &dog("pcmk_host_list=n2 n3"), ""),
        diskless(timeout, &dog("").replace("</primitive>", &stop), ""),
        diskless(timeout, &pdu, &levels(&["pdu"])),
        diskless("stonith-watchdog-timeout=0", &dog(""), ""),
        diskless("", &pdu, ""),
        with_disk(3, "", &pill("pcmk_host_map=n2:n2;n3:n3"), ""),
        with_disk(3, "", &(pill("") + &pdu), &levels(&["pdu"])),
    ] {
        imported.assert_todo("did not fence n1 through sbd");
    }
    diskless(timeout, &(dog("") + &pdu), &levels(&["pdu", "watchdog"])).assert_complete();
}

#[test]
fn another_action_order_or_slot_is_a_todo() {
    for (properties, parameters, words) in [
        ("stonith-action=off", "", "powered nodes off"),
        ("", "pcmk_reboot_action=off", "always resets"),
        ("", "action=off", "always resets"),
        ("", "method=onoff", "always resets"),
        ("", "crashdump=yes", "always resets"),
        ("", "pcmk_host_map=n1:a;n2:n2;n3:n3", "slot \"a\" for n1"),
        ("have-watchdog=false", "", "sbd did not run"),
        ("", "novel=1", "not understood"),
    ] {
        with_disk(3, properties, &pill(parameters), "").assert_todo(words);
    }
    diskless("stonith-watchdog-timeout=10|stonith-action=off", "", "").assert_todo("always resets");
    let both = pill("") + &device("pdu", "fence_apc", "");
    with_disk(3, "", &both, &levels(&["pill", "pdu"])).assert_todo("came after sbd");
    with_disk(3, "", &both, &levels(&["pdu", "pill"])).assert_complete();
    with_disk(3, "stonith-action=off", &pill("pcmk_off_action=reboot"), "").assert_complete();
}

#[test]
fn unknown_disks_are_never_read_as_no_disks() {
    for (sbd, words) in [
        ("", "no settings"),
        ("# SBD_DEVICE=/dev/wait60\n", "no settings"),
        ("SBD_DEVICE=;", "names no disk"),
        ("SBD_DEVICE=/dev/wait60\nSBD_DEVICE=", "names no disk"),
        ("SBD_DEVICE=$DISK", "shell expansion"),
        ("SBD_OPTS=\n. /etc/disks", "not an assignment"),
        (
            "SBD_DEVICE=/dev/wait60\nSBD_OPTS=-d/dev/wait90",
            "other disks",
        ),
    ] {
        cluster(3, sbd, None).assert_todo(words);
    }
    diskless("", &device("pill", "external/sbd", ""), "").assert_todo("names none");
    with_disk(3, "", &pill("devices=/dev/wait20"), "").assert_todo("other disks");
    with_disk(3, "stonith-watchdog-timeout=10", "", "").assert_todo("through these disks");
}

#[test]
fn what_cannot_be_kept_is_a_todo() {
    cluster(4, "SBD_DEVICE=/dev/wait60", None).assert_todo("no slot for node \"n4\"");
    cluster(2, "SBD_PACEMAKER=yes", None).assert_todo("survivor");
    for (sbd, words) in [
        ("SBD_DEVICE=/dev/wait4", "no safe times"),
        ("SBD_DEVICE=/dev/sda", "no sbd header"),
        ("SBD_WATCHDOG_DEV=/dev/null", "without a watchdog"),
        ("SBD_WATCHDOG_DEV=/dev/watchdog ; hpwdt", "not the path"),
        ("SBD_WATCHDOG=no", "without a watchdog"),
        ("SBD_OPTS=-W -W", "without a watchdog"),
        ("SBD_WATCHDOG_TIMEOUT=soon", "not a number"),
        ("SBD_WATCHDOG_TIMEOUT=1h", "shortened"),
        ("SBD_STARTMODE=clean", "rejoins"),
        ("SBD_OPTS=-S1", "rejoins"),
        ("SBD_DELAY_START=yes", "without a delay"),
        ("SBD_PACEMAKER=no", "did not watch"),
        ("SBD_OPTS=-PP", "did not watch"),
        ("SBD_TIMEOUT_ACTION=flush,crashdump", "always resets"),
        ("SBD_OPTS=-r off", "always resets"),
        ("SBD_OPTS=-C 240", "crash dump"),
        ("SBD_OPTS=-n other", "not a node's name"),
        ("SBD_OPTS=-z", "inquorate"),
        ("SBD_OPTS=-Z", "debug mode"),
        ("SBD_OPTS=-T", "always set"),
        ("SBD_OPTS=-x", "not understood"),
        ("SBD_OPTS=-d", "without an argument"),
        ("SBD_FUTURE=1", "not understood"),
    ] {
        cluster(3, sbd, None).assert_todo(words);
    }
}

#[test]
fn the_forms_of_systemd_and_of_the_shell_give_one_result() {
    let plain = "SBD_DEVICE=/dev/wait60;/dev/wait62\nSBD_WATCHDOG_DEV=/dev/dog\n";
    let expected = cluster(3, plain, None);
    for sbd in [
        "#!/bin/sh\nexport SBD_DEVICE='/dev/wait60;/dev/wait62' # it's two\n\
         SBD_WATCHDOG_DEV=/dev/dog",
        " SBD_DEVICE = \"/dev/wait62; /dev/wait60;\"\r\n; old\r\nSBD_WATCHDOG_DEV = /dev/dog \r\n",
        "SBD_DEVICE=\"/dev/wait60;\\\n/dev/wait62\"; SBD_WATCHDOG_DEV=/dev/dog;\nexport SBD_DEVICE",
        "SBD_DEVICE=\"/dev/wait60;\n  /dev/wait62\" SBD_WATCHDOG_DEV=/dev/'dog'\nSBD_OPTS= # none",
        "SBD_OPTS=\"-vW -P -n n1 -d /dev/wait60 -d/dev/wait62 -w '/dev/dog'\"\nSBD_WATCHDOG_DEV=/a",
    ] {
        assert_eq!(
            cluster(3, sbd, None).assert_complete().body(),
            expected.body()
        );
    }
}

#[test]
fn a_truncated_or_foreign_file_is_an_error() {
    for line in ["SBD_DEVICE=\"/dev/a", "totem {", "=1"] {
        let error = crate::sbd::parse(format!("\n{line}").as_bytes()).unwrap_err();
        assert_eq!(error.place.line, 2, "{line}");
    }
}
