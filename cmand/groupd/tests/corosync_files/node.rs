// SPDX-License-Identifier: GPL-2.0-only
//! Nodes with real daemons on loopback. Every program of a node sees that node's own `/etc`,
//! `/run`, `/var/lib` and `/usr/local`.

use std::fs;
use std::net::Ipv4Addr;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use lab::Home;
use lab::Process;
use lab::wait_until;
use nix::sys::signal::Signal;

const PORT: u16 = 15407;
pub(crate) const CONF: &str = "etc/corosync/corosync.conf";
pub(crate) const AUTHKEY: &str = "etc/corosync/authkey";
pub(crate) const RECORD: &str = "etc/corosync/.conclave-applied";
pub(crate) const CLUSTER_KEY: &str = "etc/cluster/cluster.key";
pub(crate) const TOML: &str = "etc/cluster/cluster.toml";
pub(crate) const VIEW: &str = "lib/cluster/cmand.view";
pub(crate) const CIB: &str = "lib/pacemaker/cib/cib.xml";
pub(crate) const TWO_NODE: &str = "two_node: 1";

/// A loopback network, which the socket reserves against other tests.
pub(crate) struct Network(
    pub(crate) u8,
    #[expect(dead_code, reason = "it is only held")] UdpSocket,
);

pub(crate) fn address(net: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, std::process::id() as u8, net, host)
}

impl Network {
    pub(crate) fn reserve() -> Option<Self> {
        let reserve = |net| Some(Self(net, UdpSocket::bind((address(net, 254), PORT)).ok()?));
        lab::has_namespaces().then(|| (1..255).find_map(reserve).unwrap())
    }

    pub(crate) fn conf(&self, count: u8, quorum: &str) -> String {
        let mut text = format!(
            "totem {{\ncluster_name: a\ntoken: 2000\ninterface {{\nmcastport: {PORT}\n}}\n\
             token_coefficient: 0\nconsensus: 100\n}}\n\
             quorum {{\nprovider: corosync_votequorum\n{quorum}\n}}\n\
             logging {{\ndebug: off\n}}\nnodelist {{\n"
        );
        for id in 1..=count {
            let address = address(self.0, id);
            text += &format!("node {{\nnodeid: {id}\nname: n{id}\nring0_addr: {address}\n}}\n");
        }
        text + "}\n"
    }
}

fn result_of(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

pub(crate) struct Node {
    pub(crate) daemons: Vec<Process>,
    pub(crate) name: String,
    pub(crate) home: Home,
}

impl Node {
    pub(crate) fn new(id: u8, conf: &str) -> Self {
        let name = format!("n{id}");
        let home = Home::new(&name);
        for path in [
            "etc/corosync",
            "run/cluster",
            "lib/cluster",
            "lib/pacemaker/cib",
            "local/lib/systemd/system",
        ] {
            fs::create_dir_all(home.file(path)).unwrap();
        }
        home.write(CONF, conf);
        home.write(AUTHKEY, [1; 256]);
        home.write(CIB, "");
        home.write("local/lib/systemd/system/groupd.service", "");
        let daemons = Vec::new();
        Self {
            daemons,
            name,
            home,
        }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let (program, arguments) = line.split_once(' ').unwrap();
        let script = "hostname $0; for it in run:/run lib:/var/lib etc:/etc local:/usr/local; do
            mount -n --bind ${it%:*} ${it#*:}; done; exec \"$@\"";
        let mut command = lab::unshare(if program == "groupd" { "-mun" } else { "-mu" });
        command.args(["sh", "-ec", script, &self.name]);
        command.arg(lab::built(program)).args(arguments.split(' '));
        command.current_dir(self.home.path());
        command
    }

    pub(crate) fn tool(&self, line: &str) -> Result<String, String> {
        result_of(&mut self.command(&format!("cman_tool --timeout 30 {line}")))
    }

    pub(crate) fn mark_as_switched(&self) {
        let units = "etc/systemd/system/corosync.service.d";
        fs::create_dir_all(self.home.file(units)).unwrap();
        self.home.write(&format!("{units}/conclave.conf"), "");
    }

    /// Leaves only the lines of the record that release 0.3.0 wrote.
    pub(crate) fn downgrade_record(&self) {
        // A running `cman_tool corosync sync` would write the previous record back.
        let directory = fs::File::open(self.home.file("etc/corosync")).unwrap();
        directory.lock().unwrap();
        let mut record = String::new();
        for line in self.home.read(RECORD).lines() {
            if matches!(line.split_once(' '), Some(("conf" | "layout" | "key", _))) {
                record += &format!("{line}\n");
            }
        }
        self.home.write(RECORD, record);
    }

    /// systemctl only logs its calls. The units that match `active` are active and enabled.
    pub(crate) fn migrate(&self, active: &str, options: &str) -> Result<String, String> {
        let script = format!(
            "#!/bin/sh\necho $* >>calls\ncase $2:$3 in is-*:{active}) ;; is-*) exit 1; esac"
        );
        for name in ["systemctl", "corosync-cpgtool"] {
            let path = self.home.write(name, &script);
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let path = format!("{}:/usr/bin:/bin", self.home.path().display());
        result_of(
            self.command(&format!("cman_tool migrate{options}"))
                .env("PATH", path),
        )
    }

    pub(crate) fn start(&mut self) {
        self.tool("corosync prepare --without-fenced").unwrap();
        let groupd = format!("groupd --buffers . --corosync-conf /{CONF}");
        self.spawn("cmand --state /var/lib/cluster");
        self.spawn(&groupd).prints("ready");
    }

    pub(crate) fn spawn(&mut self, line: &str) -> &Process {
        let name = line.split(' ').next().unwrap();
        self.daemons
            .push(self.home.start(name, &mut self.command(line)));
        self.daemons.last().unwrap()
    }

    pub(crate) fn stop(&mut self) {
        while let Some(daemon) = self.daemons.pop() {
            daemon.signal(Signal::SIGTERM);
            daemon.exits(0);
        }
    }

    pub(crate) fn whole_status(&self) -> serde_json::Value {
        serde_json::from_str(&self.tool("status --json").unwrap()).unwrap()
    }

    pub(crate) fn status(&self, field: &str) -> serde_json::Value {
        self.whole_status()[field].take()
    }

    pub(crate) fn token(&self) -> Option<u64> {
        let socket = UnixStream::connect(self.home.file("run/cluster/cmand.tokens")).unwrap();
        std::io::read_to_string(socket).unwrap().trim().parse().ok()
    }

    /// Pushes an edit of the active configuration.
    pub(crate) fn push(&self, edit: impl FnOnce(String) -> String) {
        let version = self.status("config_version").as_u64().unwrap();
        let toml = edit(self.home.read(TOML)).replace(
            &format!("config_version = {version}"),
            &format!("config_version = {}", version + 1),
        );
        let path = self.home.write("new.toml", toml);
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        self.tool("config push new.toml").unwrap();
    }

    pub(crate) fn health(&self) -> String {
        self.tool("health").unwrap_or_else(|text| text)
    }

    #[track_caller]
    pub(crate) fn refuses(&self, parts: &[&str]) {
        let before = self.home.read(TOML);
        let error = self.tool("corosync reload").unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        assert_eq!(self.home.read(TOML), before);
    }
}

/// Waits until these nodes are the members and all voters, and their files are in effect.
#[track_caller]
pub(crate) fn settle(nodes: &[Node]) {
    for node in nodes {
        wait_until(&node.name, || {
            let status = node.whole_status();
            status["members"] == nodes.len()
                && status["expected_votes"] == nodes.len()
                && status["quorate"] == true
                && node.tool("corosync sync").is_ok()
                && !node.health().contains("CONFIG_MISMATCH")
        });
    }
}

pub(crate) fn cluster(count: u8, conf: &str) -> Vec<Node> {
    let mut nodes = Vec::from_iter((1..=count).map(|id| Node::new(id, conf)));
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    nodes
}

pub(crate) fn distribute(nodes: &[Node], path: &str, content: impl AsRef<[u8]>) {
    for node in nodes {
        node.home.write(path, &content);
    }
}
