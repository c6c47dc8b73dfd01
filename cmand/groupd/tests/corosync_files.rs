// SPDX-License-Identifier: GPL-2.0-only
//! A cluster that follows corosync's files, with real daemons on loopback. Every program of a node
//! sees that node's own `/etc`, `/run` and `/var/lib`.

#![cfg(test)]

use std::fs;
use std::net::Ipv4Addr;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;
use std::time::SystemTime;

use lab::Home;
use lab::Process;
use lab::wait_until;
use nix::sys::signal::Signal;

const PORT: u16 = 15407;
const CONF: &str = "etc/corosync/corosync.conf";
const AUTHKEY: &str = "etc/corosync/authkey";
const RECORD: &str = "etc/corosync/.conclave-applied";
const CLUSTER_KEY: &str = "etc/cluster/cluster.key";
const TOML: &str = "etc/cluster/cluster.toml";
const VIEW: &str = "lib/cluster/cmand.view";
const CIB: &str = "lib/pacemaker/cib/cib.xml";
const TWO_NODE: &str = "two_node: 1";

/// A loopback network, which the socket reserves against other tests.
struct Network(
    u8,
    #[expect(dead_code, reason = "it is only held")] UdpSocket,
);

fn address(net: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, std::process::id() as u8, net, host)
}

impl Network {
    fn reserve() -> Option<Self> {
        let reserve = |net| Some(Self(net, UdpSocket::bind((address(net, 254), PORT)).ok()?));
        lab::has_namespaces().then(|| (1..255).find_map(reserve).unwrap())
    }

    fn conf(&self, count: u8, quorum: &str) -> String {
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

struct Node {
    daemons: Vec<Process>,
    name: String,
    home: Home,
}

impl Node {
    fn new(id: u8, conf: &str) -> Self {
        let name = format!("n{id}");
        let home = Home::new(&name);
        for path in [
            "etc/corosync",
            "run/cluster",
            "lib/cluster",
            "lib/pacemaker/cib",
        ] {
            fs::create_dir_all(home.file(path)).unwrap();
        }
        home.write(CONF, conf);
        home.write(AUTHKEY, [1; 256]);
        home.write(CIB, "");
        let daemons = Vec::new();
        Self {
            daemons,
            name,
            home,
        }
    }

    fn command(&self, line: &str) -> Command {
        let (program, arguments) = line.split_once(' ').unwrap();
        let script = "hostname $0; for it in run:/run lib:/var/lib etc:/etc; do
            mount -n --bind ${it%:*} ${it#*:}; done; exec \"$@\"";
        let mut command = lab::unshare(if program == "groupd" { "-mun" } else { "-mu" });
        command.args(["sh", "-ec", script, &self.name]);
        command.arg(lab::built(program)).args(arguments.split(' '));
        command.current_dir(self.home.path());
        command
    }

    fn tool(&self, line: &str) -> Result<String, String> {
        result_of(&mut self.command(&format!("cman_tool --timeout 30 {line}")))
    }

    fn mark_as_switched(&self) {
        let units = "etc/systemd/system/corosync.service.d";
        fs::create_dir_all(self.home.file(units)).unwrap();
        self.home.write(&format!("{units}/conclave.conf"), "");
    }

    /// Leaves only the lines of the record that release 0.3.0 wrote.
    fn downgrade_record(&self) {
        let mut record = String::new();
        for line in self.home.read(RECORD).lines() {
            if matches!(line.split_once(' '), Some(("conf" | "layout" | "key", _))) {
                record += &format!("{line}\n");
            }
        }
        self.home.write(RECORD, record);
    }

    /// systemctl only logs its calls. The units that match `active` are active and enabled.
    fn migrate(&self, active: &str, options: &str) -> Result<String, String> {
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

    fn start(&mut self) {
        self.tool("corosync prepare --without-fenced").unwrap();
        let groupd = format!("groupd --buffers . --corosync-conf /{CONF}");
        self.spawn("cmand --state /var/lib/cluster");
        self.spawn(&groupd).prints("ready");
    }

    fn spawn(&mut self, line: &str) -> &Process {
        let name = line.split(' ').next().unwrap();
        self.daemons
            .push(self.home.start(name, &mut self.command(line)));
        self.daemons.last().unwrap()
    }

    fn stop(&mut self) {
        while let Some(daemon) = self.daemons.pop() {
            daemon.signal(Signal::SIGTERM);
            daemon.exits(0);
        }
    }

    fn whole_status(&self) -> serde_json::Value {
        serde_json::from_str(&self.tool("status --json").unwrap()).unwrap()
    }

    fn status(&self, field: &str) -> serde_json::Value {
        self.whole_status()[field].take()
    }

    fn token(&self) -> Option<u64> {
        let socket = UnixStream::connect(self.home.file("run/cluster/cmand.tokens")).unwrap();
        std::io::read_to_string(socket).unwrap().trim().parse().ok()
    }

    /// Pushes an edit of the active configuration.
    fn push(&self, edit: impl FnOnce(String) -> String) {
        let version = self.status("config_version").as_u64().unwrap();
        let toml = edit(self.home.read(TOML)).replace(
            &format!("config_version = {version}"),
            &format!("config_version = {}", version + 1),
        );
        let path = self.home.write("new.toml", toml);
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        self.tool("config push new.toml").unwrap();
    }

    fn health(&self) -> String {
        self.tool("health").unwrap_or_else(|text| text)
    }

    #[track_caller]
    fn refuses(&self, parts: &[&str]) {
        let before = self.home.read(TOML);
        let error = self.tool("corosync reload").unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        assert_eq!(self.home.read(TOML), before);
    }
}

/// Waits until these nodes are the members and all voters, and their files are in effect.
#[track_caller]
fn settle(nodes: &[Node]) {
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

fn cluster(count: u8, conf: &str) -> Vec<Node> {
    let mut nodes = Vec::from_iter((1..=count).map(|id| Node::new(id, conf)));
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    nodes
}

fn distribute(nodes: &[Node], path: &str, content: impl AsRef<[u8]>) {
    for node in nodes {
        node.home.write(path, &content);
    }
}

#[test]
fn a_cluster_grows_from_one_node_and_shrinks() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    for (count, quorum) in [(2, ""), (2, TWO_NODE), (4, TWO_NODE)] {
        let conf = network.conf(count, quorum);
        distribute(&nodes, CONF, &conf);
        nodes[0].tool("corosync reload").unwrap();
        assert_eq!(nodes[0].status("quorate"), true);
        for id in nodes.len() as u8 + 1..=count {
            nodes.push(Node::new(id, &conf));
            nodes.last_mut().unwrap().start();
        }
        settle(&nodes);
        assert!(nodes.iter().all(|node| node.home.read(CONF) == conf));
    }
    // n4 keeps running with its old file.
    let _removed = nodes.pop().unwrap();
    for (count, quorum) in [(3, ""), (2, TWO_NODE)] {
        nodes
            .drain(usize::from(count)..)
            .for_each(|mut it| it.stop());
        distribute(&nodes, CONF, network.conf(count, quorum));
        nodes[1].tool("corosync reload").unwrap();
        settle(&nodes);
    }
    assert!(nodes[0].home.read(TOML).contains("tie_is_quorate = true"));
    assert!(nodes[0].token().is_some());

    nodes.pop().unwrap().stop();
    distribute(&nodes, CONF, network.conf(1, ""));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    assert_eq!(nodes[0].token(), None);
    assert!(
        nodes[0]
            .tool("corosync adopt")
            .unwrap_err()
            .contains("running")
    );
    let view = nodes[0].status("view").as_u64();
    nodes[0].stop();
    nodes[0].tool("corosync adopt").unwrap();
    nodes[0].start();
    settle(&nodes);
    assert!(nodes[0].status("view").as_u64() > view);
    assert!(nodes[0].token().is_some());
}

#[test]
fn a_majority_without_state_starts_and_issues_tokens_once_all_have_met() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, &conf));
    nodes[2]
        .home
        .write(CONF, conf.replace("debug: off", "debug: on"));
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("two nodes", || nodes[0].status("quorate") == true);
    assert_eq!(nodes[0].token(), None);
    nodes[2].start();
    settle(&nodes);
    assert!(nodes[0].token().is_some());
    nodes.iter_mut().for_each(Node::stop);
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("a majority", || nodes[0].status("quorate") == true);

    let fenced = Node::new(1, &conf);
    fenced.tool("corosync prepare").unwrap();
    assert!(!fenced.home.read(TOML).contains("enabled"));
}

#[test]
fn wait_for_all_applies_to_the_start_after_the_edit() {
    let Some(network) = Network::reserve() else {
        return;
    };
    for is_unblocked in [false, true] {
        let mut nodes = cluster(3, &network.conf(3, ""));
        nodes.iter_mut().for_each(Node::stop);
        distribute(&nodes, CONF, network.conf(3, "wait_for_all: 1"));
        nodes[..2].iter_mut().for_each(Node::start);
        wait_until("two waiting nodes", || {
            assert_eq!(nodes[0].status("quorate"), false);
            let reason = nodes[0].status("reason").to_string();
            reason.contains("wait_for_all: waiting for n3;")
        });
        if is_unblocked {
            nodes[1].tool("quorum unblock").unwrap();
            wait_until("a majority", || nodes[0].status("quorate") == true);
        }
        nodes[2].start();
        settle(&nodes);
        assert!(nodes[2].home.read(TOML).contains("wait_for_all = true"));
        nodes.iter_mut().for_each(Node::stop);
    }
}

#[test]
fn bad_files_change_nothing_and_health_reports_them() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let old = network.conf(3, "");
    let new = old.replace("2000", "3000");
    let mut nodes = cluster(3, &old);
    distribute(&nodes, CONF, &new);
    wait_until("health", || {
        nodes[2].health().contains("line 3: the timeout changes")
    });
    std::thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| node.tool("corosync reload").unwrap());
        }
    });
    settle(&nodes);
    assert!(nodes[2].home.read(TOML).contains("detection_ms = 3100"));

    let renamed = new.replace("name: a", "name: b");
    for (file, parts) in [
        (
            old.as_str(),
            ["line 3: ", "differs from that of the reloading"],
        ),
        (&new[..new.len() - 9], ["line 28: ", "truncated"]),
        (
            &network.conf(3, "expected_votes: 1"),
            ["line 12: ", "two partitions"],
        ),
        (&renamed, ["line 2: ", "stop corosync.service on all"]),
    ] {
        nodes[2].home.write(CONF, file);
        nodes[2].refuses(&parts);
    }
    nodes[2].stop();
    nodes[2].home.write(CONF, "totem {");
    let error = nodes[2].tool("corosync prepare").unwrap_err();
    assert!(error.contains("truncated"), "{error}");
    // A stale file stays pending until the other members have it too.
    nodes[2].home.write(CONF, &old);
    nodes[2].start();
    wait_until("health", || {
        [0, 2].map(|at| nodes[at].health().contains("differs from that of")) == [true; 2]
    });
    assert!(nodes[0].home.read(TOML).contains("detection_ms = 3100"));
    assert_eq!(nodes[2].home.read(CONF), old);
    distribute(&nodes[..2], CONF, &old);
    settle(&nodes);
    assert!(nodes[0].home.read(TOML).contains("detection_ms = 2100"));
}

#[test]
fn keys_and_pushes_flow_in_both_directions() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    let read = |node: &Node, path| fs::read(node.home.file(path)).unwrap();
    nodes[2].stop();
    distribute(&nodes, AUTHKEY, [2; 256]);
    fs::set_permissions(
        nodes[2].home.file(AUTHKEY),
        fs::Permissions::from_mode(0o644),
    )
    .unwrap();
    nodes[0].tool("corosync reload").unwrap();
    assert_eq!(read(&nodes[1], CLUSTER_KEY), [2; 256]);

    nodes[2].start();
    settle(&nodes);
    let toml = nodes[0].home.read(TOML).replace("= 2100", "= 2200");
    nodes[0]
        .home
        .write("new.toml", toml.replace("version = ", "version = 9"));
    nodes[0].tool("config push new.toml").unwrap();
    settle(&nodes);
    nodes[0].tool("key rotate").unwrap();
    let key = read(&nodes[0], CLUSTER_KEY);
    wait_until("the record", || {
        nodes[0].home.read(RECORD).matches("key ").count() == 3
    });
    nodes[0].home.write(AUTHKEY, [1; 256]);
    nodes[0].refuses(&["retired"]);
    fs::remove_file(nodes[0].home.file(AUTHKEY)).unwrap();
    for node in &nodes {
        wait_until("authkey", || {
            fs::read(node.home.file(AUTHKEY)).is_ok_and(|it| it == key)
        });
        let conf = node.home.read(CONF);
        assert!(
            conf.contains("token: 1000")
                && conf.contains("consensus: 1200")
                && conf.contains("debug: off"),
            "{conf}"
        );
        assert!(
            node.home
                .read(&format!("{CONF}.before-conclave"))
                .contains("2000")
        );
    }
}

#[test]
fn a_witness_decides_a_tie_after_new_keys_and_a_new_node() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(2, &network.conf(2, TWO_NODE));
    let (mut witness, at) = (Node::new(9, ""), address(network.0, 9));
    witness.spawn(&format!("witnessd --state w serve --listen {at}:5406"));
    let token = witness
        .command("witnessd --state w enrol a")
        .output()
        .unwrap();
    let token = fs::File::open(witness.home.write("token", token.stdout)).unwrap();
    let mut add = nodes[0].command(&format!("cman_tool --timeout 30 witness add {at}"));
    assert!(add.stdin(token).status().unwrap().success());
    settle(&nodes);

    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, AUTHKEY, [3; 256]);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    // One node gets a key by a rotation, and the other by a start.
    nodes[1].stop();
    distribute(&nodes, AUTHKEY, [4; 256]);
    nodes[0].tool("corosync reload").unwrap();
    nodes[1].start();
    settle(&nodes);
    let key = fs::read(nodes[1].home.file(CLUSTER_KEY)).unwrap();
    assert!(key.starts_with(&[4; 256]));
    nodes[0].daemons.clear();
    wait_until("the grant", || {
        nodes[1].status("members") == 1 && nodes[1].status("quorate") == true
    });
    nodes[1].stop();
    nodes[1].start();
    wait_until("the survivor", || nodes[1].status("quorate") == true);
    nodes[0].start();
    settle(&nodes);

    let conf = network.conf(3, "");
    distribute(&nodes, CONF, &conf);
    nodes[0].tool("corosync reload").unwrap();
    nodes.push(Node::new(3, &conf));
    nodes[2]
        .home
        .write(AUTHKEY, fs::read(nodes[0].home.file(AUTHKEY)).unwrap());
    nodes[2].start();
    settle(&nodes);
    wait_until("the witness", || {
        nodes[2].status("witness")["state"] == "ready"
    });

    nodes.pop().unwrap().stop();
    distribute(&nodes, CONF, network.conf(2, TWO_NODE));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
}

#[test]
fn armed_nodes_change_their_key_and_remove_a_node() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = Vec::from([1, 2, 3, 4].map(|id| Node::new(id, &network.conf(4, ""))));
    for node in &mut nodes {
        node.tool("corosync prepare").unwrap();
        node.home.write("run/device", "");
        let watchdog = "[watchdog]\ndevice = '/run/device'\nlease_ms = 20000\nallow_guest = true";
        node.home
            .write(TOML, format!("\n{}\n{watchdog}", node.home.read(TOML)));
        node.spawn("fenced-watchdog --simulate --socket /run/cluster/fenced-watchdog.sock");
        wait_until("the holder", || {
            node.home.file("run/cluster/fenced-watchdog.sock").exists()
        });
        node.start();
        node.spawn("fenced --debug");
    }
    settle(&nodes);
    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes[0].tool("corosync reload").unwrap();
    distribute(&nodes, CONF, network.conf(5, ""));
    nodes[0].refuses(&["no method for n5"]);
    distribute(&nodes, CONF, network.conf(4, "").replace("2000", "30000"));
    nodes[0].refuses(&["line 3: ", "lease_ms"]);

    let mut removed = nodes.pop().unwrap();
    removed.stop();
    assert!(removed.home.read("cmand.log").contains("watchdog disarmed"));
    distribute(&nodes, CONF, network.conf(3, ""));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    for node in &nodes {
        assert_eq!(fs::read(node.home.file(CLUSTER_KEY)).unwrap(), [2; 256]);
        assert!(!node.health().contains("WATCHDOG"), "{}", node.health());
    }
}

#[test]
fn a_change_while_stopped_takes_effect_and_a_destroyed_cluster_stays_gone() {
    let Some(network) = Network::reserve() else {
        return;
    };
    // Pacemaker has never run on n3.
    let mut nodes = Vec::from([1, 2, 3].map(|id| Node::new(id, &network.conf(3, ""))));
    fs::remove_file(nodes[2].home.file(CIB)).unwrap();
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, CONF, network.conf(3, "auto_tie_breaker: 1"));
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    assert!(nodes[0].home.read(TOML).contains("auto_tie_breaker = true"));
    assert_eq!(nodes[2].home.read(&format!("{TOML}.former")), "");

    nodes.iter_mut().for_each(Node::stop);
    nodes.truncate(1);
    for path in [CONF, AUTHKEY, CIB] {
        fs::remove_file(nodes[0].home.file(path)).unwrap();
    }
    assert!(nodes[0].tool("corosync prepare").is_err());
    distribute(
        &nodes,
        CONF,
        network.conf(1, "").replace("name: a", "name: b"),
    );
    distribute(&nodes, AUTHKEY, [3; 256]);
    nodes[0].start();
    settle(&nodes);
    assert_eq!(nodes[0].status("cluster"), "b");
    assert!(nodes[0].home.read(&format!("{TOML}.former")).contains("n3"));
}

#[test]
fn without_the_option_an_edit_is_refused_and_never_overwritten() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(1, "");
    let mut nodes = cluster(1, &conf);
    let node = &mut nodes[0];
    node.stop();
    node.home.write(
        TOML,
        node.home
            .read(TOML)
            .replace("follow_corosync_conf = true", ""),
    );
    let edited = conf.replace("2000", "3000");
    node.home.write(CONF, &edited);
    node.start();
    node.refuses(&["line 3: ", "no effect"]);
    assert_eq!(node.home.read(CONF), edited);
    fs::remove_file(node.home.file(CONF)).unwrap();
    wait_until("the file", || node.home.read(CONF).contains("token: 954"));
}

#[test]
fn one_of_two_nodes_that_has_started_alone_reloads_its_timeout() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(2, TWO_NODE);
    let mut node = Node::new(1, &conf);
    node.start();
    node.home
        .write(CONF, conf.replace("token: 2000", "token: 3000"));
    node.tool("corosync reload").unwrap();
    assert!(node.home.read(TOML).contains("detection_ms = 3100"));
}

#[test]
fn two_survivors_of_four_continue_until_the_others_return() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(4, "");
    let mut nodes = cluster(4, &conf);
    nodes[2..].iter_mut().for_each(|it| it.daemons.clear());
    wait_until("a minority", || nodes[1].tool("expected 2").is_ok());
    settle(&nodes[..2]);
    nodes[2..].iter_mut().for_each(Node::start);
    settle(&nodes);
    assert!(nodes.iter().all(|it| it.home.read(CONF) == conf));
}

#[test]
fn an_edit_that_release_0_3_0_refused_takes_effect_only_when_it_is_adopted() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    nodes[0].stop();
    let toml = nodes[0].home.read(TOML);
    nodes[0].home.write(CONF, network.conf(1, ""));
    nodes[0].downgrade_record();
    nodes[0].start();
    assert_eq!(nodes[0].home.read(TOML), toml);
    wait_until("the join", || nodes[0].status("members") == 3);
    wait_until("health", || nodes[0].health().contains("n2 is removed"));

    // Neither a later start nor a reload without quorum applies it.
    nodes.iter_mut().for_each(Node::stop);
    let node = &mut nodes[0];
    node.start();
    node.refuses(&["n2 is removed", "corosync adopt"]);
    assert_eq!(node.status("expected_votes"), 3);
    node.stop();

    // With a new name and key, the files would otherwise be those of a new cluster.
    let renamed = network.conf(1, "").replace("name: a", "name: b");
    node.home.write(CONF, renamed);
    node.home.write(AUTHKEY, [2; 256]);
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("corosync restore"), "{error}");

    node.tool("corosync adopt").unwrap();
    node.start();
    settle(&nodes[..1]);
}

#[test]
fn the_members_accept_a_valid_edit_that_release_0_3_0_left_pending() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, CONF, network.conf(3, "auto_tie_breaker: 1"));
    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes.iter().for_each(Node::downgrade_record);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    let node = &mut nodes[0];
    assert!(node.home.read(TOML).contains("auto_tie_breaker = true"));
    assert_eq!(node.home.read(CLUSTER_KEY).as_bytes(), [2; 256]);

    // The files have been in effect, so the next start takes them as they are.
    node.stop();
    node.home.write(CONF, network.conf(1, ""));
    node.tool("corosync prepare").unwrap();
    assert!(!node.home.read(TOML).contains("n2"));
}

#[test]
fn a_half_does_not_accept_votes_that_release_0_3_0_refused() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(2, "auto_tie_breaker: 1");
    let mut nodes = cluster(2, &conf);
    nodes[1].stop();
    let node = &nodes[0];
    wait_until("a half", || {
        node.status("members") == 1 && node.status("quorate") == true
    });
    let edited = conf.replace("name: n1", "name: n1\nquorum_votes: 3");
    node.home.write(CONF, edited);
    node.downgrade_record();
    node.refuses(&["node n1 is changed", "release 0.3.0"]);
}

#[test]
fn no_start_takes_a_key_that_release_0_3_0_retired() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    node.home.write(AUTHKEY, [2; 256]);
    node.tool("corosync reload").unwrap();
    node.stop();
    node.home.write(AUTHKEY, [1; 256]);
    node.downgrade_record();
    for _ in 0..2 {
        node.start();
        assert_eq!(node.home.read(CLUSTER_KEY).as_bytes(), [2; 256]);
        node.refuses(&["retired"]);
        node.stop();
    }
}

#[test]
fn a_restored_backup_is_kept_and_used_by_the_next_start() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    let read = |node: &Node, path| fs::read(node.home.file(path)).unwrap();
    let backup = [RECORD, CONF, AUTHKEY].map(|it| (it, read(node, it)));
    for line in ["votes -v 2", "key rotate", "corosync sync"] {
        node.tool(line).unwrap();
    }
    assert!(node.home.read(CONF).contains("quorum_votes: 2"));
    for (path, content) in &backup {
        node.home.write(path, content);
    }
    node.tool("corosync sync").unwrap_err();
    node.stop();
    node.start();
    assert_eq!(read(node, CLUSTER_KEY), [1; 256]);
    assert!(backup[1..].iter().all(|it| read(node, it.0) == it.1));
    settle(&nodes);
}

#[test]
fn tokens_grow_after_a_node_is_restored_from_a_backup() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    let backup = nodes[0].home.read(VIEW);
    nodes[2].stop();
    for _ in 0..2 {
        nodes[1].stop();
        nodes[1].start();
        wait_until("a token", || nodes[1].token().is_some());
    }
    let before = nodes[1].token();
    nodes.iter_mut().for_each(Node::stop);

    let restored = fs::File::open(nodes[0].home.write(VIEW, backup)).unwrap();
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    restored.set_modified(yesterday).unwrap();
    nodes.swap(1, 2);
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("a majority", || nodes[0].status("quorate") == true);
    let token = nodes[0].token();
    assert!(token.is_none() || token > before, "{token:?} {before:?}");
    nodes[2].start();
    settle(&nodes);
    wait_until("a higher token", || nodes[0].token() > before);
}

#[test]
fn a_change_is_written_to_the_cluster_file_system_of_proxmox() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network
        .conf(1, "")
        .replace("token:", "config_version: 7\ntoken:");
    let nodes = cluster(1, &conf);
    let (node, path) = (&nodes[0], "etc/pve/corosync.conf");
    fs::create_dir(node.home.file("etc/pve")).unwrap();
    node.home.write(path, conf);
    node.tool("votes -v 2").unwrap();
    let written = node.home.read(path);
    for line in ["quorum_votes: 2", "config_version: 8", "debug: off"] {
        assert!(written.contains(line), "{written}");
    }
}

#[test]
fn a_rename_waits_until_all_nodes_have_stopped() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let mut nodes = cluster(3, &conf);
    distribute(&nodes, CONF, conf.replace("name: a", "name: b"));
    nodes[2].stop();
    nodes[2].start();
    wait_until("the return", || nodes[2].status("members") == 3);
    wait_until("the warning", || {
        nodes[2].health().contains("named a, not b")
    });

    nodes.iter_mut().for_each(Node::stop);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    assert_eq!(nodes[2].status("cluster"), "b");
}

#[test]
fn a_pushed_two_node_lets_one_node_continue() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let nodes = cluster(2, &network.conf(2, ""));
    nodes[0].push(|toml| toml + "\n[quorum]\ntwo_node = true\n");
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("tie_is_quorate = true"));

    // As a push of release 0.4.0 has left it.
    nodes[0].push(|toml| toml.replace("tie_is_quorate = true", ""));
    wait_until("the warning", || {
        nodes[1].health().contains("tie_is_quorate")
    });
    nodes[0].push(|toml| toml.replace("[groupd]", "[groupd]\ntie_is_quorate = false"));
    settle(&nodes);
}

#[test]
fn an_existing_cluster_keeps_its_timeout_until_it_includes_consensus() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = [1, 2].map(|id| Node::new(id, &network.conf(2, "")));
    for node in &mut nodes {
        node.tool("corosync prepare --without-fenced").unwrap();
        let toml = node.home.read(TOML).replace("include_consensus = true", "");
        node.home.write(TOML, toml);
        node.start();
    }
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("detection_ms = 2000"));
    let health = nodes[1].health();
    assert!(health.contains("include_consensus = true"), "{health}");

    // A reinstalled node takes the cluster's timeout, and keeps it at its next start.
    nodes[1].stop();
    nodes[1] = Node::new(2, &network.conf(2, ""));
    for _ in 0..2 {
        nodes[1].stop();
        nodes[1].start();
        settle(&nodes);
        assert!(nodes[1].home.read(TOML).contains("detection_ms = 2000"));
    }

    nodes[0].push(|toml| toml.replace("[groupd]", "[groupd]\ninclude_consensus = true"));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("detection_ms = 2100"));
    assert!(!nodes[1].health().contains("include_consensus"));
}

#[test]
fn the_timeout_grows_only_as_far_as_sbd_allows() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(1, "");
    let mut node = Node::new(1, &conf);
    let cib = |timeout: &str| {
        format!(
            "<cib><configuration><crm_config><cluster_property_set id='a'>
             <nvpair id='b' name='stonith-watchdog-timeout' value='{timeout}'/>
             </cluster_property_set></crm_config></configuration></cib>"
        )
    };
    node.home.write(CIB, cib("10s"));
    let cure = "stonith-watchdog-timeout --update 15s";
    node.start();
    wait_until("the warning", || node.health().contains(cure));
    node.home.write(CIB, cib("15s"));
    wait_until("the cure", || !node.health().contains("PACEMAKER_FENCING"));

    settle(std::slice::from_ref(&node));
    node.home.write(CONF, conf.replace("2000", "5000"));
    node.refuses(&["--update 18s"]);
    node.stop();
    node.start();
    assert!(node.home.read(TOML).contains("detection_ms = 2100"));
    node.home.write(CIB, cib("18s"));
    wait_until("the reload", || {
        node.home.read(TOML).contains("detection_ms = 5100")
    });
}

#[test]
fn with_fenced_a_refused_edit_does_not_prevent_a_start() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(1, &network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    let toml = node.home.read(TOML);
    node.spawn("cmand --kernel off");
    wait_until("cmand", || {
        node.tool("status --json")
            .unwrap_or_else(|text| text)
            .contains("quorate")
    });
    node.home.write(CONF, network.conf(2, TWO_NODE));
    node.refuses(&["quorum"]);
    node.stop();

    node.tool("corosync prepare").unwrap();
    assert_eq!(node.home.read(TOML), toml);
    node.home.write(CONF, network.conf(4, ""));
    assert!(node.tool("corosync prepare").is_err(), "a later edit");
}

#[test]
fn with_fenced_a_start_takes_only_further_links_and_the_key() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let node = Node::new(1, &conf);
    node.tool("corosync prepare").unwrap();
    for edited in [
        network.conf(2, ""),
        conf.replace("name: a", "name: b"),
        conf.replace("127.", "10."),
    ] {
        node.home.write(CONF, edited);
        assert!(
            node.tool("corosync prepare")
                .unwrap_err()
                .contains("corosync restore")
        );
    }
    node.tool("corosync restore").unwrap();
    node.tool("corosync prepare").unwrap();
    let linked = (1..=3).fold(conf, |text, id| {
        text.replace(
            &format!("name: n{id}"),
            &format!("name: n{id}\nring1_addr: 10.0.0.{id}"),
        )
    });
    node.home.write(CONF, linked);
    node.home.write(AUTHKEY, "k".repeat(256));
    node.tool("corosync prepare").unwrap();
    assert!(node.home.read(TOML).contains("10.0.0.3"));
    assert_eq!(node.home.read(CLUSTER_KEY), node.home.read(AUTHKEY));
}

#[test]
fn with_fenced_a_new_setup_keeps_the_configuration() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let node = Node::new(1, &network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    let toml = node.home.read(TOML) + "# The fence methods\n";
    node.home.write(TOML, &toml);
    // As `pcs cluster destroy` and `pcs cluster setup` do.
    fs::remove_file(node.home.file(CIB)).unwrap();
    let directory = fs::File::open(node.home.file("lib/pacemaker/cib")).unwrap();
    let later = SystemTime::now() + Duration::from_secs(60);
    directory.set_modified(later).unwrap();
    node.home.write(AUTHKEY, [2; 256]);
    node.home.write(CONF, network.conf(2, TWO_NODE));
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("corosync adopt"), "{error}");
    node.home.write(CONF, network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    assert_eq!(node.home.read(TOML), toml);
}

#[test]
fn with_fenced_the_removal_of_wait_for_all_must_be_adopted() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(1, &network.conf(1, "wait_for_all: 1"));
    node.tool("corosync prepare").unwrap();
    node.start();
    node.spawn("fenced --debug");
    wait_until("the first reload", || node.status("config_version") == 1);
    node.stop();
    node.home.write(CONF, network.conf(1, ""));
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("the quorum options change"), "{error}");
    node.tool("corosync adopt").unwrap();
    node.start();
    node.spawn("fenced --debug");
    wait_until("the edit", || {
        !node.home.read(TOML).contains("wait_for_all = true")
    });
}

#[test]
fn a_node_that_has_missed_a_reload_drops_its_config_version() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = |version: u32, token: u32| {
        let lines = format!("config_version: {version}\ntoken: {token}");
        network.conf(3, "").replace("token: 2000", &lines)
    };
    let start = |node: &mut Node| {
        node.tool("corosync prepare").unwrap();
        node.start();
        node.spawn("fenced --debug");
    };
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, &conf(1, 2000)));
    for node in &mut nodes {
        node.tool("corosync prepare").unwrap();
        node.home
            .write(TOML, node.home.read(TOML) + "[fence]\nclean_start = true\n");
        start(node);
    }
    settle(&nodes);
    nodes[2].stop();
    distribute(&nodes[..2], CONF, conf(2, 3000));
    nodes[0].tool("corosync reload").unwrap();
    start(&mut nodes[2]);
    settle(&nodes);
    let written = nodes[2].home.read(CONF);
    assert!(written.contains("token: 1409") && !written.contains("config_version"));
    assert_eq!(nodes[0].home.read(CONF), conf(2, 3000));
}

#[test]
fn a_damaged_configuration_does_not_block_the_way_back() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let node = Node::new(1, &network.conf(1, ""));
    node.tool("corosync prepare").unwrap();
    node.home.write(TOML, "[");
    node.mark_as_switched();
    let output = node.migrate("none", " --undo").unwrap();
    assert!(output.contains("runs corosync"), "{output}");
}

#[test]
fn health_reports_a_quorum_device_and_an_ignored_quorum() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(
        1,
        &network
            .conf(4, "device {\nmodel: net\n}")
            .replace("name: n", "name: private"),
    );
    assert!(node.tool("corosync prepare --without-fenced").is_err());
    let own = format!("{}\n", address(network.0, 1));
    node.home
        .write(CONF, node.home.read(CONF).replace(&own, "127.0.0.1\n"));
    node.start();
    wait_until("the device", || node.health().contains("witnessd enrol"));
    assert!(!node.health().contains("QUORUM_POLICY"));
    node.home.write(
        CIB,
        "<cib><configuration><crm_config><cluster_property_set id='a'>
         <nvpair id='b' name='no-quorum-policy' value='ignore'/>
         </cluster_property_set></crm_config></configuration></cib>",
    );
    wait_until("the policy", || node.health().contains("QUORUM_POLICY"));
}

#[test]
fn an_undo_starts_the_quorum_device_and_tokens_grow_after_the_next_migration() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    node.stop();
    node.start();
    wait_until("a token", || node.token().is_some());
    let before = node.token();
    node.stop();

    node.mark_as_switched();
    node.migrate("corosync*", " --undo").unwrap();
    let calls = node.home.read("calls");
    for unit in ["corosync-qdevice", "corosync-notifyd"] {
        assert!(calls.contains(&format!("start {unit}\n")), "{calls}");
    }
    assert!(!node.home.file(TOML).exists());

    node.start();
    wait_until("a token", || node.token().is_some());
    assert!(node.token() > before);
}
