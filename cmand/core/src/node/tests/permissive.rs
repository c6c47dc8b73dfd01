// SPDX-License-Identifier: GPL-2.0-only
//! Clusters whose operators edit the files and restart, as on corosync.

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::files::counting;
use super::files::file;
use crate::LiveConfig;
use crate::NodeId;
use crate::Ties;

pub(super) const SETTLE_MS: u64 = 12 * DETECTION_MS;

pub(super) fn listing(nodes: &[u32], ties: Ties) -> LiveConfig {
    LiveConfig {
        is_permissive: true,
        ..file(&Vec::from_iter(nodes.iter().map(|it| (*it, 1))), ties)
    }
}

fn plain(nodes: &[u32]) -> LiveConfig {
    listing(nodes, Ties::Nobody)
}

impl Cluster {
    fn unstarted(seed: u64, live: &LiveConfig) -> Self {
        let mut cluster = Self::new(seed, 5);
        (
            cluster.is_stateless,
            cluster.desk.offers,
            cluster.history.files_differ,
        ) = (true, true, true);
        cluster.give(live);
        cluster
    }

    pub(super) fn permissive(seed: u64, live: &LiveConfig) -> Self {
        let mut cluster = Self::unstarted(seed, live);
        live.nodes.keys().for_each(|it| cluster.start(*it));
        cluster.run(SETTLE_MS);
        cluster
    }

    pub(super) fn restart_with(&mut self, node: u32, live: &LiveConfig) {
        let (node, version) = (
            NodeId(node),
            self.nodes[&NodeId(node)]
                .given
                .as_ref()
                .map_or(0, |it| it.version),
        );
        self.crash(node);
        self.nodes.get_mut(&node).unwrap().given = Some(self.desk.write(version, live.clone()));
        self.start(node);
    }

    /// What a reload does on a node without quorum.
    pub(super) fn impose(&mut self, node: u32, live: &LiveConfig) {
        let file = self
            .desk
            .write(self.given(NodeId(node)).version, live.clone());
        self.drive(NodeId(node), |changes, _| changes.impose(file.text.clone()));
        self.with(NodeId(node), |core, now, fx| core.keep_out(now, &[], fx));
    }

    /// Asserts that these nodes become a quorate cluster, and returns whether it issues tokens.
    #[track_caller]
    pub(super) fn forms(&mut self, nodes: &[u32]) -> bool {
        self.run(SETTLE_MS);
        for node in nodes {
            let status = self.core(*node).status(self.now);
            assert!(status.quorate, "n{node}: {}", status.reason);
            assert_eq!(
                Vec::from_iter(self.core(*node).state().members().map(|it| it.node.0)),
                nodes
            );
        }
        !self
            .core(nodes[0])
            .state()
            .view_id()
            .unwrap()
            .is_provisional()
    }
}

#[test]
fn a_node_that_drops_the_others_stays_apart_and_issues_no_tokens() {
    let mut cluster = Cluster::permissive(1, &plain(&[1, 2, 3]));
    cluster.restart_with(3, &plain(&[3]));
    assert_eq!([cluster.forms(&[1, 2]), cluster.forms(&[3])], [true, false]);
    cluster.restart_with(3, &plain(&[3]));
    assert!(!cluster.forms(&[3]));
    cluster.restart_with(3, &plain(&[1, 2, 3]));
    assert!(cluster.forms(&[1, 2, 3]));
}

#[test]
fn a_rolling_restart_with_new_files_keeps_the_dropped_node_out() {
    let mut cluster = Cluster::permissive(2, &plain(&[1, 2, 3, 4]));
    cluster.crash(NodeId(4));
    cluster.forms(&[1, 2, 3]);
    cluster.restart_with(1, &plain(&[1, 2, 3]));
    assert!(cluster.forms(&[1, 2, 3]));
    cluster.start(NodeId(4));
    cluster.forms(&[1, 2, 3]);
}

#[test]
fn a_minority_follows_lowered_votes_and_an_operator_restores_tokens() {
    let all = plain(&[1, 2, 3, 4]);
    let mut cluster = Cluster::permissive(3, &all);
    for node in [3, 4] {
        cluster.crash(NodeId(node));
    }
    cluster.run(SETTLE_MS);
    cluster.impose(
        2,
        &counting(counting(all, NodeId(3), false), NodeId(4), false),
    );
    assert!(!cluster.forms(&[1, 2]));
    let before = cluster.history.last_view(1).number;
    cluster.with(NodeId(1), |core, now, fx| core.accept_config(now, fx));
    assert!(cluster.forms(&[1, 2]));
    assert!(cluster.history.last_view(1).number >= before + 10_000);
}

#[test]
fn two_quorate_clusters_merge_if_they_list_each_other() {
    let mut cluster = Cluster::permissive(4, &plain(&[1, 2, 3]));
    cluster.isolate(3);
    cluster.restart_with(
        3,
        &LiveConfig {
            is_permissive: true,
            ..file(&[(1, 1), (2, 1), (3, 5)], Ties::Nobody)
        },
    );
    cluster.forms(&[3]);
    cluster.heal();
    assert!(cluster.forms(&[1, 2, 3]));
}

#[test]
fn a_reinstalled_node_restores_quorum_and_tokens_wait_for_history() {
    let mut cluster = Cluster::permissive(5, &plain(&[1, 2, 3]));
    cluster.crash(NodeId(3));
    cluster.replace(NodeId(2));
    cluster.start(NodeId(2));
    assert!(!cluster.forms(&[1, 2]));
    cluster.start(NodeId(3));
    assert!(cluster.forms(&[1, 2, 3]));
}

#[test]
fn a_new_cluster_changes_its_members_before_all_nodes_have_met() {
    let mut cluster = Cluster::unstarted(8, &plain(&[1, 2, 3, 4, 5]));
    (1..=3).for_each(|it| cluster.start(NodeId(it)));
    assert!(!cluster.forms(&[1, 2, 3]));
    let incarnation = cluster.core(1).config.incarnation;
    cluster.start(NodeId(4));
    assert!(!cluster.forms(&[1, 2, 3, 4]));
    cluster.crash(NodeId(2));
    assert!(!cluster.forms(&[1, 3, 4]));
    cluster.start(NodeId(2));
    cluster.start(NodeId(5));
    assert!(cluster.forms(&[1, 2, 3, 4, 5]));
    assert_eq!(cluster.core(1).config.incarnation, incarnation);
}

#[test]
fn only_the_node_that_the_witness_last_chose_starts_alone() {
    for (node, later_grants, starts) in [(2, 0, true), (2, 5, false), (1, 0, false)] {
        let mut cluster = Cluster::permissive(6, &listing(&[1, 2], Ties::Witness(9)));
        cluster.crash(NodeId(1));
        cluster.forms(&[2]);
        cluster.crash(NodeId(2));
        cluster.start(NodeId(node));
        cluster.run(SETTLE_MS);
        assert!(!cluster.core(node).is_quorate(cluster.now));
        let recorded = cluster.witnesses.disks[&9].number + later_grants;
        cluster.with(NodeId(node), |core, now, fx| {
            core.witness_recorded(now, 9, recorded, fx)
        });
        cluster.run(SETTLE_MS);
        assert_eq!(cluster.core(node).is_quorate(cluster.now), starts);
        cluster.start(NodeId(3 - node));
        assert!(cluster.forms(&[1, 2]));
    }
}

#[test]
fn a_node_without_quorum_stops_at_once() {
    let mut cluster = Cluster::permissive(7, &plain(&[1, 2, 3]));
    cluster.isolate(3);
    cluster.run(SETTLE_MS);
    cluster
        .with(NodeId(3), |core, now, fx| core.leave(now, true, fx))
        .unwrap();
    assert!(cluster.nodes[&NodeId(3)].core.is_none());
}
