// SPDX-License-Identifier: GPL-2.0-only
//! Today's code uses the marks that 0.3.0 stored, and its record of corosync's files.

use std::fs;
use std::time::Duration;

use conclave::Error;
use conclave::group::Address;
use conclave::group::Participant;
use lab::LIMIT;

use super::COROSYNC;
use super::PAIR;
use super::RELEASE;
use crate::HALVES;
use crate::fixture;
use crate::lines;
use crate::node::Node;
use crate::read;
use crate::v0_2_0::formats::n1;

const RECORD: &str = ".conclave-applied";

#[test]
fn a_half_regains_quorum_with_its_stored_mark() {
    HALVES.into_iter().for_each(regain_quorum);
}

fn regain_quorum(half: &str) {
    let mut n1 = Node::new(half);
    let mut n2 = n1.peer(half, "n2");
    n1.start("cmand");
    n2.start("cmand");
    lab::wait_until("quorum", || {
        n1.run("cman_tool quorum unblock");
        n1.status()["quorate"] == true
    });
    let status = n1.status();
    assert!(
        status["members"] == 2 && status["expected_votes"] == 4,
        "{status}"
    );
}

#[test]
fn the_disk_has_the_mark_and_the_boots_of_the_victim() {
    let node = n1(PAIR);
    let path = node.file("pills");
    let table = pill_disk::read(&path).unwrap();
    let slot = table.slot("n2").unwrap();
    let trace = slot.trace.as_ref().unwrap();
    let boots = trace.ended.iter().chain([&trace.boot]);
    assert_eq!(
        Vec::from_iter(boots.map(ToString::to_string)),
        lines(PAIR, "boots.txt")
    );
    assert_eq!(slot.message.boot, Some(trace.boot));
    // The slot of n2 is sector 3.
    let at = 3 * table.header.sector_size as usize + 144;
    assert_eq!(
        trace.mark.to_be_bytes(),
        fs::read(path).unwrap()[at..at + 8]
    );
    assert_ne!(trace.mark, 0);
}

/// Without the mark in its log, c would abort the transaction that is in doubt for a.
#[test]
fn a_participant_that_lost_its_log_decides_nothing() {
    let mut node = Node::new(RELEASE);
    node.start_all();
    if !node.start_groupd() {
        return;
    }
    let [mut a, mut c] = ["a", "c"].map(|name| {
        let log = format!("log-{name}");
        node.copy(PAIR, &log);
        let group = Address::in_directory(&node.file(""), "bank");
        Participant::join(group, name, &node.file(&log), Some(LIMIT)).unwrap()
    });
    // The committed transaction.
    a.receive(Some(LIMIT)).unwrap();
    for participant in [&mut c, &mut a] {
        let step = participant.receive(Some(Duration::from_secs(1)));
        assert!(matches!(step, Err(Error::Timeout)), "{step:?}");
    }
}

/// The node has another address than in the recording, so `corosync.conf` is outdated. Only the
/// record tells that from an edit, and a retired key from a new one.
#[test]
fn the_record_of_corosyncs_files_identifies_edits_and_retired_keys() {
    let mut node = Node::new(COROSYNC);
    node.start("cmand");
    node.wait_for_quorum();
    let restore = |from, to| fs::copy(fixture(COROSYNC, from), node.file(to)).unwrap();
    let sync = || node.run("cman_tool corosync sync corosync.conf").0;
    let (path, conf) = (
        node.file("corosync.conf"),
        read(fixture(COROSYNC, "corosync.conf")),
    );
    restore(RECORD, RECORD);
    restore("authkey", "authkey");

    let edited = conf.replace("token: 4000", "token: 5000");
    fs::write(&path, &edited).unwrap();
    assert_eq!((sync(), read(&path)), (1, edited));
    assert!(read(node.file(RECORD)).starts_with(&read(fixture(COROSYNC, RECORD))));

    fs::write(&path, &conf).unwrap();
    assert_eq!(sync(), 0);
    assert_ne!(read(&path), conf);

    restore("retired.key", "authkey");
    let mut command = node.command("cman_tool");
    command.args("--socket cmand.sock corosync sync corosync.conf".split(' '));
    let error = lab::Process::start(&mut command).exits(1);
    assert!(error.contains("retired"), "{error}");
}
