// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool migrate`, and the hazards that it and health look for.

use lab::wait_until;

use crate::node::CIB;
use crate::node::CONF;
use crate::node::Network;
use crate::node::Node;
use crate::node::TOML;
use crate::node::address;
use crate::node::cluster;
use crate::node::settle;

#[test]
fn an_existing_cluster_keeps_its_timeout_until_it_includes_consensus() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = [1, 2].map(|id| Node::new(id, &network.conf(2, "")));
    for node in &mut nodes {
        node.tool("corosync prepare --without-fenced").unwrap();
        let toml = node.home.read(TOML).replace("include_consensus = true", "");
        node.home.write(TOML, toml);
        node.start();
    }
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("detection_ms = 2000"));
    let advice = nodes[1].tool("config check").unwrap();
    assert!(advice.contains("include_consensus = true"), "{advice}");

    // A reinstalled node takes the cluster's timeout, and keeps it at its next start.
    nodes[1].stop();
    nodes[1] = Node::new(2, &network.conf(2, ""));
    for _ in 0..2 {
        nodes[1].stop();
        nodes[1].start();
        settle(&nodes);
        assert!(nodes[1].home.read(TOML).contains("detection_ms = 2000"));
    }

    nodes[0].push(|toml| toml.replace("[groupd]", "[groupd]\ninclude_consensus = true"));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("detection_ms = 2100"));
    assert!(!nodes[1].health().contains("include_consensus"));
}

#[test]
fn a_damaged_configuration_does_not_block_the_way_back() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let node = Node::new(1, &network.conf(1, ""));
    node.tool("corosync prepare").unwrap();
    node.home.write(TOML, "[");
    node.mark_as_switched();
    let output = node.migrate("none", " --undo").unwrap();
    assert!(output.contains("runs corosync"), "{output}");
}

#[test]
fn health_reports_a_quorum_device_and_an_ignored_quorum() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut node = Node::new(
        1,
        &network
            .conf(4, "device {\nmodel: net\n}")
            .replace("name: n", "name: private"),
    );
    assert!(node.tool("corosync prepare --without-fenced").is_err());
    let own = format!("{}\n", address(network.0, 1));
    node.home
        .write(CONF, node.home.read(CONF).replace(&own, "127.0.0.1\n"));
    node.start();
    wait_until("the device", || node.health().contains("witnessd enrol"));
    assert!(!node.health().contains("QUORUM_POLICY"));
    node.home.write(
        CIB,
        "<cib><configuration><crm_config><cluster_property_set id='a'>
         <nvpair id='b' name='no-quorum-policy' value='ignore'/>
         </cluster_property_set></crm_config></configuration></cib>",
    );
    wait_until("the policy", || node.health().contains("QUORUM_POLICY"));
}

#[test]
fn an_undo_starts_the_quorum_device_and_tokens_grow_after_the_next_migration() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    node.stop();
    node.start();
    wait_until("a token", || node.token().is_some());
    let before = node.token();
    node.stop();

    node.mark_as_switched();
    node.migrate("corosync*", " --undo").unwrap();
    let calls = node.home.read("calls");
    for unit in ["corosync-qdevice", "corosync-notifyd"] {
        assert!(calls.contains(&format!("start {unit}\n")), "{calls}");
    }
    assert!(!node.home.file(TOML).exists());

    node.start();
    wait_until("a token", || node.token().is_some());
    assert!(node.token() > before);
}
