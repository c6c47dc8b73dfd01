// SPDX-License-Identifier: GPL-2.0-only
//! What the import does for a cluster that keeps Pacemaker.

use super::*;

const DLM: &str = "<primitive id='dlm' class='ocf' provider='pacemaker' type='controld'/>";
const REMOTE: &str = "<primitive id='far' class='ocf' provider='pacemaker' type='remote'/>";

fn pdu() -> String {
    device("pdu", "fence_apc", "pcmk_host_map=n1:1;n2:2;n3:3")
}

fn web(meta: &str) -> String {
    let meta = set("meta_attributes", meta);
    format!("<primitive id='web' class='systemd' type='nginx'>{meta}</primitive>")
}

fn cluster(nodes: usize, properties: &str, resources: &str, sections: &str) -> Imported {
    let conf = corosync_conf(nodes, if nodes == 2 { "two_node: 1" } else { "" });
    import(&conf, Some(&cib(properties, resources, sections)), None)
}

fn deleted(imported: &Imported) -> Vec<&str> {
    let commands = imported.cib_commands.iter();
    let paths = commands.filter_map(|it| it.strip_prefix("cibadmin --delete --xpath "));
    paths.map(|path| path.trim_matches('"')).collect()
}

#[test]
fn references_and_empty_parents_are_deleted_before_a_resource() {
    let resources = format!(
        "<clone id='c'><group id='g'>{}</group></clone>{}",
        pdu().replace("pdu", "spare"),
        web("")
    );
    let sections = "<tags><tag id='t'><obj_ref id='g'/></tag></tags><constraints>\
        <rsc_order id='o' first='t' then='web'/><rsc_location id='l' rsc='web'/>\
        <rsc_order id='p'><resource_set id='s'><resource_ref id='c'/><resource_ref id='web'/>\
        </resource_set></rsc_order></constraints><fencing-topology/>";
    let imported = cluster(3, "", &(resources + &pdu()), sections);
    assert!(imported.cib_commands[0].contains("fence_conclave"));
    let expected = [
        "//fencing-topology",
        "//resource_set[@id='s']/resource_ref[@id='c']",
        "//rsc_order[@id='o']",
        "//tag[@id='t']",
        "//primitive[@id='pdu']",
        "//clone[@id='c']",
    ];
    assert_eq!(deleted(imported.assert_complete()), expected);
}

#[test]
fn what_is_still_needed_is_not_deleted() {
    let imported = cluster(3, "", &(pdu() + REMOTE), "<fencing-topology/>");
    assert!(deleted(&imported).is_empty());
    let group = format!("<group id='g'>{DLM}{}</group>", pdu());
    assert_eq!(
        deleted(&cluster(3, "", &group, "")),
        ["//primitive[@id='pdu']"]
    );
    let imported = cluster(
        3,
        "",
        &(pdu() + &device("watchdog", "fence_watchdog", "")),
        "",
    );
    assert_eq!(deleted(&imported), ["//primitive[@id='pdu']"]);
}

#[test]
fn the_arguments_of_controld_must_agree_with_the_result() {
    let with = |args: &str| {
        let parameters = set("instance_attributes", &format!("args={args}"));
        let controld = DLM.replace("/>", &format!(">{parameters}</primitive>"));
        cluster(3, "", &(pdu() + &controld), "")
    };
    with("-q 0 -s 0").assert_complete();
    with("-s 0 -l 100").assert_todo("set plock_rate_limit");
}

#[test]
fn no_shell_syntax_gets_from_the_cib_into_a_command() {
    let imported = cluster(3, "", &pdu().replace("'pdu'", "'$(true)'"), "");
    assert!(deleted(imported.assert_has("unusual id")).is_empty());
}

#[test]
fn the_new_resource_can_run_and_outwaits_fenced() {
    cluster(3, "", "", "").assert_has("pcmk_reboot_timeout -v 120s");
    cluster(3, "stonith-timeout=200", &pdu(), "").assert_has("pcmk_reboot_timeout -v 259s");
    cluster(2, "stonith-timeout=200", &pdu(), "").assert_has("pcmk_off_timeout -v 263s");
    cluster(3, "", &pdu().replace("'pdu'", "'conclave'"), "").assert_has("id=\"conclave-2\"");
    cluster(3, "symmetric-cluster=no", &pdu(), "").assert_has("rsc=\"conclave\" node=\"n3\"");
    cluster(3, "", &device("disk", "fence_scsi", ""), "").assert_has("accept_fabric -v true");
    assert!(!cluster(3, "", &pdu(), "").toml.contains("accept_fabric"));
}

#[test]
fn a_tie_is_quorate_only_if_every_resource_requires_fencing() {
    let weak = set("meta_attributes", "requires=nothing");
    let defaults = format!("<rsc_defaults>{weak}</rsc_defaults>");
    for (properties, resources, sections, expected) in [
        ("", web(""), "", true),
        ("", web("requires=Unfencing"), "", true),
        ("", web("requires=quorum"), "", false),
        ("", web(""), defaults.as_str(), false),
        (
            "",
            format!("<clone id='c'>{}{weak}</clone>", web("")),
            "",
            false,
        ),
        ("", REMOTE.to_owned(), "", false),
        ("stonith-enabled=false", web(""), "", false),
        ("stonith-watchdog-timeout=10", web(""), "", false),
    ] {
        let imported = cluster(2, properties, &(pdu() + &resources), sections);
        let is_set = imported
            .assert_has("tie_is_quorate")
            .config()
            .groupd
            .tie_is_quorate;
        assert_eq!(is_set, expected, "{}", imported.toml);
    }
    let without_cib = import(&corosync_conf(2, "two_node: 1"), None, None);
    assert!(!without_cib.config().groupd.tie_is_quorate);
}

#[test]
fn fenced_is_disabled_only_where_it_has_no_device() {
    let sbd = device("sbd", "fence_sbd", "devices=/dev/sdb");
    let imported = cluster(2, "", &sbd, "");
    let config = imported.assert_complete().config();
    assert!(!config.fence.enabled && config.groupd.tie_is_quorate);
    assert!(imported.cib_commands.is_empty());
    cluster(3, "", &(sbd.clone() + DLM), "").assert_complete();
    let unfenced = cluster(2, "stonith-enabled=false", "", "");
    unfenced
        .assert_todo("did not fence")
        .assert_todo("cannot take over");
    assert!(!unfenced.config().fence.enabled);
    for (properties, resources) in [
        ("", String::new()),
        ("", sbd + &pdu()),
        ("stonith-enabled=false", pdu()),
        ("stonith-watchdog-timeout=10", pdu()),
    ] {
        let imported = cluster(3, properties, &resources, "");
        assert!(imported.config().fence.enabled && !imported.is_translated());
    }
}

#[test]
fn the_watchdog_timeout_stays_as_it_is() {
    let imported = cluster(3, "stonith-watchdog-timeout=10s", "", "");
    assert!(!imported.config().fence.enabled && imported.cib_commands.is_empty());
}

#[test]
fn uidgid_sections_are_to_be_moved() {
    let conf = corosync_conf(3, "") + "uidgid {\nuid: monitor\n}\n";
    import(&conf, None, None).assert_has("/etc/corosync/uidgid.d");
}
