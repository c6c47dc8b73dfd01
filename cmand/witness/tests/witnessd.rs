// SPDX-License-Identifier: GPL-2.0-only
//! The real daemon on a loopback port, with failing storage and bad datagrams.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::fs;
use std::io::BufRead;
use std::io::BufReader;
use std::io::Read;
use std::net::SocketAddr;
use std::net::UdpSocket;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;

use cluster_rt::key::random;
use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use witness_core::Answer;
use witness_core::Answer::Granted;
use witness_core::Answer::Refused;
use witness_core::Enrolment;
use witness_core::NodeId;
use witness_core::Request;
use witness_core::wire::Nonces;
use witness_core::wire::Query;
use witness_core::wire::Rejection;

const SERVE: &str = "serve --listen 127.0.0.1:0";

/// Makes every write to a file fail, as on a full copy-on-write file system.
const FULL_DISK: &str = "trap '' XFSZ; ulimit -f 0;";

struct State(PathBuf);

impl State {
    fn new() -> Self {
        let name = format!("witnessd-{:x}", u64::from_le_bytes(random().unwrap()));
        Self(std::env::temp_dir().join(name))
    }

    fn command(&self, setup: &str, arguments: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{setup} exec \"$@\""), "sh"]);
        command.args([env!("CARGO_BIN_EXE_witnessd"), "--state"]);
        command.arg(&self.0).args(arguments.split(' '));
        command
    }

    /// Checks the exit status, and returns all output.
    fn run(&self, setup: &str, arguments: &str, status: i32) -> String {
        let output = self.command(setup, arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn enrol(&self, cluster: &str) -> Enrolment {
        Enrolment::from_token(self.run("", &format!("enrol {cluster}"), 0).trim()).unwrap()
    }

    fn file(&self, enrolment: &Enrolment) -> PathBuf {
        self.0.join(enrolment.id.to_string())
    }

    fn serve(&self, setup: &str) -> Daemon {
        let mut child = self
            .command(setup, SERVE)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
        let address = lines.find_map(|line| line.ok()?.split_once("address=")?.1.parse().ok());
        let address = address.unwrap();
        Daemon { child, address }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Killed when dropped.
struct Daemon {
    child: Child,
    address: SocketAddr,
}

fn query(enrolment: &Enrolment, number: u64, node: u32) -> Query {
    let (tag, nodes) = (9, vec![NodeId(node)]);
    let (request, nonces) = (
        Request { number, tag, nodes },
        &mut Nonces::new(random().unwrap()),
    );
    Query::new(enrolment.id, &enrolment.key, nonces, Some(&request))
}

impl Daemon {
    fn connect(&self) -> UdpSocket {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(self.address).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_millis(200)))
            .unwrap();
        socket
    }

    fn ask(&self, enrolment: &Enrolment, view: u64, node: u32) -> Result<Answer, Rejection> {
        self.send(enrolment, &query(enrolment, view, node))
            .map(Option::unwrap)
    }

    /// Retransmits like a node.
    fn send(&self, enrolment: &Enrolment, query: &Query) -> Result<Option<Answer>, Rejection> {
        let (socket, mut buffer) = (self.connect(), [0; 512]);
        let length = (0..300).find_map(|_| {
            socket.send(query.datagram()).unwrap();
            socket.recv(&mut buffer).ok()
        });
        let response = query.response(&enrolment.key, &buffer[..length.unwrap()]);
        response.unwrap().map(|reply| reply.answer)
    }

    /// Returns the log since the start.
    fn stop(mut self) -> String {
        kill(
            Pid::from_raw(self.child.id().cast_signed()),
            Signal::SIGTERM,
        )
        .unwrap();
        let mut log = String::new();
        self.child
            .stderr
            .take()
            .unwrap()
            .read_to_string(&mut log)
            .unwrap();
        assert!(self.child.wait().unwrap().success(), "{log}");
        log
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn one_of_simultaneous_requests_wins_and_a_crash_does_not_change_which() {
    let state = State::new();
    let alpha = &state.enrol("alpha");
    for view in 1..=10 {
        let [first, second] = [[1, 2], [2, 1]].map(|nodes| {
            let daemon = &state.serve("");
            std::thread::scope(|scope| {
                let asking = nodes.map(|node| scope.spawn(move || daemon.ask(alpha, view, node)));
                asking.map(|thread| thread.join().unwrap().unwrap())
            })
        });
        assert!(
            first.contains(&Granted) && first.contains(&Refused),
            "{first:?}"
        );
        assert_eq!(second, [first[1], first[0]]);
    }
}

#[test]
fn an_enrolment_is_listed_and_removed_under_the_only_daemon() {
    let state = State::new();
    let alpha = state.enrol("alpha");
    assert_eq!(state.file(&alpha).metadata().unwrap().mode() & 0o077, 0);
    let daemon = state.serve("");
    assert!(state.run("", SERVE, 4).contains("another witnessd"));
    assert_eq!(daemon.ask(&alpha, 5, 2), Ok(Granted));
    let id = alpha.id.to_string();
    let listed: serde_json::Value = state.run("", "list --json", 0).parse().unwrap();
    let grant = serde_json::json!({ "view": 5, "nodes": [2] });
    assert_eq!(
        listed,
        serde_json::json!([{ "id": id, "cluster": "alpha", "grant": grant }])
    );
    assert!(
        state
            .run("", "remove alpha", 1)
            .contains("no enrolment has the id")
    );
    assert!(
        state
            .run("", "enrol a\x1b", 1)
            .contains(r#""a\u{1b}" must have"#)
    );
    state.run("", &format!("remove {id}"), 0);
    assert_eq!(daemon.ask(&alpha, 6, 2), Err(Rejection::NotEnrolled));
    assert_eq!(state.run("", "list", 0), "");
}

#[test]
fn a_witness_with_an_empty_disk_never_serves_the_old_enrolment() {
    let state = State::new();
    let old = state.enrol("alpha");
    assert_eq!(state.serve("").ask(&old, 5, 1), Ok(Granted));
    fs::remove_dir_all(&state.0).unwrap();
    assert_eq!(state.serve("").ask(&old, 5, 2), Err(Rejection::NotEnrolled));
    state.enrol("alpha");
    assert_eq!(state.serve("").ask(&old, 5, 2), Err(Rejection::NotEnrolled));
}

#[test]
fn an_unusable_record_is_kept_and_stops_only_its_cluster() {
    let state = State::new();
    let [alpha, beta] = ["alpha", "beta"].map(|name| state.enrol(name));
    let with = |at: usize, byte| {
        let mut bytes = fs::read(state.file(&alpha)).unwrap();
        bytes[at] = byte;
        bytes
    };
    for (bytes, message) in [
        (Vec::new(), "is damaged"),
        (with(64, b'b'), "is damaged"),
        (with(12, 2), "upgrade witnessd"),
        (fs::read(state.file(&beta)).unwrap(), "belongs to enrolment"),
    ] {
        fs::write(state.file(&alpha), &bytes).unwrap();
        let daemon = state.serve("");
        assert_eq!(daemon.ask(&alpha, 5, 1), Err(Rejection::Unusable));
        assert_eq!(daemon.ask(&beta, 5, 1), Ok(Granted));
        let list = state.run("", "list", 1);
        assert!(
            list.contains(message) && list.contains("view 5 granted to nodes [1]"),
            "{list}"
        );
        assert_eq!(fs::read(state.file(&alpha)).unwrap(), bytes);
    }
}

#[test]
fn a_full_disk_grants_nothing_and_loses_nothing() {
    let state = State::new();
    let alpha = state.enrol("alpha");
    assert_eq!(state.serve("").ask(&alpha, 5, 1), Ok(Granted));
    let daemon = state.serve(FULL_DISK);
    assert_eq!(daemon.ask(&alpha, 6, 1), Ok(Answer::Unavailable));
    let ping = Query::new(alpha.id, &alpha.key, &mut Nonces::new([1; 16]), None);
    assert_eq!(daemon.send(&alpha, &ping), Ok(Some(Answer::Unavailable)));
    assert!(daemon.stop().contains("cannot write the record"));
    assert!(
        state
            .run(FULL_DISK, "enrol beta", 1)
            .starts_with("witnessd: cannot create a record")
    );
    assert_eq!(state.0.read_dir().unwrap().count(), 1);
    let daemon = state.serve("");
    assert_eq!(daemon.send(&alpha, &ping), Ok(None));
    assert_eq!(
        [5, 6].map(|view| daemon.ask(&alpha, view, 2)),
        [Ok(Refused), Ok(Granted)]
    );
}

#[test]
fn forged_replayed_and_random_datagrams_change_nothing() {
    let state = State::new();
    let [alpha, beta] = ["alpha", "beta"].map(|name| state.enrol(name));
    let daemon = state.serve("");
    let impostor = Enrolment::new("beta", alpha.id, beta.key.clone()).unwrap();
    assert_eq!(daemon.ask(&impostor, 99, 2), Err(Rejection::WrongKey));
    assert_eq!(daemon.ask(&alpha, 5, 1), Ok(Granted));
    let record = fs::read(state.file(&alpha)).unwrap();
    let (socket, replayed, genuine) = (daemon.connect(), query(&alpha, 4, 2), query(&alpha, 99, 2));
    let began = std::time::Instant::now();
    for view in 1..=20 {
        for at in 0..genuine.datagram().len() {
            let mut forged = genuine.datagram().to_vec();
            forged[at] ^= view;
            for datagram in [&forged, &forged[..at], replayed.datagram(), &[view; 1400]] {
                socket.send(datagram).unwrap();
            }
        }
        assert_eq!(daemon.ask(&beta, view.into(), 1), Ok(Granted));
    }
    assert_eq!(daemon.ask(&alpha, 5, 1), Ok(Granted));
    assert_eq!(fs::read(state.file(&alpha)).unwrap(), record);
    let log = daemon.stop();
    assert!(
        log.lines().count() as u64 <= 30 + began.elapsed().as_secs(),
        "{log}"
    );
}
