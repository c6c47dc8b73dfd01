// SPDX-License-Identifier: GPL-2.0-only
//! The import of a quorum device.

use super::*;

/// `sections`: the contents of `device`, with `|` between the lines.
fn conf(nodes: usize, sections: &str) -> String {
    let sections = sections.replace('|', "\n");
    corosync_conf(nodes, &format!("device {{\nmodel: net\n{sections}\n}}"))
}

#[test]
fn the_tie_breaker_becomes_a_fence_priority() {
    for (net, preferred) in [
        ("", "n1"),
        ("tie_breaker: highest", "n4"),
        ("tie_breaker: 3", "n3"),
    ] {
        let imported = import(&conf(4, &format!("net {{|{net}|}}")), None, None);
        assert_eq!(imported.preferred(), preferred);
    }
}

#[test]
fn what_a_witness_does_differently_is_a_todo() {
    for (nodes, sections, words) in [
        (2, "", "30000 ms (sync_timeout)"),
        (4, "net {|algorithm: lms|}", "the 3 votes"),
        (4, "votes: 2", "the 2 votes"),
        (3, "votes: 1", "no effect while that is odd"),
        (2, "votes: 0", "had no vote"),
        (2, "model: disk", "not net"),
        (2, "net {|tie_breaker: 7|}", "id of a node"),
        (2, "net {|algorithm: test|}", "not ffsplit or lms"),
        (
            2,
            "heuristics {|mode: sync|exec_a: x|}",
            "timeout_ms = 15000",
        ),
    ] {
        import(&conf(nodes, sections), None, None).assert_todo(words);
    }
}

#[test]
fn the_vote_of_a_quorum_device_is_not_expected() {
    let conf = conf(4, "") + "quorum {\nexpected_votes: 5\n}";
    assert_eq!(import(&conf, None, None).config().cluster.expected_votes, 4);
}

#[test]
fn two_nodes_with_diskless_sbd_lack_only_the_witness() {
    let conf = conf(2, "") + "totem {\ntoken: 5000\n}";
    let cib = cib("stonith-watchdog-timeout=36", "", "");
    // A tie can last longer than this timeout, so the lease must be longer.
    let imported = import_sbd(&conf, "SBD_WATCHDOG_TIMEOUT=14", Some(&cib));
    imported
        .assert_has("fence_conclave")
        .assert_has("stonith-watchdog-timeout --delete");
    crate::draft::with_any_witness(&imported.toml).unwrap();
}
