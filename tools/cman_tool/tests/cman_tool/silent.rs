// SPDX-License-Identifier: GPL-2.0-only
//! A daemon that is stopped: its socket takes connections, and nobody reads.

use std::io::Read;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::process::Stdio;

#[test]
fn a_daemon_that_is_silent_is_named_with_the_timeout_that_expired() {
    let name = format!("cman_tool-silent-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let socket = directory.join("cmand.sock");
    let _silent = UnixListener::bind(&socket).unwrap();
    for command in [
        &["status"][..],
        &["nodes"],
        &["leave"],
        &["config", "accept"],
        &["config", "diff"],
        &["dump"],
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_cman_tool"))
            .args(command)
            .args(["--timeout", "1", "--socket"])
            .arg(&socket)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1), "{command:?}: {output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        let socket = socket.display();
        let sentence = format!("cmand does not answer ({socket}, nothing within 1 s)");
        assert!(said.contains(&sentence), "{command:?}: {said}");
        assert!(
            said.contains("systemctl status cmand"),
            "{command:?}: {said}"
        );
    }
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn a_tool_that_is_stopped_and_continued_keeps_waiting_for_the_answer() {
    let socket = std::env::temp_dir().join(format!("cman_tool-stopped-{}", std::process::id()));
    let listener = UnixListener::bind(&socket).unwrap();
    let tool = Command::new(env!("CARGO_BIN_EXE_cman_tool"))
        .args(["nodes", "--timeout", "120", "--socket"])
        .arg(&socket)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut connection, _) = listener.accept().unwrap();
    assert!(connection.read(&mut [0; 4096]).unwrap() > 0);
    // After its request, the tool sleeps only in its read.
    let script = "state() { until grep -q \"^State:.$1\" /proc/$pid/status; do sleep 0.01; done; }
        pid=$1; state S; kill -STOP $pid; state T; kill -CONT $pid";
    let mut signals = Command::new("timeout");
    signals.args(["60", "sh", "-ec", script, "sh", &tool.id().to_string()]);
    assert!(signals.status().unwrap().success());
    drop(connection);
    let said = String::from_utf8(tool.wait_with_output().unwrap().stderr).unwrap();
    assert!(said.contains("unexpected end of file"), "{said}");
    std::fs::remove_file(&socket).unwrap();
}
