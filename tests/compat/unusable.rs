// SPDX-License-Identifier: GPL-2.0-only
//! State files that are truncated or from a later release: the log names cause and remedy, the
//! file is preserved, and the next start is clean.

use crate::RELEASES;
use crate::node::Node;
use crate::read;

/// Each daemon's file, the name of its preserved copy, and part of the remedy.
const FILES: [[&str; 4]; 2] = [
    ["cmand", "cmand.view", "cmand.unread", "config accept"],
    [
        "fenced",
        "fenced.state",
        "fenced.unread",
        "fence_tool fence",
    ],
];

fn recovers(cause: &str, damage: [fn(&str) -> String; 2]) {
    let mut node = Node::new(RELEASES[0]);
    let texts = [0, 1].map(|at| damage[at](&read(node.file(FILES[at][1]))));
    for ([daemon, file, copy, remedy], text) in FILES.iter().zip(&texts) {
        std::fs::write(node.file(file), text).unwrap();
        node.start(daemon);
        let log = node.wait_for_log(daemon, "cannot use");
        for part in [cause, copy, remedy] {
            assert!(log.contains(part), "{part}: {log}");
        }
    }
    // The node has a majority alone, but must not bootstrap a cluster, even after a restart.
    node.kill();
    node.start("cmand");
    node.start("fenced");
    let reason = || node.status()["reason"].to_string();
    lab::wait_until("the refusal", || reason().contains("config accept"));
    assert_eq!(node.status()["quorate"], false);

    assert_eq!(node.run("cman_tool config accept").0, 0);
    node.wait_for_quorum();
    for ([_, file, ..], text) in FILES.iter().zip(&texts) {
        lab::wait_until(file, || {
            let now = read(node.file(file));
            now != *text && !now.contains("unknown")
        });
    }
    node.kill();
    node.start_all();
    for ([daemon, _, copy, _], text) in FILES.iter().zip(&texts) {
        let log = read(node.file(&format!("{daemon}.log")));
        assert!(!log.contains("cannot use"), "{log}");
        assert_eq!(read(node.file(copy)), *text);
        assert!(!node.file(&format!("{copy}.1")).exists());
    }
}

#[test]
fn truncated_state_files_are_reported_and_preserved() {
    let number_only = |view: &str| view.split(' ').next().unwrap().to_owned();
    recovers("truncated", [number_only, |state| state[..100].to_owned()]);
}

#[test]
fn state_files_of_a_later_release_are_reported_and_preserved() {
    let view = |view: &str| view.replace('\n', " later\n");
    let state = |_: &str| r#"{"version":999,"state":"later"}"#.to_owned();
    recovers("later release", [view, state]);
}
