// SPDX-License-Identifier: GPL-2.0-only
//! Programs that use the new calls of 0.3.0. If one of them stops compiling, fix the crate, not the
//! program.

use lab::LIMIT;

use super::RELEASE;
use crate::node::Node;

#[test]
fn a_cmand_client_opens_a_maintenance_window() {
    use cmand_client::{NodeId, Reply, Request};
    let mut node = Node::new(RELEASE);
    node.start_all();
    let socket = node.file("cmand.sock");
    let call = |request| cmand_client::call_within(&socket, LIMIT, &request).unwrap();
    let (nodes, seconds) = (vec![NodeId(1)], 600);
    call(Request::Maintenance { nodes, seconds });
    let Reply::Status(status) = call(Request::Status) else {
        panic!("not a status")
    };
    let window = status.maintenance.unwrap();
    assert_eq!(window.nodes, ["n1"]);
    assert!((500..=600).contains(&window.left_s), "{window}");
}

#[test]
fn a_program_lists_the_groups() -> conclave::Result<()> {
    use conclave::group::{Address, Membership, Queue, list_in};
    let mut node = Node::new(RELEASE);
    node.start_all();
    if !node.start_groupd() {
        return Ok(());
    }
    let (directory, limit) = (node.file(""), Some(LIMIT));
    let _queue = Queue::join(Address::in_directory(&directory, "jobs"), limit)?.fail_on_drop();
    let groups = list_in(&directory, limit)?;
    assert!(matches!(&groups[..], [it] if it.name == "jobs" && it.members == 1));
    Ok(())
}

#[expect(dead_code, reason = "only compiled: locks need the kernel module")]
fn a_program_names_owners_and_limits_its_waits() -> conclave::Result<()> {
    use conclave::{Election, Lockspace, Mode, Options, Owner};
    let lockspace = Lockspace::open_with_grace("apps", LIMIT)?;
    let options = Options::new(Mode::Exclusive).owned_by(Owner::unique());
    let mut guard = lockspace.lock("a", options.busy_after(LIMIT), None)?;
    guard.set_owner(Owner::current_thread(), None)?;
    Election::new(&lockspace, "b")?
        .try_campaign("n1", LIMIT)?
        .wait(None)?
        .resign()
}
