// SPDX-License-Identifier: GPL-2.0-only
//! cmand and groupd on loopback. Each groupd has a network namespace for its abstract sockets.

use std::fs;
use std::net::Ipv4Addr;
use std::net::UdpSocket;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use conclave::group::Address;
use conclave::group::Checkpoint;
use lab::Home;
use lab::Process;
use lab::wait_until;
use tempfile::NamedTempFile;

/// A wait that takes longer has hung.
pub(crate) const LIMIT: Option<Duration> = Some(lab::LIMIT);

pub(crate) const SOCKET_GROUP: u32 = 77;

const PORT: u16 = 15406;

pub(crate) struct Node {
    pub(crate) groupd: Process,
    pub(crate) cmand: Process,
    home: Home,
}

impl Node {
    fn start(id: usize, config: &str) -> Self {
        let home = Home::new(&format!("n{id}"));
        home.write("cluster.toml", config);
        Self {
            cmand: Process::start(&mut home.command("cmand")),
            groupd: Process::start(&mut home.command("groupd")),
            home,
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.file(name)
    }

    pub(crate) fn at(&self, name: &str) -> Address {
        Address::in_directory(self.home.path(), name)
    }

    fn wait_until_ready(&self) {
        wait_until("groupd", || {
            Checkpoint::join(self.at("ready"), LIMIT).is_ok()
        });
    }

    pub(crate) fn restart_groupd(&mut self) {
        self.groupd.kill();
        self.groupd = Process::start(&mut self.home.command("groupd"));
        self.wait_until_ready();
    }

    /// Restarts groupd without waiting, under a service manager that listens on `socket`.
    pub(crate) fn restart_groupd_under(&mut self, socket: &Path) {
        self.groupd.kill();
        self.groupd = Process::start(self.home.command("groupd").env("NOTIFY_SOCKET", socket));
    }

    pub(crate) fn cman_tool(&self, line: &str) -> Process {
        let mut command = self.home.command("cman_tool");
        Process::start(
            command
                .args(["--socket", "./cmand.sock", "--timeout", "60"])
                .args(line.split(' ')),
        )
    }

    /// Starts an example, and waits until it has printed `text`.
    pub(crate) fn example(&self, line: &str, text: &str) -> Process {
        let (name, arguments) = line.split_once(' ').unwrap();
        let mut command = self.home.command(&format!("examples/{name}"));
        command.args(arguments.split(' '));
        let process = Process::start(command.env("CONCLAVE_RUNTIME_DIR", "."));
        process.prints(text);
        process
    }
}

/// Runs a test on a cluster. It is skipped for an ordinary user who may not create namespaces.
pub(crate) fn on_nodes<const N: usize>(test: impl FnOnce([Node; N])) {
    if !lab::has_namespaces() {
        return;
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
