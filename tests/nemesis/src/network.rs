// SPDX-License-Identifier: GPL-2.0-only
//! A bridge with a network namespace on each port. Each direction between two ports can fail.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::Command;

use lab::Process;

/// The port of the witness. Those of the nodes are their ids.
pub(crate) const WITNESS: u8 = 250;

pub(crate) fn address(port: u8) -> String {
    format!("192.0.2.{port}")
}

/// Namespaces that an idle process keeps open.
pub(crate) struct Namespace(Process);

impl Namespace {
    /// Runs a script in the namespaces that `unshare` creates.
    pub(crate) fn new(mut unshare: Command, script: &str) -> Self {
        let process =
            Process::start(unshare.args(["sh", "-ec", &format!("{script}; echo ready; exec cat")]));
        process.prints("ready");
        Self(process)
    }

    pub(crate) fn enter(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-n", "-m", "-t", &self.0.child.id().to_string()]);
        command
    }

    pub(crate) fn run(&self, script: &str) {
        run(self.enter().args(["sh", "-ec", script]));
    }
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|it| it.success()), "{command:?}");
}

fn ip(arguments: &str) {
    run(Command::new("ip").args(arguments.split(' ')));
}

pub(crate) struct Network {
    ports: BTreeMap<u8, Namespace>,
    /// Sender and receiver.
    cuts: BTreeSet<(u8, u8)>,
}

impl Network {
    pub(crate) fn new(ports: &[u8]) -> Self {
        ip("link add switch up type bridge");
        let namespaces = ports.iter().map(|&port| {
            let namespace = Namespace::new(lab::unshare("-n"), "ip link set lo up");
            let peer = format!(
                "name eth0 address 2:0:0:0:0:{port:x} netns {}",
                namespace.0.child.id()
            );
            ip(&format!(
                "link add p{port} up master switch type veth peer {peer}"
            ));
            namespace.run(&format!(
                "ip address add {}/24 dev eth0; ip link set eth0 up",
                address(port)
            ));
            (port, namespace)
        });
        let mut network = Self {
            ports: namespaces.collect(),
            cuts: BTreeSet::new(),
        };
        network.cut(ports, ports);
        network.heal();
        network
    }

    pub(crate) fn port(&self, port: u8) -> &Namespace {
        &self.ports[&port]
    }

    pub(crate) fn plug(port: u8, is_in: bool) {
        let bridge = if is_in { "master switch" } else { "nomaster" };
        ip(&format!("link set p{port} {bridge}"));
    }

    pub(crate) fn set_switch(is_up: bool) {
        ip(if is_up {
            "link set switch up"
        } else {
            "link set switch down"
        });
    }

    pub(crate) fn cut(&mut self, senders: &[u8], receivers: &[u8]) {
        for &from in senders {
            let receivers = receivers.iter().filter(|to| **to != from);
            self.cuts.extend(receivers.map(|to| (from, *to)));
            self.apply(from);
        }
    }

    pub(crate) fn heal(&mut self) {
        let senders = std::mem::take(&mut self.cuts).into_iter().map(|it| it.0);
        BTreeSet::from_iter(senders)
            .into_iter()
            .for_each(|from| self.apply(from));
    }

    /// A wrong hardware address drops packets without an error for the sender.
    fn apply(&self, from: u8) {
        let lines = self.ports.keys().map(|&to| {
            let (address, is_cut) = (address(to), u8::from(self.cuts.contains(&(from, to))));
            format!("neighbour replace {address} dev eth0 lladdr 2:0:0:0:{is_cut}:{to:x}\n")
        });
        self.port(from).run(&format!(
            "printf '{}' | ip -batch -",
            String::from_iter(lines)
        ));
    }
}
