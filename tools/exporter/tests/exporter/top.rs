// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool top` in a tmux server of its own.

use std::path::PathBuf;
use std::process::Command;

use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;

use crate::daemons::*;
use crate::support::*;

/// Runs the tool `$0`, and then reports its exit status if the terminal's settings are unchanged.
const SCRIPT: &str = r#"echo before; old=$(stty -g)
    sh -c 'echo $$ >pid; exec "$0" --socket ./cmand.sock --timeout 900 top' "$0"; status=$?
    [ "$old" = "$(stty -g)" ] && echo "restored $status"; read -r _"#;

struct Tmux(PathBuf);

impl Tmux {
    fn start(daemons: &Daemons) -> Self {
        let tmux = Self(daemons.dir.path().to_owned());
        let mut command = tmux.command("new-session -d -x 120 -y 70 sh -c");
        output(command.arg(SCRIPT).arg(built("cman_tool")));
        tmux
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new("tmux");
        command
            .current_dir(&self.0)
            .args(["-u", "-f/dev/null", "-S"]);
        command.arg(self.0.join("tmux")).args(words.split(' '));
        command
    }

    fn run(&self, words: &str) -> String {
        output(&mut self.command(words))
    }

    #[track_caller]
    fn wait(&self, parts: &[&str]) -> String {
        let has_all = |screen: &str| parts.iter().all(|it| screen.contains(it));
        until(|| self.run("capture-pane -p"), has_all)
    }
}

impl Drop for Tmux {
    fn drop(&mut self) {
        let _ = self.command("kill-server").output();
    }
}

#[test]
#[ignore = "needs tmux"]
fn the_screen_escapes_names_and_follows_resizes_and_daemons() {
    let mut daemons = Daemons::start(3, HOSTILE);
    let tmux = Tmux::start(&daemons);
    let screen = tmux.wait(&[ESCAPED, "2 of 3 votes", "0: up 0.55 ms", "    └ ", "q quit"]);
    eprintln!("{screen}");
    assert_ne!(tmux.run("display -p #{pane_title}"), "x\n");
    tmux.run("resize-window -x 3 -y 2");
    until(|| tmux.run("capture-pane -p"), |it| it == "<b\n q\n");
    tmux.run("resize-window -x 40 -y 12");
    tmux.wait(&["lines 1-11 of", "Quorate"]);
    tmux.run("send-keys End");
    tmux.wait(&["Timeline", "1.250 s", "日本"]);
    tmux.run("resize-window -x 120 -y 70");
    daemons.stop();
    tmux.wait(&["DAEMON_DOWN", "cmand is not running"]);
    daemons.resume(5, "n2");
    tmux.wait(&["4 of 5 votes"]);
}

#[test]
#[ignore = "needs tmux"]
fn every_way_to_quit_restores_the_terminal_even_while_a_daemon_hangs() {
    for keys in [Some("send-keys q"), Some("send-keys C-c"), None] {
        let daemons = Daemons::start(3, "n2");
        let tmux = Tmux::start(&daemons);
        tmux.wait(&["Quorate"]);
        daemons.state.lock().unwrap().hung = "cmand status";
        tmux.wait(&["STALE"]);
        if let Some(keys) = keys {
            tmux.run(keys);
        } else {
            let pid = std::fs::read_to_string(tmux.0.join("pid")).unwrap();
            kill(Pid::from_raw(pid.trim().parse().unwrap()), Signal::SIGTERM).unwrap();
        }
        tmux.wait(&["before\nrestored 0"]);
        assert_eq!(tmux.run("display -p #{alternate_on}#{cursor_flag}"), "01\n");
    }
}

#[test]
fn without_a_terminal_it_names_the_alternative() {
    let socket = tempfile::tempdir().unwrap().path().join("cmand.sock");
    let mut command = Command::new(built("cman_tool"));
    let output = command
        .args(["top", "--socket"])
        .arg(socket)
        .output()
        .unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        &["cman_tool health"],
    );
}
