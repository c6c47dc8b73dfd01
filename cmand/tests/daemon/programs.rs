// SPDX-License-Identifier: GPL-2.0-only
//! The token socket and the quorum FIFO.

use std::collections::BTreeSet;
use std::io::read_to_string;
use std::os::unix::net::UnixStream;

use conclave::Error;
use conclave::QuorumWatch;
use nix::sys::signal::Signal;

use super::cluster::Daemon;
use super::cluster::LIMIT;
use super::cluster::Place;
use super::cluster::wait_for;

fn request(daemon: &Daemon) -> UnixStream {
    let stream = UnixStream::connect(daemon.socket.with_extension("tokens")).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream
}

fn token(request: UnixStream) -> u64 {
    let line = read_to_string(request).unwrap();
    line.trim_end().parse().expect(&line)
}

#[test]
fn tokens_grow_across_nodes_and_a_crash_of_all() {
    let (place, mut tokens) = (Place::new(), Vec::new());
    for _ in 0..2 {
        let nodes = place.three();
        tokens.extend([2, 0, 1, 0].map(|at| token(request(&nodes[at]))));
        // More than cmand accepts at a time, after one whose caller has gone.
        drop(request(&nodes[1]));
        let burst = Vec::from_iter((0..300).map(|at| request(&nodes[at % 2])));
        let burst = BTreeSet::from_iter(burst.into_iter().map(token));
        assert_eq!(burst.len(), 300);
        tokens.extend(burst);
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
fn programs_learn_of_lost_quorum_and_of_a_crash() {
    let place = Place::new();
    let open = || QuorumWatch::open_in(place.home.path());
    assert!(matches!(open(), Err(Error::NoDaemon { .. })));
    let n1 = place.start("cmand", "n1", &place.three_config());
    n1.status();
    assert!(matches!(open(), Err(Error::NoQuorum)));

    let n2 = place.start("n2", "n2", &place.three_config());
    n1.wait_for_members(2);
    let (first, before) = (open().unwrap(), token(request(&n1)));
    assert!(!first.is_lost());
    n2.signal(Signal::SIGSTOP);
    assert_eq!(read_to_string(request(&n1)).unwrap(), "inquorate\n");
    assert!(first.is_lost() && matches!(open(), Err(Error::NoQuorum)));

    n2.signal(Signal::SIGCONT);
    n1.wait_for_members(2);
    let second = open().unwrap();
    assert!(first.is_lost() && !second.is_lost());
    assert!(token(request(&n1)) > before);
    drop(n1);
    wait_for("the notice", || second.is_lost().then_some(()));
    assert!(matches!(open(), Err(Error::NoDaemon { .. })));
}
