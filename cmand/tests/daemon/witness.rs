// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes with a real witnessd, enrolled by the real cman_tool.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;

use cmand_client::Request;
use cmand_client::WitnessState;
use nix::sys::signal::Signal;
use witness_core::NodeId;
use witness_core::stored;

use super::cluster::Daemon;
use super::cluster::Place;
use super::cluster::wait_for;

fn built(program: &str) -> Command {
    Command::new(lab::built(program))
}

/// Runs cman_tool for a node, checks its exit status and returns all output.
fn tool(place: &Place, node: &str, arguments: &str, input: &str, status: i32) -> String {
    let (stdin, mut writer) = std::io::pipe().unwrap();
    writer.write_all(format!("{input}\n").as_bytes()).unwrap();
    // A valid token is accepted without the end of the input.
    let _open = (status == 0).then_some(writer);
    let mut command = built("cman_tool");
    command.current_dir(place.home.path()).stdin(stdin);
    command
        .args(["--socket", &format!("{node}.sock")])
        .args(arguments.split(' '));
    if !arguments.contains("--timeout") {
        command.args(["--timeout", "60"]);
    }
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

struct Witness {
    address: String,
    state: PathBuf,
    child: Option<Child>,
}

impl Witness {
    fn new(place: &Place, host: u8) -> Self {
        let mut witness = Self {
            address: place.address(host).to_string(),
            state: place.file(&format!("witness{host}")),
            child: None,
        };
        witness.start();
        witness
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = built("witnessd");
        command.arg("--state").arg(&self.state).args(arguments);
        command
    }

    fn start(&mut self) {
        let mut command = self.command(&["serve", "--listen", &format!("{}:5406", self.address)]);
        self.child = Some(command.stderr(Stdio::null()).spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    fn run(&self, arguments: &[&str]) -> String {
        String::from_utf8(self.command(arguments).output().unwrap().stdout).unwrap()
    }

    fn add(&self, place: &Place, options: &str) -> String {
        let arguments = format!("witness add {}{options}", self.address);
        tool(place, "n1", &arguments, &self.run(&["enrol", "alpha"]), 0)
    }

    /// The configuration of two nodes with this witness, which is its last section.
    fn config(&self, place: &Place) -> String {
        fs::write(place.file("draft.toml"), plain(place)).unwrap();
        self.add(place, " --file draft.toml");
        fs::read_to_string(place.file("draft.toml")).unwrap()
    }

    fn assert_grant(&self, node: usize) {
        let list = self.run(&["list"]);
        assert!(
            list.contains(&format!("granted to nodes [{node}]")),
            "{list}"
        );
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.kill();
    }
}

fn plain(place: &Place) -> String {
    place.config("alpha", "key", &[(1, 1), (2, 2)])
}

fn start(place: &Place, config: impl Fn(&str) -> String) -> [Daemon; 2] {
    let nodes = ["n1", "n2"].map(|name| place.start(name, name, &config(name)));
    for node in &nodes {
        node.wait_for_members(2);
    }
    nodes
}

fn wait_for_witness(node: &Daemon, state: Option<WitnessState>) {
    wait_for(&format!("witness {state:?}"), || {
        (node.status().witness.map(|it| it.state) == state).then_some(())
    });
}

#[test]
fn a_file_that_needs_a_witness_can_be_enrolled() {
    let place = Place::new();
    let draft = plain(&place) + "[watchdog]\nlease_ms = 60000\n";
    fs::write(place.file("draft.toml"), draft).unwrap();
    let load = || cluster_rt::config::load(&place.file("draft.toml"));
    assert!(load().unwrap_err().to_string().contains("or a witness"));
    Witness::new(&place, 9).add(&place, " --file draft.toml");
    assert!(load().unwrap().quorum.witness.is_some());
}

#[test]
fn either_node_survives_the_other() {
    for survivor in [1, 2] {
        let place = Place::new();
        let witness = Witness::new(&place, 9);
        let config = witness.config(&place);
        let nodes = start(&place, |_| config.clone());
        nodes[2 - survivor].signal(Signal::SIGKILL);
        nodes[survivor - 1].wait_for_members(1);
        witness.assert_grant(survivor);
    }
}

#[test]
fn a_node_stays_inquorate_if_the_witness_has_chosen_its_peer_or_lost_its_disk() {
    let place = Place::new();
    let mut witness = Witness::new(&place, 9);
    let config = witness.config(&place);
    witness.kill();
    let [_, n2] = start(&place, |_| config.clone());
    wait_for("a tie", || {
        n2.status().reason.contains("witness").then_some(())
    });
    let file = witness.state.join(n2.status().witness.unwrap().id);
    let (enrolment, _) = stored::decode(&fs::read(&file).unwrap()).unwrap();
    fs::remove_file(&file).unwrap();
    witness.start();
    wait_for_witness(&n2, Some(WitnessState::Unusable));
    assert!(!n2.status().quorate);

    let (number, tag, nodes) = (n2.status().view, 0, vec![NodeId(1)]);
    let grant = witness_core::Request { number, tag, nodes };
    fs::write(file, stored::encode(&enrolment, Some(&grant))).unwrap();
    n2.wait_for_log("the witness refused");
    assert!(!n2.status().quorate);
}

#[test]
fn a_tie_waits_for_an_unreachable_witness_but_a_clean_leave_does_not() {
    let place = Place::new();
    let mut witness = Witness::new(&place, 9);
    let config = witness.config(&place);
    witness.kill();
    let [n1, mut n2] = start(&place, |_| config.clone());
    wait_for_witness(&n1, Some(WitnessState::Unreachable));
    assert!(tool(&place, "n1", "status", "", 0).contains("5406 unreachable\nWarning: the witness"));
    assert!(tool(&place, "n1", "quorum what-if", "", 2).contains("n2: quorum is lost"));
    n2.signal(Signal::SIGTERM);
    assert!(n2.wait().0.success());
    n1.wait_for_members(1);

    let n2 = place.start("n2", "n2", &config);
    n2.wait_for_members(2);
    n1.wait_for_members(2);
    drop(n1);
    wait_for("a tie", || {
        n2.status().reason.contains("witness").then_some(())
    });
    witness.start();
    n2.wait_for_members(1);
    witness.assert_grant(2);
}

#[test]
fn a_witness_is_added_removed_and_replaced_by_pushes() {
    let place = Place::new();
    let [mut old, new] = [8, 9].map(|host| Witness::new(&place, host));
    let [n1, n2] = start(&place, |_| plain(&place) + "[quorum]\ntwo_node = true\n");
    assert!(old.add(&place, "").starts_with("removed two_node"));
    wait_for_witness(&n2, Some(WitnessState::Ready));
    let what_if = tool(&place, "n2", "quorum what-if", "", 0);
    assert!(what_if.contains("case: 1\nWithout n1: the others regain quorum through the witness"));

    let active = fs::read_to_string(place.file("n2.toml")).unwrap();
    let next = active.replace("config_version = 1", "config_version = 2");
    let id = n2.status().witness.unwrap().id;
    for (text, expected) in [
        (
            next.replace(&id, &"1".repeat(32)),
            "does not decrypt sealed_key",
        ),
        (
            next + "heuristics = ['/nonexistent']\n",
            "not an executable",
        ),
    ] {
        let refusal = n1.call(&Request::PushConfig { text }).unwrap_err();
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }

    place.write_key("key.next", &[8; 32]);
    let add = format!("witness add {}", new.address);
    assert!(tool(&place, "n1", &add, &new.run(&["enrol", "alpha"]), 1).contains("same time"));
    fs::remove_file(place.file("key.next")).unwrap();

    tool(&place, "n1", "witness remove", "", 0);
    wait_for_witness(&n2, None);
    old.add(&place, "");
    old.kill();
    new.add(&place, "");
    wait_for("the new witness", || {
        n2.status()
            .witness
            .filter(|it| it.address.starts_with(&new.address))
    });
    drop(n1);
    n2.wait_for_members(1);
    new.assert_grant(2);
}

#[test]
fn a_wrong_token_or_address_changes_nothing() {
    let place = Place::new();
    let witness = Witness::new(&place, 9);
    let config = witness.config(&place);
    let [alpha, beta] = ["alpha", "beta"].map(|name| witness.run(&["enrol", name]));
    for (host, token, expected) in [
        (9, &alpha[..90], "has no token"),
        (9, &beta, "is for cluster beta"),
        (8, &alpha, "is unreachable"),
    ] {
        let add = format!(
            "witness add {} --file draft.toml --timeout 1",
            place.address(host)
        );
        let error = tool(&place, "n1", &add, token, 1);
        assert!(
            error.contains(expected) && !error.contains(&token[50..90]),
            "{error}"
        );
        assert_eq!(
            fs::read_to_string(place.file("draft.toml")).unwrap(),
            config
        );
    }
}

#[test]
fn a_reinstalled_node_uses_the_witness_after_rotations_that_the_witness_missed() {
    let place = Place::new();
    let mut witness = Witness::new(&place, 9);
    let shared = witness.config(&place);
    let config = |name: &str| shared.replace("/key\"", &format!("/{name}.key\""));
    for name in ["n1.key", "n2.key"] {
        fs::copy(place.file("key"), place.file(name)).unwrap();
    }
    witness.kill();
    let [n1, mut n2] = start(&place, config);
    for _ in 0..2 {
        tool(&place, "n1", "key rotate", "", 0);
    }
    n2.signal(Signal::SIGTERM);
    n2.wait();
    fs::copy(place.file("n1.key"), place.file("new.key")).unwrap();
    let n2 = place.start("new", "n2", &config("new"));
    n2.wait_for_members(2);
    witness.start();
    drop(n1);
    n2.wait_for_members(1);
    witness.assert_grant(2);
}

/// Kills n1, and returns n2.
fn tie_with_heuristics(place: &Place, witness: &Witness, script: &str, ms: u32) -> Daemon {
    let script = format!("cd {}; {script}", place.home.path().display());
    let lines = format!("heuristics = ['/bin/sh', '-c', '{script}']\nheuristics_timeout_ms = {ms}");
    let config = witness.config(place) + &lines;
    let [_, n2] = start(place, |_| config.clone());
    n2
}

#[test]
fn the_request_waits_until_the_heuristics_succeed_at_normal_priority() {
    let place = Place::new();
    let witness = Witness::new(&place, 9);
    let script = "cat /proc/self/stat >>runs; test -e healthy";
    let n2 = tie_with_heuristics(&place, &witness, script, 3_600_000);
    let runs = wait_for("a second run", || {
        fs::read_to_string(place.file("runs"))
            .ok()
            .filter(|runs| runs.lines().count() > 1)
    });
    assert_eq!(runs.split(' ').nth(40), Some("0"), "the scheduling policy");
    assert!(!n2.status().quorate && witness.run(&["list"]).contains("no grant"));
    fs::write(place.file("healthy"), "").unwrap();
    n2.wait_for_members(1);
}

#[test]
fn heuristics_that_hang_are_killed_and_only_delay_the_request() {
    let place = Place::new();
    let witness = Witness::new(&place, 9);
    let n2 = tie_with_heuristics(&place, &witness, "exec sleep 100", 3000);
    n2.wait_for_members(1);
    n2.wait_for_log("SIGKILL");
}
