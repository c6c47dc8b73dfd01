// SPDX-License-Identifier: GPL-2.0-only
//! Today's code opens the witness record, key file, poison-pill disk and transaction logs of 0.2.0,
//! and the same formats as later releases wrote them.

use std::fs;
use std::time::Duration;

use conclave::group::Address;
use conclave::group::Outcome;
use conclave::group::Participant;
use conclave::group::Step;
use witness_core::EnrolmentId;
use witness_core::escrow;
use witness_core::stored;

use super::PAIR;
use super::RELEASE;
use super::config::parse;
use crate::PAIRS;
use crate::fixture;
use crate::json;
use crate::lines;
use crate::node::Node;

const LIMIT: Option<Duration> = Some(Duration::from_secs(60));

/// n1 of the pair, with the witness's directory and the disk beside its own files.
pub(crate) fn n1(pair: &str) -> Node {
    let node = Node::new(pair);
    node.copy(pair, "witness");
    let mut disk = fs::read(fixture(pair, "pills")).unwrap();
    disk.resize(4 << 20, 0);
    fs::write(node.file("pills"), disk).unwrap();
    node
}

#[test]
fn the_tools_list_the_same_grant_and_the_same_pill() {
    for pair in PAIRS {
        let node = n1(pair);
        for line in lines(pair, "commands.jsonl") {
            let recorded = json::parse(&line);
            let (status, new) = node.run(recorded["command"].as_str().unwrap());
            assert!(
                status == 0 && json::has_values(&recorded["output"], &new),
                "{line}\nbecame\n{new}"
            );
        }
    }
}

#[test]
fn the_rotated_cluster_key_opens_the_key_in_the_witness_record() {
    for pair in PAIRS {
        let witness = parse(pair, "cluster.toml").quorum.witness.unwrap();
        let id = EnrolmentId(witness.id);
        let record = fs::read(fixture(pair, &format!("witness/{id}"))).unwrap();
        let (enrolment, grant) = stored::decode(&record).unwrap();
        assert_eq!((enrolment.id, enrolment.cluster()), (id, "alpha"));
        // The tag is the one field that `witnessd list` does not show.
        assert_eq!(grant.unwrap().tag.to_le_bytes(), record[136..144]);

        let key = fs::read(fixture(pair, "cluster.key")).unwrap();
        let open = |key| escrow::open(key, id, &witness.sealed_key);
        assert_eq!(open(&key), Some(enrolment.key));
        assert_eq!(
            open(&key[..key.len() - 64]),
            None,
            "the wrapping key was not needed"
        );
    }
}

#[test]
fn the_disk_has_the_boot_in_which_each_node_armed() {
    let table = pill_disk::read(&n1(PAIR).file("pills")).unwrap();
    let fenced = &json::parse(&crate::read(fixture(PAIR, "fenced.state")))["state"];
    let (n1, n2) = (table.slot("n1").unwrap(), table.slot("n2").unwrap());
    // Both ran on one machine.
    assert_eq!(n1.boot(), n2.boot());
    assert!(
        fenced.to_string().contains(&n2.boot().unwrap().to_string()),
        "{fenced}"
    );
    assert!(!n2.message.id.is_nil());
}

#[test]
fn a_node_arms_its_watchdog_on_the_disk_and_reaches_the_witness() {
    for pair in PAIRS {
        let mut node = n1(pair);
        node.start_witness();
        node.start_watchdog();
        node.start("cmand");
        lab::wait_until("the witness", || {
            node.status()["witness"]["state"] == "ready"
        });
        let (_, watchdog) = node.run("fence_tool watchdog status");
        assert_eq!(watchdog["terms"]["lease_ms"], 10_000, "{watchdog}");
    }
}

/// Participant a has a finished transaction, a committed one and one in doubt. The finished one is
/// in doubt in the log of b, and only a's record has its outcome.
#[test]
fn transactions_resume_from_their_logs() {
    PAIRS.into_iter().for_each(resume_transactions);
}

fn resume_transactions(pair: &str) {
    let mut node = Node::new(RELEASE);
    node.start_all();
    if !node.start_groupd() {
        return;
    }
    node.copy(pair, "log-a");
    node.copy(pair, "log-b");
    let join = |name: &str| {
        let group = Address::in_directory(&node.file(""), "bank");
        Participant::join(group, name, &node.file(&format!("log-{name}")), LIMIT).unwrap()
    };
    let decided = |participant: &mut Participant| match participant.receive(LIMIT).unwrap() {
        Step::Decided {
            outcome, payload, ..
        } => (String::from_utf8(payload).unwrap(), outcome),
        step @ Step::Prepare { .. } => panic!("{step:?}"),
    };
    let mut a = join("a");
    assert_eq!(a.unfinished().count(), 2);
    assert_eq!(decided(&mut a), ("committed".into(), Outcome::Commit));
    assert_eq!(
        decided(&mut join("b")),
        ("finished".into(), Outcome::Commit)
    );
    // c's log has no record, so it never voted. It answers the inquiry while it waits for a step.
    let owner = std::fs::read_to_string(node.file("log-b/owner")).unwrap();
    std::fs::create_dir(node.file("log-c")).unwrap();
    std::fs::write(node.file("log-c/owner"), owner.replace("\"b\"", "\"c\"")).unwrap();
    let mut c = join("c");
    std::thread::spawn(move || c.receive(LIMIT));
    assert_eq!(decided(&mut a), ("in doubt".into(), Outcome::Abort));
}
