// SPDX-License-Identifier: GPL-2.0-only
//! Colour appears only on a terminal whose user has not declined it.

use std::fs::File;
use std::io::BufRead;
use std::io::BufReader;
use std::process::Command;

/// The first line of `health` for a node without daemons.
fn first_line(is_terminal: bool, no_color: &str) -> String {
    let mut health = Command::new(env!("CARGO_BIN_EXE_cman_tool"));
    health.args(["health", "--socket", "/nonexistent/cmand.sock"]);
    health.env("TERM", "xterm").env("NO_COLOR", no_color);
    let first = |output: &mut dyn BufRead| output.lines().next().unwrap().unwrap();
    if !is_terminal {
        return first(&mut &health.output().unwrap().stdout[..]);
    }
    let terminal = nix::pty::openpty(None, None).unwrap();
    health.stdout(terminal.slave).status().unwrap();
    first(&mut BufReader::new(File::from(terminal.master)))
}

#[test]
fn only_a_terminal_without_no_color_gets_colour() {
    let plain = "CLUSTER CRITICAL - DAEMON_DOWN";
    let red = plain.replace("CRITICAL", "\x1b[1m\x1b[31mCRITICAL\x1b[0m");
    assert_eq!(first_line(true, ""), red);
    assert_eq!(first_line(true, "1"), plain);
    assert_eq!(first_line(false, ""), plain);
}
