// SPDX-License-Identifier: GPL-2.0-only
//! Starts daemons of a cluster on loopback addresses of their own, and ends them.

use std::io::Write;
use std::net::IpAddr;
use std::net::Ipv4Addr;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::Command;
use std::process::ExitStatus;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::config::DETECTION_MS_MAX;
use cmand_client::Node;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::Status;
use lab::Home;
use lab::Process;
use nix::sys::signal::Signal;

pub(crate) use lab::LIMIT;

/// The detection time of the daemons: a host that stalls for a few seconds evicts no node.
pub(crate) const DETECTION: Duration = Duration::from_secs(5);

/// The longest detection time allowed, for tests which show that no timer is waited for.
pub(crate) const LONGEST_DETECTION: Duration = Duration::from_millis(DETECTION_MS_MAX as u64);

pub(crate) const PORT: u16 = 15405;

/// Waits for a value.
pub(crate) fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let mut found = None;
    lab::wait_until(what, || {
        found = look();
        found.is_some()
    });
    found.unwrap()
}

/// The line of a configuration that sets the detection time.
pub(crate) fn detection_line(detection: Duration) -> String {
    format!("detection_ms = {}\n", detection.as_millis())
}

/// A configuration from [`Place::config`] with a different detection time.
pub(crate) fn with_detection(config: &str, detection: Duration) -> String {
    let line = detection_line(DETECTION);
    assert!(config.contains(&line), "{config}");
    config.replace(&line, &detection_line(detection))
}

/// Whether a test can have a network namespace. Some distributions deny that to ordinary users,
/// and the test is then skipped with a notice. For root it is an error.
pub(crate) fn has_namespaces() -> bool {
    let mut probe = Command::new("unshare");
    probe.args(["--map-root-user", "--net", "ip", "link", "set", "lo", "up"]);
    let output = probe.output();
    if output.as_ref().is_ok_and(|output| output.status.success()) {
        return true;
    }
    let problem = format!("needs user namespaces, unshare and ip: {probe:?}: {output:?}");
    assert!(!nix::unistd::geteuid().is_root(), "{problem}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // Unlike `eprintln!`, this is not captured by the test harness.
    let _ = writeln!(std::io::stderr(), "SKIPPED: {test} {problem}");
    false
}

/// The second byte of this process's loopback addresses. The bound socket reserves it against
/// other processes that run these tests.
static NETWORK: LazyLock<(u8, UdpSocket)> = LazyLock::new(|| {
    let reserve = |byte| {
        let socket = UdpSocket::bind((Ipv4Addr::new(127, byte, 0, 254), PORT));
        Some((byte, socket.ok()?))
    };
    // Starting from the process id avoids the daemons that a killed run has left behind.
    let mut bytes = (0..200).map(|step| 1 + ((std::process::id() + step) % 200) as u8);
    bytes.find_map(reserve).expect("a free loopback network")
});

/// A directory and a loopback network of a test's own.
pub(crate) struct Place {
    pub(crate) home: Home,
    subnet: [u8; 2],
}

impl Place {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let place = Self {
            home: Home::new("cmand"),
            subnet: [NETWORK.0, number],
        };
        place.write_key("key", &[7; 32]);
        place
    }

    /// An address of this network; 127.0.0.0/8 is all ours without privilege.
    pub(crate) fn address(&self, host: u8) -> IpAddr {
        IpAddr::from([127, self.subnet[0], self.subnet[1], host])
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.file(name)
    }

    pub(crate) fn write_key(&self, name: &str, key: &[u8]) {
        self.home.write(name, key);
    }

    /// A configuration of nodes with these ids and last parts of addresses.
    pub(crate) fn config(&self, cluster: &str, key: &str, nodes: &[(u32, u8)]) -> String {
        let key = self.file(key);
        let mut text =
            format!("[cluster]\nname = {cluster:?}\nkey_file = {key:?}\nport = {PORT}\n");
        text += &detection_line(DETECTION);
        for (id, host) in nodes {
            let address = self.address(*host);
            text += &format!("[[node]]\nid = {id}\nname = \"n{id}\"\naddress = \"{address}\"\n");
        }
        text
    }

    /// Starts a daemon with a configuration of its own.
    pub(crate) fn start(&self, label: &str, node: &str, config: &str) -> Daemon {
        self.start_with(label, node, config, Command::new(lab::built("cmand")))
    }

    /// The same with the beginning of a command: the program, perhaps behind another.
    pub(crate) fn start_with(
        &self,
        label: &str,
        node: &str,
        config: &str,
        mut command: Command,
    ) -> Daemon {
        let path = self.file(&format!("{label}.toml"));
        std::fs::write(&path, config).unwrap();
        let log = self.file(&format!("{label}.log"));
        let socket = self.file(&format!("{label}.sock"));
        command
            .args(["--node", node, "--kernel", "off", "--debug"])
            .arg("--config")
            .arg(&path)
            .arg("--socket")
            .arg(&socket)
            .arg("--state")
            .arg(self.file(&format!("{label}.state")));
        let process = Process::logged(&mut command, &log);
        Daemon { process, socket }
    }

    /// Starts nodes 1 to 3, in one view once this returns.
    pub(crate) fn three(&self) -> [Daemon; 3] {
        self.three_with(DETECTION)
    }

    /// The same with this detection time.
    pub(crate) fn three_with(&self, detection: Duration) -> [Daemon; 3] {
        let config = with_detection(&self.three_config(), detection);
        let daemons = [1, 2, 3].map(|id| {
            let name = format!("n{id}");
            self.start(&name, &name, &config)
        });
        for daemon in &daemons {
            daemon.wait_for_members(3);
        }
        daemons
    }

    pub(crate) fn three_config(&self) -> String {
        self.config("alpha", "key", &[(1, 1), (2, 2), (3, 3)])
    }
}

/// A running daemon; killed when dropped.
pub(crate) struct Daemon {
    process: Process,
    pub(crate) socket: PathBuf,
}

impl Daemon {
    /// Sends one request and waits up to [`LIMIT`] for the reply.
    pub(crate) fn call(&self, request: &Request) -> Result<Reply, CallError> {
        cmand_client::call_within(&self.socket, LIMIT, request)
    }

    pub(crate) fn try_status(&self) -> Option<Status> {
        match self.call(&Request::Status) {
            Ok(Reply::Status(status)) => Some(*status),
            Ok(_) => panic!("not a status"),
            Err(_) => None,
        }
    }

    pub(crate) fn status(&self) -> Status {
        wait_for("an answer", || self.try_status())
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        match self.call(&Request::Nodes).unwrap() {
            Reply::Nodes(nodes) => nodes,
            _ => panic!("not nodes"),
        }
    }

    pub(crate) fn counter(&self, name: &str) -> u64 {
        self.status().counters[name]
    }

    /// Waits for a quorate view of so many members.
    pub(crate) fn wait_for_members(&self, members: usize) -> Status {
        wait_for(&format!("{members} members at {:?}", self.socket), || {
            let status = self.try_status()?;
            (status.members == members && status.quorate).then_some(status)
        })
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.child.id()
    }

    /// Sends a signal. After SIGSTOP, waits until all threads have stopped.
    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits for the end: the exit status, and what was logged.
    pub(crate) fn wait(&mut self) -> (ExitStatus, String) {
        let status = wait_for("the end of a daemon", || self.process.status());
        (status, self.log())
    }

    pub(crate) fn log(&self) -> String {
        self.process.output()
    }

    /// The log, once it has this text. A thread of its own writes it, after others have answered.
    pub(crate) fn wait_for_log(&self, text: &str) -> String {
        self.process.prints(text).output()
    }
}
