// SPDX-License-Identifier: GPL-2.0-only
//! The JSON of commands whose answer is made where it is printed, as files under review.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use cluster_cli::testing::json::Place;
use cmand_client::Reply;
use cmand_client::Request;
use serde_json::Value;

const PROGRAM: &str = env!("CARGO_BIN_EXE_cman_tool");

const FILE: &str = "[cluster]\nname = \"alpha\"\nconfig_version = 7\n\
                    [[node]]\nid = 1\nname = \"n1\"\naddress = \"192.0.2.11\"\n\
                    [[node]]\nid = 2\nname = \"n2\"\naddress = \"192.0.2.12\"\n\
                    [[node]]\nid = 3\nname = \"n3\"\naddress = \"192.0.2.13\"\n";

/// The replies of a cmand that is a quorate member, and takes whatever is pushed.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all else that is asked here is the status"
)]
fn reply(request: Request) -> serde_json::Result<Reply> {
    Ok(match request {
        Request::Nodes => Reply::Nodes(serde_json::from_str(include_str!(
            "../../fixtures/nodes.json"
        ))?),
        Request::Config => Reply::Config(FILE.to_owned()),
        Request::Health => Reply::Health(Box::default()),
        Request::PushConfig { .. } => Reply::Done,
        Request::AcceptConfig => Reply::Accepted(vec!["n2".to_owned()]),
        Request::Dump => Reply::Dump("view: view=1\nview: view=2\n".to_owned()),
        _ => {
            let mut status: Value =
                serde_json::from_str(include_str!("../../fixtures/status-alone.json"))?;
            status["membership"] = "member".into();
            status["quorate"] = true.into();
            Reply::Status(serde_json::from_value(status)?)
        }
    })
}

#[tokio::test]
async fn answers_are_as_under_review() {
    let place = Place::new("json");
    for (name, text) in [
        ("cluster.toml", FILE),
        ("wrong.toml", &FILE.replace("id = 3", "id = 2")),
        (
            "corosync.conf",
            include_str!("../../../import/fixtures/debian-default.conf"),
        ),
    ] {
        fs::write(place.0.join(name), text).unwrap();
    }
    let commands: [(&str, &[&str]); 11] = [
        ("config accept", &[]),
        ("config check", &["wrong.toml"]),
        ("config push", &["cluster.toml"]),
        ("config show", &[]),
        ("dump", &[]),
        ("expected", &["4"]),
        ("import", &["corosync.conf"]),
        ("keygen", &["cluster.key"]),
        (
            "report",
            &["--config", "cluster.toml", "-o", "report.tar.gz"],
        ),
        ("version", &[]),
        ("votes", &["-v", "2"]),
    ];
    for command in commands {
        let say = |request| reply(request).unwrap();
        place.check(PROGRAM, command, say).await;
    }
    // In the same test: a script cannot be run while a process that another test has forked holds
    // it open for writing.
    services_has_the_answers_of_the_other_tools(&place);
}

fn services_has_the_answers_of_the_other_tools(place: &Place) {
    let mut expected = serde_json::Map::new();
    for (tool, key) in [("fence_tool", "fence_domain"), ("dlm_tool", "lockspaces")] {
        let answer = format!("{}/../{tool}/fixtures/ls.json", env!("CARGO_MANIFEST_DIR"));
        let script = place.0.join(tool);
        fs::write(&script, format!("#!/bin/sh\nexec cat '{answer}'\n")).unwrap();
        fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
        let answer = serde_json::from_slice(&fs::read(answer).unwrap()).unwrap();
        expected.insert(key.to_owned(), answer);
    }
    // The tool takes the others from its own directory.
    let output = Command::new("sh")
        .args(["-c", "cp \"$0\" . && ./cman_tool services --json", PROGRAM])
        .current_dir(&place.0)
        .output()
        .unwrap();
    let said = serde_json::from_slice::<Value>(&output.stdout).ok();
    assert_eq!(said, Some(Value::Object(expected)), "{output:?}");
}
