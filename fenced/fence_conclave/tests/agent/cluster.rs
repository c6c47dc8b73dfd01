// SPDX-License-Identifier: GPL-2.0-only
//! Real daemons on loopback addresses, with a power switch that the test operates.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::UdpSocket;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use fenced_client::Reply;
use fenced_client::Request;
use lab::Home;
use lab::Process;
use lab::wait_until;
use nix::sys::signal::Signal;

const SWITCH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/agent/switch.sh");

pub(crate) struct Cluster {
    daemons: BTreeMap<(u32, &'static str), Process>,
    homes: BTreeMap<u32, Home>,
    pub(crate) shared: Home,
    /// Reserves the cluster's port number.
    _port: UdpSocket,
}

impl Cluster {
    /// Configures the nodes `n1` and so on, and starts the first `running` of them.
    pub(crate) fn new(configured: u32, running: u32) -> Self {
        Self::with_watchdog(configured, running, |_| None)
    }

    /// `section` gets the cluster's directory. If it returns a section, the switch is not used.
    pub(crate) fn with_watchdog(
        configured: u32,
        running: u32,
        section: impl FnOnce(&Path) -> Option<String>,
    ) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let shared = Home::new("shared");
        let (directory, key) = (shared.path(), shared.write("key", [7; 32]));
        let mut config = format!(
            "[cluster]\nname = 'a'\nkey_file = {key:?}\nport = {port}\ndetection_ms = 4000\n\
             [quorum]\ntwo_node = {}\n[fence]\nclean_start = true\n",
            configured == 2
        );
        let switch = format!(
            "[[fence_device]]\nname = 'd'\nagent = {SWITCH:?}\n\
             options = {{ directory = {directory:?}, password = 'sesame' }}\n"
        );
        let watchdog = section(directory);
        config += watchdog.as_ref().unwrap_or(&switch);
        for id in 1..=configured {
            config += &format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '127.230.0.{id}'\n");
            if watchdog.is_none() {
                config += &format!(
                    "[[node.fence]]\nname = 'm'\ndevices = [ {{ device = 'd', plug = 'n{id}' }} ]\n"
                );
            }
        }
        let mut cluster = Self {
            shared,
            homes: (1..=running)
                .map(|id| (id, Home::new(&format!("n{id}"))))
                .collect(),
            daemons: BTreeMap::new(),
            _port: socket,
        };
        for id in 1..=running {
            cluster.homes[&id].write("cluster.toml", &config);
            if watchdog.is_some() {
                cluster.start(id, "fenced-watchdog");
            }
            cluster.start(id, "cmand");
            cluster.start(id, "fenced");
        }
        (1..=running).for_each(|id| cluster.await_domain(id, running as usize));
        cluster
    }

    pub(crate) fn path(&self, id: u32, name: &str) -> PathBuf {
        self.homes[&id].file(name)
    }

    /// Kills a daemon, and starts one that is expected to exit.
    pub(crate) fn respawn(&mut self, id: u32, daemon: &'static str) -> Process {
        self.daemons.remove(&(id, daemon));
        Process::start(&mut self.homes[&id].command(daemon))
    }

    /// Starts a daemon, after it has killed a running one.
    pub(crate) fn start(&mut self, id: u32, daemon: &'static str) {
        self.start_with(id, daemon, &[]);
    }

    pub(crate) fn start_with(&mut self, id: u32, daemon: &'static str, arguments: &[&str]) {
        self.daemons.remove(&(id, daemon));
        let home = &self.homes[&id];
        let (mut command, socket) = (home.command(daemon), home.file(&format!("{daemon}.sock")));
        command
            .args((daemon != "fenced-watchdog").then_some("--debug"))
            .args(arguments);
        self.daemons
            .insert((id, daemon), home.start(daemon, &mut command));
        wait_until(daemon, || {
            daemon == "groupd" || std::os::unix::net::UnixStream::connect(&socket).is_ok()
        });
    }

    pub(crate) fn await_domain(&self, id: u32, members: usize) {
        wait_until("the fence domain", || {
            let reply = fenced_client::call(&self.path(id, "fenced.sock"), &Request::Status);
            matches!(reply, Ok(Reply::Status(it)) if it.view > 0 && it.members.len() == members)
        });
    }

    /// Starts the agent on a node, with these space-separated options on its standard input.
    pub(crate) fn agent(&self, id: u32, options: &str) -> Process {
        let mut agent = Process::start(&mut Command::new(lab::built("fence_conclave")));
        let (socket, options) = (self.path(id, "fenced.sock"), options.replace(' ', "\n"));
        let mut input = agent.child.stdin.take().unwrap();
        writeln!(input, "socket={}\n{options}", socket.display()).unwrap();
        agent
    }

    pub(crate) fn await_log(&self, id: u32, text: &str) {
        let log = self.path(id, "fenced.log");
        wait_until(text, || fs::read_to_string(&log).unwrap().contains(text));
    }

    /// Stands in for the device: halts a node's cmand once its watchdog is no longer fed.
    pub(crate) fn halt_when_unfed(&self, id: u32) {
        let log = self.path(id, "fenced-watchdog.log");
        wait_until("the end of the lease", || {
            let text = fs::read_to_string(&log).unwrap();
            text.contains("not fed") || text.contains("poison pill")
        });
        self.signal(id, "cmand", Signal::SIGSTOP);
    }

    /// The plugs that the switch was asked to reset, one on each line.
    pub(crate) fn resets(&self) -> String {
        self.shared.read("resets")
    }

    pub(crate) fn signal(&self, id: u32, daemon: &'static str, signal: Signal) {
        self.daemons[&(id, daemon)].signal(signal);
    }

    /// Sends SIGTERM, and returns the exit status.
    pub(crate) fn stop(&mut self, id: u32, daemon: &'static str) -> Option<i32> {
        self.signal(id, daemon, Signal::SIGTERM);
        self.daemons.remove(&(id, daemon)).unwrap().wait()
    }

    pub(crate) fn crash(&mut self, id: u32) {
        self.daemons.retain(|(node, _), _| *node != id);
    }

    /// Lets the switch report success from now on.
    pub(crate) fn release_switch(&self) {
        self.shared.write("released", "");
    }
}
