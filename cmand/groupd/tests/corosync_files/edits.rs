// SPDX-License-Identifier: GPL-2.0-only
//! Edits of `corosync.conf` and `authkey`, and pushes that flow back into them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use std::time::SystemTime;

use lab::wait_until;

use crate::node::AUTHKEY;
use crate::node::CIB;
use crate::node::CLUSTER_KEY;
use crate::node::CONF;
use crate::node::Network;
use crate::node::Node;
use crate::node::RECORD;
use crate::node::TOML;
use crate::node::TWO_NODE;
use crate::node::VIEW;
use crate::node::address;
use crate::node::cluster;
use crate::node::distribute;
use crate::node::settle;

#[test]
fn a_cluster_grows_from_one_node_and_shrinks() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    for (count, quorum) in [(2, ""), (2, TWO_NODE), (4, TWO_NODE)] {
        let conf = network.conf(count, quorum);
        distribute(&nodes, CONF, &conf);
        nodes[0].tool("corosync reload").unwrap();
        assert_eq!(nodes[0].status("quorate"), true);
        for id in nodes.len() as u8 + 1..=count {
            nodes.push(Node::new(id, &conf));
            nodes.last_mut().unwrap().start();
        }
        settle(&nodes);
        assert!(nodes.iter().all(|node| node.home.read(CONF) == conf));
    }
    // n4 keeps running with its old file.
    let _removed = nodes.pop().unwrap();
    for (count, quorum) in [(3, ""), (2, TWO_NODE)] {
        nodes
            .drain(usize::from(count)..)
            .for_each(|mut it| it.stop());
        distribute(&nodes, CONF, network.conf(count, quorum));
        nodes[1].tool("corosync reload").unwrap();
        settle(&nodes);
    }
    assert!(nodes[0].home.read(TOML).contains("tie_is_quorate = true"));
    assert!(nodes[0].token().is_some());

    nodes.pop().unwrap().stop();
    distribute(&nodes, CONF, network.conf(1, ""));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    assert_eq!(nodes[0].token(), None);
    assert!(
        nodes[0]
            .tool("corosync adopt")
            .unwrap_err()
            .contains("running")
    );
    let view = nodes[0].status("view").as_u64();
    nodes[0].stop();
    nodes[0].tool("corosync adopt").unwrap();
    nodes[0].start();
    settle(&nodes);
    assert!(nodes[0].status("view").as_u64() > view);
    assert!(nodes[0].token().is_some());
}

#[test]
fn a_majority_without_state_starts_and_issues_tokens_once_all_have_met() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, &conf));
    nodes[2]
        .home
        .write(CONF, conf.replace("debug: off", "debug: on"));
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("two nodes", || nodes[0].status("quorate") == true);
    assert_eq!(nodes[0].token(), None);
    nodes[2].start();
    settle(&nodes);
    assert!(nodes[0].token().is_some());
    nodes.iter_mut().for_each(Node::stop);
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("a majority", || nodes[0].status("quorate") == true);

    let fenced = Node::new(1, &conf);
    fenced.tool("corosync prepare").unwrap();
    assert!(!fenced.home.read(TOML).contains("enabled"));
}

#[test]
fn wait_for_all_applies_to_the_start_after_the_edit() {
    let Some(network) = Network::reserve() else {
        return;
    };
    for is_unblocked in [false, true] {
        let mut nodes = cluster(3, &network.conf(3, ""));
        nodes.iter_mut().for_each(Node::stop);
        distribute(&nodes, CONF, network.conf(3, "wait_for_all: 1"));
        nodes[..2].iter_mut().for_each(Node::start);
        wait_until("two waiting nodes", || {
            assert_eq!(nodes[0].status("quorate"), false);
            let reason = nodes[0].status("reason").to_string();
            reason.contains("wait_for_all: waiting for n3;")
        });
        if is_unblocked {
            nodes[1].tool("quorum unblock").unwrap();
            wait_until("a majority", || nodes[0].status("quorate") == true);
        }
        nodes[2].start();
        settle(&nodes);
        assert!(nodes[2].home.read(TOML).contains("wait_for_all = true"));
        nodes.iter_mut().for_each(Node::stop);
    }
}

#[test]
fn bad_files_change_nothing_and_health_reports_them() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let old = network.conf(3, "");
    let new = old.replace("2000", "3000");
    let mut nodes = cluster(3, &old);
    distribute(&nodes, CONF, &new);
    wait_until("health", || {
        nodes[2].health().contains("line 3: the timeout changes")
    });
    std::thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| node.tool("corosync reload").unwrap());
        }
    });
    settle(&nodes);
    assert!(nodes[2].home.read(TOML).contains("detection_ms = 3100"));

    let renamed = new.replace("name: a", "name: b");
    for (file, parts) in [
        (
            old.as_str(),
            ["line 3: ", "differs from that of the reloading"],
        ),
        (&new[..new.len() - 9], ["line 28: ", "truncated"]),
        (
            &network.conf(3, "expected_votes: 1"),
            ["line 12: ", "two partitions"],
        ),
        (&renamed, ["line 2: ", "stop corosync.service on all"]),
    ] {
        nodes[2].home.write(CONF, file);
        nodes[2].refuses(&parts);
    }
    nodes[2].stop();
    nodes[2].home.write(CONF, "totem {");
    let error = nodes[2].tool("corosync prepare").unwrap_err();
    assert!(error.contains("truncated"), "{error}");
    // A stale file stays pending until the other members have it too.
    nodes[2].home.write(CONF, &old);
    nodes[2].start();
    wait_until("health", || {
        [0, 2].map(|at| nodes[at].health().contains("differs from that of")) == [true; 2]
    });
    assert!(nodes[0].home.read(TOML).contains("detection_ms = 3100"));
    assert_eq!(nodes[2].home.read(CONF), old);
    distribute(&nodes[..2], CONF, &old);
    settle(&nodes);
    assert!(nodes[0].home.read(TOML).contains("detection_ms = 2100"));
}

#[test]
fn keys_and_pushes_flow_in_both_directions() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    let read = |node: &Node, path| fs::read(node.home.file(path)).unwrap();
    nodes[2].stop();
    distribute(&nodes, AUTHKEY, [2; 256]);
    fs::set_permissions(
        nodes[2].home.file(AUTHKEY),
        fs::Permissions::from_mode(0o644),
    )
    .unwrap();
    nodes[0].tool("corosync reload").unwrap();
    assert_eq!(read(&nodes[1], CLUSTER_KEY), [2; 256]);

    nodes[2].start();
    settle(&nodes);
    let toml = nodes[0].home.read(TOML).replace("= 2100", "= 2200");
    nodes[0]
        .home
        .write("new.toml", toml.replace("version = ", "version = 9"));
    nodes[0].tool("config push new.toml").unwrap();
    settle(&nodes);
    nodes[0].tool("key rotate").unwrap();
    let key = read(&nodes[0], CLUSTER_KEY);
    wait_until("the record", || {
        nodes[0].home.read(RECORD).matches("key ").count() == 3
    });
    nodes[0].home.write(AUTHKEY, [1; 256]);
    nodes[0].refuses(&["retired"]);
    fs::remove_file(nodes[0].home.file(AUTHKEY)).unwrap();
    for node in &nodes {
        wait_until("authkey", || {
            fs::read(node.home.file(AUTHKEY)).is_ok_and(|it| it == key)
        });
        let conf = node.home.read(CONF);
        assert!(
            conf.contains("token: 1000")
                && conf.contains("consensus: 1200")
                && conf.contains("debug: off"),
            "{conf}"
        );
        assert!(
            node.home
                .read(&format!("{CONF}.before-conclave"))
                .contains("2000")
        );
    }
}

#[test]
fn a_witness_decides_a_tie_after_new_keys_and_a_new_node() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(2, &network.conf(2, TWO_NODE));
    let (mut witness, at) = (Node::new(9, ""), address(network.0, 9));
    witness.spawn(&format!("witnessd --state w serve --listen {at}:5406"));
    let token = witness
        .command("witnessd --state w enrol a")
        .output()
        .unwrap();
    let token = fs::File::open(witness.home.write("token", token.stdout)).unwrap();
    let mut add = nodes[0].command(&format!("cman_tool --timeout 30 witness add {at}"));
    assert!(add.stdin(token).status().unwrap().success());
    settle(&nodes);

    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, AUTHKEY, [3; 256]);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    // One node gets a key by a rotation, and the other by a start.
    nodes[1].stop();
    distribute(&nodes, AUTHKEY, [4; 256]);
    nodes[0].tool("corosync reload").unwrap();
    nodes[1].start();
    settle(&nodes);
    let key = fs::read(nodes[1].home.file(CLUSTER_KEY)).unwrap();
    assert!(key.starts_with(&[4; 256]));
    nodes[0].daemons.clear();
    wait_until("the grant", || {
        nodes[1].status("members") == 1 && nodes[1].status("quorate") == true
    });
    nodes[1].stop();
    nodes[1].start();
    wait_until("the survivor", || nodes[1].status("quorate") == true);
    nodes[0].start();
    settle(&nodes);

    let conf = network.conf(3, "");
    distribute(&nodes, CONF, &conf);
    nodes[0].tool("corosync reload").unwrap();
    nodes.push(Node::new(3, &conf));
    nodes[2]
        .home
        .write(AUTHKEY, fs::read(nodes[0].home.file(AUTHKEY)).unwrap());
    nodes[2].start();
    settle(&nodes);
    wait_until("the witness", || {
        nodes[2].status("witness")["state"] == "ready"
    });

    nodes.pop().unwrap().stop();
    distribute(&nodes, CONF, network.conf(2, TWO_NODE));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
}

#[test]
fn armed_nodes_change_their_key_and_remove_a_node() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = Vec::from([1, 2, 3, 4].map(|id| Node::new(id, &network.conf(4, ""))));
    for node in &mut nodes {
        node.tool("corosync prepare").unwrap();
        node.home.write("run/device", "");
        let watchdog = "[watchdog]\ndevice = '/run/device'\nlease_ms = 20000\nallow_guest = true";
        node.home
            .write(TOML, format!("\n{}\n{watchdog}", node.home.read(TOML)));
        node.spawn("fenced-watchdog --simulate --socket /run/cluster/fenced-watchdog.sock");
        wait_until("the holder", || {
            node.home.file("run/cluster/fenced-watchdog.sock").exists()
        });
        node.start();
        node.spawn("fenced --debug");
    }
    settle(&nodes);
    distribute(&nodes, AUTHKEY, [2; 256]);
    nodes[0].tool("corosync reload").unwrap();
    distribute(&nodes, CONF, network.conf(5, ""));
    nodes[0].refuses(&["no method for n5"]);
    distribute(&nodes, CONF, network.conf(4, "").replace("2000", "30000"));
    nodes[0].refuses(&["line 3: ", "lease_ms"]);

    let mut removed = nodes.pop().unwrap();
    removed.stop();
    assert!(removed.home.read("cmand.log").contains("watchdog disarmed"));
    distribute(&nodes, CONF, network.conf(3, ""));
    nodes[0].tool("corosync reload").unwrap();
    settle(&nodes);
    for node in &nodes {
        assert_eq!(fs::read(node.home.file(CLUSTER_KEY)).unwrap(), [2; 256]);
        assert!(!node.health().contains("WATCHDOG"), "{}", node.health());
    }
}

#[test]
fn a_change_while_stopped_takes_effect_and_a_destroyed_cluster_stays_gone() {
    let Some(network) = Network::reserve() else {
        return;
    };
    // Pacemaker has never run on n3.
    let mut nodes = Vec::from([1, 2, 3].map(|id| Node::new(id, &network.conf(3, ""))));
    fs::remove_file(nodes[2].home.file(CIB)).unwrap();
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    nodes.iter_mut().for_each(Node::stop);
    distribute(&nodes, CONF, network.conf(3, "auto_tie_breaker: 1"));
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    assert!(nodes[0].home.read(TOML).contains("auto_tie_breaker = true"));
    assert_eq!(nodes[2].home.read(&format!("{TOML}.former")), "");

    nodes.iter_mut().for_each(Node::stop);
    nodes.truncate(1);
    for path in [CONF, AUTHKEY, CIB] {
        fs::remove_file(nodes[0].home.file(path)).unwrap();
    }
    assert!(nodes[0].tool("corosync prepare").is_err());
    distribute(
        &nodes,
        CONF,
        network.conf(1, "").replace("name: a", "name: b"),
    );
    distribute(&nodes, AUTHKEY, [3; 256]);
    nodes[0].start();
    settle(&nodes);
    assert_eq!(nodes[0].status("cluster"), "b");
    assert!(nodes[0].home.read(&format!("{TOML}.former")).contains("n3"));
}

#[test]
fn without_the_option_an_edit_is_refused_and_never_overwritten() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(1, "");
    let mut nodes = cluster(1, &conf);
    let node = &mut nodes[0];
    node.stop();
    node.home.write(
        TOML,
        node.home
            .read(TOML)
            .replace("follow_corosync_conf = true", ""),
    );
    let edited = conf.replace("2000", "3000");
    node.home.write(CONF, &edited);
    node.start();
    node.refuses(&["line 3: ", "no effect"]);
    assert_eq!(node.home.read(CONF), edited);
    fs::remove_file(node.home.file(CONF)).unwrap();
    wait_until("the file", || node.home.read(CONF).contains("token: 954"));
}

#[test]
fn one_of_two_nodes_that_has_started_alone_reloads_its_timeout() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(2, TWO_NODE);
    let mut node = Node::new(1, &conf);
    node.start();
    node.home
        .write(CONF, conf.replace("token: 2000", "token: 3000"));
    node.tool("corosync reload").unwrap();
    assert!(node.home.read(TOML).contains("detection_ms = 3100"));
}

#[test]
fn two_survivors_of_four_continue_until_the_others_return() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(4, "");
    let mut nodes = cluster(4, &conf);
    nodes[2..].iter_mut().for_each(|it| it.daemons.clear());
    wait_until("a minority", || nodes[1].tool("expected 2").is_ok());
    settle(&nodes[..2]);
    nodes[2..].iter_mut().for_each(Node::start);
    settle(&nodes);
    assert!(nodes.iter().all(|it| it.home.read(CONF) == conf));
}

#[test]
fn a_restored_backup_is_kept_and_used_by_the_next_start() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(1, &network.conf(1, ""));
    let node = &mut nodes[0];
    let read = |node: &Node, path| fs::read(node.home.file(path)).unwrap();
    let backup = [RECORD, CONF, AUTHKEY].map(|it| (it, read(node, it)));
    for line in ["votes -v 2", "key rotate", "corosync sync"] {
        node.tool(line).unwrap();
    }
    assert!(node.home.read(CONF).contains("quorum_votes: 2"));
    for (path, content) in &backup {
        node.home.write(path, content);
    }
    node.tool("corosync sync").unwrap_err();
    node.stop();
    node.start();
    assert_eq!(read(node, CLUSTER_KEY), [1; 256]);
    assert!(backup[1..].iter().all(|it| read(node, it.0) == it.1));
    settle(&nodes);
}

#[test]
fn tokens_grow_after_a_node_is_restored_from_a_backup() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let mut nodes = cluster(3, &network.conf(3, ""));
    let backup = nodes[0].home.read(VIEW);
    nodes[2].stop();
    for _ in 0..2 {
        nodes[1].stop();
        nodes[1].start();
        wait_until("a token", || nodes[1].token().is_some());
    }
    let before = nodes[1].token();
    nodes.iter_mut().for_each(Node::stop);

    let restored = fs::File::open(nodes[0].home.write(VIEW, backup)).unwrap();
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    restored.set_modified(yesterday).unwrap();
    nodes.swap(1, 2);
    nodes[..2].iter_mut().for_each(Node::start);
    wait_until("a majority", || nodes[0].status("quorate") == true);
    let token = nodes[0].token();
    assert!(token.is_none() || token > before, "{token:?} {before:?}");
    nodes[2].start();
    settle(&nodes);
    wait_until("a higher token", || nodes[0].token() > before);
}

#[test]
fn a_change_is_written_to_the_cluster_file_system_of_proxmox() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network
        .conf(1, "")
        .replace("token:", "config_version: 7\ntoken:");
    let nodes = cluster(1, &conf);
    let (node, path) = (&nodes[0], "etc/pve/corosync.conf");
    fs::create_dir(node.home.file("etc/pve")).unwrap();
    node.home.write(path, conf);
    node.tool("votes -v 2").unwrap();
    let written = node.home.read(path);
    for line in ["quorum_votes: 2", "config_version: 8", "debug: off"] {
        assert!(written.contains(line), "{written}");
    }
}

#[test]
fn a_rename_waits_until_all_nodes_have_stopped() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = network.conf(3, "");
    let mut nodes = cluster(3, &conf);
    distribute(&nodes, CONF, conf.replace("name: a", "name: b"));
    nodes[2].stop();
    nodes[2].start();
    wait_until("the return", || nodes[2].status("members") == 3);
    wait_until("the warning", || {
        nodes[2].health().contains("named a, not b")
    });

    nodes.iter_mut().for_each(Node::stop);
    nodes.iter_mut().for_each(Node::start);
    settle(&nodes);
    assert_eq!(nodes[2].status("cluster"), "b");
}

#[test]
fn a_pushed_two_node_lets_one_node_continue() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let nodes = cluster(2, &network.conf(2, ""));
    nodes[0].push(|toml| toml + "\n[quorum]\ntwo_node = true\n");
    settle(&nodes);
    assert!(nodes[1].home.read(TOML).contains("tie_is_quorate = true"));

    // As a push of release 0.4.0 has left it.
    nodes[0].push(|toml| toml.replace("tie_is_quorate = true", ""));
    wait_until("the warning", || {
        nodes[1].health().contains("tie_is_quorate")
    });
    nodes[0].push(|toml| toml.replace("[groupd]", "[groupd]\ntie_is_quorate = false"));
    settle(&nodes);
}

#[test]
fn a_node_that_has_missed_a_reload_drops_its_config_version() {
    let Some(network) = Network::reserve() else {
        return;
    };
    let conf = |version: u32, token: u32| {
        let lines = format!("config_version: {version}\ntoken: {token}");
        network.conf(3, "").replace("token: 2000", &lines)
    };
    let start = |node: &mut Node| {
        node.tool("corosync prepare").unwrap();
        node.start();
        node.spawn("fenced --debug");
    };
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, &conf(1, 2000)));
    for node in &mut nodes {
        node.tool("corosync prepare").unwrap();
        node.home
            .write(TOML, node.home.read(TOML) + "[fence]\nclean_start = true\n");
        start(node);
    }
    settle(&nodes);
    nodes[2].stop();
    distribute(&nodes[..2], CONF, conf(2, 3000));
    nodes[0].tool("corosync reload").unwrap();
    start(&mut nodes[2]);
    settle(&nodes);
    let written = nodes[2].home.read(CONF);
    assert!(written.contains("token: 1409") && !written.contains("config_version"));
    assert_eq!(nodes[0].home.read(CONF), conf(2, 3000));
}
