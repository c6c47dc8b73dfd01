// SPDX-License-Identifier: GPL-2.0-only
//! `status`, `health` and `node list` of a healthy cluster and of the common failures, as files
//! under review in `fixtures/screens`. `REWRITE=1` writes them.

use cluster_observe::Cause;
use cluster_observe::Setup;
use cluster_observe::Snapshot;
use cluster_observe::Unavailable;
use cluster_observe::snapshot::Cmand;
use cluster_observe::snapshot::Fenced;
use cmand_client::NodeId;
use cmand_client::health::Health;
use cmand_client::health::PeerWarning;
use cmand_client::health::Topic;

use crate::health;
use crate::render;
use crate::render::tests::member;
use crate::render::tests::node;
use crate::status;

fn healthy() -> Snapshot {
    let mut fenced: fenced_client::Status =
        serde_json::from_str(include_str!("../../fence_tool/fixtures/ls.json")).unwrap();
    let template = fenced.nodes[0].clone();
    fenced.nodes = Vec::from_iter((1..=3).map(|id| fenced_client::Node {
        node: NodeId(id),
        name: format!("n{id}"),
        victim: false,
        ..template.clone()
    }));
    fenced
        .devices
        .retain(|device| device.answers && device.at > 0);
    fenced.complaints.clear();
    fenced.tie = None;
    fenced.last_failed = None;
    let mut status = member();
    status.version = env!("CARGO_PKG_VERSION").to_owned();
    Snapshot {
        time_ms: 0,
        setup: Setup::Alone,
        has_module: true,
        file_systems: Default::default(),
        unfenced_drbd: Vec::new(),
        kernel_without_module: None,
        groupd: Vec::new(),
        cmand: Ok(Cmand {
            status,
            nodes: Vec::from_iter((1..=3).map(|id| node(id, 148))),
            health: Health {
                fencing_enabled: true,
                losses_survived: 1,
                ..Health::default()
            },
            timeline: None,
            round_trips: Vec::new(),
        }),
        fenced: Ok(Fenced {
            status: fenced,
            history: Vec::new(),
            storage: Default::default(),
        }),
        dlm_controld: Err(Unavailable {
            cause: Cause::NeverStarted,
            message: String::new(),
        }),
    }
}

fn without_n3() -> Snapshot {
    let mut snapshot = healthy();
    let cmand = snapshot.cmand.as_mut().unwrap();
    cmand.nodes[2] = node(3, 0);
    cmand.status.members = 2;
    cmand.status.total_votes = 2;
    let health = &mut cmand.health;
    health.losses_survived = 0;
    health.indispensable = vec!["n1".into(), "n2".into()];
    snapshot
}

fn report(snapshot: &mut Snapshot, id: u32, topic: Topic, message: &str) {
    let health = &mut snapshot.cmand.as_mut().unwrap().health;
    health.peers.push(PeerWarning {
        node: NodeId(id),
        topic,
        message: message.to_owned(),
    });
}

#[track_caller]
fn check(name: &str, snapshot: &Snapshot) {
    let mut out = b"n1# cman_tool status\n".to_vec();
    status::summary(&mut out, snapshot).unwrap();
    render::status(&mut out, &snapshot.cmand.as_ref().unwrap().status).unwrap();
    out.extend(b"\nn1# cman_tool health\n");
    health::render(&mut out, &health::Report::new(snapshot, &[])).unwrap();
    out.extend(b"\nn1# cman_tool node list\n");
    status::node_table(&mut out, snapshot).unwrap();
    let text = String::from_utf8(out).unwrap();
    // Scripts for cman search for these words.
    for word in ["Quorum", "Nodes", "Version:", "Cluster Member"] {
        let (summary, _) = text.split_once("\n\n").unwrap();
        assert!(!summary.contains(word), "{summary}");
    }
    let text = text.replace(env!("CARGO_PKG_VERSION"), "X.Y.Z");
    let path = format!("{}/fixtures/screens/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    cluster_cli::testing::is_as_reviewed(&path, &text);
}

#[test]
fn a_healthy_cluster() {
    check("healthy", &healthy());
}

#[test]
fn a_node_is_down() {
    check("node-down", &without_n3());
}

#[test]
fn quorum_is_lost() {
    let mut snapshot = healthy();
    let cmand = snapshot.cmand.as_mut().unwrap();
    cmand.nodes[1].heard = false;
    cmand.nodes[2].heard = false;
    cmand.status.quorate = false;
    cmand.status.total_votes = 1;
    cmand.status.reason = "2 of 3 votes needed, 1 reachable: n2 unreachable for 8.3 s, n3 \
                           unreachable for 8.3 s"
        .into();
    check("inquorate", &snapshot);
}

#[test]
fn fencing_fails() {
    let mut snapshot = without_n3();
    let fenced = &mut snapshot.fenced.as_mut().unwrap().status;
    fenced.nodes[2].victim = true;
    fenced.nodes[2].reason = "failed".into();
    fenced.last_failed = Some(NodeId(3));
    fenced.last_failure = "method agent: fence_ipmilan: connection timed out".into();
    check("fence-pending", &snapshot);
}

#[test]
fn a_password_has_changed() {
    let mut snapshot = healthy();
    let device = &mut snapshot.fenced.as_mut().unwrap().status.devices[0];
    device.name = "fence".into();
    device.answers = false;
    device.failure = "login failed".into();
    for id in [2, 3] {
        report(
            &mut snapshot,
            id,
            Topic::FenceDevice,
            "device fence: login failed",
        );
    }
    check("device-failing", &snapshot);
}

#[test]
fn a_daemon_is_down_on_another_node() {
    let mut snapshot = healthy();
    report(
        &mut snapshot,
        2,
        Topic::Daemon,
        "dlm_controld is not running",
    );
    check("daemon-down", &snapshot);
}

#[test]
fn a_file_was_edited() {
    let mut snapshot = healthy();
    let message = "/etc/cluster/cluster.toml differs from the active configuration";
    report(&mut snapshot, 2, Topic::ConfigFile, message);
    check("config-mismatch", &snapshot);
}
