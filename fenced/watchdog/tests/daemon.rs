// SPDX-License-Identifier: GPL-2.0-only
//! The daemon with files in place of its device and disks.
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Child;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::client::CallError;
use cmand_view::BootId;
use cmand_view::Incarnation;
use nix::sys::signal::Signal;
use nix::time::ClockId;
use nix::unistd::Pid;
use pill_disk::format::Message;
use tempfile::TempDir;
use watchdog_core::Phase;
use watchdog_core::Terms;
use watchdog_core::marks::Claim;
use watchdog_core::marks::Marks;
use watchdog_core::marks::Peer;
use watchdog_core::pill::Command;
use watchdog_core::protocol::Arm;
use watchdog_core::protocol::DAEMON;
use watchdog_core::protocol::Disk;
use watchdog_core::protocol::Request;
use watchdog_core::protocol::Status;

const LIMIT: Duration = Duration::from_secs(60);

struct Node {
    directory: TempDir,
    daemon: Child,
    arm: Arm,
}

fn spawn(directory: &Path) -> Child {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_fenced-watchdog"));
    command.args(["--simulate", "--socket"]);
    command.arg(directory.join("w.sock")).spawn().unwrap()
}

#[track_caller]
fn until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LIMIT, "timed out");
        std::thread::sleep(Duration::from_millis(10));
    }
}

impl Node {
    fn start(disks: usize) -> Self {
        let directory = TempDir::new().unwrap();
        let create = |index: usize| {
            let path = directory.path().join(format!("disk{index}"));
            fs::File::create(&path).unwrap().set_len(4 << 20).unwrap();
            let table = pill_disk::create(&path, 30, &["n1", "n2"]).unwrap();
            let uuid = table.header.uuid.to_string();
            Disk { path, uuid }
        };
        let arm = Arm {
            incarnation: Incarnation(1),
            node: "n2".to_owned(),
            device: directory.path().join("device"),
            terms: Terms::DEFAULT,
            allow_guest: true,
            disks: (0..disks).map(create).collect(),
        };
        fs::write(&arm.device, "").unwrap();
        let node = Self {
            daemon: spawn(directory.path()),
            directory,
            arm,
        };
        until(|| node.call(&Request::Status).is_ok());
        node
    }

    fn call(&self, request: &Request) -> Result<Status, CallError> {
        let socket = self.directory.path().join("w.sock");
        cluster_rt::client::call::<_, _, ()>(DAEMON, &socket, LIMIT, request)
    }

    fn status(&self) -> Status {
        self.call(&Request::Status).unwrap()
    }

    fn arm(&self) -> Result<Status, CallError> {
        let arm = self.arm.clone();
        self.call(&Request::ArmDriver {
            arm,
            identity: None,
        })
    }

    fn renew(&self) {
        let now = Duration::from(ClockId::CLOCK_BOOTTIME.now().unwrap());
        let request = Request::Renew {
            incarnation: self.arm.incarnation,
            granted_ms: now.as_millis() as u64,
        };
        self.call(&request).unwrap();
    }

    fn device(&self) -> String {
        fs::read_to_string(&self.arm.device).unwrap()
    }

    /// Writes to the node's mailbox on the first disk.
    fn send(&self, command: Command, boot: Option<BootId>) {
        let message = Message {
            command,
            boot,
            ..Message::CLEAR
        };
        let disk = fs::File::options()
            .write(true)
            .open(&self.arm.disks[0].path);
        disk.unwrap()
            .write_all_at(&message.encode(), 4 * 512)
            .unwrap();
    }

    fn signal(&self, signal: Signal) {
        nix::sys::signal::kill(Pid::from_raw(self.daemon.id() as i32), signal).unwrap();
    }

    fn exit_status(&mut self) -> Option<i32> {
        until(|| self.daemon.try_wait().unwrap().is_some());
        self.daemon.wait().unwrap().code()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

#[test]
fn only_the_bound_incarnation_stops_the_device() {
    let mut node = Node::start(0);
    assert_eq!(node.arm().unwrap().phase, Phase::Standby);
    node.renew();
    node.signal(Signal::SIGTERM);
    until(|| node.status().phase == Phase::Lapsed);
    let lapsed = node.device();
    assert!(node.arm().unwrap_err().to_string().contains("is bound"));
    let incarnation = Incarnation(2);
    assert!(node.call(&Request::Disarm { incarnation }).is_err());
    assert_eq!(node.device(), lapsed);
    assert!(!lapsed.contains('V'));

    let incarnation = node.arm.incarnation;
    node.call(&Request::Disarm { incarnation }).unwrap();
    assert_eq!(node.device(), lapsed + "V");
    node.signal(Signal::SIGTERM);
    assert_eq!(node.exit_status(), Some(0));
}

#[test]
fn a_restarted_daemon_does_not_take_over_an_armed_device() {
    let mut node = Node::start(0);
    node.arm().unwrap();
    node.signal(Signal::SIGKILL);
    assert_eq!(node.exit_status(), None);
    node.daemon = spawn(node.directory.path());
    assert_eq!(node.exit_status(), Some(5));
}

#[test]
fn two_of_three_disks_give_a_lease_and_one_does_not() {
    let node = Node::start(3);
    let erase = |disk: usize| fs::write(&node.arm.disks[disk].path, "").unwrap();
    erase(0);
    node.arm().unwrap();
    node.renew();
    // More feeds than one lease allows.
    let fed = node.device().len();
    until(|| node.device().len() > fed + 9);
    erase(1);
    until(|| node.status().phase == Phase::Lapsed && node.status().warnings.len() == 2);
    let lapsed = node.device();
    // The third warning shows that the daemon has had another chance to feed.
    erase(2);
    until(|| node.status().warnings.len() == 3);
    assert_eq!(node.device(), lapsed);
    node.renew();
    until(|| node.device() != lapsed);
}

#[test]
fn a_disk_that_is_not_shared_gives_no_lease() {
    let node = Node::start(1);
    node.arm().unwrap();
    node.renew();
    let (boot, marks) = (BootId([1; 16]), Marks::default());
    let peer = Peer {
        node: "n1".to_owned(),
        claim: Claim { boot, marks },
    };
    node.call(&Request::Peers(vec![peer])).unwrap();
    until(|| {
        node.status()
            .warnings
            .concat()
            .contains("not shared with n1")
    });
    until(|| node.status().phase == Phase::Lapsed);
    node.call(&Request::Peers(Vec::new())).unwrap();
    until(|| node.status().phase == Phase::Leased && node.status().warnings.is_empty());
}

#[test]
fn a_pill_resets_and_other_messages_are_cleared() {
    let mut node = Node::start(1);
    node.send(Command::Reset, None);
    node.arm().unwrap();
    node.renew();
    for command in [Command::Test, Command::Exit] {
        node.send(command, None);
        let read = || pill_disk::read(&node.arm.disks[0].path).unwrap();
        until(|| read().slots[1].message.command == Command::Clear);
    }
    node.send(Command::Reset, Some(BootId([1; 16])));
    let mark = node.status().disks[0].mark;
    until(|| node.status().disks[0].mark > mark + 2);
    assert!(node.status().lease_left_ms.is_some());
    node.send(Command::Reset, None);
    assert_eq!(node.exit_status(), Some(5));
    assert!(!node.device().contains('V'));
}

#[test]
fn a_refusal_leaves_the_device_stopped() {
    let node = Node::start(1);
    let refused = |change: fn(&mut Arm), message: &str| {
        let mut arm = node.arm.clone();
        change(&mut arm);
        let error = node
            .call(&Request::ArmDriver {
                arm,
                identity: None,
            })
            .unwrap_err()
            .to_string();
        assert!(error.contains(message), "{error}");
        assert_eq!(node.status().phase, Phase::Disarmed);
        assert!(!node.device().ends_with('.'));
    };
    refused(|arm| arm.device.set_file_name("none"), "no such device");
    refused(|arm| arm.terms.timeout_ms = 1500, "whole number of seconds");
    refused(|arm| arm.terms.timeout_ms = 20_000, "msgwait of 30 s");
    refused(|arm| arm.node.push('0'), "no slot");
    if cluster_rt::guest::is_this_machine() {
        refused(|arm| arm.allow_guest = false, "virtual machine");
    }
    node.arm().unwrap();
}

#[test]
fn the_terms_cover_the_driver() {
    let node = Node::start(0);
    fs::write(node.arm.device.with_extension("identity"), "iTCO_wdt").unwrap();
    let status = node.arm().unwrap();
    let driver = status.driver.unwrap();
    assert_eq!((&*driver.identity, driver.timeout_ms), ("iTCO_wdt", 2000));
    assert_eq!(status.terms, Some(Terms::DEFAULT.with_timeout(4600)));
}
