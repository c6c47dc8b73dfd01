// SPDX-License-Identifier: GPL-2.0-only
//! Rules of corosync and dlm_controld that the examples do not show.

use super::*;

fn with_dlm(text: &str) -> Imported {
    import(&corosync_conf(2, ""), None, Some(text))
}

#[test]
fn the_timeout_is_corosyncs_with_its_defaults() {
    let totem = |lines: &str| {
        import(
            &format!("{}totem {{\n{lines}\n}}", corosync_conf(4, "")),
            None,
            None,
        )
    };
    totem("").assert_has("detection_ms = 9460");
    totem("token: 1000").assert_has("detection_ms = 5060");
    totem("token: 3000\ntoken_coefficient: 100").assert_has("detection_ms = 7040");
    totem("token: 3000\nconsensus: 10000").assert_has("detection_ms = 14300");
    totem("token: 30000").assert_has("detection_ms = 60000");
    totem("token: 90000")
        .assert_has("detection_ms = 60000")
        .assert_has("91300 ms");
    totem("token: 3s").assert_todo("not a number");
}

#[test]
fn host_names_resolve_in_the_family_of_ip_version() {
    for (line, address) in [
        ("ip_version: ipv6", "2001:db8::2"),
        ("ip_version: ipv4-6", "192.0.2.12"),
        ("", "2001:db8::2"),
        ("transport: udp", "192.0.2.12"),
    ] {
        let conf = corosync_conf(2, "").replace("192.0.2.", "host");
        import(&format!("{conf}totem {{\n{line}\n}}"), None, None)
            .assert_has(&format!("address = \"{address}\""));
    }
}

#[test]
fn auto_tie_breaker_disables_two_node() {
    let imported = import(
        &corosync_conf(2, "two_node: 1\nauto_tie_breaker: 1"),
        None,
        None,
    );
    let quorum = imported.assert_complete().config().quorum;
    assert!(!quorum.two_node && quorum.tie_breaker.is_some());
}

#[test]
fn parallel_devices_form_one_method() {
    let device = |name: &str| {
        format!(
            "device {name} fence_apc ip={name}\nconnect {name} node=1 port=1\n\
             connect {name} node=2 port=2\n\n"
        )
    };
    let imported = with_dlm(&["a:1", "a:2", "b:1", "a"].map(device).concat());
    assert_eq!(
        imported.assert_complete().methods()[1],
        "a-1(port=2)+a-2(port=2) b-1(port=2) a(port=2)"
    );
}

#[test]
fn lines_that_dlm_controld_ignores_are_todos() {
    for (text, words) in [
        (" enable_plock=0", "indented"),
        ("device a fence_apc\n\nconnect a node=1", "connect a"),
        ("device a fence_apc\nconnect b node=1", "connect b"),
        ("device a fence_apc\nconnect a node=7", "names no node"),
        (
            "device a fence_apc\nconnect a node=1 port=1\nconnect a node=1 port=2",
            "already",
        ),
        ("fence_all fence_ipmilan ip=x", "identical options"),
        (
            "lockspace a\nmaster a node=1\n\nlockspace b\nmaster b node=2",
            "different masters",
        ),
    ] {
        with_dlm(text).assert_todo(words);
    }
}

#[test]
fn an_agent_that_always_succeeds_fences_nobody() {
    for text in [
        "fence_all /bin/true",
        "fence_all echo",
        "device a /usr/bin/true\nconnect a node=1\nconnect a node=2",
    ] {
        let imported = with_dlm(text);
        imported.assert_todo("does nothing to a node");
        assert_eq!(imported.methods(), ["", ""]);
    }
}

#[test]
fn startup_fencing_stays_on_if_pacemaker_did_it() {
    let clean_start = |text: &str| with_dlm(text).assert_complete().config().fence.clean_start;
    assert!(!clean_start(
        "enable_startup_fencing=0\nfence_all dlm_stonith"
    ));
    assert!(clean_start(
        "enable_startup_fencing = 0\nfence_all fence_own"
    ));
}
