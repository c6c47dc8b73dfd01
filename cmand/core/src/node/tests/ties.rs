// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that hear each other and have exactly half of the votes.

use std::collections::BTreeMap;

use cmand_view::groups::SERVING;

use crate::Breaker;
use crate::Departure;
use crate::Fencing;
use crate::Instant;
use crate::NodeId;
use crate::Tie;
use crate::Ties;

use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::GROUP;

pub(super) fn cluster(seed: u64, votes: &[u32], ties: Ties) -> Cluster {
    let mut cluster = Cluster::new(seed, u32::try_from(votes.len()).unwrap());
    for (slot, votes) in cluster.nodes.values_mut().zip(votes) {
        slot.votes = *votes;
    }
    cluster.ties = ties;
    cluster.history.has_ties = true;
    cluster
}

pub(super) fn whole(votes: &[u32], ties: Ties) -> Cluster {
    let mut cluster = cluster(1, votes, ties);
    cluster.start_all();
    let whole = cluster.run_until(2000, Cluster::is_whole);
    whole.expect("a first view of all");
    cluster.run(500);
    cluster
}

pub(super) fn tie(cluster: &Cluster, node: u32) -> Option<Tie> {
    cluster.nodes[&NodeId(node)].tie
}

pub(super) fn quorate(cluster: &Cluster, node: u32) -> bool {
    let core = cluster.nodes[&NodeId(node)].core.as_ref();
    core.is_some_and(|core| core.is_quorate(cluster.now))
}

pub(super) fn reason(cluster: &Cluster, node: u32) -> String {
    cluster.core(node).status(cluster.now).reason
}

pub(super) fn members(cluster: &Cluster, node: u32) -> Vec<u32> {
    let view = cluster.history.last_view(node);
    view.members.iter().map(|member| member.node.0).collect()
}

/// The fence daemon of a node says that this tie's other node was fenced.
pub(super) fn confirm(cluster: &mut Cluster, node: u32, tie: &Tie, method: Option<u32>) {
    let how = Fencing {
        by: NodeId(node),
        at: 7,
        method,
    };
    cluster.with(NodeId(node), |core, now, fx| {
        core.confirm_fenced(now, tie, how, fx)
    });
}

/// Until a node tells of a tie.
pub(super) fn wait_for_tie(cluster: &mut Cluster, node: u32) -> Tie {
    let took = cluster.run_until(3000, |cluster| tie(cluster, node).is_some());
    assert!(took.is_some(), "n{node} tells of no tie");
    tie(cluster, node).unwrap()
}

#[test]
fn of_two_nodes_one_goes_on_when_the_other_one_is_fenced() {
    for (survivor, victim) in [(1, 2), (2, 1)] {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        let incarnation = cluster.core(victim).status(cluster.now).incarnation;
        cluster.reset(victim);
        let told = wait_for_tie(&mut cluster, survivor);
        assert_eq!((told.view, told.node), (1, NodeId(victim)));
        assert_eq!(told.incarnation, Some(incarnation));
        assert!(!quorate(&cluster, survivor));
        let reason = reason(&cluster, survivor);
        let remedy = format!("once n{victim} is fenced; `fence_tool why {victim}` shows");
        assert!(reason.contains(&remedy), "{reason}");
        cluster.run(5000);
        assert!(!quorate(&cluster, survivor), "nothing but fencing helps");
        confirm(&mut cluster, survivor, &told, Some(0));
        assert!(quorate(&cluster, survivor), "at once");
        assert_eq!(tie(&cluster, survivor), None);
        let view = cluster.history.last_view(survivor);
        assert_eq!(view.departed[0].why, Departure::NodeFailed);
        assert_eq!(view.departed[0].fenced.unwrap().method, Some(0));
        let status = cluster.core(survivor).status(cluster.now);
        assert_eq!((status.votes, status.quorum), (1, 1));
        cluster.start(NodeId(victim));
        assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    }
}

#[test]
fn a_cut_heals_and_what_is_fenced_later_counts_for_nothing() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.isolate(1);
    let first = wait_for_tie(&mut cluster, 1);
    assert_eq!(wait_for_tie(&mut cluster, 2).node, NodeId(1));
    cluster.heal();
    assert!(cluster.run_until(1000, Cluster::is_whole).is_some());
    cluster.run(100);
    assert_eq!((tie(&cluster, 1), tie(&cluster, 2)), (None, None));
    confirm(&mut cluster, 1, &first, Some(0));
    cluster.run(100);
    assert_eq!(cluster.history.last_view(1).number, 1, "both go on in it");
    assert!(cluster.is_whole());
}

/// An agent that has waited for the same network needs longer for its login and its request.
#[test]
fn both_nodes_end_their_tie_as_soon_as_the_network_returns() {
    for outage_ms in (2000..2125).step_by(10) {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        cluster.isolate(1);
        cluster.run(outage_ms);
        assert!(tie(&cluster, 1).is_some() && tie(&cluster, 2).is_some());
        cluster.heal();
        let has_ended = |cluster: &Cluster| tie(cluster, 1).or(tie(cluster, 2)).is_none();
        let took_ms = cluster.run_until(1000, has_ended).unwrap();
        assert!(took_ms <= DETECTION_MS / 32, "{outage_ms}: {took_ms} ms");
    }
}

#[test]
fn a_node_that_boots_again_before_it_is_fenced_is_another_incarnation() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.reset(2);
    let old = wait_for_tie(&mut cluster, 1);
    cluster.start(NodeId(2));
    let heard = cluster.run_until(2000, |cluster| tie(cluster, 1).is_none());
    assert!(heard.is_some());
    // The run ends now, and may have hit the new boot or nothing.
    confirm(&mut cluster, 1, &old, Some(0));
    assert!(cluster.run_until(2000, Cluster::is_whole).is_some());
    let departed = &cluster.history.views(1)[1].departed;
    assert_eq!(
        departed[0].fenced, None,
        "it failed and is for all to fence"
    );
}

#[test]
fn both_begin_again_together_and_neither_alone() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.reset(1);
    cluster.reset(2);
    cluster.start(NodeId(2));
    cluster.run(8000);
    let status = cluster.core(2).status(cluster.now);
    assert_eq!((status.view, status.quorate), (0, false));
    let reason = &status.reason;
    // The loser of a tie is in the same state after its reset.
    assert!(reason.contains("n1 may be running the cluster"), "{reason}");
    assert!(!reason.contains("fence_tool fence"), "{reason}");
    cluster.start(NodeId(1));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
}

#[test]
fn an_operator_lets_one_node_begin_alone() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    // n2 went on alone for some views that n1 never heard of.
    cluster.reset(1);
    for _ in 0..3 {
        let told = wait_for_tie(&mut cluster, 2);
        confirm(&mut cluster, 2, &told, Some(0));
        cluster.start(NodeId(1));
        assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
        cluster.reset(1);
    }
    let told = wait_for_tie(&mut cluster, 2);
    confirm(&mut cluster, 2, &told, Some(0));
    let alone = cluster.history.last_view(2).number;
    cluster.reset(2);
    cluster.start(NodeId(1));
    let told = wait_for_tie(&mut cluster, 1);
    assert_eq!((told.view, told.boot_id), (0, None));
    cluster.run(3000);
    confirm(&mut cluster, 1, &told, None);
    assert!(
        cluster
            .run_until(1000, |cluster| quorate(cluster, 1))
            .is_some()
    );
    let view = cluster.history.last_view(1).clone();
    assert!(view.number > alone, "{view:?} after {alone}");
    assert!(view.departed[0].member.is_unseen());
    cluster.start(NodeId(2));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
}

#[test]
fn a_node_that_began_meanwhile_is_not_left_out_on_an_operators_word() {
    let mut cluster = cluster(2, &[1, 1], Ties::Fencing);
    cluster.start(NodeId(1));
    let told = wait_for_tie(&mut cluster, 1);
    cluster.start(NodeId(2));
    let heard = cluster.run_until(2000, |cluster| tie(cluster, 1).is_none());
    assert!(heard.is_some());
    confirm(&mut cluster, 1, &told, None);
    assert!(cluster.run_until(2000, Cluster::is_whole).is_some());
    assert_eq!(members(&cluster, 1), [1, 2]);
}

#[test]
fn who_left_cleanly_needs_no_fencing_and_fences_nobody() {
    for (leaver, stays) in [(1, 2), (2, 1)] {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        cluster
            .with(NodeId(leaver), |core, now, fx| core.leave(now, true, fx))
            .unwrap();
        let gone = |cluster: &Cluster| cluster.nodes[&NodeId(leaver)].core.is_none();
        assert!(cluster.run_until(1000, gone).is_some(), "left");
        assert!(quorate(&cluster, stays));
        cluster.run(3000);
        assert!(quorate(&cluster, stays) && tie(&cluster, stays).is_none());
        cluster.start(NodeId(leaver));
        assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    }
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.isolate(1);
    cluster
        .with(NodeId(2), |core, now, fx| core.leave(now, true, fx))
        .unwrap();
    cluster.run(3000);
    assert_eq!(tie(&cluster, 2), None, "its leave may be agreed");
}

#[test]
fn who_leaves_with_members_of_groups_is_not_expelled_when_the_others_are_faster() {
    for seed in 0..40 {
        let votes = &[1, 1, 1][..2 + (seed % 2) as usize];
        let mut cluster = cluster(seed, votes, Ties::Fencing);
        cluster.start_all();
        assert!(cluster.run_until(2000, Cluster::is_whole).is_some());
        cluster.run(500);
        // Heartbeats of the next view overtake what was said in this one.
        cluster.faults.delay_ms_max = 20;
        cluster.faults.loss_percent = 10;
        let leaver = NodeId(1 + u32::try_from(seed / 2 % 2).unwrap());
        cluster
            .with(leaver, |core, now, fx| core.leave(now, true, fx))
            .unwrap();
        let gone = |cluster: &Cluster| cluster.nodes[&leaver].core.is_none();
        assert!(cluster.run_until(3000, gone).is_some(), "{seed}: {leaver}");
    }
}

#[test]
fn a_fenced_node_that_answers_before_the_view_is_decided_was_not_fenced() {
    let mut cluster = whole(&[1, 1, 0], Ties::Fencing);
    for other in [1, 3] {
        cluster.cut.insert((NodeId(2), NodeId(other)));
        cluster.cut.insert((NodeId(other), NodeId(2)));
    }
    let told = wait_for_tie(&mut cluster, 1);
    assert_eq!(tie(&cluster, 3), None, "it has no vote");
    // n3 answers no proposal for a while.
    let until = cluster.now.after(DETECTION_MS / 2);
    cluster.nodes.get_mut(&NodeId(3)).unwrap().paused_until = Some(until);
    cluster.run(1);
    confirm(&mut cluster, 1, &told, Some(0));
    // Only the echo of a later heartbeat refutes it, so the earlier ones must be lost.
    cluster.run(20);
    cluster.cut.clear();
    cluster.run(DETECTION_MS / 4 + 50);
    let log = cluster.history.logged(1);
    let says = |line: &String| line.contains("still running although fencing reported success");
    assert!(log.iter().any(says), "{log:?}");
    assert!(cluster.run_until(4000, Cluster::is_whole).is_some());
    let views = cluster.history.views(1);
    assert!(
        views.iter().all(|view| view.members.len() == 3),
        "{views:?}"
    );
}

/// Two nodes are cut off from each other, n1 goes on because its agent lies, and the cut heals.
fn deceived() -> Cluster {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.isolate(1);
    let told = wait_for_tie(&mut cluster, 1);
    wait_for_tie(&mut cluster, 2);
    confirm(&mut cluster, 1, &told, Some(0));
    assert!(quorate(&cluster, 1));
    cluster.run(500);
    cluster.heal();
    cluster
}

#[test]
fn who_went_on_stops_when_it_hears_the_fenced_node_until_that_is_fenced_again() {
    let mut cluster = deceived();
    let told = wait_for_tie(&mut cluster, 1);
    assert_eq!((told.view, told.node), (2, NodeId(2)));
    cluster.run(5000);
    assert!(!quorate(&cluster, 1) && !quorate(&cluster, 2));
    let reason = reason(&cluster, 1);
    let says = "n2 is still running although fencing reported success; this node regains quorum \
                once n2 is fenced";
    assert!(reason.contains(says), "{reason}");
    cluster.reset(2);
    confirm(&mut cluster, 1, &told, Some(1));
    assert!(quorate(&cluster, 1) && tie(&cluster, 1).is_none());
}

#[test]
fn who_stopped_for_a_fenced_node_goes_on_with_its_next_boot() {
    let mut cluster = deceived();
    wait_for_tie(&mut cluster, 1);
    cluster.reset(2);
    cluster.start(NodeId(2));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    assert!(quorate(&cluster, 1) && tie(&cluster, 1).is_none());
}

#[test]
fn a_node_without_votes_stays_with_the_one_that_goes_on_and_may_join_it() {
    let mut cluster = whole(&[0, 1, 1], Ties::Fencing);
    cluster.reset(3);
    let told = wait_for_tie(&mut cluster, 2);
    confirm(&mut cluster, 2, &told, Some(0));
    assert!(cluster.run_until(500, Cluster::is_whole).is_some());
    assert_eq!(members(&cluster, 1), [1, 2]);
    cluster.reset(1);
    cluster.run(2 * DETECTION_MS);
    assert_eq!(members(&cluster, 2), [2]);
    assert!(quorate(&cluster, 2));
    cluster.start(NodeId(1));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
}

#[test]
fn the_half_with_the_tie_breaker_goes_on() {
    let first_of = |ids: &[u32]| Breaker::FirstOf(ids.iter().copied().map(NodeId).collect());
    for (breaker, winners) in [
        (Breaker::Lowest, [1, 2]),
        (Breaker::Highest, [3, 4]),
        (first_of(&[3, 1]), [3, 4]),
    ] {
        let mut cluster = whole(&[1; 4], Ties::Breaker(breaker));
        for (a, b) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
            cluster.cut.insert((NodeId(a), NodeId(b)));
            cluster.cut.insert((NodeId(b), NodeId(a)));
        }
        cluster.run(3 * DETECTION_MS);
        for node in 1..=4 {
            assert_eq!(quorate(&cluster, node), winners.contains(&node), "n{node}");
        }
        assert_eq!(members(&cluster, winners[0]), winners);
        // Less than half is not enough, whoever is in it.
        cluster.crash(NodeId(winners[1]));
        cluster.run(2 * DETECTION_MS);
        assert!(!quorate(&cluster, winners[0]));
    }
}

#[test]
fn the_half_that_lost_is_expelled_also_when_the_other_one_has_lost_its_quorum_since() {
    let mut cluster = whole(&[1; 4], Ties::Breaker(Breaker::Lowest));
    for (a, b) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
        cluster.cut.insert((NodeId(a), NodeId(b)));
        cluster.cut.insert((NodeId(b), NodeId(a)));
    }
    cluster.run(3 * DETECTION_MS);
    cluster.reset(2);
    cluster.run(2 * DETECTION_MS);
    assert!(!quorate(&cluster, 1));
    cluster.heal();
    cluster.run(4 * DETECTION_MS);
    cluster.start(NodeId(2));
    for node in [3, 4] {
        assert_eq!(
            cluster.core(node).state().standing(),
            crate::Standing::Expelled
        );
        cluster.reset(node);
        cluster.start(NodeId(node));
    }
    cluster.run_until(5000, Cluster::is_whole).unwrap();
}

#[test]
fn a_breaker_that_was_in_no_view_yet_decides_nothing() {
    let mut cluster = cluster(3, &[1; 4], Ties::Breaker(Breaker::Lowest));
    for node in [2, 3, 4] {
        cluster.start(NodeId(node));
    }
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    cluster.run(500);
    cluster.crash(NodeId(4));
    cluster.run(3 * DETECTION_MS);
    assert!(quorate(&cluster, 2), "n2 is the lowest of the last view");
}

#[test]
fn a_cluster_waits_for_all_until_an_operator_says_otherwise() {
    let mut cluster = cluster(4, &[1; 3], Ties::Nobody);
    cluster.wait_for_all = true;
    cluster.start(NodeId(1));
    cluster.start(NodeId(2));
    cluster.run(5000);
    assert!(!quorate(&cluster, 1));
    let reason = reason(&cluster, 1);
    assert!(reason.contains("wait_for_all: waiting for n3"), "{reason}");
    cluster.with(NodeId(2), |core, now, fx| core.waive(now, fx));
    assert!(cluster.run_until(2000, Cluster::is_whole).is_some());
    // Once there is a view, a majority is enough.
    cluster.start(NodeId(3));
    assert!(cluster.run_until(3000, Cluster::is_whole).is_some());
    cluster.crash(NodeId(1));
    cluster.run(2 * DETECTION_MS);
    assert!(quorate(&cluster, 2));
}

/// A run of an agent.
#[derive(Debug, Clone, Copy)]
struct Run {
    tie: Tie,
    /// When the switch does what the agent asks of it; none once it has.
    acts_at: Option<Instant>,
    /// When the agent says that it is done; none if nobody listens any more.
    says_at: Option<Instant>,
}

/// Two machines, a power switch that does as it is told, and agents that are late, fail, and hit
/// both nodes.
struct Duel {
    cluster: Cluster,
    runs: BTreeMap<u32, Run>,
    /// When machines that were reset have booted.
    boots: BTreeMap<u32, Instant>,
}

impl Duel {
    fn step(&mut self) {
        let pause = 5 + self.cluster.random.below(60);
        self.cluster.run(pause);
        self.check();
        let now = self.cluster.now;
        for node in [1, 2] {
            self.fence(node, now);
            if self.boots.get(&node).is_some_and(|at| *at <= now) {
                self.boots.remove(&node);
                self.cluster.start(NodeId(node));
            }
            let core = self.cluster.nodes[&NodeId(node)].core.as_ref();
            if core.is_some_and(|core| core.next_timeout().is_none()) {
                // Expelled: its operator resets it.
                self.power_off(node);
            }
        }
        self.check();
    }

    /// Simulates the fence daemon of a node, and the switch.
    fn fence(&mut self, node: u32, now: Instant) {
        let until = self.cluster.nodes[&NodeId(node)].paused_until;
        if until.is_some_and(|until| until > now) {
            return;
        }
        let tie = tie(&self.cluster, node).filter(|tie| tie.view > 0);
        match (self.runs.get_mut(&node), tie) {
            (Some(run), Some(tie)) if run.tie == tie => {}
            // The switch still carries out the request.
            (Some(run), _) if run.acts_at.is_some() => run.says_at = None,
            (_, Some(tie)) => self.begin(node, tie, now),
            (Some(_), None) => {
                self.runs.remove(&node);
            }
            (None, None) => {}
        }
        let Some(run) = self.runs.get_mut(&node) else {
            return;
        };
        let tie = run.tie;
        if run.acts_at.take_if(|at| *at <= now).is_some() {
            self.power_off(tie.node.0);
        }
        let is_over = |run: &Run| run.acts_at.is_none() && run.says_at.is_some_and(|at| at <= now);
        if self.runs.get(&node).is_some_and(is_over) {
            self.runs.remove(&node);
            confirm(&mut self.cluster, node, &tie, Some(0));
        }
    }

    fn begin(&mut self, node: u32, tie: Tie, now: Instant) {
        if self.cluster.random.percent(25) {
            // It fails; the next attempt follows.
            return;
        }
        let acts_at = now.after(self.cluster.random.below(700));
        let says_at = acts_at.after(self.cluster.random.below(900));
        let run = Run {
            tie,
            acts_at: Some(acts_at),
            says_at: Some(says_at),
        };
        self.runs.insert(node, run);
    }

    fn power_off(&mut self, node: u32) {
        self.cluster.reset(node);
        if let Some(run) = self.runs.get_mut(&node) {
            run.says_at = None;
        }
        let boot_ms = 100 + self.cluster.random.below(3000);
        self.boots.insert(node, self.cluster.now.after(boot_ms));
    }

    fn disturb(&mut self) {
        match self.cluster.random.below(10) {
            0 => {
                let node = 1 + self.cluster.random.below(2) as u32;
                self.power_off(node);
            }
            1..=4 => self.cluster.isolate(1),
            5..=7 => self.cluster.cut.clear(),
            8 => {
                let pause = self.cluster.random.below(2500);
                let until = self.cluster.now.after(pause);
                let node = 1 + self.cluster.random.below(2) as u32;
                let slot = self.cluster.nodes.get_mut(&NodeId(node)).unwrap();
                slot.paused_until = slot.core.is_some().then_some(until);
            }
            _ => {}
        }
    }

    /// Never do both act in views without each other: not for a moment.
    fn check(&self) {
        let acts = |node: u32| {
            let slot = &self.cluster.nodes[&NodeId(node)];
            let is_running = slot
                .paused_until
                .is_none_or(|until| until <= self.cluster.now);
            is_running && quorate(&self.cluster, node)
        };
        if acts(1) && acts(2) {
            let (one, two) = (members(&self.cluster, 1), members(&self.cluster, 2));
            assert!(
                one == [1, 2] || two == [1, 2],
                "both act: {one:?} and {two:?}"
            );
        }
    }
}

#[test]
fn seeds_never_have_both_of_two_nodes_act_apart_whatever_agents_do() {
    let seeds = std::env::var("CORE_TEST_SEEDS").map_or(60, |seeds| seeds.parse().unwrap());
    let mut alone = 0;
    for seed in 0..seeds {
        let mut cluster = cluster(seed, &[1, 1], Ties::Fencing);
        cluster.faults.loss_percent = [0, 0, 5][cluster.random.below(3) as usize];
        cluster.start_all();
        let mut duel = Duel {
            cluster,
            runs: BTreeMap::new(),
            boots: BTreeMap::new(),
        };
        for round in 0..400 {
            duel.step();
            if round % 10 == 0 {
                duel.disturb();
            }
            let one = quorate(&duel.cluster, 1) != quorate(&duel.cluster, 2);
            alone += u32::from(one);
        }
        duel.cluster.heal();
        let is_whole = (0..600).any(|_| {
            duel.step();
            let both = duel.cluster.nodes.values().all(|slot| slot.core.is_some());
            both && duel.cluster.is_whole()
        });
        assert!(is_whole, "seed {seed}: not whole again");
    }
    assert!(alone > 1000, "one went on alone in {alone} steps only");
}

#[test]
fn the_leave_of_a_group_is_seen_by_who_goes_on_alone() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    cluster.reset(2);
    let told = wait_for_tie(&mut cluster, 1);
    confirm(&mut cluster, 1, &told, Some(0));
    let group = cluster.history.groups(1).pop().unwrap();
    assert_eq!(group.group, GROUP);
    assert_eq!(group.departed, [(NodeId(2), Departure::NodeFailed)]);
}

#[test]
fn a_node_that_is_reverted_to_a_snapshot_is_expelled_before_it_sees_a_tie() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    let snapshot = cluster.nodes.get_mut(&NodeId(1)).unwrap().core.take();
    cluster.reset(1);
    cluster.start(NodeId(1));
    cluster.run_until(5000, Cluster::is_whole).unwrap();
    cluster.reset(1);
    let told = wait_for_tie(&mut cluster, 2);
    confirm(&mut cluster, 2, &told, Some(0));
    cluster.revive(1, snapshot);
    let has_tie = cluster.run_until(3000, |cluster| tie(cluster, 1).is_some());
    assert_eq!(has_tie, None);
    assert_eq!(cluster.history.expelled, [NodeId(1)]);
    assert!(cluster.history.stale.contains(&(NodeId(1), 1)) && quorate(&cluster, 2));
}

/// Starts groupd on a node.
pub(super) fn serve(cluster: &mut Cluster, node: u32) {
    let result = cluster.with(NodeId(node), |core, now, fx| {
        core.join_group_stateless(now, SERVING, fx)
    });
    result.unwrap();
    cluster.run(500);
}

#[test]
fn both_nodes_prefer_the_only_one_with_groupd() {
    for (serving, preferred) in [(&[2][..], Some(NodeId(2))), (&[1, 2], None)] {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        serving.iter().for_each(|node| serve(&mut cluster, *node));
        cluster.isolate(1);
        let ties = [1, 2].map(|node| wait_for_tie(&mut cluster, node));
        assert_eq!(ties.map(|tie| tie.preferred), [preferred; 2]);
        confirm(&mut cluster, 2, &ties[1].identity(), Some(0));
        assert!(quorate(&cluster, 2));
    }
}

#[test]
fn two_nodes_are_never_sure_of_different_preferences() {
    for (deaf, node, delay_ms) in (0..100).map(|it| (1 + it % 2, 1 + it / 2 % 2, it / 4 * 100)) {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        cluster.run(500);
        cluster.cut.insert((NodeId(3 - deaf), NodeId(deaf)));
        cluster.run(delay_ms.into());
        cluster
            .with(NodeId(node), |core, now, fx| {
                core.join_group(now, "dlm:ls:a", fx)
            })
            .unwrap();
        let ties = [1, 2].map(|node| wait_for_tie(&mut cluster, node));
        let are_sure = ties.iter().all(|it| it.is_agreed == Some(true));
        assert!(
            !are_sure || ties[0].preferred == ties[1].preferred,
            "{ties:?}"
        );
        assert!(are_sure || delay_ms < 2200, "{ties:?}");
    }
}

#[test]
fn two_nodes_that_both_continued_do_not_each_prefer_themselves() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    (1..=2).for_each(|node| serve(&mut cluster, node));

    cluster.isolate(1);
    for node in [1, 2] {
        let tie = wait_for_tie(&mut cluster, node);
        confirm(&mut cluster, node, &tie, Some(0));
        cluster.history.allow_split_brain();
    }
    cluster.run(2000);
    cluster.heal();
    assert_eq!(
        [1, 2].map(|node| wait_for_tie(&mut cluster, node).preferred),
        [None; 2]
    );
}

#[test]
fn both_nodes_notice_a_one_way_failure_within_one_heartbeat_interval() {
    for (seed, (from, to)) in (0..20).zip([(1, 2), (2, 1)].into_iter().cycle()) {
        let mut cluster = whole(&[1, 1], Ties::Fencing);
        cluster.run(seed * 7);
        cluster.cut = [(NodeId(from), NodeId(to))].into();
        let ties = |cluster: &Cluster| cluster.nodes.values().flat_map(|node| node.tie).count();
        let first_ms = cluster
            .run_until(2000, |cluster| ties(cluster) > 0)
            .unwrap();
        assert!(
            first_ms >= DETECTION_MS * 7 / 8 - 10,
            "seed {seed}: {first_ms}"
        );
        let apart_ms = cluster
            .run_until(2000, |cluster| ties(cluster) == 2)
            .unwrap();
        assert!(apart_ms <= DETECTION_MS / 8, "seed {seed}: {apart_ms}");
    }
}

#[test]
fn a_short_local_pause_does_not_shorten_the_peers_timeout() {
    let mut cluster = whole(&[1, 1], Ties::Fencing);
    for (node, pause_ms, next_ms) in [(1, 450, 400), (2, 750, 0)] {
        cluster.nodes.get_mut(&NodeId(node)).unwrap().paused_until =
            Some(cluster.now.after(pause_ms));
        cluster.run(next_ms);
    }
    assert_eq!(
        cluster.run_until(3000, |cluster| tie(cluster, 1).is_some()),
        None
    );
}
