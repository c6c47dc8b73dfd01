// SPDX-License-Identifier: GPL-2.0-only
//! Files that release 0.3.0 has left behind.

use lab::wait_until;

use crate::node::AUTHKEY;
use crate::node::CLUSTER_KEY;
use crate::node::CONF;
use crate::node::Network;
use crate::node::Node;
use crate::node::TOML;
use crate::node::cluster;
use crate::node::distribute;
use crate::node::settle;

#[test]
fn an_edit_that_release_0_3_0_refused_takes_effect_only_when_it_is_adopted() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    nodes[0].stop();
    let toml = nodes[0].home.read(TOML);
    nodes[0].home.write(CONF, network.conf(1, ""));
    nodes[0].downgrade_record();
    nodes[0].start();
    assert_eq!(nodes[0].home.read(TOML), toml);
    wait_until("the join", || nodes[0].status("members") == 3);
    wait_until("health", || nodes[0].health().contains("n2 is removed"));

    // Neither a later start nor a reload without quorum applies it.
    nodes.iter_mut().for_each(Node::stop);
    let node = &mut nodes[0];
    node.start();
    node.refuses(&["n2 is removed", "corosync adopt"]);
    assert_eq!(node.status("expected_votes"), 3);
    node.stop();

    // With a new name and key, the files would otherwise be those of a new cluster.
    let renamed = network.conf(1, "").replace("name: a", "name: b");
    node.home.write(CONF, renamed);
    node.home.write(AUTHKEY, [2; 256]);
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("corosync restore"), "{error}");

    node.tool("corosync adopt").unwrap();
    node.start();
    settle(&nodes[..1]);
}

#[test]
fn the_members_accept_a_valid_edit_that_release_0_3_0_left_pending() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, CONF, network.conf(3, "auto_tie_breaker: 1"));
    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes.iter().for_each(Node::downgrade_record);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    let node = &mut nodes[0];
    assert!(node.home.read(TOML).contains("auto_tie_breaker = true"));
    assert_eq!(node.home.read(CLUSTER_KEY).as_bytes(), [2; 256]);

    // The files have been in effect, so the next start takes them as they are.
    node.stop();
    node.home.write(CONF, network.conf(1, ""));
    node.tool("corosync prepare").unwrap();
    assert!(!node.home.read(TOML).contains("n2"));
}

#[test]
fn a_half_does_not_accept_votes_that_release_0_3_0_refused() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(2, "auto_tie_breaker: 1");
    let mut nodes = cluster(2, &conf);
    nodes[1].stop();
    let node = &nodes[0];
    wait_until("a half", || {
        node.status("members") == 1 && node.status("quorate") == true
    });
    let edited = conf.replace("name: n1", "name: n1\nquorum_votes: 3");
    node.home.write(CONF, edited);
    node.downgrade_record();
    node.refuses(&["node n1 is changed", "release 0.3.0"]);
}

#[test]
fn no_start_takes_a_key_that_release_0_3_0_retired() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    node.home.write(AUTHKEY, [2; 256]);
    node.tool("corosync reload").unwrap();
    node.stop();
    node.home.write(AUTHKEY, [1; 256]);
    node.downgrade_record();
    for _ in 0..2 {
        node.start();
        assert_eq!(node.home.read(CLUSTER_KEY).as_bytes(), [2; 256]);
        node.refuses(&["retired"]);
        node.stop();
    }
}
