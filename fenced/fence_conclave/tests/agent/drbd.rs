// SPDX-License-Identifier: GPL-2.0-only
//! DRBD's fence-peer handler, with a mock of `/proc/drbd` and of the agent.

use std::os::unix::fs::PermissionsExt;

const HANDLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/drbd-fence-peer");

/// Lists the nodes, and fences all but `broken`.
const AGENT: &str = r#"#!/bin/sh
[ "$2" != list ] || exec printf '%s,\n' zeta.example.org zulu.east zulu.west ZOO broken
[ "$4" != broken ] && echo "$4" >>"${0%/*}/fenced"
"#;

const PROC: &str = " 0: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---d-
 1: cs:WFConnection ro:Secondary/Unknown ds:Consistent/UpToDate C r-----
10: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---d-
";

/// The exit status, and the node that was fenced.
fn run(minors: &str, peer: &str, arguments: &[&str]) -> (i32, String) {
    let home = lab::Home::new("drbd");
    let agent = home.write("fence_conclave", AGENT);
    std::fs::set_permissions(agent, std::fs::Permissions::from_mode(0o755)).unwrap();
    home.write("drbd", PROC);
    home.write("fenced", "");
    // The mount hides the host's /dev/log too.
    let script = "hostname a; mount -t tmpfs none /proc; cp $0/drbd /proc; \
                  mount -t tmpfs none /run; PATH=$0:$PATH exec sh \"$@\"";
    let status = lab::unshare("-mu")
        .args(["sh", "-ec", script])
        .arg(home.path())
        .arg(HANDLER)
        .args(arguments)
        .envs([("DRBD_MINOR", minors), ("DRBD_PEERS", peer)])
        .status();
    let fenced = home.read("fenced").trim().to_owned();
    (status.unwrap().code().unwrap(), fenced)
}

#[test]
fn only_a_node_whose_volumes_are_all_current_fences() {
    if !lab::has_namespaces() {
        return;
    }
    assert_eq!(run("0 10", "zoo", &[]), (7, "ZOO".into()));
    for minors in ["1", "0 1", "2", ""] {
        assert_eq!(run(minors, "zoo", &[]), (1, String::new()), "{minors}");
    }
}

#[test]
fn the_peer_must_be_exactly_one_node_and_really_fenced() {
    if !lab::has_namespaces() {
        return;
    }
    assert_eq!(run("0", "zeta", &[]), (7, "zeta.example.org".into()));
    assert_eq!(run("0", "zoo.example.org", &[]), (7, "ZOO".into()));
    assert_eq!(
        run("0", "host2", &["host2=zulu.west"]),
        (7, "zulu.west".into())
    );
    for peer in ["zulu", "host2", "broken", ""] {
        assert_eq!(run("0", peer, &[]), (1, String::new()), "{peer}");
    }
}
