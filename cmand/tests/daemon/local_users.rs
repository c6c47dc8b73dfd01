// SPDX-License-Identifier: GPL-2.0-only
//! Unprivileged users on the control socket and the token socket.

use std::io::read_to_string;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use cluster_rt::client::privileged_path;
use cluster_rt::server::USER_LIMIT;
use nix::sys::signal::Signal;
use rustix::net::SendFlags;
use rustix::net::SocketAddrUnix;
use rustix::net::SocketType;

use super::cluster::Daemon;
use super::cluster::Place;
use super::other_user;
use super::other_user::Lingering;
use super::other_user::NOBODY;

/// A quorate node, and the paths of its public sockets.
fn start(place: &Place) -> (Daemon, [PathBuf; 2]) {
    let n1 = place.start("n1", "n1", &place.config("alpha", "key", &[(1, 1)]));
    n1.wait_for_members(1);
    let paths = ["sock", "tokens"].map(|extension| n1.socket.with_extension(extension));
    (n1, paths)
}

fn address(path: &PathBuf) -> SocketAddrUnix {
    SocketAddrUnix::new(path).unwrap()
}

fn assert_token(request: UnixStream) {
    let line = read_to_string(request).unwrap();
    line.trim_end().parse::<u64>().expect(&line);
}

#[test]
fn passed_descriptors_delay_neither_clients_nor_the_exit() {
    if !other_user::is_possible() {
        return;
    }
    let (place, lingering) = (Place::new(), Lingering::new());
    let (mut n1, paths) = start(&place);
    let connect = |uid, path| other_user::connect(uid, &address(path), SocketType::STREAM);
    let pass_all = || {
        // Some of them are refused.
        for path in paths.iter().cycle().take(4 * USER_LIMIT) {
            lingering.pass(&connect(NOBODY, path), b"\x10", SendFlags::empty());
        }
    };
    n1.signal(Signal::SIGSTOP);
    pass_all();
    n1.signal(Signal::SIGCONT);
    assert_token(connect(NOBODY, &paths[1]));
    assert!(other_user::as_user(7, || n1.status()).quorate);
    n1.wait_for_log("it passed a file descriptor");

    n1.signal(Signal::SIGSTOP);
    pass_all();
    n1.signal(Signal::SIGTERM);
    n1.signal(Signal::SIGCONT);
    let (status, log) = n1.wait();
    assert!(status.success(), "{log}");
}

#[test]
fn root_connects_while_another_user_has_filled_the_listen_queues() {
    if !other_user::is_possible() {
        return;
    }
    let place = Place::new();
    let (n1, paths) = start(&place);
    n1.signal(Signal::SIGSTOP);
    for path in &paths {
        other_user::fill_queue(NOBODY, &address(path), SocketType::STREAM);
        let twin = other_user::as_user(NOBODY, || UnixStream::connect(privileged_path(path)));
        assert_eq!(
            twin.unwrap_err().kind(),
            std::io::ErrorKind::PermissionDenied
        );
    }
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let (mut sender, mut receiver) = runtime.block_on(cmand_client::connect(&paths[0])).unwrap();
    let token = UnixStream::connect(privileged_path(&paths[1])).unwrap();
    n1.signal(Signal::SIGCONT);
    assert_token(token);
    runtime.block_on(async {
        sender.send(&cmand_client::Request::Status).await.unwrap();
        let reply = format!("{:?}", receiver.next().await.unwrap());
        assert!(reply.contains("Ok(Status("), "{reply}");
    });
    // Root can use the public sockets too.
    assert_token(UnixStream::connect(&paths[1]).unwrap());
    assert!(n1.log().matches("client refused").count() < 10);
}
