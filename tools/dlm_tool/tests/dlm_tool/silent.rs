// SPDX-License-Identifier: GPL-2.0-only
//! A daemon that is stopped: its socket takes connections, and nobody reads.

use std::os::unix::net::UnixListener;
use std::process::Command;

#[test]
fn a_daemon_that_is_silent_is_named_with_the_timeout_that_expired() {
    let name = format!("dlm_tool-silent-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let socket = directory.join("dlm_controld.sock");
    let _silent = UnixListener::bind(&socket).unwrap();
    for (command, code) in [
        (&["ls"][..], 1),
        (&["status"], 1),
        (&["dump"], 1),
        (&["join", "web"], 255),
        (&["leave", "web"], 255),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_dlm_tool"))
            .args(command)
            .args(["--timeout", "1", "--socket"])
            .arg(&socket)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        let socket = socket.display();
        let sentence = format!("dlm_controld does not answer ({socket}, nothing within 1 s)");
        assert!(said.contains(&sentence), "{command:?}: {said}");
        assert!(
            said.contains("systemctl status dlm_controld"),
            "{command:?}: {said}"
        );
    }
    std::fs::remove_dir_all(&directory).unwrap();
}
