// SPDX-License-Identifier: GPL-2.0-only
//! Clusters without fenced, and group members that hold nothing.

use cmand_client::Departure;
use cmand_client::NodeId;
use cmand_client::Request;
use nix::sys::signal::Signal;

use super::cluster::Place;
use super::cluster::wait_for;
use super::groups::Client;

const NO_FENCING: &str = "[fence]\nenabled = false\n";

#[test]
fn an_evicted_node_disconnects_its_stateless_member_and_rejoins() {
    let place = Place::new();
    let config = place.three_config() + NO_FENCING;
    let [n1, n2, n3] = ["n1", "n2", "n3"].map(|name| place.start(name, name, &config));
    for daemon in [&n1, &n2, &n3] {
        daemon.wait_for_members(3);
    }
    let mut member = Client::subscribe(&n3, "member");
    member.join_stateless("g");
    let mut watcher = Client::subscribe(&n3, "watcher");
    watcher.next_view();
    n3.signal(Signal::SIGSTOP);
    n1.wait_for_members(2);
    n3.signal(Signal::SIGCONT);
    member.wait_for_close();
    assert_eq!(watcher.next_view().joined, [NodeId(3)]);
    assert_eq!(watcher.join_stateless("g").members, [NodeId(3)]);
}

#[test]
fn two_nodes_without_fenced_form_a_view_again() {
    let place = Place::new();
    let config = place.config("alpha", "key", &[(1, 1), (2, 2)]);
    let config = config + "[quorum]\ntwo_node = true\n" + NO_FENCING;
    let [n1, mut n2] = ["n1", "n2"].map(|name| place.start(name, name, &config));
    n1.wait_for_members(2);
    n2.wait_for_members(2);
    let mut member = Client::subscribe(&n1, "member");
    member.join_stateless("g");
    n2.signal(Signal::SIGKILL);
    n2.wait();
    let reason = wait_for("a tie", || {
        Some(n1.status().reason).filter(|reason| reason.contains("fencing is disabled"))
    });
    assert!(reason.ends_with("waits for n2"), "{reason}");
    n2 = place.start("n2", "n2", &config);
    n2.wait_for_members(2);
    Client::subscribe(&n2, "crashes").join_stateless("g");
    assert_eq!(member.next_group().joined, [NodeId(2)]);
    assert_eq!(
        member.next_group().departed,
        [(NodeId(2), Departure::ProcessFailed)]
    );

    let newer = config.replace("[cluster]\n", "[cluster]\nconfig_version = 1\n");
    let push = |text| n1.call(&Request::PushConfig { text });
    let error = push(newer.replace(NO_FENCING, "")).unwrap_err().to_string();
    assert!(error.contains("[fence] enabled cannot change"), "{error}");
    push(newer + "[groupd]\ntie_is_quorate = true\n").unwrap();
    assert!(!n1.log().contains("start fenced"));
}
