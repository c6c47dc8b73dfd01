// SPDX-License-Identifier: GPL-2.0-only
//! `config check` on files with and without mistakes, and agents that are scripts.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

const AGENT: &str = r#"#!/bin/sh
test "$*" = "-o metadata" || exit 1
cat <<'END'
<resource-agent name="fence_demo"><parameters>
<parameter name="plug" required="1"/><parameter name="ip" required="1"/>
</parameters><actions><action name="off"/><action name="on"/><action name="reboot"/>
<action name="status"/></actions></resource-agent>
END
"#;

/// A directory of its own, with an agent in it.
fn place(name: &str) -> PathBuf {
    let name = format!("cman_tool-check-{}-{name}", std::process::id());
    let dir = std::env::temp_dir().join(name);
    fs::create_dir_all(&dir).unwrap();
    // By another process: a child of another test could inherit a descriptor for writing, and the
    // file be "busy".
    let script = "printf %s \"$0\" >fence_demo && chmod 755 fence_demo";
    let mut shell = Command::new("sh");
    shell.args(["-c", script, AGENT]).current_dir(&dir);
    assert!(shell.status().unwrap().success());
    dir
}

fn text(dir: &Path) -> String {
    let agent = dir.join("fence_demo");
    format!(
        r#"[cluster]
name = "alpha"

[[node]]
id = 1
name = "n1"
address = "192.0.2.1"
[[node.fence]]
name = "power"
devices = [ {{ device = "pdu", plug = "1" }} ]

[[fence_device]]
name = "pdu"
agent = "{}"
options = {{ ip = "192.0.2.9" }}
"#,
        agent.display()
    )
}

/// Exit status and answer, with the place left out.
fn check(dir: &Path, text: &str, more: &[&str]) -> (i32, String) {
    let file = dir.join("cluster.toml");
    fs::write(&file, text).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_cman_tool"))
        .args(["config", "check"])
        .arg("--socket")
        .arg(dir.join("cmand.sock"))
        .args(more)
        .arg(&file)
        .output()
        .unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    let said = String::from_utf8(output.stdout).unwrap();
    let said = said.replace(&dir.display().to_string(), "DIR");
    (output.status.code().unwrap(), said)
}

#[test]
fn a_good_file_is_called_good() {
    let dir = place("good");
    let good = "DIR/cluster.toml: good; nodes: 1, fence devices: 1, agents DIR/fence_demo\n";
    let answer = check(&dir, &text(&dir), &["--node", "n1"]);
    assert_eq!(answer, (0, good.to_owned()));
    let (status, json) = check(&dir, &text(&dir), &["--node", "n1", "--json"]);
    assert_eq!(status, 0);
    assert!(json.contains(r#""errors": []"#), "{json}");
    fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn each_mistake_has_its_line_and_a_remedy() {
    let dir = place("bad");
    let cases = [
        (
            "detection_ms = 5\nname = \"alpha\"",
            "name = \"alpha\"",
            "cluster.toml:2: detection_ms",
        ),
        (
            "{ device = \"pdu\", plugg = \"1\" }",
            "{ device = \"pdu\", plug = \"1\" }",
            "cluster.toml:8: method power: device pdu: the agent does not know the option \
             \"plugg\"; remove it, or correct its name",
        ),
        (
            "{ device = \"pdu\" }",
            "{ device = \"pdu\", plug = \"1\" }",
            "cluster.toml:8: method power: device pdu: the agent needs the option \"plug\"",
        ),
        (
            "options = { }",
            "options = { ip = \"192.0.2.9\" }",
            "cluster.toml:8: method power: device pdu: the agent needs the option \"ip\"; add it",
        ),
        (
            "agent = \"/nonexistent/fence_demo\"",
            &format!("agent = \"{}/fence_demo\"", dir.display()),
            "cluster.toml:12: agent /nonexistent/fence_demo: ",
        ),
        ("name = \"n2\"", "name = \"n1\"", "cluster.toml: "),
    ];
    for (wrong, right, expected) in cases {
        let text = text(&dir);
        assert!(text.contains(right), "{right}");
        let (status, said) = check(&dir, &text.replace(right, wrong), &["--node", "n1"]);
        assert_eq!(status, 1, "{said}");
        assert!(said.contains(expected), "{wrong}: {said}");
        assert_eq!(said.lines().count(), 1, "{wrong}: {said}");
    }
    let gone = check(&dir, "", &["--node", "n1"]);
    assert_eq!(gone.0, 1, "{gone:?}");
    fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let output = Command::new(env!("CARGO_BIN_EXE_cman_tool"))
        .args(["config", "check", "/nonexistent/cluster.toml"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(said.contains("/nonexistent/cluster.toml"), "{said}");
}

#[test]
fn a_file_that_is_too_long_for_a_push_is_a_mistake() {
    let dir = place("long");
    let long = format!("{}# {}\n", text(&dir), "x".repeat(256 * 1024));
    let (status, said) = check(&dir, &long, &[]);
    assert!(said.contains("and the limit is 262144"), "{said}");
    assert_ne!(status, 0);
    std::fs::remove_dir_all(&dir).unwrap();
}
