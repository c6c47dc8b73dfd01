// SPDX-License-Identifier: GPL-2.0-only
//! Today's code uses the proof of a drill, the keys on LUNs and the record of corosync's files, as
//! 0.4.0 stored them.

use std::fs;

use cmand_client::BootId;
use cmand_client::NodeId;
use fence_agent::Plan;
use fence_device::Proof;
use storage_core::Key;

use super::COROSYNC;
use super::DRILL;
use super::RELEASE;
use crate::fixture;
use crate::node::Node;
use crate::v0_2_0::config::parse;
use crate::v0_5_0;

#[test]
fn a_drill_still_proves_the_fencing_of_its_node() {
    for drill in [DRILL, v0_5_0::DRILL] {
        let config = parse(drill, "cluster.toml");
        let file = fs::read(fixture(drill, "drill.json")).unwrap();
        let proof_of = |id| Proof::of(&config, config.node(id).unwrap(), &file);
        assert!(proof_of(3).unwrap().has_passed);
        assert_eq!(proof_of(2), None);
    }
}

/// A node that derived other keys would take its cluster's LUNs for another cluster's.
#[test]
fn the_keys_on_luns_belong_to_the_same_nodes() {
    let plan = Plan::new(&parse(RELEASE, "input/reservation.toml"), None).unwrap();
    let scheme = plan.scheme("alpha", NodeId(1)).unwrap();
    let derived = Key(0xf0a0_d100_022e_c424);
    assert_eq!(scheme.derive(NodeId(2), BootId([1; 16])), derived);
    assert_eq!(scheme.owner(derived), Some(NodeId(2)));
    assert_eq!(scheme.owner(Key(0xabc3)), Some(NodeId(3)));
}

#[test]
fn the_record_of_corosyncs_files_identifies_a_retired_key() {
    refuse_retired_key(COROSYNC);
    refuse_retired_key(v0_5_0::COROSYNC);
}

fn refuse_retired_key(files: &str) {
    let mut node = Node::new(files);
    node.start("cmand");
    node.wait_for_quorum();
    let restore = |from, to| fs::copy(fixture(files, from), node.file(to)).unwrap();
    restore(".conclave-applied", ".conclave-applied");
    restore("corosync.conf", "corosync.conf");
    restore("retired.key", "authkey");
    let mut command = node.command("cman_tool");
    command.args("--socket cmand.sock corosync sync corosync.conf".split(' '));
    let error = lab::Process::start(&mut command).exits(1);
    assert!(error.contains("retired"), "{error}");
}
