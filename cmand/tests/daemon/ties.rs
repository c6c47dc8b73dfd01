// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes that vote, and what is said to whoever sees to fencing.

use cmand_client::Event;
use cmand_client::Fencing;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_client::Request;
use nix::sys::signal::Signal;

use super::cluster::Place;
use super::cluster::wait_for;
use super::groups::Client;

#[test]
fn a_node_goes_on_alone_when_its_fence_daemon_says_so() {
    let place = Place::new();
    let config = place.config("alpha", "key", &[(1, 1), (2, 2)]) + "[quorum]\ntwo_node = true\n";
    let [n1, mut n2] = ["n1", "n2"].map(|name| place.start(name, name, &config));
    n1.wait_for_members(2);
    n2.wait_for_members(2);
    n2.signal(Signal::SIGKILL);
    n2.wait();
    let is_told = |reason: &str| reason.contains("`fence_tool why 2`");
    let status = wait_for("what to do without quorum", || {
        Some(n1.status()).filter(|s| !s.quorate && is_told(&s.reason))
    });
    let reason = &status.reason;
    assert!(
        reason.ends_with("fenced is not running on this node: start it"),
        "{reason}"
    );
    let mut fenced = Client::subscribe(&n1, "fenced");
    fenced.ask(&Request::WatchTies).unwrap();
    let Event::Tie(Some(tie)) = fenced.until("tie", |event| matches!(event, Event::Tie(_))) else {
        panic!("there is one")
    };
    assert_eq!(tie.node.0, 2);
    let fencing = Fencing {
        by: tie.node,
        at: 5,
        method: Some(1),
    };
    let broken = Request::TieBroken { tie, fencing };
    let mut stranger = Client::subscribe(&n1, "stranger");
    let refused = stranger.ask(&broken).unwrap_err();
    assert_eq!(refused.kind, RefusalKind::Invalid);
    assert!(matches!(fenced.ask(&broken), Ok(Reply::Done)));
    let view = fenced.next_view();
    assert_eq!(view.departed[0].fenced, Some(fencing));
    let status = n1.wait_for_members(1);
    assert_eq!((status.total_votes, status.quorum), (1, 1));
    n2 = place.start("n2", "n2", &config);
    n2.wait_for_members(2);
}
