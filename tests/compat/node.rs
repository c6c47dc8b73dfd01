// SPDX-License-Identifier: GPL-2.0-only
//! Runs today's daemons as node n1 on a copy of the files that a release stored.
//!
//! The programs are those beside the test in the target directory. `cargo test --workspace` builds
//! them; `--test compat` alone does not.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::time::Instant;

use serde_json::Value;

use crate::fixture;
use crate::json;
use crate::read;

/// A wait that takes longer has hung.
const LIMIT: Duration = Duration::from_secs(60);

const STORED: [&str; 5] = [
    "cluster.toml",
    "cluster.key",
    "cluster.key.next",
    "cmand.view",
    "fenced.state",
];

fn built(program: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let path = test.ancestors().nth(2).unwrap().join(program);
    assert!(path.exists(), "no {path:?}; run `cargo build --workspace`");
    path
}

/// A directory with a node's files, and its daemons. Dropping it kills them.
pub(crate) struct Node {
    directory: PathBuf,
    /// The first three bytes of the cluster's addresses, each with its dot.
    network: String,
    daemons: Vec<Child>,
}

impl Node {
    /// Copies the files, and moves the cluster to loopback addresses of its own.
    pub(crate) fn new(release: &str) -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let (pid, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let directory = std::env::temp_dir().join(format!("compat-{pid}-{number}"));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).unwrap();
        for name in STORED.iter().filter(|name| fixture(release, name).exists()) {
            let copy = directory.join(name);
            fs::copy(fixture(release, name), &copy).unwrap();
            fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).unwrap();
        }
        let config = directory.join("cluster.toml");
        let network = format!("127.{}.{number}.", 1 + pid % 250);
        fs::write(&config, read(&config).replace("127.0.0.", &network)).unwrap();
        Self {
            directory,
            network,
            daemons: Vec::new(),
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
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

    fn command(&self, path: impl AsRef<Path>) -> Command {
        let search = std::env::var("PATH").unwrap();
        let agents = concat!(env!("CARGO_MANIFEST_DIR"), "/agents");
        let mut command = Command::new(path.as_ref());
        command.current_dir(&self.directory);
        command.env("PATH", format!("{agents}:{search}"));
        command
    }

    /// Starts `cmand` or `fenced`, and waits until it answers. Its log is `DAEMON.log`.
    pub(crate) fn start(&mut self, daemon: &str) {
        let (options, question) = match daemon {
            "cmand" => (["--kernel", "off"], "cman_tool status"),
            _ => (["--cmand", "cmand.sock"], "fence_tool ls"),
        };
        let mut command = self.command(built(daemon));
        command.args(["--node", "n1", "--config", "cluster.toml"]);
        command.arg("--state").arg(&self.directory).args(options);
        command.arg("--socket");
        command.arg(self.file(&format!("{daemon}.sock")));
        self.spawn(daemon, &mut command);
        self.wait_for(daemon, || self.run(question).0 == 0);
    }

    /// Starts fenced-watchdog, with the regular file `watchdog` as its device.
    pub(crate) fn start_watchdog(&mut self) {
        fs::write(self.file("watchdog"), "").unwrap();
        let mut command = self.command(built("fenced-watchdog"));
        command
            .args(["--simulate", "--socket"])
            .arg(self.file("fenced-watchdog.sock"));
        self.spawn("fenced-watchdog", &mut command);
        self.wait_for("fenced-watchdog", || {
            self.run("fence_tool watchdog status").0 == 0
        });
    }

    /// Starts witnessd on the records in the directory `witness`.
    pub(crate) fn start_witness(&mut self) {
        let mut command = self.command(built("witnessd"));
        command.args(["--state", "witness", "serve", "--listen"]);
        self.spawn(
            "witnessd",
            command.arg(format!("{}250:15416", self.network)),
        );
        self.wait_for_log("witnessd", "listening");
    }

    /// Starts groupd, in a network namespace for its abstract sockets. Returns false, and reports
    /// that the test is skipped, if this user may not create one.
    pub(crate) fn start_groupd(&mut self) -> bool {
        let probe = Command::new("unshare").args(["-rn", "true"]).status();
        if !probe.is_ok_and(|status| status.success()) {
            // Unlike `eprintln!`, this is not captured by the test harness.
            let _ = writeln!(
                std::io::stderr(),
                "SKIPPED: a test of groupd needs user namespaces"
            );
            return false;
        }
        let mut command = self.command("unshare");
        command.arg("-rn").arg(built("groupd"));
        command.args([
            "--cmand",
            "cmand.sock",
            "--fenced",
            "fenced.sock",
            "--buffers",
            ".",
        ]);
        self.spawn("groupd", &mut command);
        self.wait_for_log("groupd", "group services: starting");
        true
    }

    fn spawn(&mut self, daemon: &str, command: &mut Command) {
        command.stderr(fs::File::create(self.file(&format!("{daemon}.log"))).unwrap());
        self.daemons.push(command.spawn().unwrap());
    }

    /// Starts both daemons, and waits until the node is quorate and in the fence domain.
    pub(crate) fn start_all(&mut self) {
        self.start("cmand");
        self.start("fenced");
        self.wait_for_quorum();
        self.wait_for_log("fenced", "state synchronized");
    }

    pub(crate) fn kill(&mut self) {
        for mut daemon in self.daemons.drain(..).rev() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }

    /// Runs a tool with `--json`. Returns its exit status and its output, which is null if empty.
    pub(crate) fn run(&self, line: &str) -> (i32, Value) {
        let (tool, arguments) = line.split_once(' ').unwrap();
        let options: &[&str] = match tool {
            "cman_tool" => &["--timeout", "60", "--socket", "cmand.sock"],
            "fence_tool" => &["--timeout", "60", "--socket", "fenced.sock"],
            _ => &[],
        };
        let mut command = self.command(built(tool));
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

    pub(crate) fn wait_for(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let begun = Instant::now();
        while !condition() {
            assert!(begun.elapsed() < LIMIT, "timeout waiting for {what}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub(crate) fn wait_for_quorum(&self) {
        self.wait_for("quorum", || self.status()["quorate"] == true);
    }

    /// Returns the daemon's log once it contains `text`.
    pub(crate) fn wait_for_log(&self, daemon: &str, text: &str) -> String {
        let path = self.file(&format!("{daemon}.log"));
        self.wait_for(text, || read(&path).contains(text));
        read(path)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("logs are kept in {}", self.directory.display());
        } else {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
