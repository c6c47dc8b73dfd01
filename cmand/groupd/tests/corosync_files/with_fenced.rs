// SPDX-License-Identifier: GPL-2.0-only
//! Clusters that follow `corosync.conf` and also run fenced.

use std::fs;
use std::time::Duration;
use std::time::SystemTime;

use lab::wait_until;

use crate::node::AUTHKEY;
use crate::node::CIB;
use crate::node::CLUSTER_KEY;
use crate::node::CONF;
use crate::node::Network;
use crate::node::Node;
use crate::node::TOML;
use crate::node::TWO_NODE;

#[test]
fn with_fenced_a_refused_edit_does_not_prevent_a_start() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(1, &network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    let toml = node.home.read(TOML);
    node.spawn("cmand --kernel off");
    wait_until("cmand", || {
        node.tool("status --json")
            .unwrap_or_else(|text| text)
            .contains("quorate")
    });
    node.home.write(CONF, network.conf(2, TWO_NODE));
    node.refuses(&["quorum"]);
    node.stop();

    node.tool("corosync prepare").unwrap();
    assert_eq!(node.home.read(TOML), toml);
    node.home.write(CONF, network.conf(4, ""));
    assert!(node.tool("corosync prepare").is_err(), "a later edit");
}

#[test]
fn with_fenced_a_start_takes_only_further_links_and_the_key() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let node = Node::new(1, &conf);
    node.tool("corosync prepare").unwrap();
    for edited in [
        network.conf(2, ""),
        conf.replace("name: a", "name: b"),
        conf.replace("127.", "10."),
    ] {
        node.home.write(CONF, edited);
        assert!(
            node.tool("corosync prepare")
                .unwrap_err()
                .contains("corosync restore")
        );
    }
    node.tool("corosync restore").unwrap();
    node.tool("corosync prepare").unwrap();
    let linked = (1..=3).fold(conf, |text, id| {
        text.replace(
            &format!("name: n{id}"),
            &format!("name: n{id}\nring1_addr: 10.0.0.{id}"),
        )
    });
    node.home.write(CONF, linked);
    node.home.write(AUTHKEY, "k".repeat(256));
    node.tool("corosync prepare").unwrap();
    assert!(node.home.read(TOML).contains("10.0.0.3"));
    assert_eq!(node.home.read(CLUSTER_KEY), node.home.read(AUTHKEY));
}

#[test]
fn with_fenced_a_new_setup_keeps_the_configuration() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let node = Node::new(1, &network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    let toml = node.home.read(TOML) + "# The fence methods\n";
    node.home.write(TOML, &toml);
    // As `pcs cluster destroy` and `pcs cluster setup` do.
    fs::remove_file(node.home.file(CIB)).unwrap();
    let directory = fs::File::open(node.home.file("lib/pacemaker/cib")).unwrap();
    let later = SystemTime::now() + Duration::from_secs(60);
    directory.set_modified(later).unwrap();
    node.home.write(AUTHKEY, [2; 256]);
    node.home.write(CONF, network.conf(2, TWO_NODE));
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("corosync adopt"), "{error}");
    node.home.write(CONF, network.conf(3, ""));
    node.tool("corosync prepare").unwrap();
    assert_eq!(node.home.read(TOML), toml);
}

#[test]
fn with_fenced_the_removal_of_wait_for_all_must_be_adopted() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(1, &network.conf(1, "wait_for_all: 1"));
    node.tool("corosync prepare").unwrap();
    node.start();
    node.spawn("fenced --debug");
    wait_until("the first reload", || node.status("config_version") == 1);
    node.stop();
    node.home.write(CONF, network.conf(1, ""));
    let error = node.tool("corosync prepare").unwrap_err();
    assert!(error.contains("the quorum options change"), "{error}");
    node.tool("corosync adopt").unwrap();
    node.start();
    node.spawn("fenced --debug");
    wait_until("the edit", || {
        !node.home.read(TOML).contains("wait_for_all = true")
    });
}
