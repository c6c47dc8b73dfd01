// SPDX-License-Identifier: GPL-2.0-only
//! Nodes with two networks, one of which fails.

use std::process::Child;
use std::process::Command;
use std::process::Stdio;

use cmand_client::Event;
use cmand_client::LinkState;
use cmand_client::Request;
use nix::sys::signal::Signal;

use super::cluster::DETECTION;
use super::cluster::Daemon;
use super::cluster::PORT;
use super::cluster::Place;
use super::cluster::detection_line;
use super::cluster::has_namespaces;
use super::cluster::wait_for;
use super::groups::Client;
use super::last_words::ended;

/// A network namespace, in which addresses can be taken away; it ends with this.
struct Network(Child);

impl Network {
    fn new() -> Self {
        // A user's own namespace lets them make the network.
        let script = "ip link set lo up && exec cat";
        let child = Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let network = Self(child);
        // Before that, what is to run in it would run here, or without root's rights.
        let name = format!("/proc/{}/comm", network.0.id());
        wait_for("the namespace", || {
            (std::fs::read_to_string(&name).unwrap() == "cat\n").then_some(())
        });
        network
    }

    /// The beginning of a command in it.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--preserve-credentials", "--user", "--net", "--target"]);
        command.arg(self.0.id().to_string()).arg(program);
        command
    }

    /// `add` or `del`: an address of a node on a link.
    fn address(&self, verb: &str, node: u32, link: u32) {
        let (address, more) = match link {
            0 => (format!("10.9.0.{node}/32"), None),
            _ => (format!("fd00:9::{node}/128"), Some("nodad")),
        };
        let mut command = self.command("ip");
        command.args(["address", verb, &address, "dev", "lo"]);
        command.args(more.filter(|_| verb == "add"));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn config(place: &Place) -> String {
    let key = place.file("key");
    let nodes = (1..=3).map(|id| {
        format!(
            "[[node]]\nid = {id}\nname = \"n{id}\"\nring0_addr = \"10.9.0.{id}\"\n\
             ring1_addr = \"fd00:9::{id}\"\n"
        )
    });
    format!("[cluster]\nname = \"alpha\"\nkey_file = {key:?}\nport = {PORT}\n")
        + &detection_line(DETECTION)
        + &nodes.collect::<String>()
}

/// The states of both links from one node to another.
fn states(daemon: &Daemon, other: usize) -> Vec<LinkState> {
    let nodes = daemon.nodes();
    let links = nodes[other - 1].links.iter();
    links.map(|link| link.state).collect()
}

#[test]
fn a_killed_daemon_is_missed_at_once_without_the_first_network() {
    if !has_namespaces() {
        return;
    }
    let place = Place::new();
    let network = Network::new();
    for (node, link) in [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (3, 1)] {
        network.address("add", node, link);
    }
    let config = config(&place);
    let [n1, _n2, n3] = [1, 2, 3].map(|id| {
        let name = format!("n{id}");
        place.start_with(&name, &name, &config, network.command(lab::built("cmand")))
    });
    n1.wait_for_members(3);
    for node in 1..=3 {
        network.address("del", node, 0);
    }
    wait_for("a link that is down", || {
        (states(&n1, 3) == [LinkState::Down, LinkState::Up]).then_some(())
    });
    // The command has become the daemon.
    n3.signal(Signal::SIGKILL);
    n1.wait_for_log(&ended(3));
}

#[test]
fn a_network_that_fails_costs_no_view_and_messages_go_on() {
    if !has_namespaces() {
        return;
    }
    let place = Place::new();
    let network = Network::new();
    for (node, link) in [(1, 0), (2, 0), (3, 0), (2, 1), (3, 1)] {
        network.address("add", node, link);
    }
    let config = config(&place);
    let daemons = [1, 2, 3].map(|id| {
        let name = format!("n{id}");
        place.start_with(&name, &name, &config, network.command(lab::built("cmand")))
    });
    // One has its second address later than the daemon begins.
    let views = daemons
        .each_ref()
        .map(|daemon| daemon.wait_for_members(3).view);
    let [n1, n2, n3] = &daemons;
    wait_for("links between the others", || {
        (states(n2, 3) == [LinkState::Up; 2]).then_some(())
    });
    assert_ne!(states(n1, 2)[1], LinkState::Up);
    network.address("add", 1, 1);
    for daemon in [n2, n3] {
        wait_for("all links", || {
            (states(daemon, 1) == [LinkState::Up; 2]).then_some(())
        });
    }
    let join = || Request::GroupJoin {
        group: "g".to_owned(),
    };
    let mut clients = [n1, n3].map(|daemon| Client::subscribe(daemon, "load"));
    for client in &mut clients {
        client.ask(&join()).unwrap();
    }
    let both = |event: &Event| matches!(event, Event::Group(view) if view.members.len() == 2);
    for client in &mut clients {
        client.until("both", both);
    }
    // The first network dies, for everybody.
    for node in 1..=3 {
        network.address("del", node, 0);
    }
    let mut send = |payload: &[u8]| {
        let group = "g".to_owned();
        let message = payload.to_vec();
        let payload = message.clone();
        clients[0].tell(&Request::GroupSend { group, payload });
        for client in &mut clients {
            client.until(
                "the message",
                |event| matches!(event, Event::Message { payload, .. } if *payload == message),
            );
        }
    };
    send(b"at once");
    for (daemon, other) in [(n1, 2), (n2, 3), (n3, 1)] {
        wait_for("a link that is down", || {
            (states(daemon, other) == [LinkState::Down, LinkState::Up]).then_some(())
        });
    }
    send(b"later");
    let troubles = n1.status().troubles.join("; ");
    assert!(troubles.contains("link 0 to n2 is down"), "{troubles}");
    // It comes back, and is used again.
    for node in 1..=3 {
        network.address("add", node, 0);
    }
    wait_for("the first network", || {
        let links = n1.nodes().remove(1).links;
        (links[0].state == LinkState::Up && links[0].used).then_some(())
    });
    send(b"again");
    let now = daemons.each_ref().map(|daemon| daemon.status().view);
    assert_eq!(now, views, "nobody was lost");
    assert!(!n1.log().contains("node silent"), "{}", n1.log());
}
