// SPDX-License-Identifier: GPL-2.0-only
//! Today's `conclave-local` serves a program that was linked with the library of the last release.

use std::collections::BTreeMap;
use std::io::Read;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use lab::Process;
use nix::sys::socket;

use crate::LAST;
use crate::lines;
use crate::unhex;

/// A stand-in and its directory.
fn start() -> (Process, PathBuf) {
    let mut command = Command::new(lab::built("conclave-local"));
    let process = Process::start(command.args(["run", "sh", "-c", "echo $CONCLAVE_LOCAL; cat"]));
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
    let (_stand_in, directory) = start();
    let mut streams = BTreeMap::new();
    for line in lines(LAST, "stand-in.txt") {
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
