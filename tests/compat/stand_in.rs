// SPDX-License-Identifier: GPL-2.0-only
//! Today's `conclave-local` serves a program that was linked with the library of 0.3.0 or later,
//! and accepts the command lines of 0.3.0.

use std::collections::BTreeMap;
use std::io::Read;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use conclave::QuorumWatch;
use lab::Process;
use nix::sys::socket;

use crate::lines;
use crate::unhex;

fn command(line: &str) -> Command {
    let mut command = Command::new(lab::built("conclave-local"));
    command.args(line.split(' '));
    command
}

/// A stand-in and its directory. It exits with the status that is typed.
fn start(options: &str) -> (Process, PathBuf) {
    let script = "echo $CONCLAVE_LOCAL; read status; exit $status";
    let process = Process::start(command(options).args(["sh", "-c", script]));
    let directory = process.prints("\n").output().trim().into();
    (process, directory)
}

fn connect(directory: &Path) -> UnixStream {
    let (family, flags) = (socket::AddressFamily::Unix, socket::SockFlag::SOCK_CLOEXEC);
    let fd = socket::socket(family, socket::SockType::SeqPacket, flags, None).unwrap();
    let address = socket::UnixAddr::new(&directory.join("dlm.sock")).unwrap();
    socket::connect(fd.as_raw_fd(), &address).unwrap();
    let stream = UnixStream::from(fd);
    stream.set_read_timeout(Some(lab::LIMIT)).unwrap();
    stream
}

/// The next packet, which is empty if the stand-in has closed the connection.
fn receive(stream: &mut UnixStream) -> Vec<u8> {
    let mut buffer = [0; 4096];
    let length = stream.read(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

/// The comparison includes the ids of files and locks, which programs treat as opaque. If the
/// stand-in numbers them differently one day, translate them here.
#[test]
fn the_packets_of_the_library_get_the_same_answers() {
    ["0.3.0", "0.4.0"].into_iter().for_each(replay);
}

fn replay(release: &str) {
    let (_stand_in, directory) = start("run");
    let mut streams = BTreeMap::new();
    for line in lines(release, "stand-in.txt") {
        let (number, rest) = line.split_once(' ').unwrap();
        let stream = streams
            .entry(number.to_owned())
            .or_insert_with(|| connect(&directory));
        match rest.split_once(' ').unwrap() {
            (">", "-") => drop(streams.remove(number)),
            (">", hex) => {
                let mut packet = unhex(hex);
                if packet.starts_with(b"\0fail ") {
                    packet = format!("\0fail {}", std::process::id()).into_bytes();
                }
                stream.write_all(&packet).unwrap();
            }
            (_, hex) => assert_eq!(receive(stream), unhex(hex.trim_matches('-')), "{line}"),
        }
    }
}

#[test]
fn a_script_injects_each_fault_and_gets_the_status_of_its_command() {
    let (stand_in, directory) = start("run --deadlock-wait-ms 100");
    let run = |line: &str| Process::start(command(line).env("CONCLAVE_LOCAL", &directory));
    let mut file = connect(&directory);
    file.write_all(b"apps").unwrap();
    assert_eq!(receive(&mut file).len(), 8);
    let fail = format!("fail {}", std::process::id());
    run(&fail).exits(0);
    assert!(receive(&mut file).is_empty());
    run(&fail).exits(1);
    for (line, is_quorate) in [("lose-quorum", false), ("restore-quorum", true)] {
        run(line).exits(0);
        assert_eq!(QuorumWatch::open_in(&directory).is_ok(), is_quorate);
    }
    run("nonsense").exits(1);
    stand_in.types("7");
    stand_in.exits(7);
}
