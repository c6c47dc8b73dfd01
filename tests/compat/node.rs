// SPDX-License-Identifier: GPL-2.0-only
//! Runs today's daemons as node n1 on a copy of the files that a release stored.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering;

use lab::Home;
use lab::Process;
use serde_json::Value;

use crate::fixture;
use crate::json;
use crate::read;

const STORED: [&str; 5] = [
    "cluster.toml",
    "cluster.key",
    "cluster.key.next",
    "cmand.view",
    "fenced.state",
];

/// A directory with a node's files, and its daemons. Dropping it kills them.
pub(crate) struct Node {
    /// The first three bytes of the cluster's addresses, each with its dot.
    network: String,
    daemons: Vec<Process>,
    home: Home,
}

impl Node {
    /// Copies the files, and moves the cluster to loopback addresses of its own.
    pub(crate) fn new(release: &str) -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let (pid, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        Self::on_network(release, "n1", format!("127.{}.{number}.", 1 + pid % 250))
    }

    /// Another node of the same cluster, with its own copy of n1's files.
    pub(crate) fn peer(&self, release: &str, name: &str) -> Self {
        Self::on_network(release, name, self.network.clone())
    }

    fn on_network(release: &str, name: &str, network: String) -> Self {
        let home = Home::new(name);
        for name in STORED.iter().filter(|name| fixture(release, name).exists()) {
            home.write(name, fs::read(fixture(release, name)).unwrap());
        }
        let config = home.file("cluster.toml");
        fs::write(&config, read(&config).replace("127.0.0.", &network)).unwrap();
        Self {
            home,
            network,
            daemons: Vec::new(),
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.file(name)
    }

    /// Copies one of a release's directories into the node's.
    pub(crate) fn copy(&self, release: &str, name: &str) {
        fs::create_dir(self.file(name)).unwrap();
        for entry in fixture(release, name)
            .read_dir()
            .unwrap()
            .map(Result::unwrap)
        {
            fs::copy(entry.path(), self.file(name).join(entry.file_name())).unwrap();
        }
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let search = std::env::var("PATH").unwrap();
        let agents = concat!(env!("CARGO_MANIFEST_DIR"), "/agents");
        let mut command = self.home.command(program);
        command.env("PATH", format!("{agents}:{search}"));
        command
    }

    /// Starts `cmand` or `fenced`, and waits until it answers. Its log is `DAEMON.log`.
    pub(crate) fn start(&mut self, daemon: &str) {
        let question = if daemon == "cmand" {
            "cman_tool status"
        } else {
            "fence_tool ls"
        };
        self.spawn(daemon, &[]);
        lab::wait_until(daemon, || self.run(question).0 == 0);
    }

    /// Starts fenced-watchdog, with the regular file `watchdog` as its device.
    pub(crate) fn start_watchdog(&mut self) {
        fs::write(self.file("watchdog"), "").unwrap();
        self.spawn("fenced-watchdog", &[]);
        lab::wait_until("fenced-watchdog", || {
            self.run("fence_tool watchdog status").0 == 0
        });
    }

    /// Starts witnessd on the records in the directory `witness`.
    pub(crate) fn start_witness(&mut self) {
        let address = format!("{}250:15416", self.network);
        self.spawn(
            "witnessd",
            &["--state", "witness", "serve", "--listen", &address],
        );
        self.wait_for_log("witnessd", "listening");
    }

    /// Starts groupd, in a network namespace for its abstract sockets. Returns false, and reports
    /// that the test is skipped, if this user may not create one.
    pub(crate) fn start_groupd(&mut self) -> bool {
        if !lab::has_namespaces() {
            return false;
        }
        self.spawn("groupd", &[]);
        self.wait_for_log("groupd", "group services: starting");
        true
    }

    fn spawn(&mut self, daemon: &str, arguments: &[&str]) {
        let process = self
            .home
            .start(daemon, self.command(daemon).args(arguments));
        self.daemons.push(process);
    }

    /// Starts both daemons, and waits until the node is quorate and in the fence domain.
    pub(crate) fn start_all(&mut self) {
        self.start("cmand");
        self.start("fenced");
        self.wait_for_quorum();
        self.wait_for_log("fenced", "state synchronized");
    }

    pub(crate) fn kill(&mut self) {
        self.daemons.drain(..).rev().for_each(drop);
    }

    /// Runs a tool with `--json`. Returns its exit status and its output, which is null if empty.
    pub(crate) fn run(&self, line: &str) -> (i32, Value) {
        let (tool, arguments) = line.split_once(' ').unwrap();
        let options: &[&str] = match tool {
            "cman_tool" => &["--timeout", "60", "--socket", "cmand.sock"],
            "fence_tool" => &["--timeout", "60", "--socket", "fenced.sock"],
            _ => &[],
        };
        let mut command = self.command(tool);
        command
            .args(arguments.split(' '))
            .arg("--json")
            .args(options);
        let output = command.output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let value = match line {
            "cman_tool events" => text.lines().map(json::parse).collect(),
            _ if text.is_empty() => Value::Null,
            _ => json::parse(&text),
        };
        (output.status.code().unwrap(), value)
    }

    pub(crate) fn status(&self) -> Value {
        self.run("cman_tool status").1
    }

    pub(crate) fn wait_for_quorum(&self) {
        lab::wait_until("quorum", || self.status()["quorate"] == true);
    }

    /// Returns the daemon's log once it contains `text`.
    pub(crate) fn wait_for_log(&self, daemon: &str, text: &str) -> String {
        let path = self.file(&format!("{daemon}.log"));
        lab::wait_until(text, || read(&path).contains(text));
        read(path)
    }
}
