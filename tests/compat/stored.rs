// SPDX-License-Identifier: GPL-2.0-only
//! Today's daemons start on the files of a release, and today's tools show the same state. For
//! the last release, they also answer with the same statuses, fields and types.

use cmand_core::seal::Fingerprint;
use fenced_core::snapshot::Contents;

use serde_json::Value;

use crate::LAST;
use crate::RELEASES;
use crate::fixture;
use crate::json;
use crate::lines;
use crate::node::Node;
use crate::read;

/// Commands whose whole output follows from the stored files.
const DETERMINED: [&str; 4] = [
    "cman_tool config diff cluster.toml",
    "cman_tool quorum what-if",
    "fence_tool history",
    "fence_tool plan n4",
];

/// Fields of other commands that follow from the stored files. `view` is the stored number plus 1.
const DETERMINED_FIELDS: [&str; 9] = [
    "cluster",
    "config_version",
    "key",
    "expected_votes",
    "view",
    "victim_count",
    "victim",
    "cut_off",
    "last",
];

/// How the commands begin that are repeated for every release.
const SHOW_STORED_STATE: [&str; 9] = [
    "cman_tool config diff",
    "cman_tool nodes",
    "cman_tool quorum what-if",
    "cman_tool status",
    "cman_tool version",
    "fence_tool history",
    "fence_tool ls",
    "fence_tool plan",
    "fence_tool why",
];

#[test]
fn a_node_restarts_on_the_files_of_a_release_and_answers_as_it_did() {
    for release in RELEASES {
        let mut node = Node::new(release);
        // Only a node that accepts the stored digest becomes quorate.
        node.start_all();
        let next = std::fs::read(fixture(release, "cluster.key.next")).unwrap();
        node.wait_for_log("cmand", &format!("key={}", Fingerprint::of(&next)));
        for line in lines(release, "commands.jsonl") {
            let recorded = json::parse(&line);
            let (command, old) = (recorded["command"].as_str().unwrap(), &recorded["output"]);
            if release != LAST && !SHOW_STORED_STATE.iter().any(|own| command.starts_with(own)) {
                continue;
            }
            let (status, mut new) = node.run(command);
            // A later release may warn of more.
            if let Some(warnings) = new.get_mut("warnings").and_then(Value::as_array_mut) {
                let earlier = old["warnings"].as_array().cloned().unwrap_or_default();
                warnings.retain(|new| earlier.iter().any(|old| old["message"] == new["message"]));
            }
            let context = format!("{release}: {command}:\n{old}\nbecame\n{new}");
            if release == LAST {
                assert_eq!(recorded["status"], status, "{context}");
                assert!(json::has_types(old, &new), "{context}");
            }
            if DETERMINED.contains(&command) {
                assert!(json::has_values(old, &new), "{context}");
            }
            for field in DETERMINED_FIELDS {
                let is_kept = |old| json::has_values(old, &new[field]);
                assert!(old.get(field).is_none_or(is_kept), "{field}: {context}");
            }
        }
    }
}

#[test]
fn no_field_of_the_fence_state_is_lost() {
    for release in RELEASES {
        let file = json::parse(&read(fixture(release, "fenced.state")));
        let state: Contents = json::read_whole(&file["state"]);
        assert!(!state.victims.is_empty() && !state.past.is_empty());
    }
}

#[test]
fn a_node_restarts_on_the_first_formats() {
    let mut node = Node::new("41ca4c4");
    assert_eq!(read(node.file("cmand.view")), "3\n");
    node.start("cmand");
    node.wait_for_quorum();
    let status = node.status();
    let key = std::fs::read(node.file("cluster.key")).unwrap();
    assert_eq!(status["key"], Fingerprint::of(&key).to_string());
    // Without a digest the votes may have changed, so the first view skips 10,000 numbers.
    assert_eq!(status["view"], 10_003);
}
