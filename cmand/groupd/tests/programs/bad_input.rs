// SPDX-License-Identifier: GPL-2.0-only
//! Programs that make mistakes.

use std::fs::File;
use std::io::Read;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use conclave::Error;
use conclave::group::GroupError::*;
use conclave::group::*;
use conclave_services::protocol;
use conclave_services::protocol::Kind;
use conclave_services::protocol::ToDaemon;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::encode;
use nix::unistd;
use rustix::net;

use crate::cluster::LIMIT;
use crate::cluster::SOCKET_GROUP;
use crate::cluster::on_nodes;
use lab::Process;
use lab::wait_until;

/// Sends one packet without the library, and returns the socket and groupd's first packet.
fn exchange(path: &Path, packet: &[u8]) -> (File, Vec<u8>) {
    let (family, flags) = (net::AddressFamily::UNIX, net::SocketFlags::CLOEXEC);
    let mut socket =
        File::from(net::socket_with(family, net::SocketType::SEQPACKET, flags, None).unwrap());
    net::sockopt::set_socket_timeout(&socket, net::sockopt::Timeout::Recv, LIMIT).unwrap();
    net::connect(&socket, &net::SocketAddrUnix::new(path).unwrap()).unwrap();
    socket.write_all(packet).unwrap();
    let mut answer = [0; 256];
    let length = socket.read(&mut answer).unwrap();
    (socket, answer[..length].to_vec())
}

fn next_departure(group: &mut Group) -> Departure {
    loop {
        if let Delivery::Departed { how, .. } = group.receive(LIMIT).unwrap() {
            return how;
        }
    }
}

#[test]
fn bad_arguments_are_typed_errors() {
    on_nodes(|[node]| {
        let long = "x".repeat(NAME_LIMIT + 1);
        assert_fails!(Group::join(node.at(""), LIMIT), Error::Group(NameLength(0)));
        assert_fails!(
            Group::join(node.at(&long), LIMIT),
            Error::Group(NameLength(65))
        );
        let mut events = Events::join(node.at(&long[1..]), LIMIT).unwrap();
        assert_fails!(events.subscribe(&long, LIMIT), Error::Group(NameLength(65)));
        assert_fails!(
            events.publish("t", &vec![0; 1 << 20], LIMIT),
            Error::Group(TooLong(_))
        );
        events
            .publish(&long[1..], &[0; MESSAGE_LIMIT], LIMIT)
            .unwrap();

        let barrier = |size| Barrier::join(node.at("g"), size, LIMIT);
        let first = barrier(3).unwrap();
        assert_fails!(barrier(0), Error::Group(Invalid(_)));
        assert_fails!(barrier(1), Error::Group(SizeMismatch(3)));
        drop(first);
        assert_eq!(barrier(1).unwrap().wait(LIMIT).unwrap(), 1);

        let mut queue = Queue::join(node.at("g"), LIMIT).unwrap();
        let id = queue.push(b"", LIMIT).unwrap();
        assert_fails!(queue.acknowledge(id, LIMIT), Error::Group(Invalid(_)));

        let join = |log| Participant::join(node.at("g"), "a", &node.file(log), LIMIT);
        let mut a = join("log").unwrap();
        assert_fails!(join("log"), Error::Group(Log(_)));
        assert_fails!(join("other"), Error::Group(NameInUse(_)));
        assert_fails!(a.begin(&["b"], b"", LIMIT), Error::Group(Absent(_)));
        std::fs::remove_dir_all(node.file("log")).unwrap();
        let id = a.begin(&[], b"", LIMIT).unwrap();
        assert_fails!(a.receive(LIMIT), Error::Group(Log(_)));
        assert_fails!(a.vote(id, true, LIMIT), Error::Group(Log(_)));

        let answer = |packet: &[u8]| exchange(&node.file(protocol::SOCKET), packet).1;
        assert_eq!(answer(b"hello"), encode(&ToProgram::Refused(Protocol)));
        assert_eq!(answer(&[0; 40_000]), encode(&ToProgram::Closed(Protocol)));
    });
}

#[test]
fn access_is_limited_by_group_and_by_number() {
    on_nodes(|[node]| {
        let join = || Queue::join(node.at("g"), LIMIT);
        if unistd::geteuid().is_root() {
            // These ids belong to one thread.
            let as_user = || {
                unistd::setfsuid(7.into());
                assert_fails!(join(), Error::Group(Denied));
                unistd::setfsgid(SOCKET_GROUP.into());
                join().unwrap();
            };
            std::thread::scope(|scope| scope.spawn(as_user).join().unwrap());
        }
        let mut members: Vec<_> = (0..512).map(|_| join().unwrap()).collect();
        assert_fails!(join(), Error::Group(Full(_)));
        members.pop();
        wait_until("a free connection", || join().is_ok());
    });
}

#[test]
fn a_subscriber_that_never_reads_is_removed_and_delays_nobody() {
    on_nodes(|[node]| {
        let [mut idle, mut reader] = [(); 2].map(|()| Events::join(node.at("g"), LIMIT).unwrap());
        idle.subscribe("t", LIMIT).unwrap();
        reader.subscribe("t", LIMIT).unwrap();
        let mut publish = |number| {
            let subscribers = reader
                .publish("t", &[number as u8; MESSAGE_LIMIT], LIMIT)
                .unwrap();
            assert_eq!(reader.receive(LIMIT).unwrap().payload[0], number as u8);
            subscribers
        };
        assert!((0..2000).position(|number| publish(number) == 1) > Some(140));
        for (number, event) in std::iter::from_fn(|| idle.receive(LIMIT).ok()).enumerate() {
            assert_eq!(event.payload[0], number as u8);
        }
        assert_fails!(idle.receive(LIMIT), Error::Group(Lagged));

        // A sender's own messages pile up in the library.
        let publish = |_| reader.publish("t", &[0; MESSAGE_LIMIT], LIMIT).map(drop);
        assert_fails!((0..200).try_for_each(publish), Error::Group(Lagged));
    });
}

#[test]
#[expect(clippy::zombie_processes, reason = "the heir must outlive its parent")]
fn a_member_ends_with_its_process_although_a_child_has_its_socket() {
    if let Some(path) = std::env::var_os("PARENT_JOINS") {
        let (socket, _) = exchange(
            path.as_ref(),
            &encode(&ToDaemon::Join(Kind::Group, "g", &[])),
        );
        // It runs until the test closes the standard input.
        Command::new("cat").stderr(socket).spawn().unwrap();
        return;
    }
    on_nodes(|[node]| {
        let join = || Group::join(node.at("g"), LIMIT).unwrap();
        let (with_unread_packets, mut observer) = (join(), join());
        drop(with_unread_packets);
        assert_eq!(next_departure(&mut observer), Departure::Left);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("a_member_ends_with_its_process");
        let _parent = Process::start(command.env("PARENT_JOINS", node.file(protocol::SOCKET)));
        assert_eq!(next_departure(&mut observer), Departure::Failed);
    });
}
