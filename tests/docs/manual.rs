// SPDX-License-Identifier: GPL-2.0-only
//! Checks the examples of cluster.toml(5): each passes `cman_tool config check`, and selects the
//! quorum rules that its text describes. The tests of cmand's core cover the rules themselves.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use cluster_rt::config;
use cluster_rt::config::Quorum;
use cluster_rt::config::TieBreaker;

use crate::page::root;

const PAGE: &str = include_str!("../../cmand/man/cluster.toml.5");

struct Example {
    title: &'static str,
    /// The text before the file, on one line.
    prose: String,
    file: String,
}

/// The subsections of EXAMPLES. An excerpt without `[cluster]` is appended to the first example.
fn examples() -> Vec<Example> {
    let (_, section) = PAGE.split_once("\n.SH EXAMPLES\n").expect("the section");
    let mut all: Vec<Example> = Vec::new();
    for part in section.split("\n.SS ").skip(1) {
        let (title, rest) = part.split_once('\n').expect("a title");
        let (prose, rest) = rest.split_once("\n.nf\n").expect("a file");
        let (text, _) = rest.split_once(".fi\n").expect("the end of the file");
        let file = if text.contains("[cluster]") {
            text.to_owned()
        } else {
            format!("{}{text}", all[0].file)
        };
        let prose = prose.replace('\n', " ");
        all.push(Example { title, prose, file });
    }
    let blocks = PAGE.matches("\n.nf\n").count();
    assert_eq!(all.len(), blocks, "each example needs its own subsection");
    all
}

/// The rules that the text of an example describes.
fn described(title: &str) -> Quorum {
    let last_man_standing = Quorum {
        fences_ties: true,
        wait_for_all: true,
        last_man_standing_s: Some(20),
        ..Quorum::default()
    };
    match title {
        "Three nodes" | "A watchdog as the last resort" => Quorum::default(),
        "Two nodes" | "Two links" => Quorum {
            two_node: true,
            fences_ties: true,
            ..Quorum::default()
        },
        "Four nodes with a tie-breaker" => Quorum {
            tie_breaker: Some(TieBreaker::FirstOf(vec![3, 4])),
            ..Quorum::default()
        },
        "Waiting for all nodes" => Quorum {
            wait_for_all: true,
            ..Quorum::default()
        },
        "Last man standing" => last_man_standing,
        "An absent node" => Quorum {
            two_node: true,
            absent: BTreeMap::from([(3, 1)]),
            ..last_man_standing
        },
        other => panic!("add the rules of the example {other:?} to this test"),
    }
}

#[test]
fn examples_have_the_quorum_that_their_text_states() {
    for Example { title, prose, file } in examples() {
        let config = config::parse(&file).expect(title);
        assert_eq!(config.quorum, described(title), "{title}");
        let (expected, quorum) = (config.cluster.expected_votes, config.quorum());
        let numbers = format!("Expected votes: {expected}. Quorum: {quorum}.");
        assert!(prose.contains(&numbers), "{title}: should say {numbers:?}");
        assert!(
            quorum < expected || config.quorum.two_node,
            "{title}: one failure stops this cluster"
        );
    }
}

#[test]
fn examples_pass_the_validation_without_warnings() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let path = directory.join(format!("example-{}.toml", std::process::id()));
    let agents = root().join("tests/docs/agents");
    for Example { title, file, .. } in examples() {
        fs::write(&path, file).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let mut tool = Command::new(lab::built_in_workspace("cman_tool"));
        tool.args(["config", "check", "--node", "n1"]).arg(&path);
        tool.arg("--socket").arg(directory.join("no-cmand.sock"));
        tool.env("PATH", format!("{}:/usr/bin:/bin", agents.display()));
        let output = tool.output().expect("run `cargo build --workspace`");
        fs::remove_file(&path).unwrap();
        assert!(output.status.success(), "{title}: {output:?}");
        let text = String::from_utf8_lossy(&output.stdout);
        // These warnings depend on the machine that runs this test.
        let is_local = |line: &str| line.contains("detection_ms") || line.contains("watchdog");
        let is_warning = |line: &str| line.contains("warning:") && !is_local(line);
        assert!(!text.lines().any(is_warning), "{title}: {text}");
    }
}
