// SPDX-License-Identifier: GPL-2.0-only
//! The library and `dlm_tool lock` on the stand-in. The scenarios `library` and `library-intree`
//! run the same conformance suite on both modules.

#![cfg(test)]

use std::fs;
use std::process::Command;

use lab::Process;
use lab::built;
use lab::wait_until;

const MODES: &str = include_str!("../../conclave/conformance/modes.txt");
const CALLS: &str = include_str!("../../conclave/conformance/calls.txt");
const COMMAND: &str = include_str!("../../conclave/conformance/command.sh");

struct StandIn {
    process: Process,
    dir: String,
}

impl StandIn {
    fn start() -> Self {
        let mut command = Command::new(built("conclave-local"));
        command.args(["run", "--deadlock-wait-ms", "300", "sh", "-c"]);
        let process = Process::start(command.arg("echo $CONCLAVE_LOCAL; exec cat"));
        let dir = process.prints("\n").output().trim().to_owned();
        assert!(fs::exists(&dir).unwrap(), "{dir}");
        Self { process, dir }
    }

    fn sh(&self, script: &str) -> Process {
        let programs = built("dlm_tool").with_file_name("");
        let (programs, path) = (programs.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(&self.dir);
        command.env("PATH", format!("{programs}:{programs}/examples:{path}"));
        command
            .env("CONCLAVE_LOCAL", &self.dir)
            .env("TMPDIR", &self.dir);
        Process::start(command.env("SHELL", "/bin/sh"))
    }

    fn consoles(&self) -> Consoles {
        Consoles([(); 3].map(|()| (self.sh("exec console apps"), 0)))
    }
}

/// The library's example `console`, each with the number of answers that it has given.
struct Consoles([(Process, usize); 3]);

impl Consoles {
    /// Runs a script in the format of [`CALLS`].
    fn play(&mut self, script: &str) {
        let lines = script.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (console, answers) = &mut self.0[line[..1].parse::<usize>().unwrap() - 1];
            let (command, expected) = line[1..].split_once(" -> ").unwrap_or((&line[1..], ""));
            if !command.is_empty() {
                console.types(command);
            }
            if !expected.is_empty() {
                wait_until(line, || console.output().matches('\n').count() > *answers);
                let answer = console.output().lines().nth(*answers).unwrap().to_owned();
                assert!(answer.contains(expected), "{line}: got {answer:?}");
                *answers += 1;
            }
        }
    }
}

#[test]
fn the_suite_passes() {
    let stand_in = StandIn::start();
    let mut consoles = stand_in.consoles();
    consoles.play(MODES);
    consoles.play(CALLS);
    let mut script = stand_in.sh(COMMAND);
    // It takes longer than one wait of the lab, so each of these waits for progress.
    while script.status().is_none() {
        let seen = script.output();
        wait_until("progress", || {
            script.status().is_some() || script.output() != seen
        });
    }
    script.exits(0);
}

#[test]
fn the_calls_pass_on_a_shared_file() {
    let stand_in = StandIn::start();
    let start = |()| (stand_in.sh("exec prlimit --nofile=24 console apps"), 0);
    let mut consoles = Consoles([(); 3].map(start));
    for (node, number) in (1..=3).flat_map(|node| (0..24).map(move |number| (node, number))) {
        consoles.play(&format!("{node} lock filler{number} NL -> granted"));
    }
    consoles.play(CALLS);
}

#[test]
fn a_failed_holder_learns_of_it_and_its_successor_has_a_greater_token() {
    let stand_in = StandIn::start();
    let first = stand_in.sh("exec election apps e one");
    let token = |leader: &Process| {
        let line = leader.prints("\n").output();
        let line = line.lines().next().unwrap();
        line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()
    };
    let old = token(&first);
    let second = stand_in.sh("exec election apps e two");
    let fail = format!("conclave-local fail {}", first.child.id());
    stand_in.sh(&fail).exits(0);
    assert!(old < token(&second));
    assert!(first.exits(1).contains("locks are lost"));
    assert!(stand_in.sh(&fail).exits(1).contains("has a lockspace open"));
}

#[test]
fn a_loss_of_quorum_ends_only_what_has_no_grace() {
    let stand_in = StandIn::start();
    let mut consoles = stand_in.consoles();
    consoles.0[1].0 = stand_in.sh("exec console apps 600000");
    consoles.0[2].0 = stand_in.sh("exec console apps 200");
    consoles.play("1 lock a EX -> granted\n2 lock b EX -> granted\n3 lock c EX -> granted");
    let job = "dlm_tool lock --grace 0 apps j -c 'sleep 999 >&- 2>&- & echo $! >pid'";
    stand_in.sh(job).exits(0);
    let command = stand_in.sh("dlm_tool lock --grace 0 apps k -c 'echo ready; sleep 999'");
    command.prints("ready");

    stand_in.sh("conclave-local lose-quorum").exits(0);
    assert!(command.exits(75).contains("ended the command"));
    stand_in
        .sh("while test -e /proc/$(cat pid)/exe; do sleep 0.1; done")
        .exits(0);
    stand_in
        .sh("dlm_tool lock -n -E 0 apps free true")
        .exits(75);
    let settling = stand_in.sh("dlm_tool lock -n --settle 600 -E 0 apps free -c 'exit 7'");
    settling.prints("waiting for quorum");
    // The grace counts from the loss, and not from the first check.
    consoles.play("2 lost b 300 -> done\n3 check c -> not quorate\n1 check a -> not quorate");
    consoles.play("2 token b 100 -> timeout\n2 try d EX");

    stand_in.sh("conclave-local restore-quorum").exits(0);
    consoles.play("2 -> granted\n1 check a -> done\n2 try a EX -> in use");
    settling.exits(7);
}

#[test]
fn a_script_that_joins_and_leaves_runs_unchanged() {
    let script = "dlm_tool join apps && dlm_tool lock apps a true && dlm_tool leave apps";
    StandIn::start().sh(script).exits(0);
}

#[test]
fn a_command_under_dlm_tool_lock_can_be_failed_by_its_own_id() {
    let stand_in = StandIn::start();
    let job = "dlm_tool lock apps a -c 'sh -c \"conclave-local fail \\$\\$; exec sleep 999\"; :'";
    stand_in.sh(job).exits(75);
    stand_in.sh("dlm_tool lock apps a true").exits(0);
}

#[test]
fn no_tool_reaches_the_nodes_own_cluster() {
    let stand_in = StandIn::start();
    assert!(stand_in.sh("cman_tool nodes").exits(0).contains("peer"));
    stand_in.sh("cman_tool status && cman_tool groups").exits(0);
    // None of these would change the node if it were not refused.
    for command in [
        "cman_tool import",
        "cman_tool config diff",
        "cman_tool corosync sync",
        "cman_tool verify --no-hooks",
        "dlm_tool ls",
        "dlm_tool status",
        "dlm_tool lockdump apps",
        "fence_tool ls",
        "fence_tool join",
        "fence_tool watchdog status",
        "fence_conclave -o list",
        "conclave-exporter --listen 127.0.0.1:0",
    ] {
        let said = stand_in.sh(command).exits(1);
        assert!(said.contains("unset CONCLAVE_LOCAL"), "{command}: {said}");
    }
}

#[test]
fn commands_work_on_named_files_and_sockets() {
    let stand_in = StandIn::start();
    let tools = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    for command in [
        "cman_tool keygen new.key",
        "cman_tool init a n1=192.0.2.1 n2=192.0.2.2 n3=192.0.2.3 --watchdog --output out",
        "cman_tool config diff cluster.toml",
        "cman_tool --socket $CONCLAVE_LOCAL/cmand.sock events",
        "cman_tool --socket $CONCLAVE_LOCAL/cmand.sock health | grep ^CLUSTER",
        "cman_tool corosync sync corosync.conf",
        "truncate -s 8M disk && fence_tool disk create disk n1 n2 && fence_tool disk list disk",
        "dlm_tool --socket $CONCLAVE_LOCAL/dlm_controld.sock dump_config",
        &format!("cman_tool import {tools}/import/fixtures/pcs-knet.conf | grep name"),
        &format!("dlm_tool --debugfs {tools}/dlm_tool/fixtures lockdump web"),
    ] {
        stand_in.sh(command).exits(0);
    }
}

#[test]
fn a_long_tmpdir_does_not_matter() {
    let script = "TMPDIR=$PWD/$(printf %090d 0); mkdir $TMPDIR
        conclave-local run dlm_tool lock apps a true";
    StandIn::start().sh(script).exits(0);
}

#[test]
fn a_command_that_cannot_be_killed_is_reported() {
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let stand_in = StandIn::start();
    let command = stand_in.sh(
        "exec setpriv --bounding-set -kill --inh-caps -kill dlm_tool lock --kill-after 0.2 apps a \
         setpriv --reuid 65534 /bin/sh -c 'echo ready; read line'",
    );
    let pid = command.prints("ready").child.id();
    stand_in.sh(&format!("conclave-local fail {pid}")).exits(0);
    command.prints("still runs").types("");
    command.exits(75);
}

#[test]
fn a_hidden_or_foreign_proc_does_not_hide_the_command() {
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let stand_in = StandIn::start();
    // Another user must reach the socket, and a copy of the tool.
    let setup = "cp $(which dlm_tool) /bin/sleep . && chmod 777 . dlm.sock && chmod 111 sleep";
    stand_in.sh(setup).exits(0);
    // A program that its user cannot read is hidden from that user.
    let job = "./dlm_tool lock --kill-after 0.2 apps a -c '(./sleep 999 &); echo ready; exec ./sleep 999'";
    let hidden = "unshare -m sh -c 'mount -t proc -o hidepid=2 proc /proc &&
        exec setpriv --reuid 65534 --regid 65534 --clear-groups \"$@\"' -";
    for wrapper in [hidden, "unshare --pid --fork"] {
        let command = stand_in.sh(&format!("exec {wrapper} {job}"));
        let pid = command.prints("ready").child.id();
        stand_in.sh(&format!("conclave-local fail {pid}")).exits(0);
        assert!(command.exits(75).contains("ended the command"));
        let left = "ls -l /proc/*/exe 2>&1 | grep $CONCLAVE_LOCAL/sleep";
        stand_in.sh(left).exits(1);
    }
    let blind = "unshare -m sh -c 'mount -t tmpfs none /proc; dlm_tool lock apps a echo ran'";
    assert!(stand_in.sh(blind).exits(71).contains("cannot supervise"));
}

#[test]
fn a_stand_in_that_is_gone_leaves_nothing_and_is_never_replaced() {
    let mut stand_in = StandIn::start();
    let mut consoles = stand_in.consoles();
    consoles.play("1 lock a EX -> granted");
    stand_in.process.kill();
    consoles.play("1 lost a -> locks are lost");
    wait_until("the removal", || !fs::exists(&stand_in.dir).unwrap());
    let mut console = Command::new(built("examples/console"));
    console.arg("apps").env("CONCLAVE_LOCAL", &stand_in.dir);
    let said = Process::start(&mut console).exits(1);
    assert!(said.contains("conclave-local is not listening"), "{said}");
}
