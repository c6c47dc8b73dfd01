// SPDX-License-Identifier: GPL-2.0-only
//! What an operator and a service manager see of the group services.

use std::os::unix::net::UnixDatagram;
use std::time::Instant;

use conclave::Error;
use conclave::group::*;
use lab::wait_until;
use nix::sys::signal::Signal;

use crate::cluster::LIMIT;
use crate::cluster::on_nodes;

#[test]
fn abandoned_queues_are_named_and_can_be_deleted() {
    on_nodes(|[n1, n2]| {
        let mut checkpoint = Checkpoint::join(n1.at("state\x1b"), LIMIT).unwrap();
        checkpoint.set("key", b"value", LIMIT).unwrap();
        for name in ["old1", "old2", "old3", "old4"] {
            let mut queue = Queue::join(n1.at(name), LIMIT).unwrap();
            for _ in 0..120 {
                queue.push(&[0; MESSAGE_LIMIT], LIMIT).unwrap();
            }
        }
        let health = || {
            let mut tool = n2.cman_tool("health");
            tool.wait();
            tool.output()
        };
        wait_until("the warning", || health().contains("queue \"old1\""));
        let listing = n2.cman_tool("groups").exits(0);
        assert!(
            listing.contains("0  old3\n") && listing.contains("1  state\\u{1b}\n"),
            "{listing}"
        );

        let delete = "groups delete checkpoint state\x1b";
        assert!(n2.cman_tool(delete).exits(1).contains("on node 1"));
        drop(checkpoint);
        wait_until("the departure", || n2.cman_tool(delete).wait() == Some(0));
        n2.cman_tool("groups delete queue old1").exits(0);
        n2.cman_tool("groups delete queue old1").exits(1);
        wait_until("the end of the warning", || {
            !health().contains("GROUP_MEMORY")
        });
        let listing = n1.cman_tool("groups --json").exits(0);
        assert!(
            listing.contains("old2") && !listing.contains("state"),
            "{listing}"
        );
    });
}

#[test]
fn groupd_is_ready_only_with_the_state() {
    on_nodes(|[mut n1, n2]| {
        let mut checkpoint = Checkpoint::join(n2.at("state"), LIMIT).unwrap();
        checkpoint.set("key", b"value", LIMIT).unwrap();
        let manager = UnixDatagram::bind(n1.file("notify")).unwrap();
        manager.set_read_timeout(LIMIT).unwrap();
        // The peer cannot send the state until this groupd has joined and asks for it.
        n2.groupd.signal(Signal::SIGSTOP);
        n1.restart_groupd_under(&n1.file("notify"));
        wait_until("the request for the state", || {
            let mut tool = n1.cman_tool("groups");
            tool.wait();
            tool.output().contains("still fetching")
        });
        assert!(!n1.groupd.output().contains("ready"));
        n2.groupd.signal(Signal::SIGCONT);
        wait_for_readiness(&manager);
        assert!(n1.cman_tool("groups").exits(0).contains("state"));
    });
}

#[test]
fn without_quorum_groupd_gives_cmand_time_to_join() {
    on_nodes(|[mut n1, n2, n3]| {
        drop((n2, n3));
        wait_until("the loss of quorum", || {
            matches!(Checkpoint::join(n1.at("a"), LIMIT), Err(Error::NoQuorum))
        });
        let manager = UnixDatagram::bind(n1.file("notify")).unwrap();
        manager.set_read_timeout(LIMIT).unwrap();
        let start = Instant::now();
        n1.restart_groupd_under(&n1.file("notify"));
        wait_for_readiness(&manager);
        // A third of `detection_ms`.
        assert!(start.elapsed().as_millis() >= 1666);
        assert!(!n1.groupd.output().contains("no peer has sent"));
    });
}

fn wait_for_readiness(manager: &UnixDatagram) {
    let mut buffer = [0; 256];
    while !buffer.starts_with(b"READY=1") {
        manager.recv(&mut buffer).unwrap();
    }
}

#[test]
fn a_member_can_make_an_early_return_a_failure() {
    on_nodes(|[n1]| {
        let join = || Barrier::join(n1.at("steps"), 2, LIMIT).unwrap();
        let mut waiter = join();
        drop(join().fail_on_drop());
        assert_fails!(
            waiter.wait(LIMIT),
            Error::Group(GroupError::BarrierBroken(_))
        );
        join().fail_on_drop().leave();
        let mut other = join();
        assert_fails!(other.wait(Some(std::time::Duration::ZERO)), Error::Timeout);
        assert_eq!(waiter.wait(LIMIT).unwrap(), 1);
    });
}
