// SPDX-License-Identifier: GPL-2.0-only
//! Killed members, lost daemons and abandoned calls.

use std::time::Duration;

use conclave::Error;
use conclave::group::*;
use nix::sys::signal::Signal;

use crate::cluster::LIMIT;
use crate::cluster::Node;
use crate::cluster::on_nodes;
use lab::wait_until;

const AT_ONCE: Option<Duration> = Some(Duration::ZERO);

#[test]
fn the_examples_report_a_killed_member() {
    on_nodes(|[n1, n2, n3]| {
        let both = |line| (n1.example(line, "joined"), n3.example(line, "joined"));
        let (group, mut victim) = both("group g");
        group.prints("on node 3: hello");
        victim.kill();
        group.prints("on node 3: Failed");

        let (barrier, mut victim) = both("barrier g 3");
        victim.kill();
        barrier.prints("on node 3 failed");
        let (barrier, _other) = both("barrier g 3");
        n2.example("barrier g 3", "passed round 1");
        barrier.prints("passed round 1");

        let (voter, mut victim) = both("vote g");
        let proposer = n2.example("vote g lunch", "question: lunch");
        proposer.types("no");
        victim.kill();
        voter.types("yes").prints("1 yes, 1 no, 1 absent");

        let (subscriber, _other) = both("events g news");
        n2.example("events g sport x", "subscribers: 0");
        n2.example("events g news y", "subscribers: 2");
        subscriber.prints("on node 2: y");

        let _producer = n2.example("queue g a b", "joined");
        let mut victim = n3.example("queue g", "delivery 1 of a");
        let consumer = n1.example("queue g", "delivery 1 of b");
        victim.kill();
        consumer.types("done").prints("delivery 2 of a");

        n3.example("checkpoint g a=1 b=2 c=3", "c=3").kill();
        n1.example("checkpoint g b", "a=1\nc=3");

        let other = n1.example("transaction g a log", "joined");
        n3.example("transaction g b log x a", "Prepare x").kill();
        other.types("yes").prints("Abort x");
        n3.example("transaction g b log y a", "Abort x")
            .types("yes")
            .prints("voted");
        other.types("yes").prints("Commit y");
        n3.example("transaction g b wrong-log", "original log");
        let _returned = n3.example("transaction g b log", "Commit y");
        for node in [&n1, &n3] {
            wait_until("a pruned log", || {
                node.file("log").read_dir().unwrap().count() == 1
            });
        }
    });
}

#[test]
fn data_survives_a_rolling_restart_and_a_minority_is_refused() {
    on_nodes(|mut nodes: [Node; 3]| {
        let open = |node: &Node| Checkpoint::join(node.at("g"), LIMIT);
        let mut writer = open(&nodes[0]).unwrap();
        for key in 0..20 {
            writer
                .set(&key.to_string(), &[key; MESSAGE_LIMIT], LIMIT)
                .unwrap();
        }
        let written = writer.read(LIMIT).unwrap();
        nodes.iter_mut().for_each(Node::restart_groupd);
        for _ in 0..2 {
            assert_fails!(
                writer.get("0", LIMIT),
                Error::Group(GroupError::Disconnected)
            );
        }
        let [n1, n2, n3] = &mut nodes;
        n1.groupd.prints("state synchronized");
        assert!(written.len() == 20 && open(n1).unwrap().read(LIMIT).unwrap() == written);

        let mut barrier = Barrier::join(n1.at("g"), 2, LIMIT).unwrap();
        n2.cmand.kill();
        n3.cmand.kill();
        assert_fails!(barrier.wait(LIMIT), Error::NoQuorum);
        for node in &nodes {
            assert_fails!(open(node), Error::NoQuorum);
        }
    });
}

#[test]
fn the_logs_decide_a_transaction_after_all_replicas_are_lost() {
    on_nodes(|[mut node]| {
        for outcome in [Outcome::Commit, Outcome::Abort] {
            let group = format!("{outcome:?}");
            let join = |node: &Node, name| {
                Participant::join(
                    node.at(&group),
                    name,
                    &node.file(&(group.clone() + name)),
                    LIMIT,
                )
                .unwrap()
            };
            let (mut a, mut b) = (join(&node, "a"), join(&node, "b"));
            let id = a.begin(&["b"], b"x", LIMIT).unwrap();
            for participant in [&mut a, &mut b] {
                assert_fails!(
                    participant.vote(id, true, LIMIT),
                    Error::Group(GroupError::Invalid(_))
                );
                participant.receive(LIMIT).unwrap();
                assert_fails!(
                    participant.finish(id, LIMIT),
                    Error::Group(GroupError::Invalid(_))
                );
                participant.vote(id, true, LIMIT).unwrap();
            }
            let decided = Step::Decided {
                id,
                outcome,
                payload: b"x".to_vec(),
            };
            if outcome == Outcome::Commit {
                assert_eq!(a.receive(LIMIT).unwrap(), decided);
                a.finish(id, LIMIT).unwrap();
            }
            node.restart_groupd();
            node.groupd.prints("starting empty");
            drop((a, b));
            let mut b = join(&node, "b");
            assert_fails!(b.receive(AT_ONCE), Error::Timeout);
            assert!(b.unfinished().eq([(id, None)]));
            let _a = join(&node, "a");
            assert_eq!(b.receive(LIMIT).unwrap(), decided);
        }
    });
}

#[test]
fn calls_resume_after_a_timeout_and_groupd_stops_cleanly() {
    on_nodes(|[mut node]| {
        let [mut a, mut b] = [(); 2].map(|()| Barrier::join(node.at("g"), 2, LIMIT).unwrap());
        let mut map = Checkpoint::join(node.at("g"), LIMIT).unwrap();
        let mut queue = Queue::join(node.at("g"), LIMIT).unwrap();
        map.set("key", b"old", LIMIT).unwrap();
        queue.push(b"job", LIMIT).unwrap();
        node.groupd.signal(Signal::SIGSTOP);
        for _ in 0..2 {
            assert_fails!(a.wait(AT_ONCE), Error::Timeout);
            assert_fails!(map.get("key", AT_ONCE), Error::Timeout);
            assert_fails!(queue.take(AT_ONCE), Error::Timeout);
        }
        node.groupd.signal(Signal::SIGCONT);
        assert_eq!([b.wait(LIMIT).unwrap(), a.wait(LIMIT).unwrap()], [1, 1]);
        assert_fails!(b.wait(Some(Duration::from_millis(100))), Error::Timeout);
        map.remove("key", LIMIT).unwrap();
        assert_eq!(map.get("key", LIMIT).unwrap(), None);
        queue.release(LIMIT).unwrap();
        assert_eq!(queue.take(LIMIT).unwrap().deliveries, 2);

        node.groupd.signal(Signal::SIGTERM);
        assert_fails!(b.wait(LIMIT), Error::Group(GroupError::Disconnected));
        assert!(node.groupd.child.wait().unwrap().success());
        assert_fails!(Group::join(node.at("g"), LIMIT), Error::NoDaemon { .. });
        node.cmand.signal(Signal::SIGTERM);
        assert!(
            !node
                .cmand
                .prints("leaving the cluster")
                .output()
                .contains("without leaving")
        );
    });
}

#[test]
fn async_members_share_a_thread_and_see_one_order() {
    async fn member(address: Address) -> conclave::Result<Vec<(Member, Vec<u8>)>> {
        let mut group = Group::join_async(address.clone()).await?;
        Barrier::join_async(address, 3).await?.wait_async().await?;
        for number in 0..20 {
            group.send_async(&[number]).await?;
        }
        let mut messages = Vec::new();
        while messages.len() < 60 {
            if let Delivery::Message { from, payload } = group.receive_async().await? {
                messages.push((from, payload));
            }
        }
        Ok(messages)
    }
    on_nodes(|nodes: [Node; 3]| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let _context = runtime.enter();
        let start =
            |node: &Node| tokio::spawn(tokio::time::timeout(LIMIT.unwrap(), member(node.at("g"))));
        let [a, b, c] = nodes
            .each_ref()
            .map(start)
            .map(|task| runtime.block_on(task).unwrap().unwrap().unwrap());
        assert_eq!([&a, &a], [&b, &c]);
    });
}
