// SPDX-License-Identifier: GPL-2.0-only
//! A corosync.conf as a proposal to a running cluster.

use super::*;

const FILE: &str = "totem {
    cluster_name: a
    token: 3000
    some_later_key: 1
}
nodelist {
    node {
        nodeid: 1
        name: n1
        ring0_addr: host1
    }
    node {
        nodeid: 2
        name: n2
        ring0_addr: 192.0.2.2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
";

fn read(text: &str, has_witness: bool) -> Result<Proposal, String> {
    let node = |id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n");
    let text_of_active = format!("[cluster]\nname = 'a'\n{}{}", node(1), node(2));
    let mut active = config::Edit::of(&text_of_active).unwrap();
    if has_witness {
        active.set_witness("10.0.0.9", 5406, 1, &[1; 48]);
    }
    let active = config::parse(&active.to_string()).unwrap();
    Proposal::read(text.as_bytes(), Some(&active), &Lab)
        .map_err(|error| format!("line {}: {}", error.place.line, error.message))
}

#[test]
fn no_truncated_file_is_a_proposal() {
    for length in 0..FILE.trim_end().len() {
        assert!(read(&FILE[..length], false).is_err(), "{length}");
    }
    assert!(read(FILE.trim_end(), false).unwrap().layout.two_node);
}

#[test]
fn errors_and_differences_name_their_line() {
    let old = read(FILE, false).unwrap().layout;
    let third = "node {\nnodeid: 3\nname: n3\nring0_addr: host3\n}\n}\nquorum";
    for (from, to, expected) in [
        ("some_later_key: 1", "# nothing", "same"),
        ("host1", "192.0.2.11", "same"),
        (
            "name: a",
            "name: b",
            "line 2: the cluster is named a, not b",
        ),
        ("3000", "5000", "line 3: the timeout changes from 3000 to"),
        ("two_node: 1", "", "line 18: the quorum options change"),
        ("192.0.2.2", "host2", "line 12: node n2 is changed"),
        ("nodeid: 2", "nodeid: 7", "line 6: node n2 is removed"),
        ("}\nquorum", third, "line 17: node n3 is new"),
        ("3000", "soon", "line 3: token is \"soon\""),
        ("192.0.2.2", "nowhere", "line 15: cannot resolve"),
        ("192.0.2.2", "fe80::2", "line 15: fe80::2 is link-local"),
        ("192.0.2.2", "host1", "line 12: "),
        ("nodeid: 2", "", "line 12: node n2 needs a nodeid"),
        ("some_later_key", "key", "line 4: a key in this file"),
        (
            "two_node: 1",
            "expected_votes: 1",
            "line 20: expected_votes",
        ),
        (
            "two_node: 1",
            "two_node: 1\nwait_for_all: 0",
            "line 21: two",
        ),
        ("two_node: 1", "device {\n}", "line 18: the quorum options"),
    ] {
        let outcome = read(&FILE.replacen(from, to, 1), false)
            .map(|new| new.difference(&old).unwrap_or("same".to_owned()));
        let text = outcome.unwrap_or_else(|error| error);
        assert!(text.starts_with(expected), "{to}: {text}");
    }
}

#[test]
fn a_witness_supersedes_the_quorum_device_and_the_tie_rules() {
    let device = "expected_votes: 3\ndevice {\nvotes: 1\n}";
    let plain = read(&FILE.replace("two_node: 1", ""), false).unwrap();
    for file in [FILE, &FILE.replace("two_node: 1", device)] {
        assert_eq!(read(file, true).unwrap().layout, plain.layout);
    }
}

#[test]
fn keys_without_effect_and_a_shortened_timeout_are_noted() {
    let notes = |totem: &str| {
        let conf = format!("{}totem {{\n{totem}\n}}\n", super::corosync_conf(3, ""));
        crate::Proposal::parse(conf.as_bytes(), None)
            .unwrap()
            .notes()
            .join("; ")
    };
    assert_eq!(notes("version: 2\nlink_mode: passive\ntoken: 5000"), "");
    let tuned = notes("tokn: 5000\nlink_mode: active\ninterface {\nknet_transport: sctp\n}");
    assert!(
        tuned.ends_with("knet_transport, link_mode, tokn"),
        "{tuned}"
    );
    assert!(notes("token: 30000").contains("60000 ms"));
}
