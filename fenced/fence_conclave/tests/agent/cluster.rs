// SPDX-License-Identifier: GPL-2.0-only
//! Real daemons on loopback addresses, with a power switch that the test operates.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;

use fenced_client::Reply;
use fenced_client::Request;
use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;

const AGENT: &str = env!("CARGO_BIN_EXE_fence_conclave");

const SWITCH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/agent/switch.sh");

/// A step that takes this long is hung, even on a loaded host.
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A process that is killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Waits for this exit status, and returns all output.
    #[track_caller]
    pub(crate) fn exits(mut self, expected: i32) -> String {
        wait_until("the exit", || self.0.try_wait().unwrap().is_some());
        let mut output = std::io::read_to_string(self.0.stdout.take().unwrap()).unwrap();
        output += &std::io::read_to_string(self.0.stderr.take().unwrap()).unwrap();
        assert_eq!(self.0.wait().unwrap().code(), Some(expected), "{output}");
        output
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) struct Cluster {
    directory: PathBuf,
    daemons: BTreeMap<(u32, &'static str), Process>,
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
        let name = format!("fence_conclave-{}-{port}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir(&directory).unwrap();
        let key = directory.join("key");
        fs::write(&key, [7; 32]).unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
        let mut config = format!(
            "[cluster]\nname = 'a'\nkey_file = {key:?}\nport = {port}\ndetection_ms = 4000\n\
             [quorum]\ntwo_node = {}\n[fence]\nclean_start = true\n",
            configured == 2
        );
        let switch = format!(
            "[[fence_device]]\nname = 'd'\nagent = {SWITCH:?}\n\
             options = {{ directory = {directory:?}, password = 'sesame' }}\n"
        );
        let watchdog = section(&directory);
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
            directory,
            daemons: BTreeMap::new(),
            _port: socket,
        };
        for id in 1..=running {
            fs::create_dir(cluster.path(id, "")).unwrap();
            fs::write(cluster.path(id, "cluster.toml"), &config).unwrap();
            let private = fs::Permissions::from_mode(0o600);
            fs::set_permissions(cluster.path(id, "cluster.toml"), private).unwrap();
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
        self.directory.join(format!("n{id}/{name}"))
    }

    /// Starts a daemon, after it has killed a running one.
    pub(crate) fn start(&mut self, id: u32, daemon: &'static str) {
        self.start_with(id, daemon, &[]);
    }

    pub(crate) fn start_with(&mut self, id: u32, daemon: &'static str, arguments: &[&str]) {
        self.daemons.remove(&(id, daemon));
        let program = Path::new(AGENT).with_file_name(daemon);
        assert!(program.exists(), "no {program:?}; run `cargo build`");
        let socket = self.path(id, &format!("{daemon}.sock"));
        let mut command = Command::new(program);
        match daemon {
            "cmand" => command.args(["--kernel", "off"]),
            "fenced-watchdog" => command.arg("--simulate"),
            _ => command.arg("--cmand").arg(self.path(id, "cmand.sock")),
        };
        if daemon != "fenced-watchdog" {
            command.args(["--debug", "--node", &format!("n{id}")]);
            command.arg("--config").arg(self.path(id, "cluster.toml"));
            command.arg("--state").arg(self.path(id, ""));
        }
        command.arg("--socket").arg(&socket).args(arguments);
        command.stderr(fs::File::create(socket.with_extension("log")).unwrap());
        self.daemons
            .insert((id, daemon), Process(command.spawn().unwrap()));
        wait_until(daemon, || {
            std::os::unix::net::UnixStream::connect(&socket).is_ok()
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
        let mut command = Command::new(AGENT);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut agent = Process(command.stderr(Stdio::piped()).spawn().unwrap());
        let (socket, options) = (self.path(id, "fenced.sock"), options.replace(' ', "\n"));
        let mut input = agent.0.stdin.take().unwrap();
        writeln!(input, "socket={}\n{options}", socket.display()).unwrap();
        agent
    }

    pub(crate) fn await_log(&self, id: u32, text: &str) {
        let log = self.path(id, "fenced.log");
        wait_until(text, || fs::read_to_string(&log).unwrap().contains(text));
    }

    /// The plugs that the switch was asked to reset, one on each line.
    pub(crate) fn resets(&self) -> String {
        fs::read_to_string(self.directory.join("resets")).unwrap_or_default()
    }

    pub(crate) fn signal(&self, id: u32, daemon: &'static str, signal: Signal) {
        let pid = self.daemons[&(id, daemon)].0.id();
        kill(Pid::from_raw(pid.cast_signed()), signal).unwrap();
    }

    /// Sends SIGTERM, and returns the exit status.
    pub(crate) fn stop(&mut self, id: u32, daemon: &'static str) -> Option<i32> {
        self.signal(id, daemon, Signal::SIGTERM);
        let mut process = self.daemons.remove(&(id, daemon)).unwrap();
        wait_until("the exit", || process.0.try_wait().unwrap().is_some());
        process.0.wait().unwrap().code()
    }

    pub(crate) fn crash(&mut self, id: u32) {
        self.daemons.retain(|(node, _), _| *node != id);
    }

    /// Lets the switch report success from now on.
    pub(crate) fn release_switch(&self) {
        fs::write(self.directory.join("released"), "").unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.daemons.clear();
        if std::thread::panicking() {
            eprintln!("logs are kept in {}", self.directory.display());
        } else {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
