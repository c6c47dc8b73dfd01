// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool ls` beside a cmand that knows of a node without our module.

use std::path::Path;

use cluster_rt::server::Input;
use cluster_rt::server::Server;
use serde::Serialize;
use serde_json::Value;

const TROUBLE: &str = "n2 runs the kernel's own dlm.ko";

/// Plays a daemon that has one reply to everything.
fn play(socket: &Path, reply: impl Serialize + Send + Sync + 'static) {
    let mut server: Server<Value> = Server::bind(socket).unwrap();
    tokio::spawn(async move {
        loop {
            if let Input::Request { client, id, .. } = server.next().await {
                server.reply(client, id, Ok(&reply));
            }
        }
    });
}

async fn ls(socket: &Path, more: &[&str]) -> String {
    let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_fence_tool"));
    tool.args(["ls", "--timeout", "60"]).args(more);
    tool.arg("--socket").arg(socket);
    let output = tokio::task::spawn_blocking(move || tool.output().unwrap());
    let output = output.await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn the_troubles_of_cmand_are_listed_and_no_cmand_is_needed() {
    let name = format!("fence_tool-troubles-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let socket = directory.join("fenced.sock");
    let domain = serde_json::from_str(include_str!("../../fixtures/ls.json")).unwrap();
    play(&socket, fenced_client::Reply::Status(domain));
    assert_eq!(
        ls(&socket, &[]).await,
        include_str!("../../fixtures/ls.txt")
    );

    let status = include_str!("../../../cman_tool/fixtures/status-alone.json");
    let mut status: Box<cmand_client::Status> = serde_json::from_str(status).unwrap();
    status.troubles = vec![TROUBLE.to_owned()];
    let cmand = directory.join("cmand.sock");
    play(&cmand, cmand_client::Reply::Status(status));
    let text = ls(&socket, &[]).await;
    let line = format!("\ntrouble       {TROUBLE}\n");
    assert!(text.contains(&line), "{text}");
    let json: Value = serde_json::from_str(&ls(&socket, &["--json"]).await).unwrap();
    assert_eq!(json["troubles"], serde_json::json!([TROUBLE]));
    std::fs::remove_dir_all(&directory).unwrap();
}
