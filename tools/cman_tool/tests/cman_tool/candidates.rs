// SPDX-License-Identifier: GPL-2.0-only
//! `config check`, `config diff` and `config push` judge a file alike, beside a mock cmand.

use std::path::Path;
use std::process::Command;

use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cmand_client::Reply;
use cmand_client::Request;

const AGENT: &str = r#"#!/bin/sh
echo '<resource-agent><parameters><parameter name="plug" required="1"/></parameters>
<actions><action name="off"/><action name="on"/><action name="reboot"/></actions></resource-agent>'
"#;

/// Two nodes. The first has plug 1, and the second these options.
fn config(dir: &Path, version: u32, second: &str) -> String {
    let agent = dir.join("fence_demo");
    let mut text = format!(
        "[cluster]\nname = 'alpha'\nconfig_version = {version}\ndetection_ms = 5000\n\
         [[fence_device]]\nname = 'pdu'\nagent = {agent:?}\n"
    );
    for (id, options) in [(1, ", plug = 1"), (2, second)] {
        text += &format!(
            "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{id}'\n\
             [[node.fence]]\nname = 'power'\ndevices = [ {{ device = 'pdu'{options} }} ]\n"
        );
    }
    text
}

/// The exit statuses of check, diff and push, and the output of diff.
async fn judge(dir: &Path, active: &str, file: &str) -> ([i32; 3], String) {
    std::fs::write(dir.join("cluster.toml"), file).unwrap();
    let mut cmand: Server<Request> = Server::bind(&dir.join("cmand.sock")).unwrap();
    let dir = dir.to_owned();
    let mut tools = tokio::task::spawn_blocking(move || {
        ["check --node n1", "diff", "push"].map(|verb| {
            let mut tool = Command::new(env!("CARGO_BIN_EXE_cman_tool"));
            let line = format!("config {verb} cluster.toml --socket cmand.sock --timeout 60");
            tool.args(line.split(' ')).current_dir(&dir);
            tool.output().unwrap()
        })
    });
    let outputs = loop {
        let input = tokio::select! {
            outputs = &mut tools => break outputs.unwrap(),
            input = cmand.next() => input,
        };
        if let Input::Request {
            client,
            id,
            request,
            ..
        } = input
        {
            let reply = if matches!(request, Request::Config) {
                Reply::Config(active.to_owned())
            } else if matches!(request, Request::PushConfig { .. }) {
                Reply::Done
            } else if matches!(request, Request::Health) {
                Reply::Health(Box::default())
            } else if matches!(request, Request::Nodes) {
                Reply::Nodes(Vec::new())
            } else {
                let status = include_str!("../../fixtures/status-alone.json");
                Reply::Status(serde_json::from_str(status).unwrap())
            };
            cmand.reply(client, id, Ok(reply));
        }
    };
    cmand.shutdown().await;
    let diff = String::from_utf8_lossy(&outputs[1].stdout).into_owned();
    (outputs.map(|output| output.status.code().unwrap()), diff)
}

#[tokio::test]
async fn what_one_command_refuses_none_accepts() {
    let dir = std::env::temp_dir().join(format!("cman_tool-candidates-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        "printf %s \"$0\" >fence_demo && chmod 755 fence_demo",
        AGENT,
    ]);
    assert!(shell.current_dir(&dir).status().unwrap().success());
    let active = config(&dir, 1, ", plug = 2");
    let good = config(&dir, 2, ", plug = 3");
    assert_eq!(judge(&dir, &active, &good).await.0, [0, 0, 0]);
    for (bad, reason) in [
        (config(&dir, 2, ""), "needs the option \"plug\""),
        (
            config(&dir, 2, ", plug = 1"),
            "the same machine for n1 and n2",
        ),
        (good.replace("fence_demo", "fence_dmeo"), "install it"),
    ] {
        let (statuses, diff) = judge(&dir, &active, &bad).await;
        assert_eq!(statuses, [1, 2, 1], "{diff}");
        assert!(diff.contains(reason), "{diff}");
    }
    for (votes, status) in [(2, 0), (4, 2)] {
        let file = good.replace("id = 2\n", &format!("id = 2\nvotes = {votes}\n"));
        let (statuses, diff) = judge(&dir, &active, &file).await;
        assert_eq!(statuses[1], status, "{diff}");
        assert_eq!(diff.contains("too many votes"), status == 2, "{diff}");
    }
    // The active configuration is no candidate. Only `config check` must still say if it is broken.
    for (second, check) in [(", plug = 1", 0), ("", 1)] {
        let active = config(&dir, 1, second);
        let (statuses, diff) = judge(&dir, &active, &active).await;
        assert_eq!(statuses[..2], [check, 0], "{diff}");
        assert!(diff.contains(": warning: method power"), "{diff}");
    }
    std::fs::remove_dir_all(&dir).unwrap();
}
