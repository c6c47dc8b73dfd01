// SPDX-License-Identifier: GPL-2.0-only
//! cmand and groupd on loopback. Each groupd has a network namespace for its abstract sockets.

use std::fs;
use std::io::Write;
use std::net::Ipv4Addr;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;

use conclave::group::Address;
use conclave::group::Checkpoint;
use nix::sys::signal::Signal;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use nix::unistd::geteuid;
use tempfile::NamedTempFile;
use tempfile::TempDir;

/// A wait that takes longer has hung.
pub(crate) const LIMIT: Option<Duration> = Some(Duration::from_secs(60));

pub(crate) const SOCKET_GROUP: u32 = 77;

const GROUPD: &str = env!("CARGO_BIN_EXE_groupd");
const PORT: u16 = 15406;

pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(Some(start.elapsed()) < LIMIT, "timeout waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn built(program: &str) -> Command {
    let path = Path::new(GROUPD).with_file_name(program);
    assert!(
        path.exists(),
        "no {path:?}; run `cargo build --workspace --bins --examples`"
    );
    Command::new(path)
}

fn in_namespace(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args([if geteuid().is_root() { "-n" } else { "-rn" }, program]);
    command
}

/// A child that is killed on drop.
pub(crate) struct Process {
    pub(crate) child: Child,
    output: NamedTempFile,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        let output = NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        command.stdin(Stdio::piped()).stdout(file()).stderr(file());
        Self {
            child: command.spawn().unwrap(),
            output,
        }
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    pub(crate) fn prints(&self, text: &str) -> &Self {
        wait_for(text, || self.output().contains(text));
        self
    }

    pub(crate) fn types(&self, line: &str) -> &Self {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
        self
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        nix::sys::signal::kill(pid, signal).unwrap();
        if signal == Signal::SIGSTOP {
            nix::sys::wait::waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        }
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}

pub(crate) struct Node {
    pub(crate) groupd: Process,
    pub(crate) cmand: Process,
    directory: TempDir,
}

fn start_groupd(directory: &Path) -> Process {
    let arguments = [
        "--cmand",
        "cmand.sock",
        "--fenced",
        "none",
        "--buffers",
        ".",
    ];
    Process::start(in_namespace(GROUPD).current_dir(directory).args(arguments))
}

impl Node {
    fn start(id: usize, config: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(path.join("cluster.toml"), config).unwrap();
        let mut cmand = built("cmand");
        cmand
            .current_dir(path)
            .args(["--node", &format!("n{id}"), "--kernel", "off"]);
        cmand
            .args(["--config", "cluster.toml", "--state"])
            .arg(path);
        Self {
            cmand: Process::start(cmand.arg("--socket").arg(path.join("cmand.sock"))),
            groupd: start_groupd(path),
            directory,
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn at(&self, name: &str) -> Address {
        Address::in_directory(self.directory.path(), name)
    }

    fn wait_until_ready(&self) {
        wait_for("groupd", || {
            Checkpoint::join(self.at("ready"), LIMIT).is_ok()
        });
    }

    pub(crate) fn restart_groupd(&mut self) {
        self.groupd.kill();
        self.groupd = start_groupd(self.directory.path());
        self.wait_until_ready();
    }

    /// Starts an example, and waits until it has printed `text`.
    pub(crate) fn example(&self, line: &str, text: &str) -> Process {
        let (name, arguments) = line.split_once(' ').unwrap();
        let mut command = built(&format!("examples/{name}"));
        command
            .args(arguments.split(' '))
            .current_dir(&self.directory);
        let process = Process::start(command.env("CONCLAVE_RUNTIME_DIR", "."));
        process.prints(text);
        process
    }
}

/// Runs a test on a cluster. It is skipped for an ordinary user who may not create namespaces.
pub(crate) fn on_nodes<const N: usize>(test: impl FnOnce([Node; N])) {
    if !geteuid().is_root() && !in_namespace("true").status().is_ok_and(|it| it.success()) {
        // Unlike `eprintln!`, this is not captured by the test harness.
        return writeln!(
            std::io::stderr(),
            "SKIPPED: a test of groupd needs user namespaces"
        )
        .unwrap();
    }
    let address = |net, host| Ipv4Addr::new(127, std::process::id() as u8, net, host);
    let reserve = |net| Some((net, UdpSocket::bind((address(net, 254), PORT)).ok()?));
    // The socket reserves this loopback network against other tests.
    let (net, _socket) = (1..255).find_map(reserve).unwrap();
    let key = &NamedTempFile::new().unwrap().into_temp_path();
    fs::write(key, [7; 32]).unwrap();
    let mut config = format!(
        "[cluster]\nname = 'a'\nkey_file = {key:?}\nport = {PORT}\ndetection_ms = 5000\n\
         [fence]\nenabled = false\n[groupd]\nsocket_group = '{SOCKET_GROUP}'\n"
    );
    for id in 1..=N as u8 {
        config += &format!(
            "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '{}'\n",
            address(net, id)
        );
    }
    let nodes: [Node; N] = std::array::from_fn(|index| Node::start(index + 1, &config));
    nodes.iter().for_each(Node::wait_until_ready);
    test(nodes);
}
