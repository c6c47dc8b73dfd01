// SPDX-License-Identifier: GPL-2.0-only
//! The configuration keys and the stored formats that are new in release 0.5.0.

use fenced_core::power::Owed;

use crate::fixture;
use crate::json;
use crate::node::Node;
use crate::read;
use crate::v0_2_0::config::parse;

const RELEASE: &str = "0.5.0";

/// As in 0.3.0.
pub(crate) const PAIR: &str = "0.5.0/pair";

/// As in 0.3.0.
pub(crate) const HALF: &str = "0.5.0/half";

/// As in 0.4.0.
pub(crate) const COROSYNC: &str = "0.5.0/corosync";

/// As in 0.4.0. `fenced.off` is that of the fencing node, between "off" and "on".
pub(crate) const DRILL: &str = "0.5.0/drill";

#[test]
fn the_new_keys_are_read_whole() {
    assert_eq!(parse(RELEASE, "cluster.toml").cluster.dscp, Some(46));
    let groupd = parse(RELEASE, "input/pacemaker.toml").groupd;
    assert!(groupd.includes_consensus);
}

#[test]
fn a_node_that_was_switched_off_is_still_owed_its_power() {
    let file = json::parse(&read(fixture(DRILL, "fenced.off")));
    let owed: Vec<Owed> = json::read_whole(&file);
    assert_eq!(owed[0].switch.node.0, 3);
    assert_eq!(owed[0].switch.method, "agent");
    assert_eq!(owed[0].attempts_left, 3);
}

#[test]
fn the_history_keeps_the_name_that_a_node_had_when_it_was_fenced() {
    let mut node = Node::new(RELEASE);
    let state = read(node.file("fenced.state")).replace("\"n3\"", "\"former\"");
    std::fs::write(node.file("fenced.state"), state).unwrap();
    node.start_all();
    let (_, history) = node.run("fence_tool history");
    assert!(history.to_string().contains("\"former\""), "{history}");
}
