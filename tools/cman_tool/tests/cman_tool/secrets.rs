// SPDX-License-Identifier: GPL-2.0-only
//! The secrets files that `cman_tool init` accepts, and its warnings.

use std::fs;
use std::process::Command;

/// `init` tests the devices itself, so their agents start it in place of `ipmitool`.
#[test]
fn the_tool_serves_as_the_helper_of_an_agent() {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_cman_tool"));
    tool.args(["power", "-P", "withheld-by-fenced"]);
    tool.envs([
        ("FENCED_IPMITOOL", "echo"),
        ("IPMITOOL_PASSWORD", "hunter2"),
    ]);
    assert_eq!(tool.output().unwrap().stdout, b"power -E\n");
}

#[test]
fn a_secrets_file_is_refused_only_if_it_cannot_work() {
    let directory = std::env::temp_dir().join(format!("cman_tool-secrets-{}", std::process::id()));
    fs::create_dir_all(&directory).unwrap();
    let init = "init a n1=192.0.2.1 --agent fence_x --secrets typed --output out";
    for (text, is_accepted, message) in [
        ("\u{feff}password = hunter2\r\n", true, "write out"),
        ("password=hunter2 # rack 4\n", true, "comment"),
        ("password=hunter2 \n", true, "space"),
        ("password='hunter2'\n", true, "quotes"),
        ("# none yet\n", true, "no line such as"),
        ("hunter2\n", false, "not name=value"),
        ("hunter2==\n", false, "bare password"),
    ] {
        fs::write(directory.join("typed"), text).unwrap();
        let mut tool = Command::new(env!("CARGO_BIN_EXE_cman_tool"));
        tool.args(init.split(' ')).current_dir(&directory);
        let output = tool.output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), is_accepted, "{text:?}: {errors}");
        assert!(errors.contains(message), "{text:?}: {errors}");
        assert!(!errors.contains("hunter2"), "{errors}");
        if is_accepted {
            let stored = fs::read_to_string(directory.join("out/fence.options")).unwrap();
            assert_eq!(stored, text.trim_start_matches('\u{feff}'));
            fs::remove_dir_all(directory.join("out")).unwrap();
        }
    }
    fs::remove_dir_all(&directory).unwrap();
}
