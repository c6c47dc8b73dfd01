// SPDX-License-Identifier: GPL-2.0-only
//! Programs that use the library and the new client calls of 0.2.0. If one of them stops compiling,
//! fix the crate, not the program.

use std::time::Duration;

use super::RELEASE;
use crate::fixture;
use crate::json;
use crate::node::Node;
use crate::read;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_cmand_client_reads_health_timeline_round_trips_and_leases() {
    use cmand_client::{Lease, NodeId, Reply, Request};
    let mut node = Node::new(RELEASE);
    node.start_all();
    let socket = node.file("cmand.sock");
    let call = |request| cmand_client::call_within(&socket, LIMIT, &request).unwrap();
    assert!(matches!(call(Request::Health), Reply::Health(it) if it.detection_ms == 3000));
    assert!(matches!(call(Request::Timeline), Reply::Timeline(None)));
    assert!(matches!(call(Request::RoundTrips), Reply::RoundTrips(_)));
    let (node, boot_id, revoke) = (NodeId(5), None, false);
    let lease = call(Request::Lease {
        node,
        boot_id,
        revoke,
    });
    assert!(matches!(lease, Reply::Lease(Lease::Unarmed)), "{lease:?}");
}

/// A node of 0.2.0 computes the wait from the terms that its victim has announced.
#[test]
fn the_terms_of_a_lease_mean_the_same_wait() {
    use cmand_client::{Armed, Terms};
    let terms = Terms {
        lease_ms: 3000,
        timeout_ms: 2000,
        reset_ms: 300,
        drift_percent: 5,
    };
    let armed = Armed { terms, disks: None };
    assert_eq!(armed.terms.wait_ms(), 10_279);
}

#[test]
fn a_dlm_controld_client_reads_a_report_of_blockers() {
    let report = json::parse(&read(fixture(RELEASE, "dlm-blockers.json")));
    json::read_whole::<dlm_controld_client::blockers::Blockers>(&report);
}

#[tokio::test]
async fn a_program_uses_the_group_services_with_blocking_and_async_calls() -> conclave::Result<()> {
    use conclave::group::{Address, Barrier, Checkpoint, Events, Queue};
    let mut node = Node::new(RELEASE);
    node.start_all();
    if !node.start_groupd() {
        return Ok(());
    }
    let (at, limit) = (
        |name| Address::in_directory(&node.file(""), name),
        Some(LIMIT),
    );
    Checkpoint::join(at("state"), limit)?.set("key", b"value", limit)?;
    let mut checkpoint = Checkpoint::join_async(at("state")).await?;
    assert_eq!(checkpoint.get_async("key").await?, Some(b"value".to_vec()));

    let mut queue = Queue::join(at("jobs"), limit)?;
    let id = queue.push(b"job", limit)?;
    assert_eq!(queue.take(limit)?.payload, b"job");
    queue.acknowledge(id, limit)?;

    let mut events = Events::join(at("news"), limit)?;
    events.subscribe("topic", limit)?;
    assert_eq!(events.publish("topic", b"event", limit)?, 1);
    assert_eq!(events.receive(limit)?.payload, b"event");
    assert_eq!(Barrier::join(at("start"), 1, limit)?.wait(limit)?, 1);
    Ok(())
}

#[expect(dead_code, reason = "only compiled: locks need the kernel module")]
async fn a_program_locks_and_leads() -> conclave::Result<()> {
    use conclave::{Election, Lockspace, Mode, Options, Value};
    let lockspace = Lockspace::open("apps")?;
    let mut guard = lockspace.lock("a", Options::new(Mode::Exclusive).with_value(), None)?;
    if guard.value()? == Value::Empty {
        guard.set_value(guard.token(Some(LIMIT))?.to_string().as_bytes())?;
    }
    guard.convert_async(Mode::ProtectedRead).await?;
    guard.unlock()?;
    Election::new(&lockspace, "b")?
        .campaign("n1")?
        .wait(None)?
        .resign()
}

/// The interface list cannot see the traits that the compiler implements.
#[expect(dead_code, reason = "only compiled")]
fn handles_move_between_threads() {
    use conclave::group::{Barrier, Checkpoint, Events, Group, Participant, Queue, Vote};
    use conclave::{Campaign, Election, Error, Guard, Leadership, Lockspace, QuorumWatch, Request};
    fn is_shared<T: Send + Sync + Unpin + 'static>() {}
    is_shared::<(
        Lockspace,
        Guard,
        Request,
        Election,
        Campaign,
        Leadership,
        QuorumWatch,
        Error,
    )>();
    is_shared::<(Barrier, Checkpoint, Events, Group, Participant, Queue, Vote)>();
}
